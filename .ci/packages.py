#!/usr/bin/env python3
"""Builds a wheel and an npm archive, each with the SQLite extension and the command. Needs cargo and binutils.

Their sources are in src/sqlite/packages. Prints the paths of the two files.
"""

from __future__ import annotations

import argparse
import base64
import gzip
import hashlib
import io
import json
import re
import subprocess
import sys
import tarfile
import tempfile
import zipfile
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
SOURCES = ROOT / "src/sqlite/packages"
COMMAND, EXTENSION = "quorate", "libquorate_sqlite.so"
FEATURES = ["--locked", "--features", "full"]
SUMMARY = "SQLite databases in six verified copies on three disks: the loadable extension and the command of quorate"
# The names of a processor in an ELF header, in a wheel's tag, and in npm.
PROCESSORS = {"X86-64": ("x86_64", "x64"), "AArch64": ("aarch64", "arm64")}
# A manylinux wheel may expect these of a system.
SYSTEM_LIBRARY = re.compile(r"(libc|libm|libdl|librt|libpthread|libgcc_s|ld-linux[-\w]*)\.so\.\d")

Files = dict[str, bytes]


def output(*command: str | Path) -> str:
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout


def stripped(binary: Path) -> bytes:
    with tempfile.TemporaryDirectory() as directory:
        copy = Path(directory, binary.name)
        output("strip", "--strip-debug", "-o", copy, binary)
        return copy.read_bytes()


def platform(headers: str) -> tuple[str, dict[str, list[str]]]:
    """A wheel's platform tag and npm's fields, from what readelf says of the binaries."""
    known = [names for machine, names in PROCESSORS.items() if re.search(f"Machine:.*{machine}", headers)]
    if len(known) != 1:
        sys.exit(f"the packages are built only for {' and '.join(PROCESSORS)}: use the extension itself on this processor")
    processor, cpu = known[0]
    # Packed relocations have a version without a number.
    glibc = [int(minor) for minor in re.findall(r"Name: GLIBC_2\.(\d+)", headers.replace("GLIBC_ABI_DT_RELR", "GLIBC_2.36"))]
    fields = {"cpu": [cpu], "libc": ["glibc" if glibc else "musl"]}
    if glibc and all(map(SYSTEM_LIBRARY.fullmatch, re.findall(r"Shared library: \[(.*)\]", headers))):
        return f"manylinux_2_{max(17, *glibc)}_{processor}", fields
    return f"linux_{processor}", fields


def notices(metadata: dict[str, Any]) -> bytes:
    """The licences of the crates that the binaries are built from. Equal texts are given once."""
    nodes = {node["id"]: node for node in metadata["resolve"]["nodes"]}
    used, pending = set(), [metadata["resolve"]["root"]]
    while pending:
        for dependency in nodes[pending.pop()]["deps"]:
            if dependency["pkg"] not in used and any(use["kind"] is None for use in dependency["dep_kinds"]):
                used.add(dependency["pkg"])
                pending.append(dependency["pkg"])
    crates = [crate for crate in metadata["packages"] if crate["id"] in used]
    texts: dict[str, list[str]] = {}
    for crate in crates:
        for file in sorted(Path(crate["manifest_path"]).parent.iterdir()):
            if file.is_file() and re.match("licen[cs]e|copying|copyright|notice", file.name, re.IGNORECASE):
                texts.setdefault(file.read_text("utf-8", "replace").strip(), []).append(crate["name"])
    lines = ["The binaries are built from these crates, too.\n"]
    lines += [f"{crate['name']} {crate['version']}: {crate['license']}" for crate in crates]
    lines += [f"\n==== {', '.join(names)}\n\n{text}" for text, names in texts.items()]
    return "\n".join([*lines, ""]).encode()


def below(directory: str, files: Files) -> Files:
    return {f"{directory}/{name}": data for name, data in files.items()}


def read(directory: Path, *patterns: str) -> Files:
    return {file.name: file.read_bytes() for pattern in patterns for file in sorted(directory.glob(pattern))}


def mode(name: str) -> int:
    return 0o755 if Path(name).name in (COMMAND, EXTENSION) else 0o644


