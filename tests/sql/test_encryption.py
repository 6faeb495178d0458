"""The extension, the mount, and a clone, on an encrypted volume."""

import os

import test_extension
from common import QUORATE, Case, run


class Encryption(Case):
    def test_no_byte_of_the_disk_shows_the_data(self):
        disk, key, at = self.disk("disk", 400, "xfs"), self.dir / "key", self.dir / "files"
        run(QUORATE, "key", "new", key)
        volume = self.volume(disk, options=["--key", key])
        keyed = {"env": {**os.environ, "QUORATE_KEY_FILE": str(key)}}
        run(*test_extension.shell(volume), input="CREATE TABLE t AS SELECT 'confidential';", **keyed)
        at.mkdir()
        mount = self.start("mount", volume, at, "--key", key)
        (at / "confidential").write_text("confidential" * 9000)
        run("sync", at / "confidential")
        run(QUORATE, "clone", volume, disk / "clone", **keyed)
        self.kill(mount)
        run("umount", "--lazy", at)
        for path in [volume, disk / "clone"]:
            self.assertIn("encrypted", run(QUORATE, "ls", path, status=1))
            self.assertEqual(run(QUORATE, "export", path, "confidential", "-", **keyed), "confidential" * 9000)
        self.assertEqual(run(QUORATE, "sqlite", disk / "clone", "db", "SELECT * FROM t", **keyed), "confidential")
        image = (self.dir / "disk.img").read_bytes()
        self.assertTrue(b"QGRP" in image and b"confidential" not in image)
