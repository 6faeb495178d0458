"""The table `mirrors` of benches/measure.py, without devices or servers. `.ci/scripts` runs these tests."""

import argparse
import itertools
import shutil
import sqlite3
import sys
import tempfile
import unittest
from contextlib import closing
from pathlib import Path
from unittest import mock

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "benches"))

import measure
from measuring import build, devices, mirror_tables, mirrors, pages, results, sides, turns
from measuring.process import Failed, Runner
from measuring.subject import Job

PGBENCH = "number of transactions actually processed: 3\ntps = 612.500000 (without initial connection time)\n"
# The client, its count, the time in µs, the script, and the end in seconds and µs.
PGBENCH_LOG = "0 1 1500 0 100 250000\n1 1 2500 0 101 999999\n0 2 9000 0 102 000001\n"
SYSBENCH = """
    transactions:                        358    (333.08 per sec.)
    queries:                             2148   (1998.49 per sec.)
         99th percentile:                       82.96
"""
MACHINE = {"date": "2026-01-02", "processor": "P", "cores": 2, "virtual": False, "memory_gib": 8, "linux": "6.1", "file_system": "xfs"}


def turn(rate):
    return {"count": rate * 20, "rate": rate, "p99_ms": 5, "bytes": rate * 20 * 30_000, "flushes": 1}


def result(name, works):
    sizes = {size: default for size, (default, _) in measure.SUBJECTS[name].sizes.items()}
    measured = {"database": "PostgreSQL 15.1", "works": works}
    return {"command": f"benches/measure.py --only {name}", "commit": "c", "machine": MACHINE, "sizes": sizes, "results": measured}


def lone_commits():
    rates = {"quorate": [600, 900], "raid1c3": [300, 300], "ext4": [1200, 1800]}
    return result("pgbench1", {"pgbench 1": {side: [turn(rate) for rate in some] for side, some in rates.items()}})


class Figures(unittest.TestCase):
    def test_a_percentile_is_one_of_the_values(self):
        for count, p99 in [(1, 1), (2, 2), (100, 99), (101, 100), (1000, 990)]:
            self.assertEqual(turns.percentile(range(count, 0, -1), 99), p99)

    def test_pgbench_gives_the_rate_and_its_log_the_p99(self):
        self.assertEqual(turns.of_pgbench(PGBENCH, PGBENCH_LOG), {"count": 3, "rate": 612.5, "p99_ms": 9})

    def test_a_transaction_that_ends_after_a_stall_counts_for_the_p99_but_not_for_the_rate(self):
        self.assertEqual(turns.of_pgbench(PGBENCH, PGBENCH_LOG, (100, 102)), {"count": 3, "rate": 1, "p99_ms": 9})
        self.assertEqual(turns.of_pgbench("actually processed: 0", "", (100, 102)), {"count": 0, "rate": 0})

    def test_the_other_programs_are_understood(self):
        self.assertEqual(turns.of_sysbench(SYSBENCH), {"count": 358, "rate": 333.08, "p99_ms": 82.96})
        self.assertEqual(turns.of_load("(elapsed 0.10 s, remaining 0.00 s)\ndone in 1.25 s (drop tables 0.00 s)"), {"seconds": 1.25})
        self.assertEqual(turns.of_one_client([100_000, 400_000]), {"count": 2, "rate": 4, "p99_ms": 400})

    def test_incomplete_output_yields_no_figure(self):
        self.assertRaisesRegex(Failed, "logged 0", turns.of_pgbench, PGBENCH, "")
        self.assertRaisesRegex(Failed, "no figure", turns.of_sysbench, SYSBENCH.replace("99th", "95th"))

    def test_the_counters_of_devices_add_up(self):
        line = " ".join(map(str, range(17)))
        self.assertEqual(devices.written([line, line]), devices.Written(requests=8, size=12 * 512, flushes=30))

    def test_every_second_round_goes_backwards(self):
        self.assertEqual("".join(mirrors.order(("a", "b", "c"), 3)), "abccbaabc")


class Quiet(unittest.TestCase):
    def wait(self, size_at):
        """Returns the bytes and the time at the end. The clock counts the looks at the devices, in tenths of a second."""
        ticks = []
        clock = mock.Mock(monotonic=lambda: len(ticks) / 10, sleep=ticks.append)
        with mock.patch.object(devices, "time", clock):
            return devices.when_quiet(lambda: devices.Written(0, size_at(len(ticks) / 10), 0), 2).size, len(ticks) / 10

    def test_work_that_is_put_off_is_counted(self):
        self.assertEqual(self.wait(lambda now: (now >= 1.5) * 10**6 + (now >= 3) * 10**6), (2 * 10**6, 5))

    def test_a_trickle_is_quiet_and_is_counted(self):
        self.assertEqual(self.wait(lambda now: int(now) * 8192), (16384, 2))

    def test_devices_that_never_rest_end_the_row(self):
        self.assertRaisesRegex(Failed, "still written", self.wait, lambda now: int(now * 10**6))


