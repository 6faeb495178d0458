"""Compares the disks with the model. A refusal leaves the model as it is, so the same checks show that it changed nothing."""

import json
import os
import sqlite3
from contextlib import closing, suppress
from copy import deepcopy
from pathlib import Path

from model import State, Volume, fork_name, is_within, require, require_equal
from shell import eventually
from world import checksum


def rows_of(database):
    if not database:
        return []
    with closing(sqlite3.connect(":memory:")) as connection:
        connection.deserialize(database)
        return [row for (row,) in connection.execute("SELECT x FROM t")]


def is_users_file(name):
    return "/" not in name and not name.startswith("serve-")


def content_of(path):
    return rows_of(Path(path).read_bytes()) if str(path).endswith(".db") else checksum(path)


def state_of(found):
    files = {name: rows_of(bytes.fromhex(file)) if name.endswith(".db") else file for name, file in found["files"].items()}
    return State(found["tables"], {name: file for name, file in files.items() if is_users_file(name)})


def flatten(found, name):
    yield name, found
    for fork, inner in found["forks"].items():
        yield from flatten(inner, fork_name(name, fork))


def read_back(world, family, arguments, kind, fork=""):
    """What a new process reads, for each volume of the family. The keys take turns."""
    key = f" --key {family.keys[len(world.shell.script) % len(family.keys)]}" if family.keys else ""
    for _ in range(3):
        ran = world.shell.run(f"read_back{key}{f' --fork {fork}' if fork else ''} {arguments}", is_check=True)
        # A reader that is no member holds no log, so a running writer may free its state.
        if not (world.processes and "another process freed the log" in ran.stderr):
            break
    require(ran.returncode == 0, kind, ran.stderr)
    return dict(flatten(json.loads(ran.stdout), fork))


def known_state(world, found):
    state = state_of(found)
    require(state in world.states, "a state that was never acknowledged", state)
    return deepcopy(world.states[world.states.index(state)])


def compare(world, family):
    found = read_back(world, family, family.argument if family.is_bucket else ",".join(family.disks), "data cannot be read")
    keys = sorted(world.key_files[key] for key in found[""]["keys"])
    if family.is_from_past:
        family.keys = keys
        forks = {name: Volume(known_state(world, facts["state"]), None) for name, facts in found.items() if name}
        family.volumes = {"": family.volumes[""], **forks}
        family.is_from_past = False
    unknown = family.forks_without_files - family.volumes.keys() if family.is_bucket else set()
    require_equal(sorted(found.keys() - unknown), sorted(family.volumes), "other forks")
    require_equal(keys, sorted(family.keys), "other keys")
    for name, volume in family.volumes.items():
        facts = found[name]
        where = "in a fork" if name else "in the volume"
        require_equal(state_of(facts["state"]), volume.state, f"other data {where}")
        if volume.snapshots is None:
            volume.snapshots = {name: known_state(world, state) for name, state in facts["snapshots"].items()}
        require_equal({name: state_of(state) for name, state in facts["snapshots"].items()}, volume.snapshots, f"other snapshots {where}")
        if family.is_bucket:
            continue
        for setting in ("window", "cold", "protection"):
            if getattr(volume, setting) is None:
                setattr(volume, setting, facts[setting])
            require_equal(facts[setting], getattr(volume, setting), f"another {setting} setting {where}")
        remember(world, volume, str(facts["lsn"]))
    return found


def remember(world, volume, lsn):
    if volume.state not in world.states:
        world.states.append(deepcopy(volume.state))
    last = volume.points.get("LSN")
    if last and last[1] != volume.state:
        volume.points["OLD_LSN"] = last
    volume.points["LSN"] = (lsn, deepcopy(volume.state))


def file_times(name, family):
    times = []
    for top in [name] if family.is_bucket else family.disks:
        for directory, _, files in os.walk(top, followlinks=True):
            for path in (f"{directory}/{file}" for file in files):
                # A running process can delete it.
                with suppress(FileNotFoundError):
                    times.append((path, os.lstat(path).st_ctime_ns))
    return times


