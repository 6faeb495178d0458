"""The README's table of engines, which is taken from two tables of the page."""

from . import machine
from .engines import OURS, Metric, metric
from .results import Result
from .subject import Table, number

SOURCES = ("engines", "loads")


def others(one: Metric) -> list[str]:
    return [name for name in one.ranking() if name not in OURS]


def faster(one: Metric) -> str:
    """Says which engines are faster than quorate."""
    ranking = one.ranking()
    names = [name for name in ranking[: ranking.index("quorate")] if name not in OURS]
    if len(names) == len(others(one)):
        return "all the other engines are"
    if len(names) <= 1:
        return f"{names[0] if names else 'no other engine'} is"
    return f"{', '.join(names[:-1])} and {names[-1]} are"


def headline(stored: dict[str, Result]) -> tuple[Table, str]:
    """Returns the table, and the text below it."""
    short, loads = (stored[name]["results"] for name in SOURCES)
    lone = metric(short, "commit_1 p50")
    many = metric(short, "commit_16")
    metrics = {
        "one durable insert (p50), µs": lone,
        "durable inserts a second from 16 threads": many,
        f"load {stored['loads']['sizes']['entries']:,} random keys, a second": metric(loads, "load random"),
        "scan them, a second": metric(loads, "scan after a random load"),
        "read one of them from the cache, ns": metric(loads, "get_hot 1 thread"),
        "open after a kill, ms": metric(short, "reopen_after_kill"),
    }
    rows = []
    for label, one in metrics.items():
        best = others(one)[0]
        rows.append([label, number(one.medians["quorate"]), number(one.medians["redb"]), f"{number(one.medians[best])} ({best})"])
    machines = machine.lines(stored[name]["machine"] for name in SOURCES)
    below = f"At a lone commit {faster(lone)} faster than quorate. From 16 threads {faster(many)}."
    head = ["", "quorate, six copies", "redb, one copy", f"the best of {len(others(lone))} other engines, one copy"]
    return Table(f"Tables with values of 100 bytes, measured by `benches/measure.py` on {machines}", head, rows), below
