"""A server knows what has happened to its files: a rewind, a copy, or the replacement of its volume."""

import json
import os
import shutil
import socket
import subprocess
from contextlib import closing
from pathlib import Path
from unittest import mock

import pytest
from cluster import PASSWORD, ClusterCase
from common import PATIENCE, QUORATE, free_port, run, until
from test_changes import settings, tool
from test_cluster import SMALL, conditions
from test_replicas import ask
from test_server_life import BINDIR

TIMELINE = "SELECT ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int"
SLOTS = "SELECT slot_name FROM pg_replication_slots WHERE NOT temporary"


def address(port):
    return f"host=127.0.0.1 port={port} dbname=postgres user=postgres password=''{PASSWORD}''"


def warnings(*arguments):
    return subprocess.run([QUORATE, *arguments], capture_output=True, text=True, timeout=PATIENCE, check=True).stderr


def written(serve):
    """The length of the volume's log."""
    return json.loads(run(QUORATE, "--json", "info", serve.volume))["vdl"]


class HistoryCase(ClusterCase):
    def other_volume(self, engine="postgres"):
        run(QUORATE, "create", self.dir / "other")
        return self.serve(str(self.dir / "other"), engine, *(SMALL if engine == "postgres" else ["--", "--server-id=77"]))

    def open_directory(self, name):
        (self.dir / name).mkdir()
        run("chown", "postgres", self.dir / name)
        return self.dir / name


