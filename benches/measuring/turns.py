"""The figures of one turn, from what pgbench, sysbench and the SQLite client say."""

import math
import re
from collections.abc import Sequence

from .process import Failed

# Transactions have `count`, `rate` and, unless there was none, `p99_ms`. A load has `seconds`. Both get `bytes` and `flushes`.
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


def of_pgbench(said: str, log: str, window: tuple[float, float] | None = None) -> Turn:
    """`log` has a line for each transaction. With a `window` of wall time, only those that end in it count for the rate."""
    lines = [[int(word) for word in line.split()] for line in log.splitlines()]
    count = figure(r"actually processed: (\d+)", said)
    if len(lines) != count:
        raise Failed(f"pgbench has made {count:.0f} transactions, but logged {len(lines)}")
    micros = [line[2] for line in lines]
    if window is None:
        return of_times(micros, figure(r"tps = ([\d.]+)", said))
    start, end = window
    return of_times(micros, sum(start <= line[4] + line[5] / 1e6 <= end for line in lines) / (end - start))


def of_load(said: str) -> Turn:
    return {"seconds": figure(r"done in ([\d.]+) s", said)}


def of_sysbench(said: str) -> Turn:
    return {
        "count": figure(r"transactions: +(\d+)", said),
        "rate": figure(r"transactions: +\d+ +\(([\d.]+) per sec", said),
        "p99_ms": figure(r"99th percentile: +([\d.]+)", said),
    }
