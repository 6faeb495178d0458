"""The servers within a memory limit."""

import os
from contextlib import contextmanager
from pathlib import Path

import pytest
from common import free_port
from test_servers import SingleServerCase, mariadb, psql


class Memory(SingleServerCase):
    @contextmanager
    def limited(self, mib):
        """Processes that are started meanwhile are in a cgroup with this limit."""
        groups = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
        if "memory" in groups:
            own = above = Path("/sys/fs/cgroup/memory" + groups["memory"])
            limit = "memory.limit_in_bytes"
        else:
            own, above, limit = Path("/sys/fs/cgroup" + groups[""]), Path("/sys/fs/cgroup"), "memory.max"
        group = above / f"quorate-sql-{self.dir.name}-{free_port()}"
        group.mkdir()
        self.addCleanup(group.rmdir)
        (group / limit).write_text(str(mib << 20))
        (group / "cgroup.procs").write_text(str(os.getpid()))
        try:
            yield
        finally:
            (own / "cgroup.procs").write_text(str(os.getpid()))

    def serve(self, verb, volume, *more):
        with self.limited(384):
            return super().serve(verb, volume, *more)

    @pytest.mark.long
    def test_postgres(self):
        volume = self.volume()
        server = self.serve("postgres", volume)
        self.assertEqual(psql(server, "SHOW shared_buffers"), "96MB")
        self.assertIn("the cache is set to 48.0 MiB", server.log())
        # The files have the usual size, for a start without a limit.
        setting = "SELECT setting FROM pg_file_settings WHERE name = 'shared_buffers' ORDER BY seqno DESC LIMIT 1"
        self.assertEqual(psql(server, setting), "512MB")
        psql(server, "ALTER SYSTEM SET shared_buffers = '320MB'")
        self.stop(server)
        server = self.serve("postgres", volume)
        self.assertEqual(psql(server, "SHOW shared_buffers"), "320MB")
        self.assertIn("shared_buffers is 320.0 MiB, but the memory limit is 384.0 MiB", server.log())

    def test_mariadb(self):
        server = self.serve("mariadb", self.volume(), "--", "--key_buffer_size=2M")
        sizes = "SELECT @@innodb_buffer_pool_size >> 20, @@aria_pagecache_buffer_size >> 20, @@key_buffer_size >> 20"
        self.assertEqual(mariadb(server, sizes).split(), ["96", "24", "2"])

    @pytest.mark.long
    def test_the_advised_option_chooses_another_size(self):
        volume = self.volume()
        server = self.serve("mariadb", volume)
        self.assertIn("`-- --innodb-buffer-pool-size=SIZE` to choose another size", server.log())
        self.stop(server)
        server = self.serve("mariadb", volume, "--", "--innodb-buffer-pool-size=64M")
        self.assertEqual(mariadb(server, "SELECT @@innodb_buffer_pool_size >> 20"), "64")
        self.assertNotIn("innodb-buffer-pool-size is set to", server.log())
