"""Describes the machines on which the tables were measured."""

import os
import platform
import re
import subprocess
from collections.abc import Iterable
from datetime import UTC, datetime
from pathlib import Path
from typing import TypedDict


class Machine(TypedDict):
    date: str
    processor: str
    cores: int
    virtual: bool
    memory_gib: int
    linux: str
    file_system: str


def facts(at: Path) -> Machine:
    processors = Path("/proc/cpuinfo").read_text()
    model = re.search(r"^model name\s*: (.*)", processors, re.MULTILINE)
    mounts = subprocess.check_output(["findmnt", "--noheadings", "--output=FSTYPE", "--target", at], text=True, timeout=10)
    return Machine(
        date=datetime.now(UTC).strftime("%Y-%m-%d"),
        processor=model[1] if model else platform.machine(),
        cores=len(os.sched_getaffinity(0)),
        virtual=" hypervisor" in processors,
        memory_gib=round(os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30),
        linux=".".join(platform.release().split(".")[:2]),
        file_system=mounts.split()[-1],
    )


def description(machine: Machine) -> str:
    kind = "virtual " if machine["virtual"] else ""
    return (
        f"{machine['cores']} {kind}cores ({machine['processor']}), {machine['memory_gib']} GiB of memory, "
        f"one {kind}disk with {machine['file_system']}, Linux {machine['linux']}"
    )


def lines(machines: Iterable[Machine]) -> str:
    """Names each machine once, with its last date."""
    by_date = sorted(machines, key=lambda facts: facts["date"])
    dates = {description(facts): facts["date"] for facts in by_date}
    return " Also on ".join(f"{text}, {date}." for text, date in dates.items())


def numbered(machines: Iterable[Machine]) -> dict[str, int]:
    """Assigns a number to each distinct description."""
    return {text: number for number, text in enumerate(sorted(set(map(description, machines))), 1)}
