"""New file systems and arrays on block devices."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from ..disks import succeeds, undo
from ..process import Runner


@contextmanager
def mount_point(at: Path) -> Iterator[Path]:
    at.mkdir()
    try:
        yield at
    finally:
        # `os.path.ismount` misses the mount of a FUSE program that has died.
        if succeeds("findmnt", "--mountpoint", at):
            undo("umount", at)
        # This also ends the copies of the mount in other namespaces.
        at.rmdir()


@contextmanager
def ext4(runner: Runner, at: Path, device: str) -> Iterator[Path]:
    # A discard or a request for zeros would make holes in an image. Lazy tables would be written during a slice.
    options = "nodiscard,lazy_itable_init=0,lazy_journal_init=0"
    runner.run("mkfs.ext4", "-qF", "-m0", "-b4096", "-N8192", "-E", options, device, UNIX_IO_NOZEROOUT="1")
    with mount_point(at / Path(device).name) as mount:
        runner.run("mount", "-text4", "-onoatime", device, mount)
        yield mount


@contextmanager
def raid1c3(runner: Runner, at: Path, devices: list[str]) -> Iterator[Path]:
    """One btrfs, which has a copy of its data and metadata on each device."""
    options = ",".join(["noatime", "nodiscard", *(f"device={device}" for device in devices)])
    try:
        runner.run("mkfs.btrfs", "--quiet", "--force", "--nodiscard", "--data=raid1c3", "--metadata=raid1c3", *devices)
        with mount_point(at / "btrfs") as mount:
            runner.run("mount", "-tbtrfs", f"-o{options}", devices[0], mount)
            yield mount
    finally:
        # This fails if the kernel does not know them.
        succeeds("btrfs", "device", "scan", "--forget", *devices)


@contextmanager
def raid1(runner: Runner, devices: list[str]) -> Iterator[str]:
    """An array of md in its fastest form: without a bitmap, and without a first synchronization."""
    array = Path(f"/dev/md/quorate-measure-{os.getpid()}")
    options = ("--level=1", f"--raid-devices={len(devices)}", "--metadata=1.2", "--bitmap=none", "--assume-clean", "--run")
    try:
        runner.run("mdadm", "--create", array, *options, *devices)
        yield str(array)
    finally:
        if array.exists():
            undo("mdadm", "--stop", array)
