#!/usr/bin/env python3
"""Builds a wheel, an npm archive, a tarball and a Debian package, each with the command and the SQLite extension.

The last two also have the man pages, the completions and the units for systemd. A bill of materials and the checksums are put
beside them. Needs cargo and binutils, and dpkg-deb for the Debian package. Prints the paths of the files.
DEBFULLNAME and DEBEMAIL set the maintainer of the Debian package.
"""

from __future__ import annotations

import argparse
import base64
import email.utils
import gzip
import hashlib
import io
import json
import os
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
KINDS = ["wheel", "npm", "tarball", "deb"]
# The names of a processor in an ELF header, in a wheel's tag, in npm, and in Debian.
PROCESSORS = {"X86-64": ("x86_64", "x64", "amd64"), "AArch64": ("aarch64", "arm64", "arm64")}
COMPLETIONS = {"bash": "bash-completion/completions/quorate", "fish": "fish/vendor_completions.d/quorate.fish"}
UNITS = ["quorate@.service", "quorate@.service.d/hardening.conf", "quorate@.socket"]
# The unit's reload runs `kill`. All else that `serve` runs as root is in Debian's essential packages.
UNIT_DEPENDS = "procps"
DESCRIPTION = """tables, files and SQL databases in six verified copies
 quorate keeps one log in six copies on three disks of one machine, and
 repairs them in the background. SQLite, PostgreSQL and MariaDB run on it
 unchanged. This package has the command and the extension for SQLite."""
# Running services go on with the old program until they are restarted.
RELOAD_UNITS = b"#!/bin/sh\nset -e\nif [ -d /run/systemd/system ]; then\n    systemctl daemon-reload || true\nfi\n"
# A manylinux wheel may expect these of a system.
SYSTEM_LIBRARY = re.compile(r"(libc|libm|libdl|librt|libpthread|libgcc_s|ld-linux[-\w]*)\.so\.\d")

Files = dict[str, bytes]


def output(*command: str | Path) -> str:
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout


def stripped(binary: Path, level: str) -> bytes:
    with tempfile.TemporaryDirectory() as directory:
        copy = Path(directory, binary.name)
        output("strip", level, "-o", copy, binary)
        return copy.read_bytes()


def platform(headers: str) -> tuple[str, dict[str, list[str]], dict[str, str]]:
    """A wheel's platform tag, npm's fields and Debian's, from what readelf says of the binaries."""
    known = [names for machine, names in PROCESSORS.items() if re.search(f"Machine:.*{machine}", headers)]
    if len(known) != 1:
        sys.exit(f"the packages are built only for {' and '.join(PROCESSORS)}: use the extension itself on this processor")
    processor, cpu, architecture = known[0]
    # Packed relocations have a version without a number.
    glibc = [int(minor) for minor in re.findall(r"Name: GLIBC_2\.(\d+)", headers.replace("GLIBC_ABI_DT_RELR", "GLIBC_2.36"))]
    fields = {"cpu": [cpu], "libc": ["glibc" if glibc else "musl"]}
    if glibc and all(map(SYSTEM_LIBRARY.fullmatch, re.findall(r"Shared library: \[(.*)\]", headers))):
        debian = {"Architecture": architecture, "Depends": f"libc6 (>= 2.{max(17, *glibc)}), libgcc-s1, {UNIT_DEPENDS}"}
        return f"manylinux_2_{max(17, *glibc)}_{processor}", fields, debian
    return f"linux_{processor}", fields, {}


def dependencies(metadata: dict[str, Any]) -> dict[str, list[str]]:
    """The ids of quorate and of the crates that the binaries are built from, each with those that it uses."""
    nodes = {node["id"]: node for node in metadata["resolve"]["nodes"]}
    used: dict[str, list[str]] = {}
    pending = [metadata["resolve"]["root"]]
    while pending:
        if (crate := pending.pop()) not in used:
            used[crate] = [use["pkg"] for use in nodes[crate]["deps"] if any(kind["kind"] is None for kind in use["dep_kinds"])]
            pending += used[crate]
    return used


