"""The works that are compared. benches/README.md explains the method."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial

from .. import build
from .database import Database
from .mariadb import Mariadb
from .postgres import Loads, Postgres
from .side import Place
from .sqlite import Sqlite
from .storage import IMAGES, MODELLED, Storage

# The default of each size, and its value in a trial.
SizePairs = dict[str, tuple[float, float]]


@dataclass(frozen=True)
class Work:
    label: str
    database: Callable[[Place], Database]
    sizes: SizePairs
    needs: tuple[str, ...]
    storage: Storage = IMAGES
    # The usual time with all sides.
    seconds: int = 150
    has_replicas: bool = True
    writes: bool = True


BLOCKS: SizePairs = {"block": (512, 512)}
SHORT: SizePairs = BLOCKS | {"rounds": (2, 2), "seconds": (6.0, 0.4), "slice": (0.4, 0.2), "warm": (1.0, 0.1), "mib": (768, 512)}
LONG: SizePairs = SHORT | {
    "seconds": (16.0, 0.4),
    "slice": (2.0, 0.2),
    "warm": (4.0, 0.1),
    "mib": (4096, 1024),
    "share": (4, 1),
    "rewrites": (3.0, 3.0),
    "patience": (600, 1),
    "clients": (16, 16),
    "timed": (15, 1),
}
ONE_CLIENT: SizePairs = SHORT | {"clients": (1, 1), "timed": (4, 1)}
MANY_CLIENTS: SizePairs = SHORT | {"clients": (16, 16), "timed": (4, 1)}
PGBENCH: SizePairs = {"scale": (10, 1), "buffers": (512, 64), "wal": (100_000, 100_000), "page": (8, 8), "mib": (1280, 512)}
SYSBENCH: SizePairs = {"rows": (200_000, 10_000), "buffers": (128, 32), "redo": (96, 16), "mib": (1024, 512)}
LOAD: SizePairs = BLOCKS | PGBENCH | {"rounds": (4, 2), "mib": (1536, 512)}

DEVICES = ("root", "loop", "cgroup2", "losetup", "mkfs.ext4")
BTRFS = ("mkfs.btrfs", "btrfs in the kernel")
SERVER = (*DEVICES, "fuse", "unshare", "setpriv")
POSTGRES = (*SERVER, "postgres")
MARIADB = (*SERVER, build.MARIADBD, "sysbench")

COLD_DATA: SizePairs = {"rows": (500_000, 60_000), "buffers": (64, 9), "cache": (8, 1)}
UNIFORM = partial(Mariadb, distribution="uniform")
LONE_PGBENCH = Work("pgbench, 1 client", Postgres, ONE_CLIENT | PGBENCH, POSTGRES)
LONE_SYSBENCH = Work("MariaDB, 1 client", Mariadb, ONE_CLIENT | SYSBENCH, MARIADB)


def headline(label: str, database: Callable[[Place], Database], sizes: SizePairs, needs: tuple[str, ...]) -> Work:
    return Work(f"{label}, 16 clients", database, LONG | sizes, needs, MODELLED, seconds=660)


def on_model(work: Work) -> Work:
    return replace(work, sizes=work.sizes | {"mib": LONG["mib"]}, storage=MODELLED, seconds=60)


WORKS = {
    # With half this redo log the mirror writes nearly twice as much, which would favour quorate.
    "mariacheckpoints": headline(
        "MariaDB with checkpoints", UNIFORM, {"rows": (500_000, 10_000), "buffers": (256, 32), "redo": (8, 8)}, MARIADB
    ),
    # PostgreSQL allows no smaller WAL. It writes little log, so the volume needs most of the time.
    "pgcheckpoints": headline(
        "pgbench with checkpoints",
        Postgres,
        PGBENCH | {"buffers": (21, 4), "wal": (32, 32), "share": (24, 1), "patience": (1800, 1), "mib": LONG["mib"]},
        POSTGRES,
    ),
    "mariacold": headline("MariaDB with cold data", UNIFORM, COLD_DATA | {"redo": (48, 8)}, MARIADB),
    "mariadefaults": headline("MariaDB with cold data and defaults", UNIFORM, COLD_DATA | {"redo": (96, 8), "block": (4096, 4096)}, MARIADB),
    "cloudpgbench1": on_model(LONE_PGBENCH),
    "cloudsysbench1": on_model(LONE_SYSBENCH),
    "pgbench1": LONE_PGBENCH,
    "pgbench16": Work("pgbench, 16 clients", Postgres, MANY_CLIENTS | PGBENCH, POSTGRES),
    "sysbench1": LONE_SYSBENCH,
    "sysbench16": Work("MariaDB, 16 clients", Mariadb, MANY_CLIENTS | SYSBENCH, MARIADB),
    "sqlite1": Work(
        "SQLite, 1 row per commit",
        Sqlite,
        SHORT | {"rows": (200_000, 10_000), "mib": (640, 256)},
        (*DEVICES, build.PYTHON),
        seconds=60,
        has_replicas=False,
    ),
    "pgload": Work("`pgbench -i`", Loads, LOAD, POSTGRES),
    "stall": Work(
        "pgbench, 4 clients",
        Postgres,
        SHORT | PGBENCH | {"clients": (4, 4), "stall": (5, 1), "quiet": (1.0, 0.3)},
        (*POSTGRES, "blkio"),
        seconds=200,
    ),
}
