"""Each planned step is tried on a fork before the server stops, and a state brings its programs, OS user and options along."""

import os
import shutil
import subprocess
from contextlib import closing
from pathlib import Path

import pytest
from cluster import PASSWORD
from common import PATIENCE, POSTGRES_18, QUORATE, free_port, run, until
from test_changes import settings
from test_cluster import SMALL, conditions
from test_history import warnings
from test_moving import FOUND, UNSORTED, ImportCase
from test_server_life import BINDIR


class RehearsalCase(ImportCase):
    def refusal(self, serve, *command):
        """Returns the error of a step that must leave the server and the settings alone."""
        before = serve.status()["server_pid"], settings(serve.volume)
        error = run(QUORATE, *command, status=1)
        self.assertIn("--no-rehearsal", error)
        self.assertEqual((serve.status()["server_pid"], settings(serve.volume)), before)
        return error

    def own_library(self):
        library = self.dir / "own.so"
        shutil.copy(BINDIR.parent / "lib/autoinc.so", library)
        return library


class Steps(RehearsalCase):
    def test_a_restart_that_would_fail_or_lock_out_is_refused(self):
        logs = self.open_directory("logs")
        outside = ["--archive_mode=on", f"--archive_command=pwd -P >>{logs}/archivers; false", f"--external_pid_file={logs}/pid"]
        serve = self.serve(self.served_volume(), "postgres", *SMALL, *outside)
        restart = "cluster", "restart", serve.volume
        serve.sql("CREATE ROLE app LOGIN PASSWORD 'x'; CREATE ROLE unused LOGIN; SELECT pg_switch_wal()")
        self.assertIn("no_such_library", self.refusal(serve, *restart, *SMALL, "--shared_preload_libraries=no_such_library"))
        rules = Path(serve.facts["data"]) / "pg_hba.conf"
        good = rules.read_text()
        rules.write_text("host all postgres all scram-sha-256\n")
        error = self.refusal(serve, *restart)
        self.assertTrue("account app has no rule" in error and "unused" not in error, error)
        rules.write_text(good)
        self.assertIn("rehearsal succeeded", warnings(*restart, "--dry-run"))
        self.assertEqual([serve.status()["server_pid"], int((logs / "pid").read_text())], [serve.facts["pid"]] * 2)
        self.assertEqual(set((logs / "archivers").read_text().split()), {str(rules.parent.resolve())})
        serve.connect(user="app", password="x", dbname="postgres").close()

    @pytest.mark.long
    def test_a_server_in_recovery_restarts(self):
        serve = self.serve(self.served_volume(), "postgres", *SMALL)
        (Path(serve.facts["data"]) / "standby.signal").touch()
        run(QUORATE, "cluster", "restart", serve.volume, "--no-rehearsal")
        run(QUORATE, "cluster", "restart", serve.volume)
        self.assertEqual(serve.sql("SELECT pg_is_in_recovery()"), "t")

    @pytest.mark.long
    def test_rules_for_passwords_and_accounts_that_cannot_log_in_refuse_no_restart(self):
        volume = self.served_volume("mariadb")
        rules = "--plugin-load-add=simple_password_check", "--simple-password-check-letters-same-case=3"
        serve = self.serve(volume, "mariadb", "--", *rules)
        serve.sql("CREATE USER app IDENTIFIED BY 'ABC-def-1'; CREATE USER former IDENTIFIED BY 'ABC-def-2' WITH MAX_USER_CONNECTIONS -1")
        run(QUORATE, "cluster", "restart", volume, "--", *rules, "--max-connections=50")
        breaks_logins = "--init-connect=nonsense"
        self.assertIn("'app' cannot log in", self.refusal(serve, "cluster", "restart", volume, "--", *rules, breaks_logins))
        run(QUORATE, "cluster", "restart", volume, "--no-rehearsal", "--", *rules, breaks_logins)
        run(QUORATE, "cluster", "restart", volume)

    @pytest.mark.long
    def test_a_rewind_names_the_accounts_and_libraries_that_it_would_break_and_brings_the_options_back(self):
        library = self.own_library()
        serve = self.serve(self.served_volume(), "postgres", *SMALL, "--max_prepared_transactions=5")
        rewind = "backtrack", serve.volume, "--to", "then"
        serve.sql(f"CREATE ROLE rotated LOGIN PASSWORD 'x'; CREATE FUNCTION autoinc() RETURNS trigger LANGUAGE c AS '{library}'")
        serve.sql("CREATE ROLE broken LOGIN PASSWORD 'x'; ALTER ROLE broken SET session_preload_libraries = gone")
        serve.sql("BEGIN; CREATE TABLE t AS SELECT 7; PREPARE TRANSACTION 'p'")
        run(QUORATE, "snapshot", serve.volume, "then")
        serve.sql("ROLLBACK PREPARED 'p'; ALTER ROLE rotated PASSWORD 'y'; CREATE ROLE newer LOGIN PASSWORD 'x'")
        serve.sql("DROP FUNCTION autoinc; ALTER ROLE broken RESET ALL")
        library.unlink()
        run(QUORATE, "cluster", "restart", serve.volume, "--", "--shared_buffers=40MB")
        error = self.refusal(serve, *rewind)
        for fault in "rotated has an earlier password", "newer does not exist", "broken cannot log in", f"library {library}":
            self.assertIn(fault, error)
        self.stop(serve)
        self.assertIn(f"library {library}", run(QUORATE, *rewind, "--dry-run", status=1))
        run(QUORATE, *rewind, "--no-rehearsal")
        self.assertEqual(self.serve(serve.volume).sql("COMMIT PREPARED 'p'; TABLE t; SHOW shared_buffers"), "7\n40MB")

    def check_options(self, engine, plugin, use, fault):
        serve = self.serve(self.served_volume(engine), engine, "--", plugin)
        restart = "cluster", "restart", serve.volume, "--"
        serve.sql(f"CREATE USER app@localhost IDENTIFIED BY '{PASSWORD}'; CREATE DATABASE d; {use}")
        error = self.refusal(serve, *restart, "--skip-name-resolve", "--plugin-load-add=nothing.so")
        for part in "'app'@'localhost'", "nothing.so", fault:
            self.assertIn(part, error)
        self.assertIn("'app' cannot log in", self.refusal(serve, *restart, plugin, "--init-connect=nonsense"))
        self.assertIn("no-such", self.refusal(serve, *restart, "--no-such=1"))
        run(QUORATE, *restart, plugin, "--max-connections=77")
        self.assertEqual(run(*serve.client(), "-uapp", "-eSELECT @@max_connections", env=serve.environment), "77")

    @pytest.mark.long
    def test_options_of_mariadb(self):
        self.check_options("mariadb", "--plugin-load-add=ha_archive", "CREATE TABLE d.t (n INT) ENGINE ARCHIVE", "table d.t")

    @pytest.mark.long
    def test_a_table_that_would_be_unreadable_is_named(self):
        (self.dir / "keys").write_text(f"1;{'ab' * 16}\n")
        keys = "--plugin-load-add=file_key_management", f"--file-key-management-filename={self.dir}/keys"
        serve = self.serve(self.served_volume("mariadb"), "mariadb", "--", *keys)
        serve.sql("CREATE DATABASE d; CREATE TABLE d.`a;'b` ENCRYPTED=YES SELECT 7; CREATE TABLE d.plain SELECT 7")
        error = self.refusal(serve, "cluster", "restart", serve.volume, "--")
        self.assertTrue("`d`.`a;'b` cannot be read" in error and "plain" not in error, error)

    @pytest.mark.long
    def test_options_of_mysql(self):
        use = "CREATE USER other IDENTIFIED WITH mysql_no_login"
        self.check_options("mysql", "--plugin-load-add=mysql_no_login.so", use, "plugin mysql_no_login")

    @pytest.mark.long
    def test_persisted_settings_of_mysql_are_tried_but_write_nothing_outside(self):
        logs = self.open_directory("logs")
        shutil.chown(logs, "mysql")
        serve = self.serve(self.served_volume("mysql"), "mysql")
        restart = "cluster", "restart", serve.volume
        serve.sql("SET PERSIST_ONLY gtid_mode = ON, enforce_gtid_consistency = OFF")
        self.assertIn("ENFORCE_GTID_CONSISTENCY", self.refusal(serve, *restart))
        serve.sql(f"RESET PERSIST; SET PERSIST_ONLY general_log = ON, general_log_file = '{logs}/all'")
        logs.chmod(0o555)
        self.assertIn("RESET PERSIST general_log_file", self.refusal(serve, *restart))
        logs.chmod(0o755)
        serve.sql("SET PERSIST event_scheduler = ON")
        run(QUORATE, *restart, "--dry-run")
        self.assertEqual(os.listdir(logs), [])
        run(QUORATE, *restart)
        self.assertEqual(serve.sql("SELECT @@general_log_file"), f"{logs}/all")

    @pytest.mark.long
    def test_new_binaries_that_convert_the_files_and_fail_never_reach_them(self):
        programs = self.open_directory("bin")
        for name in "mariadb", "mariadb-admin":
            (programs / name).symlink_to(shutil.which(name))
        (programs / "mariadbd").write_text('#!/bin/sh\ncase $2 in --datadir=*) : >"${2#*=}/converted"; esac; exit 1')
        (programs / "mariadbd").chmod(0o755)
        serve = self.serve(self.served_volume("mariadb"), "mariadb")
        good = settings(serve.volume)
        run(QUORATE, "settings", serve.volume, f"bindir={programs}")
        self.assertIn("back at the values that work", run(QUORATE, "cluster", "restart", serve.volume, status=1))
        self.assertEqual(settings(serve.volume), good)
        run(QUORATE, "settings", serve.volume, f"bindir={programs}")
        self.stop(serve)
        serve = self.serve(serve.volume, "mariadb")
        self.assertIn("the new binaries failed", serve.log())
        self.assertFalse(Path(serve.facts["data"], "converted").exists())

    @pytest.mark.long
    def test_a_candidate_finds_a_missing_library_and_gets_no_hand_over(self):
        library = self.own_library()
        first = self.serve(self.served_volume(), "postgres", *SMALL, f"--shared_preload_libraries={library}")
        library.unlink()
        self.serve(first.volume)
        until(lambda: str(library) in conditions(first.volume).get("fail_over_blocked", ""), first.log)
        self.assertIn(str(library), run(QUORATE, "hand-over", first.volume, status=1))
        self.assertEqual(first.status()["server_pid"], first.facts["pid"])


