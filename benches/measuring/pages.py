"""Makes the text of the page, the README and the details from the stored results."""

import re
import textwrap
from collections.abc import Callable
from functools import partial
from pathlib import Path

from . import equal_safety, headline, machine, mirrors, results
from .comparison import tables
from .process import Failed
from .subject import Subject, Table

PAGE = "src/manual/performance.md"
README = "README.md"
DETAILS = f"{results.DIRECTORY}/README.md"
COLUMNS = 130
BLOCK = re.compile(r"<!-- table (\w+) -->\n(.*?)<!-- end -->", re.DOTALL)
# The tables of each comparison. The subjects of any other group are joined into one table.
SUMMARIES: dict[str, Callable[[list[tables.Row]], list[Table]]] = {
    equal_safety.GROUP: equal_safety.summary,
    mirrors.GROUP: partial(tables.summary, is_brief=True),
}


def paragraph(text: str) -> str:
    return textwrap.fill(text, COLUMNS, break_on_hyphens=False, break_long_words=False)


def markdown(table: Table) -> str:
    def row(cells: list[str]) -> str:
        return "|" + "".join(f" {cell} |" if cell else " |" for cell in cells)

    rule = "|---|" + "---:|" * (len(table.head) - 1)
    return "\n".join([paragraph(table.text), "", row(table.head), rule, *map(row, table.rows)])


def commands(group: str, stored: list[results.Result]) -> list[str]:
    """A group's command stands for those of its subjects, unless they have changed a size."""
    own = [result["command"] for result in stored]
    return [f"benches/measure.py --only {group}", *(command for command in own if "--set" in command)] if group else own


def source(commands: list[str], stored: list[results.Result], machines: dict[str, int]) -> str:
    """The note below a table: where, when and how it was measured."""
    used = sorted({machines[machine.description(result["machine"])] for result in stored})
    date = max(result["machine"]["date"] for result in stored)
    return f"Machine {' and '.join(map(str, used))}, {date}: " + ",\n".join(f"`{command}`" for command in commands)


def joined(parts: list[Table]) -> Table:
    """One table with the texts, columns and rows of all parts. Columns are matched by their titles."""
    columns = list(dict.fromkeys(title for part in parts for title in part.head[1:]))
    rows = [dict(zip(["", *part.head[1:]], row, strict=True)) for part in parts for row in part.rows]
    cells = [[row.get(title, "-") for title in ["", *columns]] for row in rows]
    return Table(" ".join(part.text for part in parts), [parts[0].head[0], *columns], cells)


def block(subjects: list[Subject], stored: dict[str, results.Result], machines: dict[str, int]) -> str:
    """The table of one subject, or of a group."""
    own = [stored[subject.name] for subject in subjects]
    table = joined([subject.show(result["results"], result["sizes"]) for subject, result in zip(subjects, own, strict=True)])
    return "\n\n".join([markdown(table), source(commands(subjects[0].group, own), own, machines)])


def group_block(group: str, stored: list[results.Result], machines: dict[str, int], show: Callable[[list[tables.Row]], list[Table]]) -> str:
    """Tables of a comparison, with the rows whose results are stored."""
    if not stored:
        return f"No results are stored. `benches/measure.py --only {group}` measures them."
    rows = [tables.Row(**result["results"], sizes=result["sizes"]) for result in stored]
    return "\n\n".join([*map(markdown, show(rows)), source(commands(group, stored), stored, machines)])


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
    parts: dict[str, list[Subject]] = {}
    for name, subject in subjects.items():
        if name in stored and subject.group not in SUMMARIES:
            parts.setdefault(subject.group or name, []).append(subject)
    blocks = {name: block(some, stored, machines) for name, some in parts.items()}
    details = [blocks.pop(name) for name, some in parts.items() if some[0].is_detail]
    blocks["machines"] = "\n".join(f"- Machine {number}: {text}." for text, number in machines.items())
    readme = {}
    if summary := headline.headline(stored):
        readme["headline"] = "\n\n".join([*map(markdown, summary[0]), paragraph(summary[1])])
    rows = {group: [stored[name] for name in subjects if subjects[name].group == group and name in stored] for group in SUMMARIES}
    blocks |= {group: group_block(group, rows[group], machines, show) for group, show in SUMMARIES.items()}
    names = dict.fromkeys(subject.group or name for name, subject in subjects.items() if not subject.is_detail)
    files = {PAGE: filled(root / PAGE, ["machines", *names], blocks), README: filled(root / README, ["headline"], readme)}
    intro = paragraph(
        f"These figures add to [the performance page](../../{PAGE}), which lists the machines. "
        "[Benchmarks](../README.md) explains the methods."
    )
    costs = group_block(mirrors.GROUP, rows[mirrors.GROUP], machines, tables.details)
    files[DETAILS] = "\n\n".join(["# Detailed results", intro, "## Costs of databases", costs, "## Other tables", *details]) + "\n"
    return files


def outdated(root: Path, subjects: dict[str, Subject]) -> dict[str, str]:
    """The part of `render` that differs from the files."""
    files = render(root, subjects).items()
    return {path: text for path, text in files if not (root / path).exists() or (root / path).read_text(encoding="utf-8") != text}
