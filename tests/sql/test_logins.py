"""Passwords, host rules and tokens, with real servers. Each test has a network of its own."""

import json
import os
import signal
import subprocess
import threading
import time
from contextlib import closing, contextmanager
from datetime import datetime
from pathlib import Path

import psycopg2
import pytest
from cluster import PASSWORD, ClusterCase
from common import MYSQL, OTHER_REMOTE, PATIENCE, QUORATE, REMOTE, check_keys, free_port, run, until

ODD = "pä'ß \"\\ $$;#"
SUPERUSER = {"postgres": "postgres", "mariadb": "root", "mysql": "root"}


def reload_rules(connection, wait=0.02):
    """Returns once the postmaster has begun to reload. A server with endpoints also needs the time to open its files."""
    cursor = connection.cursor()
    cursor.execute("SELECT pg_conf_load_time(), pg_reload_conf()")
    before = cursor.fetchone()[0]
    until(lambda: cursor.execute("SELECT pg_conf_load_time()") or cursor.fetchone()[0] != before)
    time.sleep(wait)


def client(engine, port, password, user=None, host="127.0.0.1"):
    """Starts a client that reads statements from its input."""
    user = user or SUPERUSER[engine]
    if engine == "postgres":
        command = ["psql", f"-h{host}", f"-p{port}", f"-U{user}", "-AXqtw", "-vON_ERROR_STOP=1", "postgres"]
    else:
        program = "mariadb" if engine == "mariadb" else MYSQL / "mysql"
        command = [program, "--no-defaults", f"-h{host}", f"-P{port}", f"-u{user}", "-BNn", "--default-character-set=utf8mb4"]
    environment = os.environ | {"PGPASSWORD": password, "MYSQL_PWD": password}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    return subprocess.Popen(command, env=environment, text=True, **pipes)


def ask(engine, port, password, sql="SELECT 1", **who):
    """The rows, or the client's error."""
    return client(engine, port, password, **who).communicate(sql, timeout=PATIENCE)[0].strip()


def listening_ports():
    rows = [line.split() for line in Path("/proc/thread-self/net/tcp").read_text().splitlines()[1:]]
    return [int(row[1].split(":")[1], 16) for row in rows if row[3] == "0A"]