def wheel(out: Path, crate: dict[str, Any], tag: str, binaries: Files, licences: Files) -> Path:
    # Cargo's 1.0.0-rc.1 is Python's 1.0.0rc1.
    version = re.sub(r"-(a|b|rc)[a-z]*\.?", r"\1", crate["version"])
    name = f"quorate_sqlite-{version}"
    metadata = [
        "Metadata-Version: 2.4",
        "Name: quorate-sqlite",
        f"Version: {version}",
        f"Summary: {SUMMARY}",
        f"License-Expression: {crate['license']}",
        *(f"License-File: {licence}" for licence in licences),
        "Classifier: Operating System :: POSIX :: Linux",
        "Classifier: Topic :: Database",
        "Classifier: Typing :: Typed",
        "Requires-Python: >=3.9",
        "Description-Content-Type: text/markdown",
        "",
        (SOURCES / "README.md").read_text(),
    ]
    about = {
        "METADATA": "\n".join(metadata).encode(),
        "WHEEL": f"Wheel-Version: 1.0\nGenerator: quorate\nRoot-Is-Purelib: false\nTag: py3-none-{tag}\n".encode(),
        "entry_points.txt": b"[console_scripts]\nquorate = quorate_sqlite.__main__:main\n",
        **below("licenses", licences),
    }
    files = below("quorate_sqlite", read(SOURCES / "python/quorate_sqlite", "*.py", "py.typed") | binaries)
    files |= below(f"{name}.dist-info", about)
    record = ""
    for file, data in files.items():
        digest = base64.urlsafe_b64encode(hashlib.sha256(data).digest()).decode().rstrip("=")
        record += f"{file},sha256={digest},{len(data)}\n"
    files[f"{name}.dist-info/RECORD"] = f"{record}{name}.dist-info/RECORD,,\n".encode()
    path = out / f"{name}-py3-none-{tag}.whl"
    with zipfile.ZipFile(path, "w") as archive:
        for file, data in files.items():
            entry = zipfile.ZipInfo(file)
            entry.external_attr = (0o100000 | mode(file)) << 16
            archive.writestr(entry, data, zipfile.ZIP_DEFLATED, compresslevel=3)
    return path


def npm_archive(out: Path, crate: dict[str, Any], fields: dict[str, list[str]], contents: Files) -> Path:
    manifest = json.loads((SOURCES / "node/package.json").read_text())
    manifest |= {"version": crate["version"], "description": SUMMARY, "license": crate["license"], **fields}
    files = {"package.json": f"{json.dumps(manifest, indent=2)}\n".encode()}
    files |= read(SOURCES / "node", "*.js", "*.d.ts") | read(SOURCES, "README.md") | contents
    path = out / f"{manifest['name']}-{crate['version']}.tgz"
    with gzip.GzipFile(path, "wb", compresslevel=3, mtime=0) as packed, tarfile.open(fileobj=packed, mode="w") as archive:
        for file, data in below("package", files).items():
            entry = tarfile.TarInfo(file)
            entry.size, entry.mode = len(data), mode(file)
            archive.addfile(entry, io.BytesIO(data))
    return path


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--out", type=Path, metavar="DIR", help="where the two files go (default: target/packages)")
    parser.add_argument("--built", type=Path, metavar="DIR", help="pack a build that exists, such as target/debug")
    arguments = parser.parse_args()
    host = output("rustc", "--print", "host-tuple").strip()
    metadata = json.loads(output("cargo", "metadata", "--format-version", "1", "--filter-platform", host, *FEATURES))
    crate = next(crate for crate in metadata["packages"] if crate["id"] == metadata["resolve"]["root"])
    target = Path(metadata["target_directory"])
    if not arguments.built:
        output("cargo", "build", "--release", *FEATURES, "--bin", COMMAND, "--example", "quorate_sqlite")
    built = (arguments.built or target / "release").resolve()
    paths = [built / COMMAND, built / "examples" / EXTENSION]
    if output(paths[0], "--version").split()[1] != crate["version"]:
        sys.exit(f"{paths[0]} is not of version {crate['version']}: build it again")
    tag, fields = platform(output("env", "LC_ALL=C", "readelf", "--file-header", "--dynamic", "--version-info", "--wide", *paths))
    binaries = {path.name: stripped(path) for path in paths}
    licences = read(ROOT, "LICENSE-*") | {"LICENSE-THIRD-PARTY": notices(metadata)}
    out = arguments.out or target / "packages"
    out.mkdir(parents=True, exist_ok=True)
    print(wheel(out, crate, tag, binaries, licences))
    print(npm_archive(out, crate, fields, binaries | licences))


if __name__ == "__main__":
    try:
        main()
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"the packages were not built: {error}")
