"""Control groups of version 2, which freeze the processes of a side and count what they use."""

import re
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from ..disks import CGROUP2, undo
from ..turns import figure


class Group:
    def __init__(self, path: Path) -> None:
        self.path = path
        # The words before a command that is to run in the group.
        self.enter = ("sh", "-c", 'echo 0 >"$0" && exec "$@"', path / "cgroup.procs")

    def freeze(self) -> None:
        """Does not wait: a process in a call to a frozen mount never counts as frozen."""
        (self.path / "cgroup.freeze").write_text("1")

    def thaw(self) -> None:
        (self.path / "cgroup.freeze").write_text("0")

    def kill(self) -> None:
        (self.path / "cgroup.kill").write_text("1")

    def processor_seconds(self) -> float:
        return figure(r"usage_usec (\d+)", (self.path / "cpu.stat").read_text()) / 1e6

    def memory_bytes(self) -> int:
        """Without programs and the kernel's cache."""
        total = 0
        for process in (self.path / "cgroup.procs").read_text().split():
            # A process that has just ended has no memory.
            with suppress(FileNotFoundError, ProcessLookupError):
                text = Path("/proc", process, "smaps_rollup").read_text()
                total += sum(int(kib) << 10 for kib in re.findall(r"Pss_(?:Anon|Shmem): +(\d+)", text))
        return total


@contextmanager
def group() -> Iterator[Group]:
    new = Group(Path(tempfile.mkdtemp(prefix="quorate-measure-", dir=CGROUP2)))
    try:
        new.path.chmod(0o755)
        yield new
    finally:
        new.kill()
        undo("rmdir", new.path)
