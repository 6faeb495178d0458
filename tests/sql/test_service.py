"""The check describes the service, `serve` repairs what it can, and only a failure kills a server."""

import json
import os
import re
import shutil
import subprocess
from contextlib import closing
from pathlib import Path
from urllib.request import urlopen

import pytest
from cluster import ClusterCase
from common import PATIENCE, QUORATE, free_port, run, until
from test_cluster import SMALL, conditions

PARTLY_DONE = 3
UNLOGGED = "CREATE UNLOGGED TABLE u AS SELECT 7"


def check(volume, *flags):
    command = [QUORATE, "--json", "info", volume, "--check", *flags]
    return json.loads(subprocess.run(command, capture_output=True, timeout=PATIENCE, check=False).stdout)


def until_ok(volume):
    until(lambda: check(volume)["check"] == "OK", lambda: check(volume))


def warnings(serve):
    return [json.loads(line)["warning"] for line in serve.log().splitlines() if line.startswith('{"warning"')]


class ServiceTest(ClusterCase):
    def assert_down(self, volume, *flags):
        answer = check(volume, *flags)
        self.assertEqual((answer["check"], answer["conditions"][0]["name"]), ("CRITICAL", "server_down"))
        self.assertNotIn("quorate repair", answer["text"])

    def until_socket_works(self, serve, reader=False):
        client = [*serve.client(reader), f"-h{self.sockets}", "-cSELECT 1"]
        until(
            lambda: subprocess.run(client, env=serve.environment, capture_output=True, timeout=PATIENCE, check=False).returncode == 0,
            serve.log,
        )

    def test_the_tutorial_gives_no_untrue_warning(self):
        volume = self.volume(options=["--window", "2d", "--page-size", "8KiB"])
        first = self.serve(volume, "postgres", *SMALL)
        first.sql("CREATE TABLE users AS SELECT 1")
        self.assertEqual(warnings(first), [])
        for slot in "slot-2", "slot-3":
            Path(volume, "az-1", slot).rename(self.dir / slot)
            shutil.rmtree(self.dir / slot, ignore_errors=True)
        first.sql("INSERT INTO users VALUES (2)")
        until_ok(volume)
        run(QUORATE, "snapshot", volume, "before")
        first.sql("DELETE FROM users")
        run(QUORATE, "backtrack", volume, "--to", "before")
        self.kill(first)
        self.assertEqual([text for text in warnings(first) if "will be rebuilt" not in text], [])
        self.assert_down(volume)
        second = self.serve(volume)
        self.assertNotIn("quorate repair", check(volume)["text"])
        self.assertEqual(second.sql("SELECT count(*) FROM users"), "2")
        until_ok(volume)

        run(QUORATE, "fork", volume, "trial")
        fork = self.serve(volume, "postgres", "--fork", "trial", "--port", free_port(), *SMALL)
        self.stop(fork)
        self.stop(second)
        self.assertEqual(warnings(second) + warnings(fork), [])
        self.assertNotRegex(fork.log(), "replaces-origin|allow-network|authority")
        self.assertEqual(check(volume)["check"], "OK")

    @pytest.mark.long
    def test_the_first_start_with_a_backup_does_not_call_it_stopped(self):
        volume = self.volume()
        run(QUORATE, "settings", volume, f"backup=file://{self.dir}/bucket", "backup-rpo=1s")
        serve = self.serve(volume, "postgres", *SMALL)
        self.assertNotIn("backup_stopped", conditions(volume))
        until_ok(volume)
        self.assertEqual([text for text in warnings(serve) if "on the same disk" not in text], [])

    @pytest.mark.long
    def test_a_killed_serve_is_critical_without_the_key_and_not_in_copies(self):
        volume = self.served_volume()
        key = self.dir / "key"
        run(QUORATE, "key", "new", key)
        run(QUORATE, "key", "set", volume, key)
        run(QUORATE, "snapshot", volume, "stopped", "--key", key)
        self.kill(self.serve(volume, "postgres", "--key", key, *SMALL))
        for command, *more in ["repair"], ["backtrack", "--to", "stopped"], ["fork", "trial"], ["clone", self.dir / "clone"]:
            run(QUORATE, command, volume, *more, "--key", key)
            self.assert_down(volume)
        self.assertEqual([check(self.dir / "clone")["check"], check(volume, "--fork", "trial")["check"]], ["OK", "OK"])
        run(QUORATE, "settings", volume, "served=off")
        self.assertEqual(list(conditions(volume)), ["check_incomplete"])
        self.assertEqual(check(volume, "--key", key)["check"], "OK")
        self.assertIn("key", run(*self.command(volume), status=1))
        self.assert_down(volume)

    def test_sockets_come_back_for_the_writer_and_its_candidates(self):
        volume = self.served_volume()
        first = self.serve(volume, "postgres", "--socket-dir", self.sockets, "--reader-port", free_port(), "--readers", 0, *SMALL)
        second = self.serve(volume, "postgres", "--silent-after", "1h")
        with closing(first.connect(host=str(self.sockets))) as session:
            self.sockets.rename(self.dir / "gone")
            self.until_socket_works(first)
            self.until_socket_works(first, reader=True)
            session.cursor().execute("SELECT 1")
        self.stop(self.serve(volume, "postgres", "--silent-after", "1h"))
        self.stop(first)
        self.assertEqual(second.next_role(), "writer")
        self.until_socket_works(second)
        self.kill(second)
        self.assert_down(volume)

    @pytest.mark.long
    def test_a_socket_that_cannot_come_back_is_critical_and_wakes_no_server(self):
        serve = self.serve(self.served_volume(), "postgres", "--socket-dir", self.sockets, "--sleep-after", "1s", *SMALL)
        serve.status_when(lambda now: now["server"] == "asleep")
        (self.dir / "obstacle").touch()
        (self.dir / "obstacle").rename(serve.facts["socket"])
        until(lambda: "is not a socket" in conditions(serve.volume).get("server_down", ""), serve.log)
        os.unlink(serve.facts["socket"])
        until_ok(serve.volume)
        self.assertEqual(serve.status()["wakes"], 0)
        self.until_socket_works(serve)

    @pytest.mark.long
    def test_deleted_runtime_files_come_back(self):
        serve = self.serve(self.served_volume(), "postgres", *SMALL)
        serve.sql(UNLOGGED)
        with closing(serve.connect()) as session:
            for file in serve.sql("SHOW ssl_cert_file; SHOW hba_file").split():
                shutil.rmtree(Path(file).parent)
            Path(serve.facts["data"]).parent.unlink()
            until(lambda: "was deleted" in conditions(serve.volume).get("server_down", ""), serve.log)
            session.cursor().execute("SELECT 1")
            run(QUORATE, "cluster", "restart", serve.volume)
        until_ok(serve.volume)
        self.assertEqual((serve.sql("TABLE u"), serve.status()["crashes"]), ("7", 0))

    @pytest.mark.long
    def test_an_idle_server_gets_its_private_socket_back(self):
        serve = self.serve(self.served_volume("mariadb"), "mariadb")
        socket = Path(serve.facts["data"], "mariadb.sock")
        socket.unlink()
        until(socket.exists, serve.log)
        self.assertEqual((serve.sql("SELECT 1"), serve.status()["crashes"]), ("1", 0))

    @pytest.mark.long
    def test_disks_that_fill_up_under_a_sleeping_server_are_reported(self):
        disk = self.disk("disk", 1500, "ext4")
        volume = self.served_volume(parent=disk)
        address = f"127.0.0.1:{free_port()}"
        run(QUORATE, "settings", volume, f"metrics={address}")
        serve = self.serve(volume, "postgres", "--sleep-after", "1s", *SMALL)
        serve.status_when(lambda now: now["server"] == "asleep")
        until_ok(volume)
        run("fallocate", "-l", shutil.disk_usage(disk).free - (100 << 20), disk / "filler")
        until(lambda: conditions(volume).keys() & {"mount_full", "mount_nearly_full"}, serve.log)
        with urlopen(f"http://{address}/status", timeout=PATIENCE) as page:
            self.assertRegex(page.read().decode(), r"\d MiB on the fullest disk")
        (disk / "filler").unlink()
        until_ok(volume)
        self.assertEqual(serve.status()["wakes"], 0)

    @pytest.mark.long
    def test_a_stop_with_unshipped_commits_is_only_partly_done(self):
        volume = self.served_volume()
        far = self.dir / "far"
        far.mkdir()
        run(QUORATE, "settings", volume, f"backup=file://{far}/db", "backup-rpo=1s")
        self.stop(self.serve(volume, "postgres", *SMALL))
        serve = self.serve(volume)
        far.rename(self.dir / "away")
        serve.sql("CREATE TABLE t()")
        serve.terminate()
        self.assertEqual(serve.wait(PATIENCE), PARTLY_DONE, serve.log())
        (self.dir / "away").rename(far)
        run(QUORATE, *re.findall("`quorate (backup run VOLUME.*?)`", serve.log())[0].replace("VOLUME", volume).split())
        self.assertEqual(check(volume)["check"], "OK")

    def switch(self, volume):
        """Switches a volume whose backup is another process to a new site, and returns that."""
        url = f"file://{self.dir}/bucket"
        far = self.dir / "far"
        run(QUORATE, "backup", "run", volume, url, "--once")
        end = json.loads(run(QUORATE, "--json", "switch", volume))["switched"]
        run(QUORATE, "follow", far, "--from", url, "--once")
        run(QUORATE, "promote", far, "--end", end)
        return far

    def test_a_switch_stops_the_servers_of_a_volume_and_its_forks_cleanly(self):
        volume = self.served_volume()
        run(QUORATE, "fork", volume, "trial")
        self.serve(volume, "postgres", *SMALL).sql(UNLOGGED)
        fork = self.serve(volume, "postgres", "--fork", "trial", "--port", free_port(), *SMALL)
        self.assertEqual(self.serve(self.switch(volume), "postgres", *SMALL).sql("TABLE u"), "7")
        self.assertRegex(fork.log(), "(?s)fast shutdown request.*database system is shut down")

    @pytest.mark.long
    def test_a_switch_ends_a_single_server_cleanly(self):
        volume = self.served_volume()
        server = self.start("postgres", volume, "--port", free_port(), *SMALL)
        self.switch(volume)
        self.assertEqual(server.wait(PATIENCE), 0, server.log())
        self.assertIn("received fast shutdown request", server.log())
        self.assertNotIn("PANIC", server.log())

    @pytest.mark.long
    def test_a_killed_standby_site_is_critical(self):
        volume = self.served_volume()
        url = f"file://{self.dir}/bucket"
        far = self.dir / "far"
        run(QUORATE, "backup", "run", volume, url, "--once")
        site = self.serve(far, "postgres", "--from", url)
        self.assertNotIn("server_down", conditions(far))
        self.kill(site)
        self.assertIn("server_down", conditions(far))
        self.stop(self.serve(far, "postgres", "--from", url))
        self.assertNotIn("server_down", conditions(far))

    @pytest.mark.long
    def test_a_forced_promotion_first_asks_the_server_to_stop(self):
        first = self.serve(self.served_volume(), "postgres", *SMALL)
        self.serve(first.volume)
        run(QUORATE, "promote", first.volume, "--force")
        first.logged("received fast shutdown request")
        self.assertEqual(first.sql("SELECT 1"), "1")

    def test_a_handover_lets_the_program_of_run_finish(self):
        volume = self.volume()
        script = f"cd {self.dir}; trap 'sleep 0.5; touch finished; exit' TERM; touch started; sleep 900 & wait"
        self.start("run", volume, "--", "sh", "-c", script)
        until((self.dir / "started").exists)
        self.start("run", volume, "--silent-after", "1h")
        until(lambda: "candidate" in run(QUORATE, "members", volume))
        run(QUORATE, "hand-over", volume)
        self.assertTrue((self.dir / "finished").exists())
