"""The status page of `quorate metrics` in a real browser."""

import re
import shutil
import signal
import time
from pathlib import Path

import pytest
from browser import Browser
from common import QUORATE, Case, run, until

HOSTILE = "<img src=x onerror=document.title=1>&amp;'\""
LAYOUT = "[document.documentElement.scrollWidth <= innerWidth, getComputedStyle(document.body).backgroundColor]"
# The SVG path of the first line or bar in the plot whose label starts with the given text.
PATH = "[...document.querySelectorAll('svg')].find(svg => svg.textContent.startsWith('{}')).querySelector('path').getAttribute('d')"
# The time between two samples, with a margin.
STEP = 11


def disk_traffic(*processes):
    return [re.findall(r"^(?:read|write)_bytes.*", Path(f"/proc/{process.pid}/io").read_text(), re.MULTILINE) for process in processes]


@pytest.mark.long
class StatusPage(Case):
    def test_the_page_follows_the_volume_and_withdraws_an_old_verdict(self):
        volume = self.dir / HOSTILE
        run(QUORATE, "create", volume, "--window", "1h")
        run(QUORATE, "backup", "run", volume, f"file://{self.dir}/bucket", "--once", "--rpo", "1h")
        run(QUORATE, "fork", volume, "trial")
        exporter = self.start("metrics", volume, "--listen", "127.0.0.1:0")
        url = f"http://{exporter.facts['listening']}/"
        browser = Browser(self)
        browser.open(url)
        shown = browser.wait_for("OK", "not safe from a disk failure", HOSTILE, f"file://{self.dir}/bucket", "on time", "window 1h", "trial")
        self.assertEqual((shown.count("in use"), "No answer" in shown, "Replicas" in shown), (6, False, False))
        self.assertEqual(browser.value("document.querySelectorAll('img, script, form').length"), 0)

        # The page comes again by itself.
        shutil.rmtree(volume / "az-2/slot-5")
        shown = browser.wait_for("WARNING", "5 of 6 copies", "slot_unavailable", "quorate repair")
        self.assertEqual((shown.count("in use"), "OK" in shown), (5, False))
        backgrounds = set()
        for width, scheme in [(1000, "light"), (320, "dark")]:
            browser.look("warning", width, scheme)
            until(lambda: self.fits(browser, backgrounds))
        self.assertEqual(len(backgrounds), 2)
        self.assertEqual({sent["request"]["url"] for sent in browser.told("Network.requestWillBeSent")} - {"data:,"}, {url})
        self.assertEqual(browser.told("Log.entryAdded"), [])

        volume.rename(self.dir / "away")
        browser.open(url)
        self.assertNotIn("in use", browser.wait_for("CRITICAL", "Your data cannot be read", "volume_unreadable"))
        (self.dir / "away").rename(volume)
        run(QUORATE, "repair", volume)
        browser.open(url)
        browser.wait_for("OK")

        exporter.send_signal(signal.SIGSTOP)
        self.addCleanup(exporter.send_signal, signal.SIGCONT)
        # The browser answers no script while it waits for the next page.
        time.sleep(6)
        browser.call("Page.stopLoading")
        shown = browser.wait_for("No answer")
        browser.look("stale", 1000, "light")
        self.assertEqual([word for word in ["OK", "in use", "on time", "intact", "Commits"] if word in shown], [])

    def test_the_charts_fill_without_visitors_and_show_an_outage_as_a_gap(self):
        volume = self.dir / "db"
        run(QUORATE, "create", volume)
        writer = self.start("run", volume)
        exporter = self.start("metrics", volume, "--listen", "127.0.0.1:0")
        time.sleep(3 * STEP)
        writer.kill()
        writer.wait()
        volume.rename(self.dir / "away")
        time.sleep(2 * STEP)
        (self.dir / "away").rename(volume)
        self.start("run", volume)
        time.sleep(4 * STEP)

        browser = Browser(self)
        browser.open(f"http://{exporter.facts['listening']}/")
        browser.wait_for("OK", "Last 5 minutes", "0/s", "Commit latency", "volume_unreadable")
        for label, runs in [("Commits", 2), ("Space", 2), ("volume_unreadable", 1)]:
            until(lambda label=label, runs=runs: (browser.value(PATH.format(label)) or "").count("M") == runs)
        for width, scheme in [(1000, "light"), (360, "dark")]:
            browser.look("charts", width, scheme)
            until(lambda: self.fits(browser, set()))
        self.assertEqual(browser.told("Log.entryAdded"), [])

    def test_sampling_leaves_idle_disks_alone(self):
        volumes = [self.dir / "open", self.dir / "closed"]
        for volume in volumes:
            run(QUORATE, "create", volume)
        processes = [self.start("run", volumes[0])]
        processes += [self.start("metrics", volume, "--listen", "127.0.0.1:0") for volume in volumes]

        def rests():
            before = disk_traffic(*processes)
            time.sleep(2 * STEP)
            return disk_traffic(*processes) == before

        until(rests)

    def fits(self, browser, backgrounds):
        layout = browser.value(LAYOUT)
        if layout:
            self.assertTrue(layout[0], "the page is wider than the screen")
            backgrounds.add(layout[1])
        return layout
