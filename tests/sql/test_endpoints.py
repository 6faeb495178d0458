"""The endpoints of `quorate serve`, between real servers and real clients."""

import os
import signal
import socket
import ssl
import struct
import subprocess
from contextlib import closing, suppress
from unittest import mock

import psycopg2
import pytest
from cluster import PASSWORD, ClusterCase
from common import LONG, MYSQL, OTHER_REMOTE, PATIENCE, POSTGRES_18, QUORATE, REMOTE, free_port, run, until
from test_servers import rust_driver

LOCAL = "127.0.0.1"


class Endpoints(ClusterCase):
    def begin(self, engine, *more, readers=0, is_new=False):
        self.enterContext(mock.patch.dict(os.environ, PGPASSWORD=PASSWORD, MYSQL_PWD=PASSWORD))
        self.path = self.volume() if is_new else self.served_volume(engine)
        self.server = self.serve(self.path, engine, "--reader-port", free_port(), "--readers", readers, *more)
        self.writer, self.reader = self.server.port(), self.server.port(reader=True)
        self.server.replicas(readers)

    def until_idle(self):
        self.server.status_when(lambda now: now["writer"]["connections"] + now["reader"]["connections"] == 0)

    def authority(self):
        run(QUORATE, "export", self.path, "serve-ca.crt", self.dir / "ca.crt")
        return self.dir / "ca.crt"

    def interrupt(self, command, is_running):
        """Presses Ctrl-C in a client while its query runs, and returns what the client prints."""
        with subprocess.Popen(list(map(str, command)), stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as client:
            try:
                until(is_running)
                client.send_signal(signal.SIGINT)
                return client.communicate(timeout=PATIENCE)[0]
            finally:
                client.kill()


def conninfo(port, settings="", host=LOCAL):
    return f"host={host} port={port} user=postgres {settings}"


def psql(info, sql="SELECT 1", status=0, program="psql"):
    return run(program, info, "-AXqtw", "-c", sql, status=status)


class Postgres(Endpoints):
    def connect(self, info):
        db = self.enterContext(closing(psycopg2.connect(info)))
        db.autocommit = True
        return db

    def ask(self, db, sql):
        with db.cursor() as cursor:
            cursor.execute(sql)
            return cursor.fetchone()[0]

    def check_cancel(self, info, program="psql"):
        # Two sessions watch, so that each of two replicas has one. psycopg2 may not know the last settings.
        self.until_idle()
        plain = info.split(" sslnegotiation")[0]
        with closing(psycopg2.connect(plain)) as a, closing(psycopg2.connect(plain)) as b:
            a.autocommit = b.autocommit = True
            sleepers = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
            command = [program, info, "-Xc", "SELECT pg_sleep(1000)"]
            said = self.interrupt(command, lambda: self.ask(a, sleepers) + self.ask(b, sleepers))
        self.assertIn("canceling statement due to user request", said, info)

    def test_tls_hosts_balance_and_cancel(self):
        self.isolate()
        self.begin("postgres", "--listen", "0.0.0.0", "--tls-name", REMOTE, "--socket-dir", self.sockets, readers=2)
        strict = f"sslmode=verify-full sslrootcert={self.authority()} channel_binding=require"
        facts = "SELECT ssl, inet_client_addr() = '127.0.0.1', pg_is_in_recovery() FROM pg_stat_ssl WHERE pid = pg_backend_pid()"
        for port, is_replica in (self.writer, "f"), (self.reader, "t"):
            self.assertEqual(psql(conninfo(port, "sslmode=disable"), facts), f"f||{is_replica}")
            self.assertEqual(psql(conninfo(port, host=self.sockets), facts), f"f||{is_replica}")
            self.assertEqual(psql(conninfo(port, strict), facts), f"t|t|{is_replica}")
            self.assertEqual(psql(conninfo(port, strict, REMOTE), facts), f"t|f|{is_replica}")
            self.assertIn("must use TLS", psql(conninfo(port, "sslmode=disable", REMOTE), status=2))
            self.assertIn("does not match host name", psql(conninfo(port, strict, OTHER_REMOTE), status=2))
            self.check_cancel(conninfo(port, "sslmode=disable"))
            self.check_cancel(conninfo(port, host=self.sockets))
            self.check_cancel(conninfo(port, strict, REMOTE))

        self.until_idle()
        sessions = [self.connect(conninfo(self.reader)) for _ in range(4)]
        ports = sorted(self.ask(db, "SHOW port") for db in sessions)
        self.assertTrue(ports[0] == ports[1] != ports[2] == ports[3], ports)
        large = "SELECT repeat('x', 20000000)"
        self.assertEqual(len(self.ask(sessions[0], large)), 20_000_000)

        # A standby takes over with the same certificate.
        before = self.certificate(self.writer)
        self.assertEqual(self.certificate(self.reader), before)
        self.serve(self.path)
        for key, port in ("socket", self.writer), ("reader_socket", self.reader):
            self.assertEqual(self.server.facts[key], f"{self.sockets}/.s.PGSQL.{port}")
            self.assertIn(f":{port} and {self.server.facts[key]}, ", run(QUORATE, "cluster", "status", self.path))
        self.kill(self.server)
        self.assertEqual(psql(conninfo(self.writer, host=self.sockets), facts), "f||f")
        self.assertEqual(psql(conninfo(self.writer, strict, REMOTE)), "1")
        self.assertEqual(self.certificate(self.writer), before)

    def certificate(self, port):
        context = ssl.create_default_context(cafile=self.dir / "ca.crt")
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        with socket.create_connection((LOCAL, port), PATIENCE) as client:
            client.sendall(struct.pack(">II", 8, 80877103))
            self.assertEqual(client.recv(1), b"S")
            with context.wrap_socket(client, server_hostname="localhost") as secure:
                return secure.getpeercert(binary_form=True)

    def test_limits_a_crash_and_the_users_certificate(self):
        chain, key = self.dir / "chain.pem", self.dir / "key.pem"
        subject = ["-subj", "/CN=localhost", "-addext", f"subjectAltName=IP:{LOCAL}"]
        run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", *subject, "-keyout", key, "-out", chain)
        self.begin("postgres", "--tls-cert", chain, "--tls-key", key, "--max-connections", 3)
        swapped = ["--tls-cert", key, "--tls-key", chain]
        self.assertIn("no certificate was found", run(QUORATE, "serve", self.path, *swapped, status=1))
        self.assertIn("use --listen", run(QUORATE, "serve", self.path, "--", "-c", "listen_addresses=*", status=2))
        strict = f"sslmode=verify-full sslrootcert={chain} channel_binding=require"
        self.assertEqual(psql(conninfo(self.reader, strict), "SELECT pg_is_in_recovery()"), "f")
        url = conninfo(self.writer, f"password='{PASSWORD}'")
        if LONG:
            self.assertEqual(rust_driver(mock.Mock(facts={"ready": url})), 3)
        else:
            psql(url, "CREATE TABLE driver AS SELECT generate_series(1, 3)")

        self.until_idle()
        sessions = [self.connect(conninfo(self.writer, strict)) for _ in range(3)]
        for port in self.writer, self.reader:
            for settings in "sslmode=disable", strict:
                self.assertIn("raise --max-connections", psql(conninfo(port, settings), status=2))

        # The server recovers from the death of a session. It would refuse a client inside of TLS meanwhile.
        os.kill(self.ask(sessions[0], "SELECT pg_backend_pid()"), signal.SIGKILL)
        self.until_idle()
        self.assertEqual(psql(conninfo(self.writer, strict), "SELECT count(*) FROM driver"), "3")

    def test_sleep_a_cancel_request_and_a_server_that_hangs(self):
        self.begin("postgres", "--sleep-after", "1s", "--hold-timeout", "1s")
        self.server.status_when(lambda now: now["server"] == "asleep")
        for port in self.writer, self.reader:
            with socket.create_connection((LOCAL, port), PATIENCE) as client:
                client.sendall(struct.pack(">IIII", 16, 80877102, 1, 2))
                self.assertEqual(client.recv(1), b"")
        self.assertEqual(self.server.status()["wakes"], 0)

        # The start may take longer than a connection is held.
        def is_awake():
            with suppress(psycopg2.OperationalError):
                return self.connect(conninfo(self.writer))

        run(QUORATE, "settings", self.path, "sleep-after=off")
        until(is_awake)
        pid = self.server.status()["server_pid"]
        os.kill(pid, signal.SIGSTOP)
        self.addCleanup(os.kill, pid, signal.SIGCONT)
        for info in conninfo(self.writer, "sslmode=require"), conninfo(self.reader, "sslmode=disable"):
            self.assertIn("no server accepted the connection within 1s", psql(info, status=2))

    @pytest.mark.long
    def test_direct_tls_and_long_cancel_keys(self):
        self.begin("postgres", "--bindir", POSTGRES_18, readers=1, is_new=True)
        for port in self.writer, self.reader:
            direct = "sslmode=require channel_binding=require sslnegotiation=direct max_protocol_version=3.2"
            self.check_cancel(conninfo(port, direct), POSTGRES_18 / "psql")


class Mysql(Endpoints):
    def check(self, engine, program, no_tls, verify, *more):
        self.isolate()
        self.begin(engine, "--listen", "0.0.0.0", "--tls-name", REMOTE, "--max-connections", 6, *more, readers=2)
        self.assertIn("use --listen", run(QUORATE, "serve", self.path, "--", "--bind-address=0.0.0.0", status=2))
        tls = [f"--ssl-ca={self.authority()}"]

        def client(port, host, *options, user="app"):
            return [program, "--no-defaults", "-BN", f"-h{host}", f"-P{port}", f"-u{user}", *options]

        account = f"CREATE USER app IDENTIFIED BY '{PASSWORD}'"
        run(*client(self.writer, LOCAL, *tls, user="root"), "-e", account)
        seen_as = REMOTE if engine == "mariadb" else "127.64.0.1"
        for port in self.writer, self.reader:
            remote = client(port, REMOTE, *tls, verify)
            until(lambda remote=remote: subprocess.run([*remote, "-e", "DO 1"], capture_output=True, check=False).returncode == 0)
            self.assertEqual(run(*remote, "-e", "SELECT user()"), f"app@{seen_as}")
            self.assertIn("must use TLS", run(*client(port, REMOTE, no_tls), "-e", "DO 1", status=1))
            self.assertIn("Access denied", run(*client(port, REMOTE, *tls, user="root"), "-e", "DO 1", status=1))

            # Ctrl-C sends KILL QUERY on a second connection.
            sleepers = "SELECT count(*) FROM information_schema.processlist WHERE state = 'User sleep'"
            command = [*remote, "-e", "SELECT 1 FROM (SELECT 1 UNION SELECT 2) t WHERE sleep(1000)"]
            said = self.interrupt(command, lambda remote=remote, sleepers=sleepers: run(*remote, "-e", sleepers) == "1")
            self.assertIn("Query execution was interrupted", said)

        if path := self.server.facts["socket"]:
            # Both the client and the endpoint run as root.
            self.server.sql("ALTER USER root@localhost IDENTIFIED VIA unix_socket")
            on_socket = [program, "--no-defaults", "-BN", f"--socket={path}", "-e", "SELECT current_user()"]
            self.assertIn("Access denied", run(*on_socket, "-uroot", status=1))
            self.assertEqual(run(*on_socket, "-uapp"), "app@%")

        # More logins are aborted than the server allows by default.
        for _ in range(120):
            with socket.create_connection((REMOTE, self.writer), PATIENCE) as aborted:
                aborted.recv(1)
        self.until_idle()
        self.assertEqual(run(*client(self.writer, REMOTE, *tls), "-e", "SELECT 1"), "1")

        self.until_idle()
        for host in [REMOTE] * 4 + [OTHER_REMOTE] * 2:
            self.enterContext(socket.create_connection((host, self.reader), PATIENCE)).recv(1)
        self.server.status_when(lambda now: sorted(replica["connections"] for replica in now["replicas"]) == [2, 4])
        self.assertIn("raise --max-connections", run(*client(self.writer, LOCAL, *tls), "-e", "DO 1", status=1))

    def test_mariadb(self):
        self.check("mariadb", "mariadb", "--skip-ssl", "--ssl-verify-server-cert", "--socket-dir", self.sockets)

    @pytest.mark.long
    def test_mysql(self):
        self.check("mysql", MYSQL / "mysql", "--ssl-mode=DISABLED", "--ssl-mode=VERIFY_IDENTITY")
