"""The choice of the variables of the project's modules that workers get. Some have to stay each worker's own."""

from __future__ import annotations

import ast
import dis
import linecache
import re
import sys
import types
from typing import Any, Iterable, Iterator

from ._generators import is_generator
from ._modules import CONTAINERS, DEFAULTS, INCOMPLETE, Path, digest, value_at, variables_in
from ._pickler import CODE, THREAD_LOCAL
from ._rebuild import main_globals
from ._references import attributes_of, is_in_project

# These expressions ask about the machine or the process that evaluates them.
MACHINE_PROBE = re.compile(
    r"\b(cpu_count|sched_getaffinity|virtual_memory|gethostname|getfqdn|uname|platform\.\w+|getpid|current_process"
    r"|is_available|device_count|\w*devices|mkdtemp|TemporaryDirectory|os\.open)\(|_VISIBLE_DEVICES|\bFILCH_"
)


def _source_of(module: str) -> str:
    return "".join(linecache.getlines(attributes_of(sys.modules.get(module)).get("__file__", "")))


def script_source() -> str:
    """Return the text of the script, or of a notebook's cells."""
    return _source_of("__main__") or "\n".join(main_globals().get("_ih", []))


def variables_of(module: str, facts: set[str], assigned: list[Path]) -> Iterable[tuple[Path, object]]:
    """Return the variables to send for a module and its classes, but not its facts about the machine."""
    attributes = attributes_of(sys.modules.get(module)).copy()
    own = _setup_guards(attributes) | {name for name in facts if not _holds_settings(attributes.get(name))}
    places = [(module, name) for name in attributes if not name.startswith("__") and name not in own]
    fact_ids = {id(attributes[name]) for name in facts if attributes.get(name) is not None}
    variables = {path: value for path, value in variables_in(places) if not _is_workers_own(path, value, fact_ids)}
    covered = {path[:length] for path in variables for length in range(2, len(path) + 1)}
    for path in [*assigned, *_choices_of_code(module, attributes)]:
        if path[0] == module and path not in covered:
            variables[path] = value_at(path)
    return variables.items()


def assigned_by_script() -> Iterator[Path]:
    """Yield the attributes of modules, classes and functions that the script assigns or deletes by name."""
    source = script_source()
    targets = re.findall(r"(?<![\w.])[\w.]+(?= *[-+*/|]*=[^=])", source) + re.findall(r"\bdel (.*)", source)
    for target in dict.fromkeys(re.findall(r"\w+(?:\.\w+)+", " ".join(targets))):
        *owners, name = target.split(".")
        owner: Any = sys.modules["__main__"]
        path: Path = ("__main__",)
        for step in owners:
            owner, path = attributes_of(owner).get(step), (*path, step)
            if issubclass(type(owner), types.ModuleType):
                path = (attributes_of(owner).get("__name__", ""),)
            elif issubclass(type(owner), CODE):
                path = (owner.__module__, *getattr(owner, "__qualname__", "").split("."))
        if issubclass(type(owner), (types.ModuleType, THREAD_LOCAL, *CODE)) and value_at(path) is owner:
            yield (*path, name)


def _choices_of_code(module: str, attributes: dict[str, Any]) -> Iterator[Path]:
    """Yield the paths that show which of several backends or definitions a module has chosen."""
    rebound = re.findall(r"\w+", " ".join(re.findall(r"global (.*)", _source_of(module))))
    for name, value in attributes.items():
        kind = type(value)
        if issubclass(kind, types.ModuleType) and name in rebound:
            yield module, name
        elif issubclass(kind, types.FunctionType) and (value.__module__, value.__qualname__) == (module, name):
            is_indented = linecache.getline(value.__code__.co_filename, value.__code__.co_firstlineno)[:1].isspace()
            if is_indented:  # a worker with another definition cannot assign this number, and warns
                yield module, name, "__code__", "co_firstlineno"


