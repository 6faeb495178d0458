"""The sides of a comparison, and the place where the database of each one runs."""

from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from pathlib import Path

from .. import build, sides
from ..subject import Job, Sizes
from . import file_systems, groups, storage
from .storage import Storage

BUILDS = ("quorate", "release")
PEERS = ("mirror", "raid1c3", "replicas", "ext4")
# The two forms of the side `mirror`, as the tables name them.
MD = "md RAID 1"
PERFECT = "modeled mirror"
MD_NEEDS = ("md", "mdadm")


@dataclass(frozen=True)
class Side:
    name: str
    # The command of a build. A peer has none.
    quorate: Path | None = None
    # These replace the sizes of the work.
    sizes: Sizes = field(default_factory=dict)
    # The embedded engine, in a comparison of libraries. Its name then stands before that of a peer's disks.
    engine: str = ""

    @property
    def layout(self) -> str:
        """How the side uses its disks."""
        return self.name.removeprefix(f"{self.engine} on ")


def mirror_on(kind: Storage) -> Side:
    """Without md, only modeled disks have a mirror. Elsewhere one plain copy is the nearest to it."""
    if not build.missing(MD_NEEDS):
        return Side(MD)
    return Side(PERFECT if kind.model else "ext4")


class Place:
    """A side's own disks, file systems and control groups. They last as long as `stack`."""

    def __init__(self, job: Job, stack: ExitStack, side: Side, kind: Storage) -> None:
        programs = job.programs | ({"quorate": side.quorate} if side.quorate else {})
        self.job = replace(job, at=job.at / side.name.replace(" ", "-"), programs=programs, sizes=job.sizes | side.sizes)
        self.job.at.mkdir()
        self.job.at.chmod(0o755)
        # A directory that all sides share.
        self.shared = job.at
        self.stack = stack
        self.side = side
        self.volume = ""
        if side.layout == PERFECT and kind.model:
            self.disks = stack.enter_context(storage.modelled(kind.model, self.job, 1, mirrors=3))
        else:
            self.disks = stack.enter_context(kind.disks(self.job, 1 if side.layout == "ext4" else 3))
        self.mounts = self.mount(self.disks.devices)
        self.servers = stack.enter_context(groups.group())
        self.clients = stack.enter_context(groups.group())

    def mount(self, devices: list[str]) -> list[Path]:
        runner = self.job.runner
        if self.side.layout == "raid1c3":
            return [self.stack.enter_context(file_systems.raid1c3(runner, self.job.at, devices))]
        if self.side.layout == MD:
            devices = [self.stack.enter_context(file_systems.raid1(runner, devices))]
        return [self.stack.enter_context(file_systems.ext4(runner, self.job.at, device)) for device in devices]

    def create_volume(self, *options: str) -> str:
        blocks = ["--small-blocks"] if self.job.sizes["block"] == 512 else []
        self.volume = sides.new_volume(self.job, self.mounts, *blocks, *options)
        return self.volume

    def sync(self) -> None:
        self.job.runner.run("sync", "--file-system", *self.mounts)

    def release(self) -> None:
        """Ends the clients, and lets the servers run at full speed."""
        self.clients.kill()
        self.servers.thaw()
        self.disks.limit(False)