class Rewinds(HistoryCase):
    def standby(self, serve, name, *more):
        files = self.dir / name
        run(*tool(serve, "pg_basebackup", "-R", "-N", "-cfast", "-D", files, *more), env=serve.environment)
        run("chown", "-R", "postgres", files)
        options = f"-p {free_port()} -k '' --cluster_name=far --wal_retrieve_retry_interval=200 --fsync=off"
        run(BINDIR / "pg_ctl", "-D", files, "-l", files / "log", "-t", PATIENCE, "-o", options, "start", user="postgres")
        self.addCleanup(run, BINDIR / "pg_ctl", "-D", files, "-mimmediate", "stop", user="postgres")
        return (files / "log").read_text

    def test_each_rewind_has_a_new_timeline_and_no_old_slot(self):
        volume = self.served_volume()
        serve = self.serve(volume, "postgres", *SMALL)
        serve.sql("CREATE TABLE t AS SELECT 7; CREATE UNLOGGED TABLE u (); SELECT pg_create_physical_replication_slot('old', true)")
        place = "SELECT current_setting('data_directory'), inet_server_port()"
        first = serve.sql(place)
        run(QUORATE, "snapshot", volume, "before")
        serve.sql("DROP TABLE t; SELECT pg_create_physical_replication_slot('new', true)")
        self.assertRegex(warnings("backtrack", volume, "--to", "before"), "(?s)unlogged tables.*slot:new, slot:old")
        self.assertEqual(serve.sql(f"TABLE t; {SLOTS}; {TIMELINE}"), "7\n2")
        self.stop(serve)
        self.assertIn("slot:new, slot:old", conditions(volume)["peers_stale"])

        run(QUORATE, "backtrack", volume, "--to", "before")
        serve = self.serve(volume)
        run(QUORATE, "cluster", "restart", volume)
        self.assertEqual(serve.sql(f"{SLOTS}; {TIMELINE}; {place}"), f"3\n{first}")
        run(QUORATE, "settings", volume, "stale-peers=")
        until(lambda: "peers_stale" not in conditions(volume))

    @pytest.mark.long
    def test_a_standby_stops_at_a_rewind_and_a_new_one_ends_the_condition(self):
        serve = self.serve(self.served_volume(), "postgres", *SMALL, "--wal_keep_size=100")
        log = self.standby(serve, "first")
        run(QUORATE, "snapshot", serve.volume, "before")
        serve.sql("CREATE TABLE t AS SELECT 7")
        until(lambda: serve.sql("SELECT replay_lsn = pg_current_wal_lsn() FROM pg_stat_replication") == "t")
        self.assertIn("standby:far", warnings("backtrack", serve.volume, "--to", "before"))
        until(lambda: "forked off" in log(), log)
        self.assertIn("standby:far", conditions(serve.volume)["peers_stale"])
        self.standby(serve, "second")
        until(lambda: "peers_stale" not in conditions(serve.volume))

    def check_binary_log(self, engine, options, follow):
        source = self.serve(self.served_volume(engine), engine, "--", "--log-bin=bin", *options)
        replica = self.other_volume(engine)
        run(QUORATE, "cluster", "restart", replica.volume, "--", "--server-id=77", *options)
        replica.sql(follow(source) + "; START REPLICA")
        source.sql("CREATE DATABASE d; CREATE TABLE d.t (n int); INSERT INTO d.t VALUES (1)")
        run(QUORATE, "snapshot", source.volume, "before")
        source.sql("INSERT INTO d.t VALUES (2); CREATE DATABASE last")
        until(lambda: "last" in replica.sql("SHOW DATABASES"), replica.log)
        replica.sql("STOP REPLICA")
        run(QUORATE, "backtrack", source.volume, "--to", "before")
        source.sql("".join(f"INSERT INTO d.t VALUES ({n});" for n in range(3, 9)))
        replica.sql("START REPLICA")
        until(lambda: "error 1236" in replica.sql("SHOW REPLICA STATUS"), replica.log)
        self.assertEqual(replica.sql("SELECT n FROM d.t"), "1\n2")

    @pytest.mark.long
    def test_a_replica_of_mariadb_stops_at_a_rewind(self):
        def follow(source):
            login = f"master_host='127.0.0.1', master_port={source.port()}, master_user='root', master_password='{PASSWORD}'"
            place = source.sql("SELECT @@gtid_binlog_pos")
            return f"SET GLOBAL gtid_slave_pos = '{place}'; CHANGE MASTER TO {login}, master_use_gtid=slave_pos"

        self.check_binary_log("mariadb", [], follow)

    @pytest.mark.long
    def test_a_replica_of_mysql_stops_at_a_rewind(self):
        def follow(source):
            login = f"source_host='127.0.0.1', source_port={source.port()}, source_user='root', source_password='{PASSWORD}'"
            place = source.sql("FLUSH BINARY LOGS; SELECT @@gtid_executed")
            return f"SET GLOBAL gtid_purged = '+{place}'; CHANGE REPLICATION SOURCE TO {login}, source_ssl=1, source_auto_position=1"

        self.check_binary_log("mysql", ["--gtid-mode=ON", "--enforce-gtid-consistency"], follow)

    @pytest.mark.long
    def test_a_subscription_is_left_alone_by_a_fork_and_ends_at_a_rewind(self):
        publisher = self.serve(self.served_volume(), "postgres", *SMALL, "--wal_level=logical")
        publisher.sql("CREATE TABLE t AS SELECT 7 n; CREATE PUBLICATION p FOR TABLE t")
        serve = self.other_volume()
        serve.sql(f"CREATE TABLE t (n int); CREATE SUBSCRIPTION s CONNECTION '{address(publisher.port())}' PUBLICATION p")
        until(lambda: serve.sql("SELECT srsubstate FROM pg_subscription_rel") == "r")
        run(QUORATE, "snapshot", serve.volume, "before")
        run(QUORATE, "fork", serve.volume, "trial")
        fork = self.serve(serve.volume, "postgres", "--fork", "trial", "--port", free_port())
        self.assertIn("could not connect", fork.sql("DROP SUBSCRIPTION s", status=3))
        self.assertIn("subscription:s", warnings("backtrack", serve.volume, "--to", "before"))
        self.assertEqual((serve.sql("SELECT subenabled FROM pg_subscription"), publisher.sql(SLOTS)), ("f", "s"))
        # The new slot shows when the peers have been reviewed.
        run(QUORATE, "settings", serve.volume, "stale-peers=slot:new,subscription:s")
        serve.sql("ALTER SUBSCRIPTION s ENABLE; SELECT pg_create_physical_replication_slot('new')")
        until(lambda: "slot:new" not in conditions(serve.volume)["peers_stale"])
        self.assertIn("subscription:s", conditions(serve.volume)["peers_stale"])

        # A successor may lack changes that the publisher has already sent to the original.
        clone = self.dir / "clone"
        run(QUORATE, "clone", serve.volume, clone)
        run(QUORATE, "settings", clone, "replaces-origin=on")
        self.assertEqual(self.serve(clone, "postgres", *SMALL).sql("SELECT subenabled FROM pg_subscription"), "f")
        self.assertIn("subscription:s", conditions(clone)["peers_stale"])

    @pytest.mark.long
    def test_data_outside_of_the_volume_is_a_condition_and_stops_what_would_miss_it(self):
        serve = self.serve(self.served_volume(), "postgres", *SMALL)
        volume = serve.volume
        serve.sql(f"CREATE TABLESPACE far LOCATION '{self.open_directory('far')}'; CREATE TABLE t TABLESPACE far AS SELECT 7")
        run(QUORATE, "snapshot", volume, "before")
        self.assertIn(str(self.dir / "far"), conditions(volume)["files_outside"])
        for command in (
            ["backtrack", volume, "--to", "before"],
            ["fork", volume, "trial"],
            ["clone", volume, self.dir / "clone"],
            ["backup", "run", volume, f"file://{self.dir}/bucket", "--once"],
            ["settings", volume, f"backup=file://{self.dir}/bucket"],
        ):
            self.assertIn("outside the volume", run(QUORATE, *command, status=1))
        bucket, restored = f"file://{self.dir}/bucket", self.dir / "restored"
        self.stop(serve)
        run(QUORATE, "settings", volume, "outside-files=ignore", f"backup={bucket}")
        run(QUORATE, "settings", volume, "outside-files=")
        serve = self.serve(volume)
        serve.logged("so a backup would leave a damaged database")
        until(lambda: "backup_stopped" in conditions(volume))
        # Otherwise the server could retry its own backup before it notices that there is none any more.
        serve.terminate()
        self.assertEqual(serve.wait(PATIENCE), 3, "nothing was backed up")
        run(QUORATE, "settings", volume, "outside-files=ignore", "backup=")
        serve = self.serve(volume)
        run(QUORATE, "backup", "run", volume, bucket, "--once")
        for command in "drill", "verify", "status":
            self.assertIn("is missing part", warnings("backup", command, volume))
        run(QUORATE, "settings", volume, "outside-files=")
        for named in bucket, volume:
            for command in "drill", "verify":
                self.assertIn("is missing part", run(QUORATE, "backup", command, named, status=1))
        self.assertIn("is missing part", run(QUORATE, "backup", "status", volume, status=1))
        run(QUORATE, "restore", bucket, restored, "--wait")
        run(QUORATE, "settings", restored, "replaces-origin=on")
        self.assertIn("could damage", run(*self.command(restored), status=1))

        serve.sql("ALTER TABLE t SET TABLESPACE pg_default; DROP TABLESPACE far")
        until(lambda: "files_outside" not in conditions(volume))
        run(QUORATE, "fork", volume, "trial")
        self.assertIn("outside the volume", run(QUORATE, "backtrack", volume, "--to", "before", status=1))

    def test_the_first_change_after_a_checkpoint_in_a_new_tablespace_outside_has_its_full_page(self):
        serve = self.serve(self.served_volume(), "postgres", *SMALL)
        place = serve.sql("SHOW data_directory") + "/near"
        run("mkdir", place, user="postgres")
        change = "CREATE TABLESPACE {0} LOCATION '{1}'; CREATE TABLE {0} TABLESPACE {0} AS SELECT 7 n; CHECKPOINT;"
        change += "EXPLAIN (ANALYZE, WAL) UPDATE {0} SET n = 8"
        self.assertNotIn("fpi=", serve.sql(change.format("near", place)))
        self.assertIn("fpi=1", serve.sql(change.format("far", self.open_directory("far"))))
        serve.sql("ALTER SYSTEM RESET ALL")
        self.assertEqual(serve.sql("SELECT count(*) FROM pg_file_settings WHERE name = 'full_page_writes' AND setting = 'off'"), "0")

    @pytest.mark.long
    def test_a_table_of_mysql_outside_is_not_forgotten_with_its_option(self):
        far, volume = self.open_directory("far"), self.served_volume("mysql")
        shutil.chown(far, "mysql")
        serve = self.serve(volume, "mysql", "--", f"--innodb-directories={far}")
        serve.sql(f"CREATE DATABASE d; CREATE TABLE d.t (n INT) DATA DIRECTORY '{far}'")
        self.assertEqual(serve.sql("SELECT @@innodb_doublewrite"), "ON")
        self.assertIn("data outside the volume", run(QUORATE, "cluster", "restart", volume, "--", status=1))
        run(QUORATE, "cluster", "restart", volume, "--no-rehearsal", "--")
        self.assertIn("keeping the option innodb-directories", serve.log())
        self.assertIn("outside the volume", run(QUORATE, "fork", volume, "trial", status=1))
        run(QUORATE, "settings", volume, "outside-files=ignore")
        run(QUORATE, "fork", volume, "trial")
        self.assertIn("must not share", run(*self.command(volume, "mysql", "--fork", "trial", "--port", free_port()), status=1))
        # The conditions include those of the fork, whose table stays outside.
        run(QUORATE, "fork", volume, "trial", "--remove")
        serve.sql("ALTER TABLE d.t TABLESPACE innodb_system")
        run(QUORATE, "cluster", "restart", volume, "--")
        until(lambda: "files_outside" not in conditions(volume))

    @pytest.mark.long
    def test_mariadb_has_a_table_outside_only_with_its_doublewrite_buffer(self):
        far, volume = self.open_directory("far"), self.served_volume("mariadb")
        shutil.chown(far, "mysql")
        create = f"CREATE OR REPLACE DATABASE d; CREATE TABLE d.t (n INT) DATA DIRECTORY '{far}';"
        create += "SELECT CONCAT(@@innodb_doublewrite) IN ('1', 'ON')"
        serve = self.serve(volume, "mariadb")
        self.assertEqual((serve.sql(create), os.listdir(far)), ("0", []))
        for options in ["--symbolic-links"], []:
            run(QUORATE, "cluster", "restart", volume, "--no-rehearsal", "--", *options)
            self.assertEqual((serve.sql(create), os.listdir(far / "d")), ("1", ["t.ibd"]))


