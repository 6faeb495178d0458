"""An operator's mistakes are prevented, reported or undone."""

import os
import subprocess
from pathlib import Path

import pytest
from cluster import ClusterCase
from common import QUORATE, free_port, run
from test_cluster import SMALL


@pytest.mark.long
class Mistakes(ClusterCase):
    def test_the_manuals_recipe_restores_rows_and_keeps_sequences(self) -> None:
        serve = self.serve(self.served_volume(), "postgres", *SMALL)
        self.assertIn("enable it with `quorate window`", serve.log())
        run(QUORATE, "window", serve.volume, "1h")
        serve.sql("""CREATE TABLE users (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, n serial UNIQUE);
            ALTER SEQUENCE users_n_seq RENAME TO "Odd name"; INSERT INTO users SELECT FROM generate_series(1, 10)""")
        run(QUORATE, "snapshot", serve.volume, "before")
        serve.sql("DELETE FROM users WHERE id < 5; INSERT INTO users SELECT FROM generate_series(1, 90)")
        past = self.start("postgres", serve.volume, "--at", "before", "--port", free_port())

        page = (Path(__file__).parents[2] / "src/manual/server_history.md").read_text()
        (recipe,) = (block.removeprefix("sh") for block in page.split("```")[1::2] if "pg_dump" in block)
        recipe = recipe.replace("5434 shop", str(past.facts["port"])).replace("5432 shop", str(serve.port()))
        run("bash", "-eo", "pipefail", "-c", recipe, env=serve.environment | {"PGHOST": "127.0.0.1", "PGUSER": "postgres"})
        self.assertEqual(serve.sql("INSERT INTO users DEFAULT VALUES; SELECT count(*), max(id), max(n) FROM users"), "101|101|101")

    def test_no_empty_database_starts_beside_a_backup(self) -> None:
        old = f"{self.dir}/old"
        run(QUORATE, "create", old)
        url = f"file://{self.dir}/bucket"
        run(QUORATE, "put", old, "t", "key", "value")
        run(QUORATE, "backup", "run", old, url, "--once")
        new = f"{self.dir}/new"
        run(QUORATE, "create", new)
        run(QUORATE, "settings", new, f"backup={url}")
        for words in (["serve", new, "--engine", "postgres"], ["postgres", new]):
            command = [str(word) for word in (QUORATE, *words, "--port", free_port())]
            refused = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
            self.assertNotEqual(refused.returncode, 0)
            self.assertIn("holds a backup", refused.stderr)

    def test_a_single_server_runs_as_the_stored_user(self) -> None:
        volume = self.served_volume()
        self.stop(self.serve(volume, "postgres", "--user", "nobody", *SMALL))
        run(QUORATE, "snapshot", volume, "before")
        for flags, expected in (
            (["--at", "before"], "nobody"),
            (["--replica"], "nobody"),
            ([], "nobody"),
            (["--at", "before", "--user", "postgres"], "postgres"),
        ):
            server = self.start("postgres", volume, "--port", free_port(), *flags)
            self.assertEqual(Path(f"/proc/{server.facts['pid']}").owner(), expected, flags)
            self.stop(server)

    def test_an_archive_gets_full_pages_unless_the_user_declines(self) -> None:
        serve = self.serve(self.served_volume(), "postgres", *SMALL)
        for change, expected in ("archive_mode = on", "on"), ("full_page_writes = off", "off"):
            serve.sql(f"ALTER SYSTEM SET {change}")
            run(QUORATE, "cluster", "restart", serve.volume)
            self.assertEqual(serve.sql("SHOW full_page_writes"), expected)

    def test_the_binary_log_index_is_removed_only_after_a_clean_shutdown(self) -> None:
        volume = self.served_volume("mariadb")
        serve = self.serve(volume, "mariadb", "--reader-port", free_port(), "--readers", 0)
        serve.sql("CREATE DATABASE d")
        self.kill(serve)
        remove = [QUORATE, "rm", volume, "mariadb/quorate-bin.index"]
        self.assertIn("not shut down cleanly", run(*remove, status=1))
        self.stop(self.serve(volume, "mariadb"))
        run(*remove)

    def test_a_start_on_a_nearly_full_disk_reports_the_cause(self) -> None:
        disk = self.disk("disk", 3000, "xfs")
        volume = self.served_volume("mariadb", disk)
        space = os.statvfs(disk)
        run("fallocate", "-l", space.f_bavail * space.f_frsize - (60 << 20), disk / "other")
        self.assertIn("free some space", run(*self.command(volume, "mariadb"), status=1))
        (disk / "other").unlink()
        self.assertEqual(self.serve(volume, "mariadb").sql("SELECT 1"), "1")
