"""The servers of these tests, each on loopback and without telemetry. `.ci/servers` installs them and runs the tests."""

import base64
import hmac
import http.client
import json
import os
import shutil
import socket
import subprocess
import tempfile
import threading
import urllib.parse
from email.utils import formatdate
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from common import NODE, PATIENCE, PROGRAMS, QUORATE, TEST_DIR, Case, free_port, run, until

# The secret of every account. No message may have it.
SECRET = "c2VjcmV0IG9mIHRoZSB0ZXN0"
# Nothing else is inherited: no credentials, and no proxy.
BARE = {"PATH": os.environ["PATH"]}


class Server:
    """A program that listens on a port, and has a directory. Both end with the tests of `case`, a class."""

    def __init__(self, case):
        self.case, self.port = case, free_port()
        self.dir = Path(tempfile.mkdtemp(prefix="server-", dir=TEST_DIR))
        case.addClassCleanup(shutil.rmtree, self.dir)

    def start(self, *command, **variables):
        log = self.dir / "log"
        with log.open("w") as out:
            environment = {**BARE, "HOME": str(self.dir), **variables}
            process = subprocess.Popen(list(map(str, command)), cwd=self.dir, env=environment, stdout=out, stderr=out)
        self.case.addClassCleanup(process.wait, PATIENCE)
        self.case.addClassCleanup(process.kill)
        until(lambda: process.poll() is not None or self.listens())
        assert process.poll() is None, log.read_text()

    def listens(self):
        with socket.socket() as client:
            return client.connect_ex(("127.0.0.1", self.port)) == 0


class Minio(Server):
    """With `tls` it has a certificate for 127.0.0.1 from an authority of its own, which lasts two days."""

    REGION = "eu-west-1"

    def __init__(self, case, tls=False):
        super().__init__(case)
        self.scheme, self.authority = "https" if tls else "http", self.dir / "authority.crt"
        self.endpoint = f"{self.scheme}://127.0.0.1:{self.port}"
        if tls:
            self.certify()
        self.start(
            *[PROGRAMS / "minio/bin/minio", "server", "--quiet", "--address", f"127.0.0.1:{self.port}", "--certs-dir", "certs", "data"],
            MINIO_ROOT_USER="admin",
            MINIO_ROOT_PASSWORD=SECRET,
            MINIO_SITE_REGION=self.REGION,
            MINIO_UPDATE="off",
            MINIO_CALLHOME_ENABLE="off",
            MINIO_BROWSER="off",
        )
        self.mc("ready", "own")
        self.mc("mb", "--region", self.REGION, "own/backups")

    def certify(self):
        (self.dir / "certs").mkdir()
        new = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", 2]
        run(*new, "-subj", "/CN=tests", "-keyout", "authority.key", "-out", self.authority, cwd=self.dir)
        signed = ["-CA", self.authority, "-CAkey", "authority.key", "-subj", "/CN=store"]
        uses = ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]
        run(*new, *signed, *uses, "-keyout", "certs/private.key", "-out", "certs/public.crt", cwd=self.dir)

    def mc(self, *arguments, **options):
        """Runs MinIO's client, which calls this server `own`."""
        host = f"{self.scheme}://admin:{SECRET}@127.0.0.1:{self.port}"
        variables = {**BARE, "HOME": str(self.dir), "MC_HOST_own": host, "SSL_CERT_FILE": str(self.authority)}
        return run(PROGRAMS / "minio/bin/mc", "--quiet", *arguments, env=variables, **options)

    def variables(self, user="admin"):
        keys = {"AWS_ACCESS_KEY_ID": user, "AWS_SECRET_ACCESS_KEY": SECRET}
        return {**keys, "AWS_ENDPOINT": self.endpoint, "AWS_REGION": self.REGION}

    def user(self, name, *rights):
        """The variables of a new account that has only these rights."""
        statement = {"Effect": "Allow", "Action": [f"s3:{right}" for right in rights], "Resource": ["arn:aws:s3:::*"]}
        (self.dir / name).write_text(json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
        self.mc("admin", "user", "add", "own", name, SECRET)
        self.mc("admin", "policy", "create", "own", name, self.dir / name)
        self.mc("admin", "policy", "attach", "own", name, "--user", name)
        return self.variables(name)

    def names(self, place):
        return [json.loads(line)["key"] for line in self.mc("ls", "--recursive", "--json", f"own/{place}/").splitlines()]


class Azurite(Server):
    """It has the account `tests` with the container `backups`."""

    VERSION = "2021-08-06"

    def __init__(self, case):
        super().__init__(case)
        self.endpoint = f"http://127.0.0.1:{self.port}/tests"
        options = ["--disableTelemetry", "--inMemoryPersistence", "--skipApiVersionCheck", "--silent"]
        program = [NODE, PROGRAMS / "azurite/node_modules/.bin/azurite-blob"]
        self.start(*program, "--blobHost", "127.0.0.1", "--blobPort", self.port, *options, AZURITE_ACCOUNTS=f"tests:{SECRET}")
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=PATIENCE)
        headers = {"x-ms-version": self.VERSION, "x-ms-date": formatdate(usegmt=True)}
        connection.request("PUT", f"/tests/backups?restype=container&{self.signature('rwdlc')}", headers=headers)
        assert connection.getresponse().status == 201
        connection.close()

    def signature(self, rights):
        """A shared access signature of the account."""
        fields = {"sp": rights, "ss": "b", "srt": "sco", "se": "2099-01-01T00:00:00Z", "sv": self.VERSION}
        text = "\n".join(["tests", rights, "b", "sco", "", fields["se"], "", "", self.VERSION, "", ""])
        fields["sig"] = base64.b64encode(hmac.digest(base64.b64decode(SECRET), text.encode(), "sha256"))
        return urllib.parse.urlencode(fields)

    def variables(self, rights=None):
        key = {"AZURE_STORAGE_SAS_TOKEN": self.signature(rights)} if rights else {"AZURE_STORAGE_ACCOUNT_KEY": SECRET}
        return {**key, "AZURE_STORAGE_ACCOUNT_NAME": "tests", "AZURE_STORAGE_ENDPOINT": self.endpoint}


