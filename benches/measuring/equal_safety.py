"""The table `library`: the headline workloads of `benches/library.py`, on modeled cloud disks. Each can be measured alone."""

from dataclasses import replace
from functools import partial
from typing import Any

from .comparison import embedded, storage, tables
from .comparison.tables import Figures, Row
from .comparison.works import BTRFS, DEVICES, Work
from .subject import Job, Sizes, Subject, Table, number

GROUP = "library"
WORKLOADS = ("lone", "threads", "overwrites")
NAMES = {"rocksdb": "RocksDB"}
TAILS = ("p99", "p99.9")


def measure(work: Work, job: Job) -> Any:
    engines: dict[str, Any] = {"quorate": job.programs["quorate-peers"]} | dict.fromkeys(embedded.PEERS)
    return embedded.compare(job, replace(work, storage=storage.MODELLED), engines)


def side_name(name: str) -> str:
    engine, on, layout = name.partition(" on ")
    return NAMES.get(engine, engine) + on + layout


def summary(rows: list[Row]) -> list[Table]:
    def cells(row: Row, name: str, side: Figures) -> list[str]:
        is_ours = side is row.ours
        ratio = "-" if is_ours else tables.speed_ratio(row, name)
        latencies = [number(side[quantile]["all"]) for quantile in TAILS]
        written = number(sum(side["written_bytes"]) / sum(side["count"]) / 1e3)
        return [row.work if is_ours else "", side_name(name), number(tables.rate(side)), ratio, *latencies, written]

    least = min(rows, key=lambda row: row.ours["rewrites"])
    text = (
        f"Sustained durable commits of 100-byte values. {storage.CLOUD.description()} The store has its default blocks, and rewrote "
        f"its log at least {tables.rewrites(least, least.ours)}. Bytes are per commit, summed over the disks."
    )
    head = ["Modeled cloud disks", "Side", "Rate, /s", "Speedup of quorate", *(f"{name}, ms" for name in TAILS), "KB written"]
    return [Table(text, head, [cells(row, name, side) for row in rows for name, side in row.sides.items()])]


def show(results: Any, sizes: Sizes) -> Table:
    return summary([Row(**results, sizes=sizes)])[0]


def subject(name: str) -> Subject:
    work = embedded.WORKS[name]
    return Subject(
        f"{GROUP}-{name}",
        partial(measure, work),
        show,
        sizes=work.sizes,
        seconds=240,
        needs=(*DEVICES, *BTRFS, "fuse", "rocksdb"),
        package="peers",
        more_packages=("modeldisk",),
        group=GROUP,
        least={size: work.sizes[size][0] for size in ["age", "rewrites", "rounds"]},
    )


SUBJECTS = [subject(name) for name in WORKLOADS]
