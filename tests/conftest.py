"""The rules of the tests in `sql` and `stores`: each has a time limit, none is skipped, and the slowest are printed."""

import os
import re
from contextlib import suppress
from pathlib import Path

import pytest
import sandbox
from common import LONG, QUORATE, SEED

KERNEL = tuple(map(int, re.findall(r"\d+", os.uname().release)[:3]))
SLOWEST = 20
# The seconds of wall time and of processor time, by test.
times = {}


def pytest_report_header():
    return f"QUORATE={QUORATE} QUORATE_SEED={SEED}"


def pytest_collection_modifyitems(items):
    if not LONG:
        items[:] = [item for item in items if not item.get_closest_marker("long")]


def processor_seconds():
    """Of all processes in the sandbox, and of those that have ended."""
    ticks = 0
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with suppress(FileNotFoundError, ProcessLookupError):
            ticks += sum(map(int, stat.read_text().rpartition(")")[2].split()[11:15]))
    return ticks / os.sysconf("SC_CLK_TCK")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    item.processor_seconds_before = processor_seconds()
    with sandbox.time_limit():
        return (yield)


def pytest_runtest_setup(item):
    if item.get_closest_marker("new_kernel") and KERNEL < (6, 18, 3):
        pytest.fail("this test needs Linux 6.18.3 or later; on this machine run `.ci/servers -m 'not new_kernel'`")


def refuse_skip(report):
    if report.skipped:
        report.outcome = "failed"
        report.longrepr = f"no test may be skipped or expected to fail; install what it needs, or mark it `long`: {report.longrepr}"
        vars(report).pop("wasxfail", None)
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report():
    return refuse_skip((yield))


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item):
    report = refuse_skip((yield))
    if report.when == "teardown":
        report.processor_seconds = processor_seconds() - item.processor_seconds_before
    return report


def pytest_runtest_logreport(report):
    # The summary of a long run may be an hour away.
    if report.failed and LONG and "PYTEST_XDIST_WORKER" not in os.environ:
        print(f"\nFAILED {report.nodeid}\n{report.longreprtext}", flush=True)
    if isinstance(report, pytest.SubtestReport):
        return
    wall, processor = times.get(report.nodeid, (0, 0))
    times[report.nodeid] = wall + report.duration, processor + getattr(report, "processor_seconds", 0)


def pytest_terminal_summary(terminalreporter, config):
    terminalreporter.section("the slowest tests: seconds of wall time and of processor time")
    slowest = sorted(times.items(), key=lambda test: test[1], reverse=True)
    for name, (wall, processor) in slowest if config.get_verbosity() > 0 else slowest[:SLOWEST]:
        terminalreporter.line(f"{wall:6.1f} {processor:6.1f}  {name}")
    walls, processors = (sum(pair[n] for pair in times.values()) for n in range(2))
    terminalreporter.line(f"{walls:6.1f} {processors:6.1f}  all {len(times)} tests, with QUORATE_SEED={SEED}")
