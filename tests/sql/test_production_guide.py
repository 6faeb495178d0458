"""Runs the commands of src/manual/production.md on fresh Debian systems, in containers without a network."""

import re
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest
from common import PATIENCE, PROGRAMS, Case, run, until
from packages import ROOT, built

pytestmark = pytest.mark.long

PSQL = "PGPASSWORD=$(cat /disk-a/vol/password) psql -h 127.0.0.1 -U postgres -qAt"
# Starts a command in the control group $0. The command sees that group as the root of the only hierarchy.
IN_GROUP = """echo $$ >"$0/cgroup.procs"
exec unshare --cgroup --pid --kill-child --mount-proc \
    sh -ec 'umount -R /sys/fs/cgroup; mount -t cgroup2 none /sys/fs/cgroup; "$@"; exit' sh "$@"
"""


def guide(heading: str) -> list[str]:
    """The shell blocks between this heading and the next."""
    page = (ROOT / "src/manual/production.md").read_text()
    section = page.split(f"# {heading}\n")[1].split("\n##")[0]
    blocks = re.findall(r"```sh\n(.*?)```", section, re.DOTALL)
    assert blocks, heading
    return blocks


def remove_group(group: Path) -> None:
    (group / "cgroup.kill").write_text("1")
    until(lambda: "populated 0" in (group / "cgroup.events").read_text())
    run("find", group, "-depth", "-type", "d", "-delete")


