"""The status page of `quorate metrics` in a real browser."""

import shutil
import signal
import time

import pytest
from browser import Browser
from common import QUORATE, Case, run, until

HOSTILE = "<img src=x onerror=document.title=1>&amp;'\""
LAYOUT = "[document.documentElement.scrollWidth <= innerWidth, getComputedStyle(document.body).backgroundColor]"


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
        shown = browser.wait_for("OK", HOSTILE, f"file://{self.dir}/bucket", "on time", "window 1h", "trial")
        self.assertEqual((shown.count("in use"), "No answer" in shown, "Replicas" in shown), (6, False, False))
        self.assertEqual(browser.value("document.querySelectorAll('img, script, form').length"), 0)

        # The page comes again by itself.
        shutil.rmtree(volume / "az-2/slot-5")
        shown = browser.wait_for("WARNING", "slot_unavailable", "quorate repair")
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
        self.assertNotIn("in use", browser.wait_for("CRITICAL", "volume_unreadable"))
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
        self.assertEqual([word for word in ["OK", "in use", "on time"] if word in shown], [])

    def fits(self, browser, backgrounds):
        layout = browser.value(LAYOUT)
        if layout:
            self.assertTrue(layout[0], "the page is wider than the screen")
            backgrounds.add(layout[1])
        return layout
