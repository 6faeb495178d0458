"""Limits on what a transaction costs the disks, counted as in `benches/compare.py`. No limit depends on speed."""

from contextlib import ExitStack, contextmanager
from dataclasses import replace

from common import PATIENCE, QUORATE, TEST_DIR
from measuring import disks
from measuring.comparison import devices, slices
from measuring.comparison.side import Side
from measuring.comparison.storage import Disks, Storage
from measuring.comparison.works import WORKS
from measuring.process import Runner
from measuring.subject import Job

# For all three disks together. A volume zeroes space in bursts, so the KB vary by a third between runs.
# `.ci/servers -k disk_counts -rP` prints the counts.
LIMITS = {
    "pgbench, KB written for a lone commit": 15,
    "pgbench, operations for a lone commit": 13,
    "MariaDB, KB written for a lone commit": 60,
    "MariaDB, operations for a lone commit": 13,
    "MariaDB, reads for a cold page": 2,
}
SLICE = 0.05


@contextmanager
def sparse_images(job, count):
    with ExitStack() as stack:
        images = [job.at / f"{number}.img" for number in range(count)]
        job.runner.run("truncate", "--size=1G", *images)
        yield Disks([stack.enter_context(devices.loop(job.runner, image)) for image in images])


@contextmanager
def running(name, **changes):
    work = replace(WORKS[name], storage=Storage("sparse images", sparse_images))
    sizes = {size: tiny for size, (_, tiny) in work.sizes.items()} | changes
    with disks.scratch(TEST_DIR) as at:
        job = Job(Runner(at / "log", PATIENCE), at, {}, sizes)
        with slices.prepared(job, work, [Side("quorate", QUORATE)]) as (contender,):
            contender.place.servers.thaw()
            yield contender.database


def commit(database, least, seconds=0):
    """Returns the number of commits, and what the disks did for them. They take at least `seconds` at their highest rate."""
    before = devices.counts(database.place.disks.devices)
    commits = 0
    while commits < least:
        assert database.job.runner.left(), f"only {commits} commits in {PATIENCE} s"
        count = database.run(SLICE)
        commits += count
        least = max(least, int(seconds * count / SLICE))
    after = devices.counts(database.place.disks.devices)
    return commits, devices.Counts(*(new - old for new, old in zip(after, before, strict=True)))


def check(name, count):
    print(f"{name}: {count:.2f}")
    assert 0 < count <= LIMITS[name], name


def check_lone_commits(name, database, least, seconds=0):
    # The first commits after the load may come with a burst of up to 7 MB that does not recur.
    commit(database, 750)
    commits, counts = commit(database, least, seconds)
    check(f"{name}, KB written for a lone commit", counts.written_bytes / 1e3 / commits)
    check(f"{name}, operations for a lone commit", (counts.reads + counts.writes) / commits)


def test_the_cost_of_a_lone_commit_of_pgbench():
    with running("pgbench1") as database:
        # A commit writes 6.9 KB, and as many zeros ahead of it. Those run a second ahead, so a change of speed moves the count by up
        # to 0.7 KB in ten seconds.
        check_lone_commits("pgbench", database, 3000, seconds=10)


def test_the_cost_of_a_lone_commit_of_mariadb():
    with running("sysbench1") as database:
        check_lone_commits("MariaDB", database, 750)


def test_the_reads_for_a_cold_page_of_mariadb():
    with running("mariacold", clients=4, rows=30_000, buffers=7) as database:
        before = database.status("Innodb_pages_read")
        _, counts = commit(database, 120)
        check("MariaDB, reads for a cold page", counts.reads / (database.status("Innodb_pages_read") - before))
