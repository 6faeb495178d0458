"""The first process in the namespaces of one of pytest's workers. Its arguments go to the worker's Python.

A worker shares no port, mount, process or temporary file with the others. When this process ends, the kernel kills all others in
its namespace. That ends a test at its time limit, even one that waits for a mount that hangs. pytest then reports that the test
has crashed its worker, and starts a new worker for the remaining tests.
"""

import os
import signal
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

# Signals that are pending together are handled in the order of their numbers, and one test ends before the next begins.
END, BEGIN = signal.SIGUSR1, signal.SIGUSR2
PRIVATE = [Path("/tmp"), Path("/run"), Path("/dev/shm")]


@contextmanager
def time_limit():
    """Called by the worker, around each test."""
    assert os.environ.get("QUORATE_SANDBOX") == str(os.getppid()), "run these tests with .ci/servers, and without -n"
    os.kill(os.getppid(), BEGIN)
    try:
        yield
    finally:
        os.kill(os.getppid(), END)


def needed_paths():
    names = ["QUORATE_TEST_DIR", "QUORATE_SQLLOGICTEST", "QUORATE_SCREENSHOTS", "CARGO_HOME", "RUSTUP_HOME", "HOME"]
    paths = [Path.cwd(), Path(os.environ["QUORATE"]).parent, *(Path(os.environ[name]) for name in names if name in os.environ)]
    return sorted({path.resolve() for path in paths if path.is_dir()})


def drop_mounts_of_other_tests(needed):
    """A new namespace has a copy of each mount, which would keep its loop device or FUSE process in use."""
    for line in reversed(Path("/proc/self/mounts").read_text().splitlines()):
        source, at = line.split()[:2]
        if source.startswith(("/dev/loop", "quorate")) and not any(path.is_relative_to(at) for path in needed):
            # Its test may have removed it meanwhile.
            subprocess.run(["umount", "--lazy", "--no-canonicalize", at], capture_output=True, check=False)


def make_private(directory, needed):
    """Covers a directory with an empty one, but for the needed paths in it."""
    kept = {path: os.open(path, os.O_PATH) for path in needed if directory in path.parents}
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", directory], check=True)
    for path, handle in kept.items():
        path.mkdir(parents=True, exist_ok=True)
        subprocess.run(["mount", "--no-canonicalize", "--rbind", f"/proc/1/fd/{handle}", path], check=True)
        os.close(handle)


def supervise(worker, seconds):
    """Reaps orphans until the worker ends, or its test takes too long. Returns the exit status."""

    def stop(*_):
        print(f"\na test has taken more than {seconds} s (QUORATE_TEST_SECONDS), and is killed", file=sys.stderr, flush=True)
        # The worker prints the stack of each thread, if it still can.
        os.kill(worker, signal.SIGABRT)
        signal.signal(signal.SIGALRM, lambda *_: os._exit(1))
        signal.alarm(2)

    signal.signal(signal.SIGALRM, stop)
    while True:
        pid, status = os.wait()
        if pid == worker:
            return int(status != 0)


def main():
    assert os.getpid() == 1, "only .ci/servers starts this, in new namespaces"
    needed, seconds = needed_paths(), int(os.environ["QUORATE_TEST_SECONDS"])
    drop_mounts_of_other_tests(needed)
    for directory in PRIVATE:
        make_private(directory, needed)
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    signal.signal(END, lambda *_: signal.alarm(0))
    signal.signal(BEGIN, lambda *_: signal.alarm(seconds))
    worker = os.posix_spawn(sys.executable, [sys.executable, *sys.argv[1:]], os.environ | {"QUORATE_SANDBOX": "1", "TMPDIR": "/tmp"})
    return supervise(worker, seconds)


if __name__ == "__main__":
    sys.exit(main())
