"""What each volume and bucket must hold. Nothing here does I/O."""

from copy import deepcopy
from dataclasses import dataclass, field


class Failure(Exception):
    """A broken promise. A shorter sequence counts as the same failure if its `kind` is the same."""

    def __init__(self, kind, detail=""):
        super().__init__(f"{kind}: {detail}")
        self.kind = kind


def require(holds, kind, detail=""):
    if not holds:
        raise Failure(kind, detail)


def require_equal(found, expected, kind):
    require(found == expected, kind, f"expected {expected!r}, found {found!r}")


@dataclass(frozen=True)
class Step:
    """A command, or something that happens to disks and processes. It keeps its meaning if other steps are left out."""

    rule: str
    family: str = "a"
    fork: str = ""
    words: tuple = ()
    flags: tuple = ()
    # Chooses among the keys of the volume. None gives it a wrong one.
    key: int | None = 0
    # The seconds after which the command is killed.
    kill: float = 0
    # Whether it also runs if it must fail. Otherwise most steps would name something that is not there.
    tries_refusal: bool = True


@dataclass
class State:
    tables: dict = field(default_factory=dict)
    # The checksum of each file, or the rows of a SQLite database.
    files: dict = field(default_factory=dict)
    # The rows of each database server. Only a running server shows them.
    servers: dict = field(default_factory=dict, compare=False)


@dataclass
class Volume:
    """A field that is None is not promised. The next check fills it in, and from then on it must stay."""

    state: State = field(default_factory=State)
    snapshots: dict | None = field(default_factory=dict)
    window: int | None = None
    cold: str | None = None
    protection: str | None = "off"
    no_backup: bool = False
    # Restore points other than snapshots: for each placeholder its text and its state.
    points: dict = field(default_factory=dict)


@dataclass
class Family:
    """A volume with its named forks, or their backup."""

    argument: str
    # By the value of --fork. The volume itself has the empty name.
    volumes: dict = field(default_factory=lambda: {"": Volume()})
    keys: list = field(default_factory=list)
    # primary, standby, fenced, or replaced: another volume has taken its bucket, which it may not know yet.
    role: str = "primary"
    # The bucket that a volume has shipped to or follows; the volume that ships to a bucket.
    peer: str | None = None
    # Copies with the same lineage can follow each other.
    lineage: str | None = None
    # The promotions in a bucket, or those that a standby has seen for certain.
    promotions: int = 0
    # The disk that may lack something, and whether it is unplugged.
    weak_disk: int | None = None
    is_disk_away: bool = False
    # The forks that a backup has left out. Their names stay taken.
    forks_elsewhere: set = field(default_factory=set)
    # The forks of which only the files were deleted, because the volume could not be written. A backup may still have them.
    forks_without_files: set = field(default_factory=set)
    # A restore has not ended.
    is_partial: bool = False
    # It was restored with --at. The next check takes its keys as they are, and its forks if their states were once acknowledged.
    is_from_past: bool = False
    # It has taken over a backup. That backup lacks any log that the volume had freed by then.
    has_adopted: bool = False
    # An earlier release has written it, with a key.
    is_encrypted_by_earlier_release: bool = False

    @property
    def is_bucket(self):
        return "://" in self.argument

    @property
    def disks(self):
        return self.argument.split(",") if "," in self.argument else [f"{self.argument}/az-{n}" for n in range(3)]

    def below(self, fork):
        """This volume, its forks and theirs."""
        return {name: volume for name, volume in self.volumes.items() if is_within(name, fork)}

    def is_left_out(self, fork):
        return any(volume.no_backup for name, volume in self.volumes.items() if is_within(fork, name))

    def copy_from(self, origin):
        """Takes what a backup carries. Settings, and the forks that a backup leaves out, stay where they are."""
        before = self.volumes
        local = {name: volume for name, volume in before.items() if self.is_left_out(name)}
        self.volumes = {name: deepcopy(volume) for name, volume in origin.volumes.items() if not origin.is_left_out(name)}
        for name, volume in self.volumes.items():
            volume.cold = None
            volume.protection = None if name else before[name].protection
        self.volumes |= local
        self.forks_elsewhere = origin.forks_elsewhere | set(filter(origin.is_left_out, origin.volumes))
        self.forks_without_files = set(origin.forks_without_files)
        self.keys = list(origin.keys)
        self.lineage = origin.lineage

    def contents(self):
        return {name: volume.state for name, volume in self.volumes.items()}


def is_within(name, fork):
    return not fork or f"{name}/".startswith(f"{fork}/")


def fork_name(parent, name):
    return f"{parent}/{name}" if parent else name
