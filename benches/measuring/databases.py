"""SQLite, PostgreSQL and MariaDB on a volume."""

import re
from functools import partial
from typing import Any

from .build import ROOT
from .process import free_port
from .subject import Job, Sizes, Subject, Table, median, number

SERVER = ("root", "fuse", "unshare")
# A server's mount ends with its processes, even if they have to be killed.
OWN_MOUNTS = ("unshare", "--mount")
# Transactions a second in the slow part of `window`.
RATE = 200

# The label of each result of benches/sql.py.
SQLITE_ROWS = {
    "SQLite, transactions of 1, /s": "transactions of 1 insert, /s",
    "SQLite, transactions of 100, /s": "transactions of 100 inserts, /s",
    "SQLite, point selects, /s": "point selects, /s",
}
POSTGRES_ROWS = {
    "pgbench tpcb-like, 1 at once, /s": "tpcb-like, 1 client, /s",
    "pgbench tpcb-like, 16 at once, /s": "tpcb-like, 16 clients, /s",
    "pgbench simple-update, 1 at once, /s": "simple-update, 1 client, /s",
    "pgbench simple-update, 16 at once, /s": "simple-update, 16 clients, /s",
    "pgbench -i, ms": "the load (`pgbench -i`), ms",
}
MARIADB_ROWS = {
    "MariaDB oltp_read_write, 1 at once, /s": "oltp_read_write, 1 client, /s",
    "MariaDB oltp_read_write, 16 at once, /s": "oltp_read_write, 16 clients, /s",
    "MariaDB oltp_write_only, 1 at once, /s": "oltp_write_only, 1 client, /s",
    "MariaDB oltp_write_only, 16 at once, /s": "oltp_write_only, 16 clients, /s",
}


def measure(database: str, job: Job) -> Any:
    sizes = [f"--{name}={value}" for name, value in job.sizes.items()]
    build = job.programs["quorate"].parent
    script = [*(() if database == "sqlite" else OWN_MOUNTS), ROOT / "benches/sql.py"]
    return job.runner.named(*script, "--json", "--at", job.at, "--build", build, "--only", database, *sizes)


def ratio(results: Any, name: str) -> str:
    return median(one["volume"] / one["plain"] for one in results[name]["rounds"])


def table(results: Any, labels: dict[str, str], text: str) -> Table:
    rows = []
    for name, label in labels.items():
        sides = [median(one[side] for one in results[name]["rounds"]) for side in ["volume", "plain"]]
        rows.append([label, *sides, ratio(results, name)])
    rows.append(["bytes on the disk for a byte of its files", number(results["space"]["volume"]), "", ""])
    return Table(text, ["", "volume", "plain files", "ratio"], rows)


def show_sqlite(results: Any, sizes: Sizes) -> Table:
    text = (
        f"SQLite {results['version']['text']}, called from Python, with {sizes['scale'] * 100_000:,} made-up orders in JSON. "
        f"On plain files it uses WAL and `synchronous=FULL`. Medians of {8 * sizes['rounds']} rounds of 0.2 s "
        f"({2 * sizes['rounds']} for selects)."
    )
    return table(results, SQLITE_ROWS, text)


def show_postgres(results: Any, sizes: Sizes) -> Table:
    text = (
        f"PostgreSQL {results['version']['text']} with pgbench at scale {sizes['scale']}. Medians of {sizes['rounds']} rounds "
        f"of {sizes['seconds']} s, and of {len(results['pgbench -i, ms']['rounds'])} loads. Checkpoints lie between the rounds."
    )
    return table(results, POSTGRES_ROWS, text)


def show_mariadb(results: Any, sizes: Sizes) -> Table:
    text = (
        f"MariaDB {results['version']['text']} with sysbench on {sizes['scale'] * 10_000:,} rows. "
        f"Medians of {sizes['rounds']} rounds of {sizes['seconds']} s."
    )
    return table(results, MARIADB_ROWS, text)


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
    with job.runner.server((*OWN_MOUNTS, quorate, "postgres", volume, "--port", port), ("pg_isready", *to)):
        run("pgbench", *to, "-iq", f"-s{job.sizes['scale']}")
        for name, clients in [("slow", ["-c4", f"-R{RATE}"]), ("fast", ["-c16"])]:
            before = log_after_checkpoint()
            said = run("pgbench", *to, "-n", f"-T{job.sizes['seconds']}", *clients)
            count = int(re.findall(r"actually processed: (\d+)", said)[0])
            results[name] = {"transactions": count, "log_bytes": log_after_checkpoint() - before}
    return results


def show_window(results: Any, sizes: Sizes) -> Table:
    text = (
        f"pgbench (tpcb-like) at scale {sizes['scale']} for {sizes['seconds']} s and a checkpoint, on a volume with a history "
        "window. In a longer run more transactions share the pages of a checkpoint."
    )
    labels = {"slow": f"4 clients, {RATE} transactions a second", "fast": "16 clients at full speed"}
    rows = [[label, number(results[name]["log_bytes"] / results[name]["transactions"] / 1e3)] for name, label in labels.items()]
    return Table(text, ["", "KB that the window holds for a transaction, in each copy"], rows)


SQLITE = Subject(
    "sqlite",
    partial(measure, "sqlite"),
    show_sqlite,
    sizes={"rounds": (3, 1), "scale": (20, 1)},
    seconds=40,
    needs=("/usr/bin/python3",),
)
POSTGRES = Subject(
    "postgres",
    partial(measure, "postgres"),
    show_postgres,
    sizes={"rounds": (3, 1), "seconds": (3, 1), "scale": (20, 1)},
    seconds=140,
    needs=(*SERVER, "/usr/bin/python3", "pgbench"),
)
MARIADB = Subject(
    "mariadb",
    partial(measure, "mariadb"),
    show_mariadb,
    sizes={"rounds": (3, 1), "seconds": (2, 1), "scale": (20, 1)},
    seconds=75,
    needs=(*SERVER, "/usr/bin/python3", "/usr/sbin/mariadbd", "sysbench"),
)
WINDOW = Subject(
    "window",
    measure_window,
    show_window,
    sizes={"seconds": (12, 1), "scale": (5, 1)},
    seconds=40,
    needs=(*SERVER, "pgbench"),
)
