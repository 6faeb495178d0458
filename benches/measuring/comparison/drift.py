"""Refuses a run in which a side was not in its steady state."""

from typing import Any

from ..process import Failed
from ..subject import number

# The factor by which the rates in the two halves of a run may differ.
FACTOR_MAX = 1.2
# With fewer slices, one merge or compaction looks like a trend.
SLICES_MIN = 4


class Drifted(Failed):
    """The mean of the slices is not a rate that the side sustains."""


def check(sides: dict[str, dict[str, Any]]) -> None:
    """Compares the first half of each side's slices with the last half. A middle slice belongs to neither."""
    faults = []
    for name, side in sides.items():
        counts, seconds = side["count"], side["seconds"]
        if len(counts) < SLICES_MIN:
            continue
        half = len(counts) // 2
        first, last = (sum(counts[part]) / sum(seconds[part]) for part in [slice(half), slice(-half, None)])
        if max(first, last) > FACTOR_MAX * min(first, last):
            faults.append(f"{name} from {number(first)}/s to {number(last)}/s")
    if faults:
        raise Drifted(f"the rates drift: {'; '.join(faults)}. Use an idle machine, or raise the size `age` or `rounds` with --set")
