"""Three equal loop devices: their file systems, the bytes that they get, and a stall."""

import os
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

from .disks import BLKIO, succeeds, undo
from .process import Failed, Runner, until

# A device is limited in the root group, because the kernel's own threads write for btrfs and for the page cache.
THROTTLE = BLKIO / "blkio.throttle.write_iops_device"
# Idle servers write a little. Fewer bytes than these count as quiet.
QUIET_BYTES = 128 << 10
# Seconds that the devices may take to become quiet.
QUIET_LIMIT = 90


class Written(NamedTuple):
    requests: int
    size: int
    flushes: int


def written(stats: list[str]) -> Written:
    """The sum of lines of /sys/block/DEVICE/stat."""
    requests, sectors, flushes = (sum(int(line.split()[field]) for line in stats) for field in [4, 6, 15])
    return Written(requests, sectors * 512, flushes)


def attribute(device: str, name: str) -> Path:
    return Path("/sys/block", Path(device).name, name)


@contextmanager
def three(runner: Runner, at: Path, mib: int) -> Iterator[list[str]]:
    """The images are written whole, so that the file system below allocates nothing during a turn."""
    with ExitStack() as stack:
        devices = []
        for image in [at / f"disk-{number}.img" for number in range(3)]:
            runner.run("dd", "if=/dev/zero", f"of={image}", "bs=1M", f"count={mib}", "oflag=direct", "conv=fsync", "status=none")
            stack.callback(detach, image)
            devices.append(runner.run("losetup", "--direct-io=on", "--show", "--find", image).strip())
            if attribute(devices[-1], "loop/dio").read_text().strip() != "1":
                raise Failed(f"a loop device has no direct I/O in {at}: name another directory with --at")
        yield devices


def detach(image: Path) -> None:
    """It goes by the image, because an interrupt may come before the device's name is known."""
    undo("sh", "-c", 'losetup --noheadings --output NAME --associated "$0" | xargs --no-run-if-empty losetup --detach', image)


@contextmanager
def mounted(runner: Runner, at: Path, *arguments: str) -> Iterator[Path]:
    at.mkdir()
    try:
        runner.run("mount", *arguments, at)
        yield at
    finally:
        if os.path.ismount(at):
            undo("umount", at)
        at.rmdir()


@contextmanager
def ext4(runner: Runner, at: Path, devices: list[str]) -> Iterator[list[Path]]:
    """A new file system on each device."""
    with ExitStack() as stack:
        mounts = []
        for number, device in enumerate(devices):
            # A discard or a request for zeros would make holes in the image. Lazy tables would be written during a turn.
            options = "nodiscard,lazy_itable_init=0,lazy_journal_init=0"
            runner.run("mkfs.ext4", "-qF", "-m0", "-N32768", "-E", options, device, UNIX_IO_NOZEROOUT="1")
            mounts.append(stack.enter_context(mounted(runner, at / f"ext4-{number}", "-text4", "-onoatime", device)))
        yield mounts


@contextmanager
def raid1c3(runner: Runner, at: Path, devices: list[str]) -> Iterator[list[Path]]:
    """One new btrfs, which has a copy of its data and metadata on each device."""
    options = ",".join(["noatime", "nodiscard", *(f"device={device}" for device in devices)])
    try:
        runner.run("mkfs.btrfs", "--quiet", "--force", "--nodiscard", "--data=raid1c3", "--metadata=raid1c3", *devices)
        with mounted(runner, at / "btrfs", "-tbtrfs", f"-o{options}", devices[0]) as mount:
            yield [mount]
    finally:
        # This fails if the kernel does not know them.
        succeeds("btrfs", "device", "scan", "--forget", *devices)


def when_quiet(read: Callable[[], Written], seconds: float) -> Written:
    """The counters, once they have stood almost still for `seconds`."""
    begun = since = time.monotonic()
    mark = now = read()
    while time.monotonic() < since + seconds:
        time.sleep(0.1)
        now = read()
        if now.size - mark.size >= QUIET_BYTES:
            mark = now
            since = time.monotonic()
        if since > begun + QUIET_LIMIT:
            raise Failed(f"the devices are still written {QUIET_LIMIT} s after the work has ended")
    return now


def settled(runner: Runner, devices: list[str], mounts: list[Path], seconds: float) -> Written:
    """The counters, with all that the kernel or an idle program has put off."""
    runner.run("sync", "--file-system", *mounts)
    return when_quiet(lambda: written([attribute(device, "stat").read_text() for device in devices]), seconds)


@contextmanager
def stalled(runner: Runner, device: str, seconds: float) -> Iterator[None]:
    """The device takes one write a second, for at least `seconds` from the start of the block.

    A process of its own ends the stall. So the block may hang on the device, and this program may be killed.
    """
    number = attribute(device, "dev").read_text().strip()
    script = 'echo "$1 1" >"$0" && cat "$2" && sleep "$3" && cat "$2"; echo "$1 0" >"$0"'
    command = ("sh", "-c", script, THROTTLE, number, attribute(device, "stat"), seconds + 0.5)
    with tempfile.TemporaryFile() as out:
        try:
            with runner.started(command, out, {}) as timer:
                if not until(lambda: os.fstat(out.fileno()).st_size > 0, 10):
                    raise runner.failure(f"{device} could not be stalled")
                yield
                timer.wait(runner.left())
        finally:
            THROTTLE.write_text(f"{number} 0\n")
        out.seek(0)
        before, after = (written([line]).requests for line in out.read().decode().splitlines())
    # The kernel lets flushes and some metadata pass. A healthy device takes hundreds of writes a second.
    if after - before > 20 * (seconds + 1):
        raise Failed(f"{device} took {after - before} writes while it should have been stalled")
