"""Several processes write a volume through the extension, and some are killed or stopped."""

import os
import select
import signal
import sqlite3
import subprocess
import sys
import time
from pathlib import Path
from unittest import mock

from common import LONG, PATIENCE, QUORATE, Case, connect, run

BEGIN = "import os, sys\nfrom common import connect\nvolume = sys.argv[1]\n"
# Moves money, and prints the name of each transfer once it is committed. Any error ends it.
TELLER = """
for n in range(10**6):
    with connect(volume) as db:
        db.execute("PRAGMA busy_timeout = 200000")
        name = f"{os.getpid()}-{n}"
        db.executescript(f'''BEGIN IMMEDIATE; UPDATE bank SET money = money - 1 WHERE rowid = 1;
            INSERT INTO done VALUES ('{name}'); UPDATE bank SET money = money + 1 WHERE rowid = 2; COMMIT''')
        os.write(1, f"{name}\\n".encode())
        assert db.execute("SELECT sum(money) FROM bank").fetchall() == [(0,)]
"""
# Runs each line of its input, and answers.
SERVANT = """
with connect(volume) as db:
    for line in sys.stdin:
        print(db.execute(line).fetchall(), flush=True)
"""


def doors(volume):
    """The control socket of the volume's writer, if there is one."""
    return list(Path(volume).glob("az-0/*.door"))


class Processes(Case):
    def piped(self, *command):
        pipe = subprocess.PIPE
        process = self.enterContext(subprocess.Popen(command, cwd=Path(__file__).parent, stdin=pipe, stdout=pipe, bufsize=0))
        self.addCleanup(process.kill)
        return process

    def python(self, script, volume):
        return self.piped(sys.executable, "-B", "-c", BEGIN + script, volume)

    def program(self, *arguments):
        return self.piped(QUORATE, *arguments)

    def pause(self, process):
        process.send_signal(signal.SIGSTOP)
        self.addCleanup(process.send_signal, signal.SIGCONT)
        os.waitid(os.P_PID, process.pid, os.WSTOPPED)

    def line(self, process):
        line = select.select([process.stdout], [], [], PATIENCE)[0] and process.stdout.readline()
        self.assertTrue(line, "the process has failed, or starves")
        return line.decode().strip()

    def ask(self, process, *statements):
        for sql in statements:
            process.stdin.write(f"{sql}\n".encode())
            answer = self.line(process)
        return answer


