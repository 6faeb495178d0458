"""New volumes, those of earlier releases, and settings."""

import json
import zlib
from copy import deepcopy

from call import ANY_READ, FORM, POINT, TARGET, rule, skip_if, url
from model import Family, State, Volume

from .history import SECONDS

NUMBERS = zlib.crc32("".join(f"{n}\n" for n in range(1, 2001)).encode())


@rule("create", f"{TARGET} plain|plain|1.key|1.key,2.key", on="nothing", weight=0.3,
      flags={"--template": "production|dev", "--small-blocks": "",
             "--page-size": "4KiB|64KiB", "--pg-size": "64MiB", "--window": "1h|2d",
             "--window-bytes": "1GiB", "--cold": FORM})
def create(call, target, keys):
    name, family = call.target(target)
    family.keys = [] if keys == "plain" else [call.world.key_file(key) for key in keys.split(",")]
    if "--window-bytes" in call.flags:
        call.flags.setdefault("--window", "1h")
    # That template wants three devices.
    call.may_fail_if(call.flags.get("--template") == "production")
    call.run(family.argument, *(f"--key {key}" for key in family.keys))
    family.volumes[""] = Volume(window=SECONDS.get(call.flags.get("--window")), cold=call.flags.get("--cold"), protection=None)
    call.world.families[name] = family


@rule("clone", TARGET, ANY_READ | {"--at": POINT}, weight=2)
def clone(call, target):
    state = call.reads()
    name, family = call.target(target)
    call.run(call.path, family.argument)
    family.volumes[""].state = state
    family.keys = [call.key] if call.key else []
    call.world.families[name] = family


@rule("settings", "protection=on|protection=off|protection=|cache=64MiB|standby-tier=never good|good|good|bad", {"--force": ""},
      weight=2, after_kill="atomic")
def settings(call, change, second_change):
    protection = "on" if change.endswith("=on") else "off" if change.startswith("protection") else call.volume.protection
    call.needs_no_key()
    call.destroys(protection == "off")
    call.must_fail_if(second_change == "bad", "a value is wrong")
    call.must_fail_if("--force" in call.flags, "--force is for backup-sync=off")
    call.run(call.path, change, *(["port=none"] if second_change == "bad" else []))
    call.volume.protection = protection


def extract(call, archive, then):
    skip_if(call.world.families)
    call.world.shell.must(f"tar --no-same-owner -xzf $VECTORS/{archive} && {then}")
    family = call.world.families["a"] = Family("a", lineage="a")
    return family


@rule("release 0.1.0", on="nothing", is_command=False, weight=0)
def first_release(call):
    family = extract(call, "volumes/0.1.0/files.tar.gz", "mv a a0 && mv b a1 && mv c a2")
    family.argument = "a0,a1,a2"
    family.volumes[""].state.files = {"numbers": 386696171, "small": 3922811131}


@rule("later release", "0.2.0|0.3.0|0.4.0|0.5.0 plain|encrypted closed|killed", on="nothing", is_command=False, weight=0)
def later_release(call, release, kind, end):
    """tests/vectors/commands/write.sh tells what these hold."""
    world = call.world
    family = extract(call, f"commands/{release}/{kind}.tar.gz", f"mv {end} a && mv bucket x")
    world.has_moved_bucket = True
    monday = State({"notes": {"key": "first"}}, {"numbers": NUMBERS})
    family.volumes[""] = Volume(State({"notes": {"key": "third"}}, {"numbers": NUMBERS, "app.db": ["closed"]}), {"monday": monday})
    if kind == "encrypted":
        family.keys = ["key"]
        family.is_encrypted_by_earlier_release = release != "0.5.0"
        world.key_files[json.loads(world.shell.must("quorate key list a --key key --json", is_check=True))["keys"][0]] = "key"
    world.families["x"] = Family(url("x"), peer="a")
    world.families["x"].copy_from(family)
    world.states += [monday, deepcopy(family.volumes[""].state)]
    family.volumes[""].state.files["app.db"] = [end]


@rule("fork of release 0.3.0", on="nothing", is_command=False, weight=0)
def stored_fork(call):
    family = extract(call, "fork.tar.gz", "mv db a")
    kept = zlib.crc32(b"p" * 20_000)
    family.volumes[""].state.files = {"changed": kept, "removed": kept}
    family.volumes["trial"] = Volume(State(files={"kept": kept, "changed": zlib.crc32(b"fork")}))
