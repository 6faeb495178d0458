"""The wheel and the npm archive as their users get them, with the recipes of the manual."""

import base64
import csv
import hashlib
import json
import os
import shutil
import sys
import tarfile
import tomllib
import zipfile
from email import message_from_bytes
from pathlib import Path

import pytest
from common import NODE, PROGRAMS, QUORATE, Case, run, shared
from packages import ROOT, WithWheel, built, recipes, site

pytestmark = pytest.mark.long

VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["package"]["version"]
LICENCES = ["LICENSE-APACHE", "LICENSE-MIT", "LICENSE-THIRD-PARTY"]
# Makes `sqlite3` look like that of a Python without loadable extensions.
WITHOUT_LOADING = """
import sqlite3
class Connection(sqlite3.Connection):
    load_extension = property()
sqlite3.Connection = Connection
"""


class Wheel(WithWheel):
    def test_it_lists_its_files_and_licences(self):
        (path,) = built().glob(f"quorate_sqlite-{VERSION}-py3-none-manylinux_2_*_{os.uname().machine}.whl")
        about = f"quorate_sqlite-{VERSION}.dist-info"
        with zipfile.ZipFile(path) as wheel:
            files = {name: wheel.read(name) for name in wheel.namelist()}
        record = list(csv.reader(files.pop(f"{about}/RECORD").decode().splitlines()))
        self.assertEqual([row[0] for row in record], [*files, f"{about}/RECORD"])
        for name, digest, size in record[:-1]:
            self.assertEqual(base64.urlsafe_b64decode(digest.removeprefix("sha256=") + "="), hashlib.sha256(files[name]).digest())
            self.assertEqual(int(size), len(files[name]))
        self.assertEqual(message_from_bytes(files[f"{about}/METADATA"]).get_all("License-File"), LICENCES)
        self.assertIn(b"lz4_flex", files[f"{about}/licenses/LICENSE-THIRD-PARTY"])
        self.assertIn("quorate_sqlite/py.typed", files)

    def test_the_recipe(self):
        (recipe,) = recipes("Python")
        # The last one is often pyenv's.
        for count, (python, before) in enumerate([(sys.executable, ""), (sys.executable, WITHOUT_LOADING), ("python3", "")], 1):
            self.assertEqual(run(python, "-c", before + recipe, **self.options), str([("Ada",)] * count))
        self.assertEqual(self.quorate("sqlite", "db", "app.db", "SELECT count(*) FROM users"), "3")
        self.assertEqual(os.listdir(self.dir), ["db"])

    def test_a_python_that_hides_its_sqlite_is_told_what_to_do(self):
        hidden = f"{WITHOUT_LOADING}import _sqlite3; _sqlite3.__file__ = 'libm.so.6'\n"
        self.assertRegex(self.python("-c", hidden + recipes("Python")[0], status=1), "NotSupportedError.*use apsw")

    def test_three_directories_with_odd_names(self):
        directories = ["a &b", "c%41?", "é#"]
        for directory in directories:
            (self.dir / directory).mkdir()
        self.python("-m", "quorate_sqlite", "create", ",".join(directories))
        self.python("-c", recipes("Python")[0].replace('"db", "app.db"', f'{directories}, "//x?%41"'))
        self.assertEqual(self.quorate("sqlite", ",".join(directories), "//x?%41", "SELECT * FROM users"), "Ada")

    def test_no_driver_takes_a_uri_for_an_ordinary_file(self):
        script = """if True:
            import apsw, os, sqlite3, unittest
            from quorate_sqlite import load, uri
            raises, name = unittest.TestCase().assertRaises, uri("db", "app.db")
            earlier = apsw.Connection(":memory:")
            load(apsw)
            raises(apsw.CantOpenError, apsw.Connection, name)
            raises(apsw.CantOpenError, earlier.execute, "ATTACH ? AS stored", [name])
            db = apsw.Connection(name, flags=apsw.SQLITE_OPEN_READWRITE | apsw.SQLITE_OPEN_CREATE | apsw.SQLITE_OPEN_URI)
            db.execute("CREATE TABLE t AS SELECT 7")
            db.close()
            load()
            for wrong in [os.path.abspath(name), name.removeprefix("file:")]:
                raises(sqlite3.OperationalError, sqlite3.connect, wrong, uri=True)
            sqlite3.connect("ordinary?vfs=unix").execute("CREATE TABLE t(n)")
            for arguments in [("", "x"), ([], "x"), (["a,b", "c", "d"], "x"), ("db", ""), ("db", ":memory:"), ("db", "a\\0")]:
                raises(ValueError, uri, *arguments)
            raises(ValueError, uri, "db", "x", vfs="unix")
            raises(TypeError, load, earlier)
        """
        self.python("-c", script)
        self.assertEqual(self.quorate("sqlite", "db", "app.db", "SELECT * FROM t"), "7")
        # A SQLite can be built to read URIs always, or only on request. SQLITE_CONFIG_URI is 17.
        without_uri = recipes("Python")[0].replace(", uri=True", "")
        configure = "import ctypes; assert ctypes.CDLL('libsqlite3.so.0').sqlite3_config(17, {}) == 0\n"
        self.assertEqual(self.python("-c", configure.format(1) + without_uri), "[('Ada',)]")
        self.assertIn("unable to open", self.python("-c", configure.format(0) + without_uri, status=1))
        self.assertEqual(sorted(os.listdir(self.dir)), ["db", "ordinary?vfs=unix"])

    def test_the_lines_that_install_it(self):
        shutil.rmtree(self.dir / "db")
        shutil.copy(*built().glob("*.whl"), self.dir)
        pip = f'pip() {{ {sys.executable} -m pip "$@" --no-index --target site; }}\n'
        env = {**os.environ, "PYTHONPATH": "site", "PATH": f"site/bin:{os.environ['PATH']}"}
        run("bash", "-ec", pip + recipes("Build and install")[1], cwd=self.dir, env=env)
        self.assertIn(VERSION, run(site() / "quorate_sqlite/quorate", "--version"))
        run(QUORATE, "verify", self.dir / "db")


