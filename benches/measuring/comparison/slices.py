"""Runs one work on all sides. Only one side at a time is thawed, so each does its background work in its own slices."""

import json
import os
import random
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from ..process import Failed
from ..subject import Job
from . import devices, stopping, volume_log
from .side import PERFECT, Place, Side, mirror_on
from .works import Work


def machine_seconds() -> float:
    """The processor time of all programs and of the kernel."""
    user, nice, system, _, _, interrupts, soft_interrupts = map(int, Path("/proc/stat").read_text().split()[1:8])
    return (user + nice + system + interrupts + soft_interrupts) / os.sysconf("SC_CLK_TCK")


class Contender:
    """A side with its database, and the figures of its slices."""

    def __init__(self, place: Place, work: Work) -> None:
        self.place = place
        self.sizes = place.job.sizes
        self.devices = place.disks.devices
        self.database = work.database(place)
        self.share = self.sizes.get("share", 1) if place.volume else 1
        self.writes = work.writes
        self.rounds: list[dict[str, float]] = []
        self.logs: list[stopping.Log] = []
        self.stalls: dict[str, float] = {}
        self.memory_bytes = 0
        self.p99_ms: float | None = None
        self.mark = self.own_counters()

    def own_counters(self) -> dict[str, float]:
        """These also count between the slices, when the kernel may write what a side has left in its cache."""
        counts = devices.counts(self.devices)
        copies = 3 if self.place.side.layout == PERFECT else 1
        return {
            "reads": counts.reads,
            "read_bytes": counts.read_bytes,
            "writes": copies * counts.writes,
            "written_bytes": copies * counts.written_bytes,
            "server_seconds": self.place.servers.processor_seconds(),
        }

    def shared_counters(self) -> dict[str, float]:
        """These count only during a slice. Linux counts flushes only for whole disks, which the sides may share."""
        return {"flushes": devices.counts(map(devices.whole_disk, self.devices)).flushes, "machine_seconds": machine_seconds()}

    @contextmanager
    def thawed(self) -> Iterator[None]:
        self.place.servers.thaw()
        yield
        self.place.servers.freeze()

    def warm_up(self) -> None:
        self.database.before_slice()
        with self.thawed():
            self.place.sync()
            self.place.disks.limit(True)
            self.database.start_clients()
            if "warm" in self.sizes:
                self.database.run(self.share * self.sizes["warm"])
        self.mark = self.own_counters()
        self.sample_log()

    def sample_log(self) -> None:
        if self.place.volume and "rewrites" in self.sizes:
            self.logs.append(volume_log.sample(Path(self.place.volume.split(",")[0], "slot-0")))
            self.place.job.runner.note(f"log of {self.place.side.name}: {self.logs[-1]}")

    def run_slice(self) -> None:
        self.database.before_slice()
        # The reads since the last slice are this program's.
        self.mark |= {key: value for key, value in self.own_counters().items() if key in ("reads", "read_bytes")}
        before = self.mark | self.shared_counters()
        with self.thawed():
            begun = time.monotonic()
            count = self.database.run(self.share * self.sizes.get("slice", 0))
            seconds = time.monotonic() - begun
            self.database.after_slice()
        self.mark = self.own_counters()
        costs = {key: value - before[key] for key, value in (self.mark | self.shared_counters()).items()}
        self.rounds.append({"count": count, "seconds": seconds} | costs)
        self.memory_bytes = self.place.servers.memory_bytes()
        self.place.job.runner.note(f"slice of {self.place.side.name}: {json.dumps(self.rounds[-1])}")
        self.sample_log()

    def run_stalls(self) -> None:
        seconds = self.sizes["stall"]
        with self.thawed():
            for name, device in zip(["first", "third"], self.devices[::2], strict=False):
                # Lagging copies catch up, and transactions of the slice before are left out.
                devices.when_quiet(lambda: devices.counts(self.devices).written_bytes, self.sizes["quiet"])
                self.database.run(0)
                with devices.stalled(self.place.job.runner, device, seconds):
                    self.stalls[name] = self.database.run(seconds) / seconds

    def time_transactions(self) -> None:
        with self.thawed():
            self.p99_ms = self.database.p99_ms(int(self.sizes["timed"]))

    def finish(self) -> dict[str, Any]:
        """Checks the rows, and returns the figures."""
        figures: dict[str, Any] = {key: [one[key] for one in self.rounds] for key in self.rounds[0]}
        if not sum(figures["count"]) or self.writes and not sum(figures["written_bytes"]):
            raise Failed(f"{self.place.side.name} has committed or written nothing")
        figures["memory_bytes"] = self.memory_bytes
        if self.p99_ms is not None:
            figures["p99"] = {"all": self.p99_ms}
        if self.logs:
            figures["rewrites"] = stopping.rewrites(self.logs)
        if self.stalls:
            figures["stalls"] = self.stalls
        self.place.release()
        self.database.check()
        return figures | self.database.figures()


@contextmanager
def prepared(job: Job, work: Work, sides: list[Side]) -> Iterator[list[Contender]]:
    """The sides, warm and frozen. They are all thawed before any is stopped."""
    with ExitStack() as resources, ExitStack() as releases:
        contenders = []
        for side in sides:
            job.runner.note(f"setting up {side.name}")
            place = Place(job, resources, side, work.storage)
            releases.callback(place.release)
            contenders.append(Contender(place, work))
            place.servers.freeze()
        for contender in contenders:
            contender.warm_up()
        yield contenders


def sides_for(work: Work, wanted: list[Side]) -> list[Side]:
    found = [mirror_on(work.storage) if side.name == "mirror" else side for side in wanted]
    return list({side.name: side for side in found if side.name != "replicas" or work.has_replicas}.values())


def compare(job: Job, work: Work, sides: list[Side]) -> dict[str, Any]:
    with prepared(job, work, sides_for(work, sides)) as contenders:
        versions = {contender.database.version for contender in contenders}
        if len(versions) != 1:
            raise Failed(f"the sides run different versions: {', '.join(sorted(versions))}")
        begun = time.monotonic()
        rewritten: list[float] = []
        while not stopping.is_done(job.sizes, len(contenders[0].rounds), time.monotonic() - begun, rewritten):
            if not job.runner.left():
                raise job.runner.too_late()
            for contender in random.sample(contenders, len(contenders)):
                contender.run_slice()
            rewritten = [stopping.rewrites(one.logs) for one in contenders if one.logs]
            job.runner.note(f"round ended at {time.monotonic() - begun:.0f} s; logs rewritten: {rewritten}")
        if "stall" in job.sizes:
            for contender in contenders:
                contender.run_stalls()
        if "timed" in job.sizes:
            for contender in contenders:
                contender.time_transactions()
        figures = {contender.place.side.name: contender.finish() for contender in contenders}
    return {"work": work.label, "disks": work.storage.label, "database": versions.pop(), "sides": figures}
