"""`quorate postgres` and `quorate mariadb`, with the servers and clients of the distribution."""

import os
import shutil
import signal
import subprocess
import threading
from contextlib import closing
from datetime import datetime, timezone
from pathlib import Path
from unittest import mock
from urllib.parse import quote

import psycopg2
import pytest
from cluster import PASSWORD
from common import LONG, PATIENCE, PROGRAMS, QUORATE, Case, free_port, run, until


def pg(server):
    return ["-h", "127.0.0.1", "-p", str(server.facts["port"]), "-U", "postgres"]


def psql(server, sql, database="postgres"):
    return run("psql", *pg(server), "-AXqt", "-v", "ON_ERROR_STOP=1", database, input=sql)


def rust_driver(server, password=None):
    """Runs the crate `driver`, which adds three rows. Returns the number of all its rows."""
    url = server.facts["ready"] + (f"?password={quote(password)}" if password else "")
    return int(run(PROGRAMS / "driver/debug/driver", url))


def my(server):
    return ["--no-defaults", "-h127.0.0.1", f"-P{server.facts['port']}", "-uroot"]


def mariadb(server, sql):
    return run("mariadb", *my(server), "-BN", input=sql)


class SingleServerCase(Case):
    """Its servers get one password, which all clients find in the environment."""

    def setUp(self):
        super().setUp()
        self.enterContext(mock.patch.dict(os.environ, PGPASSWORD=PASSWORD, MYSQL_PWD=PASSWORD))
        self.password_file = self.dir / "password.txt"
        self.password_file.touch(0o600)
        self.password_file.write_text(PASSWORD)

    def serve(self, verb, volume, *more):
        return self.start(verb, volume, "--port", free_port(), "--password-file", self.password_file, *more)


