#!/usr/bin/python3
"""Runs the same SQL workloads on a volume and on plain files, in turns, and prints the medians.

    cargo build --release --features full --bins --example quorate_sqlite
    benches/sql.py --at DIR

It needs root, sysbench, and the programs that .ci/sql installs. The plain files lie in the first directory, and their
servers have their default settings.
"""

import argparse
import json
import os
import random
import re
import shutil
import sqlite3
import statistics
import subprocess
import tempfile
import time
from collections import defaultdict
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

PORTS = {"volume": 25431, "plain": 25432}
# A made-up order of about 100 bytes.
ORDER = """json_object('id', hex(randomblob(8)), 'customer', abs(random() % 9999999), 'state', 'paid', 'time', unixepoch(),
    'cents', abs(random() % 99999))"""
RESULTS = defaultdict(lambda: defaultdict(list))


def run(*command, **options):
    return subprocess.check_output(list(map(str, command)), stderr=subprocess.STDOUT, text=True, timeout=4000, cwd="/", **options)


@contextmanager
def server(ping, *command, **options):
    quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL, "cwd": "/"}
    with subprocess.Popen(list(map(str, command)), **quiet, **options) as process:
        try:
            end = time.monotonic() + 120
            while subprocess.run(ping, **quiet).returncode:
                assert process.poll() is None and time.monotonic() < end, command
                time.sleep(0.2)
            yield
        finally:
            process.terminate()


def measure(work, one):
    for _ in range(ARGS.rounds):
        for side in PORTS:
            RESULTS[work][side].append(one(side))
    ours, theirs = (statistics.median(RESULTS[work][side]) for side in PORTS)
    print(f"| {work} | {ours:,.0f} | {theirs:,.0f} | {ours / theirs:.2f} |", flush=True)


def postgres(stack, volume, plain):
    def to(side):
        return ["-h127.0.0.1", f"-p{PORTS[side]}", "-Upostgres"]

    def load(side):
        begun = time.monotonic()
        run("pgbench", *to(side), "-iq", "-s20")
        took = time.monotonic() - begun
        run("psql", *to(side), "-cCHECKPOINT")
        return took * 1000

    def transactions(side):
        said = run("pgbench", *to(side), "-n", "-b", script, "-c", clients, "-T", ARGS.seconds)
        run("psql", *to(side), "-cCHECKPOINT")
        return float(re.search(r"tps = ([\d.]+)", said)[1])

    programs = max(Path("/usr/lib/postgresql").glob("*/bin"))
    shutil.chown(plain, "postgres")
    run(programs / "initdb", "-D", plain, "--locale=C.UTF-8", user="postgres")
    stack.enter_context(server(["pg_isready", *to("plain")], programs / "postgres", "-D", plain, "-p", PORTS["plain"], "-k", "", user="postgres"))
    stack.enter_context(server(["pg_isready", *to("volume")], BUILD / "quorate", "postgres", volume, "--port", PORTS["volume"], *OPTIONS))
    measure("pgbench -i, ms", load)
    for script in ["tpcb-like", "simple-update"]:
        for clients in [1, 16]:
            measure(f"pgbench {script}, {clients} at once, /s", transactions)