class Copies(HistoryCase):
    def test_a_copy_reaches_only_itself_until_it_is_let_out(self):
        serve = self.serve(self.served_volume(), "postgres", *SMALL)
        data, port = serve.sql("SHOW data_directory; SHOW port").split()
        run("mkdir", f"{data}/space", user="postgres")
        serve.sql(f"CREATE EXTENSION dblink; CREATE TABLESPACE space LOCATION '{data}/space'; CREATE TABLE t (n int) TABLESPACE space")
        run(QUORATE, "fork", serve.volume, "trial")
        on_fork = [serve.volume, "postgres", "--fork", "trial", "--port", free_port()]
        other = self.enterContext(socket.create_server(str(self.dir / ".s.PGSQL.5432"), family=socket.AF_UNIX))
        os.chmod(other.getsockname(), 0o777)
        fork = self.serve(*on_fork)
        through_socket = f"SELECT dblink_connect('host={self.dir} port=5432 connect_timeout=5')"
        self.assertIn("Connection refused", fork.sql(through_socket, status=3))

        def insert(port):
            return f"SELECT dblink_exec('{address(port)}', 'INSERT INTO t VALUES (7)')"

        fork.sql(insert(port))
        self.assertIn("could not establish connection", fork.sql(insert(serve.port()), status=3))
        Path(data, "later").write_text("of production")
        for file in f"{data}/later", f"/proc/{serve.facts['pid']}/cwd/later":
            self.assertEqual(serve.sql(f"SELECT pg_read_file('{file}')"), "of production")
            self.assertIn("could not open", fork.sql(f"SELECT pg_read_file('{file}')", status=3))
        self.stop(serve)
        serve = self.serve(serve.volume)
        self.assertEqual((fork.sql("TABLE t"), serve.sql("TABLE t")), ("7", ""))
        self.stop(fork)

        fork = self.serve(*on_fork, "--allow-network")
        self.assertIn("is not isolated", fork.log())
        fork.sql(insert(serve.port()))
        self.assertEqual(serve.sql("TABLE t"), "7")

    @pytest.mark.long
    def test_a_fork_has_replicas_tokens_and_a_candidate(self):
        volume = self.served_volume()
        run(QUORATE, "fork", volume, "trial")
        on_fork = [volume, "postgres", "--fork", "trial", "--reader-port", free_port(), *SMALL]
        for serve in self.serve(*on_fork), self.serve(*on_fork):
            serve.sql("DROP USER IF EXISTS app; CREATE USER app IN ROLE quorate_token")
            serve.connect(user="app", dbname="postgres", password=run(QUORATE, "token", volume, "--fork", "trial", "--user", "app")).close()
            until(lambda serve=serve: serve.sql("SELECT pg_is_in_recovery()", reader=True) == "t", serve.log)
            self.kill(serve)

    @pytest.mark.long
    def test_a_successor_keeps_its_archive_and_a_restore_only_if_it_says_so(self):
        archive, bucket = self.open_directory("archive"), f"file://{self.dir}/bucket"
        volume = self.served_volume()
        serve = self.serve(volume, "postgres", *SMALL, "--archive_mode=on", f"--archive_command=mkdir {archive}/%f")
        serve.sql("SELECT pg_create_physical_replication_slot('far', true)")
        self.stop(serve)
        end = json.loads(run(QUORATE, "--json", "switch", volume, bucket))["switched"]
        promoted, restored = str(self.dir / "promoted"), str(self.dir / "restored")
        run(QUORATE, "restore", bucket, restored)
        run(QUORATE, "follow", promoted, "--from", bucket, "--once")
        run(QUORATE, "promote", promoted, "--end", end)

        def check_archive(serve):
            file = serve.sql("CREATE TABLE t (); SELECT pg_walfile_name(pg_switch_wal())")
            until((archive / file).exists, serve.log)
            self.assertEqual(serve.sql("SELECT failed_count FROM pg_stat_archiver; SHOW max_logical_replication_workers"), "0\n4")

        serve = self.serve(promoted)
        self.assertEqual(serve.sql(f"{SLOTS}; {TIMELINE}"), "far\n1")
        run(QUORATE, "cluster", "restart", promoted)
        check_archive(serve)
        self.stop(serve)

        serve = self.serve(restored)
        self.assertIn("replaces-origin=on", serve.log())
        self.assertNotIn("mkdir", serve.sql("SHOW archive_command"))
        self.stop(serve)
        run(QUORATE, "settings", restored, "replaces-origin=on")
        check_archive(self.serve(restored))
        self.assertIn("archive_command", settings(restored)["server_options"])


