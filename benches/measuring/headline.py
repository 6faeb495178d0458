"""The README's two tables. All their rows have the same rivals and the same disks."""

from . import equal_safety, machine, mirrors
from .comparison import embedded, side, storage, tables
from .comparison.tables import Figures, Row
from .results import Result
from .subject import Table, number

# The label of each row of databases. Its sizes fill the braces.
DATABASES = {
    "cloudpgbench1": "PostgreSQL, 1 client",
    "pgcheckpoints": "PostgreSQL, 16 clients, WAL of only {wal} MiB",
    "cloudsysbench1": "MariaDB, 1 client, redo log of {redo} MiB",
    "mariadefaults": "MariaDB, 16 clients, cold data, **defaults**: redo log of {redo} MiB, 4 KiB blocks",
    "mariacheckpoints": "MariaDB, 16 clients, redo log of only {redo} MiB",
}


def mirror_of(row: Row, prefix: str = "") -> Figures:
    return row.sides.get(prefix + side.MD) or row.sides[prefix + side.PERFECT]


def library(results: list[Result]) -> Table:
    def cell(figures: Figures) -> str:
        return f"{number(tables.rate(figures))} ({tables.p99(figures)})"

    def cells(row: Row) -> list[str]:
        on_btrfs = max((row.sides[f"{name} on raid1c3"] for name in embedded.PEERS), key=tables.rate)
        on_mirror = [mirror_of(row, f"{name} on ") for name in embedded.PEERS]
        return [row.work[0].upper() + row.work[1:], *map(cell, [row.ours, *on_mirror, on_btrfs])]

    text = (
        "**The library:** sustained durable commits per second, with p99 in ms. "
        "The other engines are tuned, and run on a three-way mirror."
    )
    head = ["Workload", "quorate", *map(equal_safety.side_name, embedded.PEERS), "Their best on btrfs raid1c3"]
    return Table(text, head, [cells(Row(**result["results"], sizes=result["sizes"])) for result in results])


def databases(stored: dict[str, Result]) -> Table:
    def cell(figures: Figures) -> str:
        return f"{number(tables.rate(figures))} ({tables.p99(figures)}; {number(figures['memory_bytes'] / 1e6)})"

    def cells(name: str) -> list[str]:
        row = Row(**stored[name]["results"], sizes=stored[name]["sizes"])
        return [DATABASES[name].format(**row.sizes), *map(cell, [row.ours, mirror_of(row), row.sides["raid1c3"]])]

    text = (
        "**Databases:** transactions per second, with p99 in ms and memory in MB. The volumes use compression, and "
        "`--small-blocks` unless a row says otherwise."
    )
    head = ["Workload", "quorate", "Three-way mirror", "btrfs raid1c3"]
    return Table(text, head, [cells(name) for name in DATABASES if name in stored])


def headline(stored: dict[str, Result]) -> tuple[list[Table], str] | None:
    """Returns the tables, and the text below them. A workload without stored results has no row."""
    own = [subject.name for subject in equal_safety.SUBJECTS if subject.name in stored]
    names = own + [name for name in DATABASES if name in stored]
    if not names:
        return None
    below = (
        f"Every side has three cloud disks that are modeled in memory. {storage.CLOUD.description()} Measured by "
        f"`benches/measure.py --only {equal_safety.GROUP}` and `--only {mirrors.GROUP}` "
        f"on {machine.lines(stored[name]['machine'] for name in names)}"
    )
    both = [library([stored[name] for name in own]), databases(stored)]
    return [table for table in both if table.rows], below
