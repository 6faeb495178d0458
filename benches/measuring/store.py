"""The CPU cost of sorted runs: benches/tables.rs."""

import re
from typing import Any

from .subject import Job, Sizes, Subject, Table, number

SECONDS = {"s": 1, "ms": 1e-3, "µs": 1e-6, "ns": 1e-9}
# The label of each batch of reads, and the factor that converts its seconds to the label's unit.
READS = {
    "10,000 reads": ("read of a random key, µs", 1e6 / 10_000),
    "200,000 reads of 100 keys": ("read of a cached key, µs", 1e6 / 200_000),
    "2,000 ranges of 100": ("range of 100 entries, µs", 1e6 / 2_000),
    "a scan": ("full scan, s", 1),
}


def cpu_seconds(output: str) -> dict[str, float]:
    """The CPU time of each step. If a step is repeated, its first time is used."""
    steps = re.findall(r"^(.+): \S+, with ([\d.]+)(\w+) of ", output, re.MULTILINE)
    return {name: float(value) * SECONDS[unit] for name, value, unit in reversed(steps)}


def measure_runs(job: Job) -> Any:
    """Measuring the reads finishes the merge, so closing an unmerged table needs a separate run."""
    command = (job.programs["tables"], "close", f"--rows={job.sizes['rows']}")
    unmerged = job.runner.run(*command)
    merged = job.runner.run(*command, "--reads=1")
    log_bytes = [int(count) for count in re.findall(r"^log: (\d+) bytes", merged, re.MULTILINE)]
    return {"unmerged": cpu_seconds(unmerged), "merged": cpu_seconds(merged), "log_bytes": log_bytes}


def show_runs(results: Any, sizes: Sizes) -> Table:
    merged = results["merged"]
    both = [results["unmerged"], merged]
    figures = {
        "all inserts, s": [merged["inserts"], merged["inserts"] + merged["rest of the merge"]],
        "log bytes per insert": results["log_bytes"],
    }
    for name, (label, factor) in READS.items():
        figures[label] = [merged[f"{when} the merge, {name}"] * factor for when in ["before", "after"]]
    figures["`len`, ms"] = [run["len"] * 1e3 for run in both]
    figures["close, s"] = [run["close"] for run in both]
    figures["reopen and first read, s"] = [run["open"] + run["first read"] for run in both]
    rows = [[label, number(before), number(after)] for label, (before, after) in figures.items()]
    text = f"**A large table:** CPU time across all threads, after {sizes['rows']:,} random inserts of 8-byte values, measured once."
    return Table(text, ["Measurement", "Before the merge", "After the merge"], rows)


RUNS = Subject("runs", measure_runs, show_runs, sizes={"rows": (10_000_000, 20_000)}, seconds=240, is_detail=True)
