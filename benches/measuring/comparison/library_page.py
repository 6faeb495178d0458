"""The page of `benches/library.py`: tables and charts for each kind of disks."""

import re
import statistics

from ..charts import chart
from ..engines import Metric
from ..pages import markdown, paragraph
from ..subject import Table, number
from . import tables
from .embedded import QUANTILES
from .tables import Figures, Row

# With less log, the zeros of the warm-up would make up most of the bytes.
LOG_LEAST = 16 << 20


def per_operation(side: Figures, key: str) -> float:
    return float(sum(side[key]) / sum(side["count"]))


def best_peers(row: Row) -> dict[str, str]:
    """The fastest side for each use of the disks. A further build of quorate stands for itself."""
    best: dict[str, str] = {}
    for name in sorted(list(row.sides)[1:], key=lambda name: tables.rate(row.sides[name])):
        best[name.partition(" on ")[2] or name] = name
    return best


def summary(rows: list[Row]) -> Table:
    first = next(iter(rows[0].sides))
    layouts = sorted(best_peers(rows[0]))

    def ratio(row: Row, layout: str) -> str:
        name = best_peers(row)[layout]
        return tables.speed_ratio(row, name) + (f", {name.partition(' on ')[0]}" if name != layout else "")

    cells = [
        [row.work, number(tables.rate(row.ours)), *(ratio(row, layout) for layout in layouts), tables.rewrites(row, row.ours)]
        for row in rows
    ]
    text = f"The rate of {first}, and its ratio to the fastest other engine, with 95% confidence intervals. Below 1 it is slower."
    return tables.without_empty_columns(text, ["Workload", f"{first}, /s", *(f"Ratio to {one}" for one in layouts), "Log rewritten"], cells)


def latency(side: Figures, name: str) -> str:
    if name not in side:
        return "-"
    whole, rounds = side[name]["all"], side[name]["rounds"]
    return f"{number(whole * 1e3)} ({number(min(rounds) * 1e3)}-{number(max(rounds) * 1e3)})"


def details(rows: list[Row]) -> Table:
    cells = []
    for row in rows:
        for name, side in row.sides.items():
            costs = [per_operation(side, "written_bytes") / 1e3, per_operation(side, "flushes")]
            space = number(statistics.median(side["bytes_on_disk"]) / 1e6) if "bytes_on_disk" in side else "-"
            label = row.work if side is row.ours else ""
            cells.append([label, name, number(tables.rate(side)), *(latency(side, one) for one in QUANTILES), *map(number, costs), space])
    text = (
        "Latencies are of all operations, with the range of the rounds. Bytes and flushes are per operation, summed over the three "
        "disks. The size of the files is before a mirror or btrfs copies them."
    )
    head = ["Workload", "Side", "Rate, /s", *(f"{name}, µs" for name in QUANTILES), "KB written", "Flushes", "Files, MB"]
    return tables.without_empty_columns(text, head, cells)


def block_size(row: Row) -> str:
    facts = row.ours["facts"]
    if row.sizes["block"] != 512:
        why = "the default; `--set block=512` asks for small blocks"
    elif facts["no_small_blocks"]:
        why = f"small blocks are not safe here: {facts['no_small_blocks']}"
    else:
        why = "small blocks were asked for, and the disks allow them"
    return f"Blocks have {facts['block_size']:,} bytes ({why})."


def flushing(side: Figures) -> str:
    if side["write_cache"] == "write through":
        return "No flushes are needed, because the disks report no volatile cache."
    if side["fua"] == "1":
        return "Each copy is written past the disk's volatile cache, because the disks support FUA."
    if side["facts"]["io"] != "io_uring":
        return "Each copy is flushed by itself, because the disks have a volatile cache, and io_uring is not available."
    return "The two copies on a disk share a flush over zeroed space, because the disks have a volatile cache and no FUA."


def zeroing(rows: list[Row]) -> str:
    def share(row: Row) -> str:
        facts = row.ours["facts"]
        return f"{max(0, 1 - 6 * facts['log_bytes'] / facts['slot_bytes']):.0%} ({row.work})"

    shares = "; ".join(share(row) for row in rows if row.ours["facts"]["log_bytes"] > LOG_LEAST)
    return (
        "Space is zeroed ahead of the log, because ext4 journals the first write to a block. Long groups and bulk loads get no zeros. "
        f"The share of the bytes written that is not log: {shares or 'too little was written to tell'}."
    )


def section(rows: list[Row], description: str) -> dict[str, str]:
    """The text under the name "", and the chart under the name of its file."""
    disks = rows[0].disks
    picture = re.sub(r"\W+", "_", disks).strip("_") + ".svg"
    rates = {f"{row.work}, /s": Metric("/s", True, {name: tables.rate(side) for name, side in row.sides.items()}) for row in rows}
    parts = [
        f"## {disks[0].upper()}{disks[1:]}",
        paragraph(description),
        markdown(summary(rows)),
        f"![Operations per second on {disks}]({picture})",
        markdown(details(rows)),
        paragraph(f"**How the store wrote.** {block_size(rows[0])} {flushing(rows[0].ours)} {zeroing(rows)}"),
    ]
    return {"": "\n\n".join(parts), picture: chart(rates, f"Measured on {disks}.", left=190)}


def page(rows: list[Row], descriptions: dict[str, str], source: str) -> dict[str, str]:
    """The text of each file. `descriptions` has a sentence for each kind of disks."""
    files: dict[str, str] = {}
    versions = dict.fromkeys(side["version"] for row in rows for side in row.sides.values())
    parts = ["# Embedded engines on three disks", paragraph(f"{source} Versions of the crates: {', '.join(versions)}.")]
    for some in tables.by_disks(rows):
        files |= section(some, descriptions[some[0].disks])
        parts.append(files.pop(""))
    return files | {"README.md": "\n\n".join(parts) + "\n"}
