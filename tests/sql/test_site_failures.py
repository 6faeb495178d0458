"""The role follows the service: sites whose servers hang, fail to start, stop or are lost."""

import os
import re
import shlex
import shutil
import signal
import socket
import threading
import time
import urllib.request
from contextlib import suppress
from pathlib import Path

import psycopg2
import pytest
from common import PATIENCE, QUORATE, free_port, run, until
from packages import ROOT
from test_cluster import conditions
from test_sites import SiteCase, probes, rows, settings


@pytest.mark.long
class FailingSites(SiteCase):
    def pair(self, *changes, **options):
        near = self.primary("backup-sync=on", *changes, **options)
        far = self.site("far", reads=False, engine=near.engine)
        self.until_ready(near, "far")
        return near, far

    def takes_over(self, site, what):
        begun = time.monotonic()
        self.assertEqual(site.next_role(), "writer")
        site.sql("CREATE SCHEMA taken_over")
        print(f"measured: {time.monotonic() - begun:.1f} s to the next commit after {what}")

    def test_three_sites_start_with_one_command_and_keep_their_clients(self):
        self.with_key()
        line = ["--from", self.url, "--create", "--engine", "postgres", "--password-file", self.password_file]
        waiting = self.again(str(self.dir / "late"), "--from", self.url, "--port", free_port(), role=None)
        waiting.logged("waiting for the primary")
        sites = [self.again(str(self.dir / name), *line, "--port", free_port(), role=None) for name in "ab"] + [waiting]
        roles = [site.next_role() for site in sites]
        self.assertEqual(sorted(roles), ["standby", "standby", "writer"])
        first = sites.pop(roles.index("writer"))
        first.sql("CREATE USER app IN ROLE quorate_token")
        run(QUORATE, "export", first.volume, "serve-ca.crt", self.dir / "ca.crt")
        self.until_ready(first, *(Path(site.volume).name for site in sites))

        # A revoked key goes at all sites.
        run(QUORATE, "token", first.volume, "--user", "app")
        Path(first.volume, "token.key").unlink()
        token = run(QUORATE, "token", first.volume, "--user", "app")
        key = Path(first.volume, "token.key").read_bytes()
        until(lambda: all(Path(site.volume, "token.key").read_bytes() == key for site in sites))
        until(lambda: not any(conditions(site.volume) for site in [first, *sites]))
        stored = b"".join(file.read_bytes() for file in (self.bucket / "sites").iterdir())
        self.assertFalse(key.strip() in stored or b"PRIVATE KEY" in stored)

        self.assertIn("late has taken over", run(QUORATE, "switch", first.volume, "--to", "late"))
        self.assertEqual(waiting.next_role(), "writer")
        verified = {"sslmode": "verify-full", "sslrootcert": self.dir / "ca.crt"}
        self.session(waiting, reader=False, user="app", dbname="postgres", password=token, **verified)
        self.assertRegex(run(QUORATE, "cluster", "status", waiting.volume), r"sites +\S+/a: ")
        until(lambda: probes(waiting)[0] == 200)
        page = urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{settings(waiting)['metrics']}/status")
        self.assertIn(str(self.dir / "b"), page.read().decode())

    def test_a_hung_server_without_clients_gives_way(self):
        near, far = self.pair()
        os.kill(near.status()["server_pid"], signal.SIGSTOP)
        self.takes_over(far, "a hang")
        self.until_ready(far, "volume")
        self.assertRegex(near.log(), r"offered the primary's role to another one, because .* server is not working")
        self.assertRegex(near.log(), r"has not responded to new connections.*\[server_down\]")
        self.assertNotRegex(near.log(), "bucket_away|--force")

    def test_a_start_a_switch_and_a_rejoin_log_their_causes_and_no_warning(self):
        self.with_key()
        line = ["--from", self.url, "--create", "--engine", "postgres", "--password-file", self.password_file]
        ports = {name: ["--port", free_port(), "--reader-port", free_port()] for name in "ab"}
        near = self.again(str(self.dir / "a"), *line, *ports["a"], role=None)
        near.logged("created a volume")
        far = self.again(str(self.dir / "b"), *line, *ports["b"])
        self.assertEqual(near.next_role(), "writer")
        self.until_ready(near, "b")
        run(QUORATE, "switch", near.volume)
        self.assertEqual([near.next_role(), far.next_role()], ["standby", "writer"])
        self.until_ready(far, "a")
        logs = near.log() + far.log()
        self.kill(far)
        self.takes_over(near, "a kill")
        back = self.again(far.volume)
        self.until_ready(near, "b")
        logs += back.log()
        warnings = [line for line in logs.splitlines() if line.startswith('{"warning"')]
        # The test has one disk, and on a busy machine a start may really take more than 30 s.
        self.assertEqual([line for line in warnings if not re.search("on one device|is still catching up", line)], [])
        for site, cause in [
            (near, "because a switchover was requested"),
            (far, "now the primary, because the last one has offered the role"),
            (near, "now the primary, because the last one's lease has expired"),
            (back, "now a standby, because"),
        ]:
            self.assertIn(cause, site.log())

    def test_a_hung_mariadb_gives_way(self):
        near, far = self.pair(engine="mariadb")
        os.kill(near.status()["server_pid"], signal.SIGSTOP)
        self.takes_over(far, "a hang of MariaDB")

    def test_a_server_whose_commits_hang_gives_way(self):
        near, far = self.pair()
        near.sql("CREATE TABLE t ()")
        sessions = [self.session(near, reader=False) for _ in range(2)]
        holder = sessions[0].get_backend_pid()

        def commit(session):
            with suppress(psycopg2.Error):
                while True:
                    rows(session, "INSERT INTO t DEFAULT VALUES")

        def blocks_the_log():
            os.kill(holder, signal.SIGCONT)
            time.sleep(0.05)
            os.kill(holder, signal.SIGSTOP)
            time.sleep(0.5)
            return near.sql(f"SELECT wait_event ILIKE 'walsync' FROM pg_stat_activity WHERE pid = {holder}") == "t"

        for session in sessions:
            threading.Thread(target=commit, args=[session], daemon=True).start()
        until(blocks_the_log)
        self.takes_over(far, "a hang of commits")

    def test_a_site_without_a_library_is_passed_over_and_a_primary_without_it_gives_way(self):
        library = self.dir / "extra.so"
        shutil.copy(next(Path(run("pg_config", "--pkglibdir")).glob("auto_explain.so")), library)
        near, far = self.pair(more=["--", "-c", f"shared_preload_libraries={library}"])
        settings(far, "server-options=-c shared_preload_libraries=missing")
        until(lambda: "missing" in conditions(near.volume).get("site_not_ready", ""))
        self.assertIn("no site could take over", run(QUORATE, "switch", near.volume, status=1))
        settings(far, "server-options=-c shared_preload_libraries=auto_explain")
        self.until_ready(near, "far")
        library.unlink()
        os.kill(near.status()["server_pid"], signal.SIGKILL)
        self.takes_over(far, "a server that cannot start")

    def test_a_switch_to_a_dead_site_comes_back(self):
        near, far = self.pair()
        self.kill(far)
        self.assertIn("has not taken over", run(QUORATE, "switch", near.volume, status=3))
        self.write([near], "CREATE TABLE t ()")

    def test_a_restart_keeps_the_role_under_systemd_and_during_a_pause(self):
        manager = self.enterContext(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM))
        manager.bind(str(self.dir / "notify"))
        threading.Thread(target=lambda: list(iter(lambda: manager.recv(999), b"")), daemon=True).start()
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("NOTIFY_SOCKET", str(self.dir / "notify"))
            near, far = self.pair("backup-lease=1h")
        near.send_signal(signal.SIGINT)
        self.assertEqual(near.wait(PATIENCE), 0)
        self.assertEqual(settings(near)["served"], "on")
        near = self.again(near.volume, role="writer")

        settings(near, "backup-lease=3s")
        settings(far, "failover=off")
        self.assertEqual(settings(near)["failover"], "off")
        until(lambda: "paused" in conditions(far.volume).get("site_not_ready", ""))
        self.stop(near)
        until(lambda: "no_primary" in conditions(far.volume))
        near = self.again(near.volume, role="writer")
        settings(near, "failover=on")
        until(lambda: not conditions(near.volume))

    def test_a_resumed_primary_forwards_nothing(self):
        near, far = self.pair("backup-lease=3s")
        session = self.session(near, reader=False)
        near.send_signal(signal.SIGSTOP)
        self.takes_over(far, "a pause")
        threading.Timer(1, near.send_signal, [signal.SIGCONT]).start()
        self.assertRaises(psycopg2.OperationalError, rows, session, "SELECT 1")

    def test_two_processes_of_a_standby_share_the_closed_port(self):
        near, far = self.pair("backup-lease=3s")
        second = self.again(far.volume)
        self.kill(near)
        self.write([far], "CREATE TABLE t ()")
        far.status_when(lambda now: now["standbys"])
        self.assertEqual([far.poll(), second.poll()], [None, None])

    def test_a_standby_without_the_new_key_keeps_saying_so(self):
        self.with_key()
        near, far = self.pair("engine=postgres", volume=self.volume())
        run(QUORATE, "key", "new", self.dir / "new")
        run(QUORATE, "key", "set", near.volume, self.dir / "new")
        del os.environ["QUORATE_KEY_FILE"]
        near.sql("CREATE TABLE t ()")
        until(lambda: "key" in conditions(near.volume).get("site_not_ready", ""))
        for _ in range(10):
            time.sleep(0.4)
            self.assertIn("key", conditions(far.volume).get("fail_over_blocked", ""))

    def test_a_switch_is_refused_at_a_standby_and_at_a_primary_without_the_new_key(self):
        self.with_key()
        near, far = self.pair("engine=postgres", volume=self.volume())
        self.assertIn("is a standby", run(QUORATE, "switch", far.volume, status=1))
        self.stop(far)
        run(QUORATE, "key", "new", self.dir / "new")
        run(QUORATE, "key", "set", near.volume, self.dir / "new")
        near.sql("CREATE TABLE t ()")
        os.environ["QUORATE_KEY_FILE"] = str(self.dir / "new")
        run(QUORATE, "follow", far.volume, "--from", self.url, "--once")
        far = self.again(far.volume)
        self.until_ready(near, "far")
        server = near.status()["server_pid"]
        self.assertIn("key", run(QUORATE, "switch", near.volume, status=1))
        self.assertEqual(near.status()["server_pid"], server)
        self.assertNotIn("check_incomplete", far.log())

    def test_an_asynchronous_primary_that_was_put_back_is_refused(self):
        near = self.primary()
        self.stop(near)
        run("cp", "-a", "--sparse=always", near.volume, self.dir / "image")
        near = self.again(near.volume, role="writer")
        near.sql("CREATE TABLE t ()")
        self.stop(near)
        shutil.rmtree(near.volume)
        (self.dir / "image").rename(near.volume)
        self.assertIn("is an older copy", run(QUORATE, "serve", near.volume, status=1))
        run(QUORATE, "backup", "run", near.volume, self.url, "--adopt", "--once")
        self.again(near.volume, role="writer").sql("CREATE TABLE t ()")

    def test_a_primary_that_is_killed_during_a_pause_stays_the_primary(self):
        near, far = self.pair("backup-lease=3s")
        settings(near, "failover=off")
        until(lambda: "paused" in conditions(far.volume).get("site_not_ready", ""))
        self.kill(near)
        until(lambda: "no_primary" in conditions(far.volume))
        self.again(near.volume, role="writer").sql("CREATE TABLE t ()")

    def test_a_promotion_during_a_pause_is_followed_by_the_old_primary(self):
        near, far = self.pair()
        near.sql("CREATE TABLE t AS SELECT 1")
        settings(near, "failover=off")
        run(QUORATE, "promote", far.volume)
        self.assertEqual([far.next_role(), near.next_role()], ["writer", "standby"])
        settings(near, "failover=on")
        self.until_ready(far, "volume")
        self.assertEqual(far.sql("TABLE t"), "1")

    def test_a_lost_standby_changes_no_role_and_is_missed_until_it_is_forgotten(self):
        near, far = self.pair()
        session = self.session(near, reader=False)
        self.kill(far)
        until(lambda: "far has stopped reporting" in conditions(near.volume).get("site_not_ready", ""))
        rows(session, "CREATE TABLE t ()")
        run(QUORATE, "forget", near.volume, "--site", "far")
        until(lambda: not conditions(near.volume))

    def test_all_sites_lose_power_and_return_with_other_host_names(self):
        near, far = self.pair("backup-lease=3s")
        near.sql("CREATE TABLE t AS SELECT 1")
        self.kill(near)
        self.kill(far)
        renamed = ["unshare", "--uts", "sh", "-c", 'hostname renamed && exec "$@"', "sh", QUORATE, "--json", "serve"]
        self.sites += [self.spawn(site.volume, "postgres", [*renamed, site.volume]) for site in (far, near)]
        self.assertEqual(self.write([near, far], "TABLE t"), [(1,)])

        def knows_only_the_new_names():
            listed = near.status()["sites"]["list"]
            return sorted((one["name"].split(":")[0], one["state"]) for one in listed) == [("renamed", "primary"), ("renamed", "ready")]

        until(knows_only_the_new_names)

    def test_a_standby_that_was_down_takes_over_with_the_commits_that_it_missed(self):
        near, far = self.pair("backup-lease=3s")
        self.stop(far)
        near.sql("CREATE TABLE t AS SELECT 1")
        self.stop(near)
        self.again(far.volume)
        self.assertEqual(self.write([far], "TABLE t"), [(1,)])
        self.again(near.volume)

    def test_a_new_machine_replaces_all_lost_sites(self):
        near, far = self.pair("backup-lease=3s")
        near.sql("CREATE TABLE t AS SELECT 1")
        self.kill(far)
        self.kill(near)
        new = self.site("new", "--create", "--engine", "postgres", reads=False)
        self.assertEqual(self.write([new], "TABLE t"), [(1,)])
        until(lambda: self.states(new).get("new") == "primary")
        for name in "far", "volume":
            run(QUORATE, "forget", new.volume, "--site", name)
        until(lambda: not conditions(new.volume))

    def test_the_site_of_another_database_is_refused(self):
        self.primary("backup-sync=on")
        other = self.dir / "other"
        line = ["--create", "--engine", "postgres", "--port", free_port()]
        self.stop(self.again(str(other), "--from", f"{self.url}-other", *line, role="writer"))
        self.assertIn("whose backup is not", run(QUORATE, "serve", other, "--from", self.url, *line, status=2))

    def test_a_switch_replaces_a_hung_server(self):
        near, far = self.pair()
        os.kill(near.status()["server_pid"], signal.SIGSTOP)
        begun = time.monotonic()
        run(QUORATE, "switch", near.volume)
        print(f"measured: a switch of {time.monotonic() - begun:.1f} s")
        self.write([far], "CREATE TABLE t ()")

    def test_a_server_that_is_locked_out_of_its_directory_gets_it_back(self):
        near, far = self.pair()
        run("runuser", "-u", "postgres", "--", "chmod", "0", near.facts["data"])
        self.write([near, far], "CREATE TABLE t ()")


