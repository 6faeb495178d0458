"""Ratios between two sides, with their 95 % confidence intervals."""

import math
import statistics
from collections.abc import Sequence
from typing import NamedTuple

# The 97.5th percentile of Student's t by its degrees of freedom. Between two entries the wider one is used.
STUDENT = {1: 12.71, 2: 4.30, 3: 3.18, 4: 2.78, 5: 2.57, 6: 2.45, 7: 2.36, 8: 2.31, 10: 2.23, 12: 2.18, 15: 2.13, 19: 2.09, 30: 2.04}
# A numerator and a denominator for each round, such as transactions and seconds.
Quotient = tuple[Sequence[float], Sequence[float]]


class Ratio(NamedTuple):
    value: float
    # One round has no interval.
    interval: tuple[float, float] | None


def ratio(ours: Quotient, theirs: Quotient) -> Ratio:
    """Divides the quotients of the sums. The rounds are paired, so a change that hits both sides does not widen the interval."""
    value = sum(ours[0]) / sum(ours[1]) * sum(theirs[1]) / sum(theirs[0])
    rounds = len(ours[0])
    if rounds < 2:
        return Ratio(value, None)
    # The delta method: the first-order effect of each round on the logarithm of the ratio.
    relative = [[one / statistics.fmean(series) for one in series] for series in [*ours, *theirs]]
    effects = [a - b - c + d for a, b, c, d in zip(*relative, strict=True)]
    student = STUDENT[max(degrees for degrees in STUDENT if degrees < rounds)]
    factor = math.exp(student * statistics.stdev(effects) / math.sqrt(rounds))
    return Ratio(value, (value / factor, value * factor))
