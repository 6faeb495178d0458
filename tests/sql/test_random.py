"""Runs random SQL on a volume and on ordinary files, and compares the answers, the names of their columns, and the errors.

The seeds count up from QUORATE_SEED. The long form runs more of them.
"""

import hashlib
import multiprocessing
import random
import sqlite3
import tempfile
from contextlib import closing
from pathlib import Path

from common import LONG, PATIENCE, QUORATE, SEED, Case

# All differences that are by design. Each is named by words of the manual's page, which must be there.
JOURNAL_MODES = {"WAL": "", "OFF": "= DELETE", "PERSIST": "= TRUNCATE"}
DIFFERENCES = [
    # The ordinary files get the mode that a volume takes in its place. For WAL they keep theirs.
    *(f"`journal_mode={mode}`" for mode in JOURNAL_MODES),
    # Transactions overlap only where the ordinary files are in WAL mode.
    "Readers and the writer do not block each other",
    # While a transaction of one process may have written, the other processes only read.
    "A *turn* covers all databases of the volume",
    # It is asked for, and never set.
    "`mmap_size`",
    # Only a connection that is alone sets it.
    "`locking_mode=EXCLUSIVE`",
    # The volume may refuse such a commit. The ordinary files then roll back, too.
    "is refused at `COMMIT`",
    # The paths in `PRAGMA database_list` are not asked for.
    "the database's name",
]

# Each run has two stored databases, and one that is an ordinary file on both sides.
STORED, ORDINARY = ["main", "other"], "ordinary"
DATABASES = [*STORED, ORDINARY]
COLUMNS = "(id INTEGER PRIMARY KEY, a CHECK (a != 13), b)"
# In the lists of choices a repeated one is more likely.
SETTINGS = {
    "auto_vacuum": ["NONE", "FULL", "INCREMENTAL"],
    "cache_size": [1, 5, 50, -2000],
    "cache_spill": ["ON", "OFF"],
    "journal_size_limit": [-1, 0, 5000],
    "max_page_count": [40, 300, 1000000, 1000000],
    "secure_delete": ["ON", "OFF", "FAST"],
    "synchronous": ["OFF", "NORMAL", "FULL", "EXTRA"],
    "user_version": [0, 1, 77],
    "application_id": [0, 5],
}
PAGE_SIZES = [512, 1024, 4096, 8192, 65536]
QUESTIONS = ["page_count", "freelist_count", "page_size", "schema_version", "integrity_check", "table_info(t0)", *SETTINGS]


def brief(value):
    return f"{len(value)}:{hashlib.sha256(repr(value).encode()).hexdigest()[:8]}" if len(repr(value)) > 200 else value


class Session:
    """One connection. `uris` has the URI of each database."""

    def __init__(self, uris, timeout):
        self.uris, self.timeout = uris, timeout
        self.db = self.cursor = None

    def connect(self, name, only_reads=False):
        uri = self.uris[name] + "&mode=ro" * only_reads
        return sqlite3.connect(uri, uri=True, isolation_level=None, timeout=self.timeout)

    def do(self, verb, *arguments):
        """The answer or the error, and whether a transaction is open."""
        try:
            answer = getattr(self, verb)(*arguments)
        except sqlite3.Error as error:
            answer = f"{getattr(error, 'sqlite_errorname', 'error')}: {error}"
        return answer, self.db is not None and self.db.in_transaction

    def open(self, only_reads):
        self.close()
        self.db, self.versions = self.connect("main", only_reads), {}
        self.db.create_function("noise", 2, lambda seed, length: random.Random(seed).randbytes(length))

    def close(self):
        for handle in filter(None, [self.cursor, self.db]):
            handle.close()
        self.db = self.cursor = None

    def sql(self, sql):
        with closing(self.db.execute(sql, self.uris)) as cursor:
            return [column[0] for column in cursor.description or []], brief(cursor.fetchall()), cursor.rowcount

    def start_reading(self, sql):
        self.end_reading()
        self.cursor = self.db.execute(sql)
        return brief(self.cursor.fetchmany(2))

    def end_reading(self):
        cursor, self.cursor = self.cursor, None
        if cursor:
            with closing(cursor):
                return brief(cursor.fetchall())

    def has_changed(self, schema):
        """Only a change of `data_version` has a meaning."""
        (version,) = self.db.execute(f"PRAGMA {schema}.data_version").fetchone()
        before, self.versions[schema] = self.versions.get(schema, version), version
        return before != version

    def blob(self, schema, table, row, at):
        with self.db.blobopen(table, "b", row, name=schema) as blob:
            blob.seek(at % (len(blob) + 1))
            blob.write(b"written in place"[: len(blob) - blob.tell()])
            blob.seek(0)
            return brief(blob.read())

    def backup(self, source, target, pages):
        left = []
        with closing(self.connect(source)) as old, closing(self.connect(target)) as new:

            def step(status, remaining, _):
                # Python would try again for ever.
                if status in (sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED):
                    raise sqlite3.OperationalError("the backup is blocked")
                left.append(remaining)

            old.backup(new, pages=pages, progress=step)
        return brief(left)

    def contents(self, name):
        with closing(self.connect(name)) as db:
            return brief(list(db.iterdump())), db.execute("PRAGMA integrity_check").fetchall()


