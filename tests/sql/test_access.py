"""Who reaches what of a served volume, and of a served fork of it. Each test has a network of its own."""

import os
import socket
import subprocess
import sys
from pathlib import Path
from unittest import mock

import pytest
from cluster import PASSWORD, ClusterCase
from common import PATIENCE, QUORATE, REMOTE, run, until
from test_logins import ask, listening_ports

SECRET = "only-for-root"
# "Elsewhere" is a client of another machine, and "local" another account of this one. Neither has a password.
WHO = ["elsewhere", "local", "user", "superuser"]
# Those who reach each thing. A superuser has all rights of the server's account.
REACHED_BY = {
    "an imported file": [],
    "the server's files": ["superuser"],
    "the server's key for TLS": ["superuser"],
    "the authority's key": [],
    "the variables of serve": [],
    "the secret among the server's variables": [],
    "the server's socket": ["superuser"],
    "the control socket": [],
    "the private ports": ["local", "superuser"],
    "another account of the database": [],
}


def succeeds(*command, **options):
    return subprocess.run(list(map(str, command)), capture_output=True, timeout=PATIENCE, check=False, **options).returncode == 0


class Attempts:
    """One method for each way to reach a thing. A database user has only SQL, and a client elsewhere only TCP."""

    def __init__(self, serve, who, accounts):
        self.serve, self.who, self.accounts = serve, who, accounts
        self.account = {"local": "nobody", "superuser": "postgres" if serve.engine == "postgres" else "mysql"}.get(who)

    def program(self, *command):
        return self.account and succeeds(*command, user=self.account, group=self.account.replace("nobody", "nogroup"), extra_groups=[])

    def file(self, path, text=""):
        assert Path(path).read_bytes(), path
        if self.who == "user":
            function = "pg_read_binary_file" if self.serve.engine == "postgres" else "LOAD_FILE"
            return ask(self.serve.engine, self.serve.port(), PASSWORD, f"SELECT length({function}('{path}'))", user="app").isdigit()
        return self.program("grep", "-qa", text, path)

    def python(self, code):
        return self.program(sys.executable, "-Sc", f"import socket; s = socket.socket(socket.AF_UNIX); {code}")

    def ports(self, ports):
        if self.who == "elsewhere":
            return any(succeeds("bash", "-c", f": </dev/tcp/{REMOTE}/{port}") for port in ports)
        return any(self.program("bash", "-c", f": </dev/tcp/127.0.0.1/{port}") for port in ports)

    def login(self):
        host = REMOTE if self.who == "elsewhere" else "127.0.0.1"
        password = PASSWORD if self.who in ("user", "superuser") else ""
        return any(ask(self.serve.engine, self.serve.port(), password, user=user, host=host) == "1" for user in self.accounts)


