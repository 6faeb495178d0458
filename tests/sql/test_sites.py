"""`quorate serve` on a volume and on its standby."""

import json

import psycopg2
from cluster import PASSWORD, ClusterCase
from common import PATIENCE, QUORATE, run


class Sites(ClusterCase):
    def execute(self, volumes, statement):
        """Runs a statement on the first site that takes the connection."""
        ports = ",".join(str(self.ports[volume]) for volume in volumes)
        # A time limit would also send the driver on from a port that hangs.
        connection = psycopg2.connect(host="127.0.0.1,127.0.0.1", port=ports, user="postgres", password=PASSWORD, sslmode="require")
        self.addCleanup(connection.close)
        with connection, connection.cursor() as cursor:
            cursor.execute(statement)
            return cursor.fetchall()

    def test_a_driver_finds_the_primary_before_and_after_a_switch(self):
        near = self.served_volume()
        far = str(self.dir / "far")
        bucket = f"file://{self.dir}/bucket"
        run(QUORATE, "settings", near, f"backup={bucket}", "backup-rpo=1s")
        run(QUORATE, "backup", "run", near, bucket, "--once")
        run(QUORATE, "follow", far, "--from", bucket, "--once")
        old = self.serve(near)
        new = self.spawn(far, "postgres", self.command(far))
        new.logged("the volume is a standby")
        self.assertEqual(self.execute([far, near], "CREATE TABLE t AS SELECT 7; TABLE t"), [(7,)])

        end = json.loads(run(QUORATE, "--json", "switch", near))["switched"]
        self.assertEqual(old.wait(PATIENCE), 1, old.log())
        self.assertIn("no longer the primary", old.log())
        again = self.spawn(near, "postgres", self.command(near))
        again.logged("the ports stay closed")
        run(QUORATE, "promote", far, "--end", end)
        self.assertTrue(any(new.next_role() == "writer" for _ in range(2)), new.log())
        self.assertEqual(self.execute([near, far], "TABLE t"), [(7,)])
        again.terminate()
        self.assertEqual(again.wait(PATIENCE), 0, again.log())