class Writers(Processes):
    def test_kills_lose_no_transfer_and_fail_nobody_else(self):
        volume, told, choice = self.volume(), set(), self.random
        with connect(volume) as db:
            db.executescript("CREATE TABLE bank(money); INSERT INTO bank VALUES (0), (0); CREATE TABLE done(name)")
            tellers = [self.python(TELLER, volume) for _ in range(3)]
            for turn in range(60 if LONG else 3):
                for teller in tellers:
                    told.add(name := self.line(teller))
                    self.assertEqual(db.execute("SELECT count(*) FROM done WHERE name = ?", (name,)).fetchall(), [(1,)])
                time.sleep(choice.random() / 10)
                # Mostly it is the volume's writer, which commits for the others.
                locks = run("sh", "-c", 'cat "$0"/az-0/lock-*[0-9] || true', volume) if turn % 3 else ""
                victim = next((one for one in tellers if str(one.pid) in locks.split()), choice.choice(tellers))
                tellers.remove(victim)
                self.assertIsNone(victim.poll())
                self.kill(victim)
                told.update(victim.stdout.read().decode().split())
                tellers.append(self.python(TELLER, volume))
            for teller in tellers:
                self.assertIsNone(teller.poll())
                self.kill(teller)
            done = {name for (name,) in db.execute("SELECT name FROM done")}
            self.assertLessEqual(told, done)
            self.assertEqual(db.execute("SELECT money FROM bank").fetchall(), [(-len(done),), (len(done),)])
            self.assertEqual(db.execute("PRAGMA integrity_check").fetchall(), [("ok",)])
            db.execute("DELETE FROM done")
        run(QUORATE, "verify", volume)

    def test_only_a_transaction_that_writes_keeps_the_turn(self):
        volume = self.volume()
        other = self.python(SERVANT, volume)
        self.ask(other, "CREATE TABLE t AS SELECT 1 AS n", "BEGIN", "SELECT n FROM t")
        with connect(volume) as db:
            db.executescript("PRAGMA busy_timeout = 200; UPDATE t SET n = 2")
            self.assertEqual(self.ask(other, "SELECT n FROM t"), "[(1,)]")
            db.executescript("BEGIN; SELECT n FROM t")
            self.ask(other, "COMMIT", "UPDATE t SET n = n + 1")
            self.assertRaisesRegex(sqlite3.OperationalError, "locked", db.execute, "UPDATE t SET n = 0")
            db.execute("ROLLBACK")
            self.ask(other, "BEGIN", "UPDATE t SET n = n + 1")
            other.send_signal(signal.SIGSTOP)
            self.assertRaisesRegex(sqlite3.OperationalError, "locked", db.execute, "UPDATE t SET n = 0")
            other.send_signal(signal.SIGCONT)
            self.ask(other, "COMMIT")
            other.send_signal(signal.SIGSTOP)
            db.execute("UPDATE t SET n = n + 1")
            other.send_signal(signal.SIGCONT)
            self.assertEqual(self.ask(other, "UPDATE t SET n = n + 1 RETURNING n"), "[(6,)]")

    def test_children_write_by_an_inherited_connection(self):
        script = """
with connect(volume) as db:
    db.executescript("PRAGMA busy_timeout = 200000; CREATE TABLE t(n)")
    for _ in range(3):
        if os.fork() == 0:
            db.executescript("INSERT INTO t VALUES (1);" * 3)
            os._exit(0)
        db.execute("INSERT INTO t VALUES (1)")
    assert [os.wait()[1] for _ in range(3)] == [0] * 3
    print(db.execute("SELECT count(*) FROM t").fetchall())
"""
        self.assertEqual(self.line(self.python(script, self.volume())), "[(12,)]")

    def test_a_large_transaction_over_two_databases_follows_another_writer(self):
        volume = self.volume()
        other = self.python(SERVANT, volume)
        self.ask(other, "CREATE TABLE t(x)")
        with connect(volume) as db:
            db.execute(f"ATTACH 'file:second?volume={volume}' AS s")
            db.executescript("BEGIN; CREATE TABLE s.u AS SELECT zeroblob(20000000) AS x; INSERT INTO t VALUES (1); COMMIT")
            self.ask(other, f"ATTACH 'file:second?volume={volume}' AS s", "INSERT INTO t SELECT length(x) FROM u")
            self.assertEqual(db.execute("SELECT sum(x) FROM t").fetchall(), [(20_000_001,)])

    def test_writers_share_a_key_and_a_backup(self):
        key, bucket = self.dir / "key", f"file://{self.dir}/bucket"
        run(QUORATE, "key", "new", key)
        self.enterContext(mock.patch.dict(os.environ, QUORATE_KEY_FILE=str(key)))
        volume = self.volume()
        run(QUORATE, "backup", "run", volume, bucket, "--once")
        both = [self.python(SERVANT, volume) for _ in range(2)]
        self.ask(both[0], "CREATE TABLE t(n)")
        for writer in both * 2:
            self.ask(writer, "INSERT INTO t VALUES (1)")
        run(QUORATE, "backup", "run", volume, bucket, "--once")
        run(QUORATE, "restore", bucket, self.dir / "restored")
        self.assertEqual(run(QUORATE, "sqlite", self.dir / "restored", "db", "SELECT count(*) FROM t"), "4")

    def test_a_rewind_ends_the_connections_of_all_processes(self):
        volume = self.volume()
        with connect(volume) as db:
            db.execute("CREATE TABLE t AS SELECT 1 AS n")
            run(QUORATE, "snapshot", volume, "one")
            self.ask(self.python(SERVANT, volume), "UPDATE t SET n = 2")
            self.assertEqual(db.execute("SELECT n FROM t").fetchall(), [(2,)])
            run(QUORATE, "backtrack", volume, "--to", "one")
            for sql in ["SELECT n FROM t", "UPDATE t SET n = 3"]:
                self.assertRaises(sqlite3.OperationalError, db.execute, sql)
            with connect(volume) as new:
                self.assertEqual(new.execute("UPDATE t SET n = n + 10 RETURNING n").fetchall(), [(11,)])

    def test_another_kind_of_writer_commits_for_the_extension_and_is_not_taken_over(self):
        volume = self.volume()
        other = self.program("sqlite", volume, "db")
        self.ask(other, "CREATE TABLE t AS SELECT 1 AS n; SELECT 0;")
        with connect(volume) as db:
            db.execute("PRAGMA busy_timeout = 10")
            db.execute("PRAGMA cache_size = 10")
            db.executescript("CREATE TABLE big AS SELECT randomblob(20000000); BEGIN; DELETE FROM big; ROLLBACK")
            db.executescript("PRAGMA page_size = 1024; DROP TABLE big; VACUUM; UPDATE t SET n = 5")
            self.assertEqual(self.ask(other, "UPDATE t SET n = n - 3; SELECT n FROM t;"), "2")
            self.assertEqual(db.execute("SELECT n FROM t").fetchall(), [(2,)])
            other.send_signal(signal.SIGSTOP)
            self.assertRaisesRegex(sqlite3.OperationalError, "locked", db.execute, "UPDATE t SET n = 0")
            other.send_signal(signal.SIGCONT)
            db.executescript("PRAGMA busy_timeout = 200000; BEGIN; UPDATE t SET n = n + 1")
            self.assertEqual(self.ask(other, "SELECT n FROM t;"), "2")
            # The transaction outlives its writer.
            self.kill(other)
            db.execute("COMMIT")
            self.assertEqual(db.execute("SELECT * FROM t, pragma_integrity_check").fetchall(), [(3, "ok")])

    def test_the_extension_only_reads_beside_a_mount(self):
        volume, at = self.volume(), self.dir / "files"
        at.mkdir()
        run(QUORATE, "sqlite", volume, "db", "CREATE TABLE t AS SELECT 7 AS n")
        self.start("mount", volume, at)
        with connect(volume) as db:
            db.execute("PRAGMA busy_timeout = 0")
            self.assertRaisesRegex(sqlite3.OperationalError, "locked", db.execute, "DELETE FROM t")
            self.assertEqual(db.execute("SELECT n FROM t").fetchall(), [(7,)])

    def test_a_sent_transaction_that_shrinks_the_file_or_changes_nothing_commits(self):
        volume = self.volume()
        other = self.python(SERVANT, volume)
        self.ask(other, "CREATE TABLE t AS SELECT randomblob(200000) AS x")
        with connect(volume) as db:
            db.executescript("DELETE FROM t; VACUUM; BEGIN IMMEDIATE; COMMIT; INSERT INTO t VALUES (1); UPDATE t SET x = 1")
        self.assertEqual(self.ask(other, "SELECT x, page_count FROM t, pragma_page_count"), "[(1, 2)]")

    def test_a_killed_process_loses_its_lock_although_its_child_lives(self):
        script = """
with connect(volume) as db:
    db.execute("BEGIN IMMEDIATE")
    if os.fork():
        print("locked", flush=True)
    sys.stdin.read()
    os._exit(0)
"""
        volume = self.volume()
        with connect(volume) as db:
            db.executescript("CREATE TABLE t(n); PRAGMA busy_timeout = 60000")
            holder = self.python(script, volume)
            self.line(holder)
            self.kill(holder)
            db.execute("INSERT INTO t VALUES (1)")

    def test_a_full_disk_refuses_a_sent_transaction_whole(self):
        volume = self.volume(self.disk("disk", 300, "ext4"))
        other = self.python(SERVANT, volume)
        self.ask(other, "CREATE TABLE t(x)")
        with connect(volume) as db:
            self.assertRaisesRegex(sqlite3.OperationalError, "full", db.execute, "INSERT INTO t VALUES (randomblob(60000000))")
            self.assertEqual(db.execute("SELECT count(*) FROM t").fetchall(), [(0,)])
            db.execute("INSERT INTO t VALUES (1)")
        self.assertEqual(self.ask(other, "SELECT x FROM t"), "[(1,)]")

    def test_a_user_who_may_only_read_cannot_write_through_the_writer(self):
        script = """
with connect(volume):
    pass
os.setgid(65534)
os.setuid(65534)
import sqlite3
db = sqlite3.connect(f"file:db?vfs=quorate&volume={volume}", uri=True, isolation_level=None, timeout=0)
try:
    db.execute("DELETE FROM t")
except sqlite3.OperationalError:
    print(db.execute("SELECT n FROM t").fetchall())
"""
        volume = self.volume()
        run("chmod", "-R", "a+rX", volume)
        with connect(volume) as db:
            db.execute("CREATE TABLE t AS SELECT 7 AS n")
            self.assertEqual(self.line(self.python(script, volume)), "[(7,)]")
