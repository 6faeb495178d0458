"""Starts `quorate serve` for tests, and talks to its servers."""

import json
import os
import select
import signal
import subprocess
import tempfile
from pathlib import Path

import psycopg2
from common import MYSQL, PATIENCE, QUORATE, Case, free_port, run, shared, until

PASSWORD = "a password for tests"


class Serve(subprocess.Popen):
    """One `quorate serve`. `facts` is the last line that it has printed: `role`, `port`, `reader_port`, `pid` and `data`."""

    def __init__(self, directory, volume, engine, command, **options):
        with tempfile.NamedTemporaryFile(dir=directory, delete=False) as log:
            super().__init__(list(map(str, command)), stdout=subprocess.PIPE, stderr=log, bufsize=0, **options)
        self.log, self.volume, self.engine, self.facts = Path(log.name).read_text, volume, engine, {}

    def next_role(self):
        """Waits until it serves or stands by, and returns `writer` or `standby`."""
        line = select.select([self.stdout], [], [], PATIENCE)[0] and self.stdout.readline()
        assert line, self.log()
        self.facts = json.loads(line)
        return self.facts["role"]

    def port(self, reader=False):
        return self.facts["reader_port" if reader else "port"]

    def connect(self, reader=False, **options):
        """A connection of psycopg2 that commits each statement."""
        options = {"host": "127.0.0.1", "user": "postgres", "password": PASSWORD, "connect_timeout": PATIENCE} | options
        connection = psycopg2.connect(port=self.port(reader), **options)
        connection.autocommit = True
        return connection

    def client(self, reader=False):
        """The command line of the engine's client. It needs `environment`."""
        if self.engine == "postgres":
            return ["psql", "-h127.0.0.1", f"-p{self.port(reader)}", "-Upostgres", "-AXqtw", "-vON_ERROR_STOP=1"]
        program = "mariadb" if self.engine == "mariadb" else str(MYSQL / "mysql")
        return [program, "--no-defaults", "-h127.0.0.1", f"-P{self.port(reader)}", "-uroot", "-BNn"]

    @property
    def environment(self):
        return os.environ | {"PGPASSWORD": PASSWORD, "MYSQL_PWD": PASSWORD}

    def sql(self, text, reader=False, status=0):
        """Runs statements as the superuser, and returns their rows."""
        return run(*self.client(reader), input=text, env=self.environment, status=status)

    def status(self):
        """The status of the `serve` that writes the volume, which may be another one."""
        return json.loads(run(QUORATE, "--json", "cluster", "status", self.volume))

    def status_when(self, condition):
        """Waits for a status for which `condition` holds, and returns it."""
        last = {}

        def holds():
            last["status"] = self.status()
            return condition(last["status"])

        until(holds, lambda: f"{last['status']}\n{self.log()}")
        return last["status"]

    def replicas(self, count):
        """Waits until there are exactly so many replicas, and all of them serve. Returns their status."""
        return self.status_when(lambda now: [one["state"] for one in now["replicas"]] == ["serving"] * count)["replicas"]

    def logged(self, text):
        until(lambda: text in self.log(), self.log)


class ClusterCase(Case):
    def setUp(self):
        super().setUp()
        self.ports = {}
        self.sockets = self.dir / "sockets"
        self.password_file = self.dir / "password.txt"
        self.password_file.write_text(PASSWORD + "\n")
        self.password_file.chmod(0o600)

    def served_volume(self, engine="postgres", parent=None):
        """A volume that has the server's files already, which take long to create."""

        def make(template):
            first = self.dir / "template"
            run(QUORATE, "create", first)
            self.stop(self.serve(first, engine))
            first.rename(template)

        volume = (parent or self.dir) / "volume"
        run("cp", "--archive", shared(engine, make), volume)
        return str(volume)

    def command(self, volume, engine="postgres", *more, password=True):
        """The command line. A volume keeps its port, so a second process stands by for the same address."""
        port = [] if "--port" in more else ["--port", self.ports.setdefault(str(volume), free_port())]
        login = ["--password-file", self.password_file] if password else []
        programs = ["--bindir", MYSQL] if engine == "mysql" and "--bindir" not in more else []
        return [QUORATE, "--json", "serve", volume, "--engine", engine, *port, *login, *programs, *more]

    def spawn(self, volume, engine, command, **options):
        process = Serve(self.dir, volume, engine, command, **options)
        self.addCleanup(self.end, process)
        return process

    def serve(self, volume, engine="postgres", *more, password=True, **options):
        """Starts `quorate serve`, and waits until it serves or stands by. `options` go to Popen."""
        process = self.spawn(volume, engine, self.command(volume, engine, *more, password=password), **options)
        process.next_role()
        return process

    @staticmethod
    def end(process):
        process.terminate()
        process.send_signal(signal.SIGCONT)  # A test may have left it paused.
        try:
            process.communicate(timeout=PATIENCE)
        finally:
            process.kill()
