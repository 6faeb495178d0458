#!/usr/bin/env python3
"""Compares databases on quorate and on other storage, and prints the figures. It stores nothing, and needs root.

  benches/compare.py pgbench1,sqlite1
  benches/compare.py mariacold --sides after=DIR,before=DIR,mirror --seconds 10
  benches/compare.py --devices /dev/DISK1,/dev/DISK2,/dev/DISK3 --erase-devices

A side is quorate (this checkout), release (the last one), mirror, raid1c3, replicas, ext4, or NAME=DIR for a finished build with
`quorate` and `libquorate_sqlite.so` in DIR. The first side is compared with the others. `benches/measure.py --list --only mirrors`
shows the works and their sizes, and benches/README.md explains the method.
"""

import argparse
import os
import re
import sys
from dataclasses import replace
from pathlib import Path

from measure import LOGS, SUBJECTS, check_disk, handle_signals, say, setting, time_limit
from measuring import build, disks, mirrors
from measuring.comparison import real_disks, side, slices, storage, tables
from measuring.comparison.works import BTRFS, WORKS, Work
from measuring.process import Failed, Runner
from measuring.subject import Job, Sizes, Table

USUAL_WORKS = "mariacheckpoints,pgcheckpoints,mariacold,pgbench1,pgbench16,sysbench1,sqlite1,pgload"
STORAGES = {"images": storage.IMAGES, "modelled": storage.MODELLED}
# The sizes in which builds may differ.
OWN_SIZES = ("page", "block", "cache", "buffers")
# The MiB that a side gets of each real disk. Fast disks write much more in a slice.
PARTITION_MIB = 8192


def work_names(text: str) -> list[str]:
    for name in text.split(","):
        if name not in WORKS:
            raise argparse.ArgumentTypeError(f"there is no work {name!r}; the works are {', '.join(WORKS)}")
    return text.split(",")


def side_commands(text: str) -> dict[str, Path | None]:
    """Each side, with the command if it is a finished build."""
    found: dict[str, Path | None] = {}
    for word in text.split(","):
        name, _, directory = word.partition("=")
        if name in found:
            raise argparse.ArgumentTypeError(f"two sides are named {name!r}")
        if directory and re.fullmatch(r"[\w-]+", name) and name not in side.PEERS:
            found[name] = build.finished(Path(directory))
        elif word in side.BUILDS + side.PEERS:
            found[name] = None
        else:
            raise argparse.ArgumentTypeError(f"{word!r} is not NAME=DIR or one of {', '.join(side.BUILDS + side.PEERS)}")
    return found


def size_setting(text: str) -> tuple[str, str, float]:
    """The side, which is empty for all, the size and its value."""
    key, _, value = text.partition("=")
    name, _, size = key.rpartition(".")
    if name and size not in OWN_SIZES:
        raise argparse.ArgumentTypeError(f"builds can differ only in {', '.join(OWN_SIZES)}")
    return name, size, setting(f"{mirrors.GROUP}.{size}={value}")[2]


def duration(text: str) -> float:
    return size_setting(f"seconds={text}")[2]


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("works", nargs="?", type=work_names, default=USUAL_WORKS, help="default: %(default)s")
    parser.add_argument("--sides", type=side_commands, default=",".join(side.BUILDS + mirrors.PEERS), help="default: %(default)s")
    parser.add_argument("--seconds", type=duration, help="run each side for this time, and do not wait until logs are rewritten")
    parser.add_argument("--set", type=size_setting, action="append", default=[], metavar="[SIDE.]SIZE=N", help="such as before.page=16")
    parser.add_argument("--trial", action="store_true", help="run with tiny sizes")
    where = parser.add_mutually_exclusive_group()
    where.add_argument("--disks", choices=STORAGES, help="default: those of each work")
    where.add_argument("--devices", metavar="A,B,C", help="three whole disks without partitions, signatures or mounts")
    parser.add_argument("--erase-devices", action="store_true", help="allow destroying all data on the devices")
    parser.add_argument("--at", type=Path, default="/var/tmp", metavar="DIR", help="for images and mounts (default: %(default)s)")
    parser.add_argument("--limit", type=float, metavar="SECONDS", help="the time limit of each work (default: by its sizes)")
    args = parser.parse_args()
    for name, size, _ in args.set:
        if name and (name not in args.sides or name in side.PEERS):
            parser.error(f"--set: {name!r} is not a build in --sides")
        if not any(size in WORKS[work].sizes for work in args.works):
            parser.error(f"--set: none of these works has the size {size!r}")
    if args.devices and "stall" in args.works:
        parser.error("the work stall does not run on --devices")
    return args


