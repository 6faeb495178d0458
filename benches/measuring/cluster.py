"""`quorate serve` with PostgreSQL: fail-over, replicas, sleep, the endpoint's cost, and a server on a past state."""

import os
import secrets
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Any

from . import sides, turns
from .build import installed_postgres
from .process import Failed, free_port
from .subject import Job, Sizes, Subject, Table, median, number

# Transactions a second beside a replica.
RATE = 500
CLIENTS = 16
# The seconds between two tries of a client, and between two questions to a replica.
RETRY = 0.02
LOOK = 0.0002
# The options of pgbench for each kind of work.
WORKS = {"select-only": ("-S",), "tpcb-like": ()}
# The label of each list of seconds.
TIMES = {
    "server": "PostgreSQL killed: next commit, s",
    "serve": "`serve` killed: next commit on a candidate, s",
    "replica": "first response from a new replica, s",
    "wake": "first response from a sleeping server, s",
}


class Cluster:
    def __init__(self, job: Job, stack: ExitStack) -> None:
        self.job = job
        self.stack = stack
        self.quorate = job.programs["quorate"]
        self.volume = sides.new_volume(job, [job.at])
        self.port = free_port()
        self.reader_port = free_port()
        self.login = {"PGHOST": "127.0.0.1", "PGUSER": "postgres", "PGPASSWORD": secrets.token_hex(16), "PGSSLMODE": "disable"}
        self.password_file = job.at / "password"
        self.password_file.touch(0o600)
        self.password_file.write_text(self.login["PGPASSWORD"])
        self.rounds = range(int(job.sizes["rounds"]))

    def start_serve(self) -> int:
        """Starts the writer, or else a standby. Returns its process id."""
        ports = ("--port", self.port, "--reader-port", self.reader_port, "--readers", 0)
        server = ("--engine", "postgres", "--bindir", installed_postgres(), "--password-file", self.password_file)
        return self.stack.enter_context(self.job.runner.started((self.quorate, "serve", self.volume, *ports, *server), None, {})).pid

    def status(self) -> Any:
        return self.job.runner.lines(self.quorate, "cluster", "status", self.volume, "--json")[0]

    def wait_for(self, what: str, is_so: Callable[[Any], bool]) -> None:
        sides.wait_for(self.job, what, lambda: is_so(self.status()))

    def change(self, setting: str) -> None:
        self.job.runner.run(self.quorate, "settings", self.volume, setting)

    def sql(self, text: str, port: int) -> str:
        """It waits for the end of the output: a wait for a process looks only every 50 ms."""
        command = (installed_postgres() / "psql", "-XAtqw", f"-p{port}", "-c", text)
        with self.job.runner.started(command, subprocess.PIPE, self.login) as process:
            try:
                said = process.communicate(timeout=self.job.runner.left())[0]
            except subprocess.TimeoutExpired as error:
                raise self.job.runner.too_late() from error
        if process.returncode != 0:
            raise self.job.runner.failure("psql has failed")
        return said.decode().strip()

    def seconds_to(self, answer: str, text: str, port: int, begun: float) -> float:
        """Tries again and again, as an application does."""
        while self.job.runner.left():
            with suppress(Failed):
                if self.sql(text, port) == answer:
                    return time.monotonic() - begun
            time.sleep(RETRY)
        raise self.job.runner.too_late()

    def pgbench(self, *options: object) -> str:
        return self.job.runner.run(installed_postgres() / "pgbench", *options, **self.login)

    @contextmanager
    def load(self, *options: str) -> Iterator[None]:
        """pgbench runs during the block."""
        before = self.sql("SELECT count(*) FROM pgbench_history", self.port)
        with self.job.runner.started((installed_postgres() / "pgbench", f"-p{self.port}", "-n", "-T3600", *options), None, self.login):
            self.seconds_to("t", f"SELECT count(*) > {before} FROM pgbench_history", self.port, 0)
            yield

    @contextmanager
    def session(self, port: int) -> Iterator[Callable[[str], str]]:
        """Yields a function that runs a statement with one row."""

        def ask(text: str) -> str:
            ours.settimeout(max(self.job.runner.left(), 0.001))
            ours.sendall(f"{text};\n".encode())
            if answer := answers.readline():
                return answer.decode().strip()
            raise self.job.runner.failure("psql has ended")

        command = (installed_postgres() / "psql", "-XAtqw", "-vON_ERROR_STOP=1", f"-p{port}")
        ours, theirs = socket.socketpair()
        with ours, theirs, ours.makefile("rb") as answers, self.job.runner.started(command, theirs.fileno(), self.login, theirs.fileno()):
            theirs.close()
            yield ask

    def endpoint(self, work: str) -> list[dict[str, float]]:
        """The rates of each round. The order of the ways rotates."""
        ways = [
            ("direct", [f"-p{self.sql('SHOW port', self.port)}"]),
            ("tcp", [f"-p{self.port}"]),
            ("unix", [f"-p{self.port}", f"-h{self.job.at}"]),
        ]

        def rate(address: list[str]) -> float:
            said = self.pgbench(*address, "-n", f"-c{CLIENTS}", f"-T{self.job.sizes['seconds']}", *WORKS[work])
            return turns.figure(r"tps = ([\d.]+)", said)

        # This fills the caches.
        rate(ways[0][1])
        firsts = [turn % len(ways) for turn in self.rounds]
        return [{way: rate(address) for way, address in ways[first:] + ways[:first]} for first in firsts]

    def new_replica(self) -> float:
        self.change("readers=0")
        self.wait_for("the replica had stopped", lambda status: not status["replicas"])
        begun = time.monotonic()
        self.change("readers=1")
        return self.seconds_to("t", "SELECT pg_is_in_recovery()", self.reader_port, begun)

    def lags(self) -> list[float]:
        """The seconds from the answer to a commit until a query through the reader endpoint shows it."""
        lags: list[float] = []
        with self.session(self.port) as writer, self.session(self.reader_port) as reader:
            sides.expect("a replica's mark", reader("SELECT pg_is_in_recovery()"), "t")
            end = time.monotonic() + 3 * self.job.sizes["seconds"]
            while time.monotonic() < end:
                beat = writer("UPDATE beat SET n = n + 1 RETURNING n")
                committed = time.monotonic()
                while reader("SELECT n FROM beat") != beat:
                    time.sleep(LOOK)
                lags.append(time.monotonic() - committed)
                time.sleep(RETRY)
        return lags

    def kill(self, victim: str) -> float:
        """`victim` is a key of the status."""
        self.sql("CHECKPOINT", self.port)
        pid = self.status()[victim]
        with self.load(f"-c{CLIENTS}"):
            time.sleep(self.job.sizes["seconds"])
            begun = time.monotonic()
            os.kill(pid, signal.SIGKILL)
            return self.seconds_to("1", "UPDATE beat SET n = n + 1 RETURNING 1", self.port, begun)

    def fail_over(self) -> float:
        standby = self.start_serve()
        self.wait_for("a standby had joined", lambda status: standby in status["standbys"])
        return self.kill("pid")

    def wake(self) -> float:
        self.wait_for("the server slept", lambda status: status["server"] == "asleep")
        return self.seconds_to("1", "SELECT 1", self.port, time.monotonic())

    def past(self, scale: float) -> dict[str, Any]:
        """Loads the tables anew, and starts servers on that state."""
        self.pgbench(f"-p{self.port}", "-iq", f"-s{scale}")
        self.sql("CHECKPOINT", self.port)
        name = f"scale{scale}"
        self.job.runner.run(self.quorate, "snapshot", self.volume, name)
        seconds = []
        for _ in self.rounds:
            port = free_port()
            begun = time.monotonic()
            command = (self.quorate, "postgres", self.volume, "--at", name, "--port", port, "--bindir", installed_postgres())
            with self.job.runner.started(command, None, {}):
                seconds.append(self.seconds_to(str(scale), "SELECT count(*) FROM pgbench_branches", port, begun))
        return {"bytes": int(self.sql("SELECT pg_database_size('postgres')", self.port)), "seconds": seconds}


