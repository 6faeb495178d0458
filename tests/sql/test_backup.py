"""A database that is restored from a backup. tests/stores has the object stores."""

import json
import subprocess
import time
from datetime import datetime, timezone

import pytest
from common import QUORATE, free_port, run, until
from test_servers import SingleServerCase, psql


class Backups(SingleServerCase):
    def backup(self, volume):
        return json.loads(run(QUORATE, "info", volume, "--json"))["backup"] or {}

    @pytest.mark.long
    def test_postgres_is_restored_to_a_moment(self):
        volume, url = self.volume(), f"file://{self.dir}/bucket"
        server = self.serve("postgres", volume)
        shipper = subprocess.Popen([QUORATE, "backup", "run", volume, url, "--rpo", "1s"], stdout=subprocess.DEVNULL)
        self.addCleanup(self.kill, shipper)
        psql(server, "CREATE EXTENSION amcheck; CREATE TABLE t AS SELECT generate_series(1, 5000) n")
        psql(server, "ALTER TABLE t ADD PRIMARY KEY (n)")
        until(lambda: self.backup(volume).get("shipped"))
        time.sleep(1.1)
        before = datetime.now(timezone.utc).isoformat()
        time.sleep(1.1)
        psql(server, "DELETE FROM t WHERE n > 10")
        self.kill(server)
        self.kill(shipper)
        run(QUORATE, "backup", "run", volume, url, "--once")
        for name, at, count in [("then", ["--at", before], "5000"), ("now", [], "10")]:
            run(QUORATE, "restore", url, self.dir / name, *at)
            server = self.start("postgres", self.dir / name, "--port", free_port())
            self.assertEqual(psql(server, "SELECT bt_index_check('t_pkey', true); SELECT count(*) FROM t"), count)
            self.stop(server)
        run(QUORATE, "backup", "verify", url)
        self.start("follow", self.dir / "far", "--from", url)
        replica = self.start("postgres", self.dir / "far", "--port", free_port(), "--replica")
        self.assertEqual(psql(replica, "SELECT count(*) FROM t"), "10")
