"""Cold log in fragments beside full copies: its space, a server's history, and its speed."""

import re
from functools import partial
from typing import Any

from .databases import RATE
from .process import free_port, password_flag
from .sides import OWN_MOUNTS
from .subject import Job, Sizes, Subject, Table, median, number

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
        "log": f"per byte of log, {sizes['mb']:,} MB of incompressible pages",
        "rows": f"per byte of keys and values, {sizes['rows']:,} synthetic JSON orders",
    }
    return Table("Bytes on disk after closing the volume. The orders are loaded in key order and compressed.", HEAD, rows(results, labels))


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
    text = f"Medians of {sizes['rounds']} rounds on {sizes['mb']:,} MB of pages, excluding the first half of the reads."
    return Table(text, HEAD, rows(results, labels))


def measure_history(job: Job) -> Any:
    """The server runs on 2+4. Afterwards the same log gets the other forms."""
    run = partial(job.runner.run, PGDATABASE="postgres")
    quorate = job.programs["quorate"]
    volume = job.at / "volume"
    port = free_port()
    to = ("-h127.0.0.1", f"-p{port}", "-Upostgres")

    def taken() -> int:
        return sum(file.stat().st_blocks * 512 for file in volume.glob("*/slot-*/*"))

    run(quorate, "create", volume, "--window", "24h", "--cold", "2+4")
    with job.runner.server((*OWN_MOUNTS, quorate, "postgres", volume, "--port", port, password_flag(job.at)), ("pg_isready", *to)):
        run("pgbench", *to, "-iq", f"-s{job.sizes['scale']}")
        said = run("pgbench", *to, "-n", f"-T{job.sizes['seconds']}", "-c4", f"-R{RATE}")
        results = {"transactions": int(re.findall(r"actually processed: (\d+)", said)[0]), "running": taken()}
    for form in ["2+4", "off", "3+3"]:
        run(quorate, "cold", volume, form)
        results[form] = taken()
    return results


def show_history(results: Any, sizes: Sizes) -> Table:
    text = (
        f"PostgreSQL after `pgbench -i` at scale {sizes['scale']} and {results['transactions']:,} transactions in "
        f"{sizes['seconds']:,} s. The history window holds all of them."
    )
    closed = ["space after `quorate cold`, GB", *(number(results[form] / 1e9) for form in FORMS)]
    return Table(text, HEAD, [closed, ["space while the server is running, GB", "-", number(results["running"] / 1e9), "-"]])


SUBJECTS = [
    Subject("coldspace", partial(measure, "space"), show_space, sizes={"mb": (1500, 30), "rows": (10_000_000, 1000)}, seconds=180),
    Subject("coldspeed", partial(measure, "speed"), show_speed, sizes={"mb": (512, 30), "rounds": (3, 1)}, seconds=420),
    Subject(
        "coldwindow",
        measure_history,
        show_history,
        sizes={"seconds": (120, 1), "scale": (25, 1)},
        seconds=170,
        needs=("root", "fuse", "unshare", "pgbench"),
    ),
]
