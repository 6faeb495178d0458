"""Runs one sequence in the current directory. `main.py` starts it in new namespaces, so that it leaves no process or mount."""

import pickle
import sys
import traceback
from collections import Counter
from copy import deepcopy
from dataclasses import replace

import checks
import rules  # noqa: F401
from call import RULES, Call, Refused, Skip
from draw import Drawer
from model import Failure, Step, require
from world import World

# What may be left when each disk is back and repaired, and no process runs.
LASTING = {"no_primary", "volume_fenced", "standby_stopped", "backup_late", "backup_stopped", "backup_failing", "drill_failed", "verify_failed"}


def is_lasting(family, condition):
    """No repair brings back a bucket that has moved, as those of the stored volumes have."""
    lacks_bucket = condition["name"] == "check_incomplete" and "the bucket cannot be checked" in condition["cause"]
    lacks_freed_log = condition["name"] == "backup_gap" and family.has_adopted
    return lacks_bucket or lacks_freed_log or condition["name"] in LASTING


def take(world, step):
    """Runs a step and the checks. Returns "done", "refused" or "killed", or None if the step is left out."""
    before = deepcopy(world.families) if step.kill else None
    try:
        call = Call(world, step)
        RULES[step.rule].apply(call, *step.words)
        outcome = "killed" if call.was_killed else "done"
    except Skip:
        return None
    except Refused:
        outcome = "refused"
    world.has_killed |= call.was_killed
    world.replicate()
    is_undecided = outcome == "killed" and RULES[step.rule].after_kill == "atomic"
    if is_undecided and call.family.role == "primary":
        # The next writer decides on what was not acknowledged.
        keys = "".join(f" --key {key}" for key in [*call.family.keys, *before[step.family].keys])
        line = f"quorate compact {call.path}{keys}" + (f" --fork {step.fork}" if step.fork else "")
        world.shell.must(line)
        if step.rule == "settings":
            world.shell.must(line.replace("compact", "settings") + " cache=65MiB")
    try:
        changed = checks.all_reads_back(world)
    except Failure:
        if not is_undecided:
            raise
        world.families = before
        changed = checks.all_reads_back(world)
    if outcome == "killed" and step.rule == "fork":
        remove_unfinished_fork(call)
    checks.processes_work(world)
    for family in (world.families[name] for name in changed if name in world.volume_names()):
        forks = list(family.volumes)
        # After a fault the check of each fork must know of it.
        for fork in reversed(forks) if not RULES[step.rule].is_command else [step.fork if step.fork in forks else ""]:
            checks.conditions(world, family, fork)
    return outcome


def remove_unfinished_fork(call):
    """`move` advises this. So does a check without the key, which cannot tell it from a fork that has lost its files."""
    flags = "".join(f"--key {key}" for key in call.family.keys[:1]) + (f" --fork {call.fork}" if call.fork else "")
    name = call.step.words[0]
    if f"the fork {name} cannot be opened" in call.world.shell.run(f"quorate forks {call.path} {flags}").stderr:
        call.world.shell.must(f"quorate fork {call.path} {name} --remove --destroy {flags}")


def end_well(world):
    """Whatever has happened, the usual commands lead back to volumes that are healthy and can be written."""
    world.end(world.processes)
    for name in world.volume_names():
        take(world, Step("plug the disk in", name))
        family = world.families[name]
        if family.role != "primary":
            continue
        for fork in list(family.volumes):
            take(world, Step("put", name, fork, ("notes", "last", "end")))
            if any(condition["name"] == "server_down" for condition in checks.conditions(world, family, fork)):
                # A `serve` may have been killed, or may have failed to start.
                world.shell.must(f"quorate settings {family.argument} served=off" + (f" --fork {fork}" if fork else ""))
        if not all(is_lasting(family, condition) for condition in checks.conditions(world, family)):
            take(world, Step("repair", name))
            for fork in family.volumes:
                if any(condition["name"] == "disk_failing" for condition in checks.conditions(world, family, fork)):
                    flags = "".join(f" --key {key}" for key in family.keys[:1]) + (f" --fork {fork}" if fork else "")
                    world.shell.must(f"quorate forget {family.argument} --faults{flags}")
            found = checks.conditions(world, family)
            # The free space of a stopped database server can be measured only with the key.
            if any(condition["action"] == "check with the key, or start the server" for condition in found):
                found = checks.conditions(world, family, key=family.keys[0])
            left = [condition for condition in found if not is_lasting(family, condition)]
            require(not left, "a condition outlasts the repair", left)
        world.shell.must(f"quorate verify {family.argument}" + "".join(f" --key {key}" for key in family.keys[:1]), is_check=True)
    world.checked.clear()
    checks.all_reads_back(world)


def run(seed, length, has_kills, steps=None):
    """Takes these steps, or draws some."""
    world = World()
    result = {"steps": [], "counts": Counter(), "kind": None}
    try:
        for step in Drawer(seed, world, has_kills).steps() if steps is None else steps:
            result["steps"].append(step)
            lines = len(world.shell.script)
            outcome = take(world, replace(step, kill=0) if world.processes else step)
            if outcome:
                result["counts"][step.rule, outcome] += 1
            elif len(world.shell.script) == lines:
                result["steps"].pop()
            if result["counts"].total() == length:
                break
        end_well(world)
    except Failure as e:
        result |= {"kind": e.kind, "message": str(e)}
    except Exception as e:  # noqa: BLE001 - the result reports it
        result |= {"kind": type(e).__name__, "message": traceback.format_exc()}
    return result | {"script": [*world.shell.script, *filter(None, [world.shell.last_check])]}


if __name__ == "__main__":
    pickle.dump(run(**pickle.load(sys.stdin.buffer)), sys.stdout.buffer)
