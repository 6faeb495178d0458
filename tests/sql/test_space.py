"""A program that has closed its databases has freed what it removed from them."""

import json

from common import QUORATE, Case, connect, run


class Space(Case):
    def test_the_last_connection_frees_what_was_removed(self):
        volume = self.volume(options=["--page-size", "4KiB"])
        with connect(volume) as db:
            db.executescript("CREATE TABLE t AS SELECT printf('%.20000000c', 'x'); DROP TABLE t; VACUUM")
        self.assertLess(json.loads(run(QUORATE, "verify", volume, "--json"))["pages"], 50)
