"""The manual's recipes for key services, with a real Vault on loopback and with systemd-creds."""

import os
import re
import signal
import subprocess
import time
from pathlib import Path
from unittest import mock

import pytest
import test_extension
from cluster import ClusterCase
from common import PATIENCE, PROGRAMS, QUORATE, free_port, run, until

MANUAL = Path(__file__).parents[2] / "src/manual/key_services.md"
ROOT_TOKEN = "a-token-for-tests"
# Like KMS, it refuses to decrypt with a named key other than the one that has encrypted.
AWS = """#!/bin/bash
case $2 in
encrypt) { echo "$ALIAS"; cat; } | base64 -w0 ;;
decrypt) read -r key; [[ $* != *--key-id* || $key = "$ALIAS" ]] && base64 -w0 ;;
esac
"""


def recipes(title):
    section = MANUAL.read_text().split(f"\n## {title}\n")[1].split("\n## ")[0]
    return re.findall(r"```sh\n(.*?)```", section, re.DOTALL)


def as_administrator(script):
    return run("sh", "-ec", script, env=os.environ | {"VAULT_TOKEN": ROOT_TOKEN})


def is_unwrapping():
    return subprocess.run(["pgrep", "-f", "transit/decrypt"], capture_output=True, check=False).returncode == 0


