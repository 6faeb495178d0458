"""What the clients were told. They append unique numbers to lists, so each answer fixes the number at one place for ever."""

import itertools
import threading
import time
from collections import defaultdict
from dataclasses import dataclass

# The length and the last number of some lists.
Ends = dict[int, tuple[int, int]]
Lists = dict[int, list[int]]


class Breach(Exception):
    """A law is broken."""


@dataclass(frozen=True)
class Call:
    number: int
    begun: float
    # The lengths that anybody had seen when it began, and those that were acknowledged.
    seen: dict[int, int]
    acknowledged: dict[int, int]


@dataclass(frozen=True)
class Commit:
    site: str
    begun: float
    ended: float


class Ledger:
    def __init__(self) -> None:
        self.lock = threading.RLock()
        self.numbers = itertools.count(1)
        # For each list and place: its number, and the first witness.
        self.entries: dict[int, dict[int, tuple[int, str]]] = defaultdict(dict)
        self.seen: dict[int, int] = {}
        self.acknowledged: dict[int, int] = {}
        self.refused: set[int] = set()
        self.commits: list[Commit] = []
        # Of the acknowledged commits, the one that began last.
        self.newest: Commit | None = None
        self.fail_overs = 0
        self.reads = 0
        self.rewinds = 0

    def begin(self) -> Call:
        with self.lock:
            return Call(next(self.numbers), time.monotonic(), dict(self.seen), dict(self.acknowledged))

    def enter(self, who: str, ends: Ends, least: dict[int, int]) -> None:
        for key, (length, number) in ends.items():
            if length < least.get(key, 0):
                witness = self.entries[key][least[key]][1]
                raise Breach(f"{who} finds {length} entries in list {key}, but {witness} had {least[key]} before")
            known, witness = self.entries[key].setdefault(length, (number, who))
            if known != number:
                raise Breach(f"{who} finds {number} at place {length} of list {key}, where {witness} had {known}")
            self.seen[key] = max(length, self.seen.get(key, 0))

    def read(self, who: str, ends: Ends, least: dict[int, int]) -> None:
        """Enters a read that had to find at least these lengths."""
        with self.lock:
            self.enter(who, ends, least)
            self.reads += 1

    def append(self, site: str, call: Call, before: Ends) -> None:
        """Enters an acknowledged commit that has appended its number to lists with these ends."""
        with self.lock:
            who = f"commit {call.number} at {site}"
            self.enter(who, before, call.seen)
            self.enter(who, {key: (length + 1, call.number) for key, (length, _) in before.items()}, {})
            for key, (length, _) in before.items():
                self.acknowledged[key] = max(length + 1, self.acknowledged.get(key, 0))
            self.commits.append(Commit(site, call.begun, time.monotonic()))
            if self.newest is None or self.newest.begun < call.begun:
                self.fail_overs += self.newest is not None and self.newest.site != site
                self.newest = self.commits[-1]

    def first_commit(self, since: float, but_at: str = "") -> Commit | None:
        """The first acknowledged commit of those that began after a time."""
        with self.lock:
            recent = list(itertools.takewhile(lambda commit: commit.ended > since, reversed(self.commits)))
        return next((commit for commit in reversed(recent) if commit.begun > since and commit.site != but_at), None)

    def audit(self, who: str, lists: Lists) -> bool:
        """Enters whole lists, which may lag. Returns whether they have all that was seen."""
        with self.lock:
            for key, numbers in lists.items():
                for place, number in enumerate(numbers, 1):
                    self.enter(who, {key: (place, number)}, {})
                if len(set(numbers)) < len(numbers):
                    raise Breach(f"{who} finds a number twice in list {key}")
                if refused := self.refused.intersection(numbers):
                    raise Breach(f"{who} finds the refused commits {sorted(refused)} in list {key}")
            return all(len(lists.get(key, [])) >= length for key, length in self.seen.items())

    def rewind(self, lists: Lists) -> None:
        """Goes back to these lists. No call may be under way."""
        with self.lock:
            self.entries.clear()
            self.seen.clear()
            self.audit("the rewind", lists)
            self.acknowledged = dict(self.seen)
            self.rewinds += 1
