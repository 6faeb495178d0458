"""MariaDB with sysbench's write-only transactions."""

from ..build import MARIADBD
from ..process import PASSWORD, free_port, password_flag
from ..sides import OWN_MOUNTS, expect, wait_for
from ..turns import figure
from .database import Server, as_user
from .side import Place

# The time limits also see frozen time.
SETTINGS = ["--character-set-server=utf8mb4", "--innodb-lock-wait-timeout=3600", "--net-read-timeout=3600", "--net-write-timeout=3600"]
PRIMARY = [
    *["--log-bin=bin", "--sync-binlog=1", "--rpl-semi-sync-master-enabled"],
    *["--rpl-semi-sync-master-wait-point=AFTER_SYNC", "--rpl-semi-sync-master-timeout=3600000"],
]
REPLICA = ["--rpl-semi-sync-slave-enabled", "--innodb-flush-log-at-trx-commit=2", "--slave-net-timeout=3600"]


class Mariadb(Server):
    def __init__(self, place: Place, distribution: str = "special") -> None:
        super().__init__(place)
        self.distribution = distribution
        self.buffers = self.job.sizes["buffers"]
        self.redo = f"--innodb-log-file-size={self.job.sizes['redo']}M"
        self.password = PASSWORD if place.side.quorate else ""
        if place.side.quorate:
            self.start_on_volume()
        else:
            self.start_peers()
        self.ask = place.stack.enter_context(self.job.runner.console(*self.client(), "--unbuffered", "--skip-reconnect"))
        self.version = f"MariaDB {self.ask('SELECT version();').split('-')[0]}"
        expect("the size of the buffer pool", int(self.ask("SELECT @@innodb_buffer_pool_size;")), self.buffers * 2**20)
        wait_for(self.job, "the replicas had joined", lambda: self.status("Rpl_semi_sync_master_clients") == len(self.ports) - 1)
        self.sql("CREATE DATABASE sbtest")
        self.job.runner.run(*self.sysbench(), "prepare")
        # This also brings the table and its index into the buffers.
        self.loaded = self.contents()
        self.catch_up()
        # Otherwise the pages of the load count for the transactions of some sides, and not of others.
        for port in self.ports:
            self.flush_pages(port)

    def flush_pages(self, port: int) -> None:
        dirty = "SHOW GLOBAL STATUS LIKE 'Innodb_buffer_pool_pages_dirty'"
        self.sql("SET GLOBAL innodb_max_dirty_pages_pct = 0, GLOBAL innodb_io_capacity = 2000", port)
        wait_for(self.job, "the loaded pages were written", lambda: self.sql(dirty, port).split()[1] == "0")
        self.sql("SET GLOBAL innodb_max_dirty_pages_pct = DEFAULT, GLOBAL innodb_io_capacity = DEFAULT", port)

    def client(self, port: int | None = None) -> tuple[object, ...]:
        login = ("-uroot", f"--password={self.password}")
        return ("mariadb", "--no-defaults", "-h127.0.0.1", f"-P{port or self.ports[0]}", *login, "--skip-column-names")

    def sql(self, text: str, port: int | None = None) -> str:
        return self.job.runner.run(*self.client(port), "-e", text).strip()

    def status(self, name: str) -> int:
        return int(self.ask(f"SHOW GLOBAL STATUS LIKE '{name}';").split()[1])

    def serve(self, *command: object) -> None:
        whole = (*self.place.servers.enter, *command, *SETTINGS, self.redo, f"--innodb-buffer-pool-size={self.buffers}M")
        self.place.stack.enter_context(self.job.runner.server(whole, (*self.client(self.ports[-1]), "-e", "SELECT 1")))

    def start_on_volume(self) -> None:
        self.ports.append(free_port())
        options = [f"--port={self.ports[0]}", password_flag(self.job.at)]
        # Where memory is scarce, the volume's cache comes out of the server's buffers.
        if cache := self.job.sizes.get("cache"):
            options.append(f"--cache={cache}MiB")
            self.buffers -= cache
        self.serve(*OWN_MOUNTS, self.place.side.quorate, "mariadb", self.place.create_volume(), *options, "--")

    def start_peers(self) -> None:
        create = ("mariadb-install-db", "--no-defaults", "--auth-root-authentication-method=normal", "--skip-name-resolve", self.redo)
        for number, data in enumerate(self.copies("mariadb", "mysql", lambda new: (*create, "--skip-test-db", f"--datadir={new}"))):
            self.ports.append(free_port())
            address = ("--bind-address=127.0.0.1", f"--port={self.ports[-1]}", "--socket=socket")
            role = [f"--server-id={number + 1}", *(REPLICA if number else PRIMARY)] * (self.place.side.name == "replicas")
            self.serve(*as_user("mysql"), MARIADBD, "--no-defaults", f"--datadir={data}", *address, *role)
        for port in self.ports[1:]:
            self.sql(f"CHANGE MASTER TO master_host = '127.0.0.1', master_port = {self.ports[0]}, master_user = 'root'; START SLAVE", port)

    def catch_up(self) -> None:
        for port in self.ports[1:]:
            self.sql(f"SELECT master_gtid_wait('{self.ask('SELECT @@gtid_binlog_pos;')}')", port)

    def sysbench(self) -> tuple[object, ...]:
        to = ("--mysql-host=127.0.0.1", f"--mysql-port={self.ports[0]}", "--mysql-user=root", f"--mysql-password={self.password}")
        return ("sysbench", "oltp_write_only", *to, f"--table-size={self.job.sizes['rows']}", f"--rand-type={self.distribution}")

    def driver(self, seconds: float) -> tuple[object, ...]:
        return (*self.sysbench(), f"--threads={self.job.sizes['clients']}", f"--time={seconds:.0f}", "--percentile=99", "run")

    def run_timed_clients(self, seconds: int) -> float:
        return figure(r"99th percentile: +([\d.]+)", self.job.runner.run(*self.driver(seconds)))

    def commits(self) -> int:
        return self.status("Com_commit")

    def contents(self, port: int | None = None) -> str:
        """Checks the table against its index, and returns a sum over its rows."""
        sums = "count(*), sum(crc32(concat(id, k))) FROM sbtest.sbtest1"
        checksum, *in_table = self.sql(f"SELECT sum(crc32(concat(id, k, c))), {sums}", port).split()
        expect("the number of rows", int(in_table[0]), self.job.sizes["rows"])
        expect("the index", self.sql(f"SELECT {sums} FORCE INDEX (k_1)", port).split(), in_table)
        return checksum

    def check(self) -> None:
        clients = "SELECT count(*) FROM information_schema.processlist WHERE db = 'sbtest';"
        wait_for(self.job, "the clients had left", lambda: self.ask(clients) == "0")
        self.catch_up()
        after = self.contents()
        expect("the table", "unchanged" if after == self.loaded else "changed", "changed")
        expect("the number of commits that no replica acknowledged", self.status("Rpl_semi_sync_master_no_tx"), 0)
        for port in self.ports[1:]:
            expect("a replica's table", self.contents(port), after)
