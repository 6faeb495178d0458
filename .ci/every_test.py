#!/usr/bin/env python3
"""Fails if the sources have a test that neither `.ci/run` nor `.ci/long` runs.

A test drops out unnoticed if no module declares its file, if no build has its `cfg`, if a filter leaves it out, or if no runner
collects it. So this compares the test functions in the sources with the lists that the runners print.

The argument is the output of loom's tests.
"""

from __future__ import annotations

import re
import subprocess
import sys
from collections import Counter
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
RUST_TEST = re.compile(r"^\s*#\[(?:\w+::)?test\b.*\n(?:\s*(?:#\[|//).*\n)*\s*(?:pub\S* )?(?:async )?fn (\w+)", re.MULTILINE)
PYTHON_TEST = re.compile(r"^\s*(?:async )?def (test_\w+)", re.MULTILINE)
# Directories with a runner of their own: the script that starts it, and the words by which it does.
OWN_RUNNERS = {
    "benches/modeldisk/": (".ci/run", "step modeldisk"),
    "benches/peers/": (".ci/long", "cargo test --locked --manifest-path benches/peers/Cargo.toml"),
    "examples/gluesql/": (".ci/long", "for_parts api gluesql_example"),
    "examples/raft/": (".ci/long", "for_parts api raft_example"),
    "tests/measure/": (".ci/scripts", "discover --start-directory tests/measure"),
}


def output(*command: str) -> str:
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout


def tests_in(path: str, text: str) -> list[str]:
    return (RUST_TEST if path.endswith(".rs") else PYTHON_TEST).findall(text)


def missing(written: list[tuple[str, str]], listed: set[str]) -> list[str]:
    """The tests, each a file and a function, whose function is written more often than it is listed."""
    have = Counter(re.split("::| ", name)[-1] for name in listed)
    need = Counter(function for _, function in written)
    return [f"{path}: {function}" for path, function in written if have[function] < need[function]]


def has_own_runner(path: str) -> bool:
    return any(path.startswith(at) and words in (ROOT / script).read_text() for at, (script, words) in OWN_RUNNERS.items())


def written_tests() -> list[tuple[str, str]]:
    paths = output("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", "*.rs", "*.py").split("\0")
    sources = [path for path in paths if (ROOT / path).is_file() and not has_own_runner(path)]
    return [(path, function) for path in sources for function in tests_in(path, (ROOT / path).read_text())]


def listed_tests(loom: str) -> set[str]:
    rust = output(".ci/tests", "list").splitlines()
    python = [line for line in output(".ci/servers", "list").splitlines() if "::" in line]
    return {*rust, *python, *re.findall(r"^test (\S+) \.\.\. ", loom, re.MULTILINE)}


def main() -> None:
    written = written_tests()
    listed = listed_tests(Path(sys.argv[1]).read_text())
    if lost := missing(written, listed):
        sys.exit("\n".join(["neither .ci/run nor .ci/long runs these tests, or one of the same name:", *lost]))
    slow = re.findall(r"test\(=([^)]+)\)", (ROOT / ".ci/nextest.toml").read_text())
    if unknown := set(slow) - {name.split(" ")[-1] for name in listed}:
        sys.exit("\n".join([".ci/nextest.toml names tests that do not exist:", *sorted(unknown)]))
    if not any(name.endswith("::every_seeded_bug_fails_its_counterexample_test") for name in listed):
        sys.exit("the unit tests were built without the seeded bugs: see .ci/cfg/optimized")
    print(f"each of the {len(written)} test functions is among the {len(listed)} tests that the checks run")


if __name__ == "__main__":
    main()
