"""Checks and upkeep, and the faults that give them work. Only one disk of a family is weak at a time."""

import os
from pathlib import Path

from call import ANY_READ, BUCKET, FORM, Refused, rule, skip_if, url
from checks import ok_is_true, slot_path
from model import require_equal

FAULT = {"is_command": False}


def weaken(call, disk):
    skip_if(call.family.is_disk_away or call.family.weak_disk not in (None, disk))
    call.family.weak_disk = disk
    return os.path.relpath(os.path.realpath(call.family.disks[disk]))


@rule("new disk", "0|1|2", on="root", weight=2, **FAULT)
def new_disk(call, disk):
    path = weaken(call, int(disk))
    call.world.shell.must(f"mv {path} lost{call.world.number()} && mkdir -p {path}")


@rule("lose a slot", "0|1|2|3|4|5", weight=2, **FAULT)
def lose_slot(call, slot):
    path = slot_path(call.family, call.fork, int(slot))
    skip_if(not os.path.exists(path))
    weaken(call, int(slot) // 2)
    call.world.shell.must(f"mv {path} lost{call.world.number()}")


@rule("unplug a disk", "0|1|2", on="root", weight=1.5, **FAULT)
def unplug(call, disk):
    weaken(call, int(disk))
    call.world.shell.must(f"mv {call.family.disks[int(disk)]} {call.step.family}.away")
    call.family.is_disk_away = True


@rule("plug the disk in", on="root", weight=20, suits=lambda world, name, _: world.families[name].is_disk_away, **FAULT)
def plug_in(call):
    skip_if(not call.family.is_disk_away)
    call.world.shell.must(f"mv -T {call.step.family}.away {call.family.disks[call.family.weak_disk]}")
    call.family.is_disk_away = False


def upkeep(call):
    call.needs_no_key()
    call.needs_writer()
    call.may_fail_if(call.family.is_disk_away)


def needs_list_of_forks(call):
    """Without the key, a check fails until this release has written a list of the forks."""
    has_list = any(any(Path(disk).glob("has-fork-*")) for disk in call.family.disks)
    files = (path for disk in call.family.disks for path in Path(disk).glob("slot-?/metadata*"))
    has_list = has_list or any(b"\x05\0\0\0forks" in path.read_bytes() for path in files)
    call.may_fail_if(call.key is None and call.family.is_encrypted_by_earlier_release and not has_list)


def limit_wait(call):
    if call.family.is_disk_away:
        call.flags["--timeout"] = "1"


@rule("info", flags=ANY_READ | {"--check": "", "--verbose": ""})
def info(call):
    if "--check" in call.flags:
        call.flags.pop("--verbose", None)
    call.needs_no_key()
    call.may_fail_if("--check" in call.flags)
    call.run(call.path)
    if "--check" in call.flags and "--branch" not in call.flags:
        ok_is_true(call.world, call.family, call.fork)


@rule("log", flags=ANY_READ | {"--from": "4096|40000"}, weight=0.3)
@rule("top", flags={"--count": "1"}, weight=0.3)
def show(call):
    call.needs_no_key()
    call.may_fail_if("--from" in call.flags)
    call.run(call.path)


@rule("verify", flags=ANY_READ, weight=3)
def verify(call):
    call.needs_no_key()
    needs_list_of_forks(call)
    call.may_fail_if(call.family.weak_disk is not None or call.family.is_partial or call.world.has_killed)
    call.run(call.path)
    if "--branch" not in call.flags:
        ok_is_true(call.world, call.family, call.fork)


@rule("scrub", weight=1.5, after_kill="repeat")
def scrub(call):
    skip_if(call.family.is_disk_away and call.world.processes)
    upkeep(call)
    needs_list_of_forks(call)
    call.run(call.path)
    ok_is_true(call.world, call.family, call.fork)


@rule("repair", flags={"--upstream": BUCKET, "--wait": "", "--timeout": "600"}, weight=3, after_kill="repeat")
def repair(call):
    upkeep(call)
    needs_list_of_forks(call)
    limit_wait(call)
    if "--upstream" in call.flags:
        call.flags["--upstream"] = url(call.flags["--upstream"])
    call.may_fail_if("--upstream" in call.flags or call.world.running("writer") and "--wait" not in call.flags)
    call.run(call.path)
    ok_is_true(call.world, call.family, call.fork)


@rule("replace", "0|1|2|3|4|5", {"--wait": "", "--timeout": "600"}, weight=2)
def replace(call, slot):
    call.may_fail_if(call.family.weak_disk is not None)
    weaken(call, int(slot) // 2)
    upkeep(call)
    if "--timeout" in call.flags:
        call.flags["--wait"] = ""
    call.run(call.path, slot, f"slot{call.world.number()}")


@rule("move", on="root", weight=1.5, after_kill="repeat", suits=lambda world, name, _: "," not in world.families[name].argument)
def move(call):
    upkeep(call)
    call.may_fail_if("," in call.path or call.family.weak_disk is not None)
    disks = ",".join(call.new_directory("disk") for _ in range(3))
    call.run(call.path, disks)
    call.family.argument = disks
    ok_is_true(call.world, call.family, "")


@rule("compact", flags={"--timeout": "600"}, weight=4, after_kill="repeat")
def compact(call):
    call.needs_key()
    call.needs_writer()
    call.run(call.path)


@rule("cold", FORM, {"--timeout": "600"}, weight=3, after_kill="repeat")
def cold(call, form):
    upkeep(call)
    limit_wait(call)
    # A fork gets onto a new disk only after its parent.
    lacks_disk = call.family.is_disk_away or call.fork and call.family.weak_disk is not None
    call.may_fail_if(lacks_disk)
    volumes = call.family.below(call.fork).values()
    try:
        call.run(call.path, form)
    except Refused:
        # Without a disk it is not refused, but unfinished.
        for volume in volumes if lacks_disk else []:
            volume.cold = None
        raise
    for volume in volumes:
        volume.cold = form


@rule("branches", weight=0.3)
def branches(call):
    call.needs_no_key()
    require_equal(len(call.run_json(call.path)), 1, "the history has diverged")


@rule("choose", weight=0.5)
def choose(call):
    call.destroys()
    call.may_fail_if(True)
    call.run(call.path, call.branch())
