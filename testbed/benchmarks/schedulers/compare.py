"""Measures filch beside Ray, Dask and HyperQueue, and prints the tables. Use it through "make rivals".

In each round, every tool gets new clusters from the script lab, which runs the programs of work.py on them. The tools
take turns, and each round begins with another tool. The pages are rewritten only after a run of all rows with at
least three rounds. A wrong result or a failed program ends the run.
"""

from __future__ import annotations

import argparse
import collections
import json
import os
import pathlib
import platform
import shutil
import subprocess
import sys
from typing import Iterator, NamedTuple

from table import DETAIL_QUANTITIES, HEADLINE_QUANTITIES, TOOL_NAMES, Sample, format_tables, replace_marked

LAB = pathlib.Path(__file__).resolve().with_name("lab")
MIN_PUBLISHED_ROUNDS = 3
PYTHON_TOOLS = "filch", "ray", "dask"


class Group(NamedTuple):
    """Rows that are measured together."""

    name: str
    tools: tuple[str, ...]
    programs: tuple[str, ...]
    cluster: str  # groups share a cluster if this name and the following settings are equal
    has_short_timeouts: bool = False
    calls_per_core: int = 1


# The order matters: "first" and "sklearn" need nodes that have not fetched their files, and a fault ruins its cluster.
GROUPS = [
    Group("start", tuple(TOOL_NAMES), ("start",), "main"),
    Group("first", PYTHON_TOOLS, ("first",), "main"),
    Group("sklearn", PYTHON_TOOLS, ("sklearn-cold", "sklearn-warm", "pause"), "main"),
    Group("commands", ("filch", "hq"), ("commands",), "main"),
    Group("calls", PYTHON_TOOLS, ("calls",), "main"),
    Group("waiting", PYTHON_TOOLS, ("waiting",), "main"),
    Group("waiting-tuned", PYTHON_TOOLS, ("waiting-tuned",), "main", calls_per_core=5),
    Group("argument", PYTHON_TOOLS, ("argument",), "main"),
    Group("argument-bound", ("filch",), ("argument-bound",), "main"),
    Group("arrays", PYTHON_TOOLS, ("arrays",), "main"),
    Group("kill", PYTHON_TOOLS, ("kill",), "main"),
    Group("cut", PYTHON_TOOLS, ("cut",), "cut"),
    Group("kill-short", ("ray",), ("kill-short",), "kill", has_short_timeouts=True),
    Group("cut-short", ("ray", "dask"), ("cut-short",), "cut", has_short_timeouts=True),
]


def run_lab(tool: str, has_short_timeouts: bool, calls_per_core: int, programs: list[str]) -> Iterator[Sample]:
    environment = {**os.environ, "SHORT_TIMEOUTS": "yes" if has_short_timeouts else ""}
    environment["CALLS_PER_CORE"] = str(calls_per_core)
    with subprocess.Popen([str(LAB), tool, *programs], env=environment, stdout=subprocess.PIPE, text=True) as lab:
        for line in lab.stdout or ():
            print(f"    {tool}: {line}", end="", flush=True)
            if line.startswith('{"row"'):  # Ray prints its own notices here too
                quantities = json.loads(line)
                row = quantities.pop("row")
                yield from (Sample(tool, row, quantity, value) for quantity, value in quantities.items())
    if lab.returncode != 0:
        sys.exit(f"{tool} has failed in one of these programs: {', '.join(programs)}")


def run_round(tools: list[str], groups: list[Group]) -> Iterator[Sample]:
    clusters = collections.defaultdict(list)
    for group in groups:
        clusters[group.cluster, group.has_short_timeouts, group.calls_per_core].append(group)
    for (_, has_short_timeouts, calls_per_core), members in clusters.items():
        for tool in tools:
            programs = [program for group in members if tool in group.tools for program in group.programs]
            if programs:
                yield from run_lab(tool, has_short_timeouts, calls_per_core, programs)


def output_of(*command: str) -> str:
    return subprocess.check_output(command, text=True).strip()


def describe_run(rounds: int, tools: list[str]) -> str:
    """Return a paragraph about the machine and the versions."""
    python = os.path.join(os.environ["VENV"], "bin", "python")
    packages = json.loads(output_of(python, "-m", "pip", "list", "--format=json", "--disable-pip-version-check"))
    installed = {package["name"]: package["version"] for package in packages}
    names = {"ray": "Ray", "distributed": "Dask", "numpy": "NumPy", "scikit-learn": "scikit-learn"}
    versions = [f"{name} {installed[package]}" for package, name in names.items()] + [output_of(python, "--version")]
    if "hq" in tools:
        versions.insert(2, "HyperQueue " + output_of("hq", "--version").split()[1].lstrip("v"))
    cpu_lines = pathlib.Path("/proc/cpuinfo").read_text().splitlines()
    model = next((line.split(": ")[1] for line in cpu_lines if line.startswith("model name")), platform.machine())
    skipped = "" if "hq" in tools else " HyperQueue was skipped, because `hq` was not in the `PATH`."
    return (
        f"`make rivals` measured these figures in {rounds} rounds on {model}, {len(os.sched_getaffinity(0))} usable "
        f"CPUs, kernel {platform.release().split('-')[0]}. Versions: {'; '.join(versions)}.{skipped}"
    )


def select(given: str, known: list[str]) -> list[str]:
    """Return the known names that a list with commas selects, or all of them for an empty list."""
    names = given.replace(",", " ").split()
    for name in names:
        if name not in known:
            sys.exit(f"there is no {name}; choose from: {', '.join(known)}")
    return [name for name in known if name in names or not names]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=MIN_PUBLISHED_ROUNDS)
    parser.add_argument("--rows", default="", help="some of " + ", ".join(group.name for group in GROUPS))
    parser.add_argument("--tools", default="", help="some of " + ", ".join(TOOL_NAMES))
    parser.add_argument("--page", type=pathlib.Path, required=True, help="the page for the tables of time and memory")
    parser.add_argument("--details", type=pathlib.Path, required=True, help="the page for traffic and CPU time")
    options = parser.parse_args()
    group_names = select(options.rows, [group.name for group in GROUPS])
    groups = [group for group in GROUPS if group.name in group_names]
    tools = select(options.tools, list(TOOL_NAMES))
    if "hq" in tools and shutil.which("hq") is None:
        print("HyperQueue is skipped, because hq is not in the PATH.")
        tools.remove("hq")
    for page in options.page, options.details:
        replace_marked(page.read_text(), "")  # a page without marks must not waste a whole run

    samples: list[Sample] = []
    for number in range(options.rounds):
        print(f"Round {number + 1} of {options.rounds}", flush=True)
        samples += run_round(tools, groups)
        tools = tools[1:] + tools[:1]
    headline = describe_run(options.rounds, tools) + "\n\n" + format_tables(samples, HEADLINE_QUANTITIES)
    details = format_tables(samples, DETAIL_QUANTITIES)
    print(f"\n{headline}\n\n{details}\n")
    if options.rows or options.tools or options.rounds < MIN_PUBLISHED_ROUNDS:
        print(f"The pages are unchanged, because they need all rows and tools and {MIN_PUBLISHED_ROUNDS} rounds.")
    else:
        for page, text in (options.page, headline), (options.details, details):
            page.write_text(replace_marked(page.read_text(), text))


if __name__ == "__main__":
    main()
