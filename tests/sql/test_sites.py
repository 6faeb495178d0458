"""Several sites of `quorate serve` that share a bucket: live readers, promotions, switches and fail-over."""

import json
import shutil
import signal
import socket
import statistics
import subprocess
import time
import urllib.error
import urllib.request
from contextlib import closing, suppress
from pathlib import Path

import psycopg2
import pytest
from cluster import PASSWORD, ClusterCase
from common import PATIENCE, POSTGRES_18, QUORATE, free_port, run, until
from test_cluster import conditions

SYNCHRONOUS = ["backup-sync=on", "backup-lease=3s"]


def rows(connection, statement):
    with connection.cursor() as cursor:
        cursor.execute(statement)
        return cursor.description and cursor.fetchall()


def settings(site, *changes):
    return json.loads(run(QUORATE, "--json", "settings", site.volume, *changes))


def probes(site):
    """The answers of `/primary` and `/replica`, or none while the address is closed."""

    def probe(name):
        try:
            with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{address}/{name}", timeout=PATIENCE) as answer:
                return answer.status
        except urllib.error.HTTPError as refusal:
            return refusal.code
        except OSError:
            return None

    address = settings(site)["metrics"] or settings(site, f"metrics=127.0.0.1:{free_port()}")["metrics"]
    return probe("primary"), probe("replica")


class SiteCase(ClusterCase):
    def setUp(self):
        super().setUp()
        self.bucket = self.dir / "bucket"
        self.url = f"file://{self.bucket}"
        self.sites = []
        self.addCleanup(lambda: print(*(f"--- {site.volume}\n{site.log()}" for site in self.sites)))

    def primary(self, *changes, engine="postgres", volume=None, more=()):
        volume = volume or self.served_volume(engine)
        run(QUORATE, "settings", volume, f"backup={self.url}", "backup-rpo=1s", *changes)
        self.sites.append(self.serve(volume, engine, *more))
        listing = [QUORATE, "ls", self.url]
        until(
            lambda: f"{engine}/quorate.logins" in subprocess.run(listing, capture_output=True, text=True, timeout=PATIENCE, check=False).stdout
        )
        return self.sites[-1]

    def site(self, name, *more, engine="postgres", reads=True):
        reader = ["--reader-port", free_port()] if reads else []
        return self.again(str(self.dir / name), "--from", self.url, "--port", free_port(), *reader, *more, engine=engine)

    def again(self, volume, *more, engine="postgres", role="standby"):
        """Runs the command of a machine that has rebooted."""
        self.sites.append(self.spawn(volume, engine, [QUORATE, "--json", "serve", volume, *more]))
        if role:
            self.assertEqual(self.sites[-1].next_role(), role)
        return self.sites[-1]

    def write(self, sites, statement):
        """Runs a statement on the first site that takes the connection, once there is one."""
        hosts = {"host": ",".join("127.0.0.1" for _ in sites), "port": ",".join(str(site.port()) for site in sites)}
        found = []

        def connects():
            with suppress(psycopg2.OperationalError):
                # A time limit would also send the driver on from a port that hangs.
                found.append(psycopg2.connect(**hosts, user="postgres", password=PASSWORD, sslmode="require"))
            return found

        until(connects)
        with closing(found[0]) as connection, connection:
            return rows(connection, statement)

    def states(self, site):
        """The state of each site, by the name of its directory."""
        return {Path(one["name"]).name: one["state"] for one in site.status()["sites"].get("list", [])}

    def until_ready(self, site, *names):
        until(lambda: all(self.states(site).get(name) == "ready" for name in names), lambda: str(site.status()))

    def with_key(self):
        run(QUORATE, "key", "new", self.dir / "key")
        self.enterContext(pytest.MonkeyPatch.context()).setenv("QUORATE_KEY_FILE", str(self.dir / "key"))

    def session(self, site, reader=True, **options):
        return self.enterContext(closing(site.connect(reader, **options)))

    def shows(self, source, statement, value):
        """Waits until a session, or the reader endpoint of a site, has this answer."""

        def holds():
            if isinstance(source, psycopg2.extensions.connection):
                with suppress(psycopg2.errors.UndefinedTable):
                    return rows(source, statement) == [(value,)]
                return False
            with suppress(psycopg2.Error), closing(source.connect(reader=True)) as connection:
                return rows(connection, statement) == [(value,)]
            return False

        until(holds)

    def median_lag(self, near, far):
        writer, reader, lags = self.session(near, reader=False), self.session(far), []
        rows(writer, "CREATE TABLE beat AS SELECT 0 AS n")
        self.shows(reader, "TABLE beat", 0)
        for n in range(1, 31):
            time.sleep(self.random.random() / 2)
            rows(writer, f"UPDATE beat SET n = {n}")
            begun = time.monotonic()
            self.shows(reader, "TABLE beat", n)
            lags.append(time.monotonic() - begun)
        print(f"measured: a lag of {statistics.median(lags):.2f} s, and at most {max(lags):.2f} s")
        return statistics.median(lags)


