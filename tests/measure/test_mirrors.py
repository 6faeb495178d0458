"""The table `mirrors` of benches/measure.py, without devices or servers. `.ci/scripts` runs these tests."""

import argparse
import itertools
import random
import shutil
import sqlite3
import sys
import tempfile
import unittest
from contextlib import closing
from pathlib import Path
from unittest import mock

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "benches"))

import compare
import measure
from measuring import build, mirrors, pages, results, sides, turns
from measuring.comparison import devices, intervals, side, stopping, tables, volume_log
from measuring.comparison.stopping import Log
from measuring.process import Failed, Runner
from measuring.subject import Job

MACHINE = {"date": "2026-01-02", "processor": "P", "cores": 2, "virtual": False, "memory_gib": 8, "linux": "6.1", "file_system": "xfs"}


def figures(counts, cost=1, **more):
    """Slices of a second, in which a transaction takes `cost` units of everything."""
    costs = {key: [count * cost * unit for count in counts] for key, unit in tables.COSTS.values()}
    return {"count": counts, "seconds": [1] * len(counts), "memory_bytes": 5e6} | costs | more


def result(name, by_side):
    work = mirrors.WORKS[name]
    sizes = {size: default for size, (default, _) in work.sizes.items()}
    measured = {"work": work.label, "disks": work.storage.label, "database": "PostgreSQL 15.1", "sides": by_side}
    return {"command": f"benches/measure.py --only {name}", "commit": "c", "machine": MACHINE, "sizes": sizes, "results": measured}


def rows(*stored):
    return [tables.Row(**one["results"], sizes=one["sizes"]) for one in stored]


def lone_commits():
    return result("pgbench1", {"quorate": figures([600, 900]), "raid1c3": figures([200, 300])})


class Figures(unittest.TestCase):
    def test_a_percentile_is_one_of_the_values(self):
        for count, p99 in [(1, 1), (2, 2), (100, 99), (101, 100), (1000, 990)]:
            self.assertEqual(turns.percentile(range(count, 0, -1), 99), p99)

    def test_the_times_of_one_client_give_its_rate(self):
        self.assertEqual(turns.of_one_client([100_000, 400_000]), {"count": 2, "rate": 4, "p99_ms": 400})

    def test_incomplete_output_yields_no_figure(self):
        self.assertRaisesRegex(Failed, "no figure", turns.figure, r"tps = (\d+)", "tps =")

    def test_the_counters_of_devices_add_up(self):
        line = " ".join(map(str, range(1, 18)))
        self.assertEqual(devices.total([line, line]), devices.Counts(2, 6 * 512, 10, 14 * 512, 32))

    def test_neither_holes_nor_space_ahead_count_as_kept_log(self):
        slot = Path(self.enterContext(tempfile.TemporaryDirectory(dir="/var/tmp")))
        with (slot / "seg-0000000a").open("wb") as segment:
            segment.seek(5 << 20)
            segment.write(b"x" * (2**21 + 1) + bytes(3 << 20))
        log = volume_log.sample(slot)
        self.assertEqual(log.written, 100 * 2**30 + 7 * 2**20)
        self.assertAlmostEqual(log.kept, 2 << 20, delta=1 << 19)


class Intervals(unittest.TestCase):
    def test_drift_that_hits_both_sides_adds_no_width(self):
        ratio = intervals.ratio(([80, 160, 400], [4] * 3), ([10, 20, 50], [1] * 3))
        self.assertEqual(tables.shown(ratio), "2.00 (2.00-2.00)")

    def test_one_round_has_no_interval(self):
        self.assertEqual(intervals.ratio(([6], [1]), ([4], [2])), (3, None))

    def test_95_of_100_intervals_hold_the_true_ratio(self):
        generator = random.Random(1)

        def holds(rounds):
            drift = [generator.uniform(0.7, 1.3) for _ in range(rounds)]
            both = [([speed * rate * generator.gauss(1, 0.15) for speed in drift], [1] * rounds) for rate in [300, 200]]
            low, high = intervals.ratio(*both).interval
            return low <= 1.5 <= high

        for rounds in [2, 4, 15]:
            self.assertAlmostEqual(sum(holds(rounds) for _ in range(1000)), 950, delta=20)


class Stopping(unittest.TestCase):
    def test_a_short_work_needs_its_rounds_and_its_seconds(self):
        for sizes, needed in [({"rounds": 4}, 4), ({"rounds": 2, "seconds": 5, "slice": 1}, 5)]:
            self.assertFalse(stopping.is_done(sizes, needed - 1, 999, []))
            self.assertTrue(stopping.is_done(sizes, needed, 0, []))

    def test_a_long_work_waits_for_every_log_but_not_for_ever(self):
        sizes = {"rounds": 2, "rewrites": 3, "patience": 100}
        self.assertFalse(stopping.is_done(sizes, 9, 99, [5, 2.9]))
        self.assertTrue(stopping.is_done(sizes, 9, 99, [5, 3]))
        self.assertTrue(stopping.is_done(sizes, 9, 100, [5, 0]))

    def test_neither_the_load_nor_growth_nor_a_dip_passes_for_rewriting(self):
        self.assertEqual(stopping.rewrites([Log(900, 100), Log(1200, 100)]), 3)
        self.assertEqual(stopping.rewrites([Log(100, 100), Log(1000, 1000)]), 0.9)
        self.assertEqual(stopping.rewrites([Log(200, 150), Log(400, 50)]), 2)