class States(RehearsalCase):
    @pytest.mark.long
    def test_a_new_history_after_a_clean_stop_keeps_unlogged_rows(self):
        serve = self.serve(self.served_volume(), "postgres", *SMALL)
        serve.sql("CREATE UNLOGGED TABLE u AS SELECT 7")
        self.stop(serve)
        run(QUORATE, "clone", serve.volume, self.dir / "clone")
        clone = self.serve(str(self.dir / "clone"))
        self.assertIn("timeline 2", clone.log())
        self.assertEqual(clone.sql("TABLE u"), "7")
        self.kill(clone)
        self.assertEqual(self.serve(clone.volume).sql("TABLE u"), "")

    @pytest.mark.long
    def test_a_fork_takes_the_os_user_and_the_programs_of_its_state(self):
        volume, port = self.served_volume(), free_port()
        parent = self.serve(volume, "postgres", "--user", "nobody", *SMALL)
        old = parent.sql("SHOW server_version")
        run(QUORATE, "fork", volume, "trial")
        fork = self.serve(volume, "postgres", "--fork", "trial", "--port", port)
        self.assertEqual(Path(f"/proc/{fork.facts['pid']}").owner(), "nobody")
        run(QUORATE, "cluster", "upgrade", volume, "--fork", "trial", "--bindir", POSTGRES_18)
        run(QUORATE, "clone", volume, self.dir / "clone", "--fork", "trial")
        clone = self.serve(str(self.dir / "clone"))
        self.assertEqual((clone.sql("SHOW server_version")[:2], Path(f"/proc/{clone.facts['pid']}").owner()), ("18", "nobody"))
        fork.sql("CREATE ROLE app LOGIN PASSWORD 'x'")
        with closing(fork.connect(user="app", password="x", dbname="postgres")):
            self.assertIn("app does not exist", run(QUORATE, "fork", volume, "trial", "--reset", status=1))
        run(QUORATE, "fork", volume, "trial", "--reset")
        self.assertEqual(fork.sql("SHOW server_version"), old)

    @pytest.mark.long
    def test_a_fork_of_mysql_has_a_uuid_of_its_own(self):
        parent = self.serve(self.served_volume("mysql"), "mysql")
        run(QUORATE, "fork", parent.volume, "trial")
        fork = self.serve(parent.volume, "mysql", "--fork", "trial", "--port", free_port())
        self.assertNotEqual(*(serve.sql("SELECT @@server_uuid") for serve in (parent, fork)))

    @pytest.mark.long
    def test_a_standby_takes_the_programs_of_its_primary(self):
        volume, url = self.volume(), f"file://{self.dir}/bucket"
        run(QUORATE, "settings", volume, f"backup={url}", "backup-plain=on")
        self.stop(self.serve(volume, "postgres", "--bindir", POSTGRES_18, *SMALL))
        standby = self.serve(str(self.dir / "standby"), "postgres", "--from", url, "--reader-port", free_port())
        self.assertEqual(standby.sql("SHOW server_version", reader=True)[:2], "18")
        self.assertNotIn("will not promote", standby.log())

    @pytest.mark.long
    def test_mariadb_upgrades_older_files_and_refuses_newer_ones(self):
        serve = self.serve(self.served_volume("mariadb"), "mariadb")
        record = next(Path(serve.facts["data"]).glob("*_upgrade_info"))
        present = record.read_text()
        record.write_text("99.1.2-MariaDB")
        self.assertIn("MariaDB 99.1", self.refusal(serve, "cluster", "restart", serve.volume))
        record.write_text("10.5.2-MariaDB")
        run(QUORATE, "cluster", "restart", serve.volume)
        self.assertEqual(record.read_text()[:7], present[:7], serve.log())
        self.assertEqual((serve.sql("SELECT 1"), "indexes_outdated" in conditions(serve.volume)), ("1", False))

    @pytest.mark.long
    def test_a_database_that_allows_no_connections_is_rebuilt_and_stays_closed(self):
        serve = self.serve(self.served_volume(), "postgres", *SMALL)
        serve.sql(f"CREATE DATABASE shut;\n\\connect shut\n{UNSORTED};\n\\connect postgres\nALTER DATABASE shut ALLOW_CONNECTIONS false")
        Path(serve.facts["data"], "quorate.collations").write_text("glibc 2.17")
        run(QUORATE, "cluster", "restart", serve.volume, "--no-rehearsal")
        left = "SELECT datallowconn, setconfig FROM pg_database LEFT JOIN pg_db_role_setting ON setdatabase = oid WHERE datname = 'shut'"
        self.assertEqual(serve.sql(left), "f|")
        self.assertEqual(serve.sql(f"ALTER DATABASE shut ALLOW_CONNECTIONS true;\n\\connect shut\n{FOUND}"), "600")

    @pytest.mark.long
    def test_an_upgrade_does_not_mix_two_versions_in_an_archive(self):
        serve = self.serve(self.served_volume(), "postgres", *SMALL, "--archive_mode=on")
        upgrade = "cluster", "upgrade", serve.volume, "--bindir", POSTGRES_18
        serve.sql("ALTER SYSTEM SET archive_command = 'true'; SELECT pg_reload_conf()")
        self.assertIn("empty archive_command", self.refusal(serve, *upgrade))
        serve.sql("ALTER SYSTEM RESET archive_command; SELECT pg_reload_conf()")
        self.assertIn("give its archive a new directory", warnings(*upgrade))

    @pytest.mark.long
    def test_other_libraries_make_a_single_server_rebuild_and_keep_replicas_from_starting(self):
        serve = self.serve(self.served_volume(), "postgres", "--reader-port", free_port(), "--readers", 0, *SMALL)
        self.assertLess(int(serve.sql(f"{UNSORTED}; \\connect\n{FOUND}")), 600)
        Path(serve.facts["data"], "quorate.collations").write_text("glibc 2.17")
        serve.sql("CHECKPOINT")
        run(QUORATE, "settings", serve.volume, "readers=1")
        serve.logged("built with glibc 2.17")
        self.stop(serve)
        for flags in ["--replica"], []:
            server = self.start("postgres", serve.volume, "--port", free_port(), *flags)
            self.assertEqual(run(*serve.client(), f"-p{server.facts['port']}", input=FOUND, env=serve.environment), "600")
            self.stop(server)