class Servers(SingleServerCase):
    def insert_until_killed(self, server):
        """Returns the keys whose commits were acknowledged."""
        keys, killer = [], threading.Timer(0.05, self.kill, [server])
        with closing(psycopg2.connect(server.facts["ready"])) as db, self.assertRaises(psycopg2.Error):
            db.autocommit, cursor = True, db.cursor()
            while len(keys) < 100_000:
                cursor.execute("INSERT INTO t(x) VALUES (repeat(md5(random()::text), 50)) RETURNING n")
                keys.append(cursor.fetchone()[0])
                if len(keys) % 150 == 0:
                    cursor.execute("CHECKPOINT")
                if len(keys) == 290:
                    killer.start()
        killer.join()
        return keys

    def test_postgres(self):
        disks = [self.disk(name, 3000, "xfs") for name in "abc"]
        volume = self.volume(*disks, options=["--window", "1h"])
        server = self.serve("postgres", volume)
        self.assertIn("--port", run(QUORATE, "postgres", volume, "--port", server.facts["port"], status=1))
        self.assertEqual(psql(server, "SHOW full_page_writes"), "off")
        self.assertEqual(psql(server, "SHOW wal_sync_method"), "fdatasync")
        self.assertEqual(psql(server, "SHOW listen_addresses"), "127.0.0.1")
        self.assertEqual(psql(server, "SHOW shared_buffers"), "512MB")
        psql(server, "CREATE EXTENSION amcheck; CREATE TABLE t(n serial PRIMARY KEY, x text)")
        if LONG:
            self.assertEqual(rust_driver(server, PASSWORD), 3)
        with open(Path(server.facts["data"]) / "postgresql.conf", "a") as settings:
            settings.write("data_directory = '/nowhere'\n")

        for _ in range(2):
            keys = self.insert_until_killed(server)
            server = self.serve("postgres", volume)
            self.assertLessEqual(set(keys), set(map(int, psql(server, "SELECT n FROM t").split())))
            self.assertEqual(psql(server, "SELECT bt_index_check('t_pkey', true); SELECT * FROM verify_heapam('t')"), "")
        if LONG:
            self.assertEqual(rust_driver(server, PASSWORD), 6)

        # A mistake is undone with a dump of a second server, which runs on the past.
        count, before = psql(server, "SELECT count(*) FROM t"), datetime.now(timezone.utc).isoformat()
        psql(server, "DROP TABLE t")
        past = self.serve("postgres", volume, "--at", before)
        psql(server, run("pg_dump", *pg(past), "-t", "t"))
        self.assertEqual(psql(server, "SELECT count(*) FROM t"), count)
        self.stop(past)

        replica = self.serve("postgres", volume, "--replica")
        psql(server, "INSERT INTO t(x) VALUES ('newer')")
        self.assertEqual(psql(replica, "SELECT count(*) FROM t"), count)
        self.assertIn("read-only", run("psql", *pg(replica), "-c", "DELETE FROM t", status=1))
        replica.send_signal(signal.SIGUSR1)
        self.assertIn(b"ready", replica.stdout.readline())
        self.assertEqual(int(psql(replica, "SELECT count(*) FROM t")), int(count) + 1)
        self.stop(replica)
        link = Path(server.facts["data"]) / "pg_tblspc/1"
        link.symlink_to(self.dir)
        psql(server, "INSERT INTO t(x) VALUES ('makes the link durable')")
        self.assertIn("must not share", run(QUORATE, "postgres", volume, "--replica", "--port", free_port(), status=1))
        link.unlink()
        self.assertEqual([path.name for path in disks[0].iterdir()], ["volume"])

        (self.dir / "backup").mkdir()
        backup = self.start("mount", self.volume(), self.dir / "backup")
        run("pg_basebackup", *pg(server), "-c", "fast", "--no-sync", "-D", self.dir / "backup/postgres")
        run(max(Path("/usr/lib/postgresql").glob("*/bin/pg_verifybackup")), self.dir / "backup/postgres")
        self.stop(backup)

        # A disk dies under load.
        run("pgbench", *pg(server), "-i", "postgres")
        with subprocess.Popen(["pgbench", *pg(server), "-c4", "-t300", "postgres"], stdout=subprocess.DEVNULL) as load:
            until(lambda: psql(server, "SELECT count(*) FROM pgbench_history") != "0")
            run("xfs_io", "-x", "-c", "shutdown", disks[1])
            self.assertEqual(load.wait(PATIENCE), 0)
        self.assertEqual(psql(server, "SELECT count(*) FROM pgbench_history"), "1200")
        self.stop(server)
        self.assertIn("database system is shut down", server.log())

    @pytest.mark.long
    def test_a_clone_of_postgres_writes_no_archive_or_log_of_its_origin(self):
        volume, clone = self.volume(), self.dir / "clone"
        (self.dir / "outside").mkdir()
        (self.dir / "outside").chmod(0o777)
        server = self.serve("postgres", volume)
        settings = {"archive_mode": "on", "archive_command": f"cp %p {self.dir}/outside/%f"}
        settings |= {"logging_collector": "on", "log_directory": self.dir / "outside"}
        psql(server, "".join(f"ALTER SYSTEM SET {name} = '{value}';" for name, value in settings.items()))
        self.stop(server)
        self.stop(self.serve("postgres", volume))
        run(QUORATE, "clone", volume, clone)
        options = ["--"]
        for setting, remedy in [("archive_command", "--archive_mode=off"), ("log_directory", "--log_directory=log")]:
            self.assertIn(setting, run(QUORATE, "postgres", clone, "--port", free_port(), *options, status=1))
            options.append(remedy)
        self.stop(self.serve("postgres", clone, *options))
        self.assertIn("archive_command", run(QUORATE, "postgres", clone, "--port", free_port(), status=1))

    @pytest.mark.long
    def test_a_clone_of_mariadb_shares_no_files_with_its_origin(self):
        volume, outside = self.volume(), self.dir / "outside"
        outside.mkdir()
        outside.chmod(0o777)
        options = ["--", f"--log-error={outside}/log.err", f"--tmpdir={outside}", "--symbolic-links"]
        (outside / "#sql-of-another-server").touch()
        shutil.chown(outside / "#sql-of-another-server", "mysql")
        with mock.patch.dict(os.environ, TMPDIR=str(outside)):
            self.stop(self.serve("mariadb", volume))
        server = self.serve("mariadb", volume, *options)
        own = Path(mariadb(server, "CREATE DATABASE d; SELECT @@tmpdir"))
        run(QUORATE, "snapshot", volume, "empty")

        def refusal(volume, *more):
            return run(QUORATE, "mariadb", volume, "--port", free_port(), *more, status=1)

        self.assertIn("outside the clone", refusal(volume, "--at", "empty", *options))
        self.stop(self.serve("mariadb", volume, "--at", "empty", "--", f"--tmpdir={outside}"))
        self.assertEqual(sorted(path.name for path in outside.iterdir()), ["#sql-of-another-server", "log.err", own.name])

        for engine in ["MyISAM", "InnoDB"]:
            mariadb(server, f"CREATE OR REPLACE TABLE d.t(n int) ENGINE={engine} DATA DIRECTORY='{outside}'")
            run(QUORATE, "snapshot", volume, engine)
            self.assertIn("must not share", refusal(volume, "--at", engine))
        self.assertIn("outside-files", run(QUORATE, "clone", volume, self.dir / "clone", "--at", "MyISAM", status=1))
        run(QUORATE, "settings", volume, "outside-files=ignore")
        run(QUORATE, "clone", volume, self.dir / "clone", "--at", "MyISAM")
        self.assertIn("replaces-origin=on", refusal(self.dir / "clone"))

    @pytest.mark.long
    def test_mariadb_with_a_key(self):
        run(QUORATE, "key", "new", self.dir / "key")
        self.enterContext(mock.patch.dict("os.environ", QUORATE_KEY_FILE=str(self.dir / "key")))
        volume, script = self.volume(), self.dir / "script"
        server = self.serve("mariadb", volume)
        self.assertIn(mariadb(server, "SELECT @@innodb_doublewrite"), ["0", "OFF"])
        self.assertEqual(mariadb(server, "SELECT @@bind_address"), "127.0.0.1")
        mariadb(server, "CREATE DATABASE d; CREATE TABLE d.t(n int PRIMARY KEY, x text)")
        script.write_text("".join(f"INSERT INTO d.t VALUES ({n}, repeat('x', 900)); SELECT {n};\n" for n in range(1, 99_999)))
        options = {"stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL}
        with script.open() as sql, subprocess.Popen(["mariadb", *my(server), "-BNn"], stdin=sql, **options) as client:
            lines = [client.stdout.readline() for _ in range(300)]
            self.kill(server)
            last = int((lines + client.stdout.readlines())[-1])
        server, count = self.serve("mariadb", volume), f"SELECT count(*) FROM d.t WHERE n <= {last}"
        self.assertEqual(mariadb(server, count), str(last))
        self.assertRegex(mariadb(server, "CHECK TABLE d.t"), "OK$")

        replica, newer = self.serve("mariadb", volume, "--replica"), "SELECT count(*) FROM d.t WHERE n = 0"
        mariadb(server, "INSERT INTO d.t VALUES (0, 'newer')")
        self.assertEqual([mariadb(replica, count), mariadb(replica, newer)], [str(last), "0"])
        self.assertIn("READ ONLY", run("mariadb", *my(replica), "-e", "DELETE FROM d.t", status=1))
        replica.send_signal(signal.SIGUSR1)
        self.assertIn(b"ready", replica.stdout.readline())
        self.assertEqual(mariadb(replica, newer), "1")
        self.stop(replica)
        mariadb(server, "DELETE FROM d.t WHERE n = 0")

        run(QUORATE, "snapshot", volume, "before")
        mariadb(server, "DROP DATABASE d")
        past = self.serve("mariadb", volume, "--at", "before")
        mariadb(server, run("mariadb-dump", *my(past), "--databases", "d"))
        self.assertEqual(mariadb(server, count), str(last))
        self.stop(past)
        self.stop(server)
        self.assertIn("Shutdown complete", server.log())
        run(QUORATE, "verify", volume)
