"""A database moves into a volume, and up to a new major version."""

import json
import os
import shutil
import subprocess
import threading
from contextlib import closing, suppress
from pathlib import Path
from unittest import mock

import psycopg2
import pytest
from cluster import PASSWORD
from common import MYSQL, PATIENCE, POSTGRES_18, PROGRAMS, QUORATE, free_port, run, until
from test_changes import settings
from test_cluster import SMALL, conditions
from test_history import HistoryCase
from test_server_life import BINDIR

# An index that was built in another order than its collation has now, and a query that looks up each of its keys.
WORDS = "SELECT letter || n AS word FROM unnest('{a,B,c}'::text[]) letter, generate_series(1, 200) n"
UNSORTED = f"""CREATE TABLE w (s text COLLATE "en-x-icu"); INSERT INTO w {WORDS}; CREATE INDEX w_s ON w (s COLLATE "C");
    UPDATE pg_index SET indcollation = (SELECT oid::text::oidvector FROM pg_collation WHERE collname = 'en-x-icu')
    WHERE indrelid = 'w'::regclass"""
FOUND = f"SET enable_seqscan = off; SET jit = off; SELECT sum((SELECT count(*) FROM w WHERE s = word)) FROM ({WORDS}) words"


class ImportCase(HistoryCase):
    def old_postgres(self):
        """A server in Debian's layout, with its log and a tablespace elsewhere. Returns a session."""
        self.data, self.etc, log, space = map(self.open_directory, ["data", "etc", "log", "space"])
        self.port = free_port()
        run(BINDIR / "initdb", "-N", "-EUTF8", "-Ascram-sha-256", "--pwfile", self.readable_password(), "-X", log, self.data, user="postgres")
        for name in "postgresql.conf", "pg_hba.conf", "pg_ident.conf":
            (self.data / name).rename(self.etc / name)
        lines = f"data_directory = '{self.data}'\nhba_file = '{self.etc}/pg_hba.conf'\nport = {self.port}\ninclude_dir 'conf.d'\n"
        (self.etc / "postgresql.conf").write_text(lines)
        (self.open_directory("etc/conf.d") / "own.conf").write_text("work_mem = 7MB\napp.name = 'it''s'\n")
        self.control("start", "-o", f"-k '' -c max_connections=123 -c config_file={self.etc}/postgresql.conf")
        self.addCleanup(lambda: (self.data / "postmaster.pid").exists() and self.control("stop"))
        session = self.enterContext(closing(psycopg2.connect(host="127.0.0.1", port=self.port, user="postgres", password=PASSWORD)))
        session.autocommit = True
        session.cursor().execute(f"CREATE TABLESPACE space LOCATION '{space}'")
        session.cursor().execute("CREATE TABLE t TABLESPACE space AS SELECT 0 n; CREATE UNLOGGED TABLE u AS SELECT 7")
        return session

    def readable_password(self):
        (self.dir / "open.txt").write_text(PASSWORD)
        return self.dir / "open.txt"

    def control(self, *more):
        run(BINDIR / "pg_ctl", "-D", self.etc, "-l", self.dir / "log/text", "-t", PATIENCE, *more, user="postgres")

    def serve_import(self, volume):
        run("rm", "-r", self.data, self.etc, self.dir / "log", self.dir / "space")
        serve = self.serve(volume, password=False)
        self.assertEqual(serve.sql("SHOW work_mem; SHOW max_connections; SHOW app.name"), "7MB\n123\nit's")
        self.assertNotIn("now asks for passwords", serve.log())
        self.assertNotIn("files_outside", conditions(volume))
        return serve

    def follow(self, volume):
        command = [QUORATE, "cluster", "import", volume, f"postgresql://postgres@127.0.0.1:{self.port}"]
        importer = self.spawn(volume, "postgres", command, env=os.environ | {"PGPASSWORD": PASSWORD})
        importer.logged("Shut down the old server")
        return importer

    def old_mysql(self, engine, *options, log="data/bin"):
        """Creates the files of a server. Returns a function that starts it, its client, and the arguments of an import."""
        data, is_mariadb = self.dir / "data", engine == "mariadb"
        server = "/usr/sbin/mariadbd" if is_mariadb else MYSQL / "mysqld"
        (self.dir / "my.cnf").write_text("\n".join(["[mysqld]", *(option.removeprefix("--") for option in options), ""]))
        common = [f"--defaults-file={self.dir}/my.cnf", "--user=mysql", f"--datadir={data}"]
        run(*(["mariadb-install-db", *common] if is_mariadb else [server, *common, "--initialize-insecure"]))
        binary_log = f"--log-bin={self.dir / log}"

        def start():
            old = self.spawn("", engine, [server, *common, "--skip-networking", "--loose-mysqlx=0", "--socket=s", binary_log])
            old.logged("ready for connections")
            return old

        client = ["mariadb" if is_mariadb else MYSQL / "mysql", "--no-defaults", f"--socket={data}/s", "-e"]
        return start, client, [data] if is_mariadb else [data, "--bindir", MYSQL]


