"""The table `library`: the headline workloads of `benches/library.py`, on modeled cloud disks."""

from dataclasses import replace
from typing import Any

from .comparison import embedded, slices, storage, tables
from .comparison.tables import Figures, Row
from .comparison.works import BTRFS, DEVICES
from .disks import scratch
from .subject import Job, Sizes, Subject, Table, number

WORKLOADS = ("lone", "threads", "overwrites")
NAMES = {"rocksdb": "RocksDB"}


def measure(job: Job) -> Any:
    engines: dict[str, Any] = {"quorate": job.programs["quorate-peers"]} | dict.fromkeys(embedded.PEERS)
    measured = []
    for name in WORKLOADS:
        work = replace(embedded.WORKS[name], storage=storage.MODELLED)
        sizes = job.sizes | {"entries": min(job.sizes["entries"], work.sizes["entries"][0])}
        with scratch(job.at) as at:
            measured.append(slices.compare(replace(job, at=at, sizes=sizes), work, embedded.sides(work.storage, engines)))
    return measured


def rows_of(results: Any, sizes: Sizes) -> list[Row]:
    return [Row(**measured, sizes=sizes) for measured in results]


def side_name(name: str) -> str:
    engine, on, layout = name.partition(" on ")
    return NAMES.get(engine, engine) + on + layout


def show(results: Any, sizes: Sizes) -> Table:
    def cells(row: Row, name: str, side: Figures) -> list[str]:
        is_ours = side is row.ours
        ratio = f"log rewritten {tables.rewrites(row, side)}" if is_ours else tables.speed_ratio(row, name)
        latencies = [number(side[quantile]["all"]) for quantile in embedded.QUANTILES]
        written = number(sum(side["written_bytes"]) / sum(side["count"]) / 1e3)
        return [row.work if is_ours else "", side_name(name), number(tables.rate(side)), ratio, *latencies, written]

    text = (
        f"Sustained durable commits of 100-byte values on three modeled cloud disks. {storage.CLOUD.description()} The store has its "
        "default blocks. Ratios are quorate's rate to the side's, with 95% confidence intervals. Bytes are summed over the disks."
    )
    head = ["Workload", "Side", "Rate, /s", "Ratio", *(f"{name}, ms" for name in embedded.QUANTILES), "KB written"]
    return Table(text, head, [cells(row, name, side) for row in rows_of(results, sizes) for name, side in row.sides.items()])


LIBRARY = Subject(
    "library",
    measure,
    show,
    sizes=embedded.LONG | {"entries": (300_000, 2000)},
    seconds=600,
    needs=(*DEVICES, *BTRFS, "fuse", "rocksdb"),
    package="peers",
    more_packages=("modeldisk",),
    least={"rewrites": 3, "rounds": 2},
)
