#!/usr/bin/python3
"""Runs the same SQL workloads on a volume and on plain files, in turns, and prints the medians.

    cargo build --release --features full --bins --example quorate_sqlite
    benches/sql.py --at DIR

It needs root, sysbench, and the programs that .ci/sql installs. The plain files lie in the first directory, and their
servers have their default settings. A ratio is the median of the rounds' ratios.
"""

import argparse
import json
import os
import random
import re
import shutil
import socket
import sqlite3
import statistics
import subprocess
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

# A made-up order of about 100 bytes.
ORDER = """json_object('id', hex(randomblob(8)), 'customer', abs(random() % 9999999), 'state', 'paid', 'time', unixepoch(),
    'cents', abs(random() % 99999))"""


def free_ports(names: list[str]) -> dict[str, int]:
    with ExitStack() as stack:
        return {name: stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for name in names}


def tell(facts: dict[str, object], *cells: str) -> None:
    """Prints a line of JSON, or a row of the table."""
    if ARGS.json:
        print(json.dumps(facts), flush=True)
    elif cells:
        print("|", " | ".join(cells), "|", flush=True)


def run(*command, **options):
    try:
        return subprocess.check_output(list(map(str, command)), stderr=subprocess.STDOUT, text=True, timeout=4000, cwd="/", **options)
    except subprocess.CalledProcessError as error:
        raise SystemExit(f"{error}\n{error.output}") from error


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


def measure(work, one, rounds=None):
    # A side's work in the background reaches into the next turn, so the order changes.
    results = [{side: one(side) for side in SIDES[:: (-1) ** i]} for i in range(rounds or ARGS.rounds)]
    medians = [f"{statistics.median(result[side] for result in results):,.0f}" for side in SIDES]
    ratios = [f"{statistics.median(result['volume'] / result[side] for result in results):.2f}" for side in SIDES[1:]]
    tell({"what": work, "rounds": results}, work, *medians, *ratios)


def serve(stack, verb, volumes, ping):
    for side, volume in volumes.items():
        options = OPTIONS if side == "volume" else []
        stack.enter_context(server(ping(side), BUILDS[side] / "quorate", verb, volume, "--port", PORTS[side], *options))


def postgres(stack, volumes, plain):
    def to(side):
        return ["-h127.0.0.1", f"-p{PORTS[side]}", "-Upostgres"]

    def load(side):
        begun = time.monotonic()
        run("pgbench", *to(side), "-iq", f"-s{ARGS.scale}")
        took = time.monotonic() - begun
        run("psql", *to(side), "-cCHECKPOINT")
        return took * 1000

    def transactions(side):
        said = run("pgbench", *to(side), "-n", "-b", script, "-c", clients, "-T", ARGS.seconds)
        run("psql", *to(side), "-cCHECKPOINT")
        return float(re.search(r"tps = ([\d.]+)", said)[1])

    programs = max(Path("/usr/lib/postgresql").glob("*/bin"))
    tell({"what": "version", "text": run(programs / "postgres", "--version").split()[2]})
    shutil.chown(plain, "postgres")
    run(programs / "initdb", "-D", plain, "--locale=C.UTF-8", user="postgres")
    stack.enter_context(server(["pg_isready", *to("plain")], programs / "postgres", "-D", plain, "-p", PORTS["plain"], "-k", "", user="postgres"))
    serve(stack, "postgres", volumes, lambda side: ["pg_isready", *to(side)])
    measure("pgbench -i, ms", load, min(ARGS.rounds, 2))
    for script in ["tpcb-like", "simple-update"]:
        for clients in [1, 16]:
            measure(f"pgbench {script}, {clients} at once, /s", transactions)


def mariadb(stack, volumes, plain):
    def client(side, sql="CREATE DATABASE sbtest"):
        return ["mariadb", "--no-defaults", "-h127.0.0.1", f"-P{PORTS[side]}", "-uroot", "-e", sql]

    def sysbench(side, *more):
        to = ["--mysql-host=127.0.0.1", f"--mysql-port={PORTS[side]}", "--mysql-user=root"]
        return run("sysbench", script, *to, f"--table-size={ARGS.scale * 10_000}", f"--time={ARGS.seconds}", *more)

    def transactions(side):
        return float(re.search(r"transactions:.*\(([\d.]+)", sysbench(side, f"--threads={clients}", "run"))[1])

    tell({"what": "version", "text": re.search(r"Ver ([\d.]+)", run("/usr/sbin/mariadbd", "--version"))[1]})
    options = ["--no-defaults", "--user=mysql", f"--datadir={plain}"]
    run("mariadb-install-db", *options, "--auth-root-authentication-method=normal")
    options += [f"--port={PORTS['plain']}", "--bind-address=127.0.0.1", f"--socket={plain}/socket", "--character-set-server=utf8mb4"]
    stack.enter_context(server(client("plain"), "/usr/sbin/mariadbd", *options))
    serve(stack, "mariadb", volumes, client)
    script = "oltp_read_write"
    for side in SIDES:
        sysbench(side, "prepare")
    for script in ["oltp_read_write", "oltp_write_only"]:
        for clients in [1, 16]:
            measure(f"MariaDB {script}, {clients} at once, /s", transactions)


