"""When a comparison has run long enough."""

import statistics
from collections.abc import Sequence
from typing import NamedTuple

from ..subject import Sizes


class Log(NamedTuple):
    """A volume's log, in bytes of one copy."""

    written: int
    kept: int


def rewrites(samples: Sequence[Log]) -> float:
    """The log written since the first sample, divided by the log kept. A dip of the latter below its mean does not count."""
    kept = max(samples[-1].kept, statistics.fmean(sample.kept for sample in samples))
    return (samples[-1].written - samples[0].written) / kept


def is_done(sizes: Sizes, rounds: int, elapsed: float, rewritten: Sequence[float]) -> bool:
    """`rewritten` has a figure for each volume, if the work waits for rewrites."""
    if rounds < sizes["rounds"] or "seconds" in sizes and rounds * sizes["slice"] < sizes["seconds"]:
        return False
    return all(times >= sizes["rewrites"] for times in rewritten) or elapsed >= sizes["patience"]
