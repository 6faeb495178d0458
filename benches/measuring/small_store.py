"""What a small store costs, beside redb and fjall: the programs `small-*` of benches/peers."""

import json
import os
import statistics
from pathlib import Path
from typing import Any

from .process import Failed
from .subject import Job, Sizes, Subject, Table, number

ENGINES = ("quorate", "redb", "fjall")
# Threads that end when they are idle have ended after this many seconds.
IDLE_SECONDS = 5
# The label of each figure, and its unit.
FIGURES = {
    "empty": ("an empty store on disk, MiB", 1 << 20),
    "filled": ("with 1 MB of values, MiB", 1 << 20),
    "written": ("open, one read and close: bytes written, KiB", 1 << 10),
    "cpu_seconds": ("open, one read and close: CPU time, ms", 1e-3),
    "threads": ("{stores} idle stores: threads", 1),
    "descriptors": ("{stores} idle stores: file descriptors", 1),
    "program": ("a stripped program with one table, MB", 1e6),
}


def on_disk(directory: Path) -> int:
    return sum(path.lstat().st_blocks * 512 for path in directory.rglob("*") if not path.is_dir())


def measure_engine(job: Job, engine: str) -> dict[str, float]:
    program = job.programs[f"small-{engine}"]
    at = job.at / engine

    def run(name: str, stores: float = 1, inserts: int = 0, idle_seconds: int = 0) -> Any:
        # A page that is dirty already is not counted again.
        os.sync()
        return json.loads(job.runner.run(program, at / name, stores, inserts, idle_seconds))

    run("empty")
    run("filled", inserts=1000)
    figures: dict[str, float] = {name: on_disk(at / name) for name in ["empty", "filled"]}
    reads = [run("filled") for _ in range(int(job.sizes["rounds"]))]
    if engine in ENGINES and not all(read["found"] for read in reads):
        raise Failed(f"{engine} has lost the key")
    figures |= {name: statistics.median(read[name] for read in reads) for name in ["written", "cpu_seconds"]}
    idle = run("many", job.sizes["stores"], 1, IDLE_SECONDS if engine in ENGINES else 0)
    job.runner.run("strip", "-o", at / "program", program)
    return figures | {"threads": idle["threads"], "descriptors": idle["descriptors"], "program": (at / "program").stat().st_size}


def measure(job: Job) -> Any:
    base = measure_engine(job, "nothing")
    return {engine: {name: value - base[name] for name, value in measure_engine(job, engine).items()} for engine in ENGINES}


def show(results: Any, sizes: Sizes) -> Table:
    def cell(value: float, unit: float) -> str:
        return f"{value:,.0f}" if unit == 1 else number(value / unit)

    rows = [[label.format(**sizes), *(cell(results[engine][name], unit) for engine in ENGINES)] for name, (label, unit) in FIGURES.items()]
    text = (
        "**A small store:** each figure is what the engine adds to a program, with default options and features. The read is from the "
        f"store with 1 MB, and is the median of {sizes['rounds']} runs."
    )
    return Table(text, ["Cost", *ENGINES], rows)


SMALL = Subject(
    "small",
    measure,
    show,
    sizes={"rounds": (15, 1), "stores": (100, 2)},
    seconds=40,
    is_detail=True,
    needs=("rocksdb", "strip"),
    package="peers",
)
