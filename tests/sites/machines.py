"""Processes, disks, the network and the object store. All of them exist only in this run's namespaces."""

import errno
import os
import shutil
import signal
import subprocess
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import IO

QUORATE = os.environ["QUORATE"]
MINIO = Path(os.environ["QUORATE_PROGRAMS"], "minio/bin")
CLOCK_LIBRARY = "/tmp/wrong_clock.so"
URL = "s3://backups/db"
SECRET = "only-for-this-test"
BARE = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/tmp", "LANG": "C.UTF-8"}
DISK_SIZE = "8G"
# The seconds within which all must be well after a fault, and in which a command must end.
PATIENCE = int(os.environ["QUORATE_TEST_SECONDS"])

Word = str | int | Path


def run(*words: Word, variables: dict[str, str] = BARE) -> None:
    subprocess.run(list(map(str, words)), env=variables, check=True, timeout=PATIENCE, stdout=subprocess.DEVNULL)


def prepare() -> None:
    assert os.environ.get("QUORATE_SANDBOX") == str(os.getppid()), "only .ci/sites starts this, in new namespaces"
    run("cc", "-shared", "-fPIC", "-Wall", "-Werror", "-o", CLOCK_LIBRARY, Path(__file__).with_name("wrong_clock.c"))
    run("nft", "add table ip sites")
    run("nft", "add chain ip sites input { type filter hook input priority 0; }")


def drop_packets(to: Sequence[str] = (), of: Sequence[str] = ()) -> None:
    """From now on only the packets to, and those of, these addresses vanish."""
    matches = [*(f"daddr {address}" for address in to), *(f"saddr {address}" for address in of)]
    run("nft", "; ".join(["flush chain ip sites input", *(f"add rule ip sites input ip {match} drop" for match in matches)]))


def throttle(address: str) -> None:
    """Lets only a few packets a second reach this address, until `drop_packets` is called."""
    run("nft", f"add rule ip sites input ip daddr {address} limit rate over 4/second burst 4 packets drop")


def children(parent: int) -> list[int]:
    found = []
    for name in filter(str.isdigit, os.listdir("/proc")):
        with suppress(ProcessLookupError, FileNotFoundError):
            if int(Path("/proc", name, "stat").read_text().rpartition(")")[2].split()[1]) == parent:
                found.append(int(name))
    return found


class Log:
    """One file with the faults, the commands, and all that the processes say."""

    def __init__(self, path: Path) -> None:
        self.file = path.open("a", buffering=1)
        self.lock = threading.Lock()
        self.begun = time.monotonic()
        # Any thread adds to them, and the main thread reports the first.
        self.breaches: list[str] = []

    def write(self, who: str, text: str) -> None:
        with self.lock:
            self.file.write(f"{time.monotonic() - self.begun:8.2f} {who:5} {text.rstrip()}\n")
        if "panicked at" in text:
            self.breaches.append(f"{who} has panicked: {text.strip()}")

    def copy(self, who: str, lines: IO[str]) -> None:
        with lines:
            for line in lines:
                self.write(who, line)


class Process:
    def __init__(self, name: str, words: Sequence[Word], variables: dict[str, str], log: Log, *, takes_calls: bool = False) -> None:
        self.name = name
        self.begun = time.monotonic()
        self.child = subprocess.Popen(
            list(map(str, words)),
            env=variables,
            cwd="/tmp",
            text=True,
            errors="replace",
            stdin=subprocess.PIPE if takes_calls else subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE if takes_calls else subprocess.STDOUT,
        )
        log.write(name, f"starts as process {self.child.pid}")
        threading.Thread(target=log.copy, args=(name, self.child.stderr or self.child.stdout), daemon=True).start()

    def has_ended(self) -> bool:
        return self.child.poll() is not None

    def may_end(self) -> bool:
        """Whether it may end by itself, to be started again."""
        return True

    def send(self, number: signal.Signals) -> None:
        """Signals it and all its descendants. They are stopped first, so that none reacts to the end of another."""
        family = [] if self.has_ended() else [self.child.pid]
        for pid in family:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGSTOP)
            family.extend(children(pid))
        for pid in family:
            with suppress(ProcessLookupError):
                os.kill(pid, number)

    def kill(self) -> None:
        self.send(signal.SIGKILL)
        self.child.wait(PATIENCE)