class Sshd(Server):
    """Each login reads the file `startup` first, as a shell does."""

    def __init__(self, case):
        super().__init__(case)
        for key in ["host", "known", "unknown"]:
            run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", self.dir / key)
        (self.dir / "hosts").write_text(f"[127.0.0.1]:{self.port} {(self.dir / 'host.pub').read_text()}")
        self.startup = self.dir / "startup"
        settings = [
            f"ListenAddress 127.0.0.1:{self.port}",
            f"HostKey {self.dir}/host",
            f"AuthorizedKeysFile {self.dir}/known.pub",
            "AuthenticationMethods publickey",
            "StrictModes no",
            "PidFile none",
            f"SetEnv HOME={self.dir}",
            f'ForceCommand . {self.startup}; eval "$SSH_ORIGINAL_COMMAND"',
        ]
        (self.dir / "settings").write_text("\n".join(settings))
        Path("/run/sshd").mkdir(exist_ok=True)
        self.start("/usr/sbin/sshd", "-D", "-e", "-f", self.dir / "settings")

    def variables(self, key="known", hosts="hosts"):
        program = self.dir / f"ssh-{key}-{hosts}"
        options = f"-F none -o IdentitiesOnly=yes -i {self.dir / key} -o UserKnownHostsFile={self.dir / hosts}"
        program.write_text(f'#!/bin/sh\nexec ssh {options} "$@"\n')
        program.chmod(0o755)
        return {"QUORATE_SSH": str(program)}


class Relay:
    """Stands before a server. `change(request, send)` gives status, headers and body, or nothing to stay silent."""

    def __init__(self, test, port, change=lambda request, send: send()):
        self.requests = requests = []
        ended = threading.Event()

        class Handler(BaseHTTPRequestHandler):
            def relay(self):
                body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                requests.append(self)

                def send():
                    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE)
                    connection.request(self.command, self.path, body, dict(self.headers))
                    with connection.getresponse() as answer:
                        whole = answer.status, dict(answer.headers), answer.read()
                    connection.close()
                    return whole

                answer = change(self, send)
                if not answer:
                    ended.wait()
                    return
                self.send_response_only(answer[0])
                headers = {name.lower(): value for name, value in answer[1].items() if name != "Transfer-Encoding"}
                for header in {**headers, "content-length": len(answer[2]), "connection": "close"}.items():
                    self.send_header(*header)
                self.end_headers()
                self.wfile.write(answer[2])

            do_GET = do_PUT = do_POST = do_DELETE = relay

        server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.endpoint = f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=[0.05]).start()
        for cleanup in [server.server_close, server.shutdown, ended.set]:
            test.addCleanup(cleanup)


class StoreCase(Case):
    """`variables` has the store's settings. The command gets them and no others."""

    variables = None

    def quorate(self, *arguments, status=0, before=(), **more):
        variables = {name: value for name, value in {**BARE, **self.variables, **more}.items() if value is not None}
        return run(*before, QUORATE, *arguments, status=status, env=variables)

    def fails(self, words, *arguments, status=1, **more):
        """The command prints one line, with all of `words` and without a secret."""
        message = self.quorate(*arguments, status=status, **more)
        self.assertTrue(all(word in message for word in words), f"{words}: {message}")
        self.assertTrue("\n" not in message and SECRET not in message and "sig=" not in message, message)

    def background(self, *arguments, **more):
        variables = {**BARE, **self.variables, **more}
        process = subprocess.Popen([QUORATE, *map(str, arguments)], env=variables, stdout=subprocess.DEVNULL)
        self.addCleanup(self.kill, process)
        return process

    def ship(self, url, *values, **more):
        """Ships a new volume once after each value. It has a snapshot named for each."""
        volume = self.volume()
        for value in values:
            self.quorate("put", volume, "t", "k", value)
            self.quorate("snapshot", volume, value)
            self.quorate("backup", "run", volume, url, "--once", "--plain", **more)
        return volume

    def read_all(self, url, **more):
        """Each verb that only reads works on a backup of `old` and `new`. Returns whether the drill left a proof."""
        self.quorate("backup", "status", url, **more)
        self.quorate("backup", "verify", url, **more)
        self.quorate("backup", "verify", url, "--quick", **more)
        self.assertIn("old", self.quorate("snapshots", url, **more))
        self.assertIn("snapshot new", self.quorate("history", url, **more))
        self.assertIn("not encrypted", self.quorate("key", "list", url, **more))
        self.quorate("restore", url, self.dir / "restored", "--at", "old", "--wait", **more)
        self.assertEqual(self.quorate("get", self.dir / "restored", "t", "k"), "old")
        self.quorate("follow", self.dir / "standby", "--from", url, "--once", **more)
        self.assertEqual(self.quorate("get", self.dir / "standby", "t", "k", **more), "new")
        return json.loads(self.quorate("backup", "drill", url, "--json", **more))["proof"]
