"""Backups to a directory: through sshd, and on a disk that cannot hold one."""

from common import QUORATE, run
from servers import Sshd, StoreCase


class Ssh(StoreCase):
    @classmethod
    def setUpClass(cls):
        cls.sshd = Sshd(cls)
        cls.variables = cls.sshd.variables()

    def setUp(self):
        super().setUp()
        self.url = f"ssh://root@127.0.0.1:{self.sshd.port}{self.dir}/bucket"
        self.startup("")

    def startup(self, lines):
        self.sshd.startup.write_text(f"PATH={QUORATE.resolve().parent}\n{lines}\n")

    def test_a_backup_is_shipped_and_read(self):
        self.startup("echo 'a warning does no harm' >&2")
        self.ship(self.url, "old", "new")
        self.assertTrue(self.read_all(self.url))

    def test_a_login_that_fails_names_its_cause(self):
        status = ["backup", "status", self.url]
        self.fails(["login was denied", "publickey"], *status, **self.sshd.variables(key="unknown"))
        self.fails(["host key"], *status, **self.sshd.variables(hosts="no-hosts"))
        self.fails(["could not be started", "QUORATE_SSH"], *status, QUORATE_SSH=str(self.dir / "absent"))
        for greeting in ["echo Welcome to the backup server", "echo"]:
            self.startup(greeting)
            self.fails(["greeting", "shell"], *status)
        self.startup("PATH=/absent")
        self.fails(["cannot run `quorate`", "not found"], *status)

    def test_the_other_machines_trouble_is_named(self):
        run_to = ["backup", "run", self.volume(), "--once", "--plain"]
        self.fails(["remote side", "parent directory"], *run_to, f"{self.url}/absent/db")


class Disks(StoreCase):
    def setUp(self):
        super().setUp()
        self.variables = {}

    def test_a_disk_without_hard_links_is_named(self):
        image, disk = self.dir / "image", self.dir / "disk"
        disk.mkdir()
        run("truncate", "-s", "16M", image)
        run("mkfs.exfat", image)
        device = run("losetup", "--find", "--show", image)
        self.addCleanup(run, "losetup", "--detach", device)
        run("mount.exfat-fuse", device, disk)
        self.addCleanup(run, "umount", disk)
        self.fails(["does not support hard links"], "backup", "run", self.volume(), f"file://{disk}/db", "--once")

    def test_a_disk_that_is_mounted_for_reading_is_restored_and_drilled(self):
        disk = self.disk("disk", 32, "ext4")
        self.ship(f"file://{disk}/db", "old", "new")
        run("mount", "-o", "remount,ro", disk)
        self.assertFalse(self.read_all(f"file://{disk}/db"))

    def test_directories_that_let_nothing_be_deleted_take_uploads(self):
        disk = self.disk("disk", 32, "ext4")
        url = f"file://{disk}/db"
        volume = self.ship(url, "first")
        run("chattr", "+a", *(path for path in (disk / "db").rglob("*") if path.is_dir()))
        for value in ["old", "new"]:
            self.quorate("put", volume, "t", "k", value)
            self.quorate("snapshot", volume, value)
            self.quorate("backup", "run", volume, url, "--once")
        self.assertIn("cannot be deleted", self.quorate("backup", "status", volume))
        self.assertTrue(self.read_all(url))
