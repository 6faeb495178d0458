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
OURS = ("quorate", "pages", "floor")

# The label of each metric that the page shows.
SHORT = {
    "commit_1 p50": "single commit, p50",
    "commit_1 p99": "single commit, p99",
    "commit_16": "commits from 16 threads",
    "commit_16_grouped": "16 threads, batched by the application",
    "pipelined_64": "64 commits in flight",
    "transactions": "transactions of 100 inserts",
    "mixed_90_10": "16 threads, nine reads per commit",
    "put_8_pages p50": "commit of 8 large values, p50",
    "batch_load": "commits of 64 large values",
    "read_hot 1 thread": "cached read of a large value",
    "read_cold p50": "cold read of a large value, p50",
    "read_cold p99": "cold read of a large value, p99",
    "reopen_after_kill": "open after a kill",
    "open_journal full": "open after a kill, full journal (175,000 inserts)",
    "open_journal merged": "open after a kill, journal merged",
    "read_at full": "`read_at`, full journal",
    "read_at merged": "`read_at`, journal merged",
}
LOADS = {
    "load random": "load in random order",
    "load sorted": "load in key order",
    "load random, on disk": "space after the random load",
    "load sorted, on disk": "space after the sorted load",
    "scan after a random load": "scan after the random load",
    "scan after a burst": "first scan after a burst of inserts",
    "get_hot 1 thread": "cached read, 64 per transaction",
    "get_hot alone": "cached read, one per transaction",
    "get_cold p50": "cold read, p50",
    "get_cold p99": "cold read, p99",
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
    work = results["works"][name]
    medians = {NAMES.get(engine, engine): statistics.median(rounds) for engine, rounds in work["rounds"].items()}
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
    return Table(f"{text} Versions: {', '.join(results['versions'].values())}.", ["Workload", *engines], rows)


def show_short(results: Any, sizes: Sizes) -> Table:
    text = f"Medians of {sizes['rounds']} rounds of {sizes['seconds']} s. Each commit inserts a 100-byte value."
    return table(results, SHORT, f"{text} Large values are 16 KiB each and total {sizes['data-mib']} MiB.")


def show_loads(results: Any, sizes: Sizes) -> Table:
    text = f"The table has {sizes['entries']:,} entries of 116 bytes. Medians of {sizes['rounds']} rounds."
    return table(results, LOADS, f"{text} Engines get {sizes['settle']} s for background work before space is measured.")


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
    lambda job: measure(job, SHORT),
    show_short,
    sizes={"rounds": (3, 1), "seconds": (0.5, 0.05), "data-mib": (32, 2)},
    seconds=260,
    needs=("rocksdb",),
    package="peers",
)
LARGE_TABLES = Subject(
    "loads",
    lambda job: measure(job, LOADS, "--peers=quorate,floor,rocksdb,fjall,lmdb,redb,sqlite"),
    show_loads,
    sizes={"rounds": (3, 1), "seconds": (0.5, 0.05), "entries": (1_000_000, 20_000), "settle": (2, 0)},
    seconds=250,
    needs=("rocksdb",),
    package="peers",
)
SUSTAINED = Subject(
    "sustained",
    lambda job: measure(job, SUSTAINED_WORKS, "--peers=quorate,rocksdb", prefix="sustained-"),
    show_sustained,
    sizes={"rounds": (1, 1), "seconds": (60.0, 0.4), "entries": (2_000_000, 20_000)},
    seconds=540,
    needs=("rocksdb",),
    package="peers",
)
