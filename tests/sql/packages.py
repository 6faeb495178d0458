"""The packages, built and installed once, and the code of the manual's recipes."""

import atexit
import functools
import os
import re
import shutil
import sys
import tempfile
from pathlib import Path

from common import QUORATE, Case, run

ROOT = Path(__file__).resolve().parents[2]


def recipes(heading):
    """The blocks of code in a section of the manual's page."""
    page = (ROOT / "src/manual/sqlite_drivers.md").read_text()
    section = page.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return re.findall(r"```\w+\n(.*?)```", section, re.DOTALL)


@functools.cache
def built():
    """A directory with the packages."""
    out = Path(tempfile.mkdtemp(prefix="quorate-", dir="/var/tmp"))
    atexit.register(shutil.rmtree, out)
    run(sys.executable, ROOT / ".ci/packages.py", "--built", QUORATE.parent, "--out", out)
    return out


@functools.cache
def site():
    """The directory in which the wheel is installed."""
    run(sys.executable, "-m", "pip", "install", "--no-index", "--target", built() / "site", *built().glob("*.whl"))
    return built() / "site"


class WithWheel(Case):
    def setUp(self):
        super().setUp()
        modules = os.pathsep.join([str(site()), os.environ["PYTHONPATH"]])
        self.options = {"cwd": self.dir, "env": {**os.environ, "PYTHONPATH": modules}}
        self.quorate("create", "db")

    def quorate(self, *arguments, **more):
        return run(site() / "bin/quorate", *arguments, **self.options, **more)

    def python(self, *arguments, **more):
        return run(sys.executable, *arguments, **self.options, **more)
