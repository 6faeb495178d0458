"""What a comparison needs of a database, and what the two servers have in common."""

import shutil
import subprocess
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from pathlib import Path
from typing import Any

from ..sides import wait_for
from .side import Place

# The share of a slice in which the clients are frozen already, so that the servers can finish their statements.
DRAIN = 0.02


class Database(ABC):
    """A new one is running, and has its rows."""

    # With the name of the product.
    version: str

    def __init__(self, place: Place) -> None:
        self.place = place
        self.job = place.job

    def start_clients(self) -> None:
        """Called once, before the first slice."""

    def before_slice(self) -> None:
        """Called while the side is frozen. Neither its time nor its reads count."""

    @abstractmethod
    def run(self, seconds: float) -> int:
        """Works for one slice. Returns the number of transactions since the last one."""

    def after_slice(self) -> None:
        """Work whose costs count, and whose time does not."""

    def p99_ms(self, seconds: int) -> float | None:
        """Times each transaction for so many seconds, after the last slice."""
        return None

    def figures(self) -> dict[str, Any]:
        """Figures of its own, beside those that every side has."""
        return {}

    @abstractmethod
    def check(self) -> None:
        """Fails unless the rows are as the work must have left them."""


class Server(Database):
    clients: "subprocess.Popen[bytes]"

    def __init__(self, place: Place) -> None:
        super().__init__(place)
        # The primary comes first.
        self.ports: list[int] = []
        self.commits_before = 0
        self.transactions = 0

    @abstractmethod
    def driver(self, seconds: float) -> tuple[object, ...]:
        """The command of clients that work for so long."""

    @abstractmethod
    def run_timed_clients(self, seconds: int) -> float:
        """Returns the p99 of their transactions, in milliseconds."""

    @abstractmethod
    def commits(self) -> int:
        """The server's own counter."""

    def start_clients(self) -> None:
        self.commits_before = self.commits()
        command = (*self.place.clients.enter, *self.driver(self.job.runner.seconds))
        self.clients = self.place.stack.enter_context(self.job.runner.started(command, None, {}))
        wait_for(self.job, "the first commit", lambda: self.run(0.1) > 0)

    def run(self, seconds: float) -> int:
        self.place.clients.thaw()
        time.sleep(seconds * (1 - DRAIN))
        self.place.clients.freeze()
        time.sleep(seconds * DRAIN)
        if self.clients.poll() is not None:
            raise self.job.runner.failure(f"the clients of {self.place.side.name} have ended")
        before = self.transactions
        self.transactions = self.commits() - self.commits_before
        return self.transactions - before

    def p99_ms(self, seconds: int) -> float:
        """New clients do this, because the times of the others include the time for which they were frozen."""
        self.place.clients.kill()
        p99 = self.run_timed_clients(seconds)
        self.transactions = self.commits() - self.commits_before
        return p99

    def copies(self, name: str, user: str, create: Callable[[Path], tuple[object, ...]]) -> list[Path]:
        """A new server's files on each mount. They are written whole, like a log that has been in use for a while."""
        template = self.place.shared / f"{name}.template"
        if not template.exists():
            template.mkdir()
            shutil.chown(template, user, user)
            self.job.runner.run(*as_user(user), *create(template))
        for mount in self.place.mounts:
            self.job.runner.run("cp", "--archive", "--sparse=never", template, mount / "data")
        return [mount / "data" for mount in self.place.mounts]


def as_user(name: str) -> tuple[str, ...]:
    return ("setpriv", f"--reuid={name}", f"--regid={name}", "--clear-groups")
