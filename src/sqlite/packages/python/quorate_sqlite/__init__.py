"""SQLite databases in a quorate volume: call `load` once, and connect to the URI that `uri` returns."""

from __future__ import annotations

import os
import sqlite3
from collections.abc import Iterable
from contextlib import closing
from pathlib import Path
from types import ModuleType
from urllib.parse import quote

__all__ = ["EXTENSION_PATH", "load", "uri"]

EXTENSION_PATH: str = str(Path(__file__).resolve().with_name("libquorate_sqlite.so"))
"""The loadable extension, for a driver that `load` does not know."""


def load(driver: ModuleType = sqlite3) -> None:
    """Gives all connections of a driver the VFS `quorate`. The driver is the module `sqlite3` or `apsw`.

    Raises `sqlite3.NotSupportedError` if this Python's SQLite cannot load extensions.
    """
    if not isinstance(driver, ModuleType) or not hasattr(driver, "Connection"):
        raise TypeError(f"{driver!r} is no driver: call load() or load(apsw), and connect afterwards")
    with closing(driver.Connection(":memory:")) as loader:
        if hasattr(loader, "load_extension"):
            loader.enable_load_extension(True)
            loader.load_extension(EXTENSION_PATH)
        elif driver.Connection is sqlite3.Connection:
            from ._library import load_extension

            load_extension(EXTENSION_PATH)
        else:
            raise sqlite3.NotSupportedError(f"{driver.__name__} cannot load extensions: use sqlite3, or apsw 3.44 or newer")


def uri(volume: str | os.PathLike[str] | Iterable[str | os.PathLike[str]], name: str, **parameters: str | int) -> str:
    """The URI of the database `name` in a volume, with further parameters such as `mode="ro"`.

    The volume is one directory, a list of three, or their names with commas between them.
    """
    directories = [os.fspath(path) for path in ([volume] if isinstance(volume, (str, os.PathLike)) else volume)]
    if not directories or not all(directories):
        raise ValueError(f"{volume!r} names no volume: pass one directory or three")
    if len(directories) > 1 and any("," in path for path in directories):
        raise ValueError(f"a URI cannot name the directories {directories!r}: use a symbolic link without a comma")
    if name in ("", ":memory:"):
        raise ValueError(f"SQLite does not keep a database with the name {name!r}: choose another")
    if "vfs" in parameters:
        raise ValueError("a database in a volume has the VFS quorate: leave `vfs` out")
    query = {"vfs": "quorate", "volume": ",".join(directories), **parameters}
    pairs = (f"{_escape(key)}={_escape(str(value), keep='/,')}" for key, value in query.items())
    return f"file:{_escape(name)}?{'&'.join(pairs)}"


def _escape(text: str, keep: str = "") -> str:
    if "\0" in text:
        raise ValueError(f"SQLite would cut {text!r} short: remove the zero byte")
    return quote(os.fsencode(text), safe=keep)
