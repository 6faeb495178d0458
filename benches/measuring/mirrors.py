"""Databases on a volume, on btrfs raid1c3, with two synchronous standbys, and on plain ext4.

All sides use the same three devices, one after the other. Each turn has new file systems and a new database. So no work of a
side can fall into the turn of another one. Each row is a subject, and can be measured alone.
"""

import json
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

from . import build, devices, mirror_tables, sides, turns
from .mirror_tables import GROUP, SIDES, STALL_CLIENTS
from .process import Failed
from .sides import Side
from .subject import Job, Subject
from .turns import Turn

# Shorter turns hide the work that a side does in the background.
LEAST_SECONDS = 20
# The default of each size, and its value in a trial.
SizePairs = dict[str, tuple[float, float]]


class Stage:
    """The devices during the turn of one side."""

    def __init__(self, job: Job, stack: ExitStack, name: str, disks: list[str]) -> None:
        self.job = job
        # Stops the servers before the file systems go.
        self.stack = stack
        self.disks = disks[:1] if name == "ext4" else disks
        file_systems = devices.raid1c3 if name == "raid1c3" else devices.ext4
        self.side = Side(name, stack.enter_context(file_systems(job.runner, job.at, self.disks)))
        self.turns: dict[str, Turn] = {}
        self.mark: devices.Written | None = None

    def settled(self) -> devices.Written:
        return devices.settled(self.job.runner, self.disks, self.side.mounts, self.job.sizes["quiet"])

    def measure(self, work: str, run: Callable[[], Turn]) -> None:
        """The bytes count from quiet devices to quiet devices. So they include what a side puts off until it is idle."""
        before = self.mark or self.settled()
        turn = run()
        self.mark = self.settled()
        if self.mark.size == before.size:
            raise Failed(f"{self.side.name} has written nothing to its devices")
        self.turns[work] = turn | {"bytes": self.mark.size - before.size, "flushes": self.mark.flushes - before.flushes}
        self.job.runner.note(f"{work}, {self.side.name}: {json.dumps(self.turns[work])}")


# Each of these plays one turn, checks its work, and returns the database's name and version.
Play = Callable[[Stage], str]


def postgres(stage: Stage, programs: Path) -> sides.Postgres:
    server = sides.Postgres(stage.job, programs)
    server.start(stage.stack, stage.side)
    return server


def loaded_postgres(stage: Stage) -> sides.Postgres:
    server = postgres(stage, build.installed_postgres())
    server.load()
    server.warm()
    return server


def pgbench(clients: int, stage: Stage) -> str:
    def run() -> Turn:
        turn = server.pgbench(clients)
        server.catch_up()
        return turn

    server = loaded_postgres(stage)
    stage.measure(f"pgbench {clients}", run)
    server.check()
    return server.version()


def stall(stage: Stage) -> str:
    def run(disk: str | None) -> Turn:
        with ExitStack() as stack:
            if disk:
                stack.enter_context(devices.stalled(stage.job.runner, disk, stage.job.sizes["seconds"]))
            turn = server.pgbench(STALL_CLIENTS, may_hang=True)
        server.catch_up()
        return turn

    server = loaded_postgres(stage)
    # The healthy turn lies next to both of the others.
    if len(stage.disks) == 3:
        stage.measure("third stalled", partial(run, stage.disks[2]))
    stage.measure("healthy", partial(run, None))
    stage.measure("first stalled", partial(run, stage.disks[0]))
    server.check()
    return server.version()


def load(work: str, programs: Callable[[], Path], stage: Stage) -> str:
    def run() -> Turn:
        turn = server.load()
        # It counts for the bytes, not for the time.
        server.checkpoint()
        return turn

    server = postgres(stage, programs())
    stage.measure(work, run)
    server.check()
    return server.version()


def sysbench(clients: int, stage: Stage) -> str:
    server = sides.Mariadb(stage.job)
    server.start(stage.stack, stage.side)
    server.load()
    stage.measure(f"sysbench {clients}", partial(server.sysbench, clients))
    server.check()
    return server.version()


def sqlite(stage: Stage) -> str:
    job = stage.job
    mounts = stage.side.mounts
    with sides.sqlite(job, sides.new_volume(job, mounts) if stage.side.name == "quorate" else mounts[0]) as call:
        version = call("create", job.sizes["rows"])
        stage.measure("sqlite", lambda: turns.of_one_client(call("inserts", 1, job.sizes["seconds"])))
    return f"SQLite {version}"


def order(names: tuple[str, ...], rounds: int) -> list[str]:
    """Every second round goes backwards, so that a steady change of the machine's speed favours no side."""
    return [name for number in range(rounds) for name in names[:: -1 if number % 2 else 1]]


def measure(play: Play, names: tuple[str, ...], job: Job) -> Any:
    works: dict[str, dict[str, list[Turn]]] = {}
    versions = set()
    with devices.three(job.runner, job.at, int(job.sizes["mib"])) as disks:
        for name in order(names, int(job.sizes["rounds"])):
            with ExitStack() as stack:
                stage = Stage(job, stack, name, disks)
                versions.add(play(stage))
            for work, turn in stage.turns.items():
                works.setdefault(work, {}).setdefault(name, []).append(turn)
    if len(versions) != 1:
        raise Failed(f"the sides ran different versions: {', '.join(sorted(versions))}")
    return {"database": versions.pop(), "works": works}


def row(name: str, play: Play, sizes: SizePairs, seconds: int, *needs: str, names: tuple[str, ...] = SIDES) -> Subject:
    return Subject(
        name,
        partial(measure, play, names),
        mirror_tables.show,
        # `mib` is the size of a device. `quiet` is the time without writes that ends the count of bytes.
        sizes={"rounds": (2, 1), "mib": (3072, 1024), "quiet": (2.0, 0.3)} | sizes,
        seconds=seconds,
        needs=("root", "loop", "losetup", "mkfs.ext4", "mkfs.btrfs", "btrfs in the kernel", *needs),
        group=GROUP,
        least={"seconds": LEAST_SECONDS} if "seconds" in sizes else {},
    )


TURN: SizePairs = {"seconds": (LEAST_SECONDS, 1)}
SCALE: SizePairs = {"scale": (10, 1)}
ROWS: SizePairs = {"rows": (200_000, 10_000)}
SERVER = ("fuse", "unshare", "setpriv")
POSTGRES = (*SERVER, "postgres")
MARIADB = (*SERVER, build.MARIADBD, "sysbench")

SUBJECTS = [
    row("pgbench1", partial(pgbench, 1), TURN | SCALE, 255, *POSTGRES),
    row("pgbench16", partial(pgbench, 16), TURN | SCALE, 255, *POSTGRES),
    row("sqlite1", sqlite, TURN | ROWS, 165, build.PYTHON, names=("quorate", "raid1c3", "ext4")),
    row("pgload", partial(load, "load", build.installed_postgres), SCALE, 100, *POSTGRES),
    row("stall", stall, TURN | SCALE | {"rounds": (1, 1)}, 290, *POSTGRES, "blkio"),
    row("sysbench1", partial(sysbench, 1), TURN | ROWS, 275, *MARIADB),
    row("sysbench16", partial(sysbench, 16), TURN | ROWS, 275, *MARIADB),
    row("pgload18", partial(load, "load 18", lambda: build.POSTGRES_18), SCALE, 100, *POSTGRES, "postgres 18"),
]