@pytest.mark.long
class Manual(SiteCase):
    """Runs the commands of src/manual/sites.md. Each site has a directory with `db` and `db.key`."""

    def setUp(self):
        super().setUp()
        self.with_key()
        self.time = ""
        line = ["--from", self.url, "--create", "--engine", "postgres", "--password-file", self.password_file]
        for name, role in ("a", "writer"), ("b", "standby"):
            (self.dir / name).mkdir()
            shutil.copy(self.dir / "key", self.dir / name / "db.key")
            self.again(str(self.dir / name / "db"), *line, "--port", free_port(), role=role)
        self.until_both_work(self.sites[0])

    def until_both_work(self, primary):
        until(lambda: sorted(one["state"] for one in primary.status()["sites"].get("list", [])) == ["primary", "ready"])

    def follow(self, heading, block, site):
        """Runs a block of commands at a site, and returns the `serve` that it starts."""
        section = (ROOT / "src/manual/sites.md").read_text().split(f"## {heading}\n")[1].split("\n## ")[0]
        text = re.findall(r"```sh\n(.*?)```", section, re.DOTALL)[block].replace("s3://backups/db", self.url).replace("10m ago", self.time)
        home = Path(site.volume).parent
        for program, *words in map(shlex.split, text.strip().splitlines()):
            if words[0] == "serve":
                self.sites.append(self.spawn(site.volume, "postgres", [QUORATE, "--json", *words, "--port", site.port()], cwd=home))
                self.sites[-1].next_role()
            else:
                run(QUORATE if program == "quorate" else program, *words, cwd=home)
        return self.sites[-1]

    def check_failover(self, near, far, expected):
        self.until_both_work(near)
        near.sql("INSERT INTO t VALUES (100)")
        self.kill(near)
        self.assertEqual(self.write([far], "SELECT sum(n) FROM t"), [(100 + expected,)])

    def test_the_bucket_is_gone(self):
        near, far = self.sites
        near.sql("CREATE TABLE t AS SELECT 1 AS n")
        self.bucket.rename(self.dir / "lost")
        until(lambda: "bucket_away" in conditions(near.volume))
        self.stop(far)
        self.follow("When the bucket is gone", 0, near)
        self.write([near], "INSERT INTO t VALUES (2)")
        self.assertNotIn("the lease was renewed", near.log())
        self.check_failover(near, self.follow("When the bucket is gone", 1, far), 3)

    def make_a_mistake(self, near):
        near.sql("CREATE TABLE t AS SELECT 1 AS n")
        time.sleep(2)
        self.time = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        time.sleep(2)
        near.sql("UPDATE t SET n = 2")

    def test_all_sites_are_rewound(self):
        near, far = self.sites
        run(QUORATE, "window", near.volume, "1d")
        self.make_a_mistake(near)
        self.follow("Take all sites back to a time", 0, near)
        self.check_failover(near, far, 1)

    def test_all_sites_are_restored(self):
        near, far = self.sites
        self.make_a_mistake(near)
        self.stop(far)
        self.stop(near)
        near = self.follow("Take all sites back to a time", 1, near)
        self.check_failover(near, self.follow("When the bucket is gone", 1, far), 1)