def measure(job: Job) -> Any:
    with ExitStack() as stack:
        cluster = Cluster(job, stack)
        rounds = cluster.rounds
        cluster.start_serve()
        cluster.seconds_to("", "CREATE TABLE beat AS SELECT 0 AS n", cluster.port, 0)
        results: dict[str, Any] = {"version": cluster.sql("SHOW server_version", cluster.port).split()[0]}
        results["past"] = [cluster.past(job.sizes["scale"])]
        with cluster.load("-c4", f"-R{RATE}"):
            results["replica"] = [cluster.new_replica() for _ in rounds]
            count = "SELECT count(*) FROM pgbench_history"
            before, begun = int(cluster.sql(count, cluster.port)), time.monotonic()
            lags = cluster.lags()
            rate = (int(cluster.sql(count, cluster.port)) - before) / (time.monotonic() - begun)
        results["lag"] = {"rate": rate} | {f"p{percent}": turns.percentile(lags, percent) for percent in [50, 99]}
        cluster.change("readers=0")
        results["server"] = [cluster.kill("server_pid") for _ in rounds]
        results["serve"] = [cluster.fail_over() for _ in rounds]
        cluster.change("sleep-after=1s")
        results["wake"] = [cluster.wake() for _ in rounds]
        cluster.change("sleep-after=off")
        results["past"].append(cluster.past(job.sizes["large"]))
    return results


