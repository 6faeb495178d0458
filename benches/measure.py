#!/usr/bin/env python3
"""Measures the tables of src/manual/performance.md, and writes them, the README's figures and benches/results/README.md.

The results of each table are stored in benches/results as soon as it is done. A table that fails keeps its old results, and the
others continue. Use an idle machine; --list shows how long each table takes. Most tables consist of parts. Each part has a
name, and is measured and stored like a table.
"""

import argparse
import math
import os
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

from measuring import (
    build,
    cluster,
    cold,
    databases,
    disks,
    engines,
    equal_safety,
    failures,
    machine,
    mirrors,
    pages,
    results,
    small_store,
    store,
    volume,
)
from measuring.process import Failed, Runner
from measuring.subject import Job, Sizes, Subject

# The most important come first, in case the run is cut short.
SUBJECTS = {
    subject.name: subject
    for subject in [
        *[*equal_safety.SUBJECTS, engines.ENGINES, engines.LARGE_TABLES, *mirrors.SUBJECTS],
        *[cold.SPACE, databases.WINDOW, small_store.SMALL],
        *[cluster.CLUSTER, failures.MEMBERS, failures.REPAIR, volume.OPTIONS, failures.SYNCHRONOUS],
        *[engines.SUSTAINED, store.RUNS, databases.SQLITE, volume.CHURN, cold.SPEED, failures.SLOTS],
        *[failures.BACKUP, volume.ENCRYPTION, cluster.ENDPOINT],
    ]
}
LOGS = build.TARGET / "measure"
# A table may take this many times its usual time, and always this many seconds.
SLACK = 3
LIMIT_MIN = 300
# The free space that the default sizes need. `pgload` creates up to 15 images of 1.5 GiB.
FREE_GIB = 24


