"""quorate beside other engines: benches/peers."""

import json
import re
import statistics
from typing import Any, NamedTuple

from .build import ROCKSDB
from .subject import Job, Sizes, Subject, Table, number

NAMES = {"rocksdb": "RocksDB", "lmdb": "LMDB", "sqlite": "SQLite"}
# These write six copies.
OURS = ("quorate", "pages", "floor")

# The label of each metric that the page shows.
SHORT = {
    "commit_1 p50": "a lone commit, p50",
    "commit_1 p99": "a lone commit, p99",
    "commit_16": "commits of 16 threads",
    "commit_16_grouped": "the same, grouped by the program",
    "pipelined_64": "64 commits in flight",
    "transactions": "transactions of 100 inserts",
    "mixed_90_10": "16 threads, nine reads for each commit",
    "put_8_pages p50": "a commit of 8 large values, p50",
    "batch_load": "commits of 64 large values",
    "read_hot 1 thread": "cached read of a large value",
    "read_cold p50": "cold read of a large value, p50",
    "read_cold p99": "cold read of a large value, p99",
    "reopen_after_kill": "open after a kill",
}
LOADS = {
    "load random": "load in random order",
    "load sorted": "load in the order of the keys",
    "load random, on disk": "space after the random load",
    "load sorted, on disk": "space after the sorted load",
    "scan after a random load": "scan after the random load",
    "get_hot 1 thread": "cached read",
    "get_cold p50": "cold read, p50",
    "get_cold p99": "cold read, p99",
}


class Metric(NamedTuple):
    unit: str
    more_is_better: bool
    # The median of each engine, by the name that the page shows.
    medians: dict[str, float]

    def ranking(self) -> list[str]:
        """The engines, the best first. The floor is no engine."""
        return sorted((name for name in self.medians if name != "floor"), key=self.medians.__getitem__, reverse=self.more_is_better)


def metric(results: Any, name: str) -> Metric:
    work = results["works"][name]
    medians = {NAMES.get(engine, engine): statistics.median(rounds) for engine, rounds in work["rounds"].items()}
    return Metric(work["unit"], work["more_is_better"], medians)


def kept(report: Any) -> dict[str, Any]:
    """The versions and the single rounds in a report of quorate-peers."""
    for work in report["works"].values():
        work["rounds"] = {engine: figures["rounds"] for engine, figures in work.pop("peers").items()}
    return {"versions": report["about"]["versions"], "works": report["works"]}


def measure(job: Job, metrics: dict[str, str], *more: str) -> Any:
    report = job.at / "report.json"
    only = ",".join(dict.fromkeys(name.split()[0] for name in metrics))
    sizes = [f"--{name}={value}" for name, value in job.sizes.items()]
    command = [job.programs["quorate-peers"], "--at", job.at, "--json", report, "--only", only, *sizes, *more]
    job.runner.run(*command, LD_LIBRARY_PATH=str(ROCKSDB))
    results = kept(json.loads(report.read_text()))
    # The version of the crate does not tell which library it is linked to.
    version = re.search(r"\.so\.(.+)", (ROCKSDB / "librocksdb.so").resolve().name)
    results["versions"]["rocksdb"] = f"RocksDB {version[1] if version else 'of an unknown version'}"
    return results


def table(results: Any, labels: dict[str, str], text: str) -> Table:
    metrics = {label: metric(results, name) for name, label in labels.items()}
    engines = list(dict.fromkeys(engine for one in metrics.values() for engine in one.medians))
    rows = []
    for label, one in metrics.items():
        cells = {engine: number(value) for engine, value in one.medians.items()}
        best = cells[one.ranking()[0]]
        cells |= {engine: f"**{best}**" for engine in one.ranking() if cells[engine] == best}
        rows.append([f"{label}, {one.unit}", *(cells.get(engine, "-") for engine in engines)])
    return Table(f"{text} Versions: {', '.join(results['versions'].values())}.", ["", *engines], rows)


def show_short(results: Any, sizes: Sizes) -> Table:
    text = f"Medians of {sizes['rounds']} rounds of {sizes['seconds']} s. A commit inserts a value of 100 bytes."
    return table(results, SHORT, f"{text} Large values have 16 KiB, and {sizes['data-mib']} MiB together.")


def show_loads(results: Any, sizes: Sizes) -> Table:
    text = f"A table of {sizes['entries']:,} entries of 116 bytes. Medians of {sizes['rounds']} rounds."
    return table(results, LOADS, f"{text} Engines get {sizes['settle']} s for work in the background before space is measured.")


ENGINES = Subject(
    "engines",
    lambda job: measure(job, SHORT),
    show_short,
    sizes={"rounds": (3, 1), "seconds": (0.5, 0.05), "data-mib": (32, 2)},
    seconds=190,
    needs=("rocksdb",),
    package="peers",
)
LARGE_TABLES = Subject(
    "loads",
    lambda job: measure(job, LOADS, "--peers=quorate,floor,rocksdb,fjall,lmdb,redb,sqlite"),
    show_loads,
    sizes={"rounds": (3, 1), "seconds": (0.5, 0.05), "entries": (1_000_000, 20_000), "settle": (2, 0)},
    seconds=200,
    needs=("rocksdb",),
    package="peers",
)