class Sites(SiteCase):
    def test_a_site_reads_takes_over_and_is_followed_by_the_old_primary(self):
        near = self.primary(*SYNCHRONOUS, "protection=on", more=["--", "-c", "work_mem=7MB"])
        far = self.site("far")
        far.replicas(1)
        self.write([far, near], "CREATE TABLE t AS SELECT 1 AS n")
        self.shows(far, "TABLE t", 1)
        until(lambda: probes(far) == (503, 200))

        self.write([far, near], "INSERT INTO t VALUES (2)")
        self.kill(near)
        self.assertEqual(self.write([near, far], "INSERT INTO t VALUES (4); SELECT sum(n), current_setting('work_mem') FROM t"), [(7, "7MB")])
        until(lambda: probes(far) == (200, 200))
        self.assertLessEqual({"protection": "on", "backup": self.url, "backup_sync": "on"}.items(), settings(far).items())

        back = self.again(near.volume, "--reader-port", free_port())
        self.write([back, far], "INSERT INTO t VALUES (8)")
        self.shows(back, "SELECT sum(n) FROM t", 15)
        self.assertEqual(back.status()["site"]["role"], "standby")

        # With this lease only an offer can move the role in time.
        settings(far, "backup-lease=1h")
        self.until_ready(far, "volume")
        self.assertRaises(OSError, socket.create_server, ("127.0.0.1", near.port()))
        self.stop(far)
        self.assertEqual(self.write([far, back], "SELECT sum(n) FROM t"), [(15,)])