class Imports(ImportCase):
    def test_a_stopped_postgres(self):
        self.old_postgres()
        volume = self.volume()
        self.assertIn("its server is running", run(QUORATE, "cluster", "import", volume, self.etc, status=1))
        self.assertIn("specify a data directory", run(QUORATE, "cluster", "import", volume, self.dir, status=2))
        self.control("stop")
        run(QUORATE, "cluster", "import", volume, self.data)
        self.assertNotIn("server_down", conditions(volume))
        self.assertIn("already", run(QUORATE, "cluster", "import", volume, self.data, status=1))
        self.assertEqual(self.serve_import(volume).sql("TABLE t; TABLE u"), "0\n7")

    @pytest.mark.long
    def test_files_that_the_settings_include_come_along(self):
        self.old_postgres()
        self.control("stop")
        far = self.open_directory("log/far")
        (far / "1.conf").write_text("app.first = 1\napp.second = 1")
        (far / "2.conf").write_text("include 'nested'\ninclude_if_exists 'missing'")
        (far / "nested").write_text(f"app.second = 2\ndata_directory = '{self.data}'")
        (self.etc / "conf.d/more.conf").write_text(f"include_dir = '{far}' # why\ninclude '../plain'\n")
        (self.etc / "plain").write_text("app.third = 3")
        (far / "names").write_text("postgres")
        rules = self.etc / "pg_hba.conf"
        rules.write_text(f"host all @{far}/names all md5\n")
        volume = self.volume()
        self.assertIn("names, which is not imported", run(QUORATE, "cluster", "import", volume, self.data, status=1))
        rules.write_text("host all postgres all md5\n")
        run(QUORATE, "cluster", "import", volume, self.data)
        self.assertEqual(self.serve_import(volume).sql("SHOW app.first; SHOW app.second; SHOW app.third"), "1\n2\n3")

    @pytest.mark.long
    def test_an_idle_timeout_does_not_end_the_slot_of_an_import(self):
        cursor = self.old_postgres().cursor()
        cursor.execute("DROP TABLE u; ALTER ROLE postgres SET idle_session_timeout = 200")
        self.follow(self.volume())
        self.assertNotIn("idle-session timeout", (self.dir / "log/text").read_text())

    def test_an_import_proves_or_rebuilds_each_index_with_text(self):
        cursor = self.old_postgres().cursor()
        cursor.execute(f"""{UNSORTED}; CREATE TABLE v (s text, n int[], e int); INSERT INTO v VALUES ('a', '{{1}}', 1);
            CREATE FUNCTION helper(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN $1; END';
            CREATE FUNCTION unqualified(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN helper($1); END';
            CREATE INDEX sound ON v (s); CREATE INDEX numbers ON v USING gin (n); CREATE INDEX hashed ON v USING hash (s);
            CREATE INDEX computed ON v (unqualified(e))""")
        self.control("stop")
        volume = self.volume()
        run(QUORATE, "cluster", "import", volume, self.data)
        serve = self.serve_import(volume)
        rebuilt = "SELECT relname FROM pg_class WHERE relkind = 'i' AND oid >= 16384 AND relfilenode <> oid ORDER BY 1"
        self.assertEqual(serve.sql(f"{rebuilt}; {FOUND}").split(), ["computed", "hashed", "w_s", "600"], serve.log())
        self.assertNotIn("indexes_outdated", conditions(volume))
        run(QUORATE, "cluster", "restart", volume, "--no-rehearsal")
        self.assertEqual(serve.log().count("rebuilding indexes"), 1)

    def test_an_index_that_cannot_be_rebuilt_is_reported_and_not_used(self):
        serve = self.serve(self.served_volume(), "postgres", *SMALL)
        serve.sql(f"""{UNSORTED}; INSERT INTO w VALUES ('a1'), ('a1');
            UPDATE pg_index SET indisunique = true WHERE indrelid = 'w'::regclass;
            UPDATE pg_collation SET collversion = '1' WHERE collname = 'en-x-icu'""")
        serve.sql("\\connect template1\nALTER DATABASE postgres RENAME TO shop")
        self.enterContext(mock.patch.dict(os.environ, PGDATABASE="shop"))
        for _ in range(2):
            run(QUORATE, "cluster", "restart", serve.volume)
            self.assertRegex(conditions(serve.volume)["indexes_outdated"], "in shop: .*public.w_s: could not create unique index")
            self.assertEqual(serve.sql(FOUND), "602")
        self.stop(serve)
        self.assertIn("public.w_s", conditions(serve.volume)["indexes_outdated"])
        serve = self.serve(serve.volume, "postgres", *SMALL)
        serve.sql("DELETE FROM w WHERE s = 'a1'")
        run(QUORATE, "cluster", "restart", serve.volume)
        self.assertNotIn("indexes_outdated", conditions(serve.volume))
        self.assertEqual(serve.sql(f"SELECT indisvalid FROM pg_index WHERE indrelid = 'w'::regclass; {FOUND}"), "t\n599")

    @pytest.mark.long
    def test_a_running_postgres_loses_no_commit_and_keeps_nothing_of_a_killed_import(self):
        cursor, volume, acknowledged = self.old_postgres().cursor(), self.volume(), [0]
        # A primary ignores it, and the copy must, too.
        cursor.execute("ALTER SYSTEM SET recovery_target_time = '2020-01-01 00:00:00+00'")
        cursor.execute("SELECT pg_reload_conf(); DROP TABLE u")
        self.kill(self.follow(volume))
        until(lambda: cursor.execute("TABLE pg_replication_slots") or not cursor.rowcount)

        def write():
            with suppress(psycopg2.Error):
                while True:
                    cursor.execute("INSERT INTO t SELECT %s FROM pg_sleep(0.01)", [len(acknowledged)])
                    acknowledged.append(len(acknowledged))

        writer = threading.Thread(target=write, daemon=True)
        writer.start()
        importer = self.follow(volume)
        self.control("stop")
        writer.join(PATIENCE)
        self.assertEqual(importer.wait(PATIENCE), 0, importer.log())
        self.assertNotIn("FATAL", importer.log())
        count = f"SELECT count(*), pg_is_in_recovery() FROM t WHERE n <= {acknowledged[-1]}"
        self.assertEqual(self.serve_import(volume).sql(count), f"{len(acknowledged)}|f")

    @pytest.mark.long
    def test_a_crash_of_the_old_server_is_not_taken_for_its_end(self):
        session = self.old_postgres()
        session.cursor().execute("DROP TABLE u")
        importer = self.follow(self.volume())
        session.cursor().execute("CHECKPOINT")
        self.control("stop", "-mimmediate")
        self.assertEqual(importer.wait(120 + PATIENCE), 1)
        self.assertIn("commits may be missing", importer.log())
        self.assertIn("FATAL", importer.log())

    @pytest.mark.long
    def test_an_unlogged_table_that_is_created_late_is_refused(self):
        cursor = self.old_postgres().cursor()
        volume = self.volume()
        for stops_at_once in False, True:
            cursor.execute("DROP TABLE u")
            importer = self.follow(volume)
            cursor.execute("CREATE UNLOGGED TABLE u TABLESPACE space AS SELECT 7")
            if stops_at_once:
                self.control("stop")
            self.assertEqual(importer.wait(PATIENCE), 1, importer.log())
            self.assertIn("unlogged tables", importer.log())
        run(QUORATE, "cluster", "import", volume, self.data)
        self.assertEqual(self.serve_import(volume).sql("TABLE u"), "7")

    @pytest.mark.long
    def test_the_check_is_critical_from_a_live_import_until_a_server_runs(self):
        self.old_postgres().cursor().execute("DROP TABLE u")
        volume = self.volume()
        importer = self.follow(volume)
        self.assertNotIn("server_down", conditions(volume))
        self.control("stop")
        self.assertEqual(importer.wait(PATIENCE), 0, importer.log())
        run(QUORATE, "info", volume, "--check", status=2)
        self.assertIn("server_down", conditions(volume))
        self.stop(self.start("postgres", volume, "--port", free_port()))
        self.assertNotIn("server_down", conditions(volume))
        # That command does not stand in for a `serve` that has run.
        self.kill(self.serve_import(volume))
        self.start("postgres", volume, "--port", free_port())
        self.assertIn("server_down", conditions(volume))

    def check_stopped(self, engine):
        start, client, source = self.old_mysql(engine)
        old, volume = start(), self.volume()
        run(*client, "CREATE DATABASE d; CREATE TABLE d.t AS SELECT 7")
        self.stop(old)
        run(QUORATE, "settings", volume, "server-options=--lower-case-table-names=0")
        run(QUORATE, "cluster", "import", volume, *source)
        serve = self.serve(volume, engine, "--", "--log-bin=bin")
        self.assertEqual("binary log for 30 days" in serve.log(), engine == "mysql")
        self.assertEqual(serve.sql("SELECT *, @@lower_case_table_names FROM d.t").split(), ["7", "0"])
        serve.sql("PURGE BINARY LOGS TO 'bin.000002'")
        self.assertTrue((source[0] / "bin.000001").exists())

    def check_running(self, engine):
        of_version = "[mysqld-9.6]" if engine == "mysql" else "[mariadbd]"
        options = "--lower-case-table-names=1", "--innodb-page-size=8k", of_version, "--default-time-zone=+09:00"
        start, client, source = self.old_mysql(engine, *options)
        old, volume = start(), self.volume()
        run(*client, "CREATE DATABASE d; CREATE TABLE d.T AS SELECT 1 n; CREATE TABLE d.gone (n INT); CREATE TABLE d.a AS SELECT 7")

        def follow():
            importer = self.spawn(volume, engine, [QUORATE, "cluster", "import", volume, *source])
            importer.logged("Shut down the old server")
            return importer

        self.kill(follow())
        self.assertIn("was interrupted", run(*self.command(volume, engine), status=1))
        importer = follow()
        run(*client, "INSERT INTO d.t VALUES (2); DROP TABLE d.gone; RENAME TABLE d.a TO d.b")
        self.kill(old)
        importer.logged("has crashed")
        old = start()
        run(*client, "INSERT INTO d.t VALUES (4); CREATE TABLE d.last (n INT) ENGINE MyISAM; INSERT INTO d.last VALUES (8)")
        self.stop(old)
        self.assertEqual(importer.wait(PATIENCE), 0, importer.log())
        self.assertIn("server_down", conditions(volume))
        serve = self.serve(volume, engine)
        self.assertNotIn("server_down", conditions(volume))
        rows = serve.sql("SELECT SUM(n) FROM d.T; SELECT * FROM d.b, d.last; SHOW TABLES IN d")
        self.assertEqual(rows.split(), ["7", "7", "8", "b", "last", "t"])
        self.assertEqual(serve.sql("SELECT @@time_zone"), "+09:00")
        self.assertEqual(serve.sql("SELECT @@event_scheduler"), "OFF" if engine == "mariadb" else "ON")

    def check_data_elsewhere(self, engine, *options):
        far, volume = self.open_directory("far"), self.volume()
        for directory in far, self.open_directory("far/undo"):
            shutil.chown(directory, "mysql")
        start, client, source = self.old_mysql(engine, f"--innodb-undo-directory={far}/undo", *options)
        old = start()
        run(*client, f"CREATE DATABASE d; CREATE TABLE d.t (n INT) DATA DIRECTORY '{far}'")
        self.assertIn("innodb_undo_directory", run(QUORATE, "cluster", "import", volume, *source, status=1))
        self.stop(old)
        for undo in far.glob("undo/undo*"):
            undo.rename(source[0] / undo.name)
        run(QUORATE, "settings", volume, "server-options=--lower-case-table-names=0")
        self.assertRegex(run(QUORATE, "cluster", "import", volume, *source, status=1), r"d/t\.i.*outside the data directory")

    @pytest.mark.long
    def test_a_key_in_the_old_directory_moves_along(self):
        start, client, source = self.old_mysql("mariadb")
        (source[0] / "keys").write_text(f"1;{'ab' * 16}\n")
        with open(self.dir / "my.cnf", "a") as options:
            options.write(f"plugin-load-add=file_key_management\nfile-key-management-filename={source[0]}/keys\n")
        old = start()
        run(*client, "CREATE DATABASE d; CREATE TABLE d.t ENCRYPTED=YES SELECT 7")
        volume = self.volume()
        importer = self.spawn(volume, "mariadb", [QUORATE, "cluster", "import", volume, *source])
        importer.logged("Shut down the old server")
        self.stop(old)
        self.assertEqual(importer.wait(PATIENCE), 0, importer.log())
        shutil.rmtree(source[0])
        self.assertEqual(self.serve(volume, "mariadb").sql("SELECT * FROM d.t"), "7")

    @pytest.mark.long
    def test_a_key_elsewhere_moves_only_into_an_encrypted_volume(self):
        start, client, source = self.old_mysql("mariadb")
        keys = self.dir / "keys"
        keys.write_text(f"1;{'ab' * 16}\n")
        with open(self.dir / "my.cnf", "a") as options:
            options.write(f"plugin-load-add=file_key_management\nloose_file_key_management_filename={keys}\n")
        old = start()
        run(*client, "CREATE DATABASE d; CREATE TABLE d.t ENCRYPTED=YES SELECT 7")
        plain = self.volume(self.open_directory("plain"))
        self.assertIn("has the keys of encrypted tables", run(QUORATE, "cluster", "import", plain, *source, status=1))
        run(QUORATE, "settings", plain, "outside-files=ignore")
        run(QUORATE, "cluster", "import", plain, *source, "--dry-run")
        run(QUORATE, "key", "new", self.dir / "key")
        self.enterContext(mock.patch.dict(os.environ, QUORATE_KEY_FILE=str(self.dir / "key")))
        volume = self.volume()
        importer = self.spawn(volume, "mariadb", [QUORATE, "cluster", "import", volume, *source])
        importer.logged("Shut down the old server")
        self.stop(old)
        self.assertEqual(importer.wait(PATIENCE), 0, importer.log())
        keys.unlink()
        self.assertEqual(self.serve(volume, "mariadb").sql("SELECT * FROM d.t"), "7")

    @pytest.mark.long
    def test_a_copied_directory_gets_its_own_settings_and_not_those_of_its_last_start(self):
        self.old_postgres()
        self.control("stop")
        copy = self.dir / "copy"
        run("cp", "-a", self.data, copy)
        run("cp", "-a", self.etc / "pg_hba.conf", self.etc / "pg_ident.conf", copy)
        (copy / "postgresql.conf").write_text("work_mem = 9MB\n")
        self.assertIn(str(self.etc), (copy / "postmaster.opts").read_text())
        volume = self.volume()
        run(QUORATE, "cluster", "import", volume, copy)
        self.assertEqual(self.serve(volume, password=False).sql("SHOW work_mem"), "9MB")

    def check_logs_elsewhere(self, engine, connect, gtids, *options):
        far = self.open_directory("far")
        shutil.chown(far, "mysql")
        start, client, source = self.old_mysql(engine, f"--relay-log={far}/relay", *options, log="far/own.log")
        old = start()
        volume = self.volume()
        command = QUORATE, "cluster", "import", volume, *source
        run(*client, f"CREATE DATABASE d; FLUSH BINARY LOGS; CREATE TABLE d.t (n INT); {connect}")
        if engine == "mariadb":
            self.assertIn("RESET REPLICA ALL", run(*command, status=1))
            run(*client, "RESET REPLICA ALL")
        before = run(*client[:-1], "-BNe", f"SELECT {gtids}")
        last = run(*client[:-1], "-BNe", "SHOW BINARY LOGS").splitlines()[-1].split()[0]
        importer = self.spawn(volume, engine, command)
        importer.logged("Shut down the old server")
        self.stop(old)
        self.assertEqual(importer.wait(PATIENCE), 0, importer.log())
        shutil.rmtree(far)
        serve = self.serve(volume, engine)
        self.assertIn("CREATE TABLE d.t", serve.sql(f"SHOW BINLOG EVENTS IN '{last}'"))
        after = serve.sql(f"INSERT INTO d.t VALUES (1); SELECT {gtids}")
        (old_origin, old_number), (new_origin, new_number) = (text.rsplit("-", 1) for text in (before, after))
        self.assertTrue(new_origin == old_origin and int(new_number) > int(old_number), (before, after))
        return serve

    @pytest.mark.long
    def test_mariadb_continues_a_binary_log_from_elsewhere_and_a_relay_log_there_is_refused(self):
        self.check_logs_elsewhere("mariadb", "CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = 1", "@@gtid_binlog_pos")

    @pytest.mark.long
    def test_mysql_continues_a_binary_log_from_elsewhere_and_needs_no_old_relay_log(self):
        source = "SOURCE_HOST = '127.0.0.1', SOURCE_PORT = 1, SOURCE_USER = 'r', SOURCE_LOG_FILE = 'far.000007', SOURCE_LOG_POS = 777"
        connect = f"CHANGE REPLICATION SOURCE TO {source}; START REPLICA"
        serve = self.check_logs_elsewhere("mysql", connect, "@@gtid_executed", "--gtid-mode=ON", "--enforce-gtid-consistency=ON")
        self.assertRegex(serve.sql("STOP REPLICA; START REPLICA; SHOW REPLICA STATUS"), r"far.000007\t777\t.*\tConnecting\tYes\t")

    @pytest.mark.long
    def test_a_mariadb_with_data_elsewhere_is_refused(self):
        self.check_data_elsewhere("mariadb", "--innodb-undo-tablespaces=2")

    @pytest.mark.long
    def test_a_mysql_with_data_elsewhere_is_refused(self):
        self.check_data_elsewhere("mysql", f"--innodb-directories={self.dir}/far")

    @pytest.mark.long
    def test_a_stopped_mariadb(self):
        self.check_stopped("mariadb")

    @pytest.mark.long
    def test_a_mariadb_whose_option_files_cannot_be_read_is_refused(self):
        start, _, source = self.old_mysql("mariadb", "--lower-case-table-names=1")
        start()
        (self.dir / "my.cnf").unlink()
        rehearse = [QUORATE, "cluster", "import", self.volume(), *source, "--dry-run"]
        self.assertIn("option files cannot be read", run(*rehearse, status=1))
        run(QUORATE, "settings", rehearse[3], "server-options=--lower-case-table-names=1")
        self.assertIn("option files cannot be read", subprocess.run(rehearse, capture_output=True, text=True, check=True).stderr)

    @pytest.mark.long
    def test_a_stopped_mariadb_from_elsewhere_keeps_its_rule_for_capitals_in_table_names(self):
        start, client, source = self.old_mysql("mariadb", "--lower-case-table-names=1")
        old, volume = start(), self.volume()
        run(*client, "CREATE DATABASE Shop; CREATE TABLE Shop.Orders AS SELECT 7")
        self.stop(old)
        run(QUORATE, "settings", volume, "server-options=--max-connections=50")
        run(QUORATE, "cluster", "import", volume, *source)
        self.assertEqual(self.serve(volume, "mariadb").sql("SELECT * FROM Shop.Orders"), "7")
        # The option was removed after the installation.
        (self.dir / "my.cnf").write_text("")
        old, volume = start(), self.volume(self.open_directory("second"))
        run(*client, "CREATE TABLE shop.Orders AS SELECT 8")
        self.stop(old)
        run(QUORATE, "settings", volume, "server-options=--max-connections=50")
        run(QUORATE, "cluster", "import", volume, *source)
        self.assertEqual(self.serve(volume, "mariadb").sql("SELECT * FROM shop.orders; SELECT * FROM shop.Orders"), "7\n8")

    @pytest.mark.long
    def test_a_stopped_mariadb_is_not_imported_until_its_options_are_known(self):
        _, _, source = self.old_mysql("mariadb")
        volume = self.volume()
        rehearse = [QUORATE, "cluster", "import", volume, *source, "--dry-run"]
        for command in rehearse, rehearse[:-1]:
            self.assertIn("options are unknown", run(*command, status=1))
        run(QUORATE, "settings", volume, "server-options=--lower-case-table-names=0")
        run(*rehearse)

    @pytest.mark.long
    def test_a_stopped_mysql(self):
        self.check_stopped("mysql")

    @pytest.mark.long
    def test_a_running_mariadb_loses_no_commit_and_its_crash_is_not_its_end(self):
        self.check_running("mariadb")

    @pytest.mark.long
    def test_a_running_mysql_loses_no_commit_and_its_crash_is_not_its_end(self):
        self.check_running("mysql")


