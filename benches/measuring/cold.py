"""Cold log in fragments beside full copies: its space and its speed."""

from functools import partial
from typing import Any

from .subject import Job, Sizes, Subject, Table, median

FORMS = ["off", "2+4", "3+3"]
HEAD = ["Measurement", "Six copies", "2+4", "3+3"]


def measure(part: str, job: Job) -> Any:
    """The values of each figure, by form."""
    results: dict[str, dict[str, list[float]]] = {}
    for line in job.runner.lines(job.programs["cold"], part, job.at, *(f"--{name}={size}" for name, size in job.sizes.items())):
        results.setdefault(line["what"], {}).setdefault(line["form"], []).append(line["value"])
    return results


def rows(results: Any, labels: dict[str, str]) -> list[list[str]]:
    return [[label, *(median(results[name][form]) if form in results[name] else "-" for form in FORMS)] for name, label in labels.items()]


def show_space(results: Any, sizes: Sizes) -> Table:
    labels = {
        "log": f"bytes per byte of log, {sizes['mb']:,} MB of incompressible pages",
        "rows": f"bytes per byte of keys and values, {sizes['rows']:,} synthetic JSON orders",
    }
    return Table("Bytes on disk are counted after closing. The orders are loaded in key order and compressed.", HEAD, rows(results, labels))


def show_speed(results: Any, sizes: Sizes) -> Table:
    labels = {
        "read, p50": "cold read of 16 KiB, p50, µs",
        "read, p90": "cold read of 16 KiB, p90, µs",
        "read around a disk, p50": "cold read with one directory missing, p50, µs",
        "read around a disk, p90": "cold read with one directory missing, p90 (decoded), µs",
        "fill": "rebuilding a directory, MiB/s of log",
        "coding": "encoding on an idle volume, MiB/s of log",
        "processor": "encoding CPU time, s/GiB",
        "memory": "encoding memory, MiB",
        "coding beside 16": "encoding while 16 threads commit, MiB/s",
        "p99 of 16": "commit p99 relative to no encoding, 16 threads",
        "p99 of 1": "commit p99 relative to no encoding, 1 thread",
    }
    text = (
        f"**Erasure coding:** medians of {sizes['rounds']} rounds on {sizes['mb']:,} MB of pages, excluding the first half of the "
        "reads. With one directory missing, a third of all reads must be decoded. Encoding 1 GiB as `2+4` reads two copies, writes "
        "3 GiB, and verifies the result on disk."
    )
    return Table(text, HEAD, rows(results, labels))


SPACE = Subject(
    "coldspace", partial(measure, "space"), show_space, sizes={"mb": (1500, 30), "rows": (10_000_000, 1000)}, seconds=180, group="space"
)
SPEED = Subject("coldspeed", partial(measure, "speed"), show_speed, sizes={"mb": (512, 30), "rounds": (3, 1)}, seconds=420, is_detail=True)
