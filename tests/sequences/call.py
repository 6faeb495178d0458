"""The table of rules, and the calls with which a rule says what its command must do."""

import json
from copy import deepcopy
from dataclasses import dataclass
from pathlib import Path

from model import Family, require
from shell import eventually

RULES = {}
# The exit statuses of work that was done wholly or in part. The model checks the result of both.
DONE = (0, 3)
# Two snapshots, and the placeholders of `Volume.points`.
POINT = "s1|s2|LSN|OLD_LSN|TIME|UNDO"
TARGET = "a|b|c|d|a0,a1,a2|b0,b1,b2|c0,c1,c2"
BUCKET = "x|y"
FORM = "2+4|3+3|off"
# The values of a flag have bars between them. A flag without a value has none.
ANY_COMMAND = {"--json": "", "--audit": "audit.jsonl", "--pack": "", "--no-pack": "", "--stagger": "", "--no-stagger": "",
               "--eager-reclaim": "",
               "--threads": "", "--allow-volatile": "", "--destroy": ""}
ANY_READ = {"--rescue": "", "--branch": "BRANCH", "--visible": "", "--settled": ""}


@dataclass
class Rule:
    apply: object
    words: list
    flags: dict
    weight: float
    # volume, root (a volume that is no fork), bucket, either (a volume or a bucket), or nothing.
    on: str
    # What holds after a kill: "atomic" (all or nothing), or "repeat" (the same command finishes the work).
    after_kill: str | None
    is_command: bool
    # Whether it is worth drawing for this world, family and fork.
    suits: object


def rule(name, words="", flags=None, weight=1, on="volume", after_kill=None, is_command=True, suits=lambda *_: True):
    """Adds a function to the table. It gets a `Call`, and one of the alternatives of each word. NEW is a value not used before."""

    def add(function):
        RULES[name] = Rule(function, words.split(), flags or {}, weight, on, after_kill, is_command, suits)
        return function

    return add


class Skip(Exception):
    """The step names something that this sequence does not have."""


class Refused(Exception):
    """The command has failed, and the model allows that."""


def skip_if(holds):
    if holds:
        raise Skip


def url(bucket):
    return f"file://$PWD/{bucket}"


