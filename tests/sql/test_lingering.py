"""A volume that stays open after its last connection is in nobody's way."""

import os
import shutil
import sqlite3
from unittest import mock

from common import LONG, QUORATE, Case, connect, run, until
from test_writers import doors


def request(volume, sql, linger="&linger=1"):
    with connect(f"{volume}{linger}") as db:
        return db.execute(sql).fetchall()


class Lingering(Case):
    def test_only_a_process_that_connects_often_keeps_the_volume_open(self):
        volume = self.volume()
        for n in range(3):
            request(volume, f"CREATE TABLE t{n}(n)", linger="")
            self.assertEqual(doors(volume), [])
        until(lambda: request(volume, "INSERT INTO t0 VALUES (1)", linger="") == [] and doors(volume))
        for _ in range(2):
            request(volume, "INSERT INTO t0 VALUES (1)", linger="&linger=0")
            self.assertEqual(doors(volume), [])
        self.assertRaises(sqlite3.OperationalError, request, volume, "SELECT 1", linger="&linger=2s")
        request(volume, "INSERT INTO t0 VALUES (1)", linger="")
        until(lambda: not doors(volume))
        # The control socket goes first. This waits for the rest of the close, before the files are removed.
        request(volume, "INSERT INTO t0 VALUES (1)", linger="&linger=0")

    def test_commands_find_the_volume_closed(self):
        volume, bucket, key = self.volume(), f"file://{self.dir}/bucket", self.dir / "key"
        commands = [["verify", volume], ["compact", volume], ["sqlite", volume, "db", "DELETE FROM t"], ["snapshot", volume, "s"]]
        if LONG:
            commands += [[verb, volume] for verb in ["ls", "tables", "scrub", "repair", "snapshots", "branches"]]
            commands += [
                ["import", volume, __file__],
                ["export", volume, "db", self.dir / "exported"],
                ["backtrack", volume, "--to", "s"],
                ["forget", volume, "s"],
                ["clone", volume, self.dir / "clone"],
                ["replace", volume, 0, self.dir / "slot", "--wait"],
                ["backup", "run", volume, bucket, "--once"],
            ]
        request(volume, "CREATE TABLE t(n)")
        for command in commands:
            request(volume, "INSERT INTO t VALUES (1)")
            run(QUORATE, *command)
            self.assertEqual(doors(volume), [], command)
        request(volume, "INSERT INTO t VALUES (1)")
        run(QUORATE, "key", "new", key)
        run(QUORATE, "key", "set", volume, key)
        with mock.patch.dict(os.environ, QUORATE_KEY_FILE=str(key)):
            request(volume, "INSERT INTO t VALUES (1)")
        run(QUORATE, "key", "new", self.dir / "wrong")
        with mock.patch.dict(os.environ, QUORATE_KEY_FILE=str(self.dir / "wrong")):
            self.assertRaises(sqlite3.OperationalError, request, volume, "SELECT n FROM t")

    def test_a_volume_is_moved_or_removed_and_a_new_one_takes_its_place(self):
        volume, moved, again = self.volume(), self.dir / "moved", self.dir / "again"
        request(volume, "CREATE TABLE first AS SELECT 1 AS n")
        os.rename(volume, moved)
        self.volume()
        self.assertEqual(run(QUORATE, "sqlite", moved, "db", "UPDATE first SET n = 2; SELECT n FROM first"), "2")
        request(moved, "UPDATE first SET n = n + 1")
        moved.rename(again)
        self.assertEqual(request(again, "UPDATE first SET n = n + 1 RETURNING n", linger=""), [(4,)])
        self.assertEqual(doors(again), [])
        for _ in range(2):
            self.assertEqual(request(volume, "SELECT name FROM sqlite_schema"), [])
            request(volume, "CREATE TABLE second(n)")
            shutil.rmtree(volume)
            self.volume()
        for path in [volume, again]:
            run(QUORATE, "verify", path)

    def test_a_command_closes_only_its_own_volume(self):
        (self.dir / "second").mkdir()
        used, idle = self.volume(), self.volume(self.dir / "second")
        with connect(used) as db:
            db.executescript("BEGIN; CREATE TABLE t(n)")
            request(idle, "CREATE TABLE t(n)")
            for volume in [idle, used]:
                run(QUORATE, "verify", volume)
            self.assertEqual([len(doors(volume)) for volume in [idle, used]], [0, 1])
            db.execute("COMMIT")