def mariadb(stack, volume, plain):
    def client(side, sql="CREATE DATABASE sbtest"):
        return ["mariadb", "--no-defaults", "-h127.0.0.1", f"-P{PORTS[side]}", "-uroot", "-e", sql]

    def sysbench(side, *more):
        to = ["--mysql-host=127.0.0.1", f"--mysql-port={PORTS[side]}", "--mysql-user=root"]
        return run("sysbench", script, *to, "--table-size=200000", f"--time={ARGS.seconds}", *more)

    def transactions(side):
        return float(re.search(r"transactions:.*\(([\d.]+)", sysbench(side, f"--threads={clients}", "run"))[1])

    options = ["--no-defaults", "--user=mysql", f"--datadir={plain}"]
    run("mariadb-install-db", *options, "--auth-root-authentication-method=normal")
    options += [f"--port={PORTS['plain']}", "--bind-address=127.0.0.1", f"--socket={plain}/socket", "--character-set-server=utf8mb4"]
    stack.enter_context(server(client("plain"), "/usr/sbin/mariadbd", *options))
    stack.enter_context(server(client("volume"), BUILD / "quorate", "mariadb", volume, "--port", PORTS["volume"], *OPTIONS))
    script = "oltp_read_write"
    for side in PORTS:
        sysbench(side, "prepare")
    for script in ["oltp_read_write", "oltp_write_only"]:
        for clients in [1, 16]:
            measure(f"MariaDB {script}, {clients} at once, /s", transactions)


def sqlite(stack, volume, plain):
    def rate(one):
        begun, count = time.monotonic(), 0
        while time.monotonic() < begun + min(ARGS.seconds, 2):
            one()
            count += 1
        return count / (time.monotonic() - begun)

    def insert(db, rows):
        db.executemany(f"INSERT INTO t VALUES ({ORDER})", [()] * rows)
        db.commit()

    def select(db):
        assert db.execute("SELECT x FROM t WHERE rowid = ?", [random.randrange(1, 100_000)]).fetchall()

    dbs = {"plain": sqlite3.connect(plain / "db")}
    dbs["plain"].enable_load_extension(True)
    dbs["plain"].load_extension(str(BUILD / "examples/libquorate_sqlite"))
    dbs["volume"] = sqlite3.connect(f"file:db?vfs=quorate&volume={volume}&pack={int(ARGS.pack)}", uri=True)
    for db in dbs.values():
        stack.enter_context(closing(db))
        db.executescript("PRAGMA journal_mode = wal; PRAGMA synchronous = full; CREATE TABLE t(x)")
        insert(db, 2_000_000)
    for rows in [1, 100]:
        measure(f"SQLite, transactions of {rows}, /s", lambda side: rate(lambda: insert(dbs[side], rows)))
    measure("SQLite, point selects, /s", lambda side: rate(lambda: select(dbs[side])))


def space(azs):
    files = run(BUILD / "quorate", "ls", ",".join(azs), "--json").splitlines()
    taken = sum(file.stat().st_blocks * 512 for az in azs for file in Path(az).rglob("*"))
    return taken / sum(json.loads(file)["bytes"] for file in files)


parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
parser.add_argument("--at", required=True, help="one directory, or three separated by commas")
parser.add_argument("--only", default="sqlite,postgres,mariadb")
parser.add_argument("--options", default="", help="for `quorate postgres` and `quorate mariadb`")
parser.add_argument("--pack", action="store_true", help="pack the pages of the volume")
parser.add_argument("--build", default=Path(__file__).parent.parent / "target/release", help="the directory of the programs")
parser.add_argument("--rounds", type=int, default=3)
parser.add_argument("--seconds", type=int, default=60)
os.environ["PGDATABASE"] = "postgres"
ARGS = parser.parse_args()
OPTIONS = ARGS.options.split() + ["--pack"] * ARGS.pack
BUILD = Path(ARGS.build).resolve()
print("| | volume | plain files | ratio |\n|---|---:|---:|---:|")
for engine in [engine for engine in [sqlite, postgres, mariadb] if engine.__name__ in ARGS.only.split(",")]:
    with ExitStack() as stack:
        disks = [os.path.abspath(disk) for disk in ARGS.at.split(",")]
        plain, *azs = (stack.enter_context(tempfile.TemporaryDirectory(dir=disk)) for disk in disks[:1] + disks)
        run(BUILD / "quorate", "create", ",".join(azs))
        with ExitStack() as running:
            engine(running, ",".join(azs), Path(plain))
        print(f"| {engine.__name__}, bytes on the disks for each byte of its files | {space(azs):.1f} | | |", flush=True)
