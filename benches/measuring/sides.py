"""What the measurements of databases share: volumes, checks, waits, and the SQLite client."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import quote

from . import sqlite_client
from .build import PYTHON, extension
from .process import Failed, until
from .subject import Job

# A server's mount ends with its processes, even if they have to be killed.
OWN_MOUNTS = ("unshare", "--mount")


def expect(what: str, found: object, wanted: object) -> None:
    if found != wanted:
        raise Failed(f"the work was not done as it should be: {what} is {found}, not {wanted}")


def wait_for(job: Job, what: str, is_so: Callable[[], bool]) -> None:
    if not until(is_so, job.runner.left()):
        raise job.runner.failure(f"the time limit came before {what}")


def new_volume(job: Job, parents: list[Path], *options: str) -> str:
    directories = [parent / "volume" for parent in parents]
    for directory in directories:
        directory.mkdir()
    volume = ",".join(map(str, directories))
    job.runner.run(job.programs["quorate"], "create", volume, *options)
    return volume


@contextmanager
def sqlite(job: Job, place: Path | str, prefix: tuple[object, ...] = ()) -> Iterator[Callable[..., Any]]:
    """A database in a directory, or on the volume that a text names. Yields a way to call the methods of its `Client`."""
    if isinstance(place, Path):
        arguments: list[object] = [f"file:{quote(str(place))}/db"]
    else:
        arguments = [f"file:db?vfs=quorate&volume={quote(place, safe='/,')}", extension(job.programs["quorate"])]
    # The modules beside the script must not hide Python's own.
    with job.runner.dialogue(*prefix, PYTHON, "-I", sqlite_client.__file__, *arguments) as call:
        yield call
        call("finish")
