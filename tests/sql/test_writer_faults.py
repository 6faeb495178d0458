"""Transactions that are sent to the volume's writer meet faults, an operator's commands, and many other processes."""

import os
import select
import shutil
import signal
import socket
import sqlite3
import subprocess
import time
from contextlib import ExitStack, contextmanager
from pathlib import Path
from unittest import mock

import pytest
from common import LONG, PATIENCE, QUORATE, connect, run, until
from test_writers import SERVANT, Processes, doors

# Runs each line of its input, and answers with the rows or with the error's code.
REPORTER = """
import sqlite3
with connect(volume) as db:
    for line in sys.stdin:
        try:
            print(db.execute(line).fetchall(), flush=True)
        except sqlite3.Error as error:
            print(error.sqlite_errorname, flush=True)
"""
RAISE, READ = "UPDATE t SET n = n + 1", "SELECT n FROM t"
# The kinds of messages in src/sqlite/message.rs, and the length of one without bytes.
COMMIT, BEGUN, COMMITTED, HEADER = 5, 6, 7, 41


def forward_up_to(kind, near, far):
    """Forwards messages both ways, and drops the first one of this kind. Returns false if a side hangs up before it."""
    while True:
        source = select.select([near, far], [], [], PATIENCE)[0][0]
        packet = source.recv(8192)
        if not packet:
            return False
        if (len(packet), packet[0]) == (HEADER, kind):
            return True
        (far if source is near else near).send(packet)


