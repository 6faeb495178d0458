"""Programs that exit without a close, and disks that another program has filled."""

import json

from call import Call, rule, skip_if
from model import require, require_equal

REPLACING = "overwrite|remove-keys|remove-range|drop-table|replace-file"
# Each run leaves 8 MiB of pages unused.
RUNS = 6
UNFREED_MAX = 32 << 20


def flags_of_healthy_primary(call: Call) -> str:
    """The flags that open the step's volume. The step is left out if a program could rightly fail to write it."""
    family = call.family
    skip_if(family.role != "primary" or family.weak_disk is not None or family.is_partial or call.world.processes)
    return (f" --fork {call.fork}" if call.fork else "") + key_flag(call)


def key_flag(call: Call) -> str:
    return f" --key {call.key}" if call.key else ""


@rule("short runs", f"{REPLACING} {REPLACING}", weight=0.5, is_command=False)
def short_runs(call: Call, first: str, second: str) -> None:
    volume = call.path + flags_of_healthy_primary(call)
    shell = call.world.shell
    call.world.has_killed = True
    for kind in [first, second] * (RUNS // 2):
        shell.must(f"quorate torture-node {volume} --short-run {kind}")
    unfreed = json.loads(shell.must(f"quorate info {volume} --json", is_check=True))["contents"]["debt"]["unfreed_bytes"]
    require(unfreed <= UNFREED_MAX, "short runs leave too many pages unfreed", unfreed)
    shell.must(f"quorate torture-node {volume} --short-run clean-up")


@rule("full disk", REPLACING, weight=0.5, is_command=False)
def full_disk(call: Call, kind: str) -> None:
    """A clone on a disk of its own loses keys and tables while that disk is full, and keeps all else."""
    flags = flags_of_healthy_primary(call)
    shell = call.world.shell
    disk = call.new_directory("full")
    clone = f"{disk}/clone --allow-volatile{key_flag(call)}"

    def on_full_disk(line: str) -> str:
        # The disk shrinks first, so that the filler takes little memory.
        shell.must(f"mount -o remount,size=$(($(df --output=used -k {disk} | tail -1) + 1024))k {disk}")
        shell.run(f"cat /dev/zero >>{disk}/filler")
        return shell.must(line)

    shell.must(f"mount -t tmpfs -o size=4G tmpfs {disk}")
    shell.must(f"quorate clone {call.path} {disk}/clone --allow-volatile{flags}")
    # After two runs the log is long enough for the third to set up the reserve for removals.
    for run in ["overwrite", "overwrite", kind]:
        shell.must(f"quorate torture-node {clone} --short-run {run}")
    on_full_disk(f"quorate torture-node {clone} --short-run empty")
    for table, entries in call.state.tables.items():
        left = dict(entries)
        for key in list(entries)[:2]:
            on_full_disk(f"quorate delete {clone} {table} {key} --destroy")
            del left[key]
        found = [json.loads(line) for line in shell.must(f"quorate scan {clone} {table} --json", is_check=True).splitlines()]
        require_equal({line["key"]: line["value"] for line in found}, left, "removals on a full disk leave other entries")
    on_full_disk(f"quorate drop {clone} documents --destroy")
    shell.must(f"umount --lazy {disk}")
