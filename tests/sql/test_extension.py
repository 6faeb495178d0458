"""The loadable extension, in Python, in Node.js and in SQLite's shell."""

import ctypes
import hashlib
import json
import os
import re
import shutil
import sqlite3
import subprocess
from contextlib import closing
from pathlib import Path

import pytest
from common import EXTENSION, NODE, PATIENCE, QUORATE, Case, connect, run


def shell(volume):
    return ["sqlite3", "-cmd", f".load {EXTENSION}", "-cmd", f".open file:db?vfs=quorate&volume={volume}"]


def records(file):
    """The records of a file of sqllogictest that apply to SQLite: the first line's words, the SQL, and the answer."""
    for record in re.split(r"\n\s*\n", file.read_text()):
        lines = [line for line in record.splitlines() if line and not line.startswith("#")]
        conditions = [line.split() for line in lines if line.startswith(("onlyif", "skipif"))]
        lines = lines[len(conditions) :]
        if lines and all((words[0] == "onlyif") == (words[1] == "sqlite") for words in conditions):
            if lines[0].strip() == "halt":
                return
            sql, _, answer = "\n".join(lines[1:]).partition("\n----")
            if sql:
                yield lines[0].split(), sql, answer.strip() if lines[0].startswith("query") else lines[0].split()[1]


def answer(db, words, sql, is_hashed):
    def text(value, kind):
        if value is None or value == "":
            return "NULL" if value is None else "(empty)"
        return f"{value:.3f}" if kind == "R" else str(int(value) if kind == "I" and type(value) is float else value)

    try:
        rows = [list(map(text, row, words[1])) for row in db.execute(sql)]
    except sqlite3.Error:
        return "error"
    if words[0] == "statement":
        return "ok"
    values = [value for row in (sorted(rows) if "rowsort" in words else rows) for value in row]
    lines = "\n".join(sorted(values) if "valuesort" in words else values)
    digest = hashlib.md5(f"{lines}\n".encode()).hexdigest()
    return f"{len(values)} values hashing to {digest}" if is_hashed else lines


