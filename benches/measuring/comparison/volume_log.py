"""How much log a volume has written and keeps, from the segment files of one copy.

`quorate info` and `quorate metrics` need a writer that is not frozen, and their own reads would disturb its disks.
"""

import mmap
import os
from pathlib import Path

from .stopping import Log

# The default of `quorate create --pg-size`.
SEGMENT_BYTES = 10 << 30
STEP = 1 << 20


def bytes_ahead(segment: Path, size: int) -> int:
    """The zeros after the log's end, to within a step."""
    file = os.open(segment, os.O_RDONLY | os.O_DIRECT)
    try:
        with mmap.mmap(-1, mmap.PAGESIZE) as block:
            for offset in reversed(range(0, size, STEP)):
                os.preadv(file, [block], offset)
                if any(block[:]):
                    return size - offset
        return size
    finally:
        os.close(file)


def sample(slot: Path) -> Log:
    """Freed log is a hole."""
    segments = sorted(slot.glob("seg-*"))
    last = segments[-1]
    size = last.stat().st_size
    ahead = bytes_ahead(last, size)
    end = int(last.name.removeprefix("seg-"), 16) * SEGMENT_BYTES + size
    kept = sum(segment.stat().st_blocks * 512 for segment in segments) - ahead
    # The end is known only to within a step, so a shorter log would count as empty.
    return Log(written=end - ahead, kept=max(kept, STEP))
