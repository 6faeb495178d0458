"""Three machines, their bucket and their clients. `programs` and `postgres` say what runs on them."""

import threading
import time
import traceback
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import TypeVar

from ledger import Breach, Ledger, Lists
from machines import PATIENCE, QUORATE, Disk, Log, Machine, Minio, Process, Word, drop_packets, run

T = TypeVar("T")


@dataclass(frozen=True)
class Setup:
    lease: int
    # The seconds between two calls of a client.
    pace: float
    in_memory: bool
    features: list[str]


class Deployment(ABC):
    def __init__(self, home: Path, setup: Setup, random: Random) -> None:
        self.home = home
        self.setup = setup
        self.log = Log(home / "round.log")
        self.ledger = Ledger()
        flags: list[Word] = []
        if "key" in setup.features:
            run(QUORATE, "--json", "key", "new", home / "key")
            flags = ["--key", home / "key"]
        self.minio = Minio(Disk(home / "minio", setup.in_memory), self.log)
        self.machines = [Machine(number, home, setup.in_memory, flags, self.log) for number in range(3)]
        if "wrong-clocks" in setup.features:
            for machine in self.machines:
                # S3 refuses a signature that is 15 minutes off.
                machine.clock_shift = random.randint(-600, 600)
                machine.clock_rate = random.uniform(0.97, 1.03)
        self.restarts = 0
        self.is_closed = False
        self.gate = threading.Lock()
        self.pauses = 1
        self.calls_under_way = 0

    @abstractmethod
    def create(self) -> None:
        """Starts all machines, and makes the empty lists."""

    @abstractmethod
    def spawn(self, machine: Machine, index: int) -> Process:
        """Starts a process, with the same command line in every role."""

    @abstractmethod
    def read_all(self) -> dict[str, Lists | None]:
        """The whole lists at each place that can be read."""

    @abstractmethod
    def writers(self) -> list[str]:
        """The places that take a commit now."""

    def boot(self, machine: Machine) -> None:
        count = 2 if "two-processes" in self.setup.features and machine.name != "c" else 1
        machine.processes = [self.spawn(machine, index) for index in range(count)]

    def add_client(self, call: Callable[[], None], has_ended: Callable[[], bool] = lambda: False) -> None:
        def work() -> None:
            random = Random()
            while not (self.is_closed or has_ended() or self.log.breaches):
                time.sleep(random.uniform(0, 2 * self.setup.pace))
                with self.gate:
                    if self.pauses:
                        continue
                    self.calls_under_way += 1
                try:
                    call()
                except Breach as breach:
                    self.log.breaches.append(str(breach))
                except Exception:  # noqa: BLE001 - the log reports it
                    self.log.breaches.append(f"the test has failed: {traceback.format_exc()}")
                with self.gate:
                    self.calls_under_way -= 1

        threading.Thread(target=work, daemon=True).start()

    def start(self) -> None:
        self.create()
        self.until("all sites have the lists", lambda: None not in self.read_all().values())
        self.pauses -= 1
        self.settle()

    @contextmanager
    def clients_paused(self) -> Iterator[None]:
        with self.gate:
            self.pauses += 1
        self.until("all calls end", lambda: self.calls_under_way == 0, pause=0.02)
        yield
        self.pauses -= 1

    def supervise(self) -> None:
        """Reports what the clients have found, and starts processes again as a service manager would."""
        if self.log.breaches:
            raise Breach(self.log.breaches[0])
        for machine in self.machines:
            for index, process in enumerate(machine.processes):
                if process.has_ended() and time.monotonic() > process.begun + 1:
                    ending = f"has ended by itself, with status {process.child.returncode}"
                    self.log.write(process.name, ending)
                    if not process.may_end() or process.child.returncode < 0:
                        raise Breach(f"{process.name} {ending}")
                    self.restarts += 1
                    machine.processes[index] = self.spawn(machine, index)

    def until(self, what: str, find: Callable[[], T | None], pause: float = 0.3) -> T:
        deadline = time.monotonic() + PATIENCE + 2 * self.setup.lease
        while time.monotonic() < deadline:
            self.supervise()
            if found := find():
                return found
            time.sleep(pause)
        raise Breach(f"waited in vain until {what}")

    def wait(self, seconds: float) -> None:
        deadline = time.monotonic() + seconds
        while (left := deadline - time.monotonic()) > 0:
            self.supervise()
            time.sleep(min(left, 0.2))

    def primary(self) -> Machine:
        """The machine of the newest commit."""
        assert self.ledger.newest
        return next(machine for machine in self.machines if machine.name == self.ledger.newest.site)

    def at_primary(self, name: str, *more: Word) -> Machine:
        """Repeats a command until it succeeds, because on a busy machine a lease can run out at any time."""

        def attempt() -> Machine | None:
            names = {writer[0] for writer in self.writers()}
            return next((machine for machine in self.machines if machine.name in names and machine.command(name, *more)), None)

        return self.until(f"`{name}` succeeds", attempt, pause=2)

    def agree(self) -> Lists:
        """Waits until every site shows all that anybody has seen. The clients must be paused."""

        def attempt() -> list[Lists]:
            found = self.read_all()
            whole = [lists for who, lists in found.items() if lists is not None and self.ledger.audit(f"an audit at {who}", lists)]
            if len(whole) == len(found) and all(lists == whole[0] for lists in whole):
                return whole
            self.log.write("test", f"entries: { {who: lists and sum(map(len, lists.values())) for who, lists in found.items()} }")
            return []

        return self.until("all sites agree, and have all that was seen", attempt, pause=0.5)[0]

    def settle(self) -> None:
        since = time.monotonic()
        self.until("a commit succeeds", lambda: self.ledger.first_commit(since))
        # Sites rejoin while commits go on.
        self.wait(1)
        with self.clients_paused():
            self.until("there is one primary", lambda: len(self.writers()) == 1)
            self.agree()

    def verify(self, machine: Machine) -> None:
        with self.clients_paused():
            self.until(f"`verify` passes at {machine.name}", lambda: machine.command("verify"), pause=3)

    def finish(self) -> None:
        with self.clients_paused():
            for machine in self.machines:
                self.verify(machine)
            if not self.primary().command("backup verify"):
                raise Breach("`backup verify` fails")
            self.supervise()

    def close(self, keep: bool) -> None:
        self.is_closed = True
        for machine in self.machines:
            machine.kill()
        self.minio.process.kill()
        drop_packets()
        for disk in [self.minio.disk, *(disk for machine in self.machines for disk in machine.disks)]:
            disk.unmount(keep)
