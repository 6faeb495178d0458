"""One rule for each command: its arguments and flags, when it must fail, and what it does to the model."""

from . import backups, contents, disks, history, keys, processes, servers, short_runs, volumes

__all__ = ["backups", "contents", "disks", "history", "keys", "processes", "servers", "short_runs", "volumes"]
