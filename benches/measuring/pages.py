"""Makes the text of the page, the README and the charts from the stored results."""

import re
import textwrap
from collections.abc import Callable
from pathlib import Path

from . import equal_safety, headline, machine, mirrors, results
from .charts import chart
from .comparison import tables
from .engines import metric
from .process import Failed
from .subject import Subject, Table

PAGE = "src/manual/performance.md"
README = "README.md"
COSTS = f"{results.DIRECTORY}/README.md"
COLUMNS = 130
BLOCK = re.compile(r"<!-- table (\w+) -->\n(.*?)<!-- end -->", re.DOTALL)
# The tables of each group of subjects.
SUMMARIES = {equal_safety.GROUP: equal_safety.summary, mirrors.GROUP: tables.summary}
# The subject of each chart, and the metric under each of its titles.
CHARTS = {
    "src/manual/pictures/chart_commits.svg": (
        "engines",
        {"One durable insert, p50 in µs": "commit_1 p50", "Durable inserts per second from 16 threads": "commit_16"},
    ),
    "src/manual/pictures/chart_loads.svg": (
        "loads",
        {"Entries loaded per second, in random order": "load random", "Entries scanned per second": "scan after a random load"},
    ),
}


def paragraph(text: str) -> str:
    return textwrap.fill(text, COLUMNS, break_on_hyphens=False, break_long_words=False)


def markdown(table: Table) -> str:
    def row(cells: list[str]) -> str:
        return "|" + "".join(f" {cell} |" if cell else " |" for cell in cells)

    rule = "|---|" + "---:|" * (len(table.head) - 1)
    return "\n".join([paragraph(table.text), "", row(table.head), rule, *map(row, table.rows)])


def source(commands: list[str], stored: list[results.Result], machines: dict[str, int]) -> str:
    """The note below a table: where, when and how it was measured."""
    used = sorted({machines[machine.description(result["machine"])] for result in stored})
    date = max(result["machine"]["date"] for result in stored)
    return f"Machine {' and '.join(map(str, used))}, {date}: " + ",\n".join(f"`{command}`" for command in commands)


def block(subject: Subject, result: results.Result, machines: dict[str, int]) -> str:
    table = subject.show(result["results"], result["sizes"])
    return "\n\n".join([markdown(table), source([result["command"]], [result], machines)])


def group_block(group: str, stored: list[results.Result], machines: dict[str, int], show: Callable[[list[tables.Row]], list[Table]]) -> str:
    """Tables of a comparison, with the rows whose results are stored."""
    command = f"benches/measure.py --only {group}"
    if not stored:
        return f"No results are stored. `{command}` measures them."
    rows = [tables.Row(**result["results"], sizes=result["sizes"]) for result in stored]
    commands = [command, *(result["command"] for result in stored if "--set" in result["command"])]
    return "\n\n".join([*map(markdown, show(rows)), source(commands, stored, machines)])


def filled(path: Path, names: list[str], blocks: dict[str, str]) -> str:
    """The text of the file with the new blocks. A table that this script has never written may lack results."""
    text = path.read_text(encoding="utf-8")
    found = [name for name, _ in BLOCK.findall(text)]
    if sorted(found) != sorted(names):
        raise Failed(f"{path} must have each of these tables once: {', '.join(names)}. It has: {', '.join(found)}")

    def fill(old: re.Match[str]) -> str:
        if old[1] in blocks:
            return f"<!-- table {old[1]} -->\n\n{blocks[old[1]]}\n\n<!-- end -->"
        if "benches/measure.py" in old[2]:
            raise Failed(f"the table {old[1]} of {path} has no results in {results.DIRECTORY}")
        return old[0]

    return BLOCK.sub(fill, text)


def render(root: Path, subjects: dict[str, Subject]) -> dict[str, str]:
    """Returns the text that each file below `root` must have."""
    stored = results.load(root)
    for name in stored.keys() - subjects.keys():
        raise Failed(f"{results.DIRECTORY}/{name}.json belongs to no table: remove it")
    machines = machine.numbered(result["machine"] for result in stored.values())
    blocks = {name: block(subjects[name], result, machines) for name, result in stored.items() if not subjects[name].group}
    blocks["machines"] = "\n".join(f"- Machine {number}: {text}." for text, number in machines.items())
    readme = {}
    if summary := headline.headline(stored):
        readme["headline"] = "\n\n".join([*map(markdown, summary[0]), paragraph(summary[1])])
    rows = {group: [stored[name] for name in subjects if subjects[name].group == group and name in stored] for group in SUMMARIES}
    blocks |= {group: group_block(group, rows[group], machines, show) for group, show in SUMMARIES.items()}
    groups = list({subject.group for subject in subjects.values() if subject.group})
    alone = [name for name, subject in subjects.items() if not subject.group]
    files = {PAGE: filled(root / PAGE, ["machines", *groups, *alone], blocks), README: filled(root / README, ["headline"], readme)}
    intro = paragraph(f"These are the details of the comparison in [the performance page](../../{PAGE}), which also lists the machines.")
    costs = group_block(mirrors.GROUP, rows[mirrors.GROUP], machines, tables.details)
    files[COSTS] = f"# Costs of databases\n\n{intro}\n\n{costs}\n"
    for path, (name, panels) in CHARTS.items():
        if name in stored:
            files[path] = chart({title: metric(stored[name]["results"], work) for title, work in panels.items()})
    return files


def outdated(root: Path, subjects: dict[str, Subject]) -> dict[str, str]:
    """The part of `render` that differs from the files."""
    files = render(root, subjects).items()
    return {path: text for path, text in files if not (root / path).exists() or (root / path).read_text(encoding="utf-8") != text}