class Probes(RehearsalCase):
    def reports(self, serve, text):
        until(lambda: text in conditions(serve.volume).get("server_down", ""), serve.log)

    def recovers(self, serve):
        until(lambda: "server_down" not in conditions(serve.volume), serve.log)

    @pytest.mark.long
    def test_postgres_must_take_writes(self):
        serve = self.serve(self.served_volume(), "postgres", *SMALL)
        (Path(serve.facts["data"]) / "standby.signal").touch()
        run(QUORATE, "cluster", "restart", serve.volume, "--no-rehearsal")
        self.reports(serve, "takes no writes")
        run(QUORATE, "cluster", "restart", serve.volume, "--dry-run")
        serve.sql("SELECT pg_promote()")
        self.recovers(serve)
        serve.sql("ALTER SYSTEM SET default_transaction_read_only = on; SELECT pg_reload_conf()")
        self.reports(serve, "default_transaction_read_only")
        serve.sql("ALTER SYSTEM RESET ALL; ALTER SYSTEM SET synchronous_standby_names = 'ANY 1 (gone)'; SELECT pg_reload_conf()")
        self.reports(serve, "synchronous_standby_names")
        serve.sql("ALTER SYSTEM RESET ALL; SELECT pg_reload_conf()")
        self.recovers(serve)
        serve.sql("ALTER ROLE quorate_admin SET session_preload_libraries = missing")
        self.reports(serve, "cannot tell")

    @pytest.mark.long
    def test_a_single_server_must_take_writes(self):
        for engine, option in ("postgres", "--default_transaction_read_only=on"), ("mariadb", "--read-only"):
            (self.dir / engine).mkdir()
            server = self.start(engine, volume := self.served_volume(engine, self.dir / engine), "--port", free_port(), "--", option)
            server.volume = volume
            self.reports(server, "takes no writes")
            self.stop(server)
            shutil.rmtree(self.dir / engine)

    def check_mysql(self, engine):
        serve = self.serve(self.served_volume(engine), engine)
        serve.sql("SET GLOBAL read_only = ON")
        self.reports(serve, "read_only")
        serve.sql("SET GLOBAL read_only = OFF")
        self.recovers(serve)
        self.assertEqual(serve.sql("SELECT COUNT(*) FROM mysql.innodb_table_stats WHERE database_name = 'quorate'"), "0")
        run(QUORATE, "cluster", "restart", serve.volume, "--no-rehearsal", "--", f"--innodb-force-recovery={5 if engine == 'mariadb' else 4}")
        self.reports(serve, "takes no writes")

    @pytest.mark.long
    def test_mariadb_must_take_writes(self):
        self.check_mysql("mariadb")

    @pytest.mark.long
    def test_mysql_must_take_writes(self):
        self.check_mysql("mysql")