@pytest.mark.long
class AsynchronousSites(SiteCase):
    def test_a_session_outlasts_restarts_of_the_primary_and_a_promotion_elsewhere(self):
        near = self.primary("protection=on", "backup-keep=3d")
        heir, far = self.site("heir", reads=False), self.site("far")
        self.assertLess(self.median_lag(near, far), 5)
        session = self.session(far)
        near.sql("CREATE TABLE t AS SELECT 1 AS n; SELECT pg_switch_wal()")
        run(QUORATE, "cluster", "restart", near.volume)
        near.sql("UPDATE t SET n = 2")
        self.kill(near)
        near = self.again(near.volume, "--from", self.url, role="writer")
        near.sql("UPDATE t SET n = n + 1")
        self.shows(session, "TABLE t", 3)
        self.assertIn("not the primary", run(QUORATE, "cluster", "restart", far.volume, status=1))

        self.kill(near)
        # A site that has been the primary before has this setting.
        settings(heir, "replaces-origin=on")
        run(QUORATE, "promote", heir.volume)
        self.write([near, far, heir], "UPDATE t SET n = n + 1")
        self.shows(session, "TABLE t", 4)
        self.assertEqual(self.write([heir], "SELECT timeline_id FROM pg_control_checkpoint()"), [(2,)])
        self.assertLessEqual({"protection": "on", "backup_keep": "3d"}.items(), settings(heir).items())

    def test_replicas_follow_a_load_and_outlast_a_compaction(self):
        near = self.primary()
        bench = ["pgbench", "-h127.0.0.1", f"-p{near.port()}", "-Upostgres", "postgres"]
        near.sql("CREATE TABLE old AS SELECT generate_series(1, 100000) AS n; CHECKPOINT")
        far = self.site("far")
        session = self.session(far)
        run(*bench, "-i", "-s2", env=near.environment)
        settings(far, "readers=2")
        run(*bench, "-c4", "-T10", env=near.environment)
        total = "SELECT sum(abalance) FROM pgbench_accounts"
        self.shows(session, total, int(near.sql(total)))
        far.replicas(2)
        self.shows(far, total, int(near.sql(total)))
        self.stop(near)
        run(QUORATE, "compact", near.volume)
        self.again(near.volume, role="writer").sql("INSERT INTO old VALUES (0); CREATE TABLE done AS SELECT 1")
        self.shows(session, "TABLE done", 1)
        self.assertEqual(rows(session, "SELECT count(*) FROM old"), [(100001,)])
        self.assertNotIn("has failed", far.log())

    def test_replicas_are_made_anew_after_a_rewind_new_limits_and_an_upgrade(self):
        near = self.primary()
        far = self.site("far")
        near.sql("CREATE TABLE t AS SELECT 1 AS n")
        run(QUORATE, "snapshot", near.volume, "before")
        near.sql("UPDATE t SET n = 2")
        self.shows(far, "TABLE t", 2)
        run(QUORATE, "backtrack", near.volume, "--to", "before")
        near.sql("UPDATE t SET n = n + 10")
        self.shows(far, "TABLE t", 11)
        run(QUORATE, "cluster", "restart", near.volume, "--", "-c", "max_connections=150")
        self.shows(far, "SHOW max_connections", "150")
        run(QUORATE, "cluster", "upgrade", near.volume, "--bindir", POSTGRES_18)
        near.sql("UPDATE t SET n = 18")
        self.shows(far, "TABLE t", 18)

    def site_without(self, near, *directories, engine="postgres"):
        """A site named `far` that is ready, and for which these directories are empty."""
        script = "".join(f"mount -t tmpfs none {directory} && " for directory in directories) + 'exec "$@"'
        line = [QUORATE, "--json", "serve", self.dir / "far", "--from", self.url, "--port", self.ports.setdefault("far", free_port())]
        self.sites.append(far := self.spawn(str(self.dir / "far"), engine, ["unshare", "--mount", "sh", "-c", script, "sh", *line]))
        far.next_role()
        self.until_ready(near, "far")
        return far

    def own_library(self):
        (self.dir / "own").mkdir()
        return Path(shutil.copy(Path(run("pg_config", "--pkglibdir"), "auto_explain.so"), self.dir / "own"))

    def test_a_change_that_a_site_could_not_follow_is_refused(self):
        near, library = self.primary(), self.own_library()
        far = self.site_without(near, library.parent, POSTGRES_18)
        server, restart = near.status()["server_pid"], [QUORATE, "cluster", "restart", near.volume, "--"]
        refusal = run(QUORATE, "cluster", "upgrade", near.volume, "--bindir", POSTGRES_18, status=1)
        self.assertRegex(refusal, "far could no longer take over: .*PostgreSQL 18")
        self.assertRegex(run(*restart, f"--shared_preload_libraries={library}", status=1), "far could no longer take over: .*auto_explain")
        self.assertEqual((near.status()["server_pid"], self.states(near)["far"]), (server, "ready"))
        run(*restart, "--work_mem=7MB")
        # A site with options of its own is not affected by the primary's.
        settings(far, "server-options=--work_mem=8MB")
        run(*restart, f"--shared_preload_libraries={library}")

    def test_a_start_makes_no_change_that_a_site_could_not_follow(self):
        near, library = self.primary("backup-sync=on", "backup-lease=1h"), self.own_library()
        self.site_without(near, library.parent)
        preload = f"--shared_preload_libraries={library}"
        for stored, flags in ("", ["--", preload]), (preload, []):
            self.kill(near)
            settings(near, f"server-options={stored}")
            near = self.again(near.volume, *flags, role="writer")
            self.assertRegex(near.log(), "far could no longer take over: .*auto_explain.*was undone")
            self.assertEqual((near.sql("SHOW shared_preload_libraries"), settings(near)["server_options"]), ("", None))
        self.kill(near)
        near = self.again(near.volume, "--", "--work_mem=7MB", role="writer")
        self.assertEqual(near.sql("SHOW work_mem"), "7MB")
        self.until_ready(near, "far")

    def test_a_rewind_that_a_site_could_not_follow_is_refused(self):
        library = self.own_library()
        near = self.primary(more=["--", f"--shared_preload_libraries={library}"])
        near.sql("CREATE TABLE t AS SELECT 7")
        restart, rewind = [QUORATE, "cluster", "restart", near.volume, "--no-rehearsal", "--"], [QUORATE, "backtrack", near.volume, "--to"]
        run(QUORATE, "snapshot", near.volume, "library")
        run(*restart, "--wal_level=replica")
        run(QUORATE, "snapshot", near.volume, "plain")
        run(*restart, "--wal_level=logical")
        near.sql("SELECT pg_create_logical_replication_slot('feed', 'pgoutput')")
        far = self.site_without(near, library.parent)
        # No server could run the present slot with the past options, so that is not the site's fault.
        run(*rewind, "plain")
        self.until_ready(near, "far")
        self.assertRegex(run(*rewind, "library", status=1), "far could no longer take over: .*auto_explain")
        self.stop(far)
        run(QUORATE, "cluster", "upgrade", near.volume, "--bindir", POSTGRES_18, "--no-rehearsal")
        settings(far, f"bindir={POSTGRES_18}")
        far = self.site_without(near, run("pg_config", "--bindir"))
        self.assertRegex(run(*rewind, "plain", status=1), r"far could no longer take over: the volume needs PostgreSQL \d+")
        self.stop(far)
        settings(far, "bindir=")
        far = self.site_without(near)
        run(*rewind, "plain")
        self.until_ready(near, "far")
        # An upgrade that is cut short leaves this behind.
        settings(near, f"bindir={POSTGRES_18}")
        run(QUORATE, "switch", near.volume)
        self.assertEqual((far.next_role(), far.sql("TABLE t; SELECT version() LIKE '% 18.%'")), ("writer", "7\nf"))
        self.until_ready(far, "volume")

    def test_a_newer_mariadb_must_be_at_every_site(self):
        programs = self.dir / "programs"
        programs.mkdir()
        for name in "mariadb", "mariadb-admin", "mariadb-upgrade", "mariadb-check":
            (programs / name).symlink_to(shutil.which(name))
        (programs / "mariadbd").write_text(
            '#!/bin/sh\n[ "$1" != --version ] || exec echo mariadbd Ver 99.1.0-MariaDB\n'
            f'exec {shutil.which("mariadbd")} "$@" --max-error-count=77'
        )
        (programs / "mariadbd").chmod(0o755)
        near = self.primary(engine="mariadb")
        far = self.site_without(near, programs, engine="mariadb")
        refusal, restart = "far could no longer take over: it has no MariaDB 99.1", [QUORATE, "cluster", "restart", near.volume]
        settings(near, f"bindir={programs}")
        self.assertIn(refusal, run(*restart, status=1))
        self.stop(near)
        near = self.again(near.volume, "--bindir", programs, engine="mariadb", role="writer")
        self.assertIn(refusal, near.log())
        self.assertEqual(near.sql("SELECT @@max_error_count"), "64")
        self.stop(far)
        far = self.site_without(near, engine="mariadb")
        settings(near, f"bindir={programs}")
        run(*restart)
        # The site rehearses again once it has the new record, and a switch is refused meanwhile.
        until(lambda: subprocess.run([QUORATE, "switch", near.volume], check=False).returncode == 0)
        self.assertEqual((far.next_role(), far.sql("SELECT @@max_error_count")), ("writer", "77"))

    def test_the_record_has_the_names_and_replaces_the_files_of_format_5(self):
        near = self.primary("reader-lag=7s", more=["--tls-name", "db.example", "--", "--work_mem=7MB"])
        self.stop(near)
        run(QUORATE, "export", near.volume, "serve-server", self.dir / "record")
        record = json.loads((self.dir / "record").read_text())
        (self.dir / "old").write_text(record.pop("settings"))
        self.assertEqual(record.pop("last_options"), {"postgres": ["--work_mem=7MB"]})
        (self.dir / "options").write_text("--maintenance_work_mem=9MB\0")
        (self.dir / "record").write_text(json.dumps(record))
        run(QUORATE, "import", near.volume, self.dir / "options", "--name", "postgres/quorate.options")
        run(QUORATE, "import", near.volume, self.dir / "old", "--name", "serve-settings")
        run(QUORATE, "import", near.volume, self.dir / "record", "--name", "serve-server")
        run(QUORATE, "backup", "run", near.volume, self.url, "--once")
        far = self.site("far")
        self.assertEqual(settings(far)["reader_lag"], "7s")
        self.shows(far, "SHOW maintenance_work_mem", "9MB")
        show = ["openssl", "s_client", "-starttls", "postgres", "-connect"]
        for is_reader in True, False:
            far.replicas(1)
            certificate = run(*show, f"127.0.0.1:{far.port(is_reader)}", input="")
            self.assertIn("db.example", run("openssl", "x509", "-text", input=certificate))
            if is_reader:
                run(QUORATE, "promote", far.volume)
                self.assertEqual(far.next_role(), "writer")
        self.assertNotRegex(run(QUORATE, "ls", far.volume), "serve-settings|quorate.options")

    def test_replicas_take_no_connection_under_old_rules_and_end_with_the_libraries(self):
        near = self.primary()
        near.sql(f"CREATE USER app PASSWORD '{PASSWORD}'")
        far, data = self.site("far"), Path(near.facts["data"])
        self.shows(far, "SELECT count(*) FROM pg_roles WHERE rolname = 'app'", 1)
        session = self.session(far, user="app", dbname="postgres")
        (data / "pg_hba.conf").write_text("host all app all reject\n" + (data / "pg_hba.conf").read_text())
        near.sql("SELECT pg_reload_conf(); CHECKPOINT")
        far.status_when(lambda now: now["replicas"][-1]["number"] > 1)
        self.assertRaisesRegex(psycopg2.OperationalError, "rejects", far.connect, reader=True, user="app", dbname="postgres")
        rows(session, "SELECT 1")
        (data / "quorate.collations").write_text("glibc 2.17")
        near.sql("CHECKPOINT")
        far.status_when(lambda now: all(one["state"] == "starting" for one in now["replicas"]))
        self.assertRaises(psycopg2.Error, rows, session, "SELECT 1")

    def test_a_site_without_the_programs_says_so(self):
        self.primary()
        far = self.site("far")
        programs = self.dir / "programs"
        programs.symlink_to(POSTGRES_18)
        settings(far, f"bindir={programs}")
        programs.unlink()
        until(lambda: "will not promote" in conditions(far.volume).get("fail_over_blocked", ""))
        settings(far, "bindir=")
        until(lambda: "fail_over_blocked" not in conditions(far.volume))

    def test_a_switch_that_no_site_answers_is_reported(self):
        near = self.primary()
        self.start("follow", self.dir / "far", "--from", self.url)
        until(lambda: self.states(near).get("far") == "manual")
        run(QUORATE, "switch", near.volume)
        until(lambda: "no_primary" in conditions(near.volume))
        run(QUORATE, "promote", near.volume)
        self.write([near], "CREATE TABLE t ()")
        self.assertNotIn("no_primary", conditions(near.volume))

    def test_a_standby_of_the_former_bucket_warns_and_is_not_promoted(self):
        near = self.primary()
        far = self.site("far", reads=False)
        self.until_ready(near, "far")
        settings(near, f"backup={self.url}-new")
        until(lambda: f"{self.url}-new" in conditions(far.volume).get("site_not_ready", ""))
        refusal = run(QUORATE, "promote", far.volume, status=1)
        run(QUORATE, "forget", far.volume, "--site", refusal.rstrip("`").split()[-1])
        run(QUORATE, "promote", far.volume)

    def test_settings_travel_unless_a_site_overrides_them(self):
        near = self.primary("sleep-after=1h", "reader-lag=7s")
        far = self.site("far", "--sleep-after", "2h", reads=False)
        settings(near, "sleep-after=3h", "reader-lag=8s")
        until(lambda: settings(far)["reader_lag"] == "8s")
        self.assertEqual(settings(far)["sleep_after"], "2h")
        settings(far, "sleep-after=")
        until(lambda: settings(far)["sleep_after"] == "3h")
        settings(near, "env=NOT_SET_AT_THE_STANDBY")
        until(lambda: "NOT_SET_AT_THE_STANDBY" in conditions(far.volume).get("secrets_differ", ""))
        self.until_ready(near, "far")

    def test_a_standby_takes_over_with_the_primarys_new_certificate_and_user(self):
        near = self.primary()
        far = self.site("far", reads=False)
        chain, key = self.dir / "chain.pem", self.dir / "key.pem"
        run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=new.example", "-keyout", key, "-out", chain)
        settings(near, f"tls-cert={chain}", f"tls-key={key}", "user=daemon")
        self.assertEqual(far.next_role(), "standby")
        self.until_ready(near, "far")
        self.kill(near)
        run(QUORATE, "promote", far.volume)
        self.assertEqual(far.next_role(), "writer")
        self.assertIn("new.example", run("openssl", "s_client", "-starttls", "postgres", "-connect", f"127.0.0.1:{far.port()}", input=""))
        self.assertEqual(run("ps", "-o", "user=", far.facts["pid"]), "daemon")

    def test_a_standby_finishes_the_upgrade_of_a_primary_that_has_died(self):
        near = self.primary("backup-sync=on")
        far = self.site("far", reads=False)
        near.sql("CREATE TABLE t AS SELECT md5(n::text) FROM generate_series(1, 30000) n; CREATE INDEX ON t (lower(md5))")
        self.until_ready(near, "far")
        self.spawn("", "", [QUORATE, "cluster", "upgrade", near.volume, "--bindir", POSTGRES_18])
        near.logged("upgrading to PostgreSQL 18")
        near.logged("checking or rebuilding indexes")
        self.kill(near)
        self.assertEqual(far.next_role(), "writer")
        self.assertEqual(far.sql("SELECT count(*), current_setting('server_version_num')::int / 10000 FROM t"), "30000|18")
        self.assertNotIn("will not promote itself", far.log())

    def test_replicas_sleep_and_wake(self):
        near = self.primary()
        far = self.site("far", "--sleep-after", "2s")
        far.status_when(lambda now: now["server"] == "asleep" and not now["replicas"])
        until(lambda: probes(far) == (503, 200))
        near.sql("CREATE TABLE t AS SELECT 1")
        self.shows(far, "TABLE t", 1)
        self.assertGreater(far.status()["wakes"], 0)

    def test_sixteen_replicas(self):
        near = self.primary()
        far = self.site("far", "--readers", "16")
        far.replicas(16)
        sessions = [self.session(far) for _ in range(16)]
        near.sql("CREATE TABLE t AS SELECT 1")
        for session in sessions:
            self.shows(session, "TABLE t", 1)
        self.stop(far)

    def test_certificates_and_tokens(self):
        near = self.primary()
        near.sql("CREATE USER app IN ROLE quorate_token")
        token = run(QUORATE, "token", near.volume, "--user", "app")
        run(QUORATE, "export", near.volume, "serve-ca.crt", self.dir / "ca.crt")
        far = self.site("far")
        until(lambda: "tls.keys and token.key" in conditions(far.volume).get("secrets_differ", ""))
        self.shows(far, "SELECT count(*) FROM pg_roles WHERE rolname = 'app'", 1)
        self.session(far, user="app", dbname="postgres", password=run(QUORATE, "token", far.volume, "--user", "app"))
        with self.assertRaisesRegex(psycopg2.OperationalError, "authentication failed"):
            far.connect(reader=True, password="wrong")

        for secret in "tls.keys", "token.key":
            shutil.copy(Path(near.volume, secret), far.volume)
        until(lambda: not conditions(far.volume))
        login = {"user": "app", "dbname": "postgres", "password": token, "sslmode": "verify-full", "sslrootcert": self.dir / "ca.crt"}
        self.session(far, **login)
        run(QUORATE, "promote", far.volume)
        self.assertEqual(far.next_role(), "writer")
        self.session(far, reader=False, **login)
        self.assertNotIn("certificate authority", far.log())

    def test_a_replaced_primary_keeps_its_last_commits_and_takes_no_more(self):
        near = self.primary()
        far = self.site("far", reads=False)
        self.stop(near)
        run(QUORATE, "put", near.volume, "t", "only", "here")
        run(QUORATE, "promote", far.volume)
        back = self.again(near.volume, role=None)
        back.logged(f"`quorate follow {near.volume} --from {self.url} --once --destroy`")
        self.assertIn(f"`quorate postgres {near.volume} --replica`", back.log())
        self.stop(self.start("postgres", near.volume, "--replica", "--port", free_port()))
        self.assertIn("refused", near.sql("SELECT 1", status=2))
        self.assertEqual(back.status()["site"]["role"], "waiting")
        self.assertNotIn("ready to accept connections", back.log())
        self.assertEqual(run(QUORATE, "get", near.volume, "t", "only"), "here")
        run(QUORATE, "follow", near.volume, "--from", self.url, "--once", "--destroy")
        self.assertEqual(back.next_role(), "standby")
        back.status_when(lambda now: now["site"]["last_commit"])
        self.assertRegex(run(QUORATE, "cluster", "status", back.volume), r"last commit:? +\d")


