"""SQLite with one row a commit."""

from contextlib import ExitStack

from .. import sides
from .database import Database
from .side import Place


class Sqlite(Database):
    def __init__(self, place: Place) -> None:
        super().__init__(place)
        at = place.create_volume() if place.side.quorate else place.mounts[0]
        self.client = place.stack.enter_context(ExitStack())
        self.call = self.client.enter_context(sides.sqlite(self.job, at, place.servers.enter))
        self.version = f"SQLite {self.call('create', self.job.sizes['rows'])}"

    def run(self, seconds: float) -> int:
        return len(self.call("inserts", 1, seconds))

    def check(self) -> None:
        """The client counts its rows as it ends."""
        self.client.close()
