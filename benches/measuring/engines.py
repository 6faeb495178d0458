"""quorate compared with other engines: benches/peers."""

import json
import re
import statistics
from typing import Any, NamedTuple

from .build import ROCKSDB
from .process import Failed
from .subject import Job, Sizes, Subject, Table, number

NAMES = {"rocksdb": "RocksDB", "lmdb": "LMDB", "sqlite": "SQLite"}
# These write six copies.
OURS = ("quorate", "floor")
GROUP = "peers"
PEERS = "quorate,floor,rocksdb,fjall,lmdb,redb,sqlite"

# The label of each metric that the page shows.
SHORT = {
    "commit_1 p50": "single commit, p50",
    "commit_16": "commits from 16 threads",
    "commit_16_grouped": "the same, batched by the application",
    "transactions": "transactions of 100 inserts",
    "batch_load": "commits of 64 large values",
    "read_cold p50": "cold read of a large value, p50",
    "reopen_after_kill": "open after a kill",
}
LOADS = {
    "load random": "load in random order",
    "load random, on disk": "space after that load",
    "scan after a random load": "cached scan",
    "get_hot alone": "cached read, one per transaction",
    "get_cold p50": "cold read, p50",
}

# The label of each sustained workload.
SUSTAINED_WORKS = {
    "sustained_16": "commits from 16 threads",
    "sustained_64": "64 commits in flight",
    "sustained_cached": "transactions that overwrite a cached table",
    "sustained_large": "transactions that insert into a large table",
}


class Metric(NamedTuple):
    unit: str
    more_is_better: bool
    # The median of each engine, by the name that the page shows.
    medians: dict[str, float]

    def ranking(self) -> list[str]:
        """The engines, the best first. The floor is not an engine."""
        return sorted((name for name in self.medians if name != "floor"), key=self.medians.__getitem__, reverse=self.more_is_better)


def metric(results: Any, name: str) -> Metric:
    """Leaves out `pages`, a volume without tables, which is no rival of the other engines."""
    work = results["works"][name]
    medians = {NAMES.get(engine, engine): statistics.median(rounds) for engine, rounds in work["rounds"].items() if engine != "pages"}
    return Metric(work["unit"], work["more_is_better"], medians)


def kept(report: Any) -> dict[str, Any]:
    """The versions and the single rounds in a report of quorate-peers."""
    for work in report["works"].values():
        work["rounds"] = {engine: figures["rounds"] for engine, figures in work.pop("peers").items()}
    return {"versions": report["about"]["versions"], "works": report["works"]}


def measure(job: Job, metrics: dict[str, str], *more: str, prefix: str = "") -> Any:
    """The program's flag for each size but the rounds begins with `prefix`."""
    report = job.at / "report.json"
    only = ",".join(dict.fromkeys(name.split()[0] for name in metrics))
    sizes = [f"--{'' if name == 'rounds' else prefix}{name}={value}" for name, value in job.sizes.items()]
    start = (job.programs["quorate-peers"], "--at", job.at)
    job.runner.run(*start, "--json", report, "--only", only, *sizes, *more, LD_LIBRARY_PATH=str(ROCKSDB))
    results = kept(json.loads(report.read_text()))
    if missing := metrics.keys() - results["works"].keys():
        raise Failed(f"the report has no figure for {', '.join(sorted(missing))}")
    # The version of the crate does not tell which library it is linked to.
    version = re.search(r"\.so\.(.+)", (ROCKSDB / "librocksdb.so").resolve().name)
    results["versions"]["rocksdb"] = f"RocksDB {version[1] if version else 'of an unknown version'}"
    return results


def table(results: Any, labels: dict[str, str], text: str) -> Table:
    """Results that are older than a metric have no row for it."""
    metrics = {label: metric(results, name) for name, label in labels.items() if name in results["works"]}
    engines = list(dict.fromkeys(engine for one in metrics.values() for engine in one.medians))
    rows = []
    for label, one in metrics.items():
        cells = {engine: number(value) for engine, value in one.medians.items()}
        best = cells[one.ranking()[0]]
        cells |= {engine: f"**{best}**" for engine in one.ranking() if cells[engine] == best}
        rows.append([f"{label}, {one.unit}", *(cells.get(engine, "-") for engine in engines)])
    return Table(text, ["Workload", *engines], rows)


def show_short(results: Any, sizes: Sizes) -> Table:
    text = (
        "**Engines on one disk:** quorate writes six copies, and the other engines one. The *floor* only writes the same bytes to six "
        "files and waits for four. All commits are durable. The engines are not tuned, which slows RocksDB's commits, and the others' "
        "cold reads gain from kernel read-ahead. quorate loads with `Store::load`. Short rounds hide merges. "
        f"Versions: {', '.join(results['versions'].values())}. Medians of {sizes['rounds']} rounds of {sizes['seconds']} s. "
        f"Values have 100 bytes. Large ones have 16 KiB, and total {sizes['data-mib']} MiB."
    )
    return table(results, SHORT, text)


def show_loads(results: Any, sizes: Sizes) -> Table:
    text = (
        f"The last {len(LOADS)} rows have {sizes['rounds']} rounds on {sizes['entries']:,} entries of 116 bytes. "
        f"Space is measured after {sizes['settle']} s, and includes preallocated space and unreclaimed log."
    )
    return table(results, LOADS, text)


def show_sustained(results: Any, sizes: Sizes) -> Table:
    def row(work: str, label: str) -> list[str]:
        rate, p99, log = (metric(results, name).medians for name in [work, f"{work} p99", f"{work} log"])
        rates = [rate["quorate"], rate["RocksDB"], rate["quorate"] / rate["RocksDB"]]
        return [label, *map(number, [*rates, p99["quorate"], p99["RocksDB"], log["quorate"]])]

    count = "One run" if sizes["rounds"] == 1 else f"Medians of {sizes['rounds']} runs"
    text = (
        f"**Sustained commits** include the merges that short rounds hide. {count} of {sizes['seconds']:g} s per row, excluding the "
        f"first quarter. Each transaction writes 100 values. The large table starts with {sizes['entries']:,} entries and is ten "
        f"times the size of the cache. Versions: {', '.join(results['versions'].values())}."
    )
    head = ["Workload", "quorate, /s", "RocksDB, /s", "Ratio", "quorate, p99, ms", "RocksDB, p99, ms", "Log bytes per insert"]
    return Table(text, head, [row(work, label) for work, label in SUSTAINED_WORKS.items()])


ENGINES = Subject(
    "engines",
    lambda job: measure(job, SHORT, f"--peers={PEERS},raft-engine"),
    show_short,
    sizes={"rounds": (3, 1), "seconds": (0.5, 0.05), "data-mib": (32, 2)},
    seconds=260,
    group=GROUP,
    is_detail=True,
    needs=("rocksdb",),
    package="peers",
)
LARGE_TABLES = Subject(
    "loads",
    lambda job: measure(job, LOADS, f"--peers={PEERS}"),
    show_loads,
    sizes={"rounds": (3, 1), "seconds": (0.5, 0.05), "entries": (1_000_000, 20_000), "settle": (2, 0)},
    seconds=250,
    group=GROUP,
    is_detail=True,
    needs=("rocksdb",),
    package="peers",
)
SUSTAINED = Subject(
    "sustained",
    lambda job: measure(job, SUSTAINED_WORKS, "--peers=quorate,rocksdb", prefix="sustained-"),
    show_sustained,
    sizes={"rounds": (1, 1), "seconds": (60.0, 0.4), "entries": (2_000_000, 20_000)},
    seconds=540,
    is_detail=True,
    needs=("rocksdb",),
    package="peers",
)
