"""Provokes each condition and message of the tables in `tests/advice`, follows its advice, and checks the end.

`tests/advice/README.md` explains the tables.
"""

import json
import os
import re
import subprocess
from pathlib import Path

import pytest
from cluster import PASSWORD, ClusterCase
from common import MYSQL, PATIENCE, QUORATE, free_port, run, until

TABLES = Path(__file__).resolve().parent.parent / "advice"
GROUPS = "backup", "cluster", "key", "--rescue"
# Each kind of volume has the key `k` and the file `file` at the end of these commands.
FILL = "own put db t k kept; own import db file --no-pack; own snapshot db s; own forget db s"
CREATE = "quorate create db --pg-size 64MiB"
ON_FORK = f"{CREATE}; quorate put db t k inherited; quorate fork db trial; {FILL}"
KINDS = {
    "plain": f"{CREATE}; {FILL}",
    "encrypted": f"env -u QUORATE_KEY_FILE quorate key new db.key; {CREATE}; {FILL}",
    "fork": ON_FORK,
    "parent": ON_FORK,
    "standby": f"{CREATE}; {FILL}; ship; mv db primary; q follow db --from $URL --once",
    "postgres": f"mv volume db; {FILL}",
    "mariadb": f"mv volume db; {FILL}",
    "mysql": f"mv volume db; {FILL}",
}


class Advice(ClusterCase):
    def begin(self, kind):
        below = "/forks/trial" if kind in ("fork", "parent") else ""
        self.variables = os.environ | {f"A{az}": f"db/az-{az}{below}" for az in range(3)}
        self.variables |= {name: str(free_port()) for name in ("PORT", "PORT2", "PORT3")}
        self.variables |= {"PATH": f"{QUORATE.parent}:{os.environ['PATH']}", "TABLES": str(TABLES), "KIND": kind}
        self.variables |= {"VOLUME": "db", "URL": f"file://{self.dir}/bucket", "PGPASSWORD": PASSWORD, "MYSQL_PWD": PASSWORD}
        self.variables |= {"FORK": "trial" if kind == "fork" else "", "OWN": "trial" if below else ""}
        if kind == "encrypted":
            self.variables["QUORATE_KEY_FILE"] = str(self.dir / "db.key")
        if kind == "mysql":
            self.variables["BINDIR"] = str(MYSQL)
        if kind in ("postgres", "mariadb", "mysql"):
            self.served_volume(kind)
        (self.dir / "file").write_bytes(self.random.randbytes(200_000))
        self.processes, self.advice, self.repeats = {}, "", False
        self.addCleanup(self.unmount)
        self.must(KINDS[kind])

    def unmount(self):
        for disk in filter(Path.is_mount, self.dir.iterdir()):
            run("umount", "--lazy", disk)

    def shell(self, command, **options):
        script = f'. "$TABLES/helpers.sh"; {command}'
        pipes = {"stdin": subprocess.DEVNULL, "stderr": subprocess.STDOUT}
        return subprocess.Popen(["bash", "-ec", script], cwd=self.dir, env=self.variables, **pipes, **options)

    def attempt(self, command):
        process = self.shell(command, stdout=subprocess.PIPE)
        self.output = process.communicate(timeout=PATIENCE)[0].decode(errors="replace")
        return process.returncode == 0

    def must(self, command):
        self.assertTrue(self.attempt(command), f"{command}\n{self.output[-2000:]}")

    def background(self, name, command):
        with open(self.dir / f"{name}.log", "w") as log:
            self.processes[name] = self.shell(f"EXEC=exec; {command}", stdout=log)
        self.variables[name] = str(self.processes[name].pid)
        self.addCleanup(self.end, self.processes[name])

    def expect(self, text):
        pattern = re.compile(".*".join(map(re.escape, re.split(r"\{\w*\}", text))))

        def comes():
            self.attempt(self.provoking)
            return pattern.search(self.output)

        if self.repeats and not pattern.search(self.output):
            until(comes, lambda: self.output[-2000:])
        self.assertTrue(pattern.search(self.output), self.output[-2000:])

    def advised(self, line):
        """The printed command that begins with the words before the bar, with the words after it."""
        start, _, more = (part.strip() for part in line.partition("|"))
        found = re.search(rf"(?:`quorate |: quorate |`(?=backup ))({re.escape(start)}\b[^`\n]*)", self.advice)
        self.assertTrue(found, self.advice)
        words = [f"${word}" if word.isupper() else word for word in found[1].replace("DIR", "VOLUME").split()]
        if not {"$VOLUME", "$NEW", self.variables["VOLUME"]} & set(words):
            words.insert(2 if words[0] in GROUPS else 1, "$VOLUME")
        return " ".join(["quorate" if "--fork" in words else "q", *words, more])

    def with_flag(self, line):
        self.assertIn(line.split()[0].partition("=")[0], self.advice)
        return f"{self.provoking} {line}"

    def step(self, sign, line):
        if sign not in "!:":
            self.repeats = sign == "~"
        match sign:
            case "$":
                self.must(line)
            case "*":
                until(lambda: self.attempt(line), lambda: self.output[-2000:])
            case "?" | "~":
                self.provoking = line
                self.attempt(line)
            case "!":
                self.expect(line)
                self.advice = self.output
                (self.dir / "advice").write_text(self.advice)
            case ":":
                self.expect(line)
            case ">":
                self.must(self.advised(line))
            case ">?":
                self.attempt(self.advised(line))
            case "+":
                self.must(self.with_flag(line))
            case "+&":
                self.background("server", self.with_flag(line))
            case "&":
                self.background(*line.split(" ", 1))
            case "-":
                self.end(self.processes.pop(line))
            case "=":
                name, _, value = line.partition(" ")
                self.must(f'printf %s "{value}"')
                self.variables[name] = self.output
            case _:
                self.fail(f"unknown sign {sign}")

    def is_well(self):
        self.attempt("q info $VOLUME --check --json 2>/dev/null")
        return not json.loads(self.output)["conditions"]

    def follow(self, kind, steps):
        self.begin(kind)
        for step in steps:
            print(step)
            self.step(*step.split(" ", 1))
        print("the end")
        until(self.is_well, lambda: self.output)
        for process in reversed(self.processes.values()):
            self.end(process)
        self.must('q verify $VOLUME; test "$(own get $VOLUME t k)" = kept; own export $VOLUME file - | cmp - file')


def add_tests():
    for table in sorted(TABLES.glob("*.rows")):
        for row in table.read_text().strip().split("\n\n"):
            head, *steps = row.splitlines()
            title, kinds = head.removeprefix("# ").split(" | ")
            for kind in kinds.split():

                def test(self, kind=kind, steps=steps):
                    self.follow(kind.rstrip("*"), steps)

                name = re.sub(r"\W+", "_", f"test {table.stem} {title} {kind.rstrip('*')}")
                assert not hasattr(Advice, name), name
                setattr(Advice, name, test if kind.endswith("*") else pytest.mark.long(test))


add_tests()
