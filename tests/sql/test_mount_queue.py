"""The mount's queue under kills, and beside the commands of other processes."""

import itertools
import os
import signal
import struct
import subprocess
import threading
from contextlib import suppress

from common import LONG, PATIENCE, QUORATE, Case, run, until

RECORD = 5000


def record(number):
    return struct.pack("Q", number) * (RECORD // 8)


class Appender(threading.Thread):
    """Appends numbered records to two files in turns, without an fsync, until a write fails."""

    def __init__(self, at):
        super().__init__()
        self.files = [os.open(at / name, os.O_CREAT | os.O_WRONLY) for name in ["even", "odd"]]
        self.answered = 0
        self.is_over = threading.Event()
        self.start()

    def run(self):
        with suppress(OSError):
            while not self.is_over.wait(0.002):
                os.pwrite(self.files[self.answered % 2], record(self.answered), self.answered // 2 * RECORD)
                self.answered += 1

    def advance(self):
        """Waits for some more records. Returns how many were answered."""
        wanted = self.answered + 10
        until(lambda: self.answered >= wanted or not self.is_alive())
        assert self.is_alive(), "a write has failed"
        return self.answered

    def sync(self):
        """Returns how many records are durable."""
        answered = self.advance()
        os.fsync(self.files[0])
        return answered

    def end(self):
        self.is_over.set()
        self.join()
        while self.files:
            with suppress(OSError):
                os.close(self.files.pop())
        return self.answered


class Queue(Case):
    def mount(self, volume, *options):
        at = self.dir / "mnt"
        if "mnt" not in os.listdir(self.dir):
            at.mkdir()
            self.addCleanup(subprocess.run, ["umount", "--lazy", at], capture_output=True)
        return self.start("mount", volume, at, *options), at

    def heirs(self, volume, silent_after):
        """Starts two candidates that mount at `a` and `b`. The first one writes."""
        heirs = []
        for name in "ab":
            (self.dir / name).mkdir()
            heirs.append(self.start("run", volume, "--silent-after", silent_after, "--mount", self.dir / name))
            until((self.dir / "a").is_mount)
        return heirs

    def append(self, at):
        appender = Appender(at)
        self.addCleanup(appender.end)
        return appender

    def records(self, source, *options):
        """Checks that a state has a prefix of the records, and returns their number."""
        even, odd = (
            subprocess.check_output([QUORATE, "export", source, name, "-", *options], timeout=PATIENCE)
            for name in ["even", "odd"]
        )
        count = (len(even) + len(odd)) // RECORD
        self.assertTrue([even, odd] == [b"".join(map(record, range(first, count, 2))) for first in range(2)], count)
        return count

    def change(self, at, files, state):
        """Chooses a call. Returns it, and the files after it."""
        name, other = self.random.sample("abcd", 2)
        state, kind = dict(state), self.random.randrange(24)
        if name not in state:
            state[name] = b""
            return lambda: files.update({name: os.open(at / name, os.O_CREAT | os.O_RDWR)}), state
        if kind == 0:
            del state[name]
            return (at / name).unlink, state
        if kind == 1:
            state[other] = state.pop(name)
            return lambda: ((at / name).rename(at / other), files.update({other: files[name]})), state
        offset = self.random.randrange(100_000)
        if kind == 2:
            state[name] = state[name][:offset].ljust(offset, b"\0")
            return lambda: os.ftruncate(files[name], offset), state
        # The longest write that is one request from memory that is not aligned.
        data = memoryview(self.random.randbytes(1 + (1020 << 10 if kind == 3 else self.random.randrange(1, 30_000))))[1:]
        state[name] = state[name][:offset].ljust(offset, b"\0") + data + state[name][offset + len(data) :]
        return lambda: os.pwrite(files[name], data, offset), state

    def test_a_kill_leaves_a_prefix_of_writes_lengths_and_names(self):
        volume = self.volume()
        process, at = self.mount(volume)
        for _ in range(40 if LONG else 3):
            for path in at.iterdir():
                path.unlink()
            files, opened, states = {}, set(), [{}]
            killer = threading.Timer(self.random.uniform(0.02, 0.1), self.kill, [process])
            with self.assertRaises(OSError):
                for calls in itertools.count():
                    call, state = self.change(at, files, states[-1])
                    states.append(state)
                    call()
                    opened.update(files.values())
                    if calls == 20:
                        os.fsync(min(opened))
                        del states[:-1]
                        killer.start()
            killer.join()
            for file in opened:
                os.close(file)
            process, at = self.mount(volume)
            self.assertTrue({path.name: path.read_bytes() for path in at.iterdir()} in states)

    def test_a_write_that_is_neither_synced_nor_closed_outlives_a_kill(self):
        volume = self.volume()
        process, at = self.mount(volume, "--cache-postgres")
        (at / "base/1").mkdir(parents=True)
        # The kernel caches the first file. Both files exist before the writes, because a new one commits the queue.
        names, page = ["base/1/2", "other"], "x" * 8192
        files = [os.open(at / name, os.O_CREAT | os.O_RDWR) for name in names]
        for file in files:
            os.write(file, page.encode())
        export = [QUORATE, "export", volume, "other", "-"]
        until(lambda: subprocess.run(export, capture_output=True, text=True, check=False).stdout == page)
        self.kill(process)
        for file in files:
            self.assertRaises(OSError, os.fsync, file)
            with suppress(OSError):
                os.close(file)
        self.assertEqual([run(QUORATE, "export", volume, name, "-") for name in names], [page, page])

    def test_a_backup_beside_the_mount_has_what_was_synced(self):
        volume, url = self.volume(), f"file://{self.dir}/bucket"
        process, at = self.mount(volume)
        appender = self.append(at)
        synced = appender.sync()
        run(QUORATE, "backup", "run", volume, url, "--once")
        self.assertGreaterEqual(self.records(url), synced)
        synced = appender.sync()
        self.kill(process)
        run(QUORATE, "backup", "run", volume, url, "--once")
        run(QUORATE, "restore", url, self.dir / "restored")
        self.assertEqual(self.records(self.dir / "restored"), self.records(volume))
        self.assertGreaterEqual(self.records(volume), synced)

    def test_a_hand_over_keeps_each_write_that_was_answered(self):
        volume = self.volume()
        self.heirs(volume, "1m")
        appender = self.append(self.dir / "a")
        appender.advance()
        run(QUORATE, "hand-over", volume)
        until(lambda: not appender.is_alive())
        answered = appender.end()
        until((self.dir / "b").is_mount)
        self.assertEqual(self.records(volume), answered)

    def test_no_fsync_succeeds_after_a_fail_over(self):
        volume = self.volume()
        first, _ = self.heirs(volume, "3s")
        appender = self.append(self.dir / "a")
        synced = appender.sync()
        appender.advance()
        first.send_signal(signal.SIGSTOP)
        try:
            until((self.dir / "b").is_mount)
        finally:
            first.send_signal(signal.SIGCONT)
        for file in appender.files:
            self.assertRaises(OSError, os.fsync, file)
        appender.end()
        self.assertGreaterEqual(self.records(volume), synced)

    def test_a_key_is_replaced_while_writes_are_queued(self):
        old, new = self.dir / "old.key", self.dir / "new.key"
        for key in [old, new]:
            run(QUORATE, "key", "new", key)
        volume = self.volume(options=["--key", old])
        process, at = self.mount(volume, "--key", old)
        appender = self.append(at)
        appender.advance()
        run(QUORATE, "key", "set", volume, new, "--key", old)
        synced = appender.sync()
        self.kill(process)
        self.assertGreaterEqual(self.records(volume, "--key", new), synced)

    def test_a_rewind_goes_back_to_a_snapshot_among_writes(self):
        volume = self.volume()
        process, at = self.mount(volume)
        appender = self.append(at)
        before = appender.advance()
        run(QUORATE, "snapshot", volume, "then")
        after = appender.answered + 1
        self.assertIn("mounted", run(QUORATE, "backtrack", volume, "--to", "then", status=1))
        synced = appender.sync()
        self.kill(process)
        self.assertGreaterEqual(self.records(volume), synced)
        run(QUORATE, "backtrack", volume, "--to", "then")
        self.assertIn(self.records(volume), range(before, after + 1))
