"""Builds the benchmarks, and finds what they need besides."""

import json
import os
import shutil
import subprocess
from pathlib import Path

from .disks import BLKIO, CGROUP2
from .process import Failed

ROOT = Path(__file__).resolve().parents[2]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
ROCKSDB = Path(os.environ.get("ROCKSDB_LIB_DIR", TARGET / "rocksdb/lib")).resolve()
# Where .ci/servers installs MinIO.
TESTS_MINIO = "/var/cache/quorate-ci/minio/bin"
# Debian's Python can load extensions of SQLite.
PYTHON = "/usr/bin/python3"
MARIADBD = "/usr/sbin/mariadbd"
LAST_RELEASE = "412c894a"
RELEASE_SOURCES = TARGET / "releases" / LAST_RELEASE
# The longest time of one build, in seconds.
LIMIT = 3600

# The arguments of `cargo build` for each package. One set of features serves the command and all benchmarks.
PACKAGES = {
    "quorate": [
        *["--target-dir", str(TARGET), "--features", "cli,sqlite,mount,serve,encrypt-aws-lc,backup-s3"],
        *["--bins", "--example=quorate_sqlite", "--bench=members", "--bench=backup", "--bench=sealed", "--bench=cold"],
        "--bench=tables",
    ],
    "peers": ["--target-dir", str(TARGET / "peers"), "--manifest-path", "benches/peers/Cargo.toml"],
    "modeldisk": ["--target-dir", str(TARGET / "modeldisk"), "--manifest-path", "benches/modeldisk/Cargo.toml", "--locked"],
    "release": [
        *["--target-dir", str(RELEASE_SOURCES / "target"), "--manifest-path", str(RELEASE_SOURCES / "Cargo.toml"), "--locked"],
        *["--features", "cli,sqlite,mount", "--bins", "--example=quorate_sqlite"],
    ],
}

MINIO = f"run `micromamba create -p {TARGET}/servers -c conda-forge minio-server minio-client`"
# How to get each program.
PROGRAMS = {
    PYTHON: "install python3",
    MARIADBD: "install mariadb-server",
    "addpart": "install util-linux",
    "fsfreeze": "install util-linux",
    "losetup": "install mount",
    "mc": MINIO,
    "mdadm": "install mdadm",
    "minio": MINIO,
    "mkfs.btrfs": "install btrfs-progs",
    "mkfs.ext4": "install e2fsprogs",
    "pgbench": "install postgresql",
    "setpriv": "install util-linux",
    "strip": "install binutils",
    "sysbench": "install sysbench",
    "unshare": "install util-linux",
    "wipefs": "install util-linux",
}
POSTGRES_SERVERS = list(Path("/usr/lib/postgresql").glob("*/bin/postgres"))
# Whether each other need is met, and what to say if it is not.
CONDITIONS = {
    "root": (os.geteuid() == 0, "root"),
    "fuse": (Path("/dev/fuse").exists(), "/dev/fuse"),
    "loop": (Path("/dev/loop-control").exists(), "loop devices"),
    "blkio": ((BLKIO / "cgroup.procs").exists(), f"control groups of version 1 in {BLKIO}"),
    "cgroup2": ((CGROUP2 / "cgroup.controllers").exists(), f"control groups of version 2 in {CGROUP2}"),
    "md": (Path("/proc/mdstat").exists(), "md in the kernel (run `modprobe raid1`, or leave `mirror` out of --sides)"),
    "btrfs in the kernel": (Path("/sys/fs/btrfs").exists(), "btrfs in the kernel (run `modprobe btrfs`)"),
    "postgres": (bool(POSTGRES_SERVERS), "a server in /usr/lib/postgresql (install postgresql)"),
    "rocksdb": (
        (ROCKSDB / "librocksdb.so").exists(),
        f"RocksDB 11.8 and libclang: run `micromamba create -p {TARGET}/rocksdb -c conda-forge rocksdb=11.8.1`, "
        + "or set ROCKSDB_LIB_DIR",
    ),
}


def find(program: str) -> str | None:
    return shutil.which(program, path=f"{TARGET}/servers/bin:{os.environ['PATH']}:{TESTS_MINIO}")


def installed_postgres() -> Path:
    """The programs of the distribution's newest PostgreSQL."""
    return max(POSTGRES_SERVERS, key=lambda server: float(server.parts[-3])).parent


def missing(needs: tuple[str, ...]) -> list[str]:
    """Names the needs that are not met, and how to meet them."""
    unmet = [text for is_met, text in (CONDITIONS[need] for need in needs if need not in PROGRAMS) if not is_met]
    return unmet + [f"{need} ({PROGRAMS[need]})" for need in needs if need in PROGRAMS and not find(need)]


def build(package: str) -> dict[str, Path]:
    """Returns the package's programs by their names."""
    command = ["cargo", "build", "--release", "--message-format=json-render-diagnostics", *PACKAGES[package]]
    variables = os.environ | {"ROCKSDB_LIB_DIR": str(ROCKSDB)}
    try:
        if package == "release":
            unpack_release()
        output = subprocess.check_output(command, cwd=ROOT, env=variables, text=True, timeout=LIMIT)
    except (OSError, subprocess.SubprocessError) as error:
        raise Failed(f"the build of {package} failed: {error}") from error
    messages = [json.loads(line) for line in output.splitlines()]
    programs = {message["target"]["name"]: Path(message["executable"]) for message in messages if message.get("executable")}
    return {"release": programs["quorate"]} if package == "release" else programs


def unpack_release() -> None:
    """The files get the time of their commit, so Cargo builds them only once."""
    archive = subprocess.check_output(["git", "archive", LAST_RELEASE], cwd=ROOT, timeout=LIMIT)
    RELEASE_SOURCES.mkdir(parents=True, exist_ok=True)
    subprocess.run(["tar", "-x", "-C", RELEASE_SOURCES], input=archive, timeout=LIMIT, check=True)


def finished(directory: Path) -> Path:
    """The command of a build that the user has made."""
    command = directory.resolve() / "quorate"
    if not command.is_file():
        raise Failed(f"{directory} has no program `quorate`")
    return command


def extension(quorate: Path) -> Path:
    """The SQLite extension beside the command, or where Cargo puts it."""
    beside = quorate.with_name("libquorate_sqlite.so")
    return beside if beside.exists() else quorate.parent / "examples" / beside.name


def commit() -> str:
    """The state of the sources, as far as Git knows it."""
    if not shutil.which("git"):
        return "unknown"
    asked = subprocess.run(["git", "rev-parse", "--short", "HEAD"], cwd=ROOT, capture_output=True, text=True, timeout=10, check=False)
    return asked.stdout.strip() or "unknown"