class Upgrades(HistoryCase):
    def upgrade(self, serve, *more):
        return [QUORATE, "--json", "cluster", "upgrade", serve.volume, "--bindir", POSTGRES_18, *more]

    def fill(self, serve):
        place = serve.sql("SHOW data_directory") + "/space"
        run("mkdir", place, user="postgres")
        serve.sql(f"CREATE TABLESPACE space LOCATION '{place}'; CREATE TABLE t TABLESPACE space AS SELECT 7")
        return serve.sql("SHOW server_version")[:2]

    def check(self, serve, version):
        self.assertEqual(serve.sql("SELECT left(current_setting('server_version'), 2); TABLE t"), f"{version}\n7")
        data = Path(serve.facts["data"])
        self.assertEqual(sorted(os.listdir(data.parent)), ["postgres", "serve-ca.crt", "serve-server"])
        self.assertEqual([name[:5] for name in os.listdir(data / "space")], [f"PG_{version}"])

    def test_one_without_a_newer_version_is_refused_and_the_locale_can_be_chosen(self):
        serve = self.serve(self.volume(), "postgres", "--locale", "de-x-icu", *SMALL)
        self.assertIn("no PostgreSQL newer than", run(QUORATE, "cluster", "upgrade", serve.volume, "--bindir", BINDIR, status=1))
        self.assertEqual((serve.sql("SELECT 'ä' < 'B'"), serve.status()["server_pid"]), ("t", serve.facts["pid"]))

    @pytest.mark.long
    def test_one_that_fails_is_undone_and_one_that_works_can_be_rewound(self):
        serve = self.serve(self.served_volume(), "postgres", "--reader-port", free_port(), *SMALL, "--cluster_name=it's \"$a\" name")
        old, before = self.fill(serve), settings(serve.volume)
        serve.sql("ALTER SYSTEM SET work_mem = '7MB'; SELECT pg_create_physical_replication_slot('far')")
        # The last one fails only when the new server starts for good.
        for cause, remedy, message in [
            ("CREATE TABLE blocks (f regproc)", "DROP TABLE blocks", "public.blocks.f"),
            ("ALTER SYSTEM SET vacuum_defer_cleanup_age = 1", "ALTER SYSTEM RESET vacuum_defer_cleanup_age", "vacuum_defer_cleanup_age"),
            (None, "", "nonsense"),
        ]:
            if cause:
                serve.sql(cause)
            else:
                run(QUORATE, "settings", serve.volume, "server-options=--nonsense=1")
            server = serve.status()["server_pid"]
            self.assertIn(message, run(*self.upgrade(serve), status=1))
            self.assertEqual(serve.status()["server_pid"], server)
            self.assertIn(message, run(*self.upgrade(serve, "--no-rehearsal"), status=1))
            self.check(serve, old)
            self.assertEqual((settings(serve.volume), serve.sql(remedy)), (before, ""))

        serve.sql("CREATE DATABASE german TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE de COLLATION_VERSION '1'")
        # The order of these characters differs between versions of ICU.
        serve.sql('CREATE TABLE tags (name text COLLATE "en-x-icu" PRIMARY KEY); INSERT INTO tags SELECT chr(generate_series(129000, 130000))')
        serve.sql("\\connect german\nCREATE TABLE words (word text PRIMARY KEY) PARTITION BY RANGE (word)")
        serve.sql("\\connect german\nCREATE TABLE part PARTITION OF words FOR VALUES FROM ('a') TO ('B'); INSERT INTO words VALUES ('ä')")
        serve.replicas(1)
        with closing(serve.connect(reader=True)) as reader:
            done = subprocess.run(self.upgrade(serve), capture_output=True, text=True, timeout=PATIENCE, check=False)
            self.assertIn("rebuilding indexes in german", serve.log())
            self.assertNotIn("cannot rebuild", done.stderr)
            self.assertRaises(psycopg2.Error, reader.cursor().execute, "SELECT 1")
        snapshot = json.loads(done.stdout)["snapshot"]
        self.check(serve, "18")
        self.assertEqual(serve.sql("SHOW work_mem; DELETE FROM t"), "7MB")
        found = "SELECT sum((SELECT count(*) FROM tags WHERE name = chr(n))) FROM generate_series(129000, 130000) n"
        self.assertEqual(serve.sql(f"SET enable_seqscan = off; {found}"), "1001")
        self.assertIn("slot:far", conditions(serve.volume)["peers_stale"])
        until(lambda: serve.sql("SELECT pg_is_in_recovery(), version()", reader=True).startswith("t|PostgreSQL 18"), serve.log)
        run(QUORATE, "backtrack", serve.volume, "--to", snapshot)
        self.check(serve, old)

    @pytest.mark.long
    def test_one_that_would_hide_rows_of_a_partition_or_skip_those_of_a_subscription_is_refused(self):
        serve = self.serve(self.served_volume(), "postgres", *SMALL, "--wal_level=logical")
        # Newer versions of ICU know some of these characters as symbols, which they sort before letters.
        characters = "generate_series(129000, 130000) n"
        serve.sql(f"""CREATE TABLE tags (name text) PARTITION BY RANGE (name COLLATE "en-x-icu");
            CREATE TABLE low PARTITION OF tags FOR VALUES FROM (MINVALUE) TO ('a');
            CREATE TABLE rest PARTITION OF tags DEFAULT PARTITION BY HASH (name);
            CREATE TABLE high PARTITION OF rest FOR VALUES WITH (MODULUS 1, REMAINDER 0);
            INSERT INTO tags SELECT chr(n) FROM {characters};
            CREATE SUBSCRIPTION feed CONNECTION '' PUBLICATION p WITH (connect = false, slot_name = NONE);
            SELECT pg_replication_origin_create('other');
            SELECT pg_create_logical_replication_slot('cdc', 'pgoutput')""")
        error = run(*self.upgrade(serve), status=1)
        for fault in "subscription feed would lose", "origin other", "slot cdc", "high: ", "belong to another partition":
            self.assertIn(fault, error)
        self.assertNotIn("low: ", error)
        self.assertEqual(serve.status()["server_pid"], serve.facts["pid"])
        run(*self.upgrade(serve, "--no-rehearsal"))
        self.assertIn("public.high: ", conditions(serve.volume)["indexes_outdated"])
        serve.sql("WITH moved AS (DELETE FROM high RETURNING *) INSERT INTO tags TABLE moved")
        run(QUORATE, "cluster", "restart", serve.volume)
        self.assertNotIn("indexes_outdated", conditions(serve.volume))
        found = f'SELECT sum((SELECT count(*) FROM tags WHERE name = chr(n) COLLATE "en-x-icu")) FROM {characters}'
        self.assertEqual(serve.sql(found), "1001")

    @pytest.mark.long
    def test_one_that_would_outdate_generated_values_is_refused_and_no_function_runs_as_the_superuser(self):
        serve = self.serve(self.served_volume(), "postgres", *SMALL)
        # PostgreSQL 18 has another German stemmer.
        serve.sql("""CREATE ROLE app; GRANT CREATE ON SCHEMA public TO app; SET ROLE app;
            CREATE FUNCTION unprivileged(text) RETURNS text IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
                IF current_user <> 'app' THEN RAISE 'runs as %', current_user; END IF; RETURN $1; END $$;
            CREATE TABLE names (name text, words tsvector GENERATED ALWAYS AS (to_tsvector('german', name)) STORED);
            CREATE TABLE sound (name text, padded char(9) GENERATED ALWAYS AS (lower(unprivileged(name))) STORED)
                PARTITION BY LIST (unprivileged(name));
            CREATE TABLE part PARTITION OF sound FOR VALUES IN ('Haus');
            INSERT INTO names VALUES ('Mueller'), ('Haus'), (NULL); INSERT INTO sound VALUES ('Haus');
            ALTER TABLE names ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY""")
        error = run(*self.upgrade(serve), status=1)
        self.assertRegex(error, "public.names: 1 of its rows .* generated column words")
        self.assertNotIn("public.part", error)
        run(*self.upgrade(serve, "--no-rehearsal"))
        self.assertIn("public.names: ", conditions(serve.volume)["indexes_outdated"])
        serve.sql("UPDATE names SET name = name")
        run(QUORATE, "cluster", "restart", serve.volume)
        self.assertNotIn("indexes_outdated", conditions(serve.volume))
        left = "SELECT count(*) FROM pg_matviews; SELECT relforcerowsecurity FROM pg_class WHERE relname = 'names'"
        self.assertEqual(serve.sql(f"SELECT name FROM names WHERE words @@ plainto_tsquery('german', 'Mueller'); {left}"), "Mueller\n0\nt")

    @pytest.mark.long
    def test_a_slot_with_changes_that_nobody_fetches_is_found_before_the_server_stops(self):
        serve = self.serve(self.volume(), "postgres", "--bindir", PROGRAMS / "postgresql17/bin", *SMALL, "--wal_level=logical")
        serve.sql("SELECT pg_create_logical_replication_slot('feed', 'test_decoding'); CREATE TABLE t AS SELECT 7")
        self.assertIn("feed", run(*self.upgrade(serve), status=1))
        self.assertEqual(serve.status()["server_pid"], serve.facts["pid"])
        serve.sql("SELECT pg_logical_slot_get_changes('feed', NULL, NULL); CHECKPOINT")
        run(*self.upgrade(serve))
        self.assertEqual(serve.sql("SELECT slot_name FROM pg_replication_slots"), "feed")

    @pytest.mark.long
    def test_a_kill_leaves_one_whole_version_and_a_fork_is_upgraded_alone(self):
        volume = self.served_volume()
        serve = self.serve(volume, "postgres", *SMALL)
        old = self.fill(serve)
        run(QUORATE, "fork", volume, "trial")
        fork = self.serve(volume, "postgres", "--fork", "trial", "--port", free_port())
        run(*self.upgrade(serve, "--fork", "trial"))
        self.check(fork, "18")
        self.check(serve, old)
        self.stop(fork)
        for file in "postgres.next/postmaster.opts", "postgres/global/pg_control.old", "postgres.previous/base":
            candidate = self.serve(volume)
            with subprocess.Popen(self.upgrade(serve)) as command:
                path = Path(serve.facts["data"]).parent / file
                until(lambda path=path, command=command: path.exists() or command.poll() is not None)
                self.kill(serve)
            serve = candidate
            self.assertEqual(serve.next_role(), "writer")
            version = serve.sql("SHOW server_version")[:2]
            self.check(serve, version)
            if version != old:
                break
