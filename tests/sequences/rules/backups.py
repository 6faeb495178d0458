"""Backups, restores and standbys."""

import json
import re
from pathlib import Path

from call import BUCKET, FORM, POINT, TARGET, Refused, rule, skip_if, url
from model import Family, Volume, require_equal


def has_backup(world, name, _):
    return world.families[name].peer


def is_owner(call, bucket):
    return bucket in call.world.families and call.world.families[bucket].peer == call.step.family


def take_over(call, name):
    """Makes the step's volume the one that ships to this bucket."""
    world = call.world
    bucket = world.families.setdefault(name, Family(url(name)))
    if bucket.peer not in (None, call.step.family):
        former = world.families[bucket.peer]
        former.role = "replaced" if former.role == "primary" else former.role
        world.end(world.running("backup", bucket=name))
    bucket.peer = call.step.family
    call.family.peer = name
    return bucket


def left_out(family):
    return sorted(name for name in family.volumes if family.is_left_out(name))


@rule("backup run", f"x|{BUCKET}", on="root", weight=7,
      flags={"--once": "", "--rpo": "1s", "--late": "tell|hold", "--keep": "1d|30d", "--hold": "1GiB", "--drill": "1d", "--plain": "",
             "--adopt": "", "--anew": ""})
def backup_run(call, name):
    world = call.world
    skip_if(world.running("backup", family=call.step.family))
    is_foreign = name in world.families and not is_owner(call, name)
    is_forced = call.flags.keys() & {"--adopt", "--anew"}
    call.needs_key()
    call.needs_writer()
    call.destroys(is_forced)
    call.may_fail_if(is_foreign or len(is_forced) == 2 or "--keep" in call.flags and call.is_protected())
    call.may_fail_if(world.has_late_key and call.family.keys and "--plain" not in call.flags)
    # A volume that has left a bucket is known there only by its directories, and those may have been replaced since.
    call.may_fail_if(name in world.families and call.family.peer != name and "--adopt" not in call.flags)
    if is_foreign and not is_forced:
        call.must_fail_if(world.families[name].lineage != call.family.lineage, "the bucket is another volume's")
    if "--rpo" not in call.flags or call.is_optional or call.reason:
        call.flags["--once"] = ""
    if is_foreign:
        world.end(world.running("follow", bucket=name))
    call.family.has_adopted |= "--adopt" in call.flags
    if "--once" in call.flags:
        call.flags.pop("--late", None)
        call.run(call.path, url(name))
    else:
        earlier_times = note_times(call)
        call.start("backup", call.path, url(name), bucket=name, is_ready=lambda _: is_shipping(call, name, earlier_times))
    followed = call.family.peer
    take_over(call, name).copy_from(call.family)
    # A standby with a backup of its own still follows its primary's bucket.
    if call.family.role == "standby":
        call.family.peer = followed


def note_times(call):
    """The versions of the note in the metadata record."""
    files = (path for disk in call.family.disks for path in Path(disk).glob("slot-?/metadata*"))
    return {version for path in files for version in re.findall(rb"(.{8})\x06\0\0\0backup", path.read_bytes(), re.DOTALL)}


def is_shipping(call, name, earlier_times):
    """Each run leaves a note in the volume."""
    backup = json.loads(call.world.shell.must(f"quorate info {call.path} --json", is_check=True))["backup"]
    return note_times(call) - earlier_times and backup and backup["bucket"].endswith(f"/{name}") and not backup["bytes_left"]


@rule("backup status", on="either", suits=has_backup)
@rule("backup verify", flags={"--quick": ""}, on="either", suits=has_backup)
@rule("backup drill", on="either", suits=has_backup)
def backup_check(call):
    if call.step.rule != "backup drill":
        call.needs_no_key()
    call.may_fail_if("--audit" in call.flags or call.fork)
    if not call.family.is_bucket:
        bucket = call.family.peer
        call.may_fail_if(not is_owner(call, bucket) or call.family.role != "primary" or call.world.families[bucket].keys != call.family.keys)
        stored = call.world.families[bucket].volumes if bucket in call.world.families else {}
        call.may_fail_if(any(name not in stored and not call.family.is_left_out(name) for name in call.family.volumes))
    call.run(call.path)


@rule("backup stop", flags={"--force": ""}, on="root", suits=has_backup)
def backup_stop(call):
    backups = call.world.running("backup", family=call.step.family)
    call.needs_no_key()
    call.needs_writer()
    call.destroys()
    call.may_fail_if(backups or not call.family.peer)
    call.may_fail_if(call.world.has_moved_bucket and "--force" not in call.flags)
    call.run(call.path)
    call.world.end(backups)
    if call.family.role == "primary":
        call.family.peer = None


@rule("backup serve", on="bucket", weight=0.2)
def backup_serve(call):
    """A stand-in for ssh runs it on this machine."""
    call.make_once("ssh", """printf '#!/bin/sh\\neval "exec $4"' >ssh && chmod +x ssh""")
    call.world.shell.must(f"QUORATE_SSH=./ssh quorate backup verify ssh://localhost$PWD/{call.step.family}")


