"""Loads an extension for a Python that was built without `load_extension`, as pyenv's is by default.

Its SQLite usually has the function all the same. A VFS belongs to the library, so any connection can register it.
"""

import _sqlite3
import ctypes
import os
import sqlite3

REMEDY = "use a Python that was built with --enable-loadable-sqlite-extensions, such as Debian's, or use apsw with load(apsw)"


def load_extension(path: str) -> None:
    # A search that begins at the module finds the SQLite that the module calls. A built-in module has no file.
    library = ctypes.CDLL(getattr(_sqlite3, "__file__", None))
    try:
        connect, close, free = library.sqlite3_open, library.sqlite3_close, library.sqlite3_free
        enable, load = library.sqlite3_enable_load_extension, library.sqlite3_load_extension
    except AttributeError as missing:
        raise sqlite3.NotSupportedError(f"this Python's SQLite cannot load extensions: {REMEDY}") from missing
    db, message = ctypes.c_void_p(), ctypes.c_char_p()
    try:
        code = connect(b":memory:", ctypes.byref(db)) or enable(db, 1) or load(db, os.fsencode(path), None, ctypes.byref(message))
        if code != 0:
            raise sqlite3.OperationalError(f"cannot load {path}: {os.fsdecode(message.value or b'')} (result code {code})")
    finally:
        free(message)
        close(db)
    try:
        sqlite3.connect("file::memory:?vfs=quorate", uri=True).close()
    except sqlite3.OperationalError as missing:
        raise sqlite3.NotSupportedError(f"this Python hides its SQLite from extensions: {REMEDY}") from missing