def say(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def named(name: str) -> list[Subject]:
    return [subject for subject in SUBJECTS.values() if subject.is_named(name)]


def names(text: str) -> list[str]:
    for name in text.split(","):
        if not named(name):
            known = dict.fromkeys(word for subject in SUBJECTS.values() for word in [subject.group, subject.name] if word)
            raise argparse.ArgumentTypeError(f"there is no table {name!r}; the tables and parts are {', '.join(known)}")
    return [subject.name for name in text.split(",") for subject in named(name)]


def setting(text: str) -> tuple[str, str, float]:
    key, _, value = text.partition("=")
    name, _, size = key.partition(".")
    defaults = [subject.sizes[size][0] for subject in named(name) if size in subject.sizes]
    if not defaults:
        raise argparse.ArgumentTypeError(f"there is no size {key!r}; --list shows the sizes")
    is_whole = isinstance(defaults[0], int)
    if not (value if is_whole else value.replace(".", "", 1)).isdecimal() or float(value) == 0:
        raise argparse.ArgumentTypeError(f"{key} takes a {'whole ' * is_whole}number above 0, not {value!r}")
    return name, size, int(value) if is_whole else float(value)


def finished_build(text: str) -> tuple[str, Path]:
    name, _, directory = text.partition("=")
    if name != "quorate" or not directory:
        raise argparse.ArgumentTypeError(f"{text!r} is not quorate=DIR")
    return name, build.finished(Path(directory))


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--list", action="store_true", help="show the tables with their times, sizes and needs")
    mode.add_argument("--build", action="store_true", help="build the benchmarks, and measure nothing")
    mode.add_argument("--render", action="store_true", help="write the tables from the stored results")
    mode.add_argument("--check", action="store_true", help="fail if a table differs from the stored results")
    mode.add_argument("--trial", type=Path, metavar="DIR", help="run with tiny sizes, and write to DIR, not to the repository")
    parser.add_argument("--at", type=Path, default="/var/tmp", metavar="DIR", help="a directory on the disk (default: %(default)s)")
    parser.add_argument("--only", type=names, action="extend", metavar="TABLES", help="these tables, separated by commas")
    parser.add_argument("--set", type=setting, action="append", default=[], metavar="TABLE.SIZE=N", help="such as engines.rounds=9")
    parser.add_argument("--limit", type=float, metavar="SECONDS", help="the time limit of each table (default: by its sizes)")
    use = "for mirrors: take the command from DIR, and do not build it"
    parser.add_argument("--use", type=finished_build, action="append", default=[], metavar="quorate=DIR", help=use)
    args = parser.parse_args()
    others = [name for name in args.only or SUBJECTS if SUBJECTS[name].group != mirrors.GROUP and name != "endpoint"]
    if "quorate" in dict(args.use) and others:
        parser.error("--use quorate=DIR needs --only with rows of mirrors, or endpoint")
    return args


def show_list(subjects: list[Subject]) -> None:
    for subject in subjects:
        sizes = " ".join(f"{name}={default}" for name, (default, _) in subject.sizes.items())
        needs = f"; needs {', '.join(subject.needs)}" if subject.needs else ""
        group = f"; a part of {subject.group}" if subject.group else ""
        print(f"{subject.name:<21}{subject.seconds:>4} s  {sizes}{group}{needs}")
    print(f"{'all':<21}{sum(subject.seconds for subject in subjects):>4} s")


def prepare(subjects: list[Subject], finished: dict[str, Path], is_run: bool) -> tuple[list[Subject], dict[str, Path]]:
    """Builds the benchmarks. Returns the subjects that can be measured, and the programs."""
    ready = []
    for subject in subjects:
        missing = build.missing(tuple(need for need in subject.needs if is_run or need != "root"))
        if missing:
            say(f"{subject.name}: needs {'; '.join(missing)}")
        else:
            ready.append(subject)
    programs = dict(finished)
    for package in dict.fromkeys(package for subject in ready for package in subject.packages if package not in finished):
        try:
            programs |= build.build(package)
        except Failed as error:
            say(str(error))
            ready = [subject for subject in ready if package not in subject.packages]
    return ready, programs


def time_limit(subject: Subject, sizes: Sizes) -> float:
    limit = max(SLACK * subject.seconds, LIMIT_MIN)
    return limit * math.prod(max(1, sizes[name] / default) for name, (default, _) in subject.sizes.items())


def flush(at: Path) -> None:
    """Lets the disk finish the work of the table before."""
    subprocess.run(["sync", "--file-system", at], timeout=120, check=True)


def changes(subject: Subject, args: argparse.Namespace) -> Sizes:
    return {size: value for name, size, value in args.set if subject.is_named(name) and size in subject.sizes}


def check_sizes(subject: Subject, sizes: Sizes) -> None:
    """Fails if results with these sizes are not fit for the page."""
    for size, least in subject.least.items():
        if sizes.get(size, least) < least:
            raise Failed(f"{subject.name}.{size} is {sizes[size]}, but the page needs at least {least}: use --trial DIR for less")


def check_stored(root: Path) -> None:
    if files := pages.outdated(root, SUBJECTS):
        raise Failed(f"{', '.join(files)}: not as the stored results say. Run benches/measure.py --render")
    for name, result in results.load(root).items():
        if "--trial" in result["command"]:
            raise Failed(f"{results.DIRECTORY}/{name}.json comes from a trial. Run benches/measure.py --only {name}")
        check_sizes(SUBJECTS[name], result["sizes"])


def measure(subject: Subject, args: argparse.Namespace, programs: dict[str, Path]) -> results.Result:
    changed = changes(subject, args)
    sizes = {name: tiny if args.trial else default for name, (default, tiny) in subject.sizes.items()} | changed
    flags = ["--trial DIR"] * bool(args.trial) + [f"--set {subject.name}.{size}={value}" for size, value in changed.items()]
    facts = machine.facts(args.at)
    flush(args.at)
    runner = Runner(LOGS / f"{subject.name}.log", args.limit or time_limit(subject, sizes))
    with disks.scratch(args.at) as at:
        measured = subject.measure(Job(runner, at, programs, sizes))
    command = " ".join(["benches/measure.py --only", subject.name, *flags])
    return results.Result(command=command, commit=build.commit(), machine=facts, sizes=sizes, results=measured)


def keep(root: Path, subject: Subject, result: results.Result) -> None:
    """Stores the result, if it has every figure of the table."""
    try:
        pages.markdown(subject.show(result["results"], result["sizes"]))
    except (LookupError, TypeError, ValueError, ArithmeticError) as error:
        results.store(LOGS / f"{subject.name}.json", result)
        raise Failed(f"a figure is missing ({error!r}). The results are in {LOGS / subject.name}.json") from error
    results.store(root / results.DIRECTORY / f"{subject.name}.json", result)


def write(root: Path) -> None:
    for path, text in pages.outdated(root, SUBJECTS).items():
        results.replace(root / path, text)


def check_disk(at: Path) -> None:
    if not at.is_dir() or not os.access(at, os.W_OK):
        raise Failed(f"{at} is not a writable directory: specify one with --at")
    if "," in str(at):
        raise Failed(f"the benchmarks take a comma in {at} for a list of directories: name another with --at")
    if machine.facts(at)["file_system"] in ("tmpfs", "ramfs"):
        raise Failed(f"{at} is in memory: specify a directory on a disk with --at")
    if shutil.disk_usage(at).free < FREE_GIB << 30:
        raise Failed(f"{at} has less than {FREE_GIB} GiB free: name another directory with --at")


def trial_root(directory: Path) -> Path:
    root = directory.resolve()
    if root == build.ROOT:
        raise Failed("--trial takes a directory other than the repository")
    for path in [pages.PAGE, pages.README]:
        results.replace(root / path, (build.ROOT / path).read_text(encoding="utf-8"))
    shutil.copytree(build.ROOT / results.DIRECTORY, root / results.DIRECTORY, dirs_exist_ok=True)
    return root


def measure_all(subjects: list[Subject], args: argparse.Namespace) -> list[str]:
    """Returns the tables that have no new results."""
    for subject in [] if args.trial else subjects:
        check_sizes(subject, changes(subject, args))
    args.at = args.at.resolve()
    check_disk(args.at)
    root = trial_root(args.trial) if args.trial else build.ROOT
    # A fault in the page shows before the time is spent.
    pages.render(root, SUBJECTS)
    ready, programs = prepare(subjects, dict(args.use), is_run=True)
    LOGS.mkdir(parents=True, exist_ok=True)
    left = [subject.name for subject in subjects]
    try:
        for subject in ready:
            say(f"{subject.name}: measuring, usually for {subject.seconds} s")
            begun = time.monotonic()
            try:
                keep(root, subject, measure(subject, args, programs))
                left.remove(subject.name)
                write(root)
                say(f"{subject.name}: done in {time.monotonic() - begun:.0f} s")
            except (Failed, OSError, LookupError, TypeError, ValueError, ArithmeticError, subprocess.SubprocessError) as error:
                say(f"{subject.name}: FAILED: {error if isinstance(error, Failed) else repr(error)}")
    except KeyboardInterrupt:
        say("interrupted")
        write(root)
    return left


def interrupt(*_: object) -> None:
    """Ends the run. Further signals do nothing, so that it can clean up."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: None)
    raise KeyboardInterrupt


def handle_signals() -> None:
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        # `nohup` stays in force.
        if signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, interrupt)


def main() -> None:
    args = arguments()
    subjects = [subject for name, subject in SUBJECTS.items() if not args.only or name in args.only]
    handle_signals()
    if args.list:
        show_list(subjects)
    elif args.render:
        write(build.ROOT)
    elif args.check:
        check_stored(build.ROOT)
    elif args.build:
        if prepare(subjects, dict(args.use), is_run=False)[0] != subjects:
            raise Failed("not all tables can be measured")
    elif left := measure_all(subjects, args):
        raise Failed(f"some tables keep their old figures. To measure them: benches/measure.py --only {','.join(left)}")


if __name__ == "__main__":
    try:
        main()
    except Failed as failure:
        sys.exit(str(failure))
    except KeyboardInterrupt:
        sys.exit("interrupted")