def connect(uri, extension):
    global DB
    if extension:
        loader = sqlite3.connect(":memory:")
        loader.enable_load_extension(True)
        loader.load_extension(str(extension))
    DB = sqlite3.connect(uri, uri=True)
    DB.executescript("PRAGMA journal_mode = wal; PRAGMA synchronous = full; CREATE TABLE t(x)")
    insert(ARGS.scale * 100_000)


def disconnect():
    DB.close()


def insert(rows):
    DB.executemany(f"INSERT INTO t VALUES ({ORDER})", [()] * rows)
    DB.commit()


def select():
    assert DB.execute("SELECT x FROM t WHERE rowid = ?", [random.randrange(1, 100_000)]).fetchall()


def rate(one, *arguments):
    begun, count = time.monotonic(), 0
    while time.monotonic() < begun + 0.2:
        one(*arguments)
        count += 1
    return count / (time.monotonic() - begun)


def sqlite(stack, volumes, plain):
    # A process can load only one build of the extension.
    processes = {side: stack.enter_context(ProcessPoolExecutor(1)) for side in SIDES}

    def call(side, *function):
        return processes[side].submit(*function).result()

    tell({"what": "version", "text": sqlite3.sqlite_version})
    call("plain", connect, f"file:{plain}/db", None)
    for side, volume in volumes.items():
        uri = f"file:db?vfs=quorate&volume={volume}" + "&pack=0" * ARGS.no_pack
        call(side, connect, uri, BUILDS[side] / "examples/libquorate_sqlite")
    for rows in [1, 100]:
        measure(f"SQLite, transactions of {rows}, /s", lambda side: call(side, rate, insert, rows), 8 * ARGS.rounds)
    measure("SQLite, point selects, /s", lambda side: call(side, rate, select), 2 * ARGS.rounds)
    for side in SIDES:
        call(side, disconnect)


def space(side, volume):
    files = run(BUILDS[side] / "quorate", "ls", volume, "--json").splitlines()
    taken = sum(file.stat().st_blocks * 512 for az in volume.split(",") for file in Path(az).rglob("*"))
    return taken / sum(json.loads(file)["bytes"] for file in files)


parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
parser.add_argument("--at", required=True, help="one directory, or three separated by commas")
parser.add_argument("--only", default="sqlite,postgres,mariadb")
parser.add_argument("--options", default="", help="for `quorate postgres` and `quorate mariadb`")
parser.add_argument("--no-pack", action="store_true", help="do not pack the pages of the volume")
parser.add_argument("--build", default=Path(__file__).parent.parent / "target/release", help="the directory of the programs")
parser.add_argument("--earlier", help="the same directory of another build, which takes turns, too")
parser.add_argument("--rounds", type=int, default=3)
parser.add_argument("--seconds", type=int, default=60)
parser.add_argument("--scale", type=int, default=20, help="units of 100,000 rows for SQLite and pgbench, and of 10,000 for sysbench")
parser.add_argument("--json", action="store_true", help="print the single rounds, as lines of JSON")
os.environ["PGDATABASE"] = "postgres"
ARGS = parser.parse_args()
PORTS = free_ports(["volume", "plain", "earlier"])
OPTIONS = ARGS.options.split() + ["--no-pack"] * ARGS.no_pack
BUILDS = {side: Path(build).resolve() for side, build in [("volume", ARGS.build), ("earlier", ARGS.earlier)] if build}
SIDES = [side for side in PORTS if side == "plain" or side in BUILDS]
if not ARGS.json:
    print("| |", " | ".join(SIDES + [f"to {side}" for side in SIDES[1:]]), "|\n|---|" + "---:|" * (2 * len(SIDES) - 1), flush=True)
for engine in [engine for engine in [sqlite, postgres, mariadb] if engine.__name__ in ARGS.only.split(",")]:
    with ExitStack() as stack:
        disks = [os.path.abspath(disk) for disk in ARGS.at.split(",")]
        plain = stack.enter_context(tempfile.TemporaryDirectory(dir=disks[0]))
        volumes = {side: ",".join(stack.enter_context(tempfile.TemporaryDirectory(dir=disk)) for disk in disks) for side in BUILDS}
        for side, volume in volumes.items():
            run(BUILDS[side] / "quorate", "create", volume)
        with ExitStack() as running:
            engine(running, volumes, Path(plain))
        spaces = {side: space(side, volume) for side, volume in volumes.items()}
        cells = [f"{spaces[side]:.1f}" if side in spaces else "" for side in SIDES] + [""] * (len(SIDES) - 1)
        tell({"what": "space", **spaces}, f"{engine.__name__}, bytes on the disks for each byte of its files", *cells)
