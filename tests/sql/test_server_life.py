"""How a server starts and ends: kills, heirs, signals, its programs, its account and its settings."""

import grp
import os
import pwd
import re
import signal
import subprocess
import time
from contextlib import closing, suppress
from pathlib import Path
from unittest import mock

import psycopg2
import pytest
from common import PATIENCE, QUORATE, free_port, run, until
from test_servers import SingleServerCase, mariadb, my, pg, psql

BINDIR = max(Path("/usr/lib/postgresql").glob("*/bin"))


def runs(pid):
    try:
        return "State:\tZ" not in Path(f"/proc/{pid}/status").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return False


def is_mounted(directory):
    return str(directory) in Path("/proc/self/mountinfo").read_text()


class Life(SingleServerCase):
    def spawn(self, *command):
        """Starts a program, and does not wait for it. The process gets `log`."""
        log = self.dir / f"{time.monotonic_ns()}.log"
        with log.open("w") as output:
            process = subprocess.Popen(list(map(str, command)), stdout=output, stderr=output)
        process.log = log.read_text
        self.addCleanup(process.wait, PATIENCE)
        self.addCleanup(process.terminate)
        return process

    @pytest.mark.long
    def test_a_kill_ends_the_sessions_of_postgres_and_an_heir_those_of_a_pause(self):
        volume = self.volume()
        server = self.serve("postgres", volume)
        port, home = server.facts["port"], Path(server.facts["data"]).parent.parent
        psql(server, "CREATE TABLE t(n int)")
        (self.dir / "insert").write_text("INSERT INTO t VALUES (1);\n")
        clients = self.spawn("pgbench", *pg(server), "-n", "-c8", f"-T{2 * PATIENCE}", "-f", self.dir / "insert", "postgres")
        until(lambda: int(psql(server, "SELECT count(*) FROM t")) > 100)
        sessions = psql(server, "SELECT pid FROM pg_stat_activity WHERE application_name = 'pgbench'").split()
        self.assertEqual(len(sessions), 8)
        self.kill(server)
        self.assertNotEqual(clients.wait(PATIENCE), 0)
        until(lambda: not any(map(runs, sessions)))

        server = self.start("postgres", volume, "--port", port)
        psql(server, "INSERT INTO t VALUES (2)")
        at = self.dir / "heir"
        at.mkdir()
        account = ["setpriv", "--reuid", "postgres", "--regid", "postgres", "--clear-groups"]
        command = [*account, BINDIR / "postgres", "-D", at / "postgres", "-p", port, "-k", ""]
        heir = self.spawn(QUORATE, "run", volume, "--silent-after", "3s", "--mount", at, "--", *command)
        until(lambda: "following" in heir.log())
        with closing(psycopg2.connect(server.facts["ready"])) as old:
            server.send_signal(signal.SIGSTOP)
            self.addCleanup(server.send_signal, signal.SIGCONT)
            until(lambda: "ready to accept" in heir.log() or heir.poll() is not None)
            self.assertRaises(psycopg2.Error, old.cursor().execute, "SELECT 1")
        server.send_signal(signal.SIGCONT)
        self.assertEqual(server.wait(PATIENCE), 1)
        self.assertEqual(psql(server, "INSERT INTO t VALUES (2); SELECT count(*) FROM t WHERE n = 2"), "2", heir.log())
        self.assertFalse(home.exists() or is_mounted(home))

    @pytest.mark.long
    def test_postgres_stops_while_it_recovers_from_a_crash(self):
        volume = self.volume()
        server = self.serve("postgres", volume)

        def is_paused_in_recovery():
            psql(server, "DROP TABLE IF EXISTS t; CREATE TABLE t AS SELECT generate_series(1, 300000)")
            seen = len(server.log())
            os.kill(int(psql(server, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'walwriter'")), signal.SIGKILL)
            until(lambda: "was interrupted" in server.log()[seen:])
            startup = int(re.search(r"\[(\d+)\].* was interrupted", server.log()[seen:])[1])
            with suppress(ProcessLookupError):
                os.kill(startup, signal.SIGSTOP)
                if "redo done" not in server.log()[seen:]:
                    return True
                os.kill(startup, signal.SIGCONT)
            until(lambda: "ready to accept" in server.log()[seen:])
            return False

        until(is_paused_in_recovery)
        server.terminate()
        self.assertEqual(server.wait(PATIENCE), 1)
        self.assertIn("was stopped during crash recovery", server.log())
        server = self.serve("postgres", volume)
        self.assertEqual(psql(server, "SELECT count(*) FROM t"), "300000")

        os.kill(server.facts["pid"], signal.SIGSTOP)
        server.terminate()
        until(lambda: "is still stopping" in server.log())
        os.kill(server.facts["pid"], signal.SIGCONT)
        self.assertEqual(server.wait(PATIENCE), 0, server.log())

    @pytest.mark.long
    def test_postgres_takes_its_own_settings_and_tells_of_those_that_it_cannot(self):
        volume = self.volume()
        server = self.serve("postgres", volume)
        status = Path(f"/proc/{server.facts['pid']}/status").read_text()
        groups = os.getgrouplist("postgres", pwd.getpwnam("postgres").pw_gid)
        self.assertIn(grp.getgrnam("ssl-cert").gr_gid, groups)
        self.assertCountEqual(map(int, re.search(r"Groups:(.*)", status)[1].split()), groups)
        self.assertNotIn("the server's configuration files set", server.log())

        psql(server, "ALTER SYSTEM SET full_page_writes = on; ALTER SYSTEM SET listen_addresses = '*'")
        with open(Path(server.facts["data"]) / "postgresql.conf", "a") as settings:
            settings.write("wal_recycle = on\n")
        with open(psql(server, "SHOW config_file"), "a") as settings:
            settings.write("work_mem = 9MB\n")
        server.send_signal(signal.SIGHUP)
        until(lambda: psql(server, "SHOW full_page_writes; SHOW wal_recycle; SHOW wal_init_zero").split() == ["on", "on", "off"])
        self.assertIn("work_mem will be lost", server.log())
        self.stop(server)

        server = self.serve("postgres", volume, "--", "-c", "wal_recycle=off", "-c", "max_prepared_transactions=3")
        shown = psql(server, "SHOW full_page_writes; SHOW wal_recycle; SHOW listen_addresses")
        self.assertEqual(shown.split(), ["on", "off", "127.0.0.1"])
        self.assertIn("the server's configuration files set listen_addresses", server.log())

        # Without the option a server cannot recover a prepared transaction.
        psql(server, "BEGIN; CREATE TABLE t(n int); PREPARE TRANSACTION 'p'")
        run(QUORATE, "snapshot", volume, "prepared")
        self.assertEqual(psql(self.serve("postgres", volume, "--at", "prepared"), "SELECT gid FROM pg_prepared_xacts"), "p")

    @pytest.mark.long
    def test_all_programs_come_from_one_directory(self):
        volume, calls = self.volume(), self.dir / "calls"
        calls.touch()
        calls.chmod(0o666)
        for directory in ["own", "newer"]:
            (self.dir / directory).mkdir()
            for program in ["initdb", "postgres", "psql"]:
                version = '[ "$1" = --version ] && exec echo "postgres (PostgreSQL) 99.1"\n' * (directory == "newer")
                script = self.dir / directory / program
                script.write_text(f'#!/bin/sh\n{version}echo {directory}/{program} >>{calls}\nexec {BINDIR}/{program} "$@"\n')
                script.chmod(0o755)

        def called(*more):
            calls.write_text("")
            self.stop(self.serve("postgres", volume, *more))
            return set(calls.read_text().split())

        self.assertEqual(called("--bindir", self.dir / "own"), {"own/initdb", "own/postgres", "own/psql"})
        with mock.patch.dict("os.environ", PATH=f"{self.dir}/newer:{self.dir}/own:{os.environ['PATH']}"):
            self.assertEqual(called(), {"own/postgres", "own/psql"})
        for directory, message in [("newer", "99.1"), ("volume", "has no postgres"), ("nowhere", "--bindir must be")]:
            refusal = run(QUORATE, "postgres", volume, "--port", free_port(), "--bindir", self.dir / directory, status=1)
            self.assertIn(message, refusal)

    @pytest.mark.long
    def test_a_copy_of_a_standby_does_not_follow_its_primary(self):
        primary = self.serve("postgres", self.volume())
        psql(primary, "CREATE TABLE t AS SELECT 42")
        volume, at = self.dir / "standby", self.dir / "files"
        run(QUORATE, "create", volume)
        at.mkdir()
        mount = self.start("mount", volume, at)
        run("pg_basebackup", *pg(primary), "-c", "fast", "-R", "-C", "-S", "slot", "-D", at / "postgres")
        self.stop(mount)
        standby = self.serve("postgres", volume)
        senders = "SELECT pid FROM pg_stat_replication"
        until(lambda: psql(primary, senders))
        run(QUORATE, "snapshot", volume, "before")
        run(QUORATE, "clone", volume, self.dir / "clone")
        psql(primary, "DROP TABLE t")
        until(lambda: psql(standby, "SELECT to_regclass('t')") == "")
        self.stop(standby)

        past, clone = self.serve("postgres", volume, "--at", "before"), self.serve("postgres", self.dir / "clone")
        for copy in [past, clone]:
            until(lambda copy=copy: "waiting for WAL" in copy.log())
            self.assertEqual(psql(copy, "TABLE t"), "42")
        self.assertEqual(psql(primary, senders), "")
        self.assertIn("replaces-origin=on", clone.log())
        self.stop(clone)
        run(QUORATE, "rm", self.dir / "clone", "postgres/quorate.copy")
        clone = self.serve("postgres", self.dir / "clone")
        until(lambda: psql(clone, "SELECT to_regclass('t')") == "")

    @pytest.mark.long
    def test_mariadb_stops_at_any_moment_and_its_past_has_its_options(self):
        volume = self.volume()
        options = ["--", "--log-bin=bin", "--lower-case-table-names=1"]

        def stop_at(line):
            command = self.spawn(QUORATE, "mariadb", volume, "--port", free_port(), "--password-file", self.password_file, *options)
            until(lambda: line in command.log() or command.poll() is not None)
            self.stop(command)

        stop_at("creating the files")
        for line in ["Starting MariaDB", "InnoDB: log sequence number", "Server socket created", "ready for connections"]:
            stop_at(line)

        server = self.serve("mariadb", volume, *options)
        mariadb(server, "CREATE DATABASE d; CREATE TABLE d.t(n int)")
        loop = "DELIMITER //\nBEGIN NOT ATOMIC LOOP INSERT INTO d.t VALUES (1); END LOOP; END //"
        for _ in range(3):
            self.spawn("mariadb", *my(server), "-e", loop)
        until(lambda: int(mariadb(server, "SELECT count(*) FROM d.t")) > 100)
        run(QUORATE, "snapshot", volume, "busy")
        server.send_signal(signal.SIGHUP)
        self.assertEqual(mariadb(server, "SELECT @@sync_binlog"), "1")
        self.stop(server)
        past = self.serve("mariadb", volume, "--at", "busy")
        self.assertEqual(mariadb(past, "SELECT @@log_bin; SELECT count(*) > 100 FROM D.T").split(), ["1", "1"])
        self.stop(past)
        self.assertIn("last ran with the options log-bin", self.serve("mariadb", volume).log())
