"""`quorate fork --reset` while `quorate serve` runs on the fork."""

import json
import subprocess
from pathlib import Path

import pytest
from cluster import PASSWORD, ClusterCase
from common import PATIENCE, QUORATE, free_port, run, until
from test_logins import ask


class Reset(ClusterCase):
    def serve_fork(self, volume, engine, *more, **options):
        directories = ",".join(f"{volume}/az-{az}/forks/trial" for az in range(3))
        port = self.ports.setdefault(directories, free_port())
        server = self.serve(volume, engine, "--fork", "trial", "--port", port, *more, **options)
        server.volume = directories
        return server

    def family(self, engine, *more):
        """A served parent with the rows 1 and 3, and its served fork with 1 and 2."""
        volume = self.served_volume(engine)
        parent = self.serve(volume, engine)
        with_password = "PASSWORD" if engine == "postgres" else "IDENTIFIED BY"
        parent.sql(f"CREATE USER app {with_password} 'Old-1'; GRANT quorate_token TO app")
        parent.sql("CREATE SCHEMA s; CREATE TABLE s.t (n INT); INSERT INTO s.t VALUES (1)")
        run(QUORATE, "snapshot", volume, "monday")
        run(QUORATE, "fork", volume, "trial")
        fork = self.serve_fork(volume, engine, *more)
        fork.sql("INSERT INTO s.t VALUES (2)")
        parent.sql("INSERT INTO s.t VALUES (3)")
        return volume, parent, fork

    @staticmethod
    def rows(server, **where):
        return server.sql("SELECT n FROM s.t ORDER BY n", **where).split()

    @staticmethod
    def token(server):
        return json.loads(run(QUORATE, "--json", "token", server.volume, "--user", "app"))["token"]

    def test_the_same_endpoint_and_logins_serve_the_new_state(self):
        volume, parent, fork = self.family("postgres")
        token = self.token(fork)
        keys = Path(volume, "az-0/forks/trial/tls.keys")
        authority = keys.read_text()
        with subprocess.Popen([QUORATE, "fork", volume, "trial", "--reset"]) as reset:
            fork.logged("the fork was reset")
            self.assertEqual(self.rows(fork), ["1", "3"], "a client waits for the server")
            self.assertEqual(reset.wait(PATIENCE), 0)
        self.assertEqual(ask("postgres", fork.port(), token, user="app"), "1")
        self.assertEqual(keys.read_text(), authority)
        self.assertNotIn("certificate authority", fork.log())
        self.assertEqual(self.rows(parent), ["1", "3"])
        self.assertEqual(json.loads(run(QUORATE, "--json", "info", volume, "--check"))["conditions"], [])
        self.stop(fork)

    @pytest.mark.long
    def test_the_backup_goes_on_with_the_new_fork(self):
        volume, parent, fork = self.family("postgres")
        url = f"file://{self.dir}/bucket"
        run(QUORATE, "settings", volume, f"backup={url}", "backup-rpo=1s")
        until(lambda: str(parent.pid) in run(QUORATE, "members", fork.volume))
        run(QUORATE, "fork", volume, "trial", "--reset")
        fork.sql("INSERT INTO s.t VALUES (4)")
        self.stop(fork)
        self.stop(parent)
        run(QUORATE, "backup", "run", volume, url, "--once")
        run(QUORATE, "restore", url, self.dir / "restored")
        self.assertEqual(self.rows(self.serve_fork(self.dir / "restored", "postgres")), ["1", "3", "4"])

    def check_replicas_and_sleep(self, engine):
        volume, parent, fork = self.family(engine, "--reader-port", free_port())
        token = self.token(fork)
        fork.replicas(1)
        run(QUORATE, "fork", volume, "trial", "--reset")
        self.assertEqual(ask(engine, fork.port(), token, user="app"), "1", fork.log())
        fork.replicas(1)
        fork.sql("INSERT INTO s.t VALUES (4)")
        until(lambda: self.rows(fork, reader=True) == ["1", "3", "4"])
        self.stop(parent)
        run(QUORATE, "settings", fork.volume, "sleep-after=1s", "readers=0")
        fork.status_when(lambda now: now["server"] == "asleep")
        run(QUORATE, "fork", volume, "trial", "--reset", "--at", "monday")
        self.assertEqual(self.rows(fork), ["1"])
        self.assertEqual(ask(engine, fork.port(), token, user="app"), "1", fork.log())
        self.stop(fork)
        run(QUORATE, "verify", volume)

    @pytest.mark.long
    def test_replicas_and_sleep_of_postgres(self):
        self.check_replicas_and_sleep("postgres")

    @pytest.mark.long
    def test_replicas_and_sleep_of_mariadb(self):
        self.check_replicas_and_sleep("mariadb")

    @pytest.mark.long
    def test_other_users_of_the_fork_keep_it_as_it_is(self):
        volume, _, fork = self.family("postgres")
        reset = [QUORATE, "fork", volume, "trial", "--reset"]
        (self.dir / "mount").mkdir()
        reader = self.start("mount", fork.volume, self.dir / "mount", "--scratch")
        self.assertIn("in use", run(*reset, status=1))
        self.assertEqual(self.rows(fork), ["1", "2"])
        self.stop(reader)
        run(*reset)
        fork.sql("INSERT INTO s.t VALUES (4)")
        second = self.serve_fork(volume, "postgres")
        fork.status_when(lambda now: now["standbys"])
        self.assertIn(f"process {second.pid}", run(*reset, status=1))
        self.stop(fork)
        self.assertEqual(self.rows(second), ["1", "3", "4"])
        run(*reset)
        self.assertEqual(self.rows(second), ["1", "3"])

    @pytest.mark.long
    def test_a_password_that_was_made_for_the_fork_stays(self):
        volume = self.volume()
        run(QUORATE, "fork", volume, "trial")
        fork = self.serve_fork(volume, "postgres", password=False)
        own = Path(volume, "az-0/forks/trial/password").read_text().strip()
        self.serve(volume).sql("CREATE TABLE t AS SELECT 7")
        run(QUORATE, "fork", volume, "trial", "--reset")
        self.assertEqual(ask("postgres", fork.port(), own, "TABLE t"), "7")
        self.assertIn("authentication failed", ask("postgres", fork.port(), PASSWORD))
