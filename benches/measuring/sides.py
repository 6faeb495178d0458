"""PostgreSQL, MariaDB and SQLite on each kind of storage: how they are set up, driven and checked."""

import shutil
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote

from . import sqlite_client, turns
from .build import MARIADBD, PYTHON
from .process import Failed, free_port, until
from .subject import Job
from .turns import Turn

# A server's mount ends with its processes, even if they have to be killed.
OWN_MOUNTS = ("unshare", "--mount")

# Every side gets these. No checkpoint and no vacuum falls into a turn, so the peers log no full pages in it.
POSTGRES_SETTINGS = ["--shared_buffers=512MB", "--autovacuum=off", "--checkpoint_timeout=1d", "--max_wal_size=100GB"]
POSTGRES_PEERS = {
    # PostgreSQL's manual advises these for file systems with copy-on-write.
    "raid1c3": ["--wal_init_zero=off", "--wal_recycle=off"],
    "standbys": ["--synchronous_standby_names=ANY 1 (*)"],
    "ext4": [],
}
MARIADB_SETTINGS = ["--innodb-buffer-pool-size=128M", "--character-set-server=utf8mb4"]
MARIADB_PRIMARY = [
    *["--log-bin=bin", "--sync-binlog=1"],
    *["--rpl-semi-sync-master-enabled", "--rpl-semi-sync-master-wait-point=AFTER_SYNC"],
]
MARIADB_REPLICA = ["--rpl-semi-sync-slave-enabled", "--innodb-flush-log-at-trx-commit=2"]


@dataclass(frozen=True)
class Side:
    # quorate, raid1c3, standbys or ext4.
    name: str
    # Empty file systems: three for quorate and the standbys, and else one.
    mounts: list[Path]


def expect(what: str, found: object, wanted: object) -> None:
    if found != wanted:
        raise Failed(f"the work was not done as it should be: {what} is {found}, not {wanted}")


def wait_for(job: Job, what: str, is_so: Callable[[], bool]) -> None:
    if not until(is_so, job.runner.left()):
        raise job.runner.failure(f"the time limit came before {what}")


def as_user(name: str) -> tuple[str, ...]:
    return ("setpriv", f"--reuid={name}", f"--regid={name}", "--clear-groups")


def new_volume(job: Job, parents: list[Path]) -> str:
    directories = [parent / "volume" for parent in parents]
    for directory in directories:
        directory.mkdir()
    volume = ",".join(map(str, directories))
    job.runner.run(job.programs["quorate"], "create", volume)
    return volume


def copies(job: Job, side: Side, user: str, create: Callable[[Path], tuple[object, ...]]) -> list[Path]:
    """A new server's files on each mount. They are written whole, as a log is that has been in use for a while."""
    template = job.at / f"new-{side.name}"
    if not template.exists():
        template.mkdir()
        shutil.chown(template, user, user)
        job.runner.run(*as_user(user), *create(template))
    for mount in side.mounts:
        job.runner.run("cp", "--archive", "--sparse=never", template, mount / "data")
    return [mount / "data" for mount in side.mounts]


