"""Backups to Azurite, which ignores the offset of a list."""

import pytest
from servers import SECRET, Azurite, StoreCase


@pytest.mark.long
class Azure(StoreCase):
    @classmethod
    def setUpClass(cls):
        cls.azurite = Azurite(cls)
        cls.variables = cls.azurite.variables()

    def test_a_backup_is_shipped_and_read(self):
        self.ship("az://backups/key", "first", "old", "new")
        self.assertTrue(self.read_all("az://backups/key"))

    def test_rights_to_read_are_enough_to_restore_verify_and_drill(self):
        volume = self.ship("az://backups/read", "old", "new")
        self.variables = self.azurite.variables("rl")
        self.assertFalse(self.read_all("az://backups/read"))
        self.quorate("put", volume, "t", "k", "newer")
        self.fails(["denied"], "backup", "run", volume, "az://backups/read", "--once", "--plain")

    def test_the_settings_of_the_emulator_work(self):
        emulator = {"AZURITE_BLOB_STORAGE_URL": f"http://127.0.0.1:{self.azurite.port}", "AZURE_STORAGE_USE_EMULATOR": "true"}
        self.ship("az://backups/emulator", "old", "new", **emulator)
        self.assertEqual(self.quorate("get", "az://backups/emulator", "t", "k", **emulator), "new")

    def test_refusals_name_their_cause(self):
        status = ["backup", "status", "az://backups/db"]
        self.fails(["no such bucket", "ContainerNotFound"], "backup", "status", "az://absent/db")
        self.fails(["denied", "AZURE_STORAGE_ACCOUNT_KEY"], *status, AZURE_STORAGE_ACCOUNT_KEY=SECRET[::-1])
        self.fails(["HTTP is not allowed", "AZURE_ALLOW_HTTP"], *status, AZURE_ALLOW_HTTP="false")
