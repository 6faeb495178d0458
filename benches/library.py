#!/usr/bin/env python3
"""Compares a Store on three disks with RocksDB, fjall and redb on a mirror and on btrfs raid1c3. Needs root.

  benches/library.py OUT                                  all workloads on modeled disks, and on the disk of --at
  benches/library.py OUT --directories /a,/b,/c           on images in three directories
  benches/library.py OUT --devices /dev/A,/dev/B,/dev/C --erase-devices
  benches/library.py OUT --only threads --disks cloud --engines quorate,before=PROGRAM

It writes a page with charts to OUT/README.md, and all figures to OUT/results.json, after each workload. benches/peers/README.md
describes the workloads, the settings and the biases.
"""

import argparse
import json
import shlex
import sys
from dataclasses import replace
from functools import partial
from pathlib import Path

from measure import LOGS, SLACK, check_disk, handle_signals, say
from measuring import build, disks, machine, results
from measuring.comparison import library_page, real_disks, storage
from measuring.comparison.drift import Drifted
from measuring.comparison.embedded import PEERS, WORKS, compare
from measuring.comparison.storage import Storage
from measuring.comparison.tables import Row
from measuring.comparison.works import BTRFS, DEVICES, Work
from measuring.process import Failed, Runner
from measuring.subject import Job, Sizes

STORAGES = {"cloud": storage.MODELLED, "consumer": storage.CONSUMER, "protected": storage.PROTECTED, "real": storage.IMAGES}


def some_of(known: list[str], text: str) -> list[str]:
    for name in text.split(","):
        if name not in known:
            raise argparse.ArgumentTypeError(f"{name!r} is not one of {', '.join(known)}")
    return list(dict.fromkeys(text.split(",")))


def engines(text: str) -> dict[str, Path | None]:
    """Each engine, with its program if it is a finished build of quorate-peers."""
    found: dict[str, Path | None] = {}
    for word in text.split(","):
        name, _, program = word.partition("=")
        if program and name.isalnum() and name not in PEERS and Path(program).is_file():
            found[name] = Path(program).resolve()
        elif word in ("quorate", *PEERS):
            found[name] = None
        else:
            raise argparse.ArgumentTypeError(f"{word!r} is not NAME=PROGRAM with an existing program, or one of quorate, {', '.join(PEERS)}")
    if len(found) < 2 or next(iter(found)) in PEERS:
        raise argparse.ArgumentTypeError("name a build of quorate first, and at least one engine to compare it with")
    return found


def size(text: str) -> tuple[str, float]:
    name, _, value = text.partition("=")
    defaults = {name: pair[0] for work in WORKS.values() for name, pair in work.sizes.items()}
    if name not in defaults:
        raise argparse.ArgumentTypeError(f"{name!r} is not one of {', '.join(defaults)}")
    number = type(defaults[name])(value)
    if not number > 0:
        raise argparse.ArgumentTypeError(f"{name} takes a number above 0")
    return name, number


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("out", type=Path, metavar="OUT", help="a new or empty directory for the page")
    parser.add_argument("--only", type=partial(some_of, list(WORKS)), default=",".join(WORKS), help="default: %(default)s")
    parser.add_argument("--engines", type=engines, default=",".join(["quorate", *PEERS]), help="default: %(default)s")
    where = parser.add_mutually_exclusive_group()
    where.add_argument("--disks", type=partial(some_of, list(STORAGES)), default=",".join(STORAGES), help="default: %(default)s")
    where.add_argument("--directories", metavar="A,B,C", help="three directories, each on a disk of its own")
    where.add_argument("--devices", metavar="A,B,C", help="three whole disks without partitions, signatures or mounts")
    parser.add_argument("--erase-devices", action="store_true", help="allow destroying all data on the devices")
    parser.add_argument("--at", type=Path, default="/var/tmp", metavar="DIR", help="for images and mounts (default: %(default)s)")
    parser.add_argument("--set", type=size, action="append", default=[], metavar="SIZE=N", help="such as block=512 or rounds=9")
    parser.add_argument("--trial", action="store_true", help="run with tiny sizes")
    parser.add_argument("--limit", type=float, metavar="SECONDS", help="the time limit of each workload")
    return parser.parse_args()


