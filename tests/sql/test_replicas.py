"""The live replicas of `quorate serve`."""

import os
import shutil
import signal
import subprocess
import tempfile
import threading
import time
from contextlib import closing
from pathlib import Path
from unittest import mock

import pytest
from cluster import ClusterCase
from common import PATIENCE, POSTGRES_18, QUORATE, free_port, rounds, run, until


def ask(connection, text):
    with connection.cursor() as cursor:
        cursor.execute(text)
        return cursor.fetchone()[0]


def is_running(pid):
    try:
        return "State:\tZ" not in Path(f"/proc/{pid}/status").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return False


class ReplicaCase(ClusterCase):
    def cluster(self, engine="postgres", *more, readers=1, volume=None):
        volume = volume or self.served_volume(engine)
        # On a busy machine no replica is to be left out by chance.
        run(QUORATE, "settings", volume, "reader-lag=1h")
        return self.serve(volume, engine, "--reader-port", free_port(), "--readers", readers, *more)

    def change(self, serve, *settings):
        run(QUORATE, "settings", serve.volume, *settings)

    def successor(self, serve, old):
        """Waits until a later replica than `old` is the only one."""
        serve.status_when(lambda now: now["replicas"] and all(one["number"] > old["number"] for one in now["replicas"]))
        return serve.replicas(1)[0]

    def spoil(self, serve, old, statement, *login):
        """Runs a statement that must end the replica, perhaps before its answer. Returns the next replica."""
        client = [*serve.client(reader=True), *login]
        subprocess.run(client, input=statement, env=serve.environment, capture_output=True, text=True, timeout=PATIENCE, check=False)
        return self.successor(serve, old)

    def outside(self, owner):
        """A directory outside of the volume."""
        outside = Path(tempfile.mkdtemp(dir=self.dir))
        shutil.chown(outside, owner)
        return outside

    def trouble(self, serve, text):
        serve.status_when(lambda now: text in (now["replica_trouble"] or "") and not now["replicas"])

    def renew_under_load(self, serve, *scripts, kills=True):
        """Kills the replica, or has a reload renew it. Returns the next one.

        Meanwhile each script runs again and again in a session of its own, with a new number for `#`. None may fail. After
        the fork they take only five more turns, so that the replica catches up on a slow machine, too.
        """

        def feed(client, script):
            turns_left = 5
            for number in range(1, 10**9):
                client.stdin.write(f"{script.replace('#', str(number))}; SELECT 'done';\n")
                client.stdin.flush()
                turns_left -= is_forked.is_set()
                if client.stdout.readline() != "done\n" or not turns_left or stop.wait(0.2 * is_forked.is_set()):
                    return

        [old] = serve.replicas(1)
        stop, is_forked = threading.Event(), threading.Event()
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
        clients = [subprocess.Popen(serve.client(), env=serve.environment, **pipes) for _ in scripts]
        threads = [threading.Thread(target=feed, args=pair) for pair in zip(clients, scripts, strict=True)]
        for thread in threads:
            thread.start()
        try:
            if kills:
                os.kill(old["pid"], signal.SIGKILL)
            else:
                serve.send_signal(signal.SIGHUP)
            serve.status_when(lambda now: any(one["number"] > old["number"] and one["pid"] for one in now["replicas"]))
            is_forked.set()
            new = self.successor(serve, old)
        finally:
            stop.set()
            for thread in threads:
                thread.join(PATIENCE)
            errors = [client.communicate(timeout=PATIENCE)[1] for client in clients]
        self.assertEqual([client.returncode for client in clients], [0] * len(clients), errors)
        self.assertEqual(new["number"], old["number"] + 1, serve.log())
        return new

    def assert_same(self, serve, replica, query):
        """Waits until the replica has a last commit, and compares. No other replica may have taken its place."""
        mark = serve.sql("UPDATE mark SET n = n + 1; SELECT n FROM mark".replace("mark", self.mark))
        until(lambda: serve.replicas(1) and serve.sql(f"SELECT n FROM {self.mark}", reader=True) == mark)
        self.assertEqual(serve.sql(query, reader=True), serve.sql(query))
        self.assertIn(serve.sql(self.is_replica, reader=True), ["t", "1"])
        self.assertEqual(serve.replicas(1)[0]["number"], replica["number"], serve.log())