class Tables(unittest.TestCase):
    def test_a_row_has_medians_ratios_and_costs(self):
        rates, costs = mirror_tables.tables([lone_commits()])
        self.assertEqual(rates.rows, [["pgbench, 1 client, /s", "750", "300", "-", "1,500", "2.50", "-", "0.50"]])
        self.assertEqual(costs.rows, [["pgbench, 1 client", "2 of 20 s", "5.00", "5.00", "-", "5.00", "30.0", "30.0", "-", "30.0"]])
        self.assertIn("by 50 % at most", costs.text)

    def test_a_slower_load_has_a_ratio_below_one(self):
        loads = {side: [{"seconds": seconds, "bytes": 4e8}] for side, seconds in [("quorate", 4), ("ext4", 2)]}
        rates, costs = mirror_tables.tables([result("pgload", {"load": loads})])
        self.assertEqual(rates.rows, [["`pgbench -i`, PostgreSQL 15, s", "4.00", "-", "-", "2.00", "-", "-", "0.50"]])
        self.assertEqual(costs.rows[0][2:], [*"----", "400 MB", "-", "-", "400 MB"])

    def test_a_stalled_side_is_compared_with_itself(self):
        hung = {"count": 0, "rate": 0, "bytes": 4096}
        works = {"first stalled": {"quorate": [turn(450)], "ext4": [hung]}, "healthy": {"quorate": [turn(500)], "ext4": [turn(900)]}}
        rates, costs = mirror_tables.tables([result("stall", works)])
        self.assertEqual(rates.rows[1][1:], ["90 %", "-", "-", "0 %", *"---"])
        self.assertEqual(costs.rows[1][2:], ["5.00", *"---", "30.0", *"---"])


class Stored(unittest.TestCase):
    """A copy of the repository's pages and results, with one made-up row."""

    def setUp(self):
        self.root = measure.trial_root(Path(self.enterContext(tempfile.TemporaryDirectory())))
        for subject in mirrors.SUBJECTS:
            (self.root / results.DIRECTORY / f"{subject.name}.json").unlink(missing_ok=True)

    def store(self, row):
        measure.keep(self.root, measure.SUBJECTS["pgbench1"], row)
        measure.write(self.root)

    def test_one_row_is_enough_for_the_page_and_the_readme(self):
        self.store(lone_commits())
        measure.check_stored(self.root)
        for path, part in itertools.product([pages.PAGE, pages.README], ["client, /s | 750 |", "--only mirrors", "(P)"]):
            self.assertIn(part, " ".join((self.root / path).read_text().split()))

    def test_the_check_refuses_a_trial_and_short_turns(self):
        self.store(lone_commits() | {"command": "benches/measure.py --only pgbench1 --trial DIR"})
        self.assertRaisesRegex(Failed, "comes from a trial", measure.check_stored, self.root)
        short = lone_commits()
        short["sizes"]["seconds"] = 19
        self.store(short)
        self.assertRaisesRegex(Failed, "at least 20", measure.check_stored, self.root)


class Arguments(unittest.TestCase):
    def test_the_table_stands_for_its_rows(self):
        self.assertEqual(measure.names("mirrors"), [subject.name for subject in mirrors.SUBJECTS])
        self.assertEqual(measure.names("stall,sqlite"), ["stall", "sqlite"])
        self.assertRaises(argparse.ArgumentTypeError, measure.names, "")

    def test_a_size_of_the_table_goes_to_the_rows_that_have_it(self):
        args = argparse.Namespace(set=[measure.setting("mirrors.seconds=30")])
        changes = [measure.changes(measure.SUBJECTS[name], args) for name in ["stall", "pgload", "engines"]]
        self.assertEqual(changes, [{"seconds": 30}, {}, {}])

    def test_short_turns_are_refused_before_anything_runs(self):
        args = argparse.Namespace(set=[measure.setting("mirrors.seconds=5")], trial=None)
        self.assertRaisesRegex(Failed, "--trial", measure.measure_all, mirrors.SUBJECTS, args)


@unittest.skipUnless(shutil.which(build.PYTHON), "needs the system's Python")
class SqliteClient(unittest.TestCase):
    def setUp(self):
        self.at = Path(self.enterContext(tempfile.TemporaryDirectory(suffix=" a?b")))
        self.job = Job(Runner(self.at / "log", 60), self.at, {}, {})

    def test_each_time_is_a_commit(self):
        with sides.sqlite(self.job, self.at) as call:
            call("create", 5)
            times = call("inserts", 2, 0.01)
        with closing(sqlite3.connect(self.at / "db")) as db:
            self.assertEqual(db.execute("SELECT count(*) FROM t").fetchone(), (5 + 2 * len(times),))

    def test_a_lost_row_fails_the_turn(self):
        with self.assertRaisesRegex(Failed, "5 rows were committed, but the table has 4"), sides.sqlite(self.job, self.at) as call:
            call("create", 5)
            with closing(sqlite3.connect(self.at / "db")) as db, db:
                db.execute("DELETE FROM t WHERE rowid = 1")

    def test_a_program_that_does_not_answer_is_stopped_at_the_limit(self):
        with Runner(self.at / "log", 0.2).dialogue("sleep", 600) as call:
            self.assertRaisesRegex(Failed, "time limit", call, "anything")