def sizes_of(work: Work, args: argparse.Namespace) -> Sizes:
    sizes = {name: tiny if args.trial else default for name, (default, tiny) in work.sizes.items()}
    return sizes | {name: value for name, value in args.set if name in sizes}


def storages(args: argparse.Namespace) -> list[Storage]:
    """Checks the user's disks, and writes nothing."""
    if args.devices:
        mib = 2 * len(args.engines) * max(int(sizes_of(WORKS[name], args)["mib"]) for name in args.only)
        runner = Runner(LOGS / "devices.log", disks.PATIENCE)
        return [real_disks.storage(runner, args.devices.split(","), mib, args.erase_devices)]
    if args.directories:
        directories = [Path(name).resolve() for name in args.directories.split(",")]
        if len(directories) != 3:
            raise Failed("--directories takes three directories, separated by commas")
        for directory in directories:
            check_disk(directory)
        return [Storage(f"images in {', '.join(map(str, directories))}", partial(storage.images, directories))]
    if "real" in args.disks:
        check_disk(args.at.resolve())
    return [STORAGES[name] for name in args.disks]


def describe(kind: Storage) -> str:
    if kind.model:
        return f"These disks are a model in memory, whose own processor time adds to each request. {kind.model.description()}"
    return "These are real disks. A side named ext4 has one copy, because the machine has no md for a mirror."


def main() -> None:
    args = arguments()
    handle_signals()
    if args.out.exists() and any(args.out.iterdir()):
        raise Failed(f"{args.out} is not empty: name another directory")
    LOGS.mkdir(parents=True, exist_ok=True)
    needs = [*DEVICES, *BTRFS, "rocksdb", *(["addpart", "wipefs"] if args.devices else [] if args.directories else ["fuse"])]
    if missing := build.missing(tuple(needs)):
        raise Failed(f"this needs {'; '.join(missing)}")
    kinds = storages(args)
    programs = {} if all(args.engines.values()) else build.build("peers")
    if any(kind.model for kind in kinds):
        programs |= build.build("modeldisk")
    chosen = {name: None if name in PEERS else program or programs["quorate-peers"] for name, program in args.engines.items()}
    source = f"Measured with `{shlex.join(['benches/library.py', *sys.argv[1:]])}` on {machine.lines([machine.facts(args.at)])}"
    rows: list[Row] = []
    refused = []
    for kind in kinds:
        for name in args.only:
            work = replace(WORKS[name], storage=kind)
            sizes = sizes_of(work, args)
            runner = Runner(LOGS / f"library-{name}.log", args.limit or SLACK * work.seconds)
            say(f"{name} on {kind.label}: measuring; the log is {runner.log}")
            try:
                with disks.scratch(args.at.resolve()) as at:
                    measured = compare(Job(runner, at, programs, sizes), work, chosen)
            except Drifted as error:
                refused.append(f"{name} on {kind.label}")
                say(f"{refused[-1]}: {error}")
                continue
            rows.append(Row(**measured, sizes=sizes))
            results.replace(args.out / "results.json", json.dumps([row._asdict() for row in rows]) + "\n")
            for file, text in library_page.page(rows, {kind.label: describe(kind) for kind in kinds}, source).items():
                results.replace(args.out / file, text)
    if rows:
        say(f"the page is {args.out / 'README.md'}")
    if refused:
        raise Failed(f"these workloads are left out, because their rates drift: {', '.join(refused)}")


if __name__ == "__main__":
    try:
        main()
    except (Failed, OSError) as failure:
        sys.exit(str(failure))
    except KeyboardInterrupt:
        sys.exit("interrupted")
