"""Directories, file systems and control groups that exist for one table."""

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from .process import Failed, Runner, until

BLKIO = Path("/sys/fs/cgroup/blkio")
# Where version 1 is mounted too, version 2 has a directory of its own.
CGROUP2 = Path("/sys/fs/cgroup/unified" if Path("/sys/fs/cgroup/unified").exists() else "/sys/fs/cgroup")
# Seconds for each step of cleaning up. They come on top of a table's time limit.
PATIENCE = 30


def succeeds(*command: object) -> bool:
    return subprocess.run([str(word) for word in command], capture_output=True, timeout=PATIENCE, check=False).returncode == 0


def undo(*command: object) -> None:
    """A file system stays busy until the last process in it has ended, so the command is tried again and again."""
    if not until(lambda: succeeds(*command), PATIENCE):
        raise Failed(f"cleaning up failed. Run this yourself: {' '.join(map(str, command))}")


@contextmanager
def scratch(under: Path) -> Iterator[Path]:
    path = Path(tempfile.mkdtemp(prefix="quorate-measure-", dir=under))
    try:
        # Database servers run under accounts of their own.
        path.chmod(0o755)
        yield path
    finally:
        shutil.rmtree(path)


@contextmanager
def file_system(runner: Runner, at: Path) -> Iterator[Path]:
    """Mounts a new ext4 at `at`, from an image beside it. A benchmark may leave it frozen."""
    image = at.with_suffix(".img")
    with image.open("wb") as file:
        file.truncate(4 << 30)
    at.mkdir()
    with ExitStack() as stack:
        device = runner.run("losetup", "--direct-io=on", "--show", "--find", image).strip()
        stack.callback(undo, "losetup", "--detach", device)
        # Otherwise the kernel writes the tables of inodes during the measurement.
        runner.run("mkfs.ext4", "-q", "-E", "lazy_itable_init=0,lazy_journal_init=0", device)
        runner.run("mount", device, at)
        stack.callback(undo, "umount", at)
        # This fails if the file system is not frozen.
        stack.callback(succeeds, "fsfreeze", "--unfreeze", at)
        yield at


def device_number(mount: Path) -> str:
    device = mount.stat().st_dev
    return f"{os.major(device)}:{os.minor(device)}"


@contextmanager
def control_group(device: str) -> Iterator[Path]:
    """A group in which a benchmark may limit `device`."""
    group = BLKIO / f"quorate-measure-{os.getpid()}"
    group.mkdir()
    try:
        yield group
    finally:
        for kind in ["read", "write"]:
            (group / f"blkio.throttle.{kind}_iops_device").write_text(f"{device} 0\n")
        undo("rmdir", group)