class ProductionGuide(Case):
    def container(self, system: str) -> list[str | Path]:
        """The command that starts a disposable copy of a system, with three disks and the Debian package."""
        self.root = self.dir / "root"
        for name in ["root", "upper", "work"]:
            (self.dir / name).mkdir()
        layers = f"lowerdir={PROGRAMS / system},upperdir={self.dir}/upper,workdir={self.dir}/work"
        run("mount", "-t", "overlay", "-o", layers, "overlay", self.root)
        self.addCleanup(run, "umount", "--lazy", self.root)
        (package,) = built().glob("quorate_*.deb")
        shutil.copy(package, self.root)
        disks = [f"--bind={self.disk(name, 4096, 'ext4')}:/{name}" for name in ["disk-a", "disk-b", "disk-c", "backup"]]
        hierarchy = run("findmnt", "--types=cgroup2", "--first-only", "--noheadings", "--output=TARGET")
        own = Path("/proc/self/cgroup").read_text().rpartition("0::")[2].strip()
        group = Path(tempfile.mkdtemp(prefix="quorate-test-", dir=hierarchy + own))
        group.chmod(0o755)
        self.addCleanup(remove_group, group)
        options = ["--quiet", "--register=no", "--keep-unit", "--link-journal=no", "--private-network", "--capability=CAP_IPC_LOCK"]
        return ["sh", "-ec", IN_GROUP, group, "systemd-nspawn", *options, *disks, f"--directory={self.root}"]

    def boot(self) -> None:
        command = self.container("debian-systemd")
        # Debian's PostgreSQL stays enabled, so that the guide has to avoid its port.
        run("systemctl", f"--root={self.root}", "disable", "mariadb")
        console = self.dir / "console"
        with console.open("w") as log:
            nspawn = subprocess.Popen([*command, "--boot"], stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.addCleanup(nspawn.wait, PATIENCE)
        self.addCleanup(nspawn.kill)
        until(lambda: nspawn.poll() is not None or "Multi-User System" in console.read_text(), console.read_text)
        self.assertIsNone(nspawn.poll(), console.read_text())
        self.init = run("pgrep", "--oldest", "--exact", "systemd")
        self.addCleanup(lambda: print(self.shell("journalctl --unit 'quorate@*' --output cat")))
        self.shell("test -c /dev/fuse || mknod -m 666 /dev/fuse c 10 229", guide("Packages")[0])

    def shell(self, *lines: str) -> str:
        enter = ["nsenter", "--all", "--target", self.init]
        script = "\n".join(["test ! -f /etc/quorate/db.env || . /etc/quorate/db.env", *lines])
        return run(*enter, "bash", "-euc", script, env={"PATH": "/usr/sbin:/usr/bin"}, stdin=subprocess.DEVNULL)

    def count(self, port: int) -> str:
        return self.shell(f"{PSQL} -p {port} -c 'SELECT count(*) FROM orders'")

    def test_the_package_needs_nothing_beyond_its_dependencies(self) -> None:
        script = [
            guide("Packages")[0],
            *guide("Create the volume"),
            "quorate sqlite $VOLUME app.db 'CREATE TABLE t AS SELECT 6 * 7'",
            "quorate backup run $VOLUME file:///backup/db --once",
            "quorate restore file:///backup/db /disk-a/restored --wait",
            "quorate sqlite /disk-a/restored app.db 'SELECT * FROM t' | grep -w 42",
            "quorate history $VOLUME",
            "quorate demo /disk-b /var/lib/dpkg/status",
            "LD_BIND_NOW=1 LD_PRELOAD=libquorate_sqlite.so grep libquorate_sqlite /proc/self/maps",
            # Root mounts and unmounts without the package fuse3.
            "test -c /dev/fuse || mknod /dev/fuse c 10 229",
            "quorate mount /disk-a/restored /mnt &",
            "until test -f /mnt/app.db; do kill -0 $!; sleep 0.1; done",
            "kill $!; wait $!; rmdir /mnt",
            "dpkg --purge quorate",
        ]
        run(*self.container("debian-minimal"), "--pipe", "--as-pid2", "bash", "-euxc", "\n".join(script), stdin=subprocess.DEVNULL)
        self.assertEqual(run("find", self.root / "usr", "-name", "*quorate*"), "")

    def test_postgresql_runs_under_the_service_and_then_behind_the_socket(self) -> None:
        self.boot()
        self.assertIn("PostgreSQL", self.shell(*guide("Create the volume"), *guide("Under systemd")))
        self.assertIn("x2dc.mount", self.shell("systemctl show --property After quorate@db"))
        self.shell("systemd-analyze security --threshold=60 quorate@db")
        self.assertIn("NoNewPrivs:\t1", self.shell("cat /proc/$(systemctl show --property MainPID --value quorate@db)/status"))
        self.shell(f"{PSQL} -p 5433 -c 'SET jit_above_cost = 0' -c 'CREATE TABLE orders AS SELECT generate_series(1, 100)'")

        # The server's files are visible outside of the service.
        files = self.shell(f"{PSQL} -p 5433 -c 'SHOW data_directory'")
        self.shell(f"echo work_mem=7MB >>{files}/postgresql.conf", "systemctl reload quorate@db")
        until(lambda: self.shell(f"{PSQL} -p 5433 -c 'SHOW work_mem'") == "7MB")

        self.shell(*guide("Keep the ports open during a restart"))
        until(lambda: self.shell(f"{PSQL} -p 5434 -c 'SELECT pg_is_in_recovery()'") == "t")
        self.assertEqual(self.count(5434), "100")
        self.shell("systemctl stop quorate@db")
        self.assertEqual(self.count(5433), "100")
        self.shell("pid=$(systemctl show --property MainPID --value quorate@db)", "kill -KILL $pid", "tail --pid $pid -f /dev/null")
        self.assertEqual(self.count(5433), "100")
        self.shell("systemctl stop quorate@db.socket quorate@db", "quorate backup verify $VOLUME")
        self.assertEqual(self.shell("systemctl show --property Result --value quorate@db"), "success")

        # The server of a clone gets network and mount namespaces.
        self.shell("quorate clone $VOLUME /backup/clone", "quorate settings /backup/clone port=5440")
        self.shell("echo VOLUME=/backup/clone >/etc/quorate/clone.env", "systemctl start quorate@clone")
        self.assertEqual(self.count(5440), "100")

    def test_mariadb_runs_under_the_service_with_a_key_program(self) -> None:
        self.boot()
        recipes = re.findall(r"```sh\n(#!.*?)```", (ROOT / "src/manual/key_services.md").read_text(), re.DOTALL)
        (program,) = (recipe for recipe in recipes if "systemd-creds" in recipe)
        (self.root / "key").write_text(program)
        self.shell(
            "chmod 700 /key; mkdir /etc/quorate",
            "quorate create /disk-a/vol --key program:/key",
            "quorate settings /disk-a/vol engine=mariadb",
            "printf '%s\\n' VOLUME=/disk-a/vol QUORATE_KEY_FILE=program:/key >/etc/quorate/db.env",
            "systemctl start quorate@db",
        )
        password = "quorate token $VOLUME --initial-password --key program:/key"
        self.assertEqual(self.shell(f"MYSQL_PWD=$({password}) mariadb -h 127.0.0.1 -Ne 'SELECT 6 * 7'"), "42")

    def test_the_service_runs_as_another_user_without_the_restrictions(self) -> None:
        self.boot()
        *prepare, start = guide("Under systemd")
        as_user = [
            "chown -R postgres: /disk-?/vol /backup",
            "printf '[Service]\\nUser=postgres\\n' >/etc/systemd/system/quorate@db.service.d/user.conf",
        ]
        self.assertIn("PostgreSQL", self.shell(*guide("Create the volume"), *prepare, *as_user, *guide("Privileges"), start))