def serve(pipe):
    """A connection in a process of its own."""
    load()
    while True:
        request = pipe.recv()
        if request[0] == "session":
            session = Session(*request[1:])
        else:
            pipe.send(session.do(*request))


class RemoteSession:
    def __init__(self, pipe, uris, timeout):
        self.pipe = pipe
        pipe.send(("session", uris, timeout))

    def do(self, *request):
        self.pipe.send(request)
        assert self.pipe.poll(PATIENCE), request
        return self.pipe.recv()


def load():
    with closing(sqlite3.connect(":memory:")) as loader:
        loader.enable_load_extension(True)
        loader.load_extension(str(QUORATE.parent / "examples/libquorate_sqlite"))


class Twins:
    """The same connection to the volume and to the ordinary files."""

    def __init__(self, number, stored, plain, log):
        self.number, self.stored, self.plain, self.log = number, stored, plain, log
        self.attached, self.in_transaction, self.is_reading, self.only_reads = set(), False, False, False
        self.read_across_refusal = False

    def do(self, verb, *arguments, instead=None):
        """`instead` is the SQL for the ordinary files. Returns whether the step has succeeded."""
        self.log.append(f"connection {self.number}: {verb} {' '.join(map(str, arguments))}")
        got, self.in_transaction = self.stored.do(verb, *arguments)
        if ORDINARY in self.attached and arguments in [("COMMIT",), ("RELEASE s0",), ("RELEASE s1",)] and "IOERR" in str(got):
            self.log[-1] += f"  -- {got}"
            self.read_across_refusal = self.is_reading
            # After a RELEASE that fails SQLite has rolled back, and stays in an empty transaction.
            assert not self.in_transaction or arguments != ("COMMIT",)
            for side in [self.stored, self.plain]:
                self.in_transaction = side.do("sql", "ROLLBACK")[1]
            return False
        expected = self.plain.do(verb, *([instead] if instead else arguments))
        if verb == "start_reading":
            self.read_across_refusal = False
        # After a change of the schema, the files' ROLLBACK aborts an open query. A commit that fails does not.
        if verb == "end_reading" and self.read_across_refusal and "SQLITE_ABORT_ROLLBACK" in str(expected) and "SQLITE_" not in str(got):
            expected = got, expected[1]
        assert (got, self.in_transaction) == expected, f"the volume: {got, self.in_transaction}\nthe files:  {expected}"
        if isinstance(got, str) and ": " in got:
            self.log[-1] += f"  -- {got}"
            return False
        return True

    def sql(self, sql, instead=None):
        return self.do("sql", sql, instead=instead)

    def open(self, only_reads=False):
        self.do("open", only_reads)
        self.attached, self.is_reading, self.only_reads = set(), False, only_reads


