"""The Debian package and the tarball as their users get them."""

import gzip
import json
import sqlite3
import subprocess
import tempfile
from pathlib import Path

import pytest
from common import Case, run
from packages import ROOT, built

pytestmark = pytest.mark.long

FILES = [
    "bin/quorate",
    "lib/libquorate_sqlite.so",
    "lib/systemd/system/quorate@.service",
    "lib/systemd/system/quorate@.service.d/hardening.conf",
    "lib/systemd/system/quorate@.socket",
    "share/bash-completion/completions/quorate",
    "share/fish/vendor_completions.d/quorate.fish",
    "share/man/man1/quorate-settings.1.gz",
    "share/doc/quorate/LICENSE-THIRD-PARTY",
    "share/doc/quorate/quorate.cdx.json",
    "share/doc/quorate/manual/production.md",
]


class SystemPackages(Case):
    def check_files(self, prefix):
        self.assertEqual([name for name in FILES if not (prefix / name).is_file()], [])
        self.assertIn(b".TH QUORATE-SETTINGS", gzip.decompress((prefix / "share/man/man1/quorate-settings.1.gz").read_bytes()))

    def cover(self, directory):
        """Only this test sees what it changes in the directory, because its worker has mounts of its own."""
        upper, work = (self.enterContext(tempfile.TemporaryDirectory()) for _ in range(2))
        Path(upper).chmod(0o755)
        run("mount", "-t", "overlay", "-o", f"lowerdir={directory},upperdir={upper},workdir={work}", "overlay", directory)
        self.addCleanup(run, "umount", "--lazy", directory)

    def test_the_debian_package_is_installed_runs_the_demo_and_is_removed(self):
        (package,) = built().glob("quorate_*.deb")
        for directory in ["/usr", "/var/lib/dpkg", "/var/cache", "/var/log"]:
            self.cover(directory)
        # A container may be set up to leave out manuals.
        run("dpkg", "--path-include=/usr/share/*", "--install", package)
        self.check_files(Path("/usr"))
        self.assertEqual(run("dpkg", "--verify", "quorate"), "")
        self.assertTrue(run("/usr/bin/quorate", "demo", self.dir, ROOT / "Cargo.lock"))
        database = sqlite3.connect(":memory:")
        database.enable_load_extension(True)
        database.load_extension("libquorate_sqlite")
        database.close()
        # It only warns of a line that it does not know.
        command = ["systemd-analyze", "verify", "quorate@db.service", "quorate@db.socket"]
        verified = subprocess.run(command, capture_output=True, text=True, timeout=60, check=True)
        self.assertNotIn("quorate", verified.stdout + verified.stderr)
        run("dpkg", "--remove", "quorate")
        self.assertEqual([name for name in FILES if Path("/usr", name).exists()], [])

    def test_the_debian_package_depends_on_what_its_unit_runs(self) -> None:
        (package,) = built().glob("quorate_*.deb")
        depends = {entry.split()[0] for entry in run("dpkg-deb", "--field", package, "Depends").split(",")}
        unit = (ROOT / "examples/systemd/quorate@.service").read_text()
        programs = {line.split("=", 1)[1].split()[0] for line in unit.splitlines() if line.startswith("Exec")}
        self.assertIn("kill", programs)
        for program in programs - {"quorate"}:
            owners = {line.split(":")[0] for line in run("dpkg", "--search", f"*/bin/{program}").splitlines()}
            self.assertTrue(owners & depends, f"{program} is in {owners}")

    def test_lintian_reports_no_error_and_no_warning(self) -> None:
        (package,) = built().glob("quorate_*.deb")
        run("lintian", "--allow-root", "--no-cfg", "--no-override", "--fail-on", "error,warning", package)

    def test_the_tarball_has_the_same_with_checksums(self):
        (archive,) = built().glob("quorate-*.tar.gz")
        run("tar", "--extract", "--file", archive, "--strip-components=1", "--directory", self.dir)
        self.check_files(self.dir)
        run("sha256sum", "--check", "--strict", "share/doc/quorate/SHA256SUMS", cwd=self.dir)
        self.assertIn("created volume", run(self.dir / "bin/quorate", "create", self.dir / "db"))
        self.assertEqual(run("sha256sum", "--check", "--strict", "SHA256SUMS", cwd=built()).count(": OK"), 5)

    def test_the_bill_of_materials_has_what_is_linked_and_no_test_tool(self):
        (path,) = built().glob("*.cdx.json")
        bill = json.loads(path.read_text())
        names = {component["name"] for component in bill["components"]}
        self.assertEqual(names & {"lz4_flex", "aws-lc-sys", "proptest", "quorate"}, {"lz4_flex", "aws-lc-sys"})
        self.assertEqual([c["name"] for c in bill["components"] if not (c.get("hashes") and c.get("licenses"))], [])
        known = {component["bom-ref"] for component in [bill["metadata"]["component"], *bill["components"]]}
        self.assertEqual({url for use in bill["dependencies"] for url in [use["ref"], *use["dependsOn"]]}, known)