class Postgres:
    def __init__(self, job: Job, programs: Path) -> None:
        self.job = job
        self.programs = programs
        # The primary comes first.
        self.ports: list[int] = []
        self.transactions = 0

    def client(self, program: str, port: int) -> tuple[object, ...]:
        return ("env", "PGDATABASE=postgres", self.programs / program, "-h127.0.0.1", f"-p{port}", "-Upostgres")

    def sql(self, text: str, port: int | None = None) -> str:
        return self.job.runner.run(*self.client("psql", port or self.ports[0]), "-XAtc", text).strip()

    def start(self, stack: ExitStack, side: Side) -> None:
        def serve(*command: object, **variables: str) -> None:
            ping = self.client("pg_isready", self.ports[-1])
            stack.enter_context(self.job.runner.server((*command, *POSTGRES_SETTINGS), ping, **variables))

        if side.name == "quorate":
            command = (*OWN_MOUNTS, self.job.programs["quorate"], "postgres", new_volume(self.job, side.mounts))
            self.ports.append(free_port())
            serve(*command, "--port", self.ports[0], "--", PATH=f"{self.programs}:/usr/bin:/bin")
            return
        # quorate and btrfs notice wrong bytes. The standbys need checksums for that.
        options = ["--auth=trust", "--encoding=UTF8", "--locale=C.UTF-8", "--no-sync", *["-k"] * (side.name == "standbys")]
        for data in copies(self.job, side, "postgres", lambda new: (self.programs / "initdb", *options, new)):
            follow = [f"--primary_conninfo=host=127.0.0.1 port={port} user=postgres" for port in self.ports[:1]]
            if follow:
                (data / "standby.signal").touch()
            self.ports.append(free_port())
            place = ("-D", data, "-h127.0.0.1", f"-p{self.ports[-1]}", "--unix_socket_directories=")
            serve(*as_user("postgres"), self.programs / "postgres", *place, *POSTGRES_PEERS[side.name], *follow)
        self.catch_up()

    def version(self) -> str:
        return f"PostgreSQL {self.sql('SHOW server_version').split()[0]}"

    def catch_up(self) -> None:
        """Waits until each standby is synchronous, and has replayed all."""
        end = self.sql("SELECT pg_current_wal_flush_lsn()")
        ready = f"SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum' AND replay_lsn >= '{end}'"
        wait_for(self.job, "the standbys had caught up", lambda: int(self.sql(ready)) == len(self.ports) - 1)

    def load(self) -> Turn:
        command = (*self.client("pgbench", self.ports[0]), "-iq", f"-s{self.job.sizes['scale']}")
        said = self.job.runner.run("sh", "-c", 'exec "$@" 2>&1', "sh", *command)
        self.catch_up()
        return turns.of_load(said)

    def checkpoint(self) -> None:
        for port in self.ports:
            self.sql("CHECKPOINT", port)
            self.catch_up()

    def warm(self) -> None:
        self.sql("CREATE EXTENSION pg_prewarm; SELECT pg_prewarm(oid) FROM pg_class WHERE relname LIKE 'pgbench%'")

    def pgbench(self, clients: int, may_hang: bool = False) -> Turn:
        """If it `may_hang`, transactions that end after the turn do not count for the rate."""
        seconds = self.job.sizes["seconds"]
        with tempfile.TemporaryDirectory(dir="/dev/shm") as logs:
            begun = time.time()
            options = ("-n", f"-c{clients}", f"-T{seconds}", "--log", f"--log-prefix={logs}/log")
            said = self.job.runner.run(*self.client("pgbench", self.ports[0]), *options)
            log = "".join(file.read_text() for file in Path(logs).iterdir())
        turn = turns.of_pgbench(said, log, (begun, begun + seconds) if may_hang else None)
        self.transactions += int(turn["count"])
        return turn

    def check(self) -> None:
        sums = ", ".join(f"(SELECT sum({name[0]}balance) FROM pgbench_{name})" for name in ["accounts", "tellers", "branches"])
        for port in self.ports:
            accounts = int(self.sql("SELECT count(*) FROM pgbench_accounts", port))
            expect("the number of accounts", accounts, self.job.sizes["scale"] * 100_000)
            count, *totals = self.sql(f"SELECT count(*), coalesce(sum(delta), 0), {sums} FROM pgbench_history", port).split("|")
            expect("the number of transactions", int(count), self.transactions)
            expect("the list of balances", totals[1:], totals[:1] * 3)


