"""`quorate mount`, through the kernel."""

import ctypes
import errno
import json
import mmap
import os
import shutil
import struct
import subprocess
import threading
import time
from contextlib import suppress
from pathlib import Path

import lmdb
import pytest
from common import LONG, PATIENCE, PROGRAMS, QUORATE, Case, free_port, run, until

PAGE = 8192


def write_from_unmapped_memory(file, data, offset):
    """Writes from memory that is not aligned, and whose third page the kernel must fetch during the call."""
    with mmap.mmap(-1, len(data) + 4096) as memory:
        memory[100 : 100 + len(data)] = data
        memory.madvise(mmap.MADV_DONTNEED, 8192, 4096)
        with memoryview(memory) as view, view[100 : 100 + len(data)] as part:
            assert os.pwrite(file, part, offset) == len(data)


class Mount(Case):
    def mount(self, volume, name="mnt", options=()):
        if name not in os.listdir(self.dir):
            (self.dir / name).mkdir()
        return self.start("mount", volume, self.dir / name, *options), self.dir / name

    def assertFails(self, code, call, *arguments):
        with self.assertRaises(OSError) as failed:
            call(*arguments)
        self.assertEqual(failed.exception.errno, code)

    @pytest.mark.long
    def test_pjdfstest(self):
        _, at = self.mount(self.volume())
        print(run(PROGRAMS / "pjdfstest/bin/pjdfstest", "-c", Path(__file__).with_name("pjdfstest.toml"), "-p", at).splitlines()[-1])

    def test_ordinary_tools_keep_contents_and_attributes(self):
        tree, volume = self.dir / "tree", self.volume()
        (tree / "a/empty").mkdir(parents=True)
        (tree / "a/größe").write_bytes(self.random.randbytes(3_000_001))
        os.chown(tree / "a/größe", 12, 34)
        os.utime(tree / "a/größe", (5, 10**9))
        (tree / "hard").hardlink_to(tree / "a/größe")
        (tree / "soft").symlink_to("a/größe")
        process, at = self.mount(volume)
        run("sh", "-ec", "cp -a tree mnt/cp; rsync -aH tree/ mnt/rsync; tar c tree | tar x -C mnt", cwd=self.dir)
        run("umount", at)
        self.assertEqual(process.wait(PATIENCE), 0, process.log())
        self.assertIn("cp/a/größe", run(QUORATE, "ls", volume))
        self.mount(volume)
        for copy in ["cp", "rsync", "tree"]:
            self.assertEqual(run("rsync", "-aHcni", "--delete", f"{tree}/", at / copy), "")

    def test_a_directory_is_emptied_while_it_is_listed(self):
        _, at = self.mount(self.volume())
        for i in range(500):
            (at / f"{i:0200}").touch()
        self.assertEqual(len([os.unlink(entry) for entry in os.scandir(at)]), 500)
        self.assertEqual(os.listdir(at), [])

    def test_a_position_in_a_directory_keeps_its_entry(self):
        _, at = self.mount(self.volume())
        libc = ctypes.CDLL(None)
        libc.opendir.restype, libc.readdir64.restype, libc.telldir.restype = ctypes.c_void_p, ctypes.c_void_p, ctypes.c_long
        names = [f"{i:0200}" for i in range(400)]
        for name in names:
            (at / name).touch()
        directory = ctypes.c_void_p(libc.opendir(bytes(at)))
        self.addCleanup(libc.closedir, directory)

        def read():
            entry = libc.readdir64(directory)
            return entry and ctypes.string_at(entry + 19).decode()

        def read_at(position):
            libc.seekdir(directory, ctypes.c_long(position))
            return read()

        seen = [(libc.telldir(directory), read()) for _ in range(403)]
        self.assertEqual([name for _, name in seen], [".", "..", *names, None])
        for name in names[::2]:
            (at / name).rename(at / f"{name}x")
        for position, name in reversed(seen[1::2] + seen[-1:]):
            self.assertEqual(read_at(position), name)
        self.assertEqual(read_at(seen[2][0]), f"{names[0]}x")
        libc.rewinddir(directory)
        self.assertEqual(list(iter(read, None)), [".", "..", *sorted(os.listdir(at))])
        self.assertEqual(read_at(seen[301][0]), seen[301][1])

    def overwrite_until_killed(self, process, paths):
        """Overwrites pages with the number of the write. Returns the page of each write, and how many were synced."""
        files, order, synced = [os.open(path, os.O_RDWR) for path in paths], [], 0
        killer = threading.Timer(self.random.uniform(0.02, 0.1), self.kill, [process])
        with self.assertRaises((OSError, AssertionError)):
            while True:
                order.append(self.random.randrange(32))
                write_from_unmapped_memory(files[order[-1] // 16], struct.pack("Q", len(order)) * 1024, order[-1] % 16 * PAGE)
                if len(order) == 50:
                    os.fdatasync(files[0])
                    synced = len(order)
                    killer.start()
        killer.join()
        for file in files:
            with suppress(OSError):
                os.close(file)
        return order, synced

    def test_a_kill_leaves_a_prefix_of_whole_writes(self):
        volume = self.volume()
        process, at = self.mount(volume, options=["--cache-postgres"])
        (at / "base/1").mkdir(parents=True)
        # The kernel caches the first file, and not the second.
        paths = [at / "base/1/2", at / "other"]
        for _ in range(40 if LONG else 3):
            for path in paths:
                path.write_bytes(bytes(16 * PAGE))
            order, synced = self.overwrite_until_killed(process, paths)
            process, at = self.mount(volume, options=["--cache-postgres"])
            found = b"".join(path.read_bytes() for path in paths)
            last = max(number for (number,) in struct.iter_unpack("Q", found))
            newest = {page: number for number, page in enumerate(order[:last], 1)}
            self.assertGreaterEqual(last, synced)
            self.assertTrue(found == b"".join(struct.pack("Q", newest.get(page, 0)) * 1024 for page in range(32)))

    @pytest.mark.new_kernel
    def test_the_kernel_caches_tables_and_a_part_of_a_page_is_never_stored(self):
        volume = self.volume()
        process, at = self.mount(volume, options=["--cache-postgres"])
        (at / "base/1").mkdir(parents=True)
        cached, refusing, pages = at / "base/1/2", at / "base/1/3", self.random.randbytes(4 * PAGE)
        for offset, code, call in [(5, errno.EINVAL, lambda file: None), (PAGE, errno.EIO, os.fsync)]:
            with open(refusing, "w+b", buffering=0) as file:
                file.write(pages)
                self.assertFails(code, lambda: (os.pwrite(file.fileno(), b"part", offset), call(file)))
                with open(refusing, "r+b") as other:
                    self.assertEqual(other.read(), pages)
            refusing.unlink()
        self.assertIn("partial page", process.log())

        file = os.open(cached, os.O_CREAT | os.O_RDWR)
        write_from_unmapped_memory(file, pages, 0)
        self.assertEqual(cached.read_bytes(), pages)
        with open(os.open(cached, os.O_WRONLY), "wb") as direct:
            direct.write(b"direct")
        self.assertEqual(os.pread(file, PAGE, 0), b"direct" + pages[6:PAGE])
        os.fsync(file)
        self.kill(process)
        self.mount(volume)
        # Only the kernel can answer this.
        self.assertEqual(os.pread(file, 6, 0), b"direct")
        self.assertFails(errno.ENOTCONN, os.close, file)
        self.assertEqual(cached.read_bytes(), b"direct" + pages[6:])

    @pytest.mark.long
    def test_no_call_succeeds_after_the_quorum_is_lost(self):
        disks = [self.disk(name, 400, "xfs") for name in "abc"]
        process, at = self.mount(self.volume(*disks))
        with open(at / "file", "w+b", buffering=0) as file:
            file.write(b"old"), os.fsync(file)
            for disk in disks[:2]:
                run("xfs_io", "-x", "-c", "shutdown", disk)
            self.assertFails(errno.EIO, lambda: (file.write(b"new"), os.fsync(file)))
            for call in [os.fsync, os.fdatasync, lambda file: file.write(b"x"), lambda file: os.pread(file.fileno(), 1, 0)]:
                self.assertFails(errno.EIO, call, file)
        self.assertIn("I/O error", process.log())

    @pytest.mark.new_kernel
    def test_a_shared_mapping_shows_each_write(self):
        volume = self.volume()
        process, at = self.mount(volume)
        with open(at / "file", "w+b", buffering=0) as file:
            file.truncate(PAGE)
            with mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as mapped:
                done = threading.Event()
                reader = threading.Thread(target=lambda: [mapped[4095] for _ in iter(lambda: done.wait(0.0001), True)])
                reader.start()
                try:
                    for n in range(500):
                        os.pwrite(file.fileno(), struct.pack("Q", n), 4092)
                        self.assertEqual(mapped[4092:4100], struct.pack("Q", n))
                finally:
                    done.set(), reader.join()
            with mmap.mmap(file.fileno(), 0) as mapped:
                mapped[:6] = b"stored"
                mapped.flush()
                self.kill(process)
        self.assertEqual((self.mount(volume)[1] / "file").read_bytes()[:6], b"stored")

    @pytest.mark.new_kernel
    def test_lmdb_keeps_its_commits_after_a_kill(self):
        volume = self.volume()
        process, at = self.mount(volume)
        with lmdb.open(str(at / "db")) as db:
            for n in range(50):
                with db.begin(write=True) as txn:
                    txn.put(b"%02d" % n, bytes([n]) * 3000)
            self.kill(process)
        with lmdb.open(str(self.mount(volume)[1] / "db")) as db, db.begin() as txn:
            self.assertEqual(list(txn.cursor()), [(b"%02d" % n, bytes([n]) * 3000) for n in range(50)])

    @pytest.mark.new_kernel
    @pytest.mark.long
    def test_etcd_keeps_its_commits_after_a_kill(self):
        volume, (client, peer) = self.volume(), (f"http://127.0.0.1:{free_port()}" for _ in range(2))
        urls = [f"--{name}-urls={client}" for name in ["listen-client", "advertise-client"]]
        urls += [f"--{name}-urls={peer}" for name in ["listen-peer", "initial-advertise-peer"]]
        ask = ["etcdctl", f"--endpoints={client}"]
        for turn in range(2):
            process, at = self.mount(volume)
            command = ["etcd", f"--data-dir={at}/etcd", f"--initial-cluster=default={peer}", *urls]
            with subprocess.Popen(command, stderr=subprocess.DEVNULL) as etcd:
                try:
                    until(lambda: etcd.poll() or not subprocess.run([*ask, "get", "k"], capture_output=True).returncode)
                    self.assertEqual(len(run(*ask, "get", "--prefix", "--keys-only", "k").split()), 10 * turn)
                    for n in range(10):
                        run(*ask, "put", f"k{turn}{n}", "value")
                    self.kill(process)
                finally:
                    etcd.kill()
        self.mount(volume)

    def test_synced_writes_outlive_a_kill(self):
        volume = self.volume()
        process, at = self.mount(volume)
        syncs = {
            "fsync": (0, os.fsync),
            "O_DSYNC": (os.O_DSYNC, lambda file: os.write(file, b"x")),
            "RWF_DSYNC": (0, lambda file: os.pwritev(file, [b"x"], 0, os.RWF_DSYNC)),
        }
        for name, (flags, sync) in syncs.items():
            # A sync of one file covers the other one, which is neither synced nor closed.
            one, other = os.open(at / "one", os.O_CREAT | os.O_RDWR | flags), os.open(at / name, os.O_CREAT | os.O_RDWR)
            for _ in range(3):
                os.write(other, b"kept")
                sync(one)
            self.kill(process)
            os.close(one), os.close(other)
            process, at = self.mount(volume)
            self.assertEqual((at / name).read_bytes(), b"kept" * 3, name)

    def test_a_write_through_the_kernel_is_one_commit(self):
        volume = self.volume(options=["--window", "1h"])
        process, at = self.mount(volume)
        writes = [(0, 8192), (4096, 16384), (100, 1020 << 10)]
        want = [b""]
        with open(at / "file", "wb", buffering=0) as file:
            for letter, (offset, size) in zip([b"a", b"b", b"c"], writes):
                # The memory is not aligned.
                os.pwrite(file.fileno(), memoryview(letter * (size + 1))[1:], offset)
                want.append(want[-1][:offset] + letter * size + want[-1][offset + size :])
                os.fsync(file)
        self.stop(process)
        records = map(json.loads, run(QUORATE, "log", volume, "--json").splitlines())
        ends = [record["lsn"] + record["len"] for record in records if record["cpl"] and record["page"] is not None]
        states = []
        for end in ends:
            shown = subprocess.run([QUORATE, "export", volume, "file", "-", "--at", str(end)], capture_output=True, timeout=PATIENCE)
            if shown.returncode == 0 and states[-1:] != [shown.stdout]:
                states.append(shown.stdout)
        self.assertTrue(states == want, list(map(len, states)))

    def test_a_file_that_is_read_in_order_is_read_ahead(self):
        volume, contents = self.volume(), self.random.randbytes(4 << 20)
        (self.dir / "file").write_bytes(contents)
        run(QUORATE, "import", volume, self.dir / "file")
        process, at = self.mount(volume)
        names = set()
        with open(at / "file", "rb", buffering=0) as file:
            for offset in range(0, len(contents), 8192):
                self.assertEqual(file.read(8192), contents[offset : offset + 8192])
                with suppress(OSError):
                    names.update(name.read_text() for name in Path(f"/proc/{process.pid}/task").glob("*/comm"))
        self.assertIn("quorate-prefetc\n", names)

    def test_settings_and_split_writes_are_told(self):
        process, at = self.mount(self.volume())
        with open(at / "PG_VERSION", "wb", buffering=0) as file:
            memory = memoryview(mmap.mmap(-1, 3 << 20))
            file.write(memory), file.write(memory[1 : 1 + (512 << 10)])
            self.assertIn("full_page_writes=off", process.log())
            self.assertNotIn("split", process.log())
            file.write(memory[1:])
            self.assertIn("split", process.log())
        (at / "ibdata1").touch()
        self.assertRegex(process.log(), "innodb.doublewrite")

    def test_full_disks_refuse_growth_and_take_overwrites(self):
        volume = self.volume(*(self.disk(name, 140, "ext4") for name in "abc"))
        process, at = self.mount(volume)
        free, block = shutil.disk_usage(at).free, self.random.randbytes(256 << 10)
        with open(at / "kept", "wb", buffering=0) as kept, open(at / "rest", "wb", buffering=0) as rest:
            self.assertFails(errno.ENOSPC, os.posix_fallocate, kept.fileno(), 0, 1 << 40)
            os.posix_fallocate(kept.fileno(), 0, 32 * len(block))
            self.assertFails(errno.ENOSPC, lambda: [rest.write(block) for _ in range(1000)])
            self.assertAlmostEqual(rest.tell() + 32 * len(block), free, delta=free / 3)
            for i in range(200):
                os.pwrite(kept.fileno(), self.random.randbytes(len(block)), i % 32 * len(block))
            os.fsync(kept)
        (at / "rest").unlink()
        until(lambda: shutil.disk_usage(at).free > free / 3)
        (at / "new").write_bytes(block * 8)
        self.stop(process)

    def test_snapshot_clone_and_backtrack_of_a_mounted_volume(self):
        disk = self.disk("xfs", 3000, "xfs")
        volume = self.volume(disk)
        process, at = self.mount(volume)
        (at / "large").write_bytes(self.random.randbytes(12 << 20))
        (at / "file").write_text("old")
        run(QUORATE, "snapshot", volume, "old")
        (at / "file").write_text("new")
        self.assertIn(f"mounted at {at}", run(QUORATE, "backtrack", volume, "--to", "old", status=1))
        for name, parent, is_copy in [("shared", disk, False), ("copy", self.dir, True)]:
            begun = time.monotonic()
            said = run("sh", "-c", '"$@" 2>&1', "-", QUORATE, "clone", volume, parent / "clone", "--at", "old")
            self.assertEqual("cannot share blocks" in said, is_copy, said)
            self.assertEqual((self.mount(parent / "clone", name)[1] / "file").read_text(), "old")
            print(f"{name}: cloned and mounted in {time.monotonic() - begun:.1f} s")
        self.stop(process)
        run(QUORATE, "backtrack", volume, "--to", "old")
        self.assertEqual((self.mount(volume)[1] / "file").read_text(), "old")

    def test_a_program_on_the_mount_fails_over(self):
        volume, heirs = self.volume(), []
        for name in "ab":
            (self.dir / name).mkdir()
            script = f"echo {name} >> {self.dir / name}/log; sync {self.dir / name}/log; touch {self.dir / name}.ran; exec sleep 600"
            heirs.append(self.start("run", volume, "--silent-after", "1m", "--mount", self.dir / name, "--", "sh", "-c", script))
        until((self.dir / "a.ran").exists)
        self.kill(heirs[0])
        until((self.dir / "b.ran").exists)
        self.assertNotIn(f" {self.dir / 'a'} ", Path("/proc/self/mounts").read_text())
        self.assertEqual((self.dir / "b/log").read_text(), "a\nb\n")
        self.stop(heirs[1])