def all_reads_back(world):
    """Reads each family whose files or model have changed, and returns their names."""
    changed = []
    for name in world.bucket_names() + world.volume_names():
        family = world.families[name]
        times = file_times(name, family)
        if world.checked.get(name) == (times, family):
            continue
        if world.running("backup", bucket=name) or world.running("follow", family=name):
            eventually(lambda family=family: compare(world, family))
        else:
            compare(world, family)
        world.checked[name] = (times, deepcopy(family))
        changed.append(name)
    return changed


def ok_is_true(world, family, fork):
    """A command has said that all six copies are complete. So the disk that was weakest must do without the others."""
    require(not family.is_disk_away, "OK with a disk away")
    disk = len(world.shell.script) % 3 if family.weak_disk is None else family.weak_disk
    for name in (name for name in family.volumes if is_within(name, fork) or is_within(fork, name)):
        for slot in (2 * disk, 2 * disk + 1):
            path = slot_path(family, name, slot)
            require(any(Path(path).glob("epoch-*")), "OK without a copy", path)
    # Fragments of the form 3+3 need two disks.
    needs_two = any("3+3" in line for line in world.shell.script)
    kept = {disk, (disk + 1) % 3} if needs_two else {disk}
    disks = ",".join(path if n in kept else f"missing-{n}" for n, path in enumerate(family.disks))

    def read():
        found = read_back(world, family, f"--rescue {disks}", "OK, but a disk lacks data", fork)
        expected = {name: volume.state for name, volume in family.below(fork).items()}
        require_equal({name: state_of(facts["state"]) for name, facts in found.items()}, expected, "OK, but a disk lacks data")

    # A running writer acknowledges a commit before the last two copies have it.
    eventually(read) if world.processes else read()
    if not fork:
        family.weak_disk = None
        family.is_partial = False


def slot_path(family, fork, slot):
    return "/".join([family.disks[slot // 2], *(f"forks/{name}" for name in fork.split("/") if name), f"slot-{slot}"])


def conditions(world, family, fork="", key=""):
    """Runs the check of monitoring systems, tests its OK, and returns the conditions."""
    line = f"quorate info {family.argument} --check --json" + (f" --fork {fork}" if fork else "") + (f" --key {key}" if key else "")
    ran = world.shell.run(line, is_check=True)
    require(ran.stdout, "the check prints nothing", ran.stderr)
    if ran.returncode == 0:
        world.shell.script.append(line)
        ok_is_true(world, family, fork)
        world.shell.script.pop()
    return json.loads(ran.stdout)["conditions"]


def sql(world, process, statement, is_check=False):
    engine, port = process.server
    if engine == "postgres":
        return world.shell.must(f'psql -qAt "host=127.0.0.1 port={port} user=postgres password=secret-word" -c "{statement}"', is_check)
    return world.shell.must(f'mariadb --no-defaults -N -h 127.0.0.1 -P {port} -u root -psecret-word mysql -e "{statement}"', is_check)


def state_behind(world, process):
    return process.state or world.families[process.family].volumes[process.fork].state


def processes_work(world):
    for process in world.processes:
        require(not process.has_ended(), f"a running {process.job} has ended", process.output("err")[-800:])
        # A writer stops serving once it learns that a standby has replaced its volume.
        if process.job == "writer" and world.families[process.family].role == "replaced":
            continue
        if process.mount:
            files = {path.name: content_of(path) for path in Path(process.mount).iterdir() if path.is_file() and is_users_file(path.name)}
            require_equal(files, state_behind(world, process).files, "other files in a mount")
        if process.server and (rows := state_behind(world, process).servers.get(process.server[0])):
            require_equal(sorted(sql(world, process, "SELECT x FROM t", is_check=True).split()), sorted(rows), "other rows in a server")
