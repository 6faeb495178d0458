"""Volumes, mounts and servers for the tests of this directory. `.ci/servers` runs them."""

import ctypes
import fcntl
import json
import os
import random
import select
import shutil
import sqlite3
import subprocess
import tempfile
import time
import unittest
from contextlib import closing
from pathlib import Path

QUORATE = Path(os.environ["QUORATE"])
EXTENSION = str(QUORATE.parent / "examples/libquorate_sqlite")
# Whether the tests run in their long forms.
LONG = "QUORATE_LONG" in os.environ
SEED = int(os.environ.get("QUORATE_SEED", "1"))
# The directory of this run. Other accounts can reach it.
TEST_DIR = Path(os.environ["QUORATE_TEST_DIR"])
# The programs that Debian does not have.
PROGRAMS = Path(os.environ["QUORATE_PROGRAMS"])
MYSQL, POSTGRES_18, NODE = PROGRAMS / "mysql/bin", PROGRAMS / "postgresql18/bin", PROGRAMS / "node/bin/node"
# Only a test that fails waits this many seconds.
PATIENCE = 240
REMOTE, OTHER_REMOTE = "192.0.2.1", "192.0.2.2"
CLONE_NEWNET = 0x4000_0000
# In a new network the kernel chooses ports from 32768 upwards.
PORTS = iter(range(10000, 32768))


def run(*command, status=0, **options):
    """Runs a program, checks its exit status, and returns its output, or its message if it fails."""
    ran = subprocess.run(list(map(str, command)), capture_output=True, text=True, timeout=PATIENCE, **options)
    assert ran.returncode == status, f"{command}: {ran.returncode}\n{ran.stdout[-9000:]}{ran.stderr}"
    return (ran.stderr if status else ran.stdout).strip()


def rounds(few, most):
    """Counts `few` rounds, or `most` in a long run. Those stop after three minutes, unless QUORATE_LONG is `all`."""
    end = time.monotonic() + 180
    for number in range(most if LONG else few):
        if number >= few and time.monotonic() > end and os.environ["QUORATE_LONG"] != "all":
            return
        yield number


def until(condition, describe=lambda: ""):
    """A condition that starts programs is checked less often, so that it leaves the processors to what it waits for."""
    end = time.monotonic() + PATIENCE
    while True:
        begun = time.monotonic()
        if condition():
            return
        now = time.monotonic()
        assert now < end, f"the condition does not hold after {PATIENCE} s\n{describe()}"
        time.sleep(min(0.02 + 4 * (now - begun), 0.3))


def keys(value, at=""):
    """Each path in a JSON value with its type, as `tests/vectors/command_keys.txt` has them."""
    kinds = {type(None): "null", bool: "bool", int: "number", float: "number", str: "string", list: "array", dict: "object"}
    yield f"{at} {kinds[type(value)]}"
    if isinstance(value, list):
        for item in value:
            yield from keys(item, f"{at}[]")
    if isinstance(value, dict):
        for name, item in value.items():
            yield from keys(item, f"{at}.{name}")


def check_keys(command, printed):
    """Checks that a command still prints all keys that scripts may rely on."""
    lines = (Path(__file__).parent.parent / "vectors/command_keys.txt").read_text().splitlines()
    known = {line.removeprefix(f"{command} ") for line in lines if line.startswith(f"{command} .")}
    assert known and known <= set(keys(printed)), known - set(keys(printed))


def free_port():
    """A port that nobody else takes: each worker has a network of its own, and gives out no port twice."""
    return next(PORTS)


def shared(name, make):
    """A directory for all tests of this run. The first one that needs it calls `make` with its path."""
    path, done = TEST_DIR / f"shared-{name}", TEST_DIR / f"shared-{name}.done"
    with open(TEST_DIR / f"shared-{name}.lock", "w") as lock:
        fcntl.lockf(lock, fcntl.LOCK_EX)
        if not done.exists():
            if path.exists():
                shutil.rmtree(path)
            make(path)
            done.touch()
    return path


def connect(volume, name="db"):
    with closing(sqlite3.connect(":memory:")) as loader:
        loader.enable_load_extension(True)
        loader.load_extension(EXTENSION)
    return closing(sqlite3.connect(f"file:{name}?vfs=quorate&volume={volume}", uri=True, isolation_level=None))


class Case(unittest.TestCase):
    def setUp(self):
        self.random = random.Random(f"{SEED} {self.id()}")
        self.dir = Path(tempfile.mkdtemp(prefix="t", dir=TEST_DIR))
        self.dir.chmod(0o755)
        self.addCleanup(shutil.rmtree, self.dir)

    def isolate(self):
        """Moves the test into a network of its own, which has two addresses beyond loopback."""
        libc = ctypes.CDLL(None)
        home = self.enterContext(open("/proc/thread-self/ns/net"))
        self.assertEqual(libc.unshare(CLONE_NEWNET), 0)
        self.addCleanup(lambda: self.assertEqual(libc.setns(home.fileno(), CLONE_NEWNET), 0))
        run("ip", "link", "set", "lo", "up")
        for address in REMOTE, OTHER_REMOTE:
            run("ip", "address", "add", f"{address}/32", "dev", "lo")

    def disk(self, name, mib, kind):
        """Mounts a new file system."""
        at, image = self.dir / name, self.dir / f"{name}.img"
        at.mkdir()
        run("truncate", "-s", f"{mib}M", image)
        run(f"mkfs.{kind}", "-q", image)
        run("mount", "-o", "loop", image, at)
        self.addCleanup(run, "umount", "--lazy", at)
        return at

    def volume(self, *disks, options=()):
        paths = [disk / "volume" for disk in disks or [self.dir]]
        for path in paths:
            path.mkdir()
        volume = ",".join(map(str, paths))
        run(QUORATE, "create", volume, *options)
        return volume

    def start(self, *arguments):
        """Starts a verb, and waits until it is ready. The process gets `facts`, and `log` for its messages."""
        with tempfile.NamedTemporaryFile(dir=self.dir, delete=False) as log:
            process = subprocess.Popen([QUORATE, "--json", *map(str, arguments)], stdout=subprocess.PIPE, stderr=log)
        process.log = Path(log.name).read_text
        self.addCleanup(process.communicate, timeout=PATIENCE)
        self.addCleanup(process.terminate)
        line = select.select([process.stdout], [], [], PATIENCE)[0] and process.stdout.readline()
        self.assertTrue(line, process.log())
        process.facts = json.loads(line)
        return process

    def stop(self, process):
        process.terminate()
        self.assertEqual(process.wait(PATIENCE), 0, process.log())

    def kill(self, process):
        process.kill()
        process.wait(PATIENCE)