@pytest.mark.long
class KeyServices(ClusterCase):
    def setUp(self):
        super().setUp()
        self.program = self.dir / "db-key"
        self.key = f"program:{self.program}"
        self.bucket = f"file://{self.dir}/bucket"
        environment = {name: value for name, value in os.environ.items() if not name.startswith("VAULT_")}
        environment |= {"HOME": str(self.dir), "QUORATE_KEY_FILE": self.key}
        self.enterContext(mock.patch.dict(os.environ, environment, clear=True))

    def install(self, script):
        self.program.write_text(script)
        self.program.chmod(0o755)

    def start_vault(self):
        address = f"127.0.0.1:{free_port()}"
        free_port()  # Vault takes the next port, too.
        os.environ.update(VAULT_ADDR=f"http://{address}", PATH=f"{PROGRAMS}/vault/bin:{os.environ['PATH']}")
        flags = ["-dev", "-dev-no-store-token", f"-dev-root-token-id={ROOT_TOKEN}", f"-dev-listen-address={address}"]
        log = self.dir / "vault.log"
        with log.open("w") as output:
            vault = subprocess.Popen(["vault", "server", *flags], stdout=output, stderr=output)
        self.addCleanup(self.kill, vault)
        until(lambda: "Root Token" in log.read_text() or vault.poll() is not None, log.read_text)
        self.assertIsNone(vault.poll(), log.read_text())
        setup, program = recipes("Vault")
        as_administrator(setup)
        os.environ["VAULT_TOKEN"] = as_administrator("vault token create -field=token -policy=quorate-db")
        self.install(program)
        return vault

    def filled_volume(self):
        volume = self.volume()
        run(QUORATE, "put", volume, "t", "k", "value")
        return volume

    def check_value(self, volume, *flags):
        self.assertEqual(run(QUORATE, "get", volume, "t", "k", *flags), "value")

    def check_refusal(self, volume, cause):
        message = run(QUORATE, "put", volume, "t", "k", "other", status=1)
        self.assertIn(f'the key "vault/db" cannot be used: `{self.program} unwrap`', message)
        self.assertIn(cause, message)

    def test_forks_copies_and_the_extension_use_vault(self):
        self.start_vault()
        volume = self.filled_volume()
        run(*test_extension.shell(volume), input="CREATE TABLE t AS SELECT 7;")
        self.assertEqual(run(QUORATE, "sqlite", volume, "db", "SELECT * FROM t"), "7")
        run(QUORATE, "fork", volume, "trial")
        self.check_value(volume, "--fork", "trial")
        run(QUORATE, "clone", volume, self.dir / "clone")
        run(QUORATE, "backup", "run", volume, self.bucket, "--once")
        run(QUORATE, "backup", "verify", self.bucket)
        run(QUORATE, "restore", self.bucket, self.dir / "restored", "--wait")
        run(QUORATE, "follow", self.dir / "standby", "--from", self.bucket, "--once")
        run(QUORATE, "promote", self.dir / "standby")
        for name in ["clone", "restored", "standby"]:
            self.check_value(self.dir / name)

    def test_a_key_is_rotated_and_replaced_by_a_file(self):
        self.start_vault()
        volume = self.filled_volume()
        run(QUORATE, "fork", volume, "trial")
        run(QUORATE, "clone", volume, self.dir / "old")
        run(QUORATE, "backup", "run", volume, self.bucket, "--once")
        as_administrator("vault write -f transit/keys/db/rotate")
        run(QUORATE, "key", "set", volume, self.key)
        run(QUORATE, "backup", "run", volume, self.bucket, "--once")
        as_administrator("vault write transit/keys/db/config min_decryption_version=2")
        self.check_refusal(self.dir / "old", "too old")
        self.check_value(volume, "--fork", "trial")
        run(QUORATE, "restore", self.bucket, self.dir / "restored", "--wait")
        self.check_value(self.dir / "restored")
        file = self.dir / "db.key"
        run(QUORATE, "key", "new", file)
        run(QUORATE, "key", "set", volume, file)
        self.assertIn("does not open", run(QUORATE, "ls", volume, status=1))
        run(QUORATE, "key", "set", volume, self.key, "--key", file)
        self.check_value(volume, "--fork", "trial")

    def test_vault_is_slow_refuses_and_is_away(self):
        vault = self.start_vault()
        volume = self.filled_volume()
        spare = self.dir / "spare.key"
        run(QUORATE, "key", "new", spare)
        run(QUORATE, "key", "set", volume, self.key, spare)

        vault.send_signal(signal.SIGSTOP)
        os.environ["VAULT_CLIENT_TIMEOUT"] = str(2 * PATIENCE)
        begun = time.monotonic()
        self.check_refusal(volume, "did not respond within 10 s")
        self.assertLess(time.monotonic() - begun, 20)
        self.assertFalse(is_unwrapping())
        with subprocess.Popen([QUORATE, "ls", volume]) as waiting:
            until(is_unwrapping)
            waiting.kill()
        until(lambda: not is_unwrapping())
        vault.send_signal(signal.SIGCONT)
        self.check_value(volume)

        as_administrator("vault policy delete quorate-db")
        self.check_refusal(volume, "permission denied")
        self.kill(vault)
        self.check_refusal(volume, "connection refused")
        for command in [["serve", volume, "--engine", "postgres", "--port", free_port()], ["verify", volume]]:
            # After the status 2 systemd would not try again.
            self.assertIn("connection refused", run(QUORATE, *command, status=1))
        self.check_value(volume, "--key", self.key, "--key", spare)
        del os.environ["QUORATE_KEY_FILE"]
        run(QUORATE, "verify", volume)

    def test_a_cluster_outlives_a_rotation_a_revocation_and_vault(self):
        vault = self.start_vault()
        volume = self.volume()
        run(QUORATE, "settings", volume, f"backup={self.bucket}")
        flags = ["--readers", "1", "--reader-port", free_port()]
        first = self.serve(volume, "postgres", *flags)
        second = self.serve(volume, "postgres", *flags)
        first.sql("CREATE TABLE t AS SELECT 1 AS n")
        spare = self.dir / "spare.key"
        run(QUORATE, "key", "new", spare)
        as_administrator("vault write -f transit/keys/db/rotate")
        run(QUORATE, "key", "set", volume, self.key, spare)
        # Only the test's own commands get the spare key.
        os.environ["QUORATE_KEY_FILE"] = str(spare)

        as_administrator("vault policy delete quorate-db")
        run(QUORATE, "cluster", "restart", volume)
        first.sql("INSERT INTO t VALUES (2)")
        self.kill(vault)
        old = first.replicas(1)[0]["pid"]
        os.kill(old, signal.SIGKILL)
        until(lambda: first.replicas(1)[0]["pid"] != old)
        until(lambda: first.sql("SELECT sum(n) FROM t", reader=True) == "3")
        self.kill(first)
        self.assertEqual(second.next_role(), "writer")
        second.sql("INSERT INTO t VALUES (3)")
        self.stop(second)
        self.assertNotIn("cannot be used", first.log() + second.log())

        run(QUORATE, "restore", self.bucket, self.dir / "restored", "--wait")
        self.assertEqual(self.serve(self.dir / "restored").sql("SELECT sum(n) FROM t"), "6")

    def test_systemd_wraps_the_key(self):
        host_key = self.dir / "credential.secret"
        os.environ["SYSTEMD_CREDENTIAL_SECRET"] = str(host_key)
        self.install(*recipes("systemd's credentials"))
        volume = self.filled_volume()
        self.check_value(volume)
        host_key.unlink()
        self.assertIn("unwrap` failed", run(QUORATE, "ls", volume, status=1))

    def test_kms_opens_the_volume_after_its_alias_has_moved(self):
        aws = self.dir / "aws"
        aws.write_text(AWS)
        aws.chmod(0o755)
        os.environ.update(PATH=f"{self.dir}:{os.environ['PATH']}", ALIAS="1")
        self.install(*recipes("AWS KMS"))
        volume = self.filled_volume()
        os.environ["ALIAS"] = "2"
        run(QUORATE, "key", "set", volume, self.key)
        self.check_value(volume)