class Quiet(unittest.TestCase):
    def wait(self, size_at):
        """Returns the time at the end. The clock counts the polls of the devices, in tenths of a second."""
        ticks = []
        clock = mock.Mock(monotonic=lambda: len(ticks) / 10, sleep=ticks.append)
        with mock.patch.object(devices, "time", clock):
            devices.when_quiet(lambda: size_at(len(ticks) / 10), 2)
        return len(ticks) / 10

    def test_work_that_is_put_off_is_awaited(self):
        self.assertEqual(self.wait(lambda now: (now >= 1.5) * 10**6 + (now >= 3) * 10**6), 5)

    def test_a_trickle_is_quiet(self):
        self.assertEqual(self.wait(lambda now: int(now) * 8192), 2)

    def test_devices_that_never_rest_end_the_row(self):
        self.assertRaisesRegex(Failed, "still written", self.wait, lambda now: int(now * 10**6))


class Tables(unittest.TestCase):
    def test_a_row_has_ratios_and_costs(self):
        self.assertEqual(tables.speeds(rows(lone_commits())).rows, [["pgbench, 1 client", "750/s", "3.00 (3.00-3.00)"]])
        self.assertEqual(tables.costs(rows(lone_commits())).rows[1], ["", "raid1c3", "250/s", *["1.00"] * 7, "5.00"])

    def test_modelled_disks_and_a_run_that_was_cut_short_are_labelled(self):
        both = rows(result("mariacold", {"quorate": figures([8], rewrites=2.5), side.PERFECT: figures([4], cost=3)}), lone_commits())
        labels = [table.head[0] for table in tables.summary(both) + tables.details(both)]
        self.assertEqual(labels, ["Modeled cloud disks", "Images on one disk"] * 3)
        self.assertEqual(tables.summary(both)[0].rows[0][2:], ["2.00", "3.00", "2.50 times (cut short)"])

    def test_a_slower_load_has_a_ratio_below_one(self):
        load = result("pgload", {"quorate": figures([1], seconds=[4]), "ext4": figures([1], seconds=[2])})
        self.assertEqual(tables.speeds(rows(load)).rows, [["`pgbench -i`", "4.00 s", "0.50"]])

    def test_a_stalled_side_is_compared_with_itself(self):
        by_side = {"quorate": figures([500], stalls={"first": 450, "third": 500}), "ext4": figures([900], stalls={"first": 0})}
        table = tables.summary(rows(result("stall", by_side)))[1]
        self.assertEqual(table.rows, [["first disk stalled", "90 %", "0 %"], ["third disk stalled", "100 %", "-"]])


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
        by_side = {"quorate": figures([600, 900]), "modeled mirror": figures([400, 500]), "raid1c3": figures([200, 300])}
        measure.keep(self.root, measure.SUBJECTS["cloudpgbench1"], result("cloudpgbench1", by_side))
        measure.write(self.root)
        measure.check_stored(self.root)
        for path, part in itertools.product([pages.PAGE, pages.README], ["client | 750", "--only mirrors", "(P)"]):
            self.assertIn(part, " ".join((self.root / path).read_text().split()))

    def test_the_check_refuses_a_trial_and_short_turns(self):
        self.store(lone_commits() | {"command": "benches/measure.py --only pgbench1 --trial DIR"})
        self.assertRaisesRegex(Failed, "comes from a trial", measure.check_stored, self.root)
        short = lone_commits()
        short["sizes"]["seconds"] = 5
        self.store(short)
        self.assertRaisesRegex(Failed, "at least 6", measure.check_stored, self.root)


class Arguments(unittest.TestCase):
    def test_the_table_stands_for_its_rows(self):
        self.assertEqual(measure.names("mirrors"), [subject.name for subject in mirrors.SUBJECTS])
        self.assertEqual(measure.names("stall,sqlite"), ["stall", "sqlite"])
        self.assertRaises(argparse.ArgumentTypeError, measure.names, "")

    def test_a_size_of_the_table_goes_to_the_rows_that_have_it(self):
        args = argparse.Namespace(set=[measure.setting("mirrors.seconds=30")])
        changes = [measure.changes(measure.SUBJECTS[name], args) for name in ["stall", "pgload", "engines"]]
        self.assertEqual(changes, [{"seconds": 30}, {}, {}])

    def test_unclear_sides_are_refused(self):
        for text in ["mirror,mirror", "mine", "ext4=/", "a/b=/", "quorate="]:
            self.assertRaises(argparse.ArgumentTypeError, compare.side_commands, text)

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
