"""The torture test of three sites with synchronous commit, and MinIO as their bucket."""

import argparse
import itertools
import math
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter, defaultdict
from pathlib import Path
from random import Random

import faults
import machines
from deployment import Deployment, Setup
from ledger import Breach
from postgres import Postgres
from programs import Programs

EPISODES = 12


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog=".ci/sites", description=__doc__)
    parser.add_argument("--seed", type=int, default=Random().randrange(10**9), help="of the first round; each round takes the next")
    length = parser.add_mutually_exclusive_group()
    length.add_argument("--minutes", type=float, default=5, help="begin episodes for so long (default: 5)")
    length.add_argument("--fail-overs", type=int, help="go on until a fault has replaced the primary so often")
    parser.add_argument("--lease", type=int, default=2, help="in seconds (default: 2)")
    parser.add_argument("--cluster", choices=["postgres"], help="test `quorate serve` instead of programs")
    choice = parser.add_mutually_exclusive_group()
    choice.add_argument("--faults", help=f"separated by commas: {', '.join(faults.ALL)}. The last must fail, and runs only if named")
    choice.add_argument("--measure", action="store_true", help=f"only {', '.join(faults.LOSSES)}, and no features")
    parser.add_argument("--pace", type=float, default=0.2, help="the seconds between two calls of a client (default: 0.2)")
    parser.add_argument("--on-disk", action="store_true", help="keep the volumes and the bucket on the disk, which is never filled")
    parser.add_argument("--keep", action="store_true", help="keep the logs of rounds that pass")
    arguments = parser.parse_args()
    unfit = {*(faults.OF_PROGRAMS if arguments.cluster else faults.OF_SERVERS), *(["full-disks", "fill-primary"] if arguments.on_disk else [])}
    usual = [name for name in (faults.LOSSES if arguments.measure else faults.USUAL) if name not in unfit]
    arguments.faults = arguments.faults.split(",") if arguments.faults else usual
    for name in arguments.faults:
        if name not in faults.ALL or name in unfit:
            parser.error(f"this run has no fault {name}: choose from {', '.join(usual)}")
    if arguments.fail_overs and not {*faults.LOSSES, "switch"}.intersection(arguments.faults):
        parser.error(f"--fail-overs needs one of the faults {', '.join(faults.LOSSES)} and switch")
    return arguments


class Run:
    def __init__(self, arguments: argparse.Namespace) -> None:
        self.arguments = arguments
        self.home = Path(tempfile.mkdtemp(prefix="quorate-sites-", dir=os.environ["QUORATE_TEST_DIR"]))
        self.home.chmod(0o755)
        self.begun = time.monotonic()
        # It is set by the first episode, because the start of a cluster could take all the time.
        self.deadline = math.inf
        self.counts: Counter[str] = Counter()
        self.episodes: Counter[str] = Counter()
        self.outages: dict[str, list[float]] = defaultdict(list)

    def goes_on(self) -> bool:
        if self.arguments.fail_overs:
            return bool(sum(map(len, self.outages.values())) < self.arguments.fail_overs)
        return time.monotonic() < self.deadline

    def play_round(self, seed: int) -> None:
        arguments = self.arguments
        random = Random(seed)
        possible = ["key", "fragments", "wrong-clocks", "two-processes", *(["sleep"] if arguments.cluster else ["tiers", "short-stall"])]
        features = [name for name in possible if random.random() < 0.5 and not arguments.measure]
        home = self.home / f"round-{seed}"
        home.mkdir()
        print(f"round {seed}: {', '.join(features) or 'no features'}; {home}/round.log")
        kind = Postgres if arguments.cluster else Programs
        sites = kind(home, Setup(arguments.lease, arguments.pace, not arguments.on_disk, features), random)
        has_passed = False
        try:
            sites.start()
            if "fragments" in features:
                sites.at_primary("cold", random.choice(["2+4", "3+3"]))
            self.play_episodes(sites, random)
            sites.finish()
            has_passed = True
        finally:
            sites.log.write("test", "== the round ends")
            sites.close(keep=not has_passed)
            self.counts["changes of the primary"] += sites.ledger.fail_overs
            self.counts["acknowledged commits"] += len(sites.ledger.commits)
            self.counts["reads"] += sites.ledger.reads
            self.counts["processes that ended by themselves"] += sites.restarts
        if not arguments.keep:
            shutil.rmtree(home)

    def play_episodes(self, sites: Deployment, random: Random) -> None:
        self.deadline = min(self.deadline, time.monotonic() + 60 * self.arguments.minutes)
        names = self.arguments.faults * math.ceil(EPISODES / len(self.arguments.faults))
        for number, name in enumerate(random.sample(names, EPISODES)):
            sites.wait(random.uniform(0.5, 1.5))
            episode = faults.Episode(sites, number, Random(random.random()))
            print(f"{time.monotonic() - self.begun:6.0f} s  {name}")
            episode.tell(f"{name}, with the primary {episode.primary.name} and the victim {episode.victim.name}")
            self.episodes[name] += 1
            faults.ALL[name](episode)
            if episode.outage is not None:
                self.outages[name].append(episode.outage)
            episode.tell("healed")
            sites.settle()
            if not self.goes_on():
                break

    def report(self) -> None:
        print(f"\n{'fault':18} episodes  fail-overs  to the next commit: median, longest")
        rows = [(name, count, self.outages[name]) for name, count in sorted(self.episodes.items())]
        everything = sorted(itertools.chain(*self.outages.values()))
        for name, count, outages in [*rows, ("all", self.episodes.total(), everything)]:
            times = f"  {statistics.median(outages):.1f} s, {max(outages):.1f} s" if outages else ""
            print(f"{name:18} {count:8} {len(outages):11}{times}")
        if self.arguments.measure:
            print("seconds:", *(f"{outage:.2f}" for outage in everything))
        print(", ".join(f"{count} {name}" for name, count in self.counts.items()))


def main() -> None:
    arguments = parse_arguments()
    machines.prepare()
    run = Run(arguments)
    seed = arguments.seed
    try:
        while run.goes_on():
            run.play_round(seed)
            seed += 1
    except (Breach, subprocess.TimeoutExpired) as breach:
        sys.exit(f"NOT OK: {breach}\nthe log and the volumes are in {run.home}, and --seed {seed} plays this round's plan again")
    finally:
        run.report()
    if not arguments.keep:
        run.home.rmdir()
    print("OK: no law was broken")


if __name__ == "__main__":
    main()
