"""Block devices: loop devices, their counters, and a stall."""

import os
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from ..disks import BLKIO, undo
from ..process import Failed, Runner, until

# A device is limited in the root group, because the kernel's own threads write for btrfs and for the page cache.
THROTTLE = BLKIO / "blkio.throttle.write_iops_device"
# Idle servers write a little. Fewer bytes than these count as quiet.
QUIET_BYTES = 128 << 10
# Seconds that the devices may take to become quiet.
QUIET_LIMIT = 90


class Counts(NamedTuple):
    reads: int
    read_bytes: int
    writes: int
    written_bytes: int
    flushes: int


def total(stats: list[str]) -> Counts:
    """The sum of lines of /sys/block/DEVICE/stat."""

    def field(index: int) -> int:
        return sum(int(line.split()[index]) for line in stats)

    return Counts(field(0), field(2) * 512, field(4), field(6) * 512, field(15))


def attribute(device: str, name: str) -> Path:
    return Path("/sys/class/block", Path(device).name, name)


def counts(devices: Iterable[str]) -> Counts:
    return total([attribute(device, "stat").read_text() for device in devices])


def whole_disk(device: str) -> str:
    return f"/dev/{attribute(device, '..').resolve().name}" if attribute(device, "partition").exists() else device


@contextmanager
def loop(runner: Runner, image: Path) -> Iterator[str]:
    try:
        device = runner.run("losetup", "--direct-io=on", "--sector-size=512", "--show", "--find", image).strip()
        if attribute(device, "loop/dio").read_text().strip() != "1":
            raise Failed(f"{image.parent} has no direct I/O with sectors of 512 bytes: name another directory with --at")
        # A loop device keeps this setting from its last user. Without flushes one side would be faster than the others.
        attribute(device, "queue/write_cache").write_text("write back")
        yield device
    finally:
        detach(image)


def detach(image: Path) -> None:
    """It goes by the image, because an interrupt may come before the device's name is known."""
    undo("sh", "-c", 'losetup --noheadings --output NAME --associated "$0" | xargs --no-run-if-empty losetup --detach', image)


@contextmanager
def without_write_cache(device: str) -> Iterator[None]:
    """The device gets no flushes. A loop device would keep this setting for its next user."""
    setting = attribute(device, "queue/write_cache")
    before = setting.read_text()
    try:
        setting.write_text("write through")
        yield
    finally:
        setting.write_text(before)


def when_quiet(written_bytes: Callable[[], int], seconds: float) -> None:
    """Waits until the counter has stood almost still for `seconds`."""
    begun = time.monotonic()
    since = begun
    mark = written_bytes()
    while time.monotonic() < since + seconds:
        time.sleep(0.1)
        now = written_bytes()
        if now - mark >= QUIET_BYTES:
            mark = now
            since = time.monotonic()
        if since > begun + QUIET_LIMIT:
            raise Failed(f"the devices are still written {QUIET_LIMIT} s after the work has ended")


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
        before, after = (total([line]).writes for line in out.read().decode().splitlines())
    # The kernel lets flushes and some metadata pass. A healthy device takes hundreds of writes a second.
    if after - before > 20 * (seconds + 1):
        raise Failed(f"{device} took {after - before} writes while it should have been stalled")