def show(results: Any, sizes: Sizes) -> Table:
    def row(label: str, values: list[float]) -> list[str]:
        return [label, f"{median(values)} (worst {number(max(values))})"]

    lag = results["lag"]
    rows = [row(label, results[name]) for name, label in TIMES.items()]
    lag_ms = f"{number(lag['p50'] * 1e3)} (p99 {number(lag['p99'] * 1e3)})"
    rows.append([f"replica lag at {number(lag['rate'])} transactions/s, ms", lag_ms])
    for past in results["past"]:
        rows.append(row(f"first response with `--at`, {number(past['bytes'] / 1e6)} MB database, s", past["seconds"]))
    text = (
        "**Failover and repair:** results are medians. "
        f"PostgreSQL {results['version']} runs pgbench at scale {sizes['scale']} without TLS, in {sizes['rounds']} rounds. Its times "
        f"include starting `psql`. Past states and kills follow a checkpoint, and kills also {sizes['seconds']} s of load from "
        f"{CLIENTS} clients; more log takes longer to recover."
    )
    return Table(text, ["Measurement", "Result"], rows)


def measure_endpoint(job: Job) -> Any:
    with ExitStack() as stack:
        cluster = Cluster(job, stack)
        cluster.change(f"socket-dir={job.at}")
        cluster.start_serve()
        cluster.seconds_to("1", "SELECT 1", cluster.port, 0)
        cluster.pgbench(f"-p{cluster.port}", "-iq", f"-s{job.sizes['scale']}")
        cluster.sql("CHECKPOINT", cluster.port)
        version = cluster.sql("SHOW server_version", cluster.port).split()[0]
        return {"version": version, **{work: cluster.endpoint(work) for work in WORKS}}


def show_endpoint(results: Any, sizes: Sizes) -> Table:
    def ratio(work: str, way: str) -> str:
        ratios = [one[way] / one["direct"] for one in results[work]]
        return f"{median(ratios)} ({number(min(ratios))} to {number(max(ratios))})"

    rows = [[work, median(one["direct"] for one in results[work]), ratio(work, "tcp"), ratio(work, "unix")] for work in WORKS]
    text = (
        f"**Endpoints:** PostgreSQL {results['version']} and pgbench at scale {sizes['scale']}, with {CLIENTS} clients and without TLS. "
        f"The three routes alternate every {sizes['seconds']} s for {sizes['rounds']} rounds. Endpoint throughput is relative to a direct "
        "TCP connection, and is shown as the median and range."
    )
    return Table(text, ["Workload", "Direct, transactions/s", "TCP endpoint", "Unix socket endpoint"], rows)


ENDPOINT = Subject(
    "endpoint",
    measure_endpoint,
    show_endpoint,
    sizes={"rounds": (9, 1), "seconds": (1, 1), "scale": (7, 1)},
    seconds=65,
    is_detail=True,
    needs=("root", "fuse", "postgres"),
)
CLUSTER = Subject(
    "cluster",
    measure,
    show,
    sizes={"rounds": (5, 1), "seconds": (3, 1), "scale": (7, 1), "large": (100, 2)},
    seconds=160,
    group="failures",
    is_detail=True,
    needs=("root", "fuse", "postgres"),
)
