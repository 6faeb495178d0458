"""A subject is one table, or some rows of one: how it is measured, and how its results are shown."""

import math
import statistics
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from .process import Runner

Sizes = dict[str, float]


@dataclass(frozen=True)
class Job:
    """All that a measurement gets."""

    runner: Runner
    # An empty directory on the disk, which is removed afterwards.
    at: Path
    programs: dict[str, Path]
    sizes: Sizes


@dataclass(frozen=True)
class Table:
    # Says what was measured, with the sizes.
    text: str
    head: list[str]
    rows: list[list[str]]


@dataclass(frozen=True)
class Subject:
    name: str
    # Returns the benchmark's results, which are stored as JSON.
    measure: Callable[[Job], Any]
    show: Callable[[Any, Sizes], Table]
    # Each size has a default, and a tiny value for `--trial`.
    sizes: dict[str, tuple[float, float]]
    # The time that the default sizes take on two cores and one disk.
    seconds: int
    # Keys of `PROGRAMS` and `CONDITIONS` in build.py.
    needs: tuple[str, ...] = ()
    package: str = "quorate"
    # Further keys of `PACKAGES` in build.py.
    more_packages: tuple[str, ...] = ()
    # The table that it shares with other subjects, if it is only a part of one.
    group: str = ""
    # Its table is for contributors, in benches/results/README.md, and not on the page.
    is_detail: bool = False
    # Results with smaller sizes than these are for `--trial` only.
    least: Sizes = field(default_factory=dict)

    @property
    def packages(self) -> tuple[str, ...]:
        return (self.package, *self.more_packages)

    def is_named(self, name: str) -> bool:
        return name in (self.name, self.group or self.name)


def number(value: float) -> str:
    """Three digits that count, and at most two after the point."""
    if not math.isfinite(value):
        raise ValueError(f"{value} is no figure")
    short = float(f"{value:.3g}")
    return f"{short:,.{0 if abs(short) >= 100 else 1 if abs(short) >= 10 else 2}f}"


def median(values: Iterable[float]) -> str:
    return number(statistics.median(values))
