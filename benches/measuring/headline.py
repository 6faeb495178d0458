"""The README's table: eight figures from the performance page, both wins and losses."""

from . import machine, mirrors
from .comparison import side, storage, tables
from .engines import OURS, Metric, metric
from .results import Result
from .subject import Table, number

SOURCES = ("engines", "loads")
# The sides that can stand for a mirror, with their labels. The first one that was measured is shown.
MIRROR = {side.MD: "md RAID 1", side.PERFECT: "modeled mirror", "ext4": "ext4, one copy", "raid1c3": "btrfs raid1c3"}
# The label of each row, its subject, and the side that it is compared with.
DATABASES = [
    ("MariaDB with checkpoints, 16 clients", "mariacheckpoints", MIRROR),
    ("PostgreSQL with checkpoints, 16 clients", "pgcheckpoints", MIRROR),
    ("PostgreSQL, 16 clients", "pgbench16", {"replicas": "synchronous replication"}),
    ("PostgreSQL, 1 client", "pgbench1", MIRROR),
    ("SQLite, 1 row per commit", "sqlite1", MIRROR),
]


def others(one: Metric) -> list[str]:
    return [name for name in one.ranking() if name not in OURS]


def faster(one: Metric) -> str:
    """Says which engines are faster than quorate."""
    ranking = one.ranking()
    names = [name for name in ranking[: ranking.index("quorate")] if name not in OURS]
    if len(names) == len(others(one)):
        return "all the other engines are"
    if len(names) <= 1:
        return f"{names[0] if names else 'no other engine'} is"
    return f"{', '.join(names[:-1])} and {names[-1]} are"


def database_row(label: str, result: Result, peers: dict[str, str]) -> list[str]:
    row = tables.Row(**result["results"], sizes=result["sizes"])
    peer = next(name for name in peers if name in row.sides)
    disks = ", cloud disks" if row.disks == storage.MODELLED.label else ""
    ratio = tables.rate(row.ours) / tables.rate(row.sides[peer])
    return [label + disks, tables.speed(row, row.ours), peers[peer], f"{ratio:.2f}x"]


def headline(stored: dict[str, Result]) -> tuple[Table, str]:
    """Returns the table, and the text below it. A database without stored results has no row."""
    short, loads = (stored[name]["results"] for name in SOURCES)
    lone = metric(short, "commit_1 p50")
    many = metric(short, "commit_16")
    load = metric(loads, "load random")
    databases = [(label, stored[name], peers) for label, name, peers in DATABASES if name in stored]
    rows = [database_row(*database) for database in databases]
    for label, one, peer in [
        ("Durable inserts, 16 threads", many, "redb"),
        (f"Loading {stored['loads']['sizes']['entries']:,} random keys", load, others(load)[0]),
        ("One durable insert, median", lone, others(lone)[0]),
    ]:
        ours = one.medians["quorate"]
        unit, ratio = (" µs", one.medians[peer] / ours) if one is lone else ("/s", ours / one.medians[peer])
        rows.append([label, number(ours) + unit, f"{peer}, one copy", f"{ratio:.2f}x"])
    used = [*(stored[name] for name in SOURCES), *(result for _, result, _ in databases)]
    above = (
        "Below 1x, quorate is slower. The cloud disks are modeled in memory "
        f"({storage.WRITE_US / 1e3} ms per write, {storage.OPERATIONS:,} IOPS each). In the other rows, all six copies share one disk. "
        "The database volumes use `--small-blocks`, compression, and more memory than the mirror."
    )
    below = (
        f"In a comparison with {len(others(lone))} libraries, {faster(lone)} faster for a single insert, "
        f"and {faster(many)} faster with 16 threads. Measured by `benches/measure.py` (databases: `--only {mirrors.GROUP}`) "
        f"on {machine.lines(result['machine'] for result in used)}"
    )
    return Table(above, ["Workload", "quorate", "Alternative", "Relative speed"], rows), below
