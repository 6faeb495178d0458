"""Runs lines of shell in the current directory, and keeps them as a script that repeats the sequence."""

import os
import signal
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

from model import Failure, require

# Only a sequence that fails waits so long.
PATIENCE = int(os.environ.get("QUORATE_TEST_SECONDS", "120"))


def eventually(check):
    """Repeats a check until it passes."""
    begun = time.monotonic()
    while True:
        try:
            return check()
        except Failure:
            waited = time.monotonic() - begun
            if waited > PATIENCE:
                raise
            time.sleep(0.05 + waited / 3)


@dataclass
class Process:
    """A command that runs beside later steps."""

    popen: subprocess.Popen
    variable: str
    # writer, scratch, backup, follow or exporter.
    job: str = ""
    family: str = ""
    fork: str = ""
    key: str | None = None
    bucket: str | None = None
    mount: str | None = None
    # The engine and the port of its server.
    server: tuple | None = None
    # The contents of its scratch fork.
    state: object = None

    def output(self, stream):
        return Path(f"{self.variable}.{stream}").read_text()

    def has_ended(self):
        return self.popen.poll() is not None


class Shell:
    def __init__(self):
        self.script = []
        # The last line of a check. The script gets it only if the check fails.
        self.last_check = None
        self.started = 0

    def run(self, line, is_check=False):
        self.last_check = line if is_check else None
        if not is_check:
            self.script.append(line)
        try:
            ran = subprocess.run(["sh", "-c", line], stdin=subprocess.DEVNULL, capture_output=True, timeout=PATIENCE, check=False)
        except subprocess.TimeoutExpired as e:
            raise Failure("a command hangs", (e.stderr or b"").decode()[-500:]) from None
        ran.stdout = ran.stdout.decode(errors="replace")
        ran.stderr = ran.stderr.decode().strip()
        require("panicked" not in ran.stderr and ran.returncode not in (101, 134, 139), "a crash", ran.stderr)
        return ran

    def must(self, line, is_check=False):
        ran = self.run(line, is_check)
        require(ran.returncode == 0, f"`{line.split()[0]}` fails", ran.stderr)
        return ran.stdout

    def start(self, line):
        self.started += 1
        variable = f"p{self.started}"
        self.last_check = None
        self.script.append(f"{line} & {variable}=$!; sleep 5")
        with open(f"{variable}.out", "w") as out, open(f"{variable}.err", "w") as err:
            return Process(subprocess.Popen(["sh", "-c", f"exec {line}"], stdin=subprocess.DEVNULL, stdout=out, stderr=err), variable)

    def end(self, process, how="TERM"):
        self.last_check = None
        self.script.append(f"kill -{how} ${process.variable}; wait ${process.variable}")
        process.popen.send_signal(signal.Signals[f"SIG{how}"])
        eventually(lambda: require(process.has_ended(), "a command does not stop", process.output("err")[-500:]))
        require("panicked" not in process.output("err"), "a crash", process.output("err"))
