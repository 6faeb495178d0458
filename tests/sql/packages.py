"""The packages, built and installed once, and the code of the manual's recipes."""

import os
import re
import sys
from pathlib import Path

from common import PROGRAMS, QUORATE, Case, run, shared

ROOT = Path(__file__).resolve().parents[2]


def recipes(heading):
    """The blocks of code in a section of the manual's page."""
    page = (ROOT / "src/manual/sqlite_drivers.md").read_text()
    section = page.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return re.findall(r"```\w+\n(.*?)```", section, re.DOTALL)


def built():
    """A directory with the packages."""
    return shared("packages", lambda out: run(sys.executable, ROOT / ".ci/packages.py", "--built", QUORATE.parent, "--out", out))


def site():
    """The directory in which the wheel is installed."""
    install = [sys.executable, "-m", "pip", "install", "--no-index", *built().glob("*.whl")]
    return shared("site", lambda target: run(*install, "--target", target))


class WithWheel(Case):
    def setUp(self):
        super().setUp()
        modules = os.pathsep.join([str(site()), str(PROGRAMS / "python")])
        self.options = {"cwd": self.dir, "env": {**os.environ, "PYTHONPATH": modules}}
        self.quorate("create", "db")

    def quorate(self, *arguments, **more):
        return run(site() / "bin/quorate", *arguments, **self.options, **more)

    def python(self, *arguments, **more):
        return run(sys.executable, *arguments, **self.options, **more)
