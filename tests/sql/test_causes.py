"""Users learn the cause of an error, and commands work beside writers that come and go."""

import os
import shutil
import sqlite3
import subprocess
import sys
import time
from contextlib import closing, suppress
from pathlib import Path

from common import PATIENCE, QUORATE, connect, run, until
from test_writers import BEGIN, SERVANT, Processes, doors

# Fails unless another process has the turn.
HAS_TURN = """
import fcntl, sys, unittest
unittest.TestCase().assertRaises(BlockingIOError, fcntl.lockf, open(sys.argv[1], "r+"), fcntl.LOCK_EX | fcntl.LOCK_NB, 1)
"""


def merged(*command):
    """The exit status of the command, and all that it prints."""
    ran = subprocess.run(
        [QUORATE, *command], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=PATIENCE, check=False
    )
    return ran.returncode, ran.stdout


class Causes(Processes):
    def test_a_variable_prints_the_cause(self):
        command = [sys.executable, "-B", "-c", BEGIN + "connect(volume)", f"{self.dir}&pack=banana"]
        for value in ["1", "0", ""]:
            said = run(*command, status=1, cwd=Path(__file__).parent, env={**os.environ, "QUORATE_LOG": value})
            self.assertEqual('quorate: the URI has pack="banana"' in said, value == "1", said)

    def test_an_ignored_uri_is_printed_without_its_parameters(self):
        ignored = "connect(volume); import sqlite3; sqlite3.connect('app.db?vfs=quorate&password=secret')"
        command = [sys.executable, "-B", "-c", BEGIN + ignored, self.volume()]
        said = run(*command, status=1, cwd=Path(__file__).parent, env={**os.environ, "QUORATE_LOG": "1"})
        self.assertIn("quorate: app.db?… was treated as an ordinary file", said)
        self.assertNotIn("secret", said)

    def test_a_file_named_like_a_uri_is_created_with_a_warning(self):
        ordinary = f"connect(volume); import os, sqlite3; os.dup2(1, 2); sqlite3.connect('{self.dir}/file:app.db')"
        command = [sys.executable, "-B", "-c", BEGIN + ordinary, self.volume()]
        self.assertIn("file:app.db is an ordinary file outside any volume", run(*command, cwd=Path(__file__).parent))
        self.assertNotIn("ordinary", run(*command, cwd=Path(__file__).parent))

    def test_import_refuses_a_database_with_changes_beside_it(self):
        volume, file = self.volume(), self.dir / "w.db"
        with closing(sqlite3.connect(file, isolation_level=None)) as db:
            for mode, refuses in [("PERSIST", False), ("WAL", True)]:
                db.executescript(f"PRAGMA journal_mode = {mode}; CREATE TABLE {mode}_table(n)")
                status, said = merged("import", volume, file)
                self.assertEqual((status, "--import" in said), (int(refuses), refuses), said)

    def test_a_deleted_directory_is_named_with_mkdir(self):
        volume = self.volume()
        shutil.rmtree(f"{volume}/az-2")
        for command in [["verify", volume], ["info", volume, "--check"]]:
            status, said = merged(*command)
            self.assertEqual((status, said.count(f"`mkdir {volume}/az-2`")), (1, 1), said)

    def test_a_mount_that_is_stopped_in_use_says_that_writes_are_durable(self):
        volume, at = self.volume(), self.dir / "files"
        at.mkdir()
        mount = self.start("mount", volume, at)
        file = os.open(at / "file", os.O_CREAT | os.O_WRONLY)
        os.write(file, b"kept")
        mount.terminate()
        self.assertEqual(mount.wait(PATIENCE), 1)
        self.assertRaises(OSError, os.write, file, b"lost")
        with suppress(OSError):
            os.close(file)
        self.assertIn("it is detached", mount.log())
        self.assertEqual((os.listdir(at), run(QUORATE, "export", volume, "file", "-")), ([], "kept"))

    def test_commands_wait_for_a_writer_that_is_closing(self):
        volume = self.volume()
        run(QUORATE, "snapshot", volume, "s")
        writer = self.python(SERVANT, volume)
        self.ask(writer, "CREATE TABLE t(n)")
        # A writer removes its sockets before it gives up its lock. An old lock promises no new ones.
        for door in Path(volume).glob("az-*/*.door"):
            door.unlink()
            os.utime(door.with_suffix(""), (1, 1))
        commands = [self.program(*words) for words in [("forget", volume, "s"), ("repair", volume, "--wait")]]
        # A command pauses between its attempts.
        for command in commands:
            until(lambda command=command: command.poll() is not None or "nanosleep" in Path(f"/proc/{command.pid}/wchan").read_text())
        writer.stdin.close()
        self.assertEqual([command.wait(PATIENCE) for command in commands], [0, 0])
        self.assertIn(b"copies are complete", commands[1].stdout.read())

    def test_an_older_connection_does_not_end_the_turn_of_a_newer_one(self):
        volume = self.volume()
        with connect(volume) as old:
            old.execute("CREATE TABLE t(n)")
            for file in Path(volume).glob("az-*/lock-sqlite"):
                file.unlink()
            with connect(volume) as new:
                # A transaction looks for new files after a second.
                time.sleep(1.1)
                old.execute("INSERT INTO t VALUES (1)")
                new.executescript("BEGIN IMMEDIATE; INSERT INTO t VALUES (2)")
                old.close()
                run(sys.executable, "-c", HAS_TURN, f"{volume}/az-0/lock-sqlite")
                new.execute("COMMIT")
                self.assertEqual(new.execute("SELECT n FROM t").fetchall(), [(1,), (2,)])
        until(lambda: not doors(volume))
