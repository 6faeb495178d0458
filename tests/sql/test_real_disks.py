"""`benches/compare.py --devices`, on loop devices of the test."""

import sys
from contextlib import ExitStack

import pytest
from common import PATIENCE, QUORATE, TEST_DIR, run
from measuring import build, disks
from measuring.comparison import devices, file_systems, real_disks
from measuring.process import Failed, Runner


@pytest.fixture
def runner():
    with disks.scratch(TEST_DIR) as at:
        yield Runner(at / "log", PATIENCE)


@pytest.fixture
def blank(runner):
    images = [runner.log.with_name(f"{number}.img") for number in range(3)]
    run("truncate", "--size=1G", *images)
    with ExitStack() as stack:
        yield [stack.enter_context(devices.loop(runner, image)) for image in images]


def test_disks_that_may_hold_data_are_refused(runner, blank):
    def refused(reason, names=blank, mib=100, may_erase=True):
        with pytest.raises(Failed, match=reason):
            real_disks.storage(runner, names, mib, may_erase)

    alias = runner.log.with_name("alias")
    alias.symlink_to(blank[0])
    before = devices.counts(blank).written_bytes
    refused("Add --erase-devices", may_erase=False)
    refused("three different", [*blank[:2], alias])
    refused("not a block device", [*blank[:2], runner.log])
    refused("less than", mib=1024)
    assert devices.counts(blank).written_bytes == before
    with real_disks.partition(runner, blank[2], 100) as partition:
        refused("has partitions")
        refused("not a whole disk", [*blank[:2], partition])
    with file_systems.ext4(runner, runner.log.parent, blank[2]):
        refused("is mounted")
    run("mkswap", blank[1])
    refused(r"signature \(swap\)")


@pytest.mark.long
def test_a_comparison_leaves_the_disks_fit_for_the_next_one(runner, blank):
    options = ["--trial", f"--at={TEST_DIR}", f"--sides=quorate={QUORATE.parent},raid1c3,ext4", f"--devices={','.join(blank)}"]
    printed = run(sys.executable, build.ROOT / "benches/compare.py", "sqlite1,pgbench1", "--set=mib=340", *options, "--erase-devices")
    assert printed.count("to raid1c3") == 2, printed
    assert [real_disks.objection(runner, disk, 1) for disk in blank] == [None] * 3