class TemporaryFiles(HistoryCase):
    def test_sorts_and_temporary_tables_take_no_history_and_leave_room_on_a_small_disk(self):
        small = self.disk("small", 100, "ext4")
        serve = self.serve(self.served_volume(), "postgres", *SMALL, env=os.environ | {"TMPDIR": str(small)})
        free, before = shutil.disk_usage(small).free, written(serve)
        rows = "SELECT n, repeat(md5(n::text), 30) AS text FROM generate_series(1, 60000) n"
        with closing(serve.connect()) as session:
            report = "SELECT count(*) FROM (TABLE t ORDER BY text OFFSET 0) sorted WHERE text = repeat(md5(n::text), 30)"
            self.assertEqual(ask(session, f"CREATE TEMPORARY TABLE t AS {rows}; {report}"), 60000)
            self.assertLess(shutil.disk_usage(small).free, free - (40 << 20))
        self.assertLess(written(serve) - before, 5 << 20)
        until(lambda: shutil.disk_usage(small).free > free - (1 << 20))

    def check_encrypted(self, engine, statement):
        run(QUORATE, "key", "new", self.dir / "key")
        self.enterContext(mock.patch.dict(os.environ, QUORATE_KEY_FILE=str(self.dir / "key")))
        serve = self.other_volume(engine)
        with subprocess.Popen(serve.client(), stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=serve.environment, text=True) as session:
            print(f"CREATE DATABASE d; {statement}; SELECT count(*) FROM t;", file=session.stdin, flush=True)
            self.assertEqual(session.stdout.readline(), "3000\n")
            [file] = run("find", f"/proc/{serve.pid}/fd", "-ignore_readdir_race", "-lname", "/tmp/#*").split()
            self.assertGreater(os.stat(file).st_size, 1 << 20)
            self.assertFalse(b"a secret" in Path(file).read_bytes())
        return serve

    @pytest.mark.long
    def test_those_of_postgres_are_encrypted(self):
        rows = "SELECT repeat('a secret', 100) FROM generate_series(1, 3000)"
        self.check_encrypted("postgres", f"SET temp_buffers = 100; CREATE TEMPORARY TABLE t AS {rows}")

    @pytest.mark.long
    def test_those_of_mariadb_are_encrypted(self):
        rows = "SELECT repeat('a secret', 100) s FROM seq_1_to_3000"
        serve = self.check_encrypted("mariadb", f"USE d; CREATE TEMPORARY TABLE t ENGINE=MyISAM AS {rows}; ALTER TABLE t ORDER BY s")
        self.assertIn("quorate.tmp", serve.sql(f"USE d; CREATE TABLE t AS {rows}; CREATE INDEX i ON t (s(700)); SELECT @@tmpdir"))
        self.assertNotRegex(run(QUORATE, "ls", serve.volume), r"ibtmp1|quorate\.tmp")
