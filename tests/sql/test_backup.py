"""Backups to a real S3 server, and the databases that are restored from them."""

import json
import os
import signal
import subprocess
import time
import urllib.request
from datetime import datetime, timezone
from pathlib import Path
from unittest import mock

from common import PATIENCE, QUORATE, Case, free_port, run, until
from test_servers import psql

URL, SECRET = "s3://backups/some/prefix", "very-secret-key"


class Backups(Case):
    def setUp(self):
        super().setUp()
        log = self.dir / "requests"
        with log.open("w") as out:
            program = [Path(os.environ["QUORATE_MOTO"], "bin/python"), "-B", Path(__file__).parent / "s3.py"]
            self.s3 = subprocess.Popen(program, stdout=out)
        self.addCleanup(self.kill, self.s3)
        until(lambda: "\n" in log.read_text() or self.s3.poll() is not None)
        self.requests = lambda: log.read_text().split()[1:]
        self.endpoint = f"http://127.0.0.1:{log.read_text().split()[0]}"
        # With these no other host is asked for credentials.
        variables = {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": SECRET, "AWS_ENDPOINT": self.endpoint}
        self.enterContext(mock.patch.dict(os.environ, variables))

    def ship(self, volume, *more):
        shipper = subprocess.Popen([QUORATE, "backup", "run", volume, URL, "--rpo", "1s", *more], stdout=subprocess.DEVNULL)
        self.addCleanup(self.kill, shipper)
        return shipper

    def backup(self, volume):
        return json.loads(run(QUORATE, "info", volume, "--json"))["backup"] or {}

    def until_shipped(self, volume):
        until(lambda: self.backup(volume).get("bytes_left") == 0 and self.backup(volume)["shipped"])

    def names(self):
        listed = urllib.request.urlopen(f"{self.endpoint}/backups?list-type=2", timeout=PATIENCE).read().decode()
        return [part.split("<")[0] for part in listed.split("<Key>")[1:]]

    def request(self, name, **more):
        headers = {"Authorization": "AWS4-HMAC-SHA256 Credential=id/1/us-east-1/s3/aws4_request", "Content-Type": "application/octet-stream"}
        request = urllib.request.Request(f"{self.endpoint}/backups/{name}", headers=headers, **more)
        return urllib.request.urlopen(request, timeout=PATIENCE).read()

    def ship_two_values(self, url):
        volume = self.volume()
        for value in ["old", "new"]:
            run(QUORATE, "put", volume, "t", "k", value)
            run(QUORATE, "backup", "run", volume, url, "--once", "--plain")
        return volume

    def test_status_304_means_that_the_object_exists(self):
        url = "s3://backups/minio"
        self.ship_two_values(url)
        # Each run creates its claim twice, to try the store.
        self.assertGreaterEqual(self.requests().count("304"), 2)
        run(QUORATE, "backup", "verify", url)
        self.assertEqual(run(QUORATE, "get", url, "t", "k"), "new")

    def test_an_empty_object_is_named_as_damaged(self):
        """S3 answers each ranged read of an empty object with status 416."""
        volume = self.ship_two_values(URL)
        line, piece = (next(n for n in self.names() if f"/{kind}/" in n and not n.endswith(".end")) for kind in ["line", "log"])
        whole = self.request(line)
        for name in [piece, line]:
            self.request(name, method="PUT", data=b"")
            message = run(QUORATE, "restore", URL, self.dir / "refused", status=1)
            self.assertTrue(name.removeprefix("some/prefix/") in message and "damaged" in message, message)
        self.request(line, method="PUT", data=whole)
        run(QUORATE, "restore", URL, self.dir / "rescued", "--rescue", "--wait")
        self.assertEqual(run(QUORATE, "get", self.dir / "rescued", "t", "k"), "old")
        run(QUORATE, "backup", "run", volume, URL, "--once", "--plain", "--anew")
        self.assertEqual(run(QUORATE, "get", URL, "t", "k"), "new")

    def test_postgres_is_restored_to_a_moment(self):
        volume = self.volume()
        server = self.start("postgres", volume, "--port", free_port())
        shipper = self.ship(volume, "--plain")
        psql(server, "CREATE EXTENSION amcheck; CREATE TABLE t AS SELECT generate_series(1, 5000) n")
        psql(server, "ALTER TABLE t ADD PRIMARY KEY (n)")
        run(QUORATE, "backup", "run", volume, URL + "2", "--once", status=1)
        until(lambda: self.backup(volume).get("shipped"))
        time.sleep(1.1)
        before = datetime.now(timezone.utc).isoformat()
        time.sleep(1.1)
        psql(server, "DELETE FROM t WHERE n > 10")
        self.kill(server)
        self.kill(shipper)
        run(QUORATE, "backup", "run", volume, URL, "--once", "--plain")
        for name, at, count in [("then", ["--at", before], "5000"), ("now", [], "10")]:
            run(QUORATE, "restore", URL, self.dir / name, *at)
            server = self.start("postgres", self.dir / name, "--port", free_port())
            self.assertEqual(psql(server, "SELECT bt_index_check('t_pkey', true); SELECT count(*) FROM t"), count)
            self.stop(server)
        run(QUORATE, "backup", "verify", URL)
        self.start("follow", self.dir / "far", "--from", URL)
        replica = self.start("postgres", self.dir / "far", "--port", free_port(), "--replica")
        self.assertEqual(psql(replica, "SELECT count(*) FROM t"), "10")

    def test_sqlite_is_followed_without_its_key_and_taken_over(self):
        key, far = self.dir / "key", self.dir / "far"
        run(QUORATE, "key", "new", key)
        volume = self.volume(options=["--key", key])
        sql = lambda at, statement, **more: run(QUORATE, "sqlite", at, "db", statement, "--key", key, **more)
        sql(volume, "CREATE TABLE t AS SELECT 'confidential' x")
        shipper = self.ship(volume, "--key", key)
        until(lambda: "PUT" in self.requests())
        until(lambda: subprocess.run([QUORATE, "backup", "status", URL], capture_output=True).returncode == 0)
        standby = self.start("follow", far, "--from", URL)

        # The store hangs for a while.
        self.s3.send_signal(signal.SIGSTOP)
        sql(volume, "INSERT INTO t VALUES ('confidential')")
        time.sleep(2)
        self.s3.send_signal(signal.SIGCONT)
        until(lambda: sql(far, "SELECT count(*) FROM t") == "2")
        shipper.terminate()
        self.assertEqual(shipper.wait(PATIENCE), 0)
        run(QUORATE, "backup", "drill", volume, "--key", key)
        objects = b"".join(map(self.request, self.names()))
        self.assertTrue(b"QGRP" in objects and b"confidential" not in objects)

        run(QUORATE, "restore", URL, self.dir / "restored", "--key", key)
        self.assertEqual(sql(self.dir / "restored", "SELECT count(*) FROM t"), "2")

        run(QUORATE, "promote", far, "--key", key)
        self.assertEqual(standby.wait(PATIENCE), 0, standby.log())
        sql(volume, "DELETE FROM t")
        self.assertIn("follow", run(QUORATE, "backup", "run", volume, URL, "--once", "--key", key, status=1))
        sql(far, "INSERT INTO t VALUES ('third')")
        run(QUORATE, "backup", "run", far, URL, "--once", "--key", key)
        run(QUORATE, "follow", volume, "--from", URL, "--once")
        self.assertEqual(sql(volume, "PRAGMA integrity_check; SELECT count(*) FROM t").split(), ["ok", "3"])

    def test_an_idle_volume_makes_no_request_and_errors_show_no_secret(self):
        volume = self.volume()
        run(QUORATE, "put", volume, "t", "k", "v")
        self.assertIn("--plain", run(QUORATE, "backup", "run", volume, URL, "--once", status=1))
        self.ship(volume, "--plain")
        self.until_shipped(volume)

        def is_quiet():
            before = self.requests()
            time.sleep(4)
            return self.requests() == before

        until(is_quiet)
        self.assertEqual(run(QUORATE, "get", URL, "t", "k"), "v")
        for url in ["s3://absent/prefix", "s3://backups/other"]:
            message = run(QUORATE, "restore", url, self.dir / "new", status=1)
            self.assertTrue(url in message and SECRET not in message, message)
