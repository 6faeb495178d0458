"""Runs the programs of one table within its time limit, and leaves none of them behind."""

import json
import os
import secrets
import shlex
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, Any

# Seconds that a program gets to end by itself, before it is killed.
GRACE = 15
# Programs inherit only these variables. So no key, proxy or credential of the user reaches a benchmark.
INHERITED = ("PATH", "LD_LIBRARY_PATH")
# The superuser's password for servers that quorate runs. PostgreSQL's clients find it in their environment.
PASSWORD = secrets.token_hex(16)


class Failed(Exception):
    """A step has no result. The text is for the user."""


def password_flag(directory: Path) -> str:
    file = directory / "password"
    file.touch(0o600)
    file.write_text(PASSWORD)
    return f"--password-file={file}"


def until(is_done: Callable[[], bool], seconds: float) -> bool:
    end = time.monotonic() + seconds
    while not is_done():
        if time.monotonic() > end:
            return False
        time.sleep(0.1)
    return True


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def stop(process: "subprocess.Popen[bytes]") -> None:
    """Ends the process and its group. It does not wait for one that hangs in a frozen file system."""

    def is_gone() -> bool:
        process.poll()
        try:
            os.killpg(process.pid, 0)
        except ProcessLookupError:
            return True
        return False

    for how, seconds in [(signal.SIGTERM, GRACE), (signal.SIGKILL, 1)]:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, how)
        if until(is_gone, seconds):
            return


class Runner:
    """Commands and all that they print go to `log`."""

    def __init__(self, log: Path, seconds: float) -> None:
        self.log = log
        self.seconds = seconds
        self.deadline = time.monotonic() + seconds
        log.write_text("")

    def left(self) -> float:
        return max(0.0, self.deadline - time.monotonic())

    def note(self, text: str) -> None:
        with self.log.open("a") as log:
            log.write(f"# {self.seconds - self.left():.1f} s: {text}\n")

    def failure(self, text: str) -> Failed:
        lines = self.log.read_text(errors="replace").splitlines()[-6:]
        return Failed("\n    ".join([f"{text}. The end of {self.log}:", *(line[:300] for line in lines)]))

    def too_late(self) -> Failed:
        return self.failure(f"a command was stopped at the time limit of {self.seconds:.0f} s, which --limit raises")

    @contextmanager
    def started(
        self, command: tuple[object, ...], out: IO[bytes] | int | None, variables: dict[str, str], stdin: int = subprocess.DEVNULL
    ) -> Iterator["subprocess.Popen[bytes]"]:
        words = [str(word) for word in command]
        # The loop devices stand for disks, so they may take small blocks.
        environment = {name: os.environ[name] for name in INHERITED if name in os.environ} | {"QUORATE_TRUST_DEVICES": "1"}
        environment |= {"PGPASSWORD": PASSWORD} | variables
        with self.log.open("ab", buffering=0) as log:
            log.write(f"$ {shlex.join(words)}\n".encode())
            process = subprocess.Popen(words, stdin=stdin, stdout=out or log, stderr=log, env=environment, cwd="/", start_new_session=True)
        try:
            yield process
        finally:
            stop(process)

    def run(self, *command: object, **variables: str) -> str:
        """Returns what the command prints, if it ends in time and without an error."""
        with tempfile.TemporaryFile() as out:
            with self.started(command, out, variables) as process:
                try:
                    status = process.wait(self.left())
                except subprocess.TimeoutExpired:
                    status = None
            out.seek(0)
            text = out.read().decode(errors="replace")
        with self.log.open("a") as log:
            log.write(text)
        if status is None:
            raise self.too_late()
        if status != 0:
            raise self.failure(f"a command ended with status {status}")
        return text

    def lines(self, *command: object, **variables: str) -> list[Any]:
        """Runs a command that prints lines of JSON."""
        return [json.loads(line) for line in self.run(*command, **variables).splitlines()]

    def named(self, *command: object, **variables: str) -> dict[str, Any]:
        """Runs a command that prints lines of JSON, each with its name under "what"."""
        return {line.pop("what"): line for line in self.lines(*command, **variables)}

    @contextmanager
    def dialogue(self, *command: object) -> Iterator[Callable[..., Any]]:
        """Runs a program during the block. Yields a function that sends it a list as a line of JSON, and returns its answer."""
        with self.console(*command) as ask:
            yield lambda *words: json.loads(ask(json.dumps(words)))

    @contextmanager
    def console(self, *command: object) -> Iterator[Callable[[str], str]]:
        """The same with lines of text."""

        def ask(line: str) -> str:
            ours.settimeout(max(self.left(), 0.001))
            try:
                ours.sendall(f"{line}\n".encode())
                answer = answers.readline()
            except TimeoutError as error:
                raise self.too_late() from error
            except ConnectionError:
                answer = b""
            if not answer:
                raise self.failure("a program ended without an answer")
            return answer.decode().strip()

        ours, theirs = socket.socketpair()
        with ours, theirs, ours.makefile("rb") as answers, self.started(command, theirs.fileno(), {}, theirs.fileno()):
            theirs.close()
            yield ask

    @contextmanager
    def server(self, command: tuple[object, ...], ping: tuple[object, ...], **variables: str) -> Iterator[None]:
        """Runs a server during the block, which begins when the command `ping` succeeds."""
        with self.started(command, None, variables) as process:
            while True:
                if process.poll() is not None or not self.left():
                    raise self.failure("the server did not start")
                with suppress(Failed):
                    self.run(*ping, **variables)
                    break
                time.sleep(0.3)
            yield
