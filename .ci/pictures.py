#!/usr/bin/env python3
"""Records the README's pictures from real runs of the command: the demo, and the status page.

The status page takes five minutes, and needs FUSE, PostgreSQL with pgbench, and Chromium.
"""

import argparse
import errno
import html
import itertools
import os
import pty
import re
import secrets
import shutil
import socket
import subprocess
import tempfile
import termios
import textwrap
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

PICTURES = Path(__file__).resolve().parent.parent / "src/manual/pictures"
COLUMNS = 104
ROWS = 13
ROW_PIXELS = 19
# The shortest and the longest pause before a line, in seconds. Real pauses are clamped to keep the replay readable.
PAUSE_MIN = 0.7
PAUSE_MAX = 2.0
PAUSE_AT_END = 5.0
# The first line of the still picture, for viewers without animation.
STILL_FROM = "Destroyed"
COLORS = {("Destroyed", "Killed"): "#ff8d8d", ("The volume repaired", "Six healthy"): "#62d08a", (" ",): "#9ba6b2"}
# Transactions per second, and for how many seconds. A directory is deleted before the last phase.
LOAD = [(40, 60), (120, 50), (60, 40), (100, 30), (100, 90)]


def record(command: list[str], directory: Path) -> list[tuple[float, str]]:
    """Runs a command on a terminal. Returns each line that stays on the screen, with the pause before it."""
    ours, theirs = pty.openpty()
    termios.tcsetwinsize(theirs, (ROWS, COLUMNS))
    lines = []
    last = time.monotonic()
    environment = os.environ | {"TERM": "xterm"}
    with subprocess.Popen(command, cwd=directory, stdout=theirs, stderr=theirs, env=environment) as process, open(ours, "rb") as terminal:
        os.close(theirs)
        try:
            for raw in terminal:
                # A progress bar is overwritten after a carriage return.
                text = re.sub(r"\x1b\[[\d;?]*[A-Za-z]", "", raw.decode()).rstrip().split("\r")[-1]
                lines += [(time.monotonic() - last, part) for part in textwrap.wrap(text, COLUMNS)]
                last = time.monotonic()
        except OSError as error:
            # This is how a terminal reports the end of its output.
            if error.errno != errno.EIO:
                raise
    if process.returncode:
        raise SystemExit("\n".join(["the demo failed:", *(text for _, text in lines)]))
    return lines


def animation(lines: list[tuple[float, str]]) -> str:
    """An SVG terminal that scrolls through the lines. The loop starts at the still picture."""
    times = list(itertools.accumulate(min(max(pause, PAUSE_MIN), PAUSE_MAX) for pause, _ in lines))
    total = times[-1] + PAUSE_AT_END
    still = next(row for row, (_, text) in enumerate(lines) if text.startswith(STILL_FROM)) + ROWS - 1

    def scrolled_to(row: int) -> str:
        return f"transform:translateY({(ROWS - 1 - row) * ROW_PIXELS}px)"

    def line(row: int, text: str) -> str:
        color = next((color for starts, color in COLORS.items() if text.startswith(starts)), "#e6eaef")
        return f'<text y="{row * ROW_PIXELS + 14}" fill="{color}" xml:space="preserve">{html.escape(text)}</text>\n'

    frames = "".join(f"{100 * (at - times[0]) / total:.1f}%{{{scrolled_to(row)}}}" for row, at in enumerate(times))
    width = COLUMNS * 8 + 32
    height = ROWS * ROW_PIXELS + 24
    return f"""<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" viewBox="0 0 {width} {height}" role="img">
<title>A recording of quorate demo</title>
<style>
g{{font:13px ui-monospace,Menlo,Consolas,monospace;{scrolled_to(still)}}}
@media (prefers-reduced-motion:no-preference){{g{{animation:scroll {total:.1f}s step-end -{times[still] - times[0] + 0.1:.1f}s infinite}}}}
@keyframes scroll{{{frames}}}
</style>
<rect width="{width}" height="{height}" rx="8" fill="#1a1f25"/>
<svg x="16" y="12" height="{ROWS * ROW_PIXELS}"><g>
{"".join(line(row, text) for row, (_, text) in enumerate(lines))}</g></svg>
</svg>
"""


def demo(quorate: str, directory: Path) -> None:
    arguments = ["demo", ".", "/bin/bash"]
    lines = [(0.0, " ".join(["$ quorate", *arguments])), *record([quorate, *arguments], directory)]
    (PICTURES / "demo.svg").write_text(animation(lines), encoding="utf-8")


def free_ports(count: int) -> list[int]:
    listeners = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports = [listener.getsockname()[1] for listener in listeners]
    for listener in listeners:
        listener.close()
    return ports


@contextmanager
def serving(command: list[str], directory: Path) -> Iterator[None]:
    with subprocess.Popen(command, cwd=directory, stdout=subprocess.PIPE) as process:
        try:
            if not (process.stdout and process.stdout.readline()):
                raise SystemExit("the server did not start")
            yield
        finally:
            process.terminate()


def status(quorate: str, directory: Path) -> None:
    """PostgreSQL with a replica and a backup runs pgbench, and loses one of its three directories."""
    password = secrets.token_hex()
    (directory / "password").touch(0o600)
    (directory / "password").write_text(password)
    environment = os.environ | {"PGPASSWORD": password, "PGDATABASE": "postgres"}

    def run(*command: str) -> None:
        subprocess.run(command, cwd=directory, env=environment, check=True, stdout=subprocess.DEVNULL, timeout=300)

    writer, reader, metrics = free_ports(3)
    pgbench = ["pgbench", "--host=127.0.0.1", f"--port={writer}", "--username=postgres", "--no-vacuum"]
    run(quorate, "create", "shop", "--page-size=8KiB")
    run(quorate, "settings", "shop", f"backup=file://{directory}/bucket")
    serve = [quorate, "serve", "shop", "--engine=postgres", f"--port={writer}", f"--reader-port={reader}", "--password-file=password"]
    with serving(serve, directory):
        run(*pgbench, "--initialize")
        run(quorate, "settings", "shop", f"metrics=127.0.0.1:{metrics}")
        for phase, (rate, seconds) in enumerate(LOAD, 1):
            if phase == len(LOAD):
                shutil.rmtree((directory / "shop/az-1").rename(directory / "lost"))
            run(*pgbench, "--client=4", f"--rate={rate}", f"--time={seconds}", "--latency-limit=1000")
        browser = ["chromium", "--headless", "--no-sandbox", "--disable-gpu", f"--user-data-dir={directory}/browser"]
        browser += ["--disable-background-networking", "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]
        browser += ["--hide-scrollbars", "--disable-lcd-text", "--window-size=992,952"]
        run(*browser, f"--screenshot={PICTURES}/status.png", f"http://127.0.0.1:{metrics}/status")


def main() -> None:
    pictures = {"demo": demo, "status": status}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("quorate", type=Path, help="the command, built with the feature `full`")
    parser.add_argument("--only", choices=pictures, help="record only this picture")
    arguments = parser.parse_args()
    for name in [arguments.only] if arguments.only else pictures:
        with tempfile.TemporaryDirectory(dir="/var/tmp") as directory:
            pictures[name](str(arguments.quorate.resolve()), Path(directory))


if __name__ == "__main__":
    main()
