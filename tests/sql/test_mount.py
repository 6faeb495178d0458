"""`quorate mount`, through the kernel."""

import errno
import json
import mmap
import os
import shutil
import subprocess
import time
from contextlib import suppress
from pathlib import Path

from common import PATIENCE, QUORATE, Case, run, until


class Mount(Case):
    def mount(self, volume, name="mnt"):
        if name not in os.listdir(self.dir):
            (self.dir / name).mkdir()
        return self.start("mount", volume, self.dir / name), self.dir / name

    def assertFails(self, code, call, *arguments):
        with self.assertRaises(OSError) as failed:
            call(*arguments)
        self.assertEqual(failed.exception.errno, code)

    def test_pjdfstest(self):
        _, at = self.mount(self.volume())
        print(run("pjdfstest", "-c", Path(__file__).with_name("pjdfstest.toml"), "-p", at).splitlines()[-1])

    def test_ordinary_tools_keep_contents_and_attributes(self):
        tree, volume = self.dir / "tree", self.volume()
        (tree / "a/empty").mkdir(parents=True)
        (tree / "a/größe").write_bytes(os.urandom(3_000_001))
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
            self.assertFails(errno.ENODEV, lambda: (os.write(one, b"x"), mmap.mmap(one, 1)))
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
        volume, contents = self.volume(), os.urandom(4 << 20)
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
        free, block = shutil.disk_usage(at).free, os.urandom(256 << 10)
        with open(at / "kept", "wb", buffering=0) as kept, open(at / "rest", "wb", buffering=0) as rest:
            self.assertFails(errno.ENOSPC, os.posix_fallocate, kept.fileno(), 0, 1 << 40)
            os.posix_fallocate(kept.fileno(), 0, 32 * len(block))
            self.assertFails(errno.ENOSPC, lambda: [rest.write(block) for _ in range(1000)])
            self.assertAlmostEqual(rest.tell() + 32 * len(block), free, delta=free / 3)
            for i in range(200):
                os.pwrite(kept.fileno(), os.urandom(len(block)), i % 32 * len(block))
            os.fsync(kept)
        (at / "rest").unlink()
        until(lambda: shutil.disk_usage(at).free > free / 3)
        (at / "new").write_bytes(block * 8)
        self.stop(process)

    def test_snapshot_clone_and_backtrack_of_a_mounted_volume(self):
        disk = self.disk("xfs", 3000, "xfs")
        volume = self.volume(disk)
        process, at = self.mount(volume)
        (at / "large").write_bytes(os.urandom(12 << 20))
        (at / "file").write_text("old")
        run(QUORATE, "snapshot", volume, "old")
        (at / "file").write_text("new")
        self.assertIn(f"mounted at {at}", run(QUORATE, "backtrack", volume, "--to", "old", status=1))
        for name, parent, is_copy in [("shared", disk, False), ("copy", self.dir, True)]:
            begun = time.monotonic()
            said = run("sh", "-c", '"$@" 2>&1', "-", QUORATE, "clone", volume, parent / "clone", "--at", "old")
            self.assertEqual("cannot be shared" in said, is_copy, said)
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
        run("umount", "--lazy", self.dir / "a")
        until((self.dir / "b.ran").exists)
        self.assertEqual((self.dir / "b/log").read_text(), "a\nb\n")
        self.stop(heirs[1])
