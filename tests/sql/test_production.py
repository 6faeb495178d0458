"""A production volume on three disks, and the backup and the metrics that `serve` runs for it."""

import http.client
import json
import socket
import time
from pathlib import Path

from browser import Browser
from cluster import ClusterCase
from common import LONG, PATIENCE, QUORATE, Case, free_port, run, until


def settings(volume, *changes):
    return json.loads(run(QUORATE, "--json", "settings", volume, *changes))


class Template(Case):
    def test_the_settings_on_frozen_and_full_disks(self):
        disks = [self.disk(name, 400, "ext4") for name in "abc"]
        volume = self.volume(*disks, options=["--template", "production"])
        self.assertEqual(json.loads(run(QUORATE, "--json", "info", volume))["past"]["window_seconds"], 86400)
        self.assertIn("deletion protection", run(QUORATE, "window", volume, "off", status=1))

        # The process cannot end while one of its threads writes to a frozen disk, but it answers.
        run("fsfreeze", "--freeze", disks[0])
        try:
            self.assertEqual(self.start("settings", volume, "port=7").facts, {"port": "7"})
            self.assertEqual(settings(volume)["port"], "7")
        finally:
            run("fsfreeze", "--unfreeze", disks[0])

        for disk in disks[1:]:
            for block in ["1M", "1k"]:
                run("dd", "if=/dev/zero", f"of={disk}/{block}", f"bs={block}", "conv=fsync", status=1)
        # Only a change that enlarges the record needs space.
        self.assertEqual(settings(volume, "port=8")["port"], "8")
        options = "server-options=-c cluster_name=" + "x" * 16_000
        self.assertIn("not changed: No space left", run(QUORATE, "settings", volume, "port=9", options, status=1))
        self.assertEqual([settings(volume)[name] for name in ["port", "protection"]], ["8", "on"])


def get(port, path="metrics"):
    """The text at the metrics' address, or an empty one if nobody answers."""
    client = http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE)
    try:
        client.request("GET", f"/{path}")
        return client.getresponse().read().decode()
    except ConnectionError:
        return ""
    finally:
        client.close()


class Services(ClusterCase):
    def setUp(self):
        super().setUp()
        self.metrics, self.bucket = free_port(), f"file://{self.dir}/bucket"

    def until_metrics(self, *lines):
        until(lambda: {f"quorate_{line}" for line in lines} <= set(get(self.metrics).splitlines()))

    def check_page(self, process):
        browser = Browser(self)
        browser.open(f"http://127.0.0.1:{self.metrics}/")
        addresses = [f"127.0.0.1:{process.port(reader)}" for reader in (False, True)]
        browser.wait_for("OK", "PostgreSQL", "running", *addresses, "serving", " ms", self.bucket, "(scratch)")
        for width, scheme in [(1000, "dark"), (360, "light")]:
            browser.look("cluster", width, scheme)
            until(lambda: browser.value("document.documentElement.scrollWidth <= innerWidth"))

    def test_they_follow_the_writer_and_the_backup_has_every_row(self):
        key = ["--key", self.dir / "key"]
        run(QUORATE, "key", "new", key[1])
        volume = self.served_volume("postgres")
        run(QUORATE, "key", "set", volume, key[1])
        settings(volume, f"backup={self.bucket}", "backup-rpo=1s", "backup-plain=on", f"metrics=127.0.0.1:{self.metrics}")
        first = self.serve(volume, "postgres", *key)
        first.sql("CREATE TABLE t AS SELECT 1 AS n")
        self.until_metrics('server_state{state="running"} 1', "status 0")

        # These run as the volume is set.
        second = self.spawn(volume, "postgres", [QUORATE, "--json", "serve", volume, *key])
        self.assertEqual((second.next_role(), second.port()), ("standby", first.port()))
        run(QUORATE, "hand-over", volume)
        self.assertEqual((second.next_role(), first.next_role()), ("writer", "standby"))
        second.sql("INSERT INTO t VALUES (2)")
        until(lambda: f"process {second.pid}" in get(self.metrics, "status"))
        self.kill(second)
        self.assertEqual(first.next_role(), "writer")
        self.until_metrics('server_state{state="running"} 1', "status 0")
        first.sql("INSERT INTO t VALUES (3)")
        self.stop(first)
        self.assertNotIn("did not stop within", first.log())
        # After the backup's rpo, log that is not shipped would count as late.
        time.sleep(2.5)
        self.assertEqual(json.loads(run(QUORATE, "--json", "backup", "status", volume))["backup"]["bytes_left"], 0)
        self.assertEqual(run(QUORATE, "info", volume, "--check", *key), "OK: six complete copies")
        self.assertIn("no key was given [check_incomplete", run(QUORATE, "info", volume))

        restored = self.dir / "restored"
        run(QUORATE, "restore", self.bucket, restored, "--wait", *key)
        self.assertEqual(self.serve(restored, "postgres", *key).sql("SELECT sum(n) FROM t"), "6")
        self.assertEqual([settings(restored)[name] for name in ["backup", "metrics"]], [None, None])

    def test_failures_show_and_pass_and_the_page_has_the_cluster(self):
        volume = self.served_volume("postgres")
        process = self.serve(volume, "postgres", "--reader-port", free_port(), "--readers", "2")
        # It is refused before the first request.
        settings(volume, f"backup=ssh://127.0.0.1:{free_port()}/bucket")
        process.logged("backup-plain=on")
        self.assertIn("[backup_", run(QUORATE, "info", volume))
        self.bucket = f"file://{self.dir}/later/bucket"
        with socket.create_server(("127.0.0.1", self.metrics)):
            settings(volume, f"backup={self.bucket}", f"metrics=127.0.0.1:{self.metrics}")
            process.logged("metrics: cannot listen")
        process.logged("the bucket cannot be used")
        self.until_metrics("status 1", 'condition{name="backup_failing"} 1')
        (self.dir / "later").mkdir()
        self.until_metrics("status 0", "replicas_serving 2", 'endpoint_connections{endpoint="reader"} 0')
        if LONG:
            self.check_page(process)

        # Neither the backup nor the page that keeps coming holds the servers awake.
        settings(volume, "sleep-after=1s")
        self.until_metrics('server_state{state="asleep"} 1', "status 0", "server_wakes_total 0")

        # The running process gives the settings to a slot that it has filled.
        slot = Path(volume, "az-1/slot-2")
        slot.rename(self.dir / "lost")
        until((slot / "metadata").exists)
        settings(volume, "metrics=")
        until(lambda: not get(self.metrics))
