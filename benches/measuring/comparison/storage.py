"""The disks of one side: images on a file system, or modeled cloud disks in memory."""

import os
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from ..process import until
from ..subject import Job
from . import devices
from .file_systems import mount_point

# A modeled disk: the time of a write and of a read, and its limits for a second.
WRITE_US = 700
READ_US = 500
OPERATIONS = 3000
MEGABYTES = 125


@dataclass(frozen=True)
class Disks:
    devices: list[str]
    # Turns the model on and off, if the disks have one.
    switch: Path | None = None

    def limit(self, is_limited: bool) -> None:
        if self.switch:
            with self.switch.open("r+b", buffering=0) as switch:
                switch.write(b"1" if is_limited else b"0")


@dataclass(frozen=True)
class Storage:
    # Stands above each table.
    label: str
    # Makes so many disks of the size `mib`.
    disks: Callable[[Job, int], AbstractContextManager[Disks]]


@contextmanager
def images(job: Job, count: int) -> Iterator[Disks]:
    """The images are written whole, so that the file system below allocates nothing during a slice."""
    files = [job.at / f"disk-{number}.img" for number in range(count)]
    for file in files:
        job.runner.run("dd", "if=/dev/zero", f"of={file}", "bs=1M", f"count={job.sizes['mib']}", "oflag=direct", "conv=fsync")
    with ExitStack() as stack:
        yield Disks([stack.enter_context(devices.loop(job.runner, file)) for file in files])


@contextmanager
def modelled(job: Job, count: int, mirrors: int = 1) -> Iterator[Disks]:
    """Each disk stands for a perfect RAID 1 of `mirrors` disks."""
    at = job.at / "model"
    command = (job.programs["modeldisk"], at, job.sizes["mib"], f"{WRITE_US} {READ_US} {OPERATIONS} {MEGABYTES} {mirrors}")
    # The program must outlive its mount.
    with ExitStack() as program, mount_point(at), ExitStack() as stack:
        program.enter_context(job.runner.started(command, None, {}))
        if not until(lambda: os.path.ismount(at), 10):
            raise job.runner.failure("the modeled disks did not start")
        loops = [stack.enter_context(devices.loop(job.runner, at / str(number))) for number in range(count)]
        for loop in loops:
            stack.enter_context(devices.without_write_cache(loop))
        yield Disks(loops, at / "limited")


IMAGES = Storage("images on one disk", images)
MODELLED = Storage("modeled cloud disks", modelled)