class Disk:
    def __init__(self, root: Path, in_memory: bool) -> None:
        self.root = root
        self.in_memory = in_memory
        self.data = root / "db"
        root.mkdir()
        if in_memory:
            run("mount", "-t", "tmpfs", "-o", f"size={DISK_SIZE},mode=755", "tmpfs", root)
        self.data.mkdir()

    def wipe(self) -> None:
        lost = self.data.rename(self.root / f"lost-{time.monotonic_ns()}")
        self.data.mkdir()
        # A process may still make files there.
        shutil.rmtree(lost, ignore_errors=True)

    def fill(self) -> None:
        assert self.in_memory
        run("mount", "-o", f"remount,size={shutil.disk_usage(self.root).used + (64 << 20)}", self.root)
        try:
            with (self.root / "filler").open("wb", buffering=0) as filler:
                while True:
                    filler.write(bytes(1 << 20))
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise

    def free(self) -> None:
        run("mount", "-o", f"remount,size={DISK_SIZE}", self.root)
        (self.root / "filler").unlink()

    def unmount(self, keep: bool) -> None:
        if self.in_memory:
            kept = self.root.with_suffix(".kept")
            if keep:
                run("cp", "--archive", "--sparse=always", self.data, kept)
            run("umount", "--lazy", self.root)
            if keep:
                kept.rename(self.data)


class Minio:
    """It listens on all addresses of the namespace, which has only loopback."""

    def __init__(self, disk: Disk, log: Log) -> None:
        self.disk = disk
        self.log = log
        self.start()
        run(MINIO / "mc", "mb", "own/backups", variables=BARE | {"MC_HOST_own": f"http://admin:{SECRET}@127.0.0.1:9000"})

    def start(self) -> None:
        login = {"MINIO_ROOT_USER": "admin", "MINIO_ROOT_PASSWORD": SECRET}
        quiet = {"MINIO_UPDATE": "off", "MINIO_CALLHOME_ENABLE": "off", "MINIO_BROWSER": "off", "MINIO_SCANNER_SPEED": "slowest"}
        words: list[Word] = [MINIO / "minio", "server", "--quiet", "--address", ":9000", self.disk.data]
        self.process = Process("minio", words, BARE | login | quiet, self.log)
        run(MINIO / "mc", "ready", "own", variables=BARE | {"MC_HOST_own": f"http://admin:{SECRET}@127.0.0.1:9000"})


class Machine:
    def __init__(self, number: int, home: Path, in_memory: bool, flags: list[Word], log: Log) -> None:
        self.name = "abc"[number]
        # Each machine reaches the store at an address of its own, so that it can be cut off alone.
        self.store_address = f"127.0.1.{number + 1}"
        self.address = f"127.0.2.{number + 1}"
        self.disks = [Disk(home / f"{self.name}-disk{az}", in_memory) for az in range(3)]
        self.volume = ",".join(str(disk.data) for disk in self.disks)
        # Its own copy of the database server's binaries, if it runs one.
        self.programs = home / f"{self.name}-programs"
        self.quorate: list[Word] = [QUORATE, "--allow-volatile", *flags]
        self.log = log
        self.processes: list[Process] = []
        # What the last command has printed.
        self.output = ""
        # Processes get them when they start.
        self.clock_shift = 0
        self.clock_rate = 1.0

    def variables(self) -> dict[str, str]:
        login = {"AWS_ACCESS_KEY_ID": "admin", "AWS_SECRET_ACCESS_KEY": SECRET}
        store = {"AWS_ENDPOINT": f"http://{self.store_address}:9000", "AWS_REGION": "us-east-1"}
        clock = {"LD_PRELOAD": CLOCK_LIBRARY, "CLOCK_SHIFT": str(self.clock_shift), "CLOCK_RATE": str(self.clock_rate)}
        return BARE | login | store | (clock if self.clock_shift or self.clock_rate != 1 else {})

    def command(self, name: str, *more: Word) -> bool:
        """Runs a command on its volume. Returns whether it has succeeded."""
        self.log.write(self.name, f"$ quorate {name} db {' '.join(map(str, more))}")
        words = list(map(str, [*self.quorate, *name.split(), self.volume, *more]))
        try:
            done = subprocess.run(words, env=self.variables(), capture_output=True, text=True, timeout=PATIENCE, check=False)
        except subprocess.TimeoutExpired as late:
            self.log.write(self.name, f"has not ended: {late.stdout!r} {late.stderr!r}")
            raise
        self.log.write(self.name, f"status {done.returncode}: {done.stdout}{done.stderr}")
        self.output = done.stdout
        return done.returncode == 0

    def send(self, number: signal.Signals) -> None:
        for process in self.processes:
            process.send(number)

    def shut_down(self) -> None:
        while self.processes:
            child = self.processes.pop().child
            child.terminate()
            child.wait(PATIENCE)
        self.log.write(self.name, "is shut down")

    def kill(self) -> None:
        self.send(signal.SIGSTOP)
        while self.processes:
            self.processes.pop().kill()
        self.log.write(self.name, "is killed")