def _is_workers_own(path: Path, value: Any, fact_ids: set[int]) -> bool:
    """Recognize defaults that describe the machine, and flags for the set-up of a part that cannot be sent."""
    if path[-1] in DEFAULTS:
        return not fact_ids.isdisjoint(map(id, value.values() if isinstance(value, dict) else value))
    if value is not True or len(path) == 2:
        return False
    name = re.escape(path[-1])
    if not re.search(rf"\bif .*\.{name}\b(?s:(?!\bdef ).)*\.{name} *= *True", _source_of(path[0])):
        return False
    parts = attributes_of(value_at(path[:-1])).items()
    return any(digest(part).startswith(INCOMPLETE) for key, part in parts if not key.startswith(("__", "_abc_")))


def is_seeded_by_script(name: str, value: object) -> bool:
    """Report whether to send a module's generator. A copy of an unseeded one would give all workers equal numbers."""
    return is_generator(value) and bool(re.search(rf"\.{name}\s*=|\b{name}\.seed\(", script_source()))


def facts_about_machine(project: list[str]) -> dict[str, set[str]]:
    """Return the variables, such as the choice of a GPU, that each module derives from the machine at its import."""
    facts: dict[str, set[str]] = {}
    known: set[str] = set()
    for module in project:  # a module follows the modules that it imports
        source = _source_of(module)
        facts[module] = _derived_names(source, {name for name in known if name in source}, project)
        known |= facts[module]
    return facts


def _derived_names(source: str, imported: set[str], project: list[str]) -> set[str]:
    names: set[str] = set()
    if not imported and not MACHINE_PROBE.search(source):
        return names
    try:
        statements = ast.parse(source).body
    except SyntaxError:  # the file has been edited since its import
        return names
    for statement in statements:
        if isinstance(statement, ast.ImportFrom):
            names.update(alias.asname or alias.name for alias in statement.names if alias.name in imported)
        elif isinstance(statement, (ast.Assign, ast.AnnAssign, ast.If, ast.Try)):
            text = ast.unparse(statement)
            if MACHINE_PROBE.search(text) or (names | imported).intersection(re.findall(r"\w+", text)):
                variables = [node for node in ast.walk(statement) if isinstance(node, ast.Name)]
                stored = [node.id for node in variables if isinstance(node.ctx, ast.Store)]
                names.update(name for name in stored if not _may_be_assigned(name, project))
    return names


def _holds_settings(value: object) -> bool:
    """Report whether a value may combine facts about the machine with settings that the script has changed."""
    if isinstance(value, (*CONTAINERS, types.SimpleNamespace)):
        return True
    return is_in_project(sys.modules.get(type(value).__module__)) and not callable(value)


def _may_be_assigned(name: str, project: list[str]) -> bool:
    assignment = re.compile(rf"(?<!self)\.{name}\b(, *[\w.]+)* *[-+*/|]*=(?!=)|\bglobal .*\b{name}\b")
    script = script_source()
    if not script or "setattr(" in script:
        return True
    return any(name in source and assignment.search(source) for source in [script, *map(_source_of, project)])


def _setup_guards(attributes: dict[str, Any]) -> set[str]:
    """Return the flags with which a module runs its set-up once. Each worker has to run that set-up itself."""
    flags = {name for name, value in attributes.items() if value is True}
    guards = set()
    for function in attributes.values():
        if issubclass(type(function), types.FunctionType) and flags.intersection(function.__code__.co_names):
            steps = list(dis.get_instructions(function))
            tested = {step.argval for step in steps if step.opname == "LOAD_GLOBAL"}
            stores = [(load, store) for load, store in zip(steps, steps[1:]) if store.opname == "STORE_GLOBAL"]
            guards |= tested & {store.argval for load, store in stores if load.argval is True}
    return guards


def users_of(modules: list[str]) -> dict[str, list[str]]:
    """Return, for each of some modules, the others that have imported it or one of its parts."""
    users: dict[str, list[str]] = {name: [] for name in modules}
    homes = {id(sys.modules.get(name)): name for name in modules}
    for name in modules:
        for attribute, value in list(attributes_of(sys.modules.get(name)).items()):
            if attribute.startswith("__"):
                continue
            if issubclass(type(value), CONTAINERS) or type(value).__module__ in users:
                homes.setdefault(id(value), name)
            home = value.__module__ if issubclass(type(value), CODE) else homes.get(id(value))
            if home in users and name not in (home, *users[home]):
                users[home].append(name)
    return users
