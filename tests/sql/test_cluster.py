"""`quorate serve`: its server's life, fail-over, sleep and commands, with real servers and drivers."""

import itertools
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path

import psycopg2
import pytest
from cluster import ClusterCase
from common import PATIENCE, QUORATE, check_keys, free_port, rounds, run, until

SMALL = ["--", "-c", "shared_buffers=32MB"]


def is_gone(pid):
    with suppress(FileNotFoundError, ProcessLookupError):
        return "State:\tZ" in Path(f"/proc/{pid}/status").read_text()
    return True


def of_threads(pid, name):
    """The text of one file of each thread. A thread may end meanwhile."""
    for task in Path(f"/proc/{pid}/task").iterdir():
        with suppress(FileNotFoundError, ProcessLookupError):
            yield (task / name).read_text()


def number_in(status, name):
    return int(status.split(f"\n{name}:")[1].split()[0])


def children(pid):
    found = []
    for status in Path("/proc").glob("[0-9]*/status"):
        with suppress(FileNotFoundError, ProcessLookupError):
            found += [status.parent.name] if number_in(status.read_text(), "PPid") == pid else []
    return found


def memory(pid):
    return number_in(Path(f"/proc/{pid}/status").read_text(), "RssAnon") << 10


def switches(pid):
    """How often the threads of a process have run."""
    kinds = ["voluntary_ctxt_switches", "nonvoluntary_ctxt_switches"]
    return sum(number_in(status, kind) for status in of_threads(pid, "status") for kind in kinds)


def conditions(volume):
    info = subprocess.run([QUORATE, "--json", "info", volume], capture_output=True, text=True, timeout=PATIENCE, check=False)
    return {condition["name"]: condition["cause"] for condition in json.loads(info.stdout)["conditions"]}


