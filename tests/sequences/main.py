"""Runs random sequences of all commands against a model, and prints each failure as a short shell script."""

import argparse
import doctest
import os
import pickle
import subprocess
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import commands
import shrink
from call import RULES

HERE = Path(__file__).resolve().parent
NAMESPACES = ["unshare", "--net", "--mount", "--ipc", "--pid", "--fork", "--kill-child", "--mount-proc"]
SEQUENCE_SECONDS_MAX = 1200


def run_sequence(**job):
    with tempfile.TemporaryDirectory(dir=os.environ.get("QUORATE_TEST_DIR", "/var/tmp")) as directory:
        # The accounts of the servers must reach it.
        os.chmod(directory, 0o755)
        command = [*NAMESPACES, "sh", "-c", 'ip link set lo up && "$@"; exit', "sh", sys.executable, HERE / "sequence.py"]
        ran = subprocess.run(command, cwd=directory, env=os.environ | {"TMPDIR": directory}, input=pickle.dumps(job),
                             stdout=subprocess.PIPE, timeout=SEQUENCE_SECONDS_MAX, check=True)
    return pickle.loads(ran.stdout)


def shortest(job, result, seconds):
    deadline = time.monotonic() + seconds
    failures = [result]

    def fails(steps):
        if time.monotonic() >= deadline or (again := run_sequence(**job, steps=steps))["kind"] != result["kind"]:
            return False
        failures.append(again)
        return True

    shrink.shrink(result["steps"], fails)
    return failures[-1]


def work(arguments, seeds, deadline, results):
    for seed in seeds:
        if time.monotonic() > deadline or sum(bool(result["kind"]) for result in results) >= arguments.failures:
            return
        job = {"seed": seed, "length": arguments.steps, "has_kills": arguments.kills}
        result = run_sequence(**job)
        results.append(result)
        if result["kind"]:
            result = shortest(job, result, arguments.shrink_seconds)
        if result["kind"] or arguments.verbose:
            message = (f"# {line}" for line in result.get("message", "passed").splitlines())
            print("\n".join([f"\n# seed {seed}", *result["script"], *message]), flush=True)


def report(results):
    counts = sum((result["counts"] for result in results), Counter())
    outcomes = ("done", "refused", "killed")
    print("\nsteps that were", "/".join(outcomes))
    print(", ".join(f"{name} {'/'.join(str(counts[name, outcome]) for outcome in outcomes)}" for name in sorted(RULES)))
    failed = sum(bool(result["kind"]) for result in results)
    print(f"{len(results)} sequences with {counts.total()} steps; {failed} failed")
    return int(failed > 0 or not results)


def main():
    parser = argparse.ArgumentParser(prog=".ci/sequences", description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--seed", type=int, default=int(os.environ.get("QUORATE_SEED", "1")), help="the first seed")
    parser.add_argument("--seeds", type=int, default=10**9, help="the most sequences")
    parser.add_argument("--minutes", type=float, default=1, help="begin sequences for so long")
    parser.add_argument("--steps", type=int, default=30, help="the length of a sequence")
    parser.add_argument("--workers", type=int, default=4, help="sequences that run at a time")
    parser.add_argument("--kills", action="store_true", help="also kill commands at random moments, which a seed does not repeat")
    parser.add_argument("--failures", type=int, default=1, help="stop after so many failures")
    parser.add_argument("--shrink-seconds", type=float, default=180, help="the time for shrinking each failure")
    parser.add_argument("--verbose", action="store_true", help="also print the sequences that pass")
    arguments = parser.parse_args()
    if mismatches := list(commands.mismatches()):
        sys.exit("\n".join([*mismatches, "see tests/sequences/rules"]))
    if doctest.testmod(shrink).failed:
        sys.exit("shrinking does not work")
    seeds = iter(range(arguments.seed, arguments.seed + arguments.seeds))
    deadline = time.monotonic() + 60 * arguments.minutes
    results = []
    with ThreadPoolExecutor(arguments.workers) as pool:
        for worker in [pool.submit(work, arguments, seeds, deadline, results) for _ in range(arguments.workers)]:
            worker.result()
    return report(results)


if __name__ == "__main__":
    sys.exit(main())