class Run:
    """The steps of one seed. With `overlap` the connections do not wait for the end of each other's transactions."""

    def __init__(self, seed, connections, overlap):
        self.random, self.connections, self.overlap = random.Random(seed), connections, overlap
        self.pick, self.are_processes = self.random.choice, isinstance(connections[0].stored, RemoteSession)

    def steps(self, count):
        first = self.connections[0]
        for twins in self.connections:
            twins.open()
        for schema in DATABASES:
            if schema != "main":
                self.attach(first, schema)
            first.sql(f"PRAGMA {schema}.page_size = {self.pick(PAGE_SIZES)}")
            first.sql(f"PRAGMA {schema}.auto_vacuum = {self.pick(SETTINGS['auto_vacuum'])}")
            for table in ["t0", "t1"]:
                first.sql(f"CREATE TABLE {schema}.{table}{COLUMNS}")
            if self.overlap:
                for side in [first.plain, first.stored] if schema == ORDINARY else [first.plain]:
                    assert side.do("sql", f"PRAGMA {schema}.journal_mode = WAL")[0][1] == [("wal",)]
        # A VACUUM would apply the page size that was set last, but not to a file in WAL mode.
        first.open()
        weights = {self.write: 30, self.read: 14, self.transaction: 20, self.schema: 6, self.pragma: 16, self.attach: 5}
        weights |= {self.vacuum: 4, self.copy: 2, self.reopen: 2}
        writer = None
        for _ in range(count):
            busy = [twins for twins in self.connections if twins.in_transaction or twins.is_reading]
            twins = self.pick(self.connections if self.overlap or not busy else busy)
            step = self.random.choices(list(weights), list(weights.values()))[0]
            writer = writer if writer in busy else None
            if self.are_processes and writer not in [None, twins]:
                step = self.pick([self.read, self.read, self.begin_reading])
            elif step != self.read:
                writer = twins
            step(twins)
        for twins in self.connections:
            twins.do("close")
        for name in DATABASES:
            first.do("contents", name)

    def database(self, twins):
        return self.pick([*["main"] * 3, *sorted(twins.attached) * 2, "temp"])

    def table(self, twins):
        return f"{self.database(twins)}.{self.pick(['t0', 't0', 't0', 't1', 't1', 't2'])}"

    def value(self):
        length = self.pick([0, 10, 10, 300, 300, 5000, 20000])
        return self.pick([f"noise(id + {self.random.randrange(99)}, {length})", f"zeroblob({length})", f"printf('%.{length}c', 'x')"])

    def write(self, twins):
        table, row, rows = self.table(twins), self.random.randrange(60), self.pick([1, 1, 5, 40])
        conflict = self.pick(["", "OR REPLACE", "OR REPLACE", "OR IGNORE", "OR FAIL", "OR ROLLBACK"])
        some = f"id % {self.pick([1, 2, 7])} = 0"
        if self.random.random() < 0.1:
            twins.do("blob", *table.split("."), row, self.random.randrange(20000))
            return
        numbers = f"WITH RECURSIVE n(id) AS (SELECT {row} UNION ALL SELECT id + 1 FROM n LIMIT {rows})"
        insert = f"{numbers} INSERT {conflict} INTO {table}(id, a, b) SELECT id, id % 50 * {self.pick([1, 2, 2])}, {self.value()} FROM n"
        twins.sql(self.pick([
            *[insert] * 3,
            f"INSERT {conflict} INTO {table}(id, a, b) SELECT id, a, b FROM {self.table(twins)} WHERE {some}",
            f"UPDATE {conflict} {table} SET a = a + 1, b = {self.value()} WHERE {some}",
            f"UPDATE {table} SET b = b WHERE id = {row} RETURNING id, a",
            f"DELETE FROM {table} WHERE {some} AND id > {row}",
        ]))

    def read(self, twins):
        table, kind = self.table(twins), self.random.randrange(8)
        if twins.is_reading:
            twins.do("end_reading")
            twins.is_reading = False
        elif kind == 0:
            twins.is_reading = twins.do("start_reading", f"SELECT * FROM {table} ORDER BY id")
        elif kind < 3:
            twins.do("has_changed", "main")
        else:
            twins.sql(self.pick([
                f"SELECT * FROM {table} ORDER BY b, id",
                f"SELECT count(*), sum(length(x.b)) AS bytes FROM {table} x JOIN {self.table(twins)} USING (a)",
                f"SELECT type, name, rootpage, sql FROM {self.database(twins)}.sqlite_master",
                "SELECT seq, name FROM pragma_database_list",
            ]))

    def begin_reading(self, twins):
        twins.sql("BEGIN")
        self.read(twins)

    def transaction(self, twins):
        point = self.pick(["s0", "s1"])
        begin = ["BEGIN", "BEGIN", "BEGIN IMMEDIATE", "BEGIN EXCLUSIVE", f"SAVEPOINT {point}"]
        end = [*["COMMIT"] * 3, "ROLLBACK", f"SAVEPOINT {point}", f"ROLLBACK TO {point}", f"RELEASE {point}"]
        twins.sql(self.pick(end if twins.in_transaction else begin))

    def schema(self, twins):
        schema, table = self.table(twins).split(".")
        create = f"CREATE TABLE {schema}.{table}{COLUMNS}"
        twins.sql(self.pick([
            *[create] * 2,
            f"CREATE TABLE {schema}.t2(id PRIMARY KEY, a, b) WITHOUT ROWID",
            f"CREATE {self.pick(['', 'UNIQUE'])} INDEX {schema}.{table}_index ON {table}({self.pick('ab')})",
            f"CREATE TRIGGER {schema}.copy AFTER DELETE ON t0 BEGIN REPLACE INTO t1(id, a, b) VALUES (old.id, old.a, old.b); END",
            f"ALTER TABLE {schema}.{table} {self.pick(['ADD c DEFAULT 5', 'DROP c'])}",
            f"DROP INDEX {schema}.{table}_index",
            f"DROP TABLE {schema}.{self.pick(['t1', 't2'])}",
            f"ANALYZE {schema}",
        ]))

    def pragma(self, twins):
        schema, kind = self.database(twins), self.random.randrange(10)
        prefix = self.pick([f"{schema}.", f"{schema}.", ""])
        if kind < 3:
            name = self.pick(list(SETTINGS))
            twins.sql(f"PRAGMA {prefix}{name} = {self.pick(SETTINGS[name])}")
        elif kind < 6 or self.overlap:
            twins.sql(f"PRAGMA {prefix}{self.pick(QUESTIONS)}")
        elif kind < 8:
            self.journal_mode(twins, prefix)
        elif kind == 8 and len(self.connections) == 1:
            twins.sql(f"PRAGMA {prefix}locking_mode = {self.pick(['NORMAL', 'EXCLUSIVE'])}")
        else:
            twins.sql(f"PRAGMA {prefix}{self.pick(['journal_mode', 'locking_mode', 'wal_checkpoint', 'mmap_size', 'optimize'])}")

    def journal_mode(self, twins, prefix):
        modes = ["DELETE", "TRUNCATE", "MEMORY"]
        is_stored = prefix[:-1] in STORED or (not prefix and ORDINARY not in twins.attached)
        mode = self.pick(modes + list(JOURNAL_MODES) if is_stored else modes)
        twins.sql(f"PRAGMA {prefix}journal_mode = {mode}", f"PRAGMA {prefix}journal_mode {JOURNAL_MODES.get(mode, f'= {mode}')}")

    def attach(self, twins, schema=None):
        schema = schema or self.pick(["other", "other", ORDINARY])
        if schema not in twins.attached:
            if twins.sql(f"ATTACH :{schema} AS {schema}"):
                twins.attached.add(schema)
        elif self.random.random() < 0.4 and twins.sql(f"DETACH {schema}"):
            twins.attached.remove(schema)

    def vacuum(self, twins):
        schema = self.database(twins)
        if self.random.random() < 0.4:
            twins.sql(f"PRAGMA {schema}.incremental_vacuum({self.pick([0, 1, 10])})")
            return
        if not self.overlap:
            twins.sql(f"PRAGMA {schema}.page_size = {self.pick(PAGE_SIZES)}")
        twins.sql(f"VACUUM {schema}")

    def copy(self, twins):
        # An exclusive lock would block the backup's connections.
        if len(self.connections) == 1:
            self.reopen(twins)
        # A backup cannot change the page size of a file in WAL mode.
        if not (self.overlap or twins.in_transaction or twins.is_reading):
            twins.do("backup", *self.random.sample(DATABASES, 2), self.pick([-1, 1, 20]))

    def reopen(self, twins):
        twins.open(only_reads=twins.number > 1 and self.random.random() < 0.5)