class Life(ClusterCase):
    def test_a_crashed_server_is_started_again_and_a_stop_leaves_nothing(self):
        volume = self.served_volume()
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

        # Another user gets neither an answer nor a listening socket.
        identity = Path(serve.facts["data"]).parents[1].name.split("-", 2)[2]
        epoch = json.loads(run(QUORATE, "--json", "who", volume))["epoch"]
        names = [f"quorate-{identity}-127.0.0.1:{serve.port()}", f"quorate-{identity}-{epoch}"]
        greet = "import socket, sys; s = socket.socket(socket.AF_UNIX); s.connect('\\0' + sys.argv[1]); print(s.recv(99))"
        nothing, refusal = [run(sys.executable, "-c", greet, name, user="nobody") for name in names]
        self.assertEqual((nothing, "only from root and the user who runs it" in refusal), ("b''", True))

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

    def test_bad_input_gets_an_error_and_is_not_kept(self):
        volume = self.volume()
        with socket.create_server(("127.0.0.1", 0)) as taken:
            for status, arguments, message in [
                (2, [], "--engine"),
                (2, ["--engine=postgres", "--readers=17"], "--readers: 17"),
                (2, ["--engine=postgres", "--readers=1"], "--reader-port"),
                (2, ["--engine=postgres", "--port=7", "--reader-port=7"], "both endpoints"),
                (1, ["--engine=postgres", "--bindir=/usr/share"], "has no postgres"),
                (1, ["--engine=postgres", "--bindir=/nonexistent"], "--bindir must be"),
                (1, ["--engine=postgres", "--port", taken.getsockname()[1]], "choose another port with --port"),
            ]:
                self.assertIn(message, run(QUORATE, "serve", volume, *arguments, status=status))
        self.assertEqual(set(json.loads(run(QUORATE, "--json", "settings", volume)).values()), {None})

    @pytest.mark.long
    def test_a_stop_works_at_any_moment_of_a_start(self):
        volume = self.volume()
        for sign in ["", "creating the files", "starting PostgreSQL"]:
            serve = self.spawn(volume, "postgres", self.command(volume, "postgres", *SMALL))
            until(lambda serve=serve: "signals\n" in of_threads(serve.pid, "comm"))
            serve.logged(sign)
            self.stop(serve)
        failed = run(*self.command(volume, "postgres", "--", "-c", "no_such_setting=1"), status=1)
        self.assertIn("no_such_setting", json.loads(failed.splitlines()[-1])["error"])
        self.assertIn("contains a PostgreSQL database", run(*self.command(volume, "mariadb"), status=2))
        self.assertEqual(self.serve(volume, "postgres", *SMALL).sql("SELECT 1"), "1")

    def test_a_server_that_cannot_start_shows_why_and_clients_wait_for_it(self):
        volume = self.served_volume()
        serve = self.serve(volume, "postgres", *SMALL)
        settings = Path(serve.facts["data"]) / "postgresql.conf"
        good = settings.read_text()
        settings.write_text(good + "max_connections = many\n")
        os.kill(serve.facts["pid"], signal.SIGKILL)
        serve.status_when(lambda now: "contains errors" in (now["trouble"] or ""))
        self.assertIn("contains errors", conditions(volume)["server_down"])
        with ThreadPoolExecutor() as pool:
            answer = pool.submit(serve.sql, "SELECT 1")
            serve.status_when(lambda now: now["writer"]["connections"] == 1)
            settings.write_text(good)
            self.assertEqual(answer.result(), "1")
        self.assertNotIn("server_down", conditions(volume))

        server = serve.status()["server_pid"]
        # This fails, because the mount is in use, but the mount answers no more.
        subprocess.run(["umount", "--force", Path(serve.facts["data"]).parent.resolve()], capture_output=True, check=False)
        with suppress(ProcessLookupError):
            os.kill(server, signal.SIGKILL)
        until(lambda: is_gone(server))
        self.assertEqual(serve.sql("SELECT 1"), "1")

    def test_a_server_that_hangs_is_reported(self):
        serve = self.serve(self.served_volume(), "postgres", *SMALL)
        os.kill(serve.facts["pid"], signal.SIGSTOP)
        with ThreadPoolExecutor() as pool:
            try:
                answer = pool.submit(serve.sql, "SELECT 1")
                until(lambda: "not responded to new connections" in conditions(serve.volume).get("server_down", ""))
            finally:
                os.kill(serve.facts["pid"], signal.SIGCONT)
            self.assertEqual(answer.result(), "1")
        until(lambda: "server_down" not in conditions(serve.volume))
        self.assertEqual(serve.status()["crashes"], 0)

    def test_restarts_and_rewinds_are_pauses(self):
        volume = self.served_volume()
        run(QUORATE, "window", volume, "1h")
        serve = self.serve(volume, "postgres", "--reader-port", free_port(), *SMALL)
        serve.sql("CREATE TABLE t(n int); INSERT INTO t VALUES (1)")
        run(QUORATE, "snapshot", volume, "one")
        serve.sql("INSERT INTO t VALUES (2)")
        first = serve.replicas(1)[0]["number"]
        check_keys("serve", serve.facts)
        check_keys("cluster status", serve.status())

        self.assertIn("none", run(QUORATE, "backtrack", volume, "--to", "none", status=2))
        self.assertEqual(serve.status()["server_pid"], serve.facts["pid"])
        # A shell in the server's directory does not keep it from going back.
        with subprocess.Popen(["cat"], stdin=subprocess.PIPE, cwd=serve.facts["data"]):
            done = self.while_a_client_connects(serve, "--json", "backtrack", volume, "--to", "one")
        self.assertGreater(serve.replicas(1)[0]["number"], first)
        self.assertEqual([serve.sql("SELECT count(*) FROM t", reader=reader) for reader in [False, True]], ["1", "1"])
        run(QUORATE, "backtrack", volume, "--to", json.loads(done)["undo"])
        self.assertEqual(serve.sql("SELECT count(*) FROM t"), "2")

        # A script that changes a default stands for a new minor version.
        programs, server = self.dir / "bin", Path(f"/proc/{serve.status()['server_pid']}/exe").resolve()
        programs.mkdir()
        (programs / "psql").symlink_to(server.parent / "psql")
        (programs / "postgres").write_text(f'#!/bin/sh\nPGCLIENTENCODING=LATIN1 exec {server} "$@"\n')
        (programs / "postgres").chmod(0o755)
        run(QUORATE, "settings", volume, f"bindir={programs}", "readers=0")
        self.while_a_client_connects(serve, "cluster", "restart", volume, "--", "-c", "shared_buffers=48MB")
        self.assertEqual(serve.sql("SHOW client_encoding"), "LATIN1")
        unchecked = "cluster", "restart", volume, "--no-rehearsal", "--", "-c", "shared_buffers=x"
        self.assertIn("previous binaries and options", run(QUORATE, *unchecked, status=1))
        self.assertEqual(serve.sql("SHOW shared_buffers"), "48MB")

    def while_a_client_connects(self, serve, *command):
        """Runs a command that stops the server, and connects as soon as the server has begun to stop."""
        stops = serve.log().count("received fast shutdown request")
        with ThreadPoolExecutor() as pool:
            done = pool.submit(run, QUORATE, *command)
            until(lambda: done.done() or serve.log().count("received fast shutdown request") > stops)
            self.assertEqual(serve.sql("SELECT 1"), "1")
            return done.result()

    @pytest.mark.long
    def test_asleep_it_takes_no_processor_time_and_little_memory(self):
        volume = self.served_volume()
        serve = self.serve(volume, "postgres", "--reader-port", free_port(), *SMALL)
        serve.replicas(1)
        with closing(serve.connect()) as session, session.cursor() as cursor:
            run(QUORATE, "settings", volume, "sleep-after=1s")
            cursor.execute("CREATE TABLE t AS SELECT n, repeat(md5(n::text), 30) FROM generate_series(1, 30000) n")
            cursor.execute("CHECKPOINT; SELECT pg_sleep(1.5)")
            awake = memory(serve.pid)
        status = serve.status_when(lambda now: now["server"] == "asleep")
        self.assertEqual([status["server_pid"], status["replicas"]], [None, []])
        self.assertEqual(children(serve.pid), [])
        until(lambda: memory(serve.pid) < awake - (25 << 20))

        def rests():
            before = switches(serve.pid)
            time.sleep(2)
            return 0 <= switches(serve.pid) - before < 3

        # The volume first finishes its checkpoint.
        until(rests)
        self.assertEqual(serve.sql("SELECT count(*) FROM t", reader=True), "30000")
        self.assertEqual(serve.status()["wakes"], 1)

    def test_systemd_passes_the_socket_and_hears_of_the_state(self):
        volume = self.served_volume()
        with socket.create_server(("127.0.0.1", 0)) as passed, socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
            systemd.bind(str(self.dir / "notify"))
            systemd.settimeout(PATIENCE)
            options = {"stdin": passed, "env": os.environ | {"NOTIFY_SOCKET": str(self.dir / "notify"), "LISTEN_FDS": "1"}}
            command = ["sh", "-c", 'LISTEN_PID=$$ exec "$@" 3<&0 </dev/null', "sh", *self.command(volume, "postgres", *SMALL)]

            def hear(last):
                return list(iter(lambda: systemd.recv(4096).decode(), last))

            first = self.spawn(volume, "postgres", command, **options)
            self.assertEqual(hear("READY=1"), ["STATUS=PostgreSQL is starting", "STATUS=PostgreSQL is running"])
            self.assertEqual((first.next_role(), first.port()), ("writer", passed.getsockname()[1]))
            second = self.spawn(volume, "postgres", command, **options)
            self.assertEqual(hear("READY=1")[-1], "STATUS=standing by")
            self.stop(second)
            self.assertEqual(hear("STOPPING=1"), [])
            self.assertEqual(first.sql("SELECT 1"), "1")

    @pytest.mark.long
    def test_an_encrypted_volume_with_a_backup_loses_a_disk_and_its_writer(self):
        disks = [self.disk(name, 2000, "xfs") for name in "abc"]
        key, wrong = self.dir / "key", self.dir / "wrong"
        run(QUORATE, "key", "new", key)
        run(QUORATE, "key", "new", wrong)
        volume = self.volume(*disks, options=["--key", key])
        self.assertIn("key", run(*self.command(volume, "postgres", "--key", wrong), status=1))
        run(QUORATE, "settings", volume, f"backup=file://{self.dir}/bucket")
        first = self.serve(volume, "postgres", "--key", key, *SMALL)
        second = self.serve(volume, "postgres", "--key", key, *SMALL)
        first.sql("CREATE TABLE t(n int); INSERT INTO t VALUES (1)")
        run("xfs_io", "-x", "-c", "shutdown", disks[0])
        first.sql("INSERT INTO t VALUES (2)")
        self.kill(first)
        self.assertEqual(second.sql("INSERT INTO t VALUES (3); SELECT count(*) FROM t"), "3")
        self.assertEqual(second.status()["pid"], second.pid)
        self.stop(second)
        restored = self.dir / "restored"
        run(QUORATE, "--key", key, "restore", f"file://{self.dir}/bucket", restored, "--wait")
        self.assertEqual(self.serve(restored, "postgres", "--key", key, *SMALL).sql("SELECT count(*) FROM t"), "3")

    def test_a_standby_that_is_locked_out_frees_the_port_when_the_writer_ends(self):
        volume, key = self.served_volume(), self.dir / "key"
        first = self.serve(volume, "postgres", *SMALL)
        second = self.serve(volume, "postgres", *SMALL)
        run(QUORATE, "key", "new", key)
        run(QUORATE, "key", "set", volume, key)
        first.sql("CREATE TABLE t(n int)")
        until(lambda: "member_stuck" in conditions(volume))
        self.assertIsNone(second.poll())
        self.stop(first)
        self.assertEqual(second.wait(PATIENCE), 1)
        self.assertIn("key", json.loads(second.log().splitlines()[-1])["error"])
        self.assertIn("refused", first.sql("SELECT 1", status=2))

    def test_a_stop_fails_without_four_copies(self):
        serve = self.serve(self.served_volume(), "postgres", *SMALL)
        for az in "az-1", "az-2":
            shutil.rmtree(Path(serve.volume, az).rename(self.dir / az), ignore_errors=True)
        serve.terminate()
        self.assertEqual(serve.wait(PATIENCE), 1, serve.log())

    @pytest.mark.long
    def test_a_user_who_is_not_root_has_replicas_and_fail_over(self):
        home, devices, program = self.dir / "home", self.dir / "dev", self.dir / "quorate"
        shutil.copy(QUORATE, program)
        for directory in home, devices:
            directory.mkdir()
        for path in home, self.password_file:
            shutil.chown(path, "nobody")
        # In this mount namespace /dev/fuse is open to all, as distributions have it.
        script = 'mount -t tmpfs dev "$0" && mknod -m 666 "$0/fuse" c 10 229 && mount --bind "$0/fuse" /dev/fuse && echo && exec cat'
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        holder = self.enterContext(subprocess.Popen(["unshare", "--mount", "sh", "-c", script, devices], **pipes))
        self.assertEqual(holder.stdout.readline(), b"\n")
        as_user = ["nsenter", "--mount", "--target", holder.pid, "setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups", program]
        volume = home / "volume"
        run(*as_user, "create", volume)
        command = [*as_user, *self.command(volume, "postgres", "--reader-port", free_port(), "--socket-dir", home, *SMALL)[1:]]
        first = self.spawn(volume, "postgres", command)
        self.assertEqual(first.next_role(), "writer")
        second = self.spawn(volume, "postgres", command)
        self.assertEqual(second.next_role(), "standby")
        first.sql("CREATE TABLE t AS SELECT 1 AS n")
        first.replicas(1)
        self.kill(first)
        self.assertEqual(second.next_role(), "writer")
        second.replicas(1)
        self.assertEqual(second.sql("SELECT n, pg_is_in_recovery() FROM t", reader=True), "1|t")
        # The endpoint has the server's account, so it must stay away from the server's socket.
        self.assertEqual(run(*second.client(), f"-h{home}", "-cSELECT inet_client_addr()", env=second.environment), "127.0.0.1")
        run(*as_user, "cluster", "restart", volume)

        run(*as_user, "fork", volume, "trial")
        on_fork = self.command(volume, "postgres", "--fork", "trial", "--port", free_port())
        fork = self.spawn(volume, "postgres", [*as_user, *on_fork[1:]])
        fork.next_role()
        reach_origin = f"COPY t TO PROGRAM 'cat && pg_isready -h 127.0.0.1 -p {second.port()}'"
        second.sql(reach_origin)
        self.assertIn("exit code 2", fork.sql(reach_origin, status=3))
        self.assertIn("exit code 2", fork.sql(reach_origin.replace("127.0.0.1", str(home)), status=3))
        self.stop(second)
        self.assertNotIn(str(Path(second.facts["data"]).parents[1]), Path(f"/proc/{holder.pid}/mounts").read_text())
        self.assertFalse(Path(second.facts["data"]).parents[1].exists())

    def test_full_disks_show_and_the_server_goes_on_when_there_is_room(self):
        disk = self.disk("disk", 4000, "xfs")
        volume = self.served_volume(parent=disk)
        serve = self.serve(volume, "postgres", *SMALL)
        serve.sql("CREATE TABLE t(n int); INSERT INTO t VALUES (1)")
        run("fallocate", "-l", shutil.disk_usage(disk).free - (1 << 20), disk / "ballast")
        fill = "CREATE TABLE u AS SELECT n, repeat(md5(n::text), 30) FROM generate_series(1, 1000000) n"
        with closing(serve.connect()) as session, self.assertRaises(psycopg2.Error):
            session.cursor().execute(fill)
        until(lambda: {"mount_full", "out_of_space", "disk_full"} & set(conditions(volume)))
        self.assertIn("No space left", serve.log())
        (disk / "ballast").unlink()
        until(
            lambda: subprocess.run([*serve.client(), "-c", "INSERT INTO t VALUES (2)"], env=serve.environment, check=False).returncode == 0
        )
        self.assertEqual(serve.sql("SELECT count(*) FROM t"), "2")


