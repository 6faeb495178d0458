"""Sites that are programs: `quorate torture-node`, with one handle through all roles. Its `wire.rs` has the protocol.

A node keeps lists in tables, in a file and in SQLite, and checks a watch by itself. Each has clients of its own, which also try to
commit while it is not the primary.
"""

import json
import queue
import threading
import time
from contextlib import suppress
from typing import Any

from deployment import Deployment
from ledger import Breach, Ends, Lists
from machines import PATIENCE, URL, Machine, Process, Word

# Sets of lists, as bits: one in a table with the one in a file; and the one in SQLite.
STORE = 0b10001
SQL = 0b100000


def ends_of(content: Any) -> Ends:
    return {key: (length, number) for key, length, number in content[0]}


class Node(Process):
    def __init__(self, sites: Deployment, machine: Machine, index: int) -> None:
        name = f"{machine.name}{index}"
        features = sites.setup.features
        tier = index + (sites.machines.index(machine) if "tiers" in features else 0)
        words: list[Word] = [*machine.quorate, "torture-node", machine.volume, "--backup", URL, "--lease", sites.setup.lease]
        words += ["--tier", tier, "--address", name, "--copy", f"/tmp/{sites.home.name}-{name}.copy"]
        words += ["--stall-max", 2 * sites.setup.lease if "short-stall" in features else 30]
        super().__init__(name, words, machine.variables(), sites.log, takes_calls=True)
        self.site = machine.name
        self.ledger = sites.ledger
        self.log = sites.log
        self.lock = threading.Lock()
        self.waiting: dict[int, queue.SimpleQueue[tuple[str, Any]]] = {}
        self.has_answered = False
        self.last_outcomes: dict[tuple[str, int], str] = {}
        # The lengths that it has shown, by the number of rewinds.
        self.shown: dict[int, dict[int, int]] = {}
        threading.Thread(target=self.take_answers, daemon=True).start()

    def may_end(self) -> bool:
        # A join can fail, for example without the bucket.
        return not self.has_answered

    def take_answers(self) -> None:
        assert self.child.stdout
        for line in self.child.stdout:
            if line.endswith("\n"):
                number, outcome, content = json.loads(line)
                self.has_answered = True
                self.waiting.pop(number).put((outcome, content))

    def ask(self, kind: str, reads: int = 0, appends: int = 0, number: int = 0, seconds: int = 0) -> tuple[str, Any]:
        assert self.child.stdin
        number = number or self.ledger.begin().number
        answers = self.waiting.setdefault(number, queue.SimpleQueue())
        with self.lock, suppress(BrokenPipeError):
            print(json.dumps([number, kind, reads, appends, seconds]), file=self.child.stdin, flush=True)
        deadline = time.monotonic() + 2 * PATIENCE
        while time.monotonic() < deadline:
            try:
                outcome, content = answers.get(timeout=0.5)
            except queue.Empty:
                if self.has_ended():
                    return "unknown", "the process has ended"
                continue
            what = "empty commit" if kind == "commit" and not appends else kind
            self.log_change(what, reads, f"{outcome}: {content}" if isinstance(content, str) else "done")
            # Before the first commit a standby may lack the tables.
            if outcome == "damaged" and self.ledger.commits:
                raise Breach(f"{self.name} finds damage: {content}")
            return outcome, content
        raise Breach(f"{self.name} does not answer {kind} {number}")

    def log_change(self, kind: str, reads: int, text: str) -> None:
        letters = "".join(filter(str.isalpha, text))
        if self.last_outcomes.get((kind, reads)) != letters:
            self.last_outcomes[kind, reads] = letters
            self.log.write(self.name, f"> {kind}{' of SQLite' if reads == SQL else ''}: {text}")

    def append(self, lists: int) -> None:
        call = self.ledger.begin()
        outcome, content = self.ask("commit", lists, lists, call.number)
        if outcome == "done":
            self.ledger.append(self.site, call, ends_of(content))
        elif outcome == "refused":
            self.ledger.refused.add(call.number)

    def read(self) -> None:
        """A read may lag, but is never older than an earlier one of this process."""
        shown = self.shown.setdefault(self.ledger.rewinds, {})
        for lists in STORE, SQL:
            outcome, content = self.ask("read", lists)
            if outcome == "done":
                self.ledger.read(f"a read at {self.name}", ends_of(content), shown)
                shown.update({key: length for key, (length, _) in ends_of(content).items()})

    def read_fresh(self) -> None:
        call = self.ledger.begin()
        # A commit that changes nothing is a fresh read, too.
        kind = "fresh read" if call.number % 3 else "commit"
        outcome, content = self.ask(kind, STORE, 0, call.number)
        if outcome == "done":
            self.ledger.read(f"{kind} {call.number} at {self.name}", ends_of(content), call.seen)

    def read_all(self) -> Lists | None:
        outcome, content = self.ask("audit")
        return dict(enumerate(content)) if outcome == "audited" else None


class Programs(Deployment):
    def nodes(self) -> list[Node]:
        return [process for machine in self.machines for process in machine.processes if isinstance(process, Node)]

    def create(self) -> None:
        for machine in self.machines:
            self.boot(machine)
        self.until("the lists are made", lambda: any(node.ask("create")[0] == "done" for node in self.nodes()))

    def spawn(self, machine: Machine, index: int) -> Process:
        node = Node(self, machine, index)
        for client in lambda: node.append(STORE), lambda: node.append(SQL), node.read, node.read_fresh:
            self.add_client(client, node.has_ended)
        return node

    def read_all(self) -> dict[str, Lists | None]:
        return {node.name: node.read_all() for node in self.nodes()}

    def writers(self) -> list[str]:
        return [node.name for node in self.nodes() if node.ask("commit", STORE)[0] == "done"]