class Postgres(ReplicaCase):
    mark = "mark"
    is_replica = "SELECT pg_is_in_recovery()"

    def test_a_replica_that_starts_under_load_gets_exactly_the_writers_rows(self):
        self.check_rows()

    @pytest.mark.long
    def test_so_does_one_of_postgresql_18(self):
        self.check_rows("--bindir", POSTGRES_18, volume=self.volume())

    def check_rows(self, *more, volume=None):
        serve = self.cluster("postgres", *more, volume=volume)
        serve.sql("""
            CREATE EXTENSION amcheck; CREATE TABLE mark AS SELECT 0 AS n; CREATE UNLOGGED TABLE unlogged AS SELECT 1;
            CREATE TABLE t (id serial PRIMARY KEY, v text); CREATE INDEX ON t (v);
            SELECT pg_create_physical_replication_slot('of_the_user', true);
            ALTER SYSTEM SET max_connections = 20;""")
        insert = "INSERT INTO t (v) SELECT md5(random()::text) FROM generate_series(1, 20)"
        change = "UPDATE t SET v = md5(v) WHERE id % 50 = # % 50; DELETE FROM t WHERE id % 97 = # % 97; VACUUM t"
        schema = "CREATE TABLE new AS SELECT #; DROP TABLE IF EXISTS old; ALTER TABLE new RENAME TO old"
        rows = "SELECT count(*), md5(string_agg(t::text, '' ORDER BY id)) FROM t; TABLE old;"
        indexes = "SELECT bt_index_check('t_pkey', true), bt_index_check('t_v_idx', true)"
        with closing(serve.connect()) as unfinished:
            ask(unfinished, "BEGIN; INSERT INTO t VALUES (-1, 'never committed') RETURNING id")
            replica = self.renew_under_load(serve, insert, change, schema)
            self.assert_same(serve, replica, rows + indexes)
        self.assertIn("read-only transaction", serve.sql("DELETE FROM t", reader=True, status=3))
        self.assertIn("unlogged relations", serve.sql("TABLE unlogged", reader=True, status=3))
        slots = "SELECT slot_name FROM pg_replication_slots"
        self.assertEqual([serve.sql(slots), serve.sql(slots, reader=True)], ["of_the_user", ""])

        # A session on the replica outlives the writer's server, and sees the commits of the next one.
        with closing(serve.connect(reader=True)) as session:
            os.kill(serve.status()["server_pid"], signal.SIGKILL)
            serve.status_when(lambda now: now["crashes"] == 1 and now["server"] == "running")
            serve.sql("INSERT INTO t (v) VALUES ('after the crash')")
            until(lambda: ask(session, "SELECT count(*) FROM t WHERE v = 'after the crash'") == 1)
        self.stop(serve)

    @pytest.mark.long
    def test_a_replica_that_does_not_follow_is_left_out(self):
        serve = self.cluster()
        [replica] = serve.replicas(1)

        with closing(serve.connect(reader=True)) as session:
            ask(session, "SELECT pg_wal_replay_pause()")
            serve.sql("CREATE TABLE mark AS SELECT 0 AS n")
            self.change(serve, "reader-lag=1s")
            serve.status_when(lambda now: now["replicas"][0]["state"] == "lagging" and now["replicas"][0]["lag_seconds"] > 1)
            self.assertEqual(serve.sql(self.is_replica, reader=True), "f")
            self.change(serve, "reader-lag=1h")
            ask(session, "SELECT pg_wal_replay_resume()")
            serve.replicas(1)
            # It has all that was written, and cannot connect again. The writer's sessions go on.
            serve.status_when(lambda now: now["replicas"][0]["lag_seconds"] < 1)
            os.kill(serve.status()["server_pid"], signal.SIGSTOP)
            try:
                os.kill(ask(session, "SELECT pid FROM pg_stat_wal_receiver"), signal.SIGTERM)
                serve.status_when(lambda now: now["replicas"][0]["lag_seconds"] > 2)
            finally:
                os.kill(serve.status()["server_pid"], signal.SIGCONT)
        self.assert_same(serve, replica, "TABLE mark")

        # It follows, and takes no connection.
        os.kill(replica["pid"], signal.SIGSTOP)
        try:
            serve.status_when(lambda now: now["replicas"][0]["lag_seconds"] > 13)
        finally:
            os.kill(replica["pid"], signal.SIGCONT)
        serve.status_when(lambda now: now["replicas"][0]["lag_seconds"] < 1)

        self.assertIn('could not create file "promote"', serve.sql("SELECT pg_promote()", reader=True, status=3))
        self.assertEqual(serve.sql(self.is_replica, reader=True), "t")
        # A superuser can insist.
        self.spoil(serve, replica, "COPY (SELECT WHERE false) TO PROGRAM 'rm promote'; SELECT pg_promote(false)")
        self.assertEqual(serve.sql(self.is_replica, reader=True), "t")

    @pytest.mark.long
    def test_fifteen_replicas_share_the_connections(self):
        serve = self.cluster(readers=15)
        serve.replicas(15)
        serve.sql("CREATE TABLE mark AS SELECT 7 AS n")
        sessions = [self.enterContext(closing(serve.connect(reader=True))) for _ in range(30)]
        serve.status_when(lambda now: [one["connections"] for one in now["replicas"]] == [2] * 15)
        for session in sessions:
            until(lambda session=session: ask(session, "SELECT to_regclass('mark')"))
            self.assertEqual(ask(session, "SELECT n FROM mark WHERE pg_is_in_recovery()"), 7)
        self.stop(serve)

    @pytest.mark.long
    def test_replicas_are_renewed_and_scaled_around_a_long_session(self):
        serve = self.cluster(readers="1..2")
        [old] = serve.replicas(1)
        serve.sql("CREATE TABLE mark AS SELECT 0 AS n")
        self.assert_same(serve, old, "TABLE mark")
        with closing(serve.connect(reader=True)) as session:
            ask(session, "BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE mark")
            until(lambda: serve.sql("SELECT backend_xmin IS NOT NULL FROM pg_stat_replication") == "t")
            serve.sql("UPDATE mark SET n = 100; VACUUM (TRUNCATE false) mark")
            # It is renewed at half of the bound.
            own = serve.status()["replicas"][0]["own_bytes"]
            self.change(serve, f"reader-bytes={2 * (own >> 20) + 64}MiB")
            fill = "CREATE TABLE fill AS SELECT string_agg(gen_random_uuid()::text, '') FROM generate_series(1, 100000); DROP TABLE fill"
            while len(serve.status()["replicas"]) == 1:
                serve.sql(fill + "; SELECT pg_sleep(0.3)")
            self.change(serve, "reader-bytes=2GiB")
            serve.status_when(lambda now: [one["state"] for one in now["replicas"]] == ["draining", "serving"])
            self.assertEqual(serve.sql("TABLE mark", reader=True), "100")
            self.assertEqual(ask(session, "TABLE mark"), 1)
        self.successor(serve, old)

        self.enterContext(closing(serve.connect()))  # It keeps the server awake.
        self.change(serve, "reader-connections=1", "sleep-after=1s")
        with closing(serve.connect(reader=True)) as first, closing(serve.connect(reader=True)):
            serve.replicas(2)
            with closing(serve.connect(reader=True)) as third:
                self.assertNotEqual(ask(first, "SHOW port"), ask(third, "SHOW port"))
        serve.replicas(1)

    @pytest.mark.long
    def test_a_replica_stays_away_from_the_writers_files_and_peers(self):
        options = ["--archive_mode=always", "--archive_command=true", "--default_transaction_isolation=serializable"]
        serve = self.cluster("postgres", "--", *options)
        serve.replicas(1)
        self.assertEqual(serve.sql("SHOW archive_mode; SHOW transaction_isolation", reader=True), "off\nrepeatable read")

        serve.sql("ALTER SYSTEM SET synchronous_standby_names = '*'; SELECT pg_reload_conf()")
        self.trouble(serve, "would count as a synchronous replica")
        serve.sql("ALTER SYSTEM RESET synchronous_standby_names")
        serve.send_signal(signal.SIGHUP)
        serve.replicas(1)

        # The running replica must end before it writes there, and no new one may start.
        serve.sql(f"CREATE TABLESPACE far LOCATION '{self.outside('postgres')}'; CREATE TABLE t TABLESPACE far AS SELECT 7")
        self.trouble(serve, "points to files outside")
        self.assertIn("could not create symbolic link", serve.log())
        self.assertEqual(serve.sql("TABLE t", reader=True), "7")

    @pytest.mark.long
    def test_a_volume_with_a_key_has_replicas_and_a_kill_leaves_none_behind(self):
        key = self.dir / "key"
        run(QUORATE, "key", "new", key)
        self.enterContext(mock.patch.dict(os.environ, QUORATE_KEY_FILE=str(key)))
        serve = self.cluster(volume=self.volume(options=["--key", key]))
        serve.sql("CREATE TABLE mark AS SELECT 0 AS n")
        [replica] = serve.replicas(1)
        self.assert_same(serve, replica, "TABLE mark")
        home = Path(serve.sql("SHOW data_directory", reader=True)).parents[1]
        processes = [replica["pid"], *serve.sql("SELECT pid FROM pg_stat_activity", reader=True).split()]
        self.kill(serve)
        until(lambda: not any(map(is_running, processes)))

        serve = self.serve(serve.volume)
        self.assert_same(serve, serve.replicas(1)[0], "TABLE mark")
        self.assertFalse(home.exists())
        self.assertEqual(serve.sql("SELECT count(*) FROM pg_replication_slots"), "0")
        self.stop(serve)
        self.assertNotIn("scratch", run(QUORATE, "forks", serve.volume))

    @pytest.mark.long
    def test_replicas_come_back_after_a_rewind_and_after_sleep(self):
        serve = self.cluster()
        serve.sql("CREATE TABLE mark AS SELECT 0 AS n; CREATE TABLE t AS SELECT 1")
        run(QUORATE, "snapshot", serve.volume, "one")
        serve.sql("INSERT INTO t VALUES (2)")
        [replica] = serve.replicas(1)
        self.assert_same(serve, replica, "TABLE t")
        run(QUORATE, "backtrack", serve.volume, "--to", "one")
        self.assertEqual(serve.sql("TABLE t", reader=True), "1")
        self.assert_same(serve, serve.replicas(1)[0], "TABLE t")

        self.change(serve, "sleep-after=1s")
        serve.status_when(lambda now: now["server"] == "asleep" and not now["replicas"])
        self.change(serve, "sleep-after=off")
        self.assertEqual(serve.sql("TABLE t", reader=True), "1")
        self.assert_same(serve, serve.replicas(1)[0], "TABLE t")