class NpmArchive(Case):
    @staticmethod
    def install(project):
        project.mkdir()
        (project / "package.json").write_text("{}")
        shutil.copy(*built().glob("*.tgz"), project)
        shutil.copy(Path(__file__).with_name("node") / "orders.mjs", project)
        env = {**os.environ, "npm_config_offline": "true", "npm_config_cache": str(project / "cache")}
        run("bash", "-ec", recipes("Build and install")[2], cwd=project, env=env)
        (project / "node_modules/better-sqlite3").symlink_to(PROGRAMS / "better-sqlite3/node_modules/better-sqlite3")

    def setUp(self):
        super().setUp()
        self.project = shared("npm", self.install)
        run(self.project / "node_modules/.bin/quorate", "create", self.dir / "db")

    def check_recipe(self, node, name, recipe):
        (self.project / name).write_text(recipe)
        self.assertEqual(run(node, self.project / name, cwd=self.dir), "Ada")
        self.assertEqual(run(QUORATE, "sqlite", self.dir / "db", "app.db", "SELECT * FROM users"), "Ada")
        self.assertEqual(os.listdir(self.dir), ["db"])

    def test_it_has_types_and_licences_and_no_script(self):
        with tarfile.open(built() / f"quorate-sqlite-{VERSION}.tgz") as archive:
            manifest = json.load(archive.extractfile("package/package.json"))
            self.assertLessEqual({f"package/{name}" for name in [manifest["types"], *LICENCES]}, set(archive.getnames()))
        self.assertEqual((manifest["version"], manifest.get("scripts")), (VERSION, None))

    def test_the_recipe_for_better_sqlite3(self):
        self.check_recipe("node", "recipe.cjs", recipes("Node.js")[0])

    def test_the_recipe_for_node_sqlite(self):
        self.check_recipe(NODE, "recipe.mjs", recipes("Node.js")[1])

    def test_no_order_of_calls_writes_an_ordinary_file(self):
        for order, variables in [("works", {}), ("refused", {}), ("refused", {"SQLITE_USE_URI": "0"}), ("arguments", {})]:
            run("node", self.project / "orders.mjs", order, cwd=self.dir, env={**os.environ, **variables})
            self.assertEqual(os.listdir(self.dir), ["db"])
        self.assertEqual(run(QUORATE, "sqlite", self.dir / "db", "/a b?#%41&é.db", "SELECT n FROM t"), "7")