class Call:
    """One step. Its command must succeed, unless the rule says otherwise before `run`."""

    def __init__(self, world, step):
        self.world = world
        self.step = step
        self.flags = dict(step.flags)
        self.reason = None
        self.is_optional = False
        self.was_killed = False
        # The output of the last command, also if it has failed.
        self.printed = ""
        self.key = None
        self.fork = step.fork
        if RULES[step.rule].on == "nothing":
            return
        self.family = world.families.get(step.family)
        skip_if(not self.family or step.fork not in self.family.volumes)
        self.volume = self.family.volumes[step.fork]
        self.state = self.volume.state
        self.path = self.family.argument
        self.writers = world.running("writer", family=step.family, fork=step.fork)
        if step.key is None:
            self.key = world.key_file("wrong.key")
            self.may_fail_if(True)
        elif self.family.keys:
            self.key = self.family.keys[step.key % len(self.family.keys)]

    def must_fail_if(self, holds, reason):
        if holds:
            self.reason = reason

    def may_fail_if(self, holds):
        self.is_optional |= bool(holds)

    def needs_key(self):
        self.must_fail_if(self.step.key is None and self.family.keys, "the key is wrong")

    def needs_no_key(self):
        if self.step.key and self.step.key % 2:
            self.key = None

    def needs_writer(self):
        self.may_fail_if(self.family.role != "primary")

    def writes(self):
        self.needs_key()
        self.needs_writer()
        is_read_only = self.family.role in ("standby", "fenced") and not self.family.is_left_out(self.fork)
        self.must_fail_if(is_read_only, f"the volume is {self.family.role}")

    def commits(self):
        self.writes()
        self.may_fail_if(self.writers)

    def is_protected(self, volume=None):
        return (volume or self.volume).protection == "on" and "--destroy" not in self.flags

    def destroys(self, holds=True, volume=None):
        self.must_fail_if(holds and self.is_protected(volume), "deletion protection is on")

    def point(self, name):
        """The text and the state of a restore point."""
        if name.islower():
            self.must_fail_if(name not in self.volume.snapshots and not self.family.is_bucket, "there is no such snapshot")
            skip_if(name not in self.volume.snapshots and self.family.is_bucket)
            return name, deepcopy(self.volume.snapshots.get(name, self.state))
        skip_if(name not in self.volume.points)
        # The state may no longer be kept.
        self.may_fail_if(name != "UNDO" or self.family.is_bucket)
        return deepcopy(self.volume.points[name])

    def reads(self):
        """A copy of the state that the flags choose."""
        self.needs_key()
        if "--at" not in self.flags:
            return deepcopy(self.state)
        self.flags["--at"], state = self.point(self.flags["--at"])
        return state

    def branch(self):
        skip_if(self.family.is_bucket)
        fork = f" --fork {self.fork}" if self.fork else ""
        return f"$(quorate branches {self.path}{fork} | cut -d' ' -f1)"

    def target(self, argument):
        """The name and the model of a volume that the command is to make."""
        name = argument[0]
        if name in self.world.families:
            self.must_fail_if(True, "the target is a volume")
            return name, Family(self.world.families[name].argument)
        if "," in argument:
            self.world.shell.must(f"mkdir -p {argument.replace(',', ' ')}")
        return name, Family(argument, lineage=name)

    def new_directory(self, prefix):
        name = f"{prefix}{self.world.number()}"
        self.world.shell.must(f"mkdir {name}")
        return name

    def line(self, words):
        if self.flags.get("--branch") == "BRANCH":
            self.flags["--branch"] = self.branch()
        flags = self.flags | {flag: value for flag, value in [("--fork", self.fork), ("--key", self.key)] if value}
        return " ".join(["quorate", self.step.rule, *words, *(f"{flag} {value}".strip() for flag, value in flags.items())])

    def judge(self, has_succeeded, errors):
        if has_succeeded:
            require(not self.reason, f"`{self.step.rule}` succeeds although {self.reason}", errors)
            return
        require(self.reason or self.is_optional, f"`{self.step.rule}` fails", errors[-1000:])
        require(errors, f"`{self.step.rule}` fails without a message")
        self.world.shell.script[-1] += "  # fails"
        raise Refused(errors)

    def run(self, *words):
        """Returns the output. The rest of the rule is left out if the command fails."""
        skip_if(self.reason and not self.step.tries_refusal)
        if self.step.kill and not self.reason:
            ran = self.world.shell.run(f"timeout --foreground -s KILL {self.step.kill} {self.line(words)}")
            if ran.returncode not in (124, 137):
                self.printed = ran.stdout
                self.judge(ran.returncode in DONE, ran.stderr)
                return ran.stdout
            self.was_killed = True
            if RULES[self.step.rule].after_kill == "atomic":
                return ""
        ran = self.world.shell.run(self.line(words))
        self.printed = ran.stdout
        self.judge(ran.returncode in DONE, ran.stderr or ran.stdout)
        return ran.stdout

    def run_json(self, *words):
        self.flags["--json"] = ""
        return [json.loads(line) for line in self.run(*words).splitlines()]

    def start(self, job, *words, is_ready=lambda process: process.output("out"), **fields):
        """Starts a command that goes on beside later steps."""
        process = self.world.shell.start(self.line(words))
        eventually(lambda: require(process.has_ended() or is_ready(process), "a command does not start", process.output("err")[-500:]))
        require("panicked" not in process.output("err"), "a crash", process.output("err"))
        self.judge(not process.has_ended(), process.output("err"))
        vars(process).update({"job": job, "family": self.step.family, "fork": self.fork, "key": self.key} | fields)
        self.world.processes.append(process)
        return process

    def make_once(self, path, line):
        if not Path(path).exists():
            self.world.shell.must(line)