class Session:
    """One connection that adds rows."""

    def __init__(self, serve):
        self.postgres = self.client = None
        if serve.engine == "postgres":
            self.postgres = serve.connect()
            return
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        self.client = subprocess.Popen([*serve.client(), "--skip-reconnect"], **pipes, env=serve.environment, bufsize=0)
        self.client.stdin.write(b"SELECT 'connected';\n")
        while b"WARNING" in (line := self.client.stdout.readline()):
            pass
        assert line == b"connected\n", line

    def insert(self, number):
        """Returns whether the row was acknowledged. If not, the session has ended."""
        statement = f"INSERT INTO ledger.t VALUES ({number})"
        with suppress(psycopg2.Error, BrokenPipeError):
            if self.postgres:
                self.postgres.cursor().execute(statement)
                return True
            self.client.stdin.write(f"{statement}; SELECT 'done';\n".encode())
            return self.client.stdout.readline() == b"done\n"
        return False

    def close(self):
        if self.postgres:
            self.postgres.close()
        else:
            self.client.kill()
            self.client.communicate()


class Ledger:
    """Clients that add rows until they are stopped. Each connects again when its session ends, and tries that only once."""

    def __init__(self, serve, pool):
        self.serve, self.numbers, self.is_over = serve, itertools.count(), False
        self.acknowledged, self.sessions = [], [0, 0, 0]
        self.clients = [pool.submit(self.write, client) for client in range(len(self.sessions))]

    def write(self, client):
        while not self.is_over:
            with closing(Session(self.serve)) as session:
                self.sessions[client] += 1
                while not self.is_over and session.insert(number := next(self.numbers)):
                    self.acknowledged.append(number)
                    time.sleep(0.005)

    def wait(self, sessions_before):
        """Waits until each client has a new session, and rows come again."""

        def holds(condition):
            for client in self.clients:
                assert not client.done(), client.exception()
            return condition

        until(lambda: holds(all(now > before for now, before in zip(self.sessions, sessions_before, strict=True))))
        count = len(self.acknowledged)
        until(lambda: holds(len(self.acknowledged) > count + 10))


