"""benches/measure.py with made-up benchmarks. `.ci/scripts` runs these tests."""

import argparse
import contextlib
import io
import os
import sys
import tempfile
import unittest
from dataclasses import replace
from pathlib import Path
from unittest import mock

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "benches"))

import measure
from measuring import build, engines, pages, process, results, store
from measuring.subject import Job, Subject, Table, number


def subject(name, script, needs=()):
    def run(job):
        return job.runner.lines("sh", "-c", script)[0]

    def show(figures, sizes):
        return Table(f"{sizes['rounds']} rounds.", ["", "measured"], [["time", number(figures["time"])]])

    return Subject(name, run, show, {"rounds": (3, 1)}, seconds=60, needs=needs)


def good(name, time=12.5):
    return subject(name, f"""echo '{{"time": {time}}}'""")


class Measure(unittest.TestCase):
    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory())).resolve()
        self.at = self.root / "disk"
        self.at.mkdir()
        self.page = self.root / pages.PAGE
        results.replace(self.page, "".join(f"<!-- table {name} -->\nold {name}\n<!-- end -->\n" for name in ["machines", "a", "b"]))
        results.replace(self.root / pages.README, "<!-- table headline -->\n<!-- end -->\n")
        self.enterContext(mock.patch.multiple(build, ROOT=self.root, build=lambda _: {}))
        self.enterContext(mock.patch.multiple(measure, LOGS=self.root / "logs", check_disk=lambda _: None))
        self.enterContext(mock.patch.object(measure, "flush"))
        self.said = self.enterContext(contextlib.redirect_stderr(io.StringIO()))

    def measure(self, *subjects, limit=None):
        self.subjects = {name: good(name) for name in "ab"} | {one.name: one for one in subjects}
        with mock.patch.object(measure, "SUBJECTS", self.subjects):
            left = measure.measure_all(list(subjects), argparse.Namespace(at=self.at, trial=None, set=[], use=[], limit=limit))
        self.assertEqual(list(self.at.iterdir()), [])
        return left

    def test_a_table_gets_its_figures_command_and_machine_and_the_others_stay(self):
        self.assertEqual(self.measure(good("a")), [])
        for part in ["| time | 12.5 |", "benches/measure.py --only a`", "3 rounds.", "GiB of memory", "old b"]:
            self.assertIn(part, self.page.read_text())

    def test_each_machine_is_described_once_and_tables_refer_to_it(self):
        self.measure(good("a"), good("b"))
        self.assertEqual(self.page.read_text().count("GiB of memory"), 1)
        other = results.load(self.root)["a"]
        other["machine"] |= {"cores": 999, "date": "2020-01-02"}
        results.store(self.root / results.DIRECTORY / "a.json", other)
        page = pages.render(self.root, self.subjects)[pages.PAGE]
        self.assertIn("- Machine 2: 999 ", page)
        self.assertIn("Machine 2, 2020-01-02: `benches/measure.py --only a`", page)

    def test_the_subjects_of_a_group_share_a_table_and_a_command(self):
        results.replace(self.page, "<!-- table machines -->\n<!-- end -->\n<!-- table both -->\n<!-- end -->\n")
        other = replace(good("b"), group="both", show=lambda *_: Table("More.", ["", "other"], [["size", "7"]]))
        self.assertEqual(self.measure(replace(good("a"), group="both"), other), [])
        for part in ["3 rounds. More.", "| | measured | other |", "| time | 12.5 | - |\n| size | - | 7 |", "--only both`"]:
            self.assertIn(part, self.page.read_text())

    def test_a_detail_is_written_beside_the_results_and_not_on_the_page(self):
        results.replace(self.page, self.page.read_text().replace("<!-- table b -->\nold b\n<!-- end -->\n", ""))
        self.assertEqual(self.measure(replace(good("b", 7), is_detail=True)), [])
        self.assertIn("| time | 7.00 |", (self.root / pages.DETAILS).read_text())
        self.assertNotIn("7.00", self.page.read_text())

    def test_the_page_has_at_most_ten_tables(self):
        page = (Path(__file__).resolve().parents[2] / pages.PAGE).read_text()
        self.assertIn(page.count("\n|---|"), range(1, 11))

    def test_cpu_times_are_converted_to_seconds_and_the_first_is_kept(self):
        output = "a, b: 9.00s, with 500.00ms of CPU time\nc: 3.00s, with 2.00s of CPU time\nc: 1.00µs, with 1.00µs of CPU time\n"
        self.assertEqual(store.cpu_seconds(output), {"a, b": 0.5, "c": 2})

    def test_a_failed_benchmark_yields_no_figure_and_the_next_one_runs(self):
        self.measure(good("a"))
        for script in ["""echo '{"time": 99}'; exit 1""", "echo no JSON", "true", "echo {}", """echo '{"time": NaN}'"""]:
            with self.subTest(script):
                self.assertEqual(self.measure(subject("a", script), good("b", 7)), ["a"])
                self.assertEqual(results.load(self.root)["a"]["results"], {"time": 12.5})
                self.assertIn("| time | 7.00 |", self.page.read_text())

    def test_a_benchmark_is_stopped_at_its_limit(self):
        self.assertEqual(self.measure(subject("a", "exec sleep 600"), limit=0.2), ["a"])
        self.assertIn("time limit", self.said.getvalue())

    def test_a_server_is_gone_after_its_block(self):
        runner = process.Runner(self.root / "log", 60)
        pid = self.root / "pid"
        with runner.server(("sh", "-c", f"echo $$ >{pid}; exec sleep 600"), ("test", "-s", pid)):
            os.kill(int(pid.read_text()), 0)
        self.assertRaises(ProcessLookupError, os.kill, int(pid.read_text()), 0)

    def test_a_missing_program_is_named(self):
        with mock.patch.dict(build.PROGRAMS, {"no-such-program": "install it"}):
            self.assertEqual(self.measure(subject("a", "true", needs=("no-such-program",)), good("b")), ["a"])
        self.assertIn("a: needs no-such-program (install it)", self.said.getvalue())

    def test_the_check_finds_an_edited_figure_and_lost_results(self):
        self.measure(good("a"))
        self.assertEqual(pages.outdated(self.root, self.subjects), {})
        self.page.write_text(self.page.read_text().replace("12.5", "1.25"))
        self.assertEqual(list(pages.outdated(self.root, self.subjects)), [pages.PAGE])
        (self.root / results.DIRECTORY / "a.json").unlink()
        self.assertRaisesRegex(process.Failed, "has no results", pages.outdated, self.root, self.subjects)

    def test_numbers_have_three_digits_that_count(self):
        values = [0.164, 6.3, 65.27, 99.96, 785.4, -5, 1_234_567]
        self.assertEqual([number(value) for value in values], ["0.16", "6.30", "65.3", "100", "785", "-5.00", "1,230,000"])

    def test_a_row_without_stored_results_is_absent(self):
        stored = {"versions": {}, "works": {"old": {"unit": "/s", "more_is_better": True, "rounds": {"quorate": [2]}}}}
        self.assertEqual(engines.table(stored, {"old": "a", "new": "b"}, "").rows, [["a, /s", "**2.00**"]])

    def test_a_new_report_must_have_every_row(self):
        (self.at / "report.json").write_text('{"about": {"versions": {}}, "works": {}}')
        job = Job(mock.Mock(), self.at, {"quorate-peers": Path("peers")}, {})
        self.assertRaisesRegex(process.Failed, "no figure for new", engines.measure, job, {"new": "b"})
