"""The tables of mirrors.py. They have the rows whose results are stored."""

import statistics
from collections.abc import Callable
from typing import Any, NamedTuple

from .results import Result
from .subject import Sizes, Table, median, number
from .turns import Turn

GROUP = "mirrors"
SIDES = ("quorate", "raid1c3", "standbys", "ext4")
PEERS = SIDES[1:]
STALL_CLIENTS = 4
# The label of each work, in the order of the tables. {} stands for the database and its major version.
LABELS = {
    "pgbench 1": "pgbench, 1 client",
    "pgbench 16": "pgbench, 16 clients",
    "sysbench 1": "MariaDB write-only, 1 client",
    "sysbench 16": "MariaDB write-only, 16 clients",
    "sqlite": "SQLite, 1 row a commit",
    "load": "`pgbench -i`, {}",
    "load 18": "`pgbench -i`, {}",
    "healthy": f"pgbench, {STALL_CLIENTS} clients",
    "first stalled": "the same, first disk stalled",
    "third stalled": "the same, third disk stalled",
}
STALLS = ("first stalled", "third stalled")


class Row(NamedTuple):
    work: str
    label: str
    # The turns of each side. Those at one index belong to one round.
    turns: dict[str, list[Turn]]
    sizes: Sizes

    @property
    def is_load(self) -> bool:
        return "seconds" in self.turns["quorate"][0]

    def cells(self, cell: Callable[[str], str], sides: tuple[str, ...] = SIDES) -> list[str]:
        return [cell(side) if side in self.turns else "-" for side in sides]


def rows(measured: list[tuple[Any, Sizes]]) -> list[Row]:
    found = {
        work: Row(work, LABELS[work].format(results["database"].split(".")[0]), turns, sizes)
        for results, sizes in measured
        for work, turns in results["works"].items()
    }
    return [found[work] for work in LABELS if work in found]


def speed(turn: Turn) -> float:
    return turn["rate"] if "rate" in turn else 1 / turn["seconds"]


def ratio(ones: list[Turn], others: list[Turn]) -> float:
    """How many times as fast the first are: the median of the rounds' ratios."""
    return statistics.median(speed(one) / speed(other) for one, other in zip(ones, others, strict=True))


def rates(row: Row, healthy: Row | None) -> list[str]:
    if row.work in STALLS:
        if healthy is None:
            raise LookupError("a stall without a healthy turn")
        usual = healthy.turns
        shares = row.cells(lambda side: f"{100 * ratio(row.turns[side], usual[side]):.0f} %")
        return [f"{row.label}, of that rate", *shares, *["-"] * len(PEERS)]
    key, unit = ("seconds", "s") if row.is_load else ("rate", "/s")
    figures = row.cells(lambda side: median(turn[key] for turn in row.turns[side]))
    return [f"{row.label}, {unit}", *figures, *row.cells(lambda peer: number(ratio(row.turns["quorate"], row.turns[peer])), PEERS)]


def rate_table(shown: list[Row], text: str) -> Table:
    healthy = next((row for row in shown if row.work == "healthy"), None)
    return Table(text, ["", *SIDES, *(f"to {peer}" for peer in PEERS)], [rates(row, healthy) for row in shown])


def costs(row: Row) -> list[str]:
    def p99(side: str) -> str:
        turns = row.turns[side]
        return median(turn["p99_ms"] for turn in turns) if all("p99_ms" in turn for turn in turns) else "-"

    def size(side: str) -> str:
        turns = row.turns[side]
        if row.is_load:
            return f"{median(turn['bytes'] / 1e6 for turn in turns)} MB"
        # A side that stands still has no transactions to share its bytes.
        return median(turn["bytes"] / turn["count"] / 1e3 for turn in turns) if all(turn["rate"] >= 1 for turn in turns) else "-"

    turns = f"{row.sizes['rounds']}" + ("" if row.is_load else f" of {row.sizes['seconds']} s")
    return [row.label, turns, *row.cells(p99), *row.cells(size)]


def cost_table(shown: list[Row]) -> Table:
    text = "The p99 of a transaction in ms, and the KB that all devices together get for one. A load has its bytes in all."
    head = ["", "turns", *(f"{side}, {unit}" for unit in ["p99", "KB"] for side in SIDES)]
    return Table(text + spread(shown), head, [costs(row) for row in shown])


def spread(shown: list[Row]) -> str:
    """Tells how far the turns of one side lie apart."""
    speeds = [list(map(speed, turns)) for row in shown if row.work not in STALLS for turns in row.turns.values() if len(turns) > 1]
    gaps = [100 * (max(some) / min(some) - 1) for some in speeds]
    if not gaps:
        return ""
    return f" The rates of one side's turns differ by {statistics.median(gaps):.0f} % in the median, and by {max(gaps):.0f} % at most."


def show(results: Any, sizes: Sizes) -> Table:
    """One subject alone. It fails if a figure of either table is missing."""
    shown = rows([(results, sizes)])
    cost_table(shown)
    return rate_table(shown, "")


def setup(result: Result) -> str:
    sizes = result["sizes"]
    data = f"at scale {sizes['scale']}" if "scale" in sizes else f"with {sizes['rows']:,} rows"
    return f"{result['results']['database']} {data}"


def commands(stored: list[Result]) -> list[str]:
    """The command for all rows, and those of rows with other sizes than the usual ones."""
    return [f"benches/measure.py --only {GROUP}", *(result["command"] for result in stored if len(result["command"].split()) > 3)]


def tables(stored: list[Result]) -> tuple[Table, Table]:
    """The rates, and the p99 with the bytes."""
    shown = rows([(result["results"], result["sizes"]) for result in stored])
    mibs = " or ".join(f"{mib:,}" for mib in sorted({result["sizes"]["mib"] for result in stored}))
    text = (
        f"The sides take turns on three loop devices of {mibs} MiB. {', '.join(dict.fromkeys(map(setup, stored)))}. "
        "A ratio says how many times as fast quorate is: below 1 it loses."
    )
    return rate_table(shown, text), cost_table(shown)
