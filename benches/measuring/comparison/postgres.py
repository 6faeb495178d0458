"""PostgreSQL with pgbench."""

from ..build import installed_postgres
from ..process import free_port, password_flag
from ..sides import OWN_MOUNTS, expect, wait_for
from ..turns import percentile
from .database import Server, as_user
from .side import Place

# Only the amount of WAL starts a checkpoint, because timers also see frozen time.
SETTINGS = ["--autovacuum=off", "--checkpoint_timeout=1d"]
PEER_SETTINGS = {
    # PostgreSQL's manual advises these for file systems with copy-on-write.
    "raid1c3": ["--wal_init_zero=off", "--wal_recycle=off"],
    "replicas": [
        *["--synchronous_standby_names=ANY 1 (*)", "--wal_receiver_create_temp_slot=on"],
        *["--wal_sender_timeout=0", "--wal_receiver_timeout=0"],
    ],
}


class Postgres(Server):
    def __init__(self, place: Place) -> None:
        super().__init__(place)
        self.programs = installed_postgres()
        if place.side.quorate:
            volume = place.create_volume(f"--page-size={self.job.sizes['page']}KiB")
            self.ports.append(free_port())
            self.serve(*OWN_MOUNTS, place.side.quorate, "postgres", volume, "--port", self.ports[0], password_flag(self.job.at), "--")
        else:
            self.start_peers()
        self.ask = place.stack.enter_context(self.job.runner.console(*self.client("psql"), "-XqAt", "-vON_ERROR_STOP=1"))
        self.version = f"PostgreSQL {self.ask('SHOW server_version;').split()[0]}"
        self.catch_up()
        self.prepare()

    def client(self, program: str, port: int | None = None) -> tuple[object, ...]:
        return ("env", "PGDATABASE=postgres", self.programs / program, "-h127.0.0.1", f"-p{port or self.ports[0]}", "-Upostgres")

    def sql(self, text: str, port: int | None = None) -> str:
        return self.job.runner.run(*self.client("psql", port), "-XAtc", text).strip()

    def serve(self, *command: object) -> None:
        sizes = (f"--shared_buffers={self.job.sizes['buffers']}MB", f"--max_wal_size={self.job.sizes['wal']}MB")
        whole = (*self.place.servers.enter, *command, *SETTINGS, *sizes)
        ping = self.client("pg_isready", self.ports[-1])
        self.place.stack.enter_context(self.job.runner.server(whole, ping, PATH=f"{self.programs}:/usr/bin:/bin"))

    def start_peers(self) -> None:
        name = self.place.side.name
        # quorate and btrfs notice wrong bytes. The replicas need checksums for that.
        has_checksums = name == "replicas"
        create = (self.programs / "initdb", "--auth=trust", "--encoding=UTF8", "--locale=C.UTF-8", "--no-sync", *["-k"] * has_checksums)
        for data in self.copies("checksums" if has_checksums else "plain", "postgres", lambda new: (*create, new)):
            follow = [f"--primary_conninfo=host=127.0.0.1 port={port} user=postgres" for port in self.ports[:1]]
            if follow:
                (data / "standby.signal").touch()
            self.ports.append(free_port())
            address = ("-h127.0.0.1", f"-p{self.ports[-1]}", "--unix_socket_directories=")
            self.serve(*as_user("postgres"), self.programs / "postgres", "-D", data, *address, *PEER_SETTINGS.get(name, []), *follow)

    def catch_up(self) -> None:
        """Waits until each standby is synchronous, and has replayed everything."""
        end = self.ask("SELECT pg_current_wal_flush_lsn();")
        ready = f"SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum' AND replay_lsn >= '{end}';"
        wait_for(self.job, "the replicas had caught up", lambda: int(self.ask(ready)) == len(self.ports) - 1)

    def load(self) -> None:
        self.job.runner.run(*self.client("pgbench"), "-iq", f"-s{self.job.sizes['scale']}")

    def prepare(self) -> None:
        self.load()
        self.sql("CREATE EXTENSION pg_prewarm; SELECT pg_prewarm(oid) FROM pg_class WHERE relname LIKE 'pgbench%'")
        self.catch_up()

    def driver(self, seconds: float) -> tuple[object, ...]:
        return (*self.client("pgbench"), "-n", f"-c{self.job.sizes['clients']}", f"-T{seconds:.0f}")

    def run_timed_clients(self, seconds: int) -> float:
        self.job.runner.run(*self.driver(seconds), "--log", f"--log-prefix={self.job.at / 'times'}")
        lines = [line for log in self.job.at.glob("times.*") for line in log.read_text().splitlines()]
        return percentile([int(line.split()[2]) for line in lines], 99) / 1e3

    def commits(self) -> int:
        return int(self.ask("SELECT pg_snapshot_xmax(pg_current_snapshot());"))

    def check(self) -> None:
        clients = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'pgbench';"
        wait_for(self.job, "the clients had left", lambda: self.ask(clients) == "0")
        self.catch_up()
        sums = ", ".join(f"(SELECT sum({name[0]}balance) FROM pgbench_{name})" for name in ["accounts", "tellers", "branches"])
        for port in self.ports:
            accounts = int(self.sql("SELECT count(*) FROM pgbench_accounts", port))
            expect("the number of accounts", accounts, self.job.sizes["scale"] * 100_000)
            count, *totals = self.sql(f"SELECT count(*), coalesce(sum(delta), 0), {sums} FROM pgbench_history", port).split("|")
            expect("the list of balances", totals[1:], totals[:1] * 3)
            # Each client may have been killed in a transaction.
            if abs(int(count) - self.transactions) > self.job.sizes.get("clients", 0):
                expect("the number of transactions", int(count), self.transactions)


class Loads(Postgres):
    """Each slice is one `pgbench -i`, however long it takes."""

    def prepare(self) -> None:
        """The slices make the rows."""

    def start_clients(self) -> None:
        """Each slice starts its own."""

    def run(self, seconds: float) -> int:
        self.load()
        return 1

    def after_slice(self) -> None:
        for port in self.ports:
            self.sql("CHECKPOINT", port)
            self.catch_up()
        self.place.sync()