def bill_of_materials(metadata: dict[str, Any]) -> bytes:
    """The crates in the format CycloneDX, with their checksums from Cargo.lock."""
    used = dependencies(metadata)
    locked = re.findall(r'name = "(.*)"\nversion = "(.*)"\nsource = .*\nchecksum = "(.*)"', (ROOT / "Cargo.lock").read_text())
    digests = {(name, version): checksum for name, version, checksum in locked}
    components = {}
    for crate in (crate for crate in metadata["packages"] if crate["id"] in used):
        name, version = crate["name"], crate["version"]
        url = f"pkg:cargo/{name}@{version.replace('+', '%2B')}"
        component = {"type": "library", "bom-ref": url, "name": name, "version": version, "purl": url}
        if crate["license"]:
            component["licenses"] = [{"expression": re.sub(" ?/ ?", " OR ", crate["license"])}]
        if (name, version) in digests:
            component["hashes"] = [{"alg": "SHA-256", "content": digests[name, version]}]
        components[crate["id"]] = component
    urls = {crate: component["purl"] for crate, component in components.items()}
    root = components.pop(metadata["resolve"]["root"]) | {"type": "application"}
    bill = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {"component": root},
        "components": list(components.values()),
        "dependencies": [{"ref": url, "dependsOn": [urls[use] for use in used[crate]]} for crate, url in urls.items()],
    }
    return f"{json.dumps(bill, indent=1)}\n".encode()


def notices(metadata: dict[str, Any]) -> bytes:
    """The licences of the crates that the binaries are built from. Equal texts are given once."""
    used = dependencies(metadata).keys() - {metadata["resolve"]["root"]}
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
    return 0o755 if Path(name).name in (COMMAND, EXTENSION, "postinst", "postrm") and "/share/" not in f"/{name}" else 0o644


def write_tar(path: Path, files: Files, time: int = 0) -> Path:
    with gzip.GzipFile(path, "wb", compresslevel=3, mtime=0) as packed, tarfile.open(fileobj=packed, mode="w") as archive:
        for file, data in files.items():
            entry = tarfile.TarInfo(file)
            entry.size, entry.mode, entry.mtime = len(data), mode(file), time
            archive.addfile(entry, io.BytesIO(data))
    return path


def checksums(files: Files, algorithm: str) -> bytes:
    return "".join(f"{hashlib.new(algorithm, data).hexdigest()}  {name}\n" for name, data in files.items()).encode()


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
    return write_tar(out / f"{manifest['name']}-{crate['version']}.tgz", below("package", files))


def installation(command: Path, binaries: Files, documents: Files) -> Files:
    """The files below /usr or /usr/local, but for the completions of zsh."""
    files = {f"bin/{COMMAND}": binaries[COMMAND], f"lib/{EXTENSION}": binaries[EXTENSION]}
    files |= {f"lib/systemd/system/{name}": (ROOT / "examples/systemd" / name).read_bytes() for name in UNITS}
    files |= {f"share/{name}": output(command, "completions", shell).encode() for shell, name in COMPLETIONS.items()}
    with tempfile.TemporaryDirectory() as pages:
        output(command, "man", pages)
        files |= {f"share/man/man1/{name}.gz": gzip.compress(page, mtime=0) for name, page in read(Path(pages), "*").items()}
    documents = documents | read(ROOT, "CHANGELOG.md", "SECURITY.md")
    documents |= read(ROOT / "examples/monitoring", "alerts.yml", "grafana.json")
    manual = read(ROOT / "src/manual", "*.md") | below("pictures", read(ROOT / "src/manual/pictures", "*"))
    return files | below("share/doc/quorate", documents | below("manual", manual))


def debian_files(installed: Files, command: Path, extension: Path) -> Files:
    """The files below /usr. Debian's policy requires binaries without symbols, and a private directory for a plugin."""
    files = {name: data for name, data in installed.items() if name != f"lib/{EXTENSION}"}
    files[f"bin/{COMMAND}"] = stripped(command, "--strip-all")
    files[f"lib/quorate/{EXTENSION}"] = stripped(extension, "--strip-unneeded")
    return files


def debian_changelog(version: str, maintainer: str, time: int) -> bytes:
    entry = f"quorate ({version}) unstable; urgency=medium\n\n  * See CHANGELOG.md for the changes and the upgrade steps.\n\n"
    date = email.utils.formatdate(time).replace("-0000", "+0000")
    return gzip.compress(f"{entry} -- {maintainer}  {date}\n".encode(), mtime=0)