class RandomSql(Case):
    def compare(self, connections, overlap=False, pipes=None):
        load()
        volume = self.volume()
        # Each change of the process that writes opens the volume.
        quick, long, steps = (1, 5, 150) if pipes else (2, 30, 400)
        for seed in range(SEED, SEED + (long if LONG else quick)):
            with self.subTest(seed=seed), tempfile.TemporaryDirectory(dir=self.dir) as files:
                stored = {name: f"file:{name}{seed}?vfs=quorate&volume={volume}" for name in STORED}
                stored[ORDINARY] = f"file:{files}/beside?vfs=unix"
                plain = {name: f"file:{files}/{name}?vfs=unix" for name in stored}
                timeout, log, all_twins = 0 if overlap and not pipes else PATIENCE / 4, [], []
                for number in range(connections):
                    session = RemoteSession(pipes[number], stored, timeout) if pipes else Session(stored, timeout)
                    all_twins.append(Twins(number, session, Session(plain, timeout), log))
                try:
                    Run(seed, all_twins, overlap).steps(steps)
                except AssertionError as difference:
                    self.fail("\n".join([*log, str(difference), f"QUORATE_SEED={seed} begins with these steps"]))
                finally:
                    for twins in all_twins:
                        twins.stored.do("close")
                        twins.plain.do("close")

    def processes(self, count):
        context, pipes = multiprocessing.get_context("spawn"), []
        for _ in range(count):
            near, far = context.Pipe()
            process = context.Process(target=serve, args=[far])
            process.start()
            far.close()
            self.addCleanup(near.close)
            self.addCleanup(process.join)
            self.addCleanup(process.kill)
            pipes.append(near)
        return pipes

    def test_one_connection(self):
        self.compare(1)

    def test_connections_that_take_turns(self):
        self.compare(3)

    def test_transactions_that_overlap(self):
        self.compare(3, overlap=True)

    def test_processes_that_take_turns(self):
        self.compare(3, pipes=self.processes(3))

    def test_processes_whose_transactions_overlap(self):
        self.compare(3, overlap=True, pipes=self.processes(3))

    def test_the_manual_names_each_difference(self):
        page = " ".join((Path(__file__).parents[2] / "src/manual/sqlite.md").read_text().split())
        self.assertEqual([words for words in DIFFERENCES if words not in page], [])