class Access(ClusterCase):
    def check_table(self, serve, directory, endpoints):
        is_postgres, data = serve.engine == "postgres", Path(serve.facts["data"])
        of_postgres = "SHOW ssl_key_file; SELECT current_setting('unix_socket_directories') || '/.s.PGSQL.' || inet_server_port()"
        key, server_socket = serve.sql(of_postgres if is_postgres else "SELECT @@ssl_key, @@socket").split()
        identity = data.parents[1].name.split("-", 2)[2]
        names = {line.split()[-1] for line in Path("/proc/thread-self/net/unix").read_text().splitlines()}
        [control] = [name[1:] for name in names if name.startswith(f"@quorate-{identity}-") and name.rsplit("-")[-1].isdigit()]
        variables = Path(f"/proc/{serve.facts['pid']}/environ")
        self.assertIn(b"NAMED=passed", variables.read_bytes())
        self.assertTrue(data.is_relative_to("/run"), data)
        tries = {
            "an imported file": lambda one: one.file(data.parent / "dump.sql"),
            "the server's files": lambda one: one.file(data / "quorate.logins") or one.program("ls", f"{data.parent}/"),
            "the server's key for TLS": lambda one: one.file(key),
            "the authority's key": lambda one: one.file(directory / "tls.keys"),
            "the variables of serve": lambda one: one.file(f"/proc/{serve.pid}/environ"),
            "the secret among the server's variables": lambda one: one.file(variables, SECRET),
            "the server's socket": lambda one: one.python(f"s.connect('{server_socket}')"),
            "the control socket": lambda one: one.python(f"s.connect('\\0{control}'); assert b'answer' in s.recv(99)"),
            "the private ports": lambda one: one.ports(set(listening_ports()) - endpoints),
            "another account of the database": lambda one: one.login(),
        }
        everyone = [Attempts(serve, who, ["quorate_admin", "by_token"]) for who in WHO]
        self.assertEqual({what: [one.who for one in everyone if attempt(one)] for what, attempt in tries.items()}, REACHED_BY)

    def check(self, engine):
        self.isolate()
        self.enterContext(mock.patch.dict(os.environ, VOLUME_KEY=SECRET, NAMED="passed"))
        volume = self.served_volume(engine)
        (self.dir / "dump.sql").write_text(SECRET)
        run(QUORATE, "import", volume, "dump.sql", cwd=self.dir)
        exposed = ["--listen", "0.0.0.0", "--env", "NAMED"]
        serve = self.serve(volume, engine, *exposed)
        password, no_password, listens = {
            "postgres": ("PASSWORD", "", "--listen_addresses=*"),
            "mariadb": ("IDENTIFIED BY", "IDENTIFIED VIA unix_socket", "--bind=0.0.0.0"),
            "mysql": ("IDENTIFIED BY", "IDENTIFIED BY RANDOM PASSWORD", "--bind-address=0.0.0.0"),
        }[engine]
        serve.sql(f"CREATE USER app {password} '{PASSWORD}'; CREATE USER by_token {no_password}; GRANT quorate_token TO by_token")
        self.assertIn("use --listen", run(QUORATE, "cluster", "restart", volume, "--", listens, status=1))
        self.assertIn("use --listen", run(QUORATE, "settings", volume, f"server-options={listens}", status=2))
        token = run(QUORATE, "token", volume, "--user", "by_token")
        self.assertEqual(ask(engine, serve.port(), token, user="by_token", host=REMOTE), "1")
        if engine != "postgres":
            for statement in "CREATE USER open", "ALTER USER app IDENTIFIED BY ''":
                self.assertRegex(serve.sql(statement, status=1), "password does not satisfy|ALTER USER failed")
        self.check_table(serve, Path(volume), {serve.port()})

        run(QUORATE, "fork", volume, "trial")
        fork = self.serve(volume, engine, *exposed, "--fork", "trial", "--port", 9999)
        self.check_table(fork, next(Path(volume).glob("**/trial/tls.keys")).parent, {serve.port(), fork.port()})
        authorities = {(Path(one.facts["data"]).parent / "serve-ca.crt").read_text() for one in (serve, fork)}
        self.assertEqual(len(authorities), 2)
        self.assertNotIn("quorate.tls", run(QUORATE, "tables", volume, "--fork", "trial"))
        self.stop(fork)
        run(QUORATE, "fork", volume, "trial", "--remove")
        self.assertEqual(list(Path(volume).glob("**/trial")), [])
        return serve, token

    def test_postgres(self):
        serve, token = self.check("postgres")
        port = serve.sql("SELECT substring(options::text, 'ldapport=([0-9]+)') FROM pg_hba_file_rules WHERE auth_method = 'ldap' LIMIT 1")
        for _ in range(300):
            self.enterContext(socket.create_connection(("127.0.0.1", int(port)), PATIENCE))
        self.assertEqual(ask("postgres", serve.port(), token, user="by_token"), "1")

        rules = Path(serve.facts["data"]) / "pg_hba.conf"
        rules.write_text("host all all all trust\n")
        run(QUORATE, "snapshot", serve.volume, "trusting")
        past = self.start("postgres", serve.volume, "--at", "trusting", "--port", 9999)
        self.assertIn("no password supplied", ask("postgres", 9999, ""))
        self.assertEqual(ask("postgres", 9999, token, user="by_token"), "1", past.log())

    @pytest.mark.long
    def test_mariadb(self):
        self.check("mariadb")

    @pytest.mark.long
    def test_mysql(self):
        serve, _ = self.check("mysql")
        for number, host in enumerate(["127.%", "127.0.0.0/8", "127.0.0.0/255.0.0.0"]):
            serve.sql(f"CREATE USER job{number}@'{host}' IDENTIFIED BY 'job'")
            self.assertIn("Access denied", ask("mysql", serve.port(), "job", user=f"job{number}", host=REMOTE))
            self.assertEqual(ask("mysql", serve.port(), "job", user=f"job{number}"), "1")
        serve.sql("RENAME USER job0@'127.%' TO job0")
        self.assertEqual(ask("mysql", serve.port(), "job", user="job0", host=REMOTE), "1")

    @pytest.mark.long
    def test_a_client_that_has_vanished_loses_its_locks(self):
        self.isolate()
        keepalive = [f"--tcp_keepalives_{name}=1" for name in ("idle", "interval", "count")]
        serve = self.serve(self.served_volume(), "postgres", "--listen", "0.0.0.0", "--", *keepalive)
        # The second one is sent data, so the kernel sends it no keepalive.
        for statements in "SELECT pg_advisory_lock(1)", "SELECT pg_advisory_lock(2); LISTEN news":
            session = serve.connect(host=REMOTE)
            self.addCleanup(session.close)
            session.cursor().execute(statements)
        run("ip", "address", "delete", f"{REMOTE}/32", "dev", "lo")
        serve.sql("NOTIFY news")
        # By default it would take two minutes.
        serve.sql("SET lock_timeout = '100s'; SELECT pg_advisory_lock(1), pg_advisory_lock(2)")
        until(lambda: serve.status()["writer"]["connections"] == 0)