class Mariadb:
    def __init__(self, job: Job) -> None:
        self.job = job
        # The primary comes first.
        self.ports: list[int] = []
        self.loaded: list[int] = []

    def client(self, port: int) -> tuple[object, ...]:
        return ("mariadb", "--no-defaults", "-h127.0.0.1", f"-P{port}", "-uroot", "--skip-column-names", "-e")

    def sql(self, text: str, port: int | None = None) -> str:
        return self.job.runner.run(*self.client(port or self.ports[0]), text).strip()

    def status(self, name: str) -> int:
        return int(self.sql(f"SHOW GLOBAL STATUS LIKE '{name}'").split()[1])

    def start(self, stack: ExitStack, side: Side) -> None:
        def serve(*command: object) -> None:
            stack.enter_context(self.job.runner.server((*command, *MARIADB_SETTINGS), (*self.client(self.ports[-1]), "SELECT 1")))

        if side.name == "quorate":
            command = (*OWN_MOUNTS, self.job.programs["quorate"], "mariadb", new_volume(self.job, side.mounts))
            self.ports.append(free_port())
            serve(*command, "--port", self.ports[0], "--")
            return
        create = ("mariadb-install-db", "--no-defaults", "--auth-root-authentication-method=normal", "--skip-name-resolve")
        for number, data in enumerate(copies(self.job, side, "mysql", lambda new: (*create, "--skip-test-db", f"--datadir={new}"))):
            self.ports.append(free_port())
            place = (f"--datadir={data}", "--bind-address=127.0.0.1", f"--port={self.ports[-1]}", "--socket=socket")
            role = [f"--server-id={number + 1}", *(MARIADB_REPLICA if number else MARIADB_PRIMARY)] * (side.name == "standbys")
            serve(*as_user("mysql"), MARIADBD, "--no-defaults", *place, *role)
        for port in self.ports[1:]:
            primary = f"master_host = '127.0.0.1', master_port = {self.ports[0]}, master_user = 'root'"
            self.sql(f"CHANGE MASTER TO {primary}; START SLAVE", port)
        wait_for(self.job, "the replicas had joined", lambda: self.status("Rpl_semi_sync_master_clients") == len(self.ports) - 1)

    def version(self) -> str:
        return f"MariaDB {self.sql('SELECT version()').split('-')[0]}"

    def catch_up(self) -> None:
        for port in self.ports[1:]:
            self.sql(f"SELECT master_gtid_wait('{self.sql('SELECT @@gtid_binlog_pos')}')", port)

    def run(self, *more: str) -> str:
        to = ("--mysql-host=127.0.0.1", f"--mysql-port={self.ports[0]}", "--mysql-user=root")
        return self.job.runner.run("sysbench", "oltp_write_only", *to, f"--table-size={self.job.sizes['rows']}", *more)

    def load(self) -> None:
        self.sql("CREATE DATABASE sbtest")
        self.run("prepare")
        # These also bring the table and its index into the buffer.
        self.loaded = self.contents()
        self.sql("SELECT sum(k) FROM sbtest.sbtest1")
        self.catch_up()

    def sysbench(self, clients: int) -> Turn:
        before = self.status("Com_commit")
        turn = turns.of_sysbench(self.run(f"--threads={clients}", f"--time={self.job.sizes['seconds']}", "--percentile=99", "run"))
        expect("the server's number of commits", self.status("Com_commit") - before, turn["count"])
        self.catch_up()
        return turn

    def contents(self, port: int | None = None) -> list[int]:
        """The number of rows, and a sum over them."""
        return [int(word) for word in self.sql("SELECT count(*), sum(crc32(concat(id, k, c))) FROM sbtest.sbtest1", port).split()]

    def check(self) -> None:
        after = self.contents()
        expect("the number of rows", after[0], self.job.sizes["rows"])
        expect("the table", "unchanged" if after == self.loaded else "changed", "changed")
        expect("the number of commits that no replica acknowledged", self.status("Rpl_semi_sync_master_no_tx"), 0)
        for port in self.ports[1:]:
            expect("a replica's table", self.contents(port), after)


@contextmanager
def sqlite(job: Job, place: Path | str) -> Iterator[Callable[..., Any]]:
    """A database in a directory, or on the volume that a text names. Yields a way to call the methods of its `Client`."""
    if isinstance(place, Path):
        arguments: list[object] = [f"file:{quote(str(place))}/db"]
    else:
        extension = job.programs["quorate"].parent / "examples/libquorate_sqlite"
        arguments = [f"file:db?vfs=quorate&volume={quote(place, safe='/,')}", extension]
    # The modules beside the script must not hide Python's own.
    with job.runner.dialogue(PYTHON, "-I", sqlite_client.__file__, *arguments) as call:
        yield call
        call("finish")
