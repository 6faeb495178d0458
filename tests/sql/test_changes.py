"""Changes to a running cluster, and the tools and peers of its users."""

import json
import os
import shutil
import signal
import subprocess
from contextlib import closing
from pathlib import Path

import psycopg2
import pytest
from cluster import PASSWORD, ClusterCase
from common import PATIENCE, QUORATE, free_port, run, until
from test_cluster import SMALL, conditions
from test_replicas import ask
from test_server_life import BINDIR


def settings(volume):
    return json.loads(run(QUORATE, "--json", "settings", volume))


def tool(serve, program, *more, reader=False):
    return [program, "-h127.0.0.1", f"-p{serve.port(reader)}", "-Upostgres", *map(str, more)]


class Changes(ClusterCase):
    def test_options_and_tablespaces_outlast_a_fail_over_and_a_failed_change_is_undone(self):
        volume = self.served_volume()
        first, second = self.serve(volume, "postgres", *SMALL), self.serve(volume, "postgres", *SMALL)
        run(QUORATE, "cluster", "restart", volume, "--", "-c", "wal_level=logical", "--cluster_name=it's a name")
        place = first.sql("SHOW data_directory") + "/space"
        run("mkdir", place, user="postgres")
        first.sql(f"CREATE TABLESPACE space LOCATION '{place}'; CREATE TABLE t TABLESPACE space AS SELECT 7; CHECKPOINT")
        good = settings(volume)

        run(QUORATE, "settings", volume, "bindir=/nonexistent")
        self.assertIn("was undone", run(QUORATE, "cluster", "restart", volume, "--no-rehearsal", status=1))
        self.assertEqual(settings(volume), good)
        run(QUORATE, "settings", volume, "server-options=-c shared_buffers=x")
        self.kill(first)
        self.assertEqual(second.sql("SHOW wal_level; SHOW cluster_name; TABLE t"), "logical\nit's a name\n7")
        self.assertEqual(settings(volume), good)

        run(QUORATE, "cluster", "restart", volume, "--")
        self.assertEqual((second.sql("SHOW wal_level"), settings(volume)["server_options"]), ("replica", None))

    @pytest.mark.long
    def test_a_candidate_reports_what_would_stop_it(self):
        volume = self.served_volume()
        first = self.serve(volume, "postgres", *SMALL)
        file = Path(first.facts["data"]) / "postgresql.conf"
        good = file.read_text()
        file.write_text(good + "work_mem = much\n")
        self.serve(volume, "postgres", *SMALL)
        first.status_when(lambda now: now["fail_over_trouble"])
        until(lambda: "work_mem" in conditions(volume).get("fail_over_blocked", ""))
        file.write_text(good)
        first.status_when(lambda now: not now["fail_over_trouble"])

    def check_renewal(self, engine):
        chain, key = self.dir / "chain.pem", self.dir / "key.pem"

        def issue(name):
            curve = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"]
            run("openssl", "req", "-x509", *curve, "-nodes", "-subj", f"/CN={name}", "-keyout", key, "-out", chain)

        def shows(name, reader):
            protocol = "postgres" if engine == "postgres" else "mysql"
            return name in run("openssl", "s_client", "-starttls", protocol, "-connect", f"127.0.0.1:{serve.port(reader)}", input="")

        issue("first.example")
        more = ["--tls-cert", chain, "--tls-key", key, "--reader-port", free_port(), "--readers", 0]
        serve = self.serve(self.served_volume(engine), engine, *more)
        issue("second.example")
        serve.send_signal(signal.SIGHUP)
        until(lambda: shows("second.example", False) and shows("second.example", True), serve.log)
        key.write_text("half a key")
        serve.send_signal(signal.SIGHUP)
        serve.logged("the old certificate remains in use")
        self.assertEqual((serve.sql("SELECT 1", reader=True), serve.status()["server_pid"]), ("1", serve.facts["pid"]))

    def test_postgres_takes_a_renewed_certificate(self):
        self.check_renewal("postgres")

    @pytest.mark.long
    def test_mariadb_takes_a_renewed_certificate(self):
        self.check_renewal("mariadb")

    @pytest.mark.long
    def test_mysql_takes_a_renewed_certificate(self):
        self.check_renewal("mysql")

    @pytest.mark.long
    def test_a_consumer_and_an_archive_that_hang_leave_a_restart_clean(self):
        options = ["--wal_level=logical", "--wal_sender_timeout=0", "--archive_mode=on", "--archive_command=sleep 1000"]
        serve = self.serve(self.served_volume(), "postgres", *SMALL, *options)
        serve.sql("SELECT pg_create_logical_replication_slot('cdc', 'test_decoding')")
        consumer = subprocess.Popen(tool(serve, "pg_recvlogical", "-dpostgres", "-Scdc", "--start", "-f/dev/null"), env=serve.environment)
        self.addCleanup(self.kill, consumer)
        until(lambda: serve.sql("SELECT state FROM pg_stat_replication") == "streaming")
        consumer.send_signal(signal.SIGSTOP)
        # A recovery would empty this table.
        serve.sql("CREATE UNLOGGED TABLE t AS SELECT 7; SELECT pg_switch_wal()")
        run(QUORATE, "cluster", "restart", serve.volume)
        self.assertEqual(serve.sql("TABLE t"), "7")
        self.assertNotIn("was killed", serve.log())

    @pytest.mark.long
    def test_a_forgotten_slot_can_be_dropped_when_it_has_filled_the_disks(self):
        serve = self.serve(self.served_volume(parent=self.disk("disk", 1500, "ext4")), "postgres", *SMALL, "--wal_keep_size=0")
        serve.sql("SELECT pg_create_physical_replication_slot('forgotten', true); CREATE TABLE t (text text)")
        fill = "TRUNCATE t; INSERT INTO t SELECT repeat('x', 1000) FROM generate_series(1, 4000);"
        self.assertIn("could not extend", serve.sql(fill * 100, status=3))
        serve.sql(f"SELECT pg_drop_replication_slot('forgotten'); CHECKPOINT; {fill}")
        self.assertEqual(serve.status()["crashes"], 0)

    def test_a_subscriber_stays_awake(self):
        serve = self.serve(self.served_volume(), "postgres", "--sleep-after", "1s", *SMALL)
        source = f"'host=127.0.0.1 port={free_port()}' PUBLICATION p WITH (connect = false)"
        serve.sql(f"CREATE SUBSCRIPTION s CONNECTION {source}; ALTER SUBSCRIPTION s ENABLE")
        serve.logged("because it is a subscriber")
        self.assertEqual(serve.status()["server"], "running")
        serve.sql("ALTER SUBSCRIPTION s DISABLE")
        serve.status_when(lambda now: now["server"] == "asleep")

    @pytest.mark.long
    def test_readers_leave_the_writer_and_dumps_work_beside_replicas(self):
        serve = self.serve(self.served_volume(), "postgres", "--reader-port", free_port(), "--readers", 0, *SMALL)
        serve.sql("CREATE TABLE a AS SELECT 1; CREATE TABLE b AS SELECT 2")
        with closing(serve.connect(reader=True)) as idle, closing(serve.connect(reader=True)) as busy, closing(serve.connect()) as other:
            ask(busy, "BEGIN; SELECT 1")
            run(QUORATE, "settings", serve.volume, "readers=2", "sleep-after=2s", "reader-lag=1h")
            serve.logged("closed 1 idle session")
            run(QUORATE, "settings", serve.volume, "sleep-after=")
            self.assertRaises(psycopg2.Error, ask, idle, "SELECT pg_sleep(100)")
            self.assertEqual([ask(busy, "SELECT 1"), ask(other, "SELECT 1")], [1, 1])
        serve.replicas(2)
        run(*tool(serve, "pg_dump", "-Fd", "-j2", "-f", self.dir / "dump", reader=True), env=serve.environment)

    @pytest.mark.long
    def test_a_dump_of_all_databases_is_loaded_again_beside_a_replica(self):
        serve = self.serve(self.served_volume(), "postgres", "--reader-port", free_port(), *SMALL)
        serve.sql("CREATE TABLE t AS SELECT 7")
        serve.replicas(1)
        dump = run(*tool(serve, "pg_dumpall", "--clean", "--if-exists"), env=serve.environment)
        run(*tool(serve, "psql", "-X"), input=dump, env=serve.environment)
        self.assertEqual(serve.sql("TABLE t; CREATE TABLE later AS SELECT 1"), "7")
        asked = [*serve.client(reader=True), "-c", "SELECT pg_is_in_recovery() FROM later"]
        until(
            lambda: subprocess.run(asked, env=serve.environment, capture_output=True, timeout=PATIENCE, check=False).stdout == b"t\n",
            serve.log,
        )

    @pytest.mark.long
    def test_a_base_backup_follows_on_plain_files(self):
        serve = self.serve(self.served_volume(), "postgres", *SMALL)
        files, port = self.dir / "standby", free_port()
        run(*tool(serve, "pg_basebackup", "-R", "-C", "-Sfar", "-cfast", "-D", files), env=serve.environment)
        run("chown", "-R", "postgres", files)
        run(BINDIR / "pg_ctl", "-D", files, "-l", files / "log", "-t", PATIENCE, "-o", f"-p {port} -k ''", "start", user="postgres")
        self.addCleanup(run, BINDIR / "pg_ctl", "-D", files, "-mimmediate", "stop", user="postgres")
        serve.sql("CREATE TABLE t AS SELECT 7")
        until(lambda: run(*serve.client(), f"-p{port}", "-c", "SELECT to_regclass('t')", env=serve.environment) == "t")
        serve.logged("full_page_writes is now on")
        until(lambda: serve.sql("SHOW full_page_writes") == "on")
        self.assertNotIn("unix_socket_directories", serve.log())
        run(QUORATE, "cluster", "restart", serve.volume)
        self.assertEqual(serve.sql("SHOW full_page_writes"), "on")

    @pytest.mark.long
    def test_readers_of_mariadb_leave_the_writer_and_have_temporary_tables(self):
        serve = self.serve(self.served_volume("mariadb"), "mariadb", "--reader-port", free_port(), "--readers", 0)
        serve.sql(f"CREATE DATABASE d; CREATE TABLE d.t AS SELECT 7 n; GRANT ALL ON d.* TO app IDENTIFIED BY '{PASSWORD}'")
        app = [*serve.client(reader=True), "-uapp", "d"]
        with subprocess.Popen(app, stdin=subprocess.PIPE, env=serve.environment):
            until(lambda: "app" in serve.sql("SHOW PROCESSLIST"))
            run(QUORATE, "settings", serve.volume, "readers=1", "sleep-after=2s", "reader-lag=1h")
            serve.logged("closed 1 idle session")
        report = "CREATE TEMPORARY TABLE sums SELECT SUM(n) + @@read_only FROM t; SELECT * FROM sums"
        self.assertEqual(run(*app, input=report, env=serve.environment), "8")
        self.assertIn("read-only", run(*app, input="DELETE FROM t", env=serve.environment, status=1))

    @pytest.mark.long
    def test_the_authority_follows_a_move_and_a_replaced_disk(self):
        volume = self.served_volume()
        keys = Path(volume, "tls.keys").read_text()
        disks = [self.dir / name for name in "abc"]
        for disk in disks:
            disk.mkdir()
        moved = ",".join(map(str, disks))
        (disks[0] / "passwords.txt").touch()
        self.assertIn("is not empty", run(QUORATE, "move", volume, moved, status=1))
        (disks[0] / "passwords.txt").unlink()
        run(QUORATE, "move", volume, moved)
        shutil.rmtree(disks[0])
        os.mkdir(disks[0])
        run(QUORATE, "repair", moved)
        self.assertEqual([(disk / "tls.keys").read_text() for disk in disks], [keys] * 3)
        self.assertNotIn("certificate authority", self.serve(moved).log())