class Leftovers(RehearsalCase):
    @pytest.mark.long
    def test_no_server_of_an_upgrade_outlives_a_kill(self):
        serve = self.serve(self.served_volume(), "postgres", *SMALL)

        def of_upgrade():
            found = subprocess.run(["pgrep", "-f", f"postgres .* -b .*{self.dir.name}"], capture_output=True, text=True, check=False)
            return found.stdout

        run(QUORATE, "cluster", "restart", serve.volume, "--no-rehearsal", *SMALL, f"--cluster_name={self.dir.name}")
        self.spawn("", "", [QUORATE, "cluster", "upgrade", serve.volume, "--bindir", POSTGRES_18])
        until(lambda: of_upgrade() and len(run("pgrep", "-f", f"{self.dir.name}: checkpointer").split()) > 1)
        self.kill(serve)
        until(lambda: not of_upgrade())


class Imports(RehearsalCase):
    def check_secret_options(self, engine, *options):
        start, _, source = self.old_mysql(engine, "--report-password='a \\\\ # secret'", *options)
        volume = self.volume()
        old = start()
        importer = self.spawn("", engine, [QUORATE, "cluster", "import", volume, *source, "--no-rehearsal"])
        importer.logged("Shut down the old server")
        self.stop(old)
        self.assertEqual(importer.wait(PATIENCE), 0, importer.log())
        serve = self.serve(volume, engine)
        self.assertEqual(serve.sql("SELECT HEX(@@report_password)"), b"a \\ # secret".hex().upper())
        self.assertNotIn("# secret", Path(f"/proc/{serve.facts['pid']}/cmdline").read_text())
        return serve

    @pytest.mark.long
    def test_mariadb_keeps_a_secret_option_off_its_command_line(self):
        self.check_secret_options("mariadb")

    @pytest.mark.long
    def test_mysql_keeps_its_options_for_passwords(self):
        serve = self.check_secret_options("mysql", "--password_history=5")
        self.assertEqual(serve.sql("SELECT @@password_history"), "5")

    @pytest.mark.long
    def test_a_rule_that_no_server_would_start_with_is_refused(self):
        self.old_postgres()
        self.control("stop")
        volume = self.volume()
        with open(self.etc / "pg_hba.conf", "a") as rules:
            rules.write("host all all samenet md5\n")
        self.assertIn("samenet", run(QUORATE, "cluster", "import", volume, self.data, status=1))
        run(QUORATE, "cluster", "import", volume, self.data, "--no-rehearsal")
        self.assertIn("cannot match samenet", run(QUORATE, "postgres", volume, "--port", free_port(), status=1))

    @pytest.mark.long
    def test_a_running_postgres_is_not_asked_to_stop_before_all_is_well(self):
        cursor, volume, rules = self.old_postgres().cursor(), self.volume(), self.etc / "pg_hba.conf"
        command = QUORATE, "cluster", "import", volume, f"postgresql://postgres@127.0.0.1:{self.port}"
        environment, good = os.environ | {"PGPASSWORD": PASSWORD}, rules.read_text()

        def check(*faults):
            error = run(*command, env=environment, status=1)
            self.assertTrue(all(fault in error for fault in faults) and "Shut down" not in error, error)

        check("unlogged tables")
        cursor.execute("ALTER TABLE u SET LOGGED; CREATE ROLE nobody LOGIN; CREATE ROLE unused LOGIN")
        for setting in "default_transaction_isolation = serializable", "synchronous_standby_names = far", "lock_timeout = 77777":
            cursor.execute(f"ALTER SYSTEM SET {setting}")
        check("synchronous standby (far)")
        run(QUORATE, "settings", volume, "server-options=-c synchronous_standby_names=")
        rules.write_text(f"{good}host all all samenet md5\nhost all all .example.org md5\n")
        check("samenet", ".example.org")
        rules.write_text(f"local all all peer\n{good}")
        check("failed: the account nobody has no password", "give it one. To import")
        cursor.execute("ALTER ROLE nobody PASSWORD 'x'")
        run(*command, "--dry-run", env=environment)
        self.assertEqual(run(QUORATE, "--json", "ls", volume), "")
        importer = self.follow(volume)
        rules.write_text(good)
        until(lambda: importer.log().count("Shut down") == 2, importer.log)
        self.control("stop")
        self.assertEqual(importer.wait(PATIENCE), 0, importer.log())
        serve = self.serve_import(volume)
        self.assertIn("auto.conf", serve.sql("INSERT INTO t VALUES (1); SELECT sourcefile FROM pg_settings WHERE name = 'lock_timeout'"))
        served = Path(serve.facts["data"], "pg_hba.conf").read_text()
        self.assertEqual(*([line for line in text.splitlines() if line[:1].isalpha()] for text in (served, good)))

    @pytest.mark.long
    def test_a_trust_rule_is_refused_unless_it_admits_only_a_superuser_without_a_password(self):
        cursor = self.old_postgres().cursor()
        cursor.execute("DROP TABLE u; CREATE ROLE app LOGIN PASSWORD 'x'; CREATE ROLE asked LOGIN PASSWORD 'x'")
        rules = self.etc / "pg_hba.conf"
        rules.write_text("host all asked all md5\nhost all all 127.0.0.1/32 trust\nhost replication all all trust\n")
        self.control("reload")
        command = QUORATE, "cluster", "import", self.volume(), f"postgresql://postgres@127.0.0.1:{self.port}"
        environment = os.environ | {"PGPASSWORD": PASSWORD}
        error = run(*command, env=environment, status=1)
        self.assertRegex(error, r"line 2 of pg_hba.conf \(host all all 127.0.0.1/32 trust\).* of postgres, app send.*line 3")
        self.assertNotIn("Shut down", error)
        trusting = rules.read_text()
        rules.write_text(trusting.replace("trust", "scram-sha-256"))
        run(*command, "--dry-run", env=environment)
        rules.write_text(trusting)
        cursor.execute("ALTER ROLE app NOLOGIN; ALTER ROLE postgres PASSWORD NULL")
        run(*command, "--dry-run")

    def check_accounts(self, engine, first):
        start, client, source = self.old_mysql(engine, "--skip-name-resolve")
        old, volume = start(), self.volume()
        run(*client, f"{first}; CREATE USER app@localhost IDENTIFIED BY '{PASSWORD}'; CREATE USER open@'%'; CREATE DATABASE sbtest")
        load = ["sysbench", "oltp_write_only", f"--mysql-socket={source[0]}/s", "--mysql-user=root", "--time=0"]
        run(*load, "prepare")
        self.spawn(volume, engine, [*load, "run"])
        command = QUORATE, "cluster", "import", volume, *source
        error = run(*command, status=1)
        self.assertTrue("'app'@'localhost'" in error and "'open'@'%' has no password" in error and "Shut down" not in error, error)
        run(*client, "RENAME USER app@localhost TO app@'127.0.0.1'; DROP USER open")
        importer = self.spawn(volume, engine, command)
        until(lambda: "Shut down" in importer.log() or importer.poll() is not None)
        self.stop(old)
        self.assertEqual(importer.wait(PATIENCE), 0, importer.log())
        serve = self.serve(volume, engine)
        self.assertEqual(run(*serve.client(), "-uapp", "-eSELECT @@innodb_flush_log_at_trx_commit", env=serve.environment), "1")
        self.assertEqual(serve.sql("SELECT COUNT(*) FROM sbtest.sbtest1"), "10000")

    @pytest.mark.long
    def test_a_busy_mariadb_with_accounts_that_would_be_locked_out(self):
        self.check_accounts("mariadb", "DO 1")

    @pytest.mark.long
    def test_a_busy_mysql_with_accounts_that_would_be_locked_out(self):
        self.check_accounts("mysql", "SET PERSIST innodb_flush_log_at_trx_commit = 0")

    @pytest.mark.long
    def test_a_running_mysql_with_a_bad_persisted_setting_is_not_asked_to_stop(self):
        start, client, source = self.old_mysql("mysql")
        start()
        run(*client, "SET PERSIST_ONLY gtid_mode = ON, enforce_gtid_consistency = OFF")
        self.assertIn("ENFORCE_GTID_CONSISTENCY", run(QUORATE, "cluster", "import", self.volume(), *source, status=1))

    @pytest.mark.long
    def test_the_dump_of_a_packaged_mariadb_leaves_root_its_password(self):
        start, client, _ = self.old_mysql("mariadb")
        start()
        serve = self.serve(self.served_volume("mariadb"), "mariadb")
        dump = run("mariadb-dump", *client[1:3], "--all-databases")
        restart = QUORATE, "cluster", "restart", serve.volume
        # Each load logs in as root, and so checks the step before it.
        serve.sql(f"{dump}\nFLUSH PRIVILEGES; DO SLEEP(1.1);")
        serve.sql(dump)
        run(*restart)
        serve.sql(f"{dump}\nFLUSH PRIVILEGES;")
        run(*restart)
        serve.sql(dump)
        self.kill(serve)
        serve = self.serve(serve.volume, "mariadb")
        # A change on purpose stays.
        serve.sql("ALTER USER root@localhost IDENTIFIED VIA unix_socket")
        run(*restart)
        self.assertIn("Access denied", serve.sql("SELECT 1", status=1))

    @pytest.mark.long
    def test_jobs_that_log_in_without_a_password_are_named(self):
        self.old_postgres().cursor().execute("ALTER SYSTEM SET shared_preload_libraries = pg_cron")
        self.control("stop")
        (self.etc / "pg_hba.conf").write_text("local all postgres peer\nhost all all 127.0.0.1/32 md5\n")
        volume = self.volume()
        self.assertIn("the jobs of pg_cron", run(QUORATE, "cluster", "import", volume, self.data, status=1))
        run(QUORATE, "settings", volume, "server-options=-c cron.use_background_workers=on")
        run(QUORATE, "cluster", "import", volume, self.data)
