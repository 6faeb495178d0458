"""The comparison of embedded engines, with made-up figures. `.ci/scripts` runs these tests."""

import math
import sys
import unittest
from collections import Counter
from pathlib import Path
from unittest import mock

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "benches"))

from measuring import build, equal_safety, headline, results
from measuring.comparison import drift, embedded, library_page, storage
from measuring.comparison.tables import Row
from measuring.subject import Job

FACTS = {"block_size": 4096, "no_small_blocks": "it lies on xfs", "io": "io_uring", "log_bytes": 1 << 30, "slot_bytes": 12 << 30}


def side(rate, **more):
    counts = {"count": [rate, rate], "seconds": [1, 1], "written_bytes": [rate * 1000] * 2, "flushes": [rate] * 2}
    latencies = {name: {"all": 2, "rounds": [1, 3]} for name in embedded.QUANTILES}
    return counts | latencies | {"version": "v", "write_cache": "write back", "fua": "1"} | more


def row():
    rates = {"rocksdb": (500, 100), "fjall": (400, 250), "redb": (100, 50)}
    peers = {f"{name} on {layout}": side(rate) for name in rates for layout, rate in zip(["modeled mirror", "raid1c3"], rates[name], strict=True)}
    return Row("inserts", "made-up disks", "", {"quorate": side(1000, facts=FACTS)} | peers, {"block": 512, "slice": 1})


class Library(unittest.TestCase):
    def test_a_quantile_is_the_time_of_its_bucket(self):
        histogram = Counter({round(100 * math.log(1e6)): 990, round(100 * math.log(5e7)): 10})
        found = [embedded.quantile_ms(histogram, share) for share in [0.5, 0.989, 0.999]]
        self.assertEqual([round(ms) for ms in found], [1, 1, 50])

    def test_each_peer_runs_on_both_layouts(self):
        sides = embedded.sides(storage.MODELLED, {"after": Path("program"), "fjall": None})
        self.assertEqual([(one.engine, one.layout == "raid1c3") for one in sides], [("quorate", False), ("fjall", False), ("fjall", True)])

    def test_the_page_names_the_best_peer_and_how_the_store_wrote(self):
        files = library_page.page([row()], {"made-up disks": "Not real."}, "By hand.")
        text = " ".join(files["README.md"].split())
        for part in ["2.00 (2.00-2.00), rocksdb", "4.00 (4.00-4.00), fjall", "it lies on xfs", "support FUA", "50% (inserts)"]:
            self.assertIn(part, text)
        self.assertIn("redb on raid1c3", files["made_up_disks.svg"])

    def test_the_readme_has_the_same_rivals_in_each_row(self):
        stored = {"results": {key: value for key, value in row()._asdict().items() if key != "sizes"}, "sizes": {}}
        expected = ["Inserts", *(f"{rate} (2.00)" for rate in ["1,000", 500, 400, 100, 250])]
        self.assertEqual(headline.library([stored]).rows, [expected])


def slices(*rates):
    return {"count": [2 * rate for rate in rates], "seconds": [2] * len(rates)}


class Drift(unittest.TestCase):
    STEADY = slices(10411, 10621, 9846, 9140, 10250, 10216, 10063, 9608, 8872)
    # RocksDB when it comes to the end of its recycled log, with 16 threads and with transactions of 100 overwrites.
    FALLING = ((8753, 8838, 6088, 2804, 2776, 2884, 2801, 2643, 2667), (456, 335, 255, 263, 228, 289))

    def test_a_rate_that_falls_or_rises_is_refused_and_its_side_is_named(self):
        for rates in [*self.FALLING, *(one[::-1] for one in self.FALLING), (5, 5, 0, 0)]:
            with self.subTest(rates), self.assertRaisesRegex(drift.Drifted, r"drift: rival from [^;]*$"):
                drift.check({"ours": self.STEADY, "rival": slices(*rates)})

    def test_noise_periodic_dips_and_the_two_slices_of_a_trial_pass(self):
        drift.check({"noise": self.STEADY, "dips": slices(600, 300, 600, 300), "trial": slices(100, 1)})

    def test_a_workload_of_the_page_is_checked(self):
        measured = {"sides": {"rival": slices(*self.FALLING[0])}}
        for subject in equal_safety.SUBJECTS:
            job = Job(None, Path(), {"quorate-peers": Path("program")}, {size: pair[0] for size, pair in subject.sizes.items()})
            with mock.patch.object(embedded.slices, "compare", return_value=measured), self.assertRaises(drift.Drifted):
                subject.measure(job)

    def test_the_stored_results_are_steady(self):
        stored = results.load(build.ROOT)
        for subject in equal_safety.SUBJECTS:
            sides = stored[subject.name]["results"]["sides"]
            self.assertGreaterEqual(len(sides["quorate"]["count"]), drift.SLICES_MIN)
            drift.check(sides)
