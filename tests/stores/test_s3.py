"""Backups to MinIO."""

import json
import time

import pytest
from common import PATIENCE, until
from servers import SECRET, Minio, Relay, StoreCase


class S3(StoreCase):
    @classmethod
    def setUpClass(cls):
        cls.minio = Minio(cls)
        cls.variables = cls.minio.variables()

    def setUp(self):
        super().setUp()
        self.place = f"backups/some prefix/{self.dir.name}"
        self.url = f"s3://{self.place}"

    def relay(self, *change):
        relay = Relay(self, self.minio.port, *change)
        self.variables = {**self.variables, "AWS_ENDPOINT": relay.endpoint}
        return relay

    @pytest.mark.long
    def test_rights_to_read_are_enough_to_restore_verify_and_drill(self):
        volume = self.ship(self.url, "old", "new")
        reader = self.minio.user("reader", "GetObject", "ListBucket")
        self.assertFalse(self.read_all(self.url, **reader))
        self.quorate("put", volume, "t", "k", "newer")
        self.fails(["denied", "AccessDenied"], "backup", "run", volume, self.url, "--once", "--plain", **reader)
        self.assertIn("never", self.quorate("backup", "status", self.url))
        self.quorate("backup", "drill", self.url)
        self.assertNotIn("never", self.quorate("backup", "status", self.url))

    @pytest.mark.long
    def test_a_backup_goes_on_without_the_right_to_delete(self):
        writer = self.minio.user("writer", "GetObject", "ListBucket", "PutObject")
        self.ship(self.url, "first", "old", "new", **writer)
        self.assertTrue(self.read_all(self.url, **writer))

    @pytest.mark.long
    def test_a_full_bucket_takes_the_backup_once_it_has_more_quota(self):
        self.minio.mc("mb", "--region", Minio.REGION, "own/small")
        self.minio.mc("quota", "set", "own/small", "--size", "1KiB")
        volume = self.volume()
        self.quorate("put", volume, "t", "k", "kept")
        ship = "backup", "run", volume, "s3://small/db", "--once", "--plain"
        self.fails(["give it more space or quota"], *ship)
        self.minio.mc("quota", "set", "own/small", "--size", "1GiB")
        self.quorate(*ship)
        self.assertEqual(self.quorate("get", "s3://small/db", "t", "k"), "kept")

    @pytest.mark.long
    def test_a_bucket_with_object_lock_takes_uploads_and_each_has_a_checksum(self):
        self.minio.mc("mb", "--with-lock", "--region", Minio.REGION, "own/locked")
        self.minio.mc("retention", "set", "--default", "compliance", "1d", "own/locked")
        relay = self.relay()

        def sums():
            return {"x-amz-checksum-sha256" in r.headers for r in relay.requests if r.command == "PUT"}

        volume = self.ship("s3://locked/db", "old", "new")
        self.assertTrue(self.read_all("s3://locked/db"))
        self.assertEqual(sums(), {True})
        relay.requests.clear()
        self.quorate("backup", "run", volume, self.url, "--once", "--plain", AWS_CHECKSUM_ALGORITHM="none")
        self.assertEqual(sums(), {False})

    @pytest.mark.long
    def test_a_404_of_a_proxy_is_not_an_absent_object(self):
        self.ship(self.url, "old")
        lost = []

        def change(request, send):
            if "/line/" in request.path and len(lost) < 3:
                lost.append(request)
                return 404, {}, b"404 page not found"
            return send()

        relay = self.relay(change)
        self.assertEqual(self.quorate("get", self.url, "t", "k"), "old")
        first = relay.requests.index(lost[0])
        self.assertEqual([request.path for request in relay.requests[first : first + 4]], [lost[0].path] * 4)

    def test_a_token_is_used_while_its_service_fails_or_hangs(self):
        self.ship(self.url, "old")
        # The client renews a token at most every 0.1 s.
        self.relay(lambda _, send: time.sleep(0.11) or send())
        expiry = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + 280))
        token = json.dumps({"AccessKeyId": "admin", "SecretAccessKey": SECRET, "Token": "", "Expiration": expiry})
        answers = iter([(200, {}, token.encode()), (500, {}, b"")])
        service = Relay(self, None, lambda *_: next(answers, None))
        (self.dir / "identity").write_text("test")
        variables = {
            "AWS_ACCESS_KEY_ID": None,
            "AWS_SECRET_ACCESS_KEY": None,
            "AWS_CONTAINER_CREDENTIALS_FULL_URI": f"{service.endpoint}/v1/credentials",
            "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": str(self.dir / "identity"),
            "AWS_METADATA_ENDPOINT": service.endpoint,
        }
        self.assertEqual(self.quorate("get", self.url, "t", "k", **variables), "old")
        self.assertGreaterEqual(len(service.requests), 3)

    def test_an_upload_whose_answer_never_comes_is_repeated_and_counts_once(self):
        silent = []

        def change(request, send):
            answer = send()
            if request.command == "PUT" and "/log/" in request.path and not silent:
                return silent.append(request.path)
            return answer

        relay = self.relay(change)
        # The limit is longer than the 10 s for which other errors are repeated.
        self.ship(self.url, "new", AWS_TIMEOUT="11s")
        self.assertEqual([r.command for r in relay.requests if r.path == silent[0]][:3], ["PUT", "PUT", "GET"])
        self.assertEqual(self.quorate("get", self.url, "t", "k"), "new")

    def test_status_304_means_that_the_object_exists(self):
        """MinIO of 2023 answers so."""
        changed = []

        def change(request, send):
            answer = send()
            return changed.append(request) or (304, {}, b"") if answer[0] == 412 else answer

        self.relay(change)
        self.ship(self.url, "old", "new")
        self.assertTrue(changed)
        self.assertEqual(self.quorate("get", self.url, "t", "k"), "new")

    def test_a_store_that_ignores_the_offset_of_a_list_is_read_whole(self):
        def change(request, send):
            request.path = "&".join(part for part in request.path.split("&") if not part.startswith("start-after="))
            return send()

        self.minio.mc("mb", "--region", Minio.REGION, "own/open")
        self.minio.mc("anonymous", "set", "public", "own/open")
        self.relay(change)
        # The change would break a signature.
        self.ship("s3://open/db", "old", "new", AWS_SKIP_SIGNATURE="true")
        self.read_all("s3://open/db", AWS_SKIP_SIGNATURE="true")

    def test_an_empty_object_is_named_as_damaged(self):
        """S3 answers each ranged read of an empty object with status 416."""
        volume, names = self.ship(self.url, "old", "new"), self.minio.names(self.place)
        line, piece = (next(n for n in names if n.startswith(kind) and not n.endswith(".end")) for kind in ["line/", "log/"])
        (self.dir / "empty").touch()
        self.minio.mc("cp", f"own/{self.place}/{line}", self.dir / "line")
        for name in [piece, line]:
            self.minio.mc("cp", self.dir / "empty", f"own/{self.place}/{name}")
            self.fails([name, "damaged"], "restore", self.url, self.dir / "refused")
        self.minio.mc("cp", self.dir / "line", f"own/{self.place}/{line}")
        self.quorate("restore", self.url, self.dir / "rescued", "--rescue", "--wait")
        self.assertEqual(self.quorate("get", self.dir / "rescued", "t", "k"), "old")
        self.quorate("backup", "run", volume, self.url, "--once", "--plain", "--anew")
        self.assertEqual(self.quorate("get", self.url, "t", "k"), "new")

    def test_sqlite_is_followed_without_its_key_and_taken_over(self):
        key, far, url = self.dir / "key", self.dir / "far", self.url
        self.quorate("key", "new", key)
        volume = self.volume(options=["--key", key])

        def sql(at, statement):
            return self.quorate("sqlite", at, "db", statement, "--key", key)

        sql(volume, "CREATE TABLE t AS SELECT 'confidential' x")
        self.quorate("backup", "run", volume, url, "--once", "--key", key)
        self.quorate("follow", far, "--from", url, "--once")
        standby = self.background("follow", far, "--from", url)

        # The store hangs for a while.
        until_then = time.monotonic() + 2
        slow = Relay(self, self.minio.port, lambda _, send: time.sleep(max(0, until_then - time.monotonic())) or send())
        shipper = self.background("backup", "run", volume, url, "--rpo", "1s", "--key", key, AWS_ENDPOINT=slow.endpoint)
        sql(volume, "INSERT INTO t VALUES ('confidential')")
        until(lambda: sql(far, "SELECT count(*) FROM t") == "2")
        shipper.terminate()
        self.assertEqual(shipper.wait(PATIENCE), 0)
        self.quorate("backup", "drill", volume, "--key", key)
        self.minio.mc("mirror", f"own/{self.place}", self.dir / "objects")
        objects = b"".join(path.read_bytes() for path in (self.dir / "objects").rglob("*") if path.is_file())
        self.assertTrue(b"QGRP" in objects and b"confidential" not in objects)

        self.quorate("restore", url, self.dir / "restored", "--key", key)
        self.assertEqual(sql(self.dir / "restored", "SELECT count(*) FROM t"), "2")

        self.quorate("promote", far, "--key", key)
        self.assertEqual(standby.wait(PATIENCE), 0)
        sql(volume, "DELETE FROM t")
        self.assertIn("follow", self.quorate("backup", "run", volume, url, "--once", "--key", key, status=1))
        sql(far, "INSERT INTO t VALUES ('third')")
        self.quorate("backup", "run", far, url, "--once", "--key", key)
        self.quorate("follow", volume, "--from", url, "--once", "--destroy")
        self.assertEqual(sql(volume, "PRAGMA integrity_check; SELECT count(*) FROM t").split(), ["ok", "3"])

    def test_an_idle_volume_only_checks_for_a_promotion(self):
        volume, relay = self.volume(), self.relay()
        self.quorate("put", volume, "t", "k", "v")
        self.fails(["--plain"], "backup", "run", volume, self.url, "--once")
        self.background("backup", "run", volume, self.url, "--rpo", "1s", "--plain")
        until(lambda: (json.loads(self.quorate("info", volume, "--json"))["backup"] or {}).get("shipped"))

        def is_quiet():
            before = len(relay.requests)
            time.sleep(3)
            new = relay.requests[before:]
            return 1 <= len(new) <= 4 and all(request.command == "GET" and "/claim/" in request.path for request in new)

        until(is_quiet)
        self.assertEqual(self.quorate("get", self.url, "t", "k"), "v")

    def test_refusals_name_their_cause(self):
        status = ["backup", "status", self.url]
        self.fails([self.url, "no backup"], *status)
        self.fails(["s3://absent/db", "no such bucket"], "backup", "status", "s3://absent/db")
        self.fails(["denied", "InvalidAccessKeyId", "AWS_ACCESS_KEY_ID"], *status, AWS_ACCESS_KEY_ID="nobody")
        self.fails(["denied", "SignatureDoesNotMatch"], *status, AWS_SECRET_ACCESS_KEY="another secret")
        self.fails(["another region", "AWS_REGION"], *status, AWS_REGION="us-west-2")
        self.fails(["clock"], *status, before=["faketime", "--exclude-monotonic", "-f", "-2h"])
        self.fails(["HTTP is not allowed", "AWS_ALLOW_HTTP"], *status, AWS_ALLOW_HTTP="false")
        self.fails(["does not speak TLS"], *status, AWS_ENDPOINT=self.minio.endpoint.replace("http", "https"))


class Tls(StoreCase):
    @classmethod
    def setUpClass(cls):
        cls.minio = Minio(cls, tls=True)
        cls.variables = {**cls.minio.variables(), "SSL_CERT_FILE": str(cls.minio.authority)}

    def test_an_authority_of_ones_own_is_trusted(self):
        self.ship("s3://backups/db", "old", "new")
        self.assertTrue(self.read_all("s3://backups/db"))

    def test_a_certificate_that_does_not_hold_is_named(self):
        status, endpoint = ["backup", "status", "s3://backups/db"], self.minio.endpoint
        self.fails(["certificate is not trusted", "SSL_CERT_FILE"], *status, SSL_CERT_FILE=None)
        self.fails(["SSL_CERT_FILE"], *status, status=2, SSL_CERT_FILE=str(self.dir / "absent"))
        self.fails(["certificate", "another host"], *status, AWS_ENDPOINT=endpoint.replace("127.0.0.1", "localhost"))
        self.fails(["certificate has expired"], *status, before=["faketime", "--exclude-monotonic", "-f", "+3d"])
        self.fails(["does not accept plain HTTP", "https://"], *status, AWS_ENDPOINT=endpoint.replace("https", "http"))