class FailOver(ClusterCase):
    def start_one(self):
        return self.serve(self.served, self.engine, "--silent-after", "1s", *(SMALL if self.engine == "postgres" else []))

    def take_over(self, next_standby):
        self.assertEqual(self.standby.next_role(), "writer")
        self.writer, self.standby = self.standby, next_standby()
        self.assertEqual(self.standby.facts["role"], "standby")

    def stand_by_again(self):
        old = self.writer

        def again():
            old.send_signal(signal.SIGCONT)
            old.next_role()
            return old

        self.take_over(again)

    def kill_server(self):
        os.kill(self.writer.status()["server_pid"], signal.SIGKILL)

    def kill_serve(self):
        self.kill(self.writer)
        self.take_over(self.start_one)

    def stop_serve(self):
        self.stop(self.writer)
        self.take_over(self.start_one)

    def pause_serve(self):
        self.writer.send_signal(signal.SIGSTOP)
        self.stand_by_again()

    def hand_over(self):
        run(QUORATE, "hand-over", self.served)
        self.stand_by_again()

    def keep_ledger(self, engine):
        self.served, self.engine = self.served_volume(engine), engine
        self.writer, self.standby = self.start_one(), self.start_one()
        self.assertEqual(self.writer.status()["standbys"], [self.standby.pid])
        self.writer.sql("CREATE SCHEMA ledger; CREATE TABLE ledger.t(n int PRIMARY KEY)")
        kinds = [self.kill_server, self.kill_serve, self.stop_serve, self.pause_serve, self.hand_over]
        faults = (fault for _ in rounds(1, 10) for fault in self.random.sample(kinds, len(kinds)))
        with ThreadPoolExecutor() as pool:
            ledger = Ledger(self.writer, pool)
            try:
                ledger.wait([0, 0, 0])
                for fault in faults:
                    sessions = list(ledger.sessions)
                    fault()
                    ledger.wait(sessions)
            except BaseException:
                # Clients that wait would keep the pool from ending.
                self.addCleanup(print, *[serve.log()[-5000:] for serve in [self.writer, self.standby]])
                self.writer.kill()
                self.standby.kill()
                raise
            finally:
                ledger.is_over = True
        stored = set(map(int, self.writer.sql("SELECT n FROM ledger.t").split()))
        self.assertEqual(set(ledger.acknowledged) - stored, set())
        # Writers that were killed have left deferred copies to their successors.
        until(lambda: "copies_incomplete" not in conditions(self.served))
        self.stop(self.standby)
        self.stop(self.writer)
        run(QUORATE, "verify", self.served)

    @pytest.mark.long
    def test_postgres(self):
        self.keep_ledger("postgres")

    def test_mariadb(self):
        self.keep_ledger("mariadb")

    @pytest.mark.long
    def test_mysql(self):
        self.keep_ledger("mysql")

    def test_a_standby_cannot_move_the_endpoints_by_a_flag(self):
        volume = self.served_volume()
        self.serve(volume, "postgres", "--reader-port", free_port(), "--readers", 0, *SMALL)
        settings = run(QUORATE, "settings", volume)
        for flag, value in [("--port", free_port()), ("--reader-port", free_port()), ("--listen", "127.0.0.2")]:
            self.assertIn("a failover candidate cannot use", run(QUORATE, "serve", volume, flag, value, status=2))
        self.assertEqual(run(QUORATE, "settings", volume), settings)
        port = free_port()
        run(QUORATE, "settings", volume, f"port={port}")
        self.assertEqual(self.serve(volume, "postgres", "--port", port, *SMALL).facts["role"], "standby")

    def test_a_hand_over_stops_the_server_cleanly_and_one_that_fails_starts_it_again(self):
        volume = self.served_volume()
        first = self.serve(volume, "postgres", *SMALL)
        first.sql("CREATE UNLOGGED TABLE u AS SELECT 7")
        run(QUORATE, "hand-over", volume, status=1)
        self.assertEqual(first.status()["server_pid"], first.facts["pid"])
        second = self.serve(volume)
        run(QUORATE, "hand-over", volume)
        self.assertEqual(second.sql("TABLE u"), "7")
        self.assertEqual((second.next_role(), first.next_role()), ("writer", "standby"))
        self.assertEqual(second.status()["crashes"], 0)
        for _ in rounds(0, 1):
            first.send_signal(signal.SIGSTOP)
            run(QUORATE, "hand-over", volume, status=1)
            self.assertEqual((second.sql("TABLE u"), second.status()["pid"]), ("7", second.pid))

    def test_a_standby_that_cannot_start_its_server_gives_the_volume_back(self):
        volume = self.served_volume()
        good = self.serve(volume, "postgres", *SMALL)
        (self.dir / "postgres").write_text("#!/bin/sh\nexit 1\n")
        (self.dir / "postgres").chmod(0o755)
        bad = self.serve(volume, "postgres", env=os.environ | {"PATH": f"{self.dir}:{os.environ['PATH']}"})
        run(QUORATE, "hand-over", volume)
        bad.logged("handed the volume over to a failover candidate")
        self.assertEqual(good.sql("SELECT 1"), "1")
        self.assertEqual(good.status()["pid"], good.pid)