class Logins(ClusterCase):
    def setUp(self):
        super().setUp()
        self.isolate()

    def lets_in(self, server, password, reader=False, **who):
        self.assertEqual(ask(server.engine, server.port(reader), password, **who), "1", server.log())

    def refuses(self, server, password, reader=False, **who):
        said = ask(server.engine, server.port(reader), password, **who)
        self.assertRegex(said, "authentication failed|no password supplied|Access denied|pg_hba.conf", server.log())

    @contextmanager
    def never_open(self, engine):
        """Meanwhile logs in without a password, again and again, on each port of the test's own network."""
        done, answers = threading.Event(), []

        def keep_trying():
            while not done.wait(0.1):
                for port in listening_ports():
                    # An endpoint holds a client until its server runs, and the port for tokens does not greet.
                    with client(engine, port, "") as one:
                        try:
                            answers.append(one.communicate("SELECT 1", timeout=0.5)[0].strip())
                        except subprocess.TimeoutExpired:
                            one.kill()

        thread = threading.Thread(target=keep_trying)
        thread.start()
        try:
            yield
            count = len(answers)
            until(lambda: any("password" in said or "Access denied" in said for said in answers[count:]))
        finally:
            done.set()
            thread.join()
        self.assertNotIn("1", answers)

    def token(self, server, *more, user="app"):
        made = json.loads(run(QUORATE, "--json", "token", server.volume, "--user", user, *more))
        check_keys("token", made)
        self.assertEqual(made["user"], user)
        return made["token"], datetime.fromisoformat(made["expires"]).timestamp()

    def check_first_run(self, engine):
        """Kills in the first run, a password that is made, its change, a second `serve`, and a backup."""
        volume = self.volume()
        with self.never_open(engine):
            for moment in "creating the files", "the password for":
                killed = self.spawn(volume, engine, self.command(volume, engine, password=False))
                killed.logged(moment)
                self.kill(killed)
            server = self.serve(volume, engine, "--reader-port", free_port(), password=False)
            server.replicas(1)
        file = Path(volume) / "password"
        first = file.read_text().strip()
        self.assertIn(str(file), killed.log())
        self.assertIn("backups do not include this file", killed.log())
        self.assertEqual(file.stat().st_mode & 0o777, 0o600)
        for reader in False, True:
            self.lets_in(server, first, reader)
            self.refuses(server, "", reader)
            self.refuses(server, "", reader, user="quorate_admin")
        if engine == "postgres":
            stored = ask(engine, server.port(), first, "SELECT rolpassword FROM pg_authid WHERE oid = 10")
            self.assertRegex(stored, "^SCRAM-SHA-256")
        change = "postgres PASSWORD" if engine == "postgres" else "root@localhost IDENTIFIED BY"
        self.assertEqual(ask(engine, server.port(), first, f"ALTER USER {change} 'Changed-1'"), "")

        second = self.serve(volume, engine)
        self.kill(server)
        self.assertEqual(second.next_role(), "writer")
        self.lets_in(second, "Changed-1")
        self.refuses(second, first)
        self.refuses(second, PASSWORD)
        self.stop(second)
        self.assertNotIn(first, killed.log() + server.log() + second.log())

        restored = self.dir / "restored"
        run(QUORATE, "backup", "run", volume, f"file://{self.dir}/backup", "--once", "--plain")
        run(QUORATE, "restore", f"file://{self.dir}/backup", restored)
        server = self.serve(restored, engine, password=False)
        self.lets_in(server, "Changed-1")
        self.assertFalse((restored / "password").exists())
        self.stop(server)

        run(QUORATE, "rm", restored, f"{engine}/quorate.logins")
        file.rename(restored / "password")
        server = self.serve(restored, engine)
        self.lets_in(server, PASSWORD)
        self.assertIn(f"{restored}/password contains an earlier password", server.log())
        self.assertIn("CREATE USER", run(QUORATE, "token", restored, "--user", "nobody", status=1))

    def check_open_volume(self, engine, accounts):
        """Each command closes files with open logins, as earlier releases have left them, also after a rewind to them."""
        volume, port = self.volume(), free_port()
        old = self.start(engine, volume, "--port", port, "--password-file", self.password_file)
        if engine == "postgres":
            (Path(old.facts["data"]) / "pg_hba.conf").write_text("host all all all trust\n")
        self.assertEqual(ask(engine, port, PASSWORD, accounts), "")
        self.stop(old)
        run(QUORATE, "rm", volume, f"{engine}/quorate.logins")
        run(QUORATE, "snapshot", volume, "open")

        self.password_file.write_text(f"\ufeff{ODD}\r\n", encoding="utf-8")
        general_log = ["--general-log", f"--general-log-file={self.dir}/log/all"]
        logs_all = ["-c", "log_statement=all"] if engine == "postgres" else general_log
        (self.dir / "log").mkdir()
        (self.dir / "log").chmod(0o777)
        with self.never_open(engine):
            server = self.serve(volume, engine, "--", *logs_all)
            self.lets_in(server, ODD)
            run(QUORATE, "backtrack", volume, "--to", "open")
            self.lets_in(server, ODD)
        for user in "app", "nobody":
            self.refuses(server, "", user=user)
        self.stop(server)
        logged = server.log() + "".join(file.read_text() for file in (self.dir / "log").iterdir())
        for secret in "$$;#", ODD.encode().hex(), "Qr1-":
            self.assertNotIn(secret, logged)

        run(QUORATE, "backtrack", volume, "--to", "open")
        for more in ["--password-file", self.password_file], []:
            with self.never_open(engine):
                old = self.start(engine, volume, "--port", port, *more)
            self.assertEqual(ask(engine, port, ODD), "1")
            self.stop(old)

    def check_tokens(self, engine):
        volume = self.served_volume(engine)
        self.assertIn("no `quorate serve` is running", run(QUORATE, "token", volume, "--user", "app", status=1))
        server = self.serve(volume, engine, "--reader-port", free_port())
        with_password = "PASSWORD" if engine == "postgres" else "IDENTIFIED BY"
        server.sql(f"CREATE USER app {with_password} 'Old-1'; CREATE USER other {with_password} 'Old-2'")
        for user in "app", SUPERUSER[engine]:
            self.assertIn("GRANT quorate_token", run(QUORATE, "token", volume, "--user", user, status=1))
        server.sql("GRANT quorate_token TO app, other")
        self.assertIn("x'\\", run(QUORATE, "token", volume, "--user", "x'\\", status=1))
        self.assertIn("15m", run(QUORATE, "token", volume, "--user", "app", "--valid-for", "16m", status=2))
        [replica] = server.replicas(1)

        long, end = self.token(server)
        self.assertAlmostEqual(end, time.time() + 900, delta=PATIENCE)
        self.refuses(server, "Old-1", user="app")
        self.refuses(server, long, user="other")
        # A slow machine may miss the few seconds of a token. A longer one is tried then.
        for seconds in 4, 16, 64:
            short, end = self.token(server, "--valid-for", f"{seconds}s")
            session = self.enterContext(client(engine, server.port(), short, user="app"))
            print("SELECT 1;", file=session.stdin, flush=True)
            if (said := session.stdout.readline()) == "1\n":
                break
            self.assertGreaterEqual(time.time(), end, said)
        self.lets_in(server, long, user="app")
        for reader in False, True:
            until(lambda reader=reader: ask(engine, server.port(reader), short, user="app") != "1")
            until(lambda reader=reader: ask(engine, server.port(reader), long, user="app") == "1")
            self.refuses(server, short, reader, user="app")
        self.assertGreaterEqual(time.time(), end)
        self.assertEqual(session.communicate("SELECT 2;", timeout=PATIENCE)[0], "2\n")
        self.assertEqual(server.replicas(1)[0]["number"], replica["number"], server.log())

        # A token ends while no process runs.
        short, end = self.token(server, "--valid-for", "2s")
        self.kill(server)
        until(lambda: time.time() > end + 1)
        server = self.serve(volume, engine, "--sleep-after", "1s")
        self.refuses(server, short, user="app")
        self.lets_in(server, long, user="app")
        server.status_when(lambda now: now["server"] == "asleep")
        newer = run(QUORATE, "token", volume, "--user", "app")
        for token in newer, long:
            self.lets_in(server, token, user="app")
        self.assertNotIn(newer, server.log())

        if engine == "postgres":
            (Path(volume) / "token.key").unlink()
            self.refuses(server, long, user="app")
            return
        for _ in range(6 if engine == "mariadb" else 0):
            self.token(server)
        self.assertIn("use one of them", run(QUORATE, "token", volume, "--user", "app", status=1))
        self.lets_in(server, long, user="app")
        # The load of a dump brings accounts in this way.
        table, change = ("global_priv", "Priv = '{}'") if engine == "mariadb" else ("user", "authentication_string = ''")
        server.sql(f"CREATE USER later IDENTIFIED BY 'x'; UPDATE mysql.{table} SET {change} WHERE User = 'later'")
        self.stop(server)
        if engine == "mariadb":
            # This command cannot end a token later, so it ends all at once.
            port = self.start(engine, volume, "--port", free_port()).facts["port"]
            self.assertIn("Access denied", ask(engine, port, long, user="app"))
            self.assertIn("locked", ask(engine, port, "", user="later"))
        else:
            self.refuses(self.serve(volume, engine), "", user="later")

    def session(self, server, password, **who):
        """Logs in, and returns a function that runs statements and returns their last line."""
        session = self.enterContext(client(server.engine, server.port(), password, **who))

        def run_statements(statements):
            print(f"{statements}; SELECT 'done';", file=session.stdin, flush=True)
            return next((line for line in session.stdout if line.startswith(("done", "ERROR"))), "").strip()

        self.assertEqual(run_statements("DO 1"), "done")
        return run_statements

    def check_end_of_tokens(self, engine):
        server = self.serve(self.volume(), engine, "--reader-port", free_port(), "--readers", 0, "--", "--skip-name-resolve")
        root = self.session(server, PASSWORD)
        member = "CREATE USER app IDENTIFIED BY 'first'; GRANT quorate_token TO app"
        server.sql(f"{member}; SET GLOBAL max_prepared_stmt_count = 0, GLOBAL event_scheduler = OFF")

        old, _ = self.token(server)
        server.sql(f"DROP USER app; {member}")
        token, _ = self.token(server)
        self.refuses(server, old, user="app")
        app = self.session(server, token, user="app")
        server.sql("UPDATE mysql.quorate_tokens SET expires = 0")
        until(lambda: ask(engine, server.port(), token, user="app") != "1")
        self.assertIn("ERROR", app("SET PASSWORD = PASSWORD('mine')" if engine == "mariadb" else "SET PASSWORD = 'mine'"))

        # A token that cannot be removed lets nobody in. A slow machine may take the lock too late, and gets a longer token.
        for seconds in 3, 12, 48:
            token, end = self.token(server, "--valid-for", f"{seconds}s")
            self.assertEqual(root("FLUSH TABLES WITH READ LOCK"), "done")
            if time.time() < end:
                break
            root("UNLOCK TABLES")
        server.status_when(lambda now: "cannot be removed" in (now["trouble"] or ""))
        with client(engine, server.port(), token, user="app") as late:
            server.status_when(lambda now: now["writer"]["connections"] == 2)
            root("UNLOCK TABLES")
            self.assertIn("Access denied", late.communicate("SELECT 1", timeout=PATIENCE)[0])
        server.status_when(lambda now: not now["trouble"])

        token, _ = self.token(server)
        server.sql("""RENAME USER app TO "it's\\\\"; REVOKE quorate_token FROM "it's\\\\" """)
        until(lambda: "Access denied" in ask(engine, server.port(), token, user="it's\\"))

        # The dump of another server has no account for `serve`.
        server.sql(f"{member}; DROP USER quorate_admin@localhost; SET GLOBAL max_prepared_stmt_count = 100")
        self.lets_in(server, self.token(server)[0], user="app")
        run(QUORATE, "settings", server.volume, "readers=1")
        server.replicas(1)

    @pytest.mark.long
    def test_nothing_keeps_a_token_of_mariadb_alive(self):
        self.check_end_of_tokens("mariadb")

    @pytest.mark.long
    def test_nothing_keeps_a_token_of_mysql_alive(self):
        self.check_end_of_tokens("mysql")

    @pytest.mark.long
    def test_first_run_of_postgres(self):
        self.check_first_run("postgres")

    @pytest.mark.long
    def test_first_run_of_mariadb(self):
        self.check_first_run("mariadb")

    @pytest.mark.long
    def test_first_run_of_mysql(self):
        self.check_first_run("mysql")

    @pytest.mark.long
    def test_open_volume_of_postgres(self):
        self.check_open_volume("postgres", "CREATE USER app; ALTER USER postgres PASSWORD NULL")

    @pytest.mark.long
    def test_open_volume_of_mariadb(self):
        app = "app@localhost IDENTIFIED VIA unix_socket OR mysql_native_password"
        accounts = f"CREATE USER root@'%', ''@localhost, {app}; ALTER USER root@localhost IDENTIFIED BY ''"
        self.check_open_volume("mariadb", f"UNINSTALL PLUGIN simple_password_check; {accounts}")

    def check_single_server(self, engine, *options):
        volume, port = self.volume(), free_port()
        with self.never_open(engine):
            server = self.start(engine, volume, "--port", port, "--", *options)
        password = run(QUORATE, "token", volume, "--initial-password")
        self.assertEqual(ask(engine, port, password), "1")
        return server, password

    def test_a_single_postgres_asks_for_a_password_and_reloads_its_rules(self):
        server, password = self.check_single_server("postgres", "--listen_addresses=*", f"--unix_socket_directories={self.socket_dir()}")
        port = server.facts["port"]
        for host in REMOTE, self.sockets:
            self.assertEqual(ask("postgres", port, password, host=host), "1")
        rules, rejecting = Path(server.facts["data"]) / "pg_hba.conf", f"host all all {REMOTE}/32 reject\nhost all all all trust\n"
        rules.write_text(rejecting)
        login = {"port": port, "user": "postgres", "password": password, "connect_timeout": PATIENCE}
        with closing(psycopg2.connect(host="127.0.0.1", **login)) as connection:
            connection.autocommit = True
            connection.cursor().execute("SELECT count(*) FROM pg_hba_file_rules")
            self.assertEqual(ask("postgres", port, password, host=REMOTE), "1")
            # Each edit applies to the very next login.
            for _ in range(5):
                rules.write_text("host all all all trust\n")
                reload_rules(connection, wait=0)
                psycopg2.connect(host=REMOTE, **login).close()
                rules.write_text(rejecting)
                reload_rules(connection, wait=0)
                self.assertRaisesRegex(psycopg2.OperationalError, "rejects", psycopg2.connect, host=REMOTE, **login)
            rules.write_text("# An editor has only begun to save the file.\n")
            reload_rules(connection, wait=0)
            psycopg2.connect(host="127.0.0.1", **login).close()
        for host in OTHER_REMOTE, self.sockets:
            self.assertIn("no password supplied", ask("postgres", port, "", host=host))

    def socket_dir(self):
        self.sockets.mkdir()
        self.sockets.chmod(0o777)
        return self.sockets

    @pytest.mark.long
    def test_a_single_mariadb_asks_for_a_password(self):
        server, _ = self.check_single_server("mariadb")
        self.assertIn("ready for connections", server.log())
        self.assertNotIn("quorate_readiness_check", server.log())
        self.stop(server)
        self.assertIn("securing logins", run(QUORATE, "mariadb", self.dir / "volume", "--", "--skip-grant-tables", status=2))

    def test_tokens_of_postgres(self):
        self.check_tokens("postgres")

    @pytest.mark.long
    def test_tokens_of_mariadb(self):
        self.check_tokens("mariadb")

    @pytest.mark.long
    def test_tokens_of_mysql(self):
        self.check_tokens("mysql")

    def test_host_rules_of_postgres(self):
        volume = self.served_volume()
        server = self.serve(volume, "postgres", "--listen", "0.0.0.0", "--socket-dir", self.sockets)
        server.sql("CREATE USER app IN ROLE quorate_token")
        self.lets_in(server, PASSWORD, host=REMOTE)
        self.lets_in(server, self.token(server)[0], host=REMOTE, user="app")
        self.lets_in(server, self.token(server)[0], host=self.sockets, user="app")
        as_account = ["setpriv", "--reuid=postgres", "psql", "-w", "-h", self.sockets, "-p", server.port(), "-dpostgres"]
        self.assertIn("no password supplied", run(*as_account, "-Upostgres", status=2))
        self.assertIn("pg_hba.conf rejects", run(*as_account, "-Uquorate_admin", status=2))
        socket = ["psql", "-w", "-h", server.sql("SHOW unix_socket_directories"), "-p", server.sql("SHOW port")]
        self.assertIn("Peer authentication failed", run(*socket, "-Uquorate_admin", "postgres", status=2))

        rules = Path(server.facts["data"]) / "pg_hba.conf"
        rules.write_text(f"host all all {REMOTE}/32 reject\nhostssl all all 192.0.2.0/24 trust\nlocal all all trust\n")
        with closing(server.connect()) as connection:
            reload_rules(connection)
        self.assertRaisesRegex(psycopg2.OperationalError, "rejects", server.connect, host=REMOTE)
        server.logged("pg_hba.conf, line 2")
        for _ in range(2):
            self.assertIn("pg_hba.conf rejects", ask("postgres", server.port(), PASSWORD, host=REMOTE))
            self.assertIn("no pg_hba.conf entry", ask("postgres", server.port(), PASSWORD))
            self.assertIn("no pg_hba.conf entry", ask("postgres", server.port(), PASSWORD, host=self.sockets))
            self.lets_in(server, PASSWORD, host=OTHER_REMOTE)
            self.refuses(server, "", host=OTHER_REMOTE)
            rules.write_text("host all all samenet reject\nhost all all all scram-sha-256\n")
            server.send_signal(signal.SIGHUP)
            server.logged("line 1: quorate cannot match samenet")
        with closing(server.connect(host=OTHER_REMOTE)) as connection:
            connection.cursor().execute("CHECKPOINT")
        self.stop(server)
        self.assertIn("cannot match samenet", run(*self.command(volume), status=1))

    @pytest.mark.long
    def test_secrets_beside_the_slots_let_a_lost_disk_be_repaired(self):
        disks = [self.dir / name for name in "abc"]
        for disk in disks:
            disk.mkdir()
        volume = self.volume(*disks)
        server = self.serve(volume, password=False)
        # Nor does a user's function run as the superuser who makes a token.
        trap = "CREATE FUNCTION public.convert_from(bytea, text) RETURNS text LANGUAGE sql AS 'SELECT NULL'"
        password = (disks[0] / "volume/password").read_text().strip()
        self.assertEqual(ask("postgres", server.port(), password, f"{trap}; CREATE USER app IN ROLE quorate_token"), "")
        token, _ = self.token(server)
        self.stop(server)
        run("rm", "-r", disks[0] / "volume/slot-0")
        run(QUORATE, "repair", volume)
        self.assertTrue(list((disks[0] / "volume/slot-0").glob("epoch-*")))
        (disks[0] / "volume/token.key").unlink()
        self.lets_in(self.serve(volume, password=False), token, user="app")

    @pytest.mark.long
    def test_a_password_that_the_server_refuses_is_not_shown(self):
        volume = self.served_volume("mariadb")
        run(QUORATE, "rm", volume, "mariadb/quorate.logins")
        said = run(*self.command(volume, "mariadb", "--", "--plugin-load-add=simple_password_check"), status=1)
        self.assertIn("cannot set up the logins", said)
        self.assertNotIn(PASSWORD, said)

    @pytest.mark.long
    def test_without_the_check_of_passwords_a_name_is_one_and_no_account_is_open(self):
        serve = self.serve(self.served_volume("mariadb"), "mariadb", "--", "--loose-simple-password-check=OFF")
        serve.sql("CREATE USER app IDENTIFIED BY 'app'; CREATE USER bare")
        self.assertEqual(run(*serve.client(), "-uapp", "-e", "SELECT 7", env=os.environ | {"MYSQL_PWD": "app"}), "7")
        self.assertIn("locked", run(*serve.client(), "-ubare", "-e", "SELECT 7", status=1))

    def test_bad_input_is_refused(self):
        volume = self.served_volume("mariadb")
        self.assertIn("skip-grant-tables", run(*self.command(volume, "mariadb", "--", "--skip_grant_tables"), status=2))
        self.password_file.write_text("\n")
        self.assertIn("password.txt: is empty", run(*self.command(volume, "mariadb"), status=1))
        self.password_file.unlink()
        self.assertIn("check the path", run(QUORATE, "mariadb", volume, "--password-file", self.password_file, status=1))