@rule("restore", TARGET, {"--at": POINT, "--wait": "", "--start-early": "", "--cold": FORM, "--rescue": ""}, on="bucket", weight=5)
def restore(call, target):
    state = call.reads()
    name, family = call.target(target)
    if "--start-early" in call.flags:
        call.flags.pop("--wait", None)
    # A fork's backup may begin later than the state.
    call.may_fail_if("--at" in call.flags and "--rescue" not in call.flags and len(call.family.volumes) > 1)
    call.run(call.path, family.argument)
    family.copy_from(call.family)
    if call.key and ("--at" in call.flags or not family.keys):
        family.keys = [call.key]
    if "--at" in call.flags:
        family.volumes = {"": Volume(state)}
        family.is_from_past = True
    for volume in family.volumes.values():
        vars(volume).update(snapshots=None, window=None, points={}, cold=call.flags.get("--cold"), protection="off")
    vars(family).update(lineage=name, is_partial="--start-early" in call.flags)
    call.world.families[name] = family


@rule("follow", TARGET, {"--from": "", "--once": "", "--poll": "200ms", "--poll-max": "1s", "--cold": FORM}, on="bucket", weight=7)
def follow(call, target):
    world = call.world
    bucket = call.family
    name = target[0]
    skip_if(world.running("follow", family=name))
    family = world.families.get(name) or call.target(target)[1]
    if name in world.families:
        call.must_fail_if(family.role == "primary" and family.volumes[""].state != call.state, "the volume has commits of its own")
        has_other_commits = any(name not in bucket.volumes or volume.state != bucket.volumes[name].state
                                for name, volume in family.volumes.items())
        call.may_fail_if("--destroy" not in call.flags and (has_other_commits or bucket.has_adopted or bucket.promotions))
        call.may_fail_if(family.role not in ("standby", "fenced") or world.running(family=name) or left_out(family))
        call.may_fail_if((family.peer, family.lineage) != (call.step.family, bucket.lineage) or family.is_disk_away)
        # A standby needs all disks for a new fork, and reports that after it has taken the volume's own log.
        skip_if(family.is_disk_away and len(bucket.volumes) > 1)
    call.key = None
    call.flags["--from"] = call.path
    if "--poll" not in call.flags or call.is_optional or call.reason:
        call.flags["--once"] = ""
    if "--once" in call.flags:
        try:
            call.run(family.argument)
        finally:
            # A standby that has begun has its new form, also if a poll fails afterwards.
            if "--cold" in call.flags and "following" in call.printed:
                family.volumes[""].cold = call.flags["--cold"]
    else:
        call.start("follow", family.argument, family=name, bucket=call.step.family)
    family.copy_from(bucket)
    vars(family).update(role="standby", peer=call.step.family, promotions=bucket.promotions)
    world.families[name] = family


@rule("switch", f"own|own|own|{BUCKET}", {"--plain": "", "--to": "nowhere"}, on="root", weight=2, suits=has_backup)
def switch(call, word):
    world = call.world
    name = call.family.peer if word == "own" else word
    skip_if(not name)
    call.needs_key()
    call.needs_writer()
    call.must_fail_if("--to" in call.flags, "there is no such site")
    call.may_fail_if(not is_owner(call, name))
    call.may_fail_if(world.has_late_key and call.family.keys and "--plain" not in call.flags)
    answer = call.run_json(call.path, *([] if word == "own" else [url(name)]))[-1]
    require_equal(sorted(answer["forks_left_out"]), left_out(call.family), "`switch` names other forks")
    call.family.role = "fenced"
    world.end(world.running(family=call.step.family))
    call.volume.points["END"] = (str(answer["switched"]), call.state)
    take_over(call, name).copy_from(call.family)


def promote_with_former_key(call, bucket):
    """A standby that lacks a change of keys catches up, and then refuses the former key."""
    has_other_cause = call.reason or call.is_optional or call.flags.keys() & {"--force", "--end"}
    skip_if(has_other_cause or call.world.running("follow", family=call.step.family))
    call.must_fail_if(True, "the primary has replaced the key")
    try:
        call.run(call.path)
    except Refused:
        call.family.copy_from(bucket)
        raise


@rule("promote", flags={"--force": "", "--end": "END|99999999999"}, on="root", weight=12,
      suits=lambda world, name, _: world.families[name].role == "standby" or len(world.running("writer", family=name)) > 1)
def promote(call):
    world = call.world
    if call.family.role != "standby":
        call.needs_no_key()
        skip_if("--end" in call.flags or any(writer.mount or writer.server for writer in call.writers))
        call.may_fail_if(len(call.writers) < 2)
        call.run(call.path)
        return
    call.needs_key()
    bucket = world.families[call.family.peer]
    skip_if({"--force", "--end"} <= call.flags.keys())
    if call.flags.get("--end") == "END":
        skip_if("END" not in bucket.volumes[""].points)
        call.flags["--end"] = bucket.volumes[""].points["END"][0]
    call.must_fail_if(call.flags.get("--end") == "99999999999", "the bucket lacks that state")
    # A standby that another one has overtaken stops following, catches up, and then refuses.
    is_overtaken = bucket.promotions > (0 if "--end" in call.flags else call.family.promotions)
    skip_if(is_overtaken and "--force" not in call.flags)
    call.may_fail_if(bucket.lineage != call.family.lineage)
    primary_has_left = bucket.peer in world.families and world.families[bucket.peer].peer != call.family.peer
    call.may_fail_if(primary_has_left and "--force" not in call.flags)
    if bucket.keys and bucket.keys != call.family.keys and call.key not in bucket.keys:
        promote_with_former_key(call, bucket)
    call.run(call.path)
    world.end(world.running("follow", family=call.step.family))
    call.family.role = "primary"
    if "--force" not in call.flags:
        bucket.promotions += 1
        call.family.copy_from(take_over(call, call.family.peer))