@pytest.mark.long
class SwitchedSites(SiteCase):
    def switch_and_back(self, *changes, engine="postgres"):
        near = self.primary(*changes, engine=engine)
        far = self.site("far", engine=engine)
        # Only a clean stop keeps the rows of an unlogged table.
        near.sql(f"CREATE SCHEMA d; CREATE {'UNLOGGED' if engine == 'postgres' else ''} TABLE d.t AS SELECT 0 AS n")
        for count, (old, new) in enumerate([(near, far), (far, near), (near, far)], 1):
            old.sql("UPDATE d.t SET n = n + 1")
            begun = time.monotonic()
            run(QUORATE, "switch", old.volume)
            self.assertEqual(new.next_role(), "writer")
            self.assertEqual(new.sql("SELECT n FROM d.t"), str(count))
            print(f"measured: a switch of {time.monotonic() - begun:.1f} s")
            self.assertEqual(old.next_role(), "standby")
        self.assertNotIn("new certificate authority", near.log())
        self.assertIn("certificate authority differs", near.log())
        return far

    def test_asynchronous(self):
        self.switch_and_back("protection=on")

    def test_synchronous(self):
        self.switch_and_back("backup-sync=on")

    def test_a_second_process_of_the_old_primary_closes_the_port_too(self):
        near = self.primary()
        second, far = self.again(near.volume), self.site("far", reads=False)
        run(QUORATE, "switch", near.volume)
        self.assertEqual([site.next_role() for site in (near, second, far)], ["standby", "standby", "writer"])
        self.assertEqual(self.write([near, far], "SELECT 1"), [(1,)])

    def test_mariadb(self):
        self.switch_and_back("backup-sync=on", engine="mariadb").logged("MariaDB cannot run replicas on a standby")


