"""Wrong settings and lost connections, for S3, Google Cloud Storage and Azure alike."""

import socket
from concurrent.futures import ThreadPoolExecutor

from servers import SECRET, Relay, StoreCase

# The URL, the beginning of the variables, the endpoint's variable, and the credentials.
STORES = [
    ("s3://backups/db", "AWS_", "AWS_ENDPOINT", {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": SECRET}),
    ("gs://backups/db", "GOOGLE_", "GOOGLE_BASE_URL", {"GOOGLE_BEARER_TOKEN": SECRET}),
    ("az://backups/db", "AZURE_", "AZURE_STORAGE_ENDPOINT", {"AZURE_STORAGE_ACCOUNT_NAME": "tests", "AZURE_STORAGE_TOKEN": SECRET}),
]


class Settings(StoreCase):
    def setUp(self):
        super().setUp()
        body = f"<Error><Code>AccessDenied</Code><Message>{SECRET}</Message></Error>".encode()
        self.denying = Relay(self, None, lambda *_: (403, {}, body)).endpoint
        self.variables = {name: value for _, _, endpoint, keys in STORES for name, value in {**keys, endpoint: self.denying}.items()}

    def test_a_wrong_variable_is_named_without_its_value(self):
        address = self.denying.removeprefix("http://")
        for url, prefix, endpoint, keys in STORES:
            wrong = [(endpoint, address, "scheme"), (endpoint, f"http://user:{SECRET}@{address}", "URL")]
            wrong += [(endpoint, f"{self.denying}/a b", "URL"), (endpoint, f"{self.denying}000", "URL")]
            wrong += [(name, f"{value}\r", "control character") for name, value in keys.items()]
            wrong += [(name, f"\ufeff{value}", "ASCII") for name, value in keys.items() if "SECRET" not in name]
            wrong += [(f"{prefix}TIMEOUT", "30", "unit"), (f"{prefix}ALLOW_HTTP", SECRET, "true")]
            for name, value, cause in wrong:
                with self.subTest(name=name, value=value):
                    self.fails([name, cause], "backup", "status", url, status=2, **{name: value})
            self.fails(["bucket name"], "backup", "status", url.replace("backups", "my backups"), status=2)
            self.fails(["prefix"], "backup", "status", f"{url}//a", status=2)
            self.fails(["denied"], "backup", "status", f"{url}/ä %zz[\\]")

    def test_credentials_that_are_incomplete_are_named(self):
        account, token = self.dir / "account", self.dir / "token"
        account.write_text(f'{{"gcs_base_url": "{self.denying.removeprefix("http://")}"}}')
        token.write_text(f"{SECRET}\n")
        for url, named, variables in [
            ("gs://b", "gcs_base_url", {"GOOGLE_SERVICE_ACCOUNT": str(account)}),
            ("s3://b", "newline", {"AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": str(token)}),
            ("s3://b", "AWS_SECRET_ACCESS_KEY", {"AWS_SECRET_ACCESS_KEY": None}),
            ("s3://b--usw2-az1--x-s3", "S3 Express", {}),
            ("s3://b", "AWS_REGION", {"AWS_REGION": "eu west"}),
            ("s3://b", "AWS_CHECKSUM_ALGORITHM", {"AWS_CHECKSUM_ALGORITHM": "md4"}),
            ("az://b", "AZURE_STORAGE_ACCOUNT_NAME", {"AZURE_STORAGE_ACCOUNT_NAME": None}),
            ("az://b", "Base64", {"AZURE_STORAGE_TOKEN": None, "AZURE_STORAGE_ACCOUNT_KEY": f"{SECRET}!"}),
            ("gs://b", "cannot be read", {"GOOGLE_SERVICE_ACCOUNT": str(self.dir / "absent")}),
            ("gs://b", "JSON", {"GOOGLE_SERVICE_ACCOUNT_KEY": SECRET}),
        ]:
            with self.subTest(named):
                self.fails([named], "backup", "status", url, status=2, **variables)

    def test_a_store_that_is_silent_or_away_is_named(self):
        silent = Relay(self, None, lambda *_: None).endpoint
        # Nobody listens on this port, and nobody else can take it.
        taken = self.enterContext(socket.socket())
        taken.bind(("127.0.0.1", 0))
        away = f"http://127.0.0.1:{taken.getsockname()[1]}"
        cases = []
        for url, prefix, endpoint, _ in STORES:
            cases.append((["timed out", f"{prefix}TIMEOUT"], url, {endpoint: silent, f"{prefix}TIMEOUT": "1s"}))
            cases.append((["connection refused", endpoint], url, {endpoint: away}))
        # Each is repeated for 10 s.
        with ThreadPoolExecutor(len(cases)) as pool:
            list(pool.map(lambda case: self.fails(case[0], "backup", "status", case[1], **case[2]), cases))
