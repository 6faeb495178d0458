"""Three blank disks of the user. Each side gets a partition of each, which only the kernel knows: no table is written."""

import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

from ..disks import PATIENCE, undo
from ..process import Failed, Runner, until
from ..subject import Job
from .devices import attribute
from .storage import Disks, Storage

SECTORS_PER_MIB = 2048


def partitions(disk: str) -> dict[int, str]:
    return {int(file.read_text()): f"/dev/{file.parent.name}" for file in attribute(disk, ".").glob("*/partition")}


def objection(runner: Runner, disk: str, mib: int) -> str | None:
    """Why the disk must not be used."""
    if not Path(disk).is_block_device():
        return "is not a block device"
    number = os.stat(disk).st_rdev
    if Path(f"/sys/dev/block/{os.major(number)}:{os.minor(number)}").resolve() != Path("/sys/block", Path(disk).name).resolve():
        return "is not a whole disk"
    if partitions(disk):
        return "has partitions"
    try:
        os.close(os.open(disk, os.O_RDONLY | os.O_EXCL))
    except OSError as error:
        return f"is mounted or cannot be opened exclusively ({error.strerror})"
    if signatures := runner.run("wipefs", "--no-act", "--noheadings", "--output=TYPE", disk).split():
        return f"has a signature ({', '.join(signatures)}), so it may hold data"
    if int(attribute(disk, "size").read_text()) < mib * SECTORS_PER_MIB:
        return f"has less than {mib:,} MiB"
    return None


def storage(runner: Runner, names: list[str], mib: int, may_erase: bool) -> Storage:
    """Checks the disks, and writes nothing. All sides together need `mib` of each."""
    disks = [os.path.realpath(name) for name in names]
    if len(disks) != 3 or len(set(disks)) != 3:
        raise Failed("--devices takes three different disks, separated by commas")
    for disk in disks:
        if reason := objection(runner, disk, 1 + mib):
            raise Failed(f"{disk} {reason}. Nothing was written")
    if not may_erase:
        raise Failed(f"this destroys all data on {', '.join(disks)}. Add --erase-devices to allow it")
    return Storage(", ".join(disks), partial(partitioned, disks))


@contextmanager
def partition(runner: Runner, disk: str, mib: int) -> Iterator[str]:
    number = len(partitions(disk)) + 1
    try:
        runner.run("addpart", disk, number, (1 + (number - 1) * mib) * SECTORS_PER_MIB, mib * SECTORS_PER_MIB)
        device = partitions(disk)[number]
        if not until(Path(device).exists, PATIENCE):
            raise Failed(f"{device} did not appear")
        yield device
    finally:
        if number in partitions(disk):
            undo("wipefs", "--all", partitions(disk)[number])
            undo("delpart", disk, number)


@contextmanager
def partitioned(disks: list[str], job: Job, count: int) -> Iterator[Disks]:
    with ExitStack() as stack:
        yield Disks([stack.enter_context(partition(job.runner, disk, int(job.sizes["mib"]))) for disk in disks[:count]])
