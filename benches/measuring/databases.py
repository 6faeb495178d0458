"""What mirrors.py does not tell of databases: SQLite's reads, large transactions and space, and a server's history window."""

import re
import statistics
from functools import partial
from pathlib import Path
from typing import Any

from . import sides, turns
from .build import PYTHON
from .process import free_port, password_flag
from .sides import OWN_MOUNTS
from .subject import Job, Sizes, Subject, Table, number

# Transactions a second in the slow part of `window`.
RATE = 200
# The seconds of a round of `sqlite`.
ROUND = 0.2
# The name of each result of `sqlite`, with its label, its call, and its rounds for each one of the size `rounds`.
SQLITE_ROWS = {
    "SQLite, transactions of 100, /s": ("transactions of 100 inserts, /s", ("inserts", 100), 8),
    "SQLite, point selects, /s": ("point selects, /s", ("selects",), 2),
}


def measure_sqlite(job: Job) -> Any:
    results: dict[str, Any] = {}
    volume = sides.new_volume(job, [job.at])
    with sides.sqlite(job, volume) as on_volume, sides.sqlite(job, job.at) as on_files:
        calls = [("volume", on_volume), ("plain", on_files)]
        for _, call in calls:
            results["version"] = {"text": call("create", job.sizes["scale"] * 100_000)}
        for name, (_, words, times) in SQLITE_ROWS.items():
            # The first round only warms up the caches.
            for _, call in calls:
                call(*words, ROUND)
            # A side's work in the background reaches into the next turn, so the order changes.
            orders = [calls[:: -1 if turn % 2 else 1] for turn in range(times * int(job.sizes["rounds"]))]
            rounds = [{side: turns.of_one_client(call(*words, ROUND))["rate"] for side, call in order} for order in orders]
            results[name] = {"rounds": rounds}
    taken = sum(file.stat().st_blocks * 512 for file in Path(volume).rglob("*"))
    stored = sum(file["bytes"] for file in job.runner.lines(job.programs["quorate"], "ls", volume, "--json"))
    return results | {"space": {"volume": taken / stored}}


def show_sqlite(results: Any, sizes: Sizes) -> Table:
    text = (
        f"**SQLite** {results['version']['text']}, called from Python, with {sizes['scale'] * 100_000:,} synthetic JSON orders. "
        f"On plain files it uses WAL and `synchronous=FULL`. Means of {8 * sizes['rounds']} alternating rounds of {ROUND} s "
        f"({2 * sizes['rounds']} for selects). Inserts into plain files are slower right after the volume's turn, so their ratio "
        "favors the volume. Space is measured immediately after closing the database, so it includes unreclaimed log."
    )
    rows = []
    for name, (label, _, _) in SQLITE_ROWS.items():
        rounds = results[name]["rounds"]
        # A rate depends on which side ran before it, so a median would jump between two groups of rounds.
        volume = statistics.fmean(one["volume"] for one in rounds)
        plain = statistics.fmean(one["plain"] for one in rounds)
        rows.append([label, number(volume), number(plain), number(volume / plain)])
    rows.append(["bytes on disk per database byte", number(results["space"]["volume"]), "", ""])
    return Table(text, ["Workload", "Volume", "Plain files", "Ratio"], rows)


def measure_window(job: Job) -> Any:
    """Within a window nothing is reclaimed, so the window holds all that the log grows by."""
    run = partial(job.runner.run, PGDATABASE="postgres")
    quorate = job.programs["quorate"]
    volume = job.at / "volume"
    port = free_port()
    to = ("-h127.0.0.1", f"-p{port}", "-Upostgres")

    def log_after_checkpoint() -> int:
        run("psql", "-X", *to, "-cCHECKPOINT")
        return int(job.runner.lines(quorate, "info", volume, "--json")[0]["vdl"])

    results = {}
    run(quorate, "create", volume, "--window", "1h")
    with job.runner.server((*OWN_MOUNTS, quorate, "postgres", volume, "--port", port, password_flag(job.at)), ("pg_isready", *to)):
        run("pgbench", *to, "-iq", f"-s{job.sizes['scale']}")
        for name, clients in [("slow", ["-c4", f"-R{RATE}"]), ("fast", ["-c16"])]:
            before = log_after_checkpoint()
            said = run("pgbench", *to, "-n", f"-T{job.sizes['seconds']}", *clients)
            count = int(re.findall(r"actually processed: (\d+)", said)[0])
            results[name] = {"transactions": count, "log_bytes": log_after_checkpoint() - before}
    return results


def show_window(results: Any, sizes: Sizes) -> Table:
    text = (
        f"History is what pgbench at scale {sizes['scale']} adds to the history window in {sizes['seconds']} s, with one "
        "checkpoint. A longer run would spread the checkpoint's cost."
    )
    labels = {"slow": f"4 clients at {RATE}/s", "fast": "16 clients at full speed"}
    kb = {label: results[name]["log_bytes"] / results[name]["transactions"] / 1e3 for name, label in labels.items()}
    rows = [[f"history per transaction and copy, {label}, KB", number(value)] for label, value in kb.items()]
    return Table(text, ["Measurement", "Six copies"], rows)


SQLITE = Subject("sqlite", measure_sqlite, show_sqlite, sizes={"rounds": (3, 1), "scale": (20, 1)}, seconds=30, needs=(PYTHON,), is_detail=True)
WINDOW = Subject(
    "window",
    measure_window,
    show_window,
    sizes={"seconds": (12, 1), "scale": (5, 1)},
    seconds=40,
    group="space",
    needs=("root", "fuse", "unshare", "pgbench"),
)
