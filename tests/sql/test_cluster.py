"""`quorate serve`: its server's life, fail-over, sleep and commands, with real servers and drivers."""

import json
import os
import random
import signal
import socket
import subprocess
import threading
import time
from contextlib import closing, suppress
from pathlib import Path

import psycopg2
from cluster import MYSQL, ClusterCase
from common import PATIENCE, QUORATE, free_port, run, until

LONG = bool(os.environ.get("QUORATE_LONG"))
SMALL = ["--", "-c", "shared_buffers=32MB"]


def is_gone(pid):
    with suppress(FileNotFoundError, ProcessLookupError):
        return "State:\tZ" in Path(f"/proc/{pid}/status").read_text()
    return True


def conditions(volume):
    info = subprocess.run([QUORATE, "--json", "info", volume], capture_output=True, text=True, timeout=PATIENCE)
    return {condition["name"]: condition["cause"] for condition in json.loads(info.stdout)["conditions"]}


class Life(ClusterCase):
    def test_a_crashed_server_is_started_again_and_a_stop_leaves_nothing(self):
        volume = self.volume()
        serve = self.serve(volume, "postgres", *SMALL)
        serve.sql("CREATE TABLE t(n int); INSERT INTO t VALUES (1)")
        self.assertIn("password", run(*serve.client(), "-c", "SELECT 1", status=2))

        os.kill(serve.facts["pid"], signal.SIGKILL)
        until(lambda: is_gone(serve.facts["pid"]))
        self.assertEqual(serve.sql("SELECT count(*) FROM t"), "1")
        # The death of one session ends all others, too.
        with closing(serve.connect()) as first, closing(serve.connect()) as second:
            os.kill(first.get_backend_pid(), signal.SIGKILL)
            until(lambda: is_gone(second.get_backend_pid()))
        self.assertEqual(serve.sql("SELECT count(*) FROM t"), "1")
        status = serve.status_when(lambda now: now["writer"]["connections"] == 0)
        self.assertEqual([status[key] for key in ["pid", "server", "crashes", "trouble"]], [serve.pid, "running", 2, None])
        self.assertIn("PostgreSQL is running", run(QUORATE, "cluster", "status", volume))
        self.assertIn("was terminated by signal 9", serve.log())

        with open(Path(serve.facts["data"]) / "postgresql.conf", "a") as settings:
            settings.write("work_mem = 7MB\n")
        serve.send_signal(signal.SIGHUP)
        until(lambda: serve.sql("SHOW work_mem") == "7MB")

        self.stop(serve)
        self.assertIn("database system is shut down", serve.log().splitlines()[-1])
        self.assertTrue(is_gone(status["server_pid"]))
        self.assertFalse(Path(serve.facts["data"]).parents[1].exists())
        self.assertIn("no `quorate serve`", run(QUORATE, "cluster", "status", volume, status=1))

        # The volume has kept the engine and the port.
        again = self.spawn(volume, "postgres", [QUORATE, "--json", "serve", volume])
        self.assertEqual((again.next_role(), again.port()), ("writer", serve.port()))
        self.assertEqual(again.sql("SELECT count(*) FROM t"), "1")
