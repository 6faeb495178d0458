"""Debian's Chromium without a window, driven by its DevTools protocol over two pipes."""

import base64
import itertools
import json
import os
import select
import signal
import subprocess
from pathlib import Path

from common import PATIENCE, until

FLAGS = ["--headless", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--no-first-run", "--remote-debugging-pipe"]
FLAGS += ["--hide-scrollbars"]
# It reaches nothing but the test's own server.
FLAGS += ["--disable-background-networking", "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]


class Browser:
    def __init__(self, case):
        # The browser reads commands from descriptor 3, and answers on 4.
        command = ["sh", "-c", 'exec chromium "$@" 3<&0 4>&1 </dev/null >/dev/null 2>&1', "sh", *FLAGS]
        home = case.dir / "browser"
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
        environment = {**os.environ, "HOME": str(home)}
        self.process = subprocess.Popen([*command, f"--user-data-dir={home}"], env=environment, start_new_session=True, **pipes)
        case.addCleanup(self.close)
        self.numbers, self.unread, self.session, self.events = itertools.count(1), b"", {}, []
        target = self.call("Target.createTarget", url="about:blank")
        self.session = self.call("Target.attachToTarget", flatten=True, **target)
        self.call("Network.enable")
        self.call("Log.enable")

    def close(self):
        os.killpg(self.process.pid, signal.SIGKILL)
        self.process.communicate(timeout=PATIENCE)

    def call(self, method, **parameters):
        number = next(self.numbers)
        request = {"id": number, "method": method, "params": parameters, **self.session}
        self.process.stdin.write(json.dumps(request).encode() + b"\0")
        while True:
            while b"\0" not in self.unread:
                more = select.select([self.process.stdout], [], [], PATIENCE)[0] and self.process.stdout.read(1 << 20)
                assert more, f"the browser does not answer {method}"
                self.unread += more
            text, self.unread = self.unread.split(b"\0", 1)
            message = json.loads(text)
            if message.get("id") == number:
                return message.get("result", message)
            self.events.append(message)

    def value(self, script):
        """None while the page is being replaced."""
        return self.call("Runtime.evaluate", expression=script, returnByValue=True).get("result", {}).get("value")

    def open(self, url):
        self.call("Page.navigate", url=url)
        self.wait_for("Read at")

    def wait_for(self, *words):
        """Returns the visible text, once it has all of the words."""
        shown = [""]

        def has_all():
            shown[0] = self.value("document.body.innerText") or ""
            return all(word in shown[0] for word in words)

        until(has_all)
        return shown[0]

    def look(self, name, width, scheme):
        """Sets the screen. With QUORATE_SCREENSHOTS=DIR a picture of the page is saved."""
        self.call("Emulation.setDeviceMetricsOverride", width=width, height=700, deviceScaleFactor=1, mobile=False)
        self.call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])
        if directory := os.environ.get("QUORATE_SCREENSHOTS"):
            picture = self.call("Page.captureScreenshot", captureBeyondViewport=True)
            Path(directory, f"{name}-{width}-{scheme}.png").write_bytes(base64.b64decode(picture["data"]))

    def told(self, method):
        return [event["params"] for event in self.events if event.get("method") == method]
