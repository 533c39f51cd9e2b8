"""The tables that "make rivals" writes into the page of benchmarks and into the README of testbed/benchmarks."""

from __future__ import annotations

import collections
import math
import statistics
from typing import Iterable, NamedTuple

BEGIN_MARK = "<!-- schedulers: written by make rivals -->"
END_MARK = "<!-- schedulers: end -->"

TOOL_NAMES = {"filch": "filch", "ray": "Ray", "dask": "Dask", "hq": "HyperQueue"}

ROW_TITLES = {
    "start": "Starting three nodes",
    "commands": "4,000 commands that do nothing",
    "commands-carry": "4,000 commands with `--carry`",
    "jobs": "30 jobs of one command, one after another",
    "jobs-carry": "30 jobs with `--carry`",
    "first": "From starting a script to its first result",
    "serial": "1,000 calls that do nothing, one at a time",
    "burst": "1,000 calls that do nothing, all at once",
    "bag-1ms": "2,000 independent calls of 1 ms (ideal: 1 s)",
    "bag-10ms": "200 independent calls of 10 ms (ideal: 1 s)",
    "stencil-1ms": "A stencil of 2,000 calls of 1 ms (ideal: 1 s)",
    "stencil-10ms": "A stencil of 200 calls of 10 ms (ideal: 1 s)",
    "waiting": "600 calls that wait for 60 ms and compute for 20 ms, with `cores=\"auto\"` for filch (ideal: 6 s)",
    "waiting-tuned": "The waiting calls with five at a time on each core, set by hand",
    "sklearn-cold": "The first four scikit-learn calls on a new cluster",
    "sklearn-warm": "The first four scikit-learn calls of the next script",
    "pause": "A scikit-learn call after a pause of 3 s",
    "argument": "An argument of 100 MB for 100 calls",
    "argument-bound": "The argument in a `functools.partial` for one `map`",
    "pipelines": "Four pipelines of 20 MB arrays",
    "pipelines-narrow": "The pipelines with the program behind 100 Mbit/s",
    "tree": "A tree sum of 16 arrays of 10 MB",
    "tree-narrow": "The tree sum with the program behind 100 Mbit/s",
    "kill": "A job during which a node is killed (ideal: 8 s)",
    "kill-short": "The killed node with shorter timeouts",
    "cut": "A job during which a link is cut (ideal: 8 s)",
    "cut-short": "The cut link with shorter timeouts",
    "memory-n1": "The node beside the program",
    "memory-n2": "A node that runs tasks",
}

ROWS_WITH_DATA = [row for row in ROW_TITLES if row.startswith(("sklearn", "argument", "pipelines", "tree"))]

# The heading, the decimals and the rows of each quantity's table.
TABLES = {
    "seconds": ("Time, in seconds", 3, ROW_TITLES),
    "memory": ("Idle memory, in MB", 0, ROW_TITLES),
    "traffic": ("Traffic on the program's link, in MB", 1, ROWS_WITH_DATA),
    "cpu": ("CPU time of all nodes and the program, in seconds", 2, ROW_TITLES),
}
HEADLINE_QUANTITIES = "seconds", "memory"
DETAIL_QUANTITIES = "traffic", "cpu"


class Sample(NamedTuple):
    """One round's figure for a quantity, which is "seconds", "cpu", "traffic" or "memory"."""

    tool: str
    row: str
    quantity: str
    value: float


def format_number(value: float, decimals: int) -> str:
    """Round to three significant digits, but to at most so many decimals."""
    if math.isinf(value):
        return "∞"
    if value > 0:
        decimals = min(decimals, max(0, 2 - math.floor(math.log10(value))))
    return f"{value:,.{decimals}f}"


def format_cell(values: list[float], decimals: int) -> str:
    """Return the median and the range of the rounds."""
    if not values:
        return ""
    figures = statistics.median(values), min(values), max(values)
    median, lowest, highest = (format_number(figure, decimals) for figure in figures)
    return f"{median} [{lowest}..{highest}]"


def format_table(samples: list[Sample], quantity: str, heading: str, decimals: int, rows: Iterable[str]) -> str:
    """Return a table of one quantity, without the rows and tools that have no sample of it."""
    values = collections.defaultdict(list)
    for sample in samples:
        if sample.quantity == quantity:
            values[sample.row, sample.tool].append(sample.value)
    rows = [row for row in rows if any(values[row, tool] for tool in TOOL_NAMES)]
    tools = [tool for tool in TOOL_NAMES if any(values[row, tool] for row in rows)]
    if not rows:
        return ""
    lines = [[heading, *(TOOL_NAMES[tool] for tool in tools)]]
    lines += [[ROW_TITLES[row], *(format_cell(values[row, tool], decimals) for tool in tools)] for row in rows]
    header, *body = ("| " + " | ".join(cells) + " |" for cells in lines)
    return "\n".join([header, "|---" * len(lines[0]) + "|", *body])


def format_tables(samples: list[Sample], quantities: Iterable[str] = TABLES) -> str:
    tables = [format_table(samples, quantity, *TABLES[quantity]) for quantity in quantities]
    return "\n\n".join(filter(None, tables))


def replace_marked(page: str, text: str) -> str:
    """Return the page with the text between its marks. It raises ValueError if the page lacks them."""
    before, _, rest = page.partition(BEGIN_MARK)
    _, end_mark, after = rest.partition(END_MARK)
    if not end_mark:
        raise ValueError(f"the page needs the line {BEGIN_MARK}, and further down the line {END_MARK}")
    return f"{before}{BEGIN_MARK}\n\n{text}\n\n{END_MARK}{after}"
