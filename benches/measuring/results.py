"""The stored results: one file of JSON for each table, in benches/results."""

import json
import re
from pathlib import Path
from typing import Any, TypedDict

from .machine import Machine
from .subject import Sizes

DIRECTORY = "benches/results"


class Result(TypedDict):
    command: str
    commit: str
    machine: Machine
    sizes: Sizes
    # As the subject's benchmark has reported them.
    results: Any


def replace(path: Path, text: str) -> None:
    """An interrupt leaves the old text or the new one."""
    path.parent.mkdir(parents=True, exist_ok=True)
    new = path.with_name(f"{path.name}.new")
    new.write_text(text, encoding="utf-8")
    new.replace(path)


def store(path: Path, result: Result) -> None:
    # Six digits are more than any measurement has. A list of numbers takes one line.
    short = json.loads(json.dumps(result), parse_float=lambda text: float(f"{float(text):.6g}"))
    text = json.dumps(short, indent=2, ensure_ascii=False)
    replace(path, re.sub(r"\[\n[-+.,e\d\s]+\]", lambda numbers: json.dumps(json.loads(numbers[0])), text) + "\n")


def load(root: Path) -> dict[str, Result]:
    return {path.stem: json.loads(path.read_text(encoding="utf-8")) for path in sorted((root / DIRECTORY).glob("*.json"))}