@pytest.mark.long
class SynchronousSites(SiteCase):
    def test_a_new_volume_with_a_key(self):
        self.with_key()
        near = self.primary("engine=postgres", "backup-sync=on", volume=self.volume())
        far = self.site("far")
        self.assertLess(self.median_lag(near, far), 5)
        self.kill(near)
        begun = time.monotonic()
        self.assertEqual(self.write([near, far], "UPDATE beat SET n = n + 1 RETURNING n"), [(31,)])
        print(f"measured: a fail-over of {time.monotonic() - begun:.1f} s")

    def test_five_sites_choose_by_tier_and_a_paused_primary_rejoins(self):
        near = self.primary("backup-sync=on")
        sites = [self.site(f"site-{number}", reads=number == 0) for number in range(5)]
        for site, tier in zip(sites, ["never", 15, 15, 0, 15], strict=True):
            settings(site, f"standby-tier={tier}")
        session = self.session(sites[0])
        near.sql("CREATE TABLE t AS SELECT 1 AS n")
        near.send_signal(signal.SIGSTOP)
        self.write(sites, "UPDATE t SET n = n + 1")
        near.send_signal(signal.SIGCONT)
        self.assertEqual(near.next_role(), "standby")
        self.shows(session, "TABLE t", 2)
        self.assertEqual([site.status()["site"]["role"] for site in sites], ["standby"] * 3 + ["primary", "standby"])

    def test_the_mode_changes_while_it_serves_and_the_bucket_goes_away(self):
        near = self.primary()
        far = self.site("far")
        settings(far, "standby-tier=never")
        for count, mode in enumerate(["on", "off", "on"]):
            settings(near, f"backup-sync={mode}", "backup-lease=3s")
            near.sql(f"CREATE TABLE t{count} AS SELECT 1")
            self.shows(far, f"TABLE t{count}", 1)
        self.assertIn("the lease is 3", run(QUORATE, "info", near.volume))
        self.assertIn("change backup-sync there", run(QUORATE, "settings", far.volume, "backup-sync=off", status=2))
        session, server = self.session(near, reader=False), near.status()["server_pid"]

        away = self.bucket.rename(self.dir / "away")
        until(lambda: probes(near)[0] == 503)
        self.assertIn("lost its lease", near.sql("SELECT 1", status=2))
        self.assertRaises(psycopg2.OperationalError, rows, session, "SELECT 1")
        far.status_when(lambda now: now["replicas"][0]["lag_seconds"] > 6)
        self.assertEqual(far.sql("TABLE t2", reader=True), "1")
        away.rename(self.bucket)
        self.write([far, near], "DROP TABLE t0")
        self.assertEqual(near.status()["server_pid"], server)

        self.bucket.rename(away)
        near.logged("the writer port stays closed")
        self.assertIn("refused", near.sql("SELECT 1", status=2))
        self.stop(far)
        far = self.again(far.volume)
        self.assertEqual(far.sql("TABLE t2", reader=True), "1")
        self.stop(far)
        self.assertIn("--force", run(QUORATE, "settings", near.volume, "backup-sync=off", status=1))
        settings(near, "backup-sync=off", "--force")
        self.write([near], "CREATE TABLE alone AS SELECT 1")
        away.rename(self.bucket)
        self.shows(self.again(far.volume), "TABLE alone", 1)
