"""Runs the `quorate` command of this package."""

import os
import signal
import sys
from pathlib import Path


def main() -> None:
    # The command would inherit that Python ignores these.
    for number in (signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(number, signal.SIG_DFL)
    command = str(Path(__file__).with_name("quorate"))
    os.execv(command, [command, *sys.argv[1:]])


if __name__ == "__main__":
    main()
