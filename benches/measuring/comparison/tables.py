"""The tables of a comparison. Each has the works on one kind of disks, and names it in its first cell."""

from typing import Any, NamedTuple

from ..subject import Sizes, Table, number
from . import intervals, storage
from .side import MD, PERFECT

# The figures of one side. Most are lists, with a value for each round.
Figures = dict[str, Any]
# The title of each cost, with its key and its unit.
COSTS = {
    "Reads": ("reads", 1),
    "Writes": ("writes", 1),
    "Flushes": ("flushes", 1),
    "KB read": ("read_bytes", 1e3),
    "KB written": ("written_bytes", 1e3),
    "Server CPU, µs": ("server_seconds", 1e-6),
    "Total CPU, µs": ("machine_seconds", 1e-6),
}
MODEL = f" {storage.CLOUD.description()}"


class Row(NamedTuple):
    work: str
    disks: str
    database: str
    # The first side is compared with the others.
    sides: dict[str, Figures]
    sizes: Sizes

    @property
    def ours(self) -> Figures:
        return next(iter(self.sides.values()))

    @property
    def is_load(self) -> bool:
        return "slice" not in self.sizes


def shown(ratio: intervals.Ratio) -> str:
    return number(ratio.value) + (f" ({'-'.join(map(number, ratio.interval))})" if ratio.interval else "")


def rate(side: Figures) -> float:
    return float(sum(side["count"]) / sum(side["seconds"]))


def speed(row: Row, side: Figures) -> str:
    return f"{number(1 / rate(side))} s" if row.is_load else f"{number(rate(side))}/s"


def p99(side: Figures) -> str:
    return number(side["p99"]["all"]) if "p99" in side else "-"


def speed_ratio(row: Row, name: str) -> str:
    theirs = row.sides.get(name)
    return shown(intervals.ratio((row.ours["count"], row.ours["seconds"]), (theirs["count"], theirs["seconds"]))) if theirs else "-"


def operations(side: Figures) -> intervals.Quotient:
    return [reads + writes for reads, writes in zip(side["reads"], side["writes"], strict=True)], side["count"]


def operations_ratio(row: Row) -> str:
    mirror = row.sides.get(MD) or row.sides.get(PERFECT)
    return shown(intervals.ratio(operations(mirror), operations(row.ours))) if mirror else "-"


def rewrites(row: Row, side: Figures) -> str:
    if "rewrites" not in side:
        return "-"
    return f"{number(side['rewrites'])} times" + " (cut short)" * int(side["rewrites"] < row.sizes["rewrites"])


def without_empty_columns(text: str, head: list[str], rows: list[list[str]]) -> Table:
    kept = [column for column in range(len(head)) if any(row[column] != "-" for row in rows)]
    return Table(text, [head[column] for column in kept], [[row[column] for column in kept] for row in rows])


def speeds(rows: list[Row], is_brief: bool = False) -> Table:
    """The performance page takes the brief form, because it explains ratios and the modeled disks once for all its tables."""
    first, *others = dict.fromkeys(name for row in rows for name in row.sides)
    text = f"Speedup of {first} on {rows[0].disks}"
    head = [rows[0].disks.capitalize(), first, *(f"Ratio to {name}" for name in others)]
    cells = [[row.work, speed(row, row.ours), *(speed_ratio(row, name) for name in others)] for row in rows]
    if is_brief:
        return without_empty_columns(f"{text}:", head, cells)
    text += ", with 95% confidence intervals. A value below 1 means that it is slower." + MODEL * (rows[0].disks == storage.MODELLED.label)
    cells = [[*some, operations_ratio(row), rewrites(row, row.ours)] for some, row in zip(cells, rows, strict=True)]
    return without_empty_columns(text, [*head, "Mirror I/O ratio", "Log rewritten"], cells)


def stalls(row: Row) -> Table:
    def share(side: Figures, disk: str) -> str:
        return f"{100 * side['stalls'][disk] / rate(side):.0f} %" if disk in side["stalls"] else "-"

    text = f"Throughput ({row.work}) relative to each side's normal rate while a disk stalls for {row.sizes['stall']} s."
    cells = [[f"{disk} disk stalled", *(share(side, disk) for side in row.sides.values())] for disk in ["first", "third"]]
    return Table(text, [row.disks.capitalize(), *row.sides], cells)


def costs(rows: list[Row]) -> Table:
    cells = []
    for row in rows:
        for name, side in row.sides.items():
            each = [number(sum(side[key]) / sum(side["count"]) / unit) for key, unit in COSTS.values()]
            label = row.work if side is row.ours else ""
            cells.append([label, name, speed(row, side), p99(side), *each, number(side["memory_bytes"] / 1e6), rewrites(row, side)])
    text = "Cost per transaction or load, summed over all disks."
    head = [rows[0].disks.capitalize(), "Side", "Speed", "p99, ms", *COSTS, "Memory, MB", "Log rewritten"]
    return without_empty_columns(text, head, cells)


def setups(rows: list[Row]) -> Table:
    def setup(row: Row) -> list[str]:
        sizes = [f"{name} {row.sizes[name]:,}" for name in ["scale", "rows", "buffers", "cache", "wal", "redo", "block"] if name in row.sizes]
        return [row.work, row.database, ", ".join(sizes), str(len(row.ours["count"])), number(sum(row.ours["seconds"]))]

    head = [rows[0].disks.capitalize(), "Database", "Sizes", "Rounds", f"Seconds on {next(iter(rows[0].sides))}"]
    return Table("Workload parameters, with memory and log sizes in MiB and blocks in bytes.", head, [setup(row) for row in rows])


def by_disks(rows: list[Row]) -> list[list[Row]]:
    return [[row for row in rows if row.disks == disks] for disks in dict.fromkeys(row.disks for row in rows)]


def summary(rows: list[Row], is_brief: bool = False) -> list[Table]:
    return [*(speeds(some, is_brief) for some in by_disks(rows)), *(stalls(row) for row in rows if "stalls" in row.ours)]


def details(rows: list[Row]) -> list[Table]:
    return [table(some) for table in [costs, setups] for some in by_disks(rows)]
