"""Encryption."""

from pathlib import Path

from call import rule
from model import require, require_equal


@rule("key new", "1.key|2.key|3.key", on="nothing", weight=0.2)
def key_new(call, name):
    call.must_fail_if(Path(name).exists(), "the file exists")
    call.world.key_files[call.run_json(name)[0]["id"]] = name


@rule("key set", "1.key|2.key|3.key|1.key,2.key|2.key,3.key", on="root", weight=3)
def key_set(call, names):
    world = call.world
    keys = [world.key_file(name) for name in names.split(",")]
    removed = sorted(set(call.family.keys) - set(keys))
    # A writer gets the new keys. The other processes would be locked out.
    processes = world.running(family=call.step.family)
    is_alone = len(processes) == 1 and processes[0].job == "writer" and not processes[0].server
    world.end(process for process in processes if process.key not in keys and process.job != "follow" and not is_alone)
    call.writes()
    for volume in call.family.volumes.values():
        call.destroys(removed, volume)
    # The first key waits for the backup, which may be behind. A copy of a volume has the original's record of it.
    call.may_fail_if(not call.family.keys and any(family.peer for family in world.families.values()))
    world.has_late_key |= not call.family.keys
    call.run(call.path, *keys)
    call.family.keys = keys
    for fork in call.family.volumes:
        line = f"quorate ls {call.path}" + (f" --fork {fork}" if fork else "") + "".join(f" --key {key}" for key in removed)
        require(world.shell.run(line, is_check=True).returncode != 0, "a volume opens without one of its keys")


@rule("key list", on="either", weight=0.5)
def key_list(call):
    found = sorted(call.world.key_files[key] for key in call.run_json(call.path)[0]["keys"])
    require_equal(found, sorted(call.family.keys), "`key list` lists other keys")


@rule("key export", on="either", weight=0.3)
def key_export(call):
    call.must_fail_if(not call.family.keys, "there is no key")
    call.run(call.path)


@rule("reseal", weight=2, after_kill="repeat", suits=lambda world, name, _: world.families[name].keys)
def reseal(call):
    call.needs_key()
    call.needs_writer()
    # A backup that does not run keeps old log.
    has_backup = call.family.peer or any(other.peer == call.step.family for other in call.world.families.values())
    call.may_fail_if(not call.family.keys or has_backup and not call.world.running("backup", family=call.step.family))
    call.run(call.path)