class Extension(Case):
    def test_other_processes_write_beside_open_connections(self):
        volume = self.volume()
        with connect(volume) as one, connect(volume) as other:
            one.executescript("PRAGMA journal_mode = wal; CREATE TABLE t(n); INSERT INTO t VALUES (7)")
            self.assertEqual(other.execute("SELECT n FROM t").fetchall(), [(7,)])
            run(*shell(volume), input="UPDATE t SET n = 8;")
            self.assertEqual(one.execute("UPDATE t SET n = n + 1 RETURNING n").fetchall(), [(9,)])
            run(QUORATE, "sqlite", volume, "db", "UPDATE t SET n = n - 2")
            self.assertEqual(other.execute("SELECT n FROM t").fetchall(), [(7,)])
            self.assertEqual(run(*shell(f"{volume}&mode=ro"), input="SELECT n FROM t;"), "7")
        self.assertEqual(run(*shell(volume), input="SELECT n FROM t;"), "7")

    def test_journal_modes_keep_statements_atomic(self):
        volume = self.volume()
        with connect(volume) as db:
            db.executescript(f"ATTACH 'file:other?volume={volume}' AS o; CREATE TABLE t(x); CREATE TABLE o.t(x)")
            self.assertEqual(db.execute("PRAGMA mmap_size = 4096").fetchall(), [(0,)])
            for locking in ["normal", "exclusive"]:
                db.execute(f"PRAGMA locking_mode = {locking}")
                for schema in ["", "main.", "o."]:
                    for asked, given in [("Persist", "truncate"), ("WAL", "truncate"), ("oFF", "delete"), ("w", "delete")]:
                        rows = db.execute(f"PRAGMA {schema}Journal_Mode = {asked}")
                        self.assertEqual((rows.description[0][0], rows.fetchall()), ("journal_mode", [(given,)]))
                    db.executescript(f"BEGIN; SAVEPOINT s; INSERT INTO {schema}t VALUES (9); ROLLBACK TO s; COMMIT")
                    self.assertEqual(db.execute(f"SELECT x FROM {schema}t").fetchall(), [])

    def test_only_a_commit_to_the_database_changes_its_data_version(self):
        volume = self.volume()
        with connect(volume) as db, connect(volume, "other") as other:
            db.executescript("PRAGMA cache_size = 10; CREATE TABLE t AS SELECT zeroblob(300000) AS x")
            with connect(volume) as second, connect(f"{volume}&mode=ro") as reader:

                def versions():
                    return [one.execute("PRAGMA data_version").fetchall() for one in (second, reader)]

                before = versions()
                other.execute("CREATE TABLE t(x)")
                second.executescript("BEGIN; SELECT count(*) FROM t")
                db.executescript("BEGIN; UPDATE t SET x = randomblob(300000); ROLLBACK")
                second.execute("DELETE FROM t WHERE 0")
                second.execute("ROLLBACK")
                self.assertEqual(versions(), before)
                db.executescript("INSERT INTO t VALUES (0); PRAGMA locking_mode = exclusive")
                for n in range(1, 4):
                    db.execute("UPDATE t SET x = ? WHERE rowid = 2", (n,))
                    for one in (second, reader):
                        self.assertEqual(one.execute("SELECT x FROM t WHERE rowid = 2").fetchall(), [(n,)])

    def test_a_second_sqlite_of_the_process_gets_the_vfs(self):
        with connect(self.volume()):
            maps = Path("/proc/self/maps").read_text().split()
            copy = shutil.copy(next(word for word in maps if "libsqlite3.so" in word), self.dir / "second.so")
            second, db = ctypes.CDLL(str(copy), mode=os.RTLD_LOCAL | os.RTLD_DEEPBIND), ctypes.c_void_p()
            second.sqlite3_open(b":memory:", ctypes.byref(db))
            second.sqlite3_enable_load_extension(db, 1)
            self.assertEqual(second.sqlite3_load_extension(db, EXTENSION.encode(), None, None), 0)
            second.sqlite3_vfs_find.restype = ctypes.c_void_p
            self.assertIsNotNone(second.sqlite3_vfs_find(b"quorate"))
            second.sqlite3_close(db)

    def test_pages_are_packed_unless_a_parameter_says_no(self):
        volume, logged = self.volume(), []
        for parameter in ["&pack=0", ""]:
            with connect(f"{volume}{parameter}") as db:
                db.execute(f"CREATE TABLE t{len(logged)} AS SELECT printf('%.4000000c', 'x') AS x")
            logged.append(json.loads(run(QUORATE, "info", volume, "--json"))["space"]["copy"]["allocated"])
        with self.assertRaises(sqlite3.OperationalError), connect(f"{volume}&pack=lz4"):
            pass
        self.assertGreater(logged[0], 4_000_000)
        self.assertLess(logged[1] - logged[0], 1_000_000)
        self.assertEqual(run(QUORATE, "sqlite", volume, "db", "SELECT count(*) FROM t0 JOIN t1 USING (x)"), "1")

    def test_the_shared_cache_keeps_volumes_apart(self):
        (self.dir / "second").mkdir()
        volumes = [self.volume(), self.volume(self.dir / "second")]
        with connect(f"{volumes[0]}&cache=shared") as one, connect(f"{volumes[1]}&cache=shared") as other:
            for n, db in enumerate([one, other]):
                db.execute(f"CREATE TABLE t AS SELECT {n} AS n")
            other.execute(f"ATTACH 'file:db?volume={volumes[0]}&cache=shared' AS first")
            both = "UPDATE first.t SET n = n + 10; UPDATE main.t SET n = n + 20"
            with self.assertRaises(sqlite3.OperationalError):
                other.executescript(f"BEGIN; {both}; COMMIT")
            other.executescript(both)
        self.assertEqual([run(QUORATE, "sqlite", volume, "db", "SELECT n FROM t") for volume in volumes], ["10", "21"])

    @pytest.mark.long
    def test_node(self):
        volume = self.volume()
        script = """
            const { DatabaseSync } = require("node:sqlite");
            new DatabaseSync(":memory:", { allowExtension: true }).loadExtension(process.argv[1]);
            const db = new DatabaseSync(`file:db?vfs=quorate&volume=${process.argv[2]}`);
            db.exec("CREATE TABLE t AS SELECT 'from Node'");
            db.close();
        """
        run(NODE, "-e", script, EXTENSION, volume)
        self.assertEqual(run(QUORATE, "sqlite", volume, "db", "SELECT * FROM t"), "from Node")

    def test_a_terminal_holds_back_rows_and_gets_the_shell_of_sqlite_for_dot_commands(self):
        volume = self.volume()

        def typed(*lines):
            keyboard, terminal = os.openpty()
            os.write(keyboard, "\n".join([*lines, ".quit\n"]).encode())
            return run(QUORATE, "sqlite", volume, "a b?", stdin=terminal, env={**os.environ, "SQLITE_HISTORY": self.dir / "history"})

        own = typed(
            "PRAGMA foreign_keys = ON; CREATE TABLE t (n PRIMARY KEY); INSERT INTO t VALUES (5);",
            "CREATE TABLE u (n REFERENCES t DEFERRABLE INITIALLY DEFERRED);",
            ".mode csv",
            "INSERT INTO u VALUES (6) RETURNING 'refused' || n;",
        )
        self.assertNotIn("refused6", own)
        other = typed("BEGIN; INSERT INTO u VALUES (5);", ".mode csv", "COMMIT;", ".mode insert", "SELECT * FROM u;")
        self.assertIn("SQLite version", other)
        self.assertIn("VALUES(5)", other)
        self.assertEqual(run(QUORATE, "sqlite", volume, "a b?", "SELECT * FROM u"), "5")

    def test_kills_lose_no_acknowledged_transaction(self):
        volume, script = self.volume(), self.dir / "script"
        run(QUORATE, "sqlite", volume, "db", "CREATE TABLE t(n, x); INSERT INTO t VALUES (0, 0), (0, 0), (0, 0)")
        for size, count in [(100, 50), (30_000, 20), (7_000_000, 2), (7_000_000, 1)]:
            script.write_text(f"UPDATE t SET n = n + 1, x = randomblob({size}); SELECT max(n) FROM t;\n" * 5000)
            with script.open() as sql, subprocess.Popen(shell(volume), stdin=sql, stdout=subprocess.PIPE) as writer:
                lines = [writer.stdout.readline() for _ in range(count)]
                with self.assertRaises(subprocess.TimeoutExpired):
                    writer.wait(0.3 / count)
                writer.kill()
                writer.wait(PATIENCE)
                last = int((lines + writer.stdout.readlines())[-1])
            found = run(QUORATE, "sqlite", volume, "db", "PRAGMA integrity_check; SELECT DISTINCT n FROM t")
            self.assertIn(found, [f"ok\n{last}", f"ok\n{last + 1}"])
        run(QUORATE, "verify", volume)

    def test_a_connection_to_a_fork_attaches_the_live_volume_only_by_name(self):
        volume = self.volume()
        run(QUORATE, "sqlite", volume, "other", "CREATE TABLE t (n); INSERT INTO t VALUES (1), (2)")
        run(QUORATE, "fork", volume, "trial")

        def delete(main, name, n, status):
            opening = ["-cmd", f".load {EXTENSION}", "-cmd", f".open file:db?vfs=quorate{main}"]
            sql = f"ATTACH '{name}' AS other; DELETE FROM other.t WHERE n = {n}"
            variables = os.environ | {"QUORATE_VOLUME": volume, "QUORATE_LOG": "1"}
            return run("sqlite3", "-bail", ":memory:", *opening, sql, status=status, env=variables)

        self.assertIn("main database is in a fork", delete("&fork=trial", "other", 1, status=10))
        delete("&fork=trial", "file:other?fork=trial", 1, status=0)
        delete("", "other", 2, status=0)
        self.assertEqual(run(QUORATE, "sqlite", volume, "other", "SELECT n FROM t"), "1")
        self.assertEqual(run(QUORATE, "sqlite", volume, "other", "SELECT n FROM t", "--fork", "trial"), "2")

    @pytest.mark.long
    def test_sqllogictest(self):
        """Each answer is that of the same SQLite in memory. A few recorded answers are those of older versions."""
        volume, right, count = self.volume(), 0, 0
        directory = Path(os.environ["QUORATE_SQLLOGICTEST"])
        files = sorted(directory.rglob("*.test"))
        self.assertTrue(files, f"{directory} has no files of sqllogictest; set QUORATE_SQLLOGICTEST to a directory that has")
        for file in files:
            with connect(volume, count) as db, closing(sqlite3.connect(":memory:", isolation_level=None)) as plain:
                for words, sql, recorded in records(file):
                    ours, theirs = (answer(one, words, sql, "values hashing" in recorded) for one in (db, plain))
                    self.assertEqual(ours, theirs, f"{file}: {sql}")
                    right, count = right + (ours == recorded), count + 1
                self.assertEqual(db.execute("PRAGMA integrity_check").fetchall(), [("ok",)])
        print(f"{right} of {count} answers are the recorded ones")
        self.assertGreater(right, 0.99 * count)
