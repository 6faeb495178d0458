"""Sites that run `quorate serve`. Writers give libpq all hosts, and each site has a reader at each of its two ports."""

import json
import shutil
import subprocess
from functools import partial
from pathlib import Path
from typing import Any

import psycopg2  # type: ignore[import-untyped]
from deployment import Deployment
from ledger import Breach, Lists
from machines import SECRET, URL, Machine, Process, Word

WRITER_PORT = 5432
READER_PORT = 5433
SLEEP_AFTER = 3
KEYS = range(2)
# Each list begins with a row at place 0.
CREATE = f"""CREATE TABLE IF NOT EXISTS list(key int, place int, number int, PRIMARY KEY (key, place));
    INSERT INTO list SELECT generate_series(0, {KEYS[-1]}), 0, 0 ON CONFLICT DO NOTHING RETURNING key"""
END = "(SELECT key, place, number FROM list WHERE key = {} ORDER BY place DESC LIMIT 1)"
ENDS = " UNION ALL ".join(map(END.format, KEYS))


class Session:
    """It connects again after each error."""

    def __init__(self, sites: Deployment, machines: list[Machine], port: int) -> None:
        self.name = f"{''.join(machine.name for machine in machines)}:{port}"
        self.hosts = {machine.address: machine.name for machine in machines}
        self.port = port
        self.log = sites.log
        self.connection: Any = None
        self.last_outcome = ""

    def connect(self) -> None:
        self.connection = psycopg2.connect(
            host=",".join(self.hosts),
            hostaddr=",".join(self.hosts),
            port=self.port,
            user="postgres",
            dbname="postgres",
            password=SECRET,
            gssencmode="disable",
            target_session_attrs="read-write" if self.port == WRITER_PORT else "any",
            # A site that sleeps holds the connection until it has a server.
            connect_timeout=2 if len(self.hosts) > 1 else 60,
            tcp_user_timeout=3000,
            keepalives_idle=1,
            keepalives_interval=1,
        )
        self.connection.autocommit = True

    def rows(self, statement: str) -> list[tuple[int, int, int]] | None:
        rows = None
        outcome = "done"
        try:
            if not self.connection:
                self.connect()
            with self.connection.cursor() as cursor:
                cursor.execute(statement)
                rows = list(cursor.fetchall())
        except (psycopg2.errors.DataCorrupted, psycopg2.errors.IndexCorrupted) as error:
            raise Breach(f"{self.name} finds damage: {error}") from error
        except psycopg2.Error as error:
            outcome = " ".join(str(error).split())
            self.close()
        if outcome != self.last_outcome:
            self.log.write(self.name, f"> {outcome}")
        self.last_outcome = outcome
        return rows

    def once(self, statement: str) -> list[tuple[int, int, int]] | None:
        rows = self.rows(statement)
        self.close()
        return rows

    def close(self) -> None:
        if self.connection:
            self.connection.close()
        self.connection = None


def copy_programs(to: Path) -> None:
    """The directory must not be named `bin`, or PostgreSQL looks for its libraries beside it."""
    installed = Path(subprocess.check_output(["pg_config", "--bindir"], text=True).strip())
    shutil.copytree(installed, to)


class Postgres(Deployment):
    def create(self) -> None:
        self.sessions: list[Session] = []
        (self.home / "password").touch(0o600)
        (self.home / "password").write_text(SECRET)
        for machine in self.machines:
            copy_programs(machine.programs)
        first = self.machines[0]
        if not (first.command("create") and first.command("settings", "engine=postgres")):
            raise Breach("the first site cannot be set up")
        first.processes = [self.serve(first, 0)]
        self.until("the lists are made", lambda: Session(self, [first], WRITER_PORT).once(CREATE) is not None)
        plain = [] if "key" in self.setup.features else ["backup-plain=on"]
        self.at_primary("settings", f"backup={URL}", "backup-sync=on", f"backup-lease={self.setup.lease}s", *plain)
        for machine in self.machines[1:]:
            self.boot(machine)
        for key in KEYS:
            self.sessions.append(Session(self, self.machines[key:] + self.machines[:key], WRITER_PORT))
            self.add_client(partial(self.append, self.sessions[-1], key))
        for machine in self.machines:
            for port in WRITER_PORT, READER_PORT:
                self.sessions.append(Session(self, [machine], port))
                self.add_client(partial(self.read, self.sessions[-1]))

    def spawn(self, machine: Machine, index: int) -> Process:
        return self.serve(machine, index, "--from", URL)

    def serve(self, machine: Machine, index: int, *more: Word) -> Process:
        features = self.setup.features
        words: list[Word] = [*machine.quorate, "serve", machine.volume, *more, "--listen", machine.address]
        words += ["--port", WRITER_PORT, "--reader-port", READER_PORT, "--password-file", self.home / "password"]
        words += ["--bindir", machine.programs]
        words += ["--sleep-after", f"{SLEEP_AFTER}s"] if "sleep" in features else []
        return Process(f"{machine.name}{index}", words, machine.variables(), self.log)

    def append(self, session: Session, key: int) -> None:
        call = self.ledger.begin()
        insert = f"INSERT INTO list SELECT key, place + 1, {call.number} FROM last"
        if rows := session.rows(f"WITH last AS {END.format(key)}, new AS ({insert}) TABLE last"):
            self.ledger.append(session.hosts[session.connection.info.host], call, {key: rows[0][1:]})

    def read(self, session: Session) -> None:
        call = self.ledger.begin()
        if rows := session.rows(ENDS):
            # The lease keeps a replaced primary from answering.
            least = call.acknowledged if session.port == WRITER_PORT else {}
            self.ledger.read(f"read {call.number} at {session.name}", {row[0]: row[1:] for row in rows}, least)

    def read_all(self) -> dict[str, Lists | None]:
        found: dict[str, Lists | None] = {}
        for session in Session(self, self.machines, WRITER_PORT), *(Session(self, [it], READER_PORT) for it in self.machines):
            rows = session.once("SELECT key, place, number FROM list WHERE place > 0 ORDER BY key, place")
            found[session.name] = None if rows is None else {key: [row[2] for row in rows if row[0] == key] for key in KEYS}
        return found

    def writers(self) -> list[str]:
        touch = "UPDATE list SET number = 0 WHERE place = 0 RETURNING *"
        return [machine.name for machine in self.machines if Session(self, [machine], WRITER_PORT).once(touch)]

    def write_much(self, machine: Machine) -> None:
        """Writes until that fails. Small commits would fit into the space that the volume has allocated ahead."""
        session = Session(self, [machine], WRITER_PORT)
        session.once("CREATE TABLE IF NOT EXISTS ballast(n int); SELECT 0, 0, 0")
        self.until("a write fails", lambda: not session.once("INSERT INTO ballast SELECT generate_series(1, 50000); SELECT 0, 0, 0"), pause=0)

    def disconnect(self) -> None:
        """The clients must be paused."""
        for session in self.sessions:
            session.close()

    def fall_asleep(self) -> None:
        """The clients must be paused."""

        def is_asleep(machine: Machine) -> bool:
            return machine.command("cluster status", "--json") and json.loads(machine.output)["server"] == "asleep"

        self.disconnect()
        self.until("all sites sleep", lambda: all(map(is_asleep, self.machines)), pause=SLEEP_AFTER)
