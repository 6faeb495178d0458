"""An embedded engine with one workload, run by `quorate-peers serve`."""

import math
from collections import Counter
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from ..build import ROCKSDB
from ..subject import Job
from . import devices, drift, slices
from .database import Database
from .side import Place, Side, mirror_on
from .storage import Storage
from .works import DEVICES, SizePairs, Work

PEERS = ("rocksdb", "fjall", "redb")
QUANTILES = {"p50": 0.5, "p99": 0.99, "p99.9": 0.999}


def sides(kind: Storage, engines: dict[str, Path | None]) -> list[Side]:
    """An engine with a program is a build of quorate. Each other one runs on a mirror and on raid1c3."""
    found = []
    for name, program in engines.items():
        if program:
            found.append(Side(name, program, engine="quorate"))
        else:
            found += [Side(f"{name} on {layout}", engine=name) for layout in [mirror_on(kind).name, "raid1c3"]]
    return found


def compare(job: Job, work: Work, engines: dict[str, Path | None]) -> dict[str, Any]:
    measured = slices.compare(job, work, sides(work.storage, engines))
    # Each slice of a load starts with an empty engine, so it has no steady state.
    if "age" in job.sizes:
        drift.check(measured["sides"])
    return measured


def quantile_ms(histogram: Counter[int], share: float) -> float:
    """Bucket n counts the operations that took about e^(n / 100) nanoseconds."""
    left = share * histogram.total()
    for bucket in sorted(histogram):
        left -= histogram[bucket]
        if left < 0:
            return math.exp(bucket / 100) / 1e6
    raise ValueError("no operation was timed")


class Embedded(Database):
    # The sides differ in their engines, so each has its version among its figures.
    version = "embedded engines"

    def __init__(self, workload: str, place: Place) -> None:
        super().__init__(place)
        self.is_load = workload == "load"
        program = place.side.quorate or self.job.programs["quorate-peers"]
        blocks = ["--small-blocks"] if self.job.sizes["block"] == 512 else []
        arguments = ("serve", *blocks, place.side.engine, workload, self.job.sizes["entries"], *place.mounts)
        command = (*place.servers.enter, "env", f"LD_LIBRARY_PATH={ROCKSDB}", program, *arguments)
        self.call = place.stack.enter_context(self.job.runner.dialogue(*command))
        self.own: dict[str, Any] = {"version": self.call("version")}
        if not self.is_load:
            # Modeled disks have no limits yet.
            self.call("age", int(self.job.sizes["age"]) << 20)
        self.last: Counter[int] = Counter()
        self.histograms: list[Counter[int]] = []
        self.sizes_on_disk: list[int] = []
        self.before = self.call("facts")
        if place.side.quorate:
            place.volume = ",".join(str(mount / "peers-data/store") for mount in place.mounts)

    def before_slice(self) -> None:
        """The other engines rely on the kernel's cache, and some virtual machines evict what a frozen side has not used.

        RocksDB would then read a block of its recycled log in each commit.
        """
        for file in [] if self.place.side.quorate else self.place.mounts[0].glob("peers-data/**/*"):
            with suppress(FileNotFoundError, IsADirectoryError), file.open("rb", buffering=0) as source:
                while source.read(1 << 20):
                    pass

    def run(self, seconds: float) -> int:
        answer = self.call("run", seconds)
        self.last = Counter({int(bucket): count for bucket, count in answer["histogram"].items()})
        return int(answer["count"])

    def after_slice(self) -> None:
        self.histograms.append(self.last)
        if facts := self.call("facts"):
            self.own["facts"] = facts | {key: facts[key] - self.before[key] for key in ["log_bytes", "slot_bytes"]}
        if self.is_load:
            self.call("check")
            self.sizes_on_disk.append(self.call("start over"))
            self.before = self.call("facts")

    def check(self) -> None:
        if not self.is_load:
            self.call("check")

    def figures(self) -> dict[str, Any]:
        disk = devices.whole_disk(self.place.disks.devices[0])
        figures = self.own | {name: devices.attribute(disk, f"queue/{name}").read_text().strip() for name in ["write_cache", "fua"]}
        if self.is_load:
            return figures | {"bytes_on_disk": self.sizes_on_disk}
        whole = sum(self.histograms, Counter[int]())
        for name, share in QUANTILES.items():
            figures[name] = {"all": quantile_ms(whole, share), "rounds": [quantile_ms(one, share) for one in self.histograms]}
        return figures


# A store has 4 KiB blocks unless its program asks for small ones.
ANY: SizePairs = {"block": (4096, 4096), "rounds": (4, 2), "mib": (4096, 1024)}
# `age` is in MiB of overwrites. RocksDB needs two write buffers of 64 MiB before each of its logs is a recycled one.
SHORT: SizePairs = ANY | {"age": (256, 1), "seconds": (8.0, 0.4), "slice": (2.0, 0.2), "warm": (2.0, 0.1)}
# The store's slices are longer, so that its log is rewritten in a few rounds.
LONG: SizePairs = SHORT | {
    "seconds": (6.0, 0.4),
    "slice": (1.5, 0.2),
    "warm": (1.2, 0.1),
    "share": (6, 1),
    "rewrites": (3.0, 3.0),
    "patience": (1200, 1),
}


def work(workload: str, label: str, sizes: SizePairs, entries: int) -> tuple[str, Work]:
    all_sizes = sizes | {"entries": (entries, min(entries, 2000))}
    seconds = 900 if sizes is LONG else 300
    return workload, Work(label, partial(Embedded, workload), all_sizes, DEVICES, seconds=seconds, writes=workload != "ycsb-c")


WORKS = dict(
    [
        work("lone", "one thread, one value per commit", LONG, 65_536),
        work("threads", "16 threads, one value per commit", LONG, 65_536),
        work("in-flight", "64 commits in flight", LONG, 65_536),
        work("overwrites", "transactions of 100 overwrites", LONG, 300_000),
        work("inserts", "transactions of 100 inserts, large table", SHORT | {"share": (4, 1)}, 2_000_000),
        work("large-values", "transactions of 8 large values", LONG, 4096),
        work("expiry", "transactions of 100 inserts and 100 removals", LONG, 500_000),
        work("load", "entries of a load in random order", ANY, 1_000_000),
        work("ycsb-a", "YCSB A: 50% reads, 50% updates", LONG, 100_000),
        work("ycsb-b", "YCSB B: 95% reads, 5% updates", SHORT, 100_000),
        work("ycsb-c", "YCSB C: reads", SHORT, 100_000),
        work("ycsb-d", "YCSB D: 95% reads of new records, 5% inserts", SHORT, 100_000),
        work("ycsb-e", "YCSB E: 95% scans, 5% inserts", SHORT, 100_000),
        work("ycsb-f", "YCSB F: 50% reads, 50% read-modify-writes", SHORT, 100_000),
    ]
)
