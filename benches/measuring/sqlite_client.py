"""Works on one SQLite database: `sqlite_client.py URI [EXTENSION]`. It needs a Python that can load extensions.

Each line of its input is a list in JSON: the name of a method of `Client`, and its arguments. Each answer is a line of JSON.
"""

import json
import random
import sqlite3
import sys
import time
from collections.abc import Callable
from itertools import pairwise

# A made-up order of about 100 bytes.
ORDER = """json_object('id', hex(randomblob(8)), 'customer', abs(random() % 9999999), 'state', 'paid', 'time', unixepoch(),
    'cents', abs(random() % 99999))"""


def repeat(one: Callable[[], object], seconds: float) -> list[int]:
    """Returns the time of each call in µs. The times add up to the whole."""
    ends = [time.monotonic_ns() // 1000]
    while ends[-1] < ends[0] + seconds * 1e6:
        one()
        ends.append(time.monotonic_ns() // 1000)
    return [end - start for start, end in pairwise(ends)]


class Client:
    def __init__(self, uri: str) -> None:
        self.uri = uri
        self.db = sqlite3.connect(uri, uri=True)
        self.rows = 0

    def create(self, rows: int) -> str:
        """Returns SQLite's version."""
        self.db.executescript("PRAGMA journal_mode = wal; PRAGMA synchronous = full; CREATE TABLE t(x)")
        self.insert(rows)
        return sqlite3.sqlite_version

    def insert(self, rows: int) -> None:
        self.db.executemany(f"INSERT INTO t VALUES ({ORDER})", [()] * rows)
        self.db.commit()
        self.rows += rows

    def select(self) -> None:
        if not self.db.execute("SELECT x FROM t WHERE rowid = ?", [random.randint(1, min(self.rows, 100_000))]).fetchall():
            sys.exit("a row is missing")

    def inserts(self, rows: int, seconds: float) -> list[int]:
        return repeat(lambda: self.insert(rows), seconds)

    def selects(self, seconds: float) -> list[int]:
        return repeat(self.select, seconds)

    def finish(self) -> None:
        """Closes the database, and checks that a new connection finds every row."""
        self.db.close()
        self.db = sqlite3.connect(self.uri, uri=True)
        (found,) = self.db.execute("SELECT count(*) FROM t WHERE x ->> 'state' = 'paid'").fetchone()
        self.db.close()
        if found != self.rows:
            sys.exit(f"{self.rows} rows were committed, but the table has {found}")


def main() -> None:
    loader = sqlite3.connect(":memory:")
    for extension in sys.argv[2:]:
        loader.enable_load_extension(True)
        loader.load_extension(extension)
    client = Client(sys.argv[1])
    for line in sys.stdin:
        method, *arguments = json.loads(line)
        print(json.dumps(getattr(client, method)(*arguments)), flush=True)


if __name__ == "__main__":
    main()