class BinaryLog(ReplicaCase):
    mark = "d.mark"
    is_replica = "SELECT @@read_only"

    def check_rows(self, engine, *engines):
        """The rows have no keys, so a transaction that is applied twice shows as one that is lost does."""
        serve = self.cluster(engine, *(["--", "--symbolic-links"] if engine == "mariadb" else []))
        serve.replicas(1)
        serve.sql("CREATE DATABASE d; USE d; CREATE TABLE mark AS SELECT 0 AS n; CREATE TABLE old (n int)")
        for name in engines:
            serve.sql(f"CREATE TABLE d.{name} (n int) ENGINE = {name}")
        inserts = [f"INSERT INTO d.{name} VALUES (#)" for name in engines]
        schema = "USE d; CREATE TABLE new AS SELECT # AS n; INSERT INTO new SELECT n FROM old; DROP TABLE old; RENAME TABLE new TO old"
        rows = "".join(f"SELECT count(*), sum(n) FROM d.{name};" for name in [*engines, "old"])
        # Each kill doubles the pause before the next replica, up to a minute.
        for turn in rounds(1, 20):
            replica = self.renew_under_load(serve, *inserts, inserts[0], schema, kills=turn < 3)
            self.assert_same(serve, replica, rows)
        serve.sql("FLUSH BINARY LOGS")
        self.assert_same(serve, replica, rows)
        write = "SET SESSION TRANSACTION READ WRITE; DELETE FROM d.mark"
        self.assertIn("read-only", serve.sql(write, reader=True, status=1))
        self.assertIn(serve.sql("SELECT @@event_scheduler", reader=True), ["OFF", "DISABLED"])
        # An event runs on the writer alone. The replica hears of this one when its time is over.
        os.kill(replica["pid"], signal.SIGSTOP)
        try:
            serve.sql("CREATE EVENT d.once ON SCHEDULE AT NOW() + INTERVAL 2 SECOND DO INSERT INTO d.old VALUES (1)")
            until(lambda: serve.sql("SHOW EVENTS FROM d") == "")
            time.sleep(1.5)
        finally:
            os.kill(replica["pid"], signal.SIGCONT)
        serve.sql("CREATE EVENT d.daily ON SCHEDULE EVERY 1 DAY DO DO 1; DROP EVENT d.daily")
        self.assert_same(serve, replica, rows)

        self.spoil(serve, replica, "STOP REPLICA SQL_THREAD")
        os.kill(serve.status()["server_pid"], signal.SIGKILL)
        serve.status_when(lambda now: now["crashes"] == 1 and now["server"] == "running")
        serve.sql(inserts[0].replace("#", "7"))
        until(lambda: serve.sql(rows, reader=True) == serve.sql(rows))
        return serve, rows

    @pytest.mark.long
    def test_a_replica_of_mariadb_gets_exactly_the_writers_rows(self):
        serve, rows = self.check_rows("mariadb", "InnoDB", "MyISAM", "Aria")

        # The replica must end before it touches the writer's file, and no new one may start.
        serve.replicas(1)
        serve.sql(f"CREATE TABLE d.far (n int) DATA DIRECTORY = '{self.outside('mysql')}'; INSERT INTO d.far VALUES (7)")
        self.trouble(serve, "points to files outside")
        self.assertEqual(serve.sql("FLUSH TABLES; SELECT n FROM d.far; DROP TABLE d.far"), "7")
        serve.send_signal(signal.SIGHUP)

        # An administrator who is younger than the replica can insist on a write. That ends the replica.
        [replica] = serve.replicas(1)
        serve.sql("CREATE USER late@localhost IDENTIFIED BY 'secret'; GRANT ALL ON *.* TO late@localhost")
        self.assert_same(serve, replica, rows)
        late = ["-ulate", "-psecret"]
        self.assertIn("READ ONLY", run(*serve.client(reader=True), *late, input="DELETE FROM d.mark", status=1))
        replica = self.spoil(serve, replica, "SET SESSION TRANSACTION READ WRITE; DELETE FROM d.mark", *late)
        self.assert_same(serve, replica, rows)

        serve.sql("CREATE TABLE d.m (n int) ENGINE = MEMORY")
        os.kill(replica["pid"], signal.SIGKILL)
        self.trouble(serve, '"d.m" uses the MEMORY engine')

        # The files keep their binary log under any command, so no acknowledged commit stays merely prepared.
        wanted = serve.sql(f"INSERT INTO d.InnoDB VALUES (8); {rows}")
        self.kill(serve)
        port = self.start("mariadb", serve.volume, "--port", free_port()).facts["port"]
        self.assertEqual(run(*serve.client(), f"-P{port}", input=f"SELECT @@log_bin; {rows}", env=serve.environment), f"1\n{wanted}")

    @pytest.mark.long
    def test_a_replica_of_mysql_gets_exactly_the_writers_rows(self):
        serve, _ = self.check_rows("mysql", "InnoDB")
        [replica] = serve.replicas(1)
        serve.sql("CREATE TABLE d.m (n int) ENGINE = MyISAM")
        os.kill(replica["pid"], signal.SIGKILL)
        self.trouble(serve, '"d.m" uses the MyISAM engine')