class Senders(Processes):
    def pair(self):
        """A volume, a Rust program that writes it, and a process with the extension."""
        volume = self.volume()
        writer = self.program("sqlite", volume, "db")
        self.ask(writer, "CREATE TABLE t AS SELECT 0 AS n; SELECT 0;")
        sender = self.python(REPORTER, volume)
        self.assertEqual(self.ask(sender, READ), "[(0,)]")
        return volume, writer, sender

    @contextmanager
    def in_place_of_door(self, volume):
        """Takes the next connections to the writer's control socket. Yields the listener, and the new path of the writer's socket."""
        (door,) = doors(volume)
        aside = door.rename(door.with_name("aside"))
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as listener:
            listener.bind(str(door))
            listener.listen()
            listener.settimeout(PATIENCE)
            yield listener, aside
        aside.rename(door)

    @contextmanager
    def transaction_up_to(self, kind, volume, sender):
        """Passes a transaction's messages on, but for the first one of this kind. The line breaks at the end."""
        with ExitStack() as sockets:
            with self.in_place_of_door(volume) as (listener, door):
                sender.stdin.write(f"{RAISE}\n".encode())
                # The writer answers "busy" and hangs up while an earlier transaction has the lock. The sender then connects again.
                is_reached = False
                while not is_reached:
                    sockets.close()
                    near = sockets.enter_context(listener.accept()[0])
                    far = sockets.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET))
                    far.connect(str(door))
                    is_reached = forward_up_to(kind, near, far)
            yield near

    def test_a_commit_whose_answer_is_lost_succeeds_once(self):
        volume, writer, sender = self.pair()
        for count, is_killed in [(1, False), (2, True)]:
            with self.transaction_up_to(COMMITTED, volume, sender):
                if is_killed:
                    self.kill(writer)
            self.assertEqual([self.line(sender), self.ask(sender, READ)], ["[]", f"[({count},)]"])

    def test_a_commit_that_a_killed_writer_has_only_begun_is_made_again(self):
        volume, writer, sender = self.pair()
        with self.transaction_up_to(COMMIT, volume, sender) as near:
            near.send(bytes([BEGUN]).ljust(HEADER, b"\0"))
            self.kill(writer)
        self.assertEqual([self.line(sender), self.ask(sender, READ)], ["[]", "[(1,)]"])

    def test_the_same_bytes_from_a_later_writer_are_not_taken_for_a_commit_in_doubt(self):
        volume, writer, sender = self.pair()
        with self.transaction_up_to(COMMIT, volume, sender) as near:
            self.pause(sender)
            near.send(bytes([BEGUN]).ljust(HEADER, b"\0"))
            self.kill(writer)
            # Without these files the turn keeps nobody out.
            for file in Path(volume).glob("az-*/lock-sqlite"):
                file.unlink()
            with connect(volume) as db:
                db.execute(RAISE)
        sender.send_signal(signal.SIGCONT)
        self.assertEqual([self.line(sender), self.ask(sender, READ)], ["SQLITE_IOERR_FSYNC", "[(1,)]"])

    @pytest.mark.long
    def test_a_commit_fails_if_its_writer_is_stopped_in_it(self):
        volume, writer, sender = self.pair()
        with self.transaction_up_to(COMMITTED, volume, sender):
            self.pause(writer)
        self.assertEqual(self.line(sender), "SQLITE_IOERR_FSYNC")
        writer.send_signal(signal.SIGCONT)
        self.assertEqual(self.ask(sender, RAISE, READ), "[(2,)]")

    def test_a_stopped_writer_makes_old_and_new_connections_busy(self):
        volume, writer, old = self.pair()
        self.pause(writer)
        new = self.python(REPORTER, volume)
        for sender in [old, new]:
            self.assertEqual(self.ask(sender, "PRAGMA busy_timeout = 100", RAISE), "SQLITE_BUSY")
            self.assertEqual(self.ask(sender, READ), "[(0,)]")
        writer.send_signal(signal.SIGCONT)
        for sender in [old, new]:
            self.assertEqual(self.ask(sender, "PRAGMA busy_timeout = 200000", RAISE), "[]")
        self.assertEqual(self.ask(old, READ), "[(2,)]")

    def test_the_wait_for_a_silent_writer_counts_for_the_busy_timeout(self):
        volume, _, sender = self.pair()
        with self.in_place_of_door(volume):
            begun = time.monotonic()
            self.assertEqual(self.ask(sender, "PRAGMA busy_timeout = 1500", RAISE), "SQLITE_BUSY")
            # The handler pauses 25 times, and an attempt takes 2 s.
            self.assertLess(time.monotonic() - begun, 30)
        self.assertEqual(self.ask(sender, RAISE, READ), "[(1,)]")

    def test_a_rewind_refuses_the_transactions_that_began_before_it(self):
        volume, writer, _ = self.pair()
        run(QUORATE, "snapshot", volume, "zero")
        for before, last, is_killed in [(READ, RAISE, False), (RAISE, "COMMIT", False), (RAISE, "COMMIT", True)]:
            sender = self.python(REPORTER, volume)
            self.assertRegex(self.ask(sender, "BEGIN", before), r"^\[")
            if is_killed:
                self.kill(writer)
            run(QUORATE, "backtrack", volume, "--to", "zero")
            self.assertRegex(self.ask(sender, last), "^SQLITE_IOERR")
            self.assertEqual(run(QUORATE, "sqlite", volume, "db", READ), "0")

    @pytest.mark.long
    def test_a_file_that_is_replaced_refuses_the_transaction_that_has_read_it(self):
        volume, writer, sender = self.pair()
        self.ask(sender, "BEGIN", RAISE)
        self.kill(writer)
        run(QUORATE, "sqlite", volume, "db", "--export", self.dir / "copy")
        run("sqlite3", self.dir / "copy", "UPDATE t SET n = 70")
        run(QUORATE, "sqlite", volume, "db", "--import", self.dir / "copy")
        self.assertRegex(self.ask(sender, "COMMIT"), "^SQLITE_IOERR")
        self.assertEqual(self.ask(sender, RAISE, READ), "[(71,)]")

    def test_an_heir_commits_for_others_and_ships_that_with_a_key(self):
        key, second, bucket = self.dir / "key", self.dir / "second", f"file://{self.dir}/bucket"
        for file in [key, second]:
            run(QUORATE, "key", "new", file)
        self.enterContext(mock.patch.dict(os.environ, QUORATE_KEY_FILE=str(key)))
        volume = self.volume()
        run(QUORATE, "sqlite", volume, "db", "CREATE TABLE t AS SELECT 0 AS n")
        # It calls `register_member`, and runs no statement.
        heir = self.program("torture-node", volume, "--tier", "0", "--backup", bucket)
        until(lambda: doors(volume))
        senders = [self.python(SERVANT, volume) for _ in range(2)]
        self.ask(senders[0], "PRAGMA busy_timeout = 60000", RAISE)
        self.ask(senders[1], "PRAGMA busy_timeout = 60000", "BEGIN", RAISE)
        run(QUORATE, "key", "set", volume, key, second)
        self.ask(senders[1], "COMMIT")
        self.ask(senders[0], RAISE)
        self.assertIn(f"process {heir.pid},", run(QUORATE, "who", volume))
        with mock.patch.dict(os.environ, QUORATE_KEY_FILE=""), self.assertRaises(sqlite3.OperationalError), connect(volume):
            pass
        heir.stdin.close()
        self.assertEqual(heir.wait(PATIENCE), 0)
        run(QUORATE, "restore", bucket, self.dir / "restored")
        self.assertEqual(run(QUORATE, "sqlite", self.dir / "restored", "db", READ), "3")

    @pytest.mark.long
    def test_a_running_backup_follows_the_writer_from_process_to_process(self):
        volume, writer, sender = self.pair()
        bucket = f"file://{self.dir}/bucket"
        backup = self.program("backup", "run", volume, bucket, "--rpo", "1s")
        until(lambda: (self.dir / "bucket/log").exists())
        other = self.python(REPORTER, volume)
        for victim, both in [(writer, [sender, other]), (sender, [sender, other]), (None, [other])]:
            self.assertEqual({self.ask(one, RAISE) for one in both}, {"[]"})
            if victim:
                self.kill(victim)

        def is_shipped():
            asked = subprocess.run([QUORATE, "export", bucket, "db", self.dir / "copy"], capture_output=True, check=False)
            return asked.returncode == 0 and run("sqlite3", self.dir / "copy", READ) == "5"

        until(is_shipped)
        self.assertIsNone(backup.poll())

    def test_more_processes_write_than_the_writer_has_members(self):
        count, commits = (24, 4) if LONG else (17, 1)
        script = f"count, commits = {count}, {commits}" + """
from multiprocessing import get_context
context = get_context("fork")
barrier = context.Barrier(count, timeout=200)
def work():
    with connect(volume) as db:
        db.execute("PRAGMA busy_timeout = 200000")
        barrier.wait()
        for _ in range(commits):
            [(own,)] = db.execute("UPDATE t SET n = n + 1 RETURNING n").fetchall()
            assert db.execute("SELECT n FROM t").fetchall()[0][0] >= own
        barrier.wait()
workers = [context.Process(target=work) for _ in range(count)]
for worker in workers:
    worker.start()
for worker in workers:
    worker.join()
print({worker.exitcode for worker in workers})
"""
        volume, writer, sender = self.pair()
        self.kill(sender)
        for turn in range(1, 3 if LONG else 2):
            self.assertEqual(self.line(self.python(script, volume)), "{0}")
            self.assertEqual(run(QUORATE, "sqlite", volume, "db", READ), str(turn * count * commits))
            # In the next turn one of them is the writer.
            self.kill(writer)

    def test_the_turn_keeps_others_out_after_all_disks_were_replaced(self):
        volume = self.volume()
        first = self.python(SERVANT, volume)
        self.ask(first, "CREATE TABLE t(n)")
        for az in sorted(Path(volume).glob("az-*")):
            lost = az.rename(self.dir / az.name)
            az.mkdir()
            run(QUORATE, "repair", volume, "--wait")
            shutil.rmtree(lost)
        second = self.python(REPORTER.replace("connect(volume)", "connect(volume, 'other')"), volume)
        self.ask(second, "PRAGMA busy_timeout = 0")

        def is_kept_out():
            self.ask(first, "BEGIN IMMEDIATE")
            answer = self.ask(second, "PRAGMA user_version = 1")
            self.ask(first, "ROLLBACK")
            return answer == "SQLITE_BUSY"

        until(is_kept_out)

    def test_a_disk_that_hangs_holds_up_no_new_connection(self):
        (self.dir / "second").mkdir()
        volume, at = self.volume(), self.dir / "hangs"
        at.mkdir()
        mount = self.start("mount", self.volume(self.dir / "second"), at)
        first = self.python(SERVANT, volume)
        self.ask(first, "CREATE TABLE t(n)")
        file = Path(volume) / "az-0/lock-sqlite"
        file.unlink()
        file.symlink_to(at / "file")
        self.pause(mount)
        self.ask(first, *(f"ATTACH 'file:{name}?volume={volume}' AS {name}" for name in "ab"))
        self.assertEqual(self.ask(first, "CREATE TABLE b.u AS SELECT 1", "SELECT * FROM u"), "[(1,)]")

    def test_a_child_connects_although_a_thread_of_its_parent_was_connecting(self):
        script = """
import threading
key, pipe = os.environ["QUORATE_KEY_FILE"], f"{volume}.pipe"
os.mkfifo(pipe)
def read(mode):
    with connect(f"{volume}&mode={mode}") as db:
        return db.execute("SELECT n FROM t").fetchall()
for mode in ["ro", "rw"]:
    os.environ["QUORATE_KEY_FILE"] = pipe
    thread = threading.Thread(target=read, args=[mode])
    thread.start()
    with open(pipe, "w") as feed:
        # The thread waits for the key now.
        if os.fork() == 0:
            os.environ["QUORATE_KEY_FILE"] = key
            import signal
            signal.alarm(200)
            print(read("ro"), flush=True)
            os._exit(0)
        os.wait()
        feed.write(open(key).read())
    thread.join()
"""
        run(QUORATE, "key", "new", self.dir / "key")
        self.enterContext(mock.patch.dict(os.environ, QUORATE_KEY_FILE=str(self.dir / "key"), PYTHONWARNINGS="ignore"))
        volume = self.volume()
        run(QUORATE, "sqlite", volume, "db", "CREATE TABLE t AS SELECT 7 AS n")
        parent = self.python(script, volume)
        self.assertEqual([self.line(parent), self.line(parent), parent.wait(PATIENCE)], ["[(7,)]", "[(7,)]", 0])

    def test_savepoints_and_the_backup_api_work_in_sent_transactions(self):
        volume, writer, _ = self.pair()
        with connect(volume) as db, connect(volume, "copy") as copy:
            db.executescript(f"""PRAGMA cache_size = 5; BEGIN EXCLUSIVE; {RAISE}; SAVEPOINT s;
                CREATE TABLE big AS SELECT randomblob(300000); {RAISE}; ROLLBACK TO s; COMMIT""")
            db.backup(copy, pages=1)
            db.executescript(f"PRAGMA locking_mode = exclusive; {RAISE}; {RAISE}; VACUUM INTO 'file:small?volume={volume}'")
        answer = self.ask(writer, "ATTACH 'copy' AS c; ATTACH 'small' AS s; SELECT * FROM main.t, c.t, s.t, pragma_integrity_check;")
        self.assertEqual(answer, "3|1|3|ok")

    def test_processes_that_lock_two_volumes_crosswise_get_busy(self):
        (self.dir / "second").mkdir()
        volumes = [self.volume(), self.volume(self.dir / "second")]
        both = [self.python(REPORTER, volume) for volume in volumes]
        for one in both:
            self.ask(one, "PRAGMA busy_timeout = 50", "CREATE TABLE t AS SELECT 0 AS n")
        for one, other in zip(both, reversed(volumes), strict=True):
            self.ask(one, f"ATTACH 'file:db?volume={other}' AS other", "BEGIN", RAISE)
        cross = "UPDATE other.t SET n = n + 10"
        self.assertEqual([self.ask(one, cross) for one in both], ["SQLITE_BUSY"] * 2)
        self.assertEqual(self.ask(both[1], "COMMIT"), "[]")
        self.assertEqual(self.ask(both[0], "PRAGMA busy_timeout = 60000", cross), "[]")
        # No commit is atomic over two volumes.
        self.assertRegex(self.ask(both[0], "COMMIT"), "^SQLITE_IOERR")
        self.assertEqual(self.ask(both[0], cross, "SELECT * FROM main.t, other.t"), "[(0, 11)]")