def debian_package(out: Path, crate: dict[str, Any], fields: dict[str, str], contents: Files, time: int) -> Path:
    if not fields:
        sys.exit("the binaries need other libraries than those of Debian's base system: leave out the .deb with --only")
    # Cargo's 1.0.0-rc.1 sorts before 1.0.0 only with a tilde.
    version = crate["version"].replace("-", "~")
    licences = contents["share/doc/quorate/LICENSE-MIT"]
    licences += b"\nOr, at your choice, LICENSE-APACHE. See also LICENSE-THIRD-PARTY.\n"
    # The field requires an address. The project has none, so the default uses a domain that is reserved as invalid.
    maintainer = f"{os.getenv('DEBFULLNAME', 'The quorate authors')} <{os.getenv('DEBEMAIL', 'no-address@quorate.invalid')}>"
    documents = {"copyright": licences, "changelog.gz": debian_changelog(version, maintainer, time)}
    files = below("usr", contents | below("share/doc/quorate", documents))
    control = {
        "Package": "quorate",
        "Version": version,
        **fields,
        "Recommends": "ca-certificates, fuse3",
        "Suggests": "postgresql | mariadb-server, sqlite3, openssh-client",
        "Installed-Size": sum(len(data) // 1024 + 1 for data in files.values()),
        "Maintainer": maintainer,
        "Section": "database",
        "Priority": "optional",
        "Description": DESCRIPTION,
    }
    about = {"control": "".join(f"{name}: {value}\n" for name, value in control.items()).encode()}
    about |= {"md5sums": checksums(files, "md5"), "postinst": RELOAD_UNITS, "postrm": RELOAD_UNITS}
    path = out.resolve() / f"quorate_{version}_{fields['Architecture']}.deb"
    with tempfile.TemporaryDirectory() as directory:
        for name, data in (files | below("DEBIAN", about)).items():
            file = Path(directory, name)
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(data)
            file.chmod(mode(name))
        # With this link SQLite finds the extension by its name alone.
        link = Path(directory, "usr/lib", EXTENSION)
        link.symlink_to(f"quorate/{EXTENSION}")
        link.resolve().chmod(0o644)
        # The umask must not decide the modes of /usr and its directories.
        for inner, _, _ in os.walk(directory):
            Path(inner).chmod(0o755)
        output("env", f"SOURCE_DATE_EPOCH={time}", "dpkg-deb", "--root-owner-group", "-Zgzip", "-z3", "--build", directory, path)
    return path


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--out", type=Path, metavar="DIR", help="where the files go (default: target/packages)")
    parser.add_argument("--built", type=Path, metavar="DIR", help="pack a build that exists, such as target/debug")
    parser.add_argument("--only", nargs="+", choices=KINDS, default=KINDS, help="build only these packages")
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
    headers = output("env", "LC_ALL=C", "readelf", "--file-header", "--dynamic", "--version-info", "--wide", *paths)
    tag, npm_fields, debian_fields = platform(headers)
    binaries = {path.name: stripped(path, "--strip-debug") for path in paths}
    licences = read(ROOT, "LICENSE-*") | {"LICENSE-THIRD-PARTY": notices(metadata)}
    out = arguments.out or target / "packages"
    out.mkdir(parents=True, exist_ok=True)
    name = f"quorate-{crate['version']}"
    bill = out / f"{name}.cdx.json"
    bill.write_bytes(bill_of_materials(metadata))
    installed = installation(paths[0], binaries, licences | {"quorate.cdx.json": bill.read_bytes()})
    zsh = output(paths[0], "completions", "zsh").encode()
    time = int(os.environ.get("SOURCE_DATE_EPOCH", paths[0].stat().st_mtime))
    made = [bill]
    if "wheel" in arguments.only:
        made.append(wheel(out, crate, tag, binaries, licences))
    if "npm" in arguments.only:
        made.append(npm_archive(out, crate, npm_fields, binaries | licences))
    if "tarball" in arguments.only:
        files = installed | {"share/zsh/site-functions/_quorate": zsh}
        files["share/doc/quorate/SHA256SUMS"] = checksums(files, "sha256")
        made.append(write_tar(out / f"{name}-{host}.tar.gz", below(name, files), time))
    if "deb" in arguments.only:
        files = debian_files(installed, *paths) | {"share/zsh/vendor-completions/_quorate": zsh}
        made.append(debian_package(out, crate, debian_fields, files, time))
    (out / "SHA256SUMS").write_bytes(checksums({path.name: path.read_bytes() for path in made}, "sha256"))
    print(*made, out / "SHA256SUMS", sep="\n")


if __name__ == "__main__":
    try:
        main()
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"the packages were not built: {error}")
