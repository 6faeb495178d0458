"""Snapshots, rewinds and forks."""

import os
from copy import deepcopy
from datetime import UTC, datetime

from call import ANY_READ, POINT, rule, skip_if
from model import Volume, fork_name, is_within, require, require_equal

SECONDS = {"off": 0, "1h": 3600, "2d": 172800}
FORKS_MAX = 3


@rule("snapshot", "s1|s2", weight=4, after_kill="atomic")
def snapshot(call, name):
    call.writes()
    call.must_fail_if(name in call.volume.snapshots, "the name is taken")
    call.run(call.path, name)
    call.volume.snapshots[name] = deepcopy(call.state)


@rule("forget", "s1|s2|monday", {"--rewinds": "", "--site": "nowhere", "--faults": ""}, weight=2, after_kill="atomic")
def forget(call, name):
    if "--faults" in call.flags:
        skip_if(call.flags.keys() & {"--rewinds", "--site"})
        call.needs_no_key()
        call.needs_writer()
        call.run(call.path)
        return
    if "--site" in call.flags:
        call.must_fail_if(True, "there is no such site")
        call.run(call.path)
        return
    call.writes()
    call.destroys()
    if "--rewinds" in call.flags:
        call.volume.points.pop("UNDO", None)
        call.run(call.path)
        return
    call.must_fail_if(name not in call.volume.snapshots, "there is no such snapshot")
    call.run(call.path, name)
    del call.volume.snapshots[name]


@rule("snapshots", flags=ANY_READ, on="either", weight=0.5)
def snapshots(call):
    call.needs_key()
    require_equal({line["snapshot"] for line in call.run_json(call.path)}, set(call.volume.snapshots), "`snapshots` lists others")


@rule("window", "off|1h|2d", {"--bytes": "64MiB|20GiB"}, weight=3, after_kill="atomic")
def window(call, time):
    call.writes()
    call.destroys(SECONDS[time] < call.volume.window)
    call.may_fail_if(call.is_protected())
    call.run(call.path, time)
    call.volume.window = SECONDS[time]


@rule("note the time", is_command=False, weight=2)
def note_time(call):
    # A time means the last commit before it. So the state must be one that a commit has made on this volume.
    last = call.world.shell.script[-1].split()
    skip_if(last[:3] != ["quorate", "put", call.path] or last[5] not in call.state.tables.get(last[3], {}).values())
    variable = f"t{call.world.number()}"
    os.environ[variable] = datetime.now(UTC).strftime("%FT%T.%fZ")
    call.world.shell.script.append(f"{variable}=$(date -u +%FT%T.%6NZ)")
    call.volume.points["TIME"] = (f"${variable}", deepcopy(call.state))


@rule("history", flags=ANY_READ, on="either", weight=0.5)
def history(call):
    call.needs_key()
    call.run(call.path)


@rule("diff", f"{POINT} {POINT}", ANY_READ, weight=0.7)
def diff(call, first, second):
    call.needs_key()
    texts, states = zip(call.point(first), call.point(second))
    pages = call.run_json(call.path, *texts)[-1]["differ"]
    require(pages or states[0] == states[1], "`diff` finds no difference")


def may_fail_rehearsal(call, present, wanted):
    """The wanted state may lack the database, or an account of the running server."""
    is_running = any(writer.server for writer in call.writers)
    call.may_fail_if("--no-rehearsal" not in call.flags and (is_running or present.servers.keys() - wanted.servers.keys()))


@rule("backtrack", POINT, {"--to": POINT, "--dry-run": "", "--no-rehearsal": ""}, weight=5, after_kill="atomic")
def backtrack(call, point):
    call.flags["--to"], state = call.point(call.flags.get("--to", point))
    may_fail_rehearsal(call, call.state, state)
    if "--dry-run" in call.flags:
        call.needs_key()
        call.run(call.path)
        return
    call.writes()
    call.destroys()
    call.may_fail_if(any(writer.mount or writer.server for writer in call.writers))
    for line in call.run_json(call.path):
        call.volume.points["UNDO"] = (str(line["undo"]), call.state)
    call.volume.state = state


@rule("fork", "f|g", {"--at": POINT, "--remove": "", "--reset": "", "--no-backup": "", "--dry-run": "", "--no-rehearsal": ""},
      weight=12, after_kill="atomic")
def fork(call, last_name):
    name = fork_name(call.fork, last_name)
    volumes = call.family.volumes
    modes = call.flags.keys() & {"--remove", "--reset", "--no-backup"}
    skip_if(len(modes) > 1 or {"--remove", "--at"} <= call.flags.keys())
    if "--reset" not in modes:
        call.flags.pop("--dry-run", None)
        call.flags.pop("--no-rehearsal", None)
    state = call.reads()
    if not modes & {"--remove", "--reset"}:
        skip_if(len(volumes) > FORKS_MAX)
        call.writes()
        call.must_fail_if(name in volumes, "the name is taken")
        call.may_fail_if(call.family.weak_disk is not None or name in call.family.forks_elsewhere)
        call.run(call.path, last_name)
        volumes[name] = Volume(state, no_backup="--no-backup" in modes)
        return
    skip_if(name not in volumes)
    users = [process for process in call.world.running(family=call.step.family) if is_within(process.fork, name)]
    call.destroys(volume=volumes[name])
    if "--reset" in modes:
        may_fail_rehearsal(call, volumes[name].state, state)
    if "--dry-run" in call.flags:
        call.may_fail_if(users or len(call.family.below(name)) > 1 or name in call.family.forks_elsewhere)
        call.run(call.path, last_name)
        return
    call.must_fail_if(len(call.family.below(name)) > 1, "the fork has forks")
    call.must_fail_if(any(user.job == "writer" and not user.server for user in users), "the fork is in use")
    call.may_fail_if(users)
    if "--remove" in modes:
        # A standby that follows would fetch it again.
        skip_if(call.world.running("follow", family=call.step.family))
        call.needs_writer()
        call.destroys()
        call.run(call.path, last_name)
        del volumes[name]
        if call.family.role != "primary":
            call.family.forks_without_files.add(name)
        return
    call.writes()
    call.may_fail_if(call.is_protected() or call.family.weak_disk is not None)
    call.run(call.path, last_name)
    vars(volumes[name]).update(state=state, snapshots={}, points={})


@rule("forks", flags=ANY_READ, weight=0.5)
def forks(call):
    call.needs_key()
    found = {fork_name(call.fork, line["fork"]) for line in call.run_json(call.path) if line["device_bytes"]}
    require_equal(found, {name for name in call.family.volumes if name and name.rpartition("/")[0] == call.fork}, "`forks` lists others")
