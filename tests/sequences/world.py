"""The model of one sequence, together with its directory and its processes."""

import json
import zlib
from pathlib import Path

from shell import Shell

# The large file fills a stripe of fragments.
INPUT_BYTES = {"empty": 0, "small": 100, "medium": 70_000, "large": 9 << 20}


def checksum(path):
    return zlib.crc32(Path(path).read_bytes())


class World:
    def __init__(self):
        self.shell = Shell()
        # Volumes and buckets, by name.
        self.families = {}
        self.processes = []
        # A volume has got its key after its creation, so it and its copies may have plain pages.
        self.has_late_key = False
        # A stored volume knows its bucket by a path that is gone, so it and its successors cannot tell the standbys there.
        self.has_moved_bucket = False
        self.key_files = {}
        # Every state that a check has seen.
        self.states = []
        # What the files of each family looked like at its last check, and its model then.
        self.checked = {}
        self.has_killed = False
        self.count = 0

    def number(self):
        """A number that no earlier call has returned."""
        self.count += 1
        return self.count

    def volume_names(self):
        return [name for name, family in self.families.items() if not family.is_bucket]

    def bucket_names(self):
        return [name for name, family in self.families.items() if family.is_bucket]

    def running(self, job=None, **fields):
        wanted = fields | ({"job": job} if job else {})
        return [process for process in self.processes if all(getattr(process, name) == value for name, value in wanted.items())]

    def end(self, processes, how="TERM"):
        for process in reversed(list(processes)):
            self.processes.remove(process)
            self.shell.end(process, how)
            family = self.families[process.family]
            if "--late hold" in process.popen.args[-1] and family.role == "primary":
                # Commits would wait for a backup that no longer runs.
                self.shell.must(f"quorate backup stop {family.argument} --force --destroy")
                family.peer = None

    def input_file(self, name):
        if not Path(name).exists():
            self.shell.must(f"head -c {INPUT_BYTES[name]} /dev/urandom >{name}")
        return checksum(name)

    def key_file(self, name):
        if not Path(name).exists():
            self.key_files[json.loads(self.shell.must(f"quorate key new {name} --json"))["id"]] = name
        return name

    def replicate(self):
        """Does to the model what the running backups and standbys must do."""
        for process in self.running("backup"):
            self.families[process.bucket].copy_from(self.families[process.family])
        for process in self.running("follow"):
            self.families[process.family].copy_from(self.families[process.bucket])