def changes(work: Work, args: argparse.Namespace, side_name: str = "") -> Sizes:
    return {size: value for name, size, value in args.set if name == side_name and size in work.sizes}


def sizes_of(work: Work, args: argparse.Namespace) -> Sizes:
    sizes = {name: tiny if args.trial else default for name, (default, tiny) in work.sizes.items()}
    if args.seconds and "seconds" in sizes:
        sizes |= {"seconds": args.seconds, "share": 1, "patience": 0}
    if args.devices and not args.trial:
        sizes["mib"] = PARTITION_MIB
    return sizes | changes(work, args)


def check_needs(args: argparse.Namespace) -> None:
    needs = [need for name in args.works for need in WORKS[name].needs]
    if "raid1c3" in args.sides:
        needs += BTRFS
    if args.devices:
        needs += ["addpart", "wipefs", *side.MD_NEEDS * ("mirror" in args.sides)]
    if missing := build.missing(tuple(dict.fromkeys(needs))):
        raise Failed(f"these works and sides need {'; '.join(missing)}")


def placed(work: Work, args: argparse.Namespace, log: Path) -> Work:
    """The work on the disks that the user has chosen."""
    if not args.devices:
        return replace(work, storage=STORAGES.get(args.disks, work.storage))
    mib = len(args.sides) * int(sizes_of(work, args)["mib"])
    return replace(work, storage=real_disks.storage(Runner(log, disks.PATIENCE), args.devices.split(","), mib, args.erase_devices))


def aligned(table: Table) -> str:
    lines = [table.head, *table.rows]
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    rows = ["  ".join([line[0].ljust(widths[0]), *map(str.rjust, line[1:], widths[1:])]) for line in lines]
    return "\n".join([table.text, *rows, ""])


def compare(name: str, args: argparse.Namespace, programs: dict[str, Path]) -> None:
    log = LOGS / f"compare-{os.getpid()}-{name}.log"
    work = placed(WORKS[name], args, log)
    sizes = sizes_of(work, args)
    sides = [
        side.Side(one) if one in side.PEERS else side.Side(one, command or programs[one], changes(work, args, one))
        for one, command in args.sides.items()
    ]
    say(f"{name}: measuring; the log is {log}")
    runner = Runner(log, args.limit or time_limit(SUBJECTS[name], sizes))
    with disks.scratch(args.at.resolve()) as at:
        rows = [tables.Row(**slices.compare(Job(runner, at, programs, sizes), work, sides), sizes=sizes)]
    for table in tables.summary(rows) + tables.details(rows):
        print(aligned(table), flush=True)


def main() -> None:
    args = arguments()
    handle_signals()
    check_needs(args)
    LOGS.mkdir(parents=True, exist_ok=True)
    # Real disks are checked before the builds, and again before each work.
    kinds = [placed(WORKS[name], args, LOGS / "devices.log").storage for name in args.works]
    if storage.IMAGES in kinds:
        check_disk(args.at.resolve())
    packages = [name for name, command in args.sides.items() if name in side.BUILDS and not command]
    programs: dict[str, Path] = {}
    for package in packages + ["modeldisk"] * (storage.MODELLED in kinds):
        programs |= build.build(package)
    for name in args.works:
        compare(name, args, programs)


if __name__ == "__main__":
    try:
        main()
    except (Failed, OSError) as failure:
        sys.exit(str(failure))
    except KeyboardInterrupt:
        sys.exit("interrupted")
