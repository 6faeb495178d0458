"""The figures of one turn, from what a client reports."""

import math
import re
from collections.abc import Sequence

from .process import Failed

# Transactions have `count`, `rate` and, unless there was none, `p99_ms`.
Turn = dict[str, float]


def figure(pattern: str, said: str) -> float:
    found = re.search(pattern, said)
    if not found:
        raise Failed(f"no figure matches {pattern!r} in: {said[-300:]!r}")
    return float(found[1])


def percentile(values: Sequence[float], percent: int) -> float:
    """The least value that so many per cent of the values do not exceed."""
    return sorted(values)[math.ceil(len(values) * percent / 100) - 1]


def of_times(micros: Sequence[float], rate: float) -> Turn:
    return {"count": len(micros), "rate": rate} | ({"p99_ms": percentile(micros, 99) / 1e3} if micros else {})


def of_one_client(micros: Sequence[float]) -> Turn:
    return of_times(micros, len(micros) / sum(micros) * 1e6)
