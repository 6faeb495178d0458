"""The disks of one side: images on a file system, or modeled cloud disks in memory."""

import os
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import NamedTuple

from ..disks import scratch
from ..process import until
from ..subject import Job
from . import devices
from .file_systems import mount_point


class Model(NamedTuple):
    """A modeled disk: the time of each kind of request, and its limits for a second."""

    write_us: int
    read_us: int
    # 0 for a disk without a volatile cache, which gets no flushes.
    flush_us: int
    operations: int
    megabytes: int

    def description(self) -> str:
        flush = f", {self.flush_us / 1e3} ms per flush" if self.flush_us else ""
        return (
            f"Each disk takes {self.write_us / 1e3} ms per write{flush} and {self.read_us / 1e3} ms per read, "
            f"and is limited to {self.operations:,} IOPS and {self.megabytes:,} MB/s."
        )


CLOUD = Model(700, 500, 0, 3000, 125)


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
    model: Model | None = None


@contextmanager
def images(directories: list[Path], job: Job, count: int) -> Iterator[Disks]:
    """One image in each directory, or all in that of the job.

    The images are written whole, so that the file system below allocates nothing during a slice.
    """
    with ExitStack() as stack:
        places = [stack.enter_context(scratch(directory)) for directory in directories] or [job.at] * count
        files = [places[number] / f"disk-{number}.img" for number in range(count)]
        for file in files:
            job.runner.run("dd", "if=/dev/zero", f"of={file}", "bs=1M", f"count={job.sizes['mib']}", "oflag=direct", "conv=fsync")
        yield Disks([stack.enter_context(devices.loop(job.runner, file)) for file in files])


@contextmanager
def modelled(model: Model, job: Job, count: int, mirrors: int = 1) -> Iterator[Disks]:
    """Each disk stands for a perfect RAID 1 of `mirrors` disks."""
    at = job.at / "model"
    command = (job.programs["modeldisk"], at, job.sizes["mib"], " ".join(map(str, [*model, mirrors])))
    # The program must outlive its mount.
    with ExitStack() as program, mount_point(at), ExitStack() as stack:
        program.enter_context(job.runner.started(command, None, {}))
        if not until(lambda: os.path.ismount(at), 10):
            raise job.runner.failure("the modeled disks did not start")
        loops = [stack.enter_context(devices.loop(job.runner, at / str(number))) for number in range(count)]
        for loop in [] if model.flush_us else loops:
            stack.enter_context(devices.without_write_cache(loop))
        yield Disks(loops, at / "limited")


def of_model(label: str, model: Model) -> Storage:
    return Storage(label, partial(modelled, model), model)


IMAGES = Storage("images on one disk", partial(images, []))
MODELLED = of_model("modeled cloud disks", CLOUD)
CONSUMER = of_model("modeled consumer NVMe", Model(20, 60, 1000, 200_000, 2000))
PROTECTED = of_model("modeled NVMe with power-loss protection", Model(20, 60, 0, 200_000, 2000))
