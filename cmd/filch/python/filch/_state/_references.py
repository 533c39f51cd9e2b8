"""Finding the module in which an object lives, so that a worker can use its own object instead of a copy."""

from __future__ import annotations

import builtins
import contextlib
import functools
import gc
import glob
import itertools
import os
import site
import sys
import types
from typing import Any, Callable, Iterable, Iterator, Mapping

from ._lazy import PLACEHOLDERS
from ._sentinels import SENTINELS

PACKAGE_DIRECTORY = os.path.dirname(os.path.dirname(__file__))  # the directory of the package filch

METHODS = (types.MethodType, types.BuiltinMethodType)

# FROZEN_DICTS has frozendict, if this Python has it. That class is not derived from dict.
FROZEN_DICTS: tuple[type[Mapping[Any, Any]], ...] = (
    (getattr(builtins, "frozendict"),) if sys.version_info >= (3, 15) else ()
)

MAX_LISTED_OBJECTS = 10_000  # at one depth of a variable

# The identity of these values does not matter, or pickle preserves it already.
_UNINDEXED = (
    int, float, complex, str, bytes, tuple, frozenset, type(None), type, types.FunctionType, types.ModuleType,
    *PLACEHOLDERS,
)


@functools.lru_cache(maxsize=None)
def installed_directories() -> tuple[str, ...]:
    """Return the directories whose modules are not expected to change, each with a final separator."""
    directories = [os.path.dirname(functools.__file__), *site.getsitepackages(), site.getusersitepackages()]
    return tuple(os.path.join(directory, "") for directory in [*directories, PACKAGE_DIRECTORY])


def attributes_of(value: object) -> dict[str, Any]:
    """Return vars(value), or nothing. It does not load a lazy module or ask a proxy."""
    try:
        attributes: dict[str, Any] = object.__getattribute__(value, "__dict__")
    except Exception:
        return {}
    return attributes


def is_in_project(module: object) -> bool:
    path = attributes_of(module).get("__file__")
    if not isinstance(path, str) or not path.endswith(".py") or path.startswith(installed_directories()):
        return False
    # Nix and environment modules put installed libraries into PYTHONPATH.
    is_library = any(part in path for part in ("/site-packages/", "/dist-packages/", "/cloudpickle/"))
    return not is_library and not _was_installed(path)


@functools.lru_cache(maxsize=None)
def _was_installed(path: str) -> bool:
    """Report whether an installer has put a file into a directory of sys.path, as "pip install --target" does."""
    directories = (os.path.join(os.path.abspath(entry), "") for entry in sys.path if isinstance(entry, str))
    return any(path.startswith(each) and path[len(each):] in _recorded_files(each) for each in directories)


@functools.lru_cache(maxsize=None)
def _recorded_files(directory: str) -> frozenset[str]:
    """Return the relative paths of the files that the distributions in a directory consist of."""
    paths: list[str] = []
    for record in glob.glob(os.path.join(glob.escape(directory), "*.dist-info", "RECORD")):
        with contextlib.suppress(OSError), open(record, encoding="utf-8", errors="replace") as lines:
            paths.extend(line.partition(",")[0] for line in lines)
    return frozenset(paths)


def is_importable(name: str) -> bool:
    """Report whether a loaded module is complete, and workers may import it."""
    spec = attributes_of(sys.modules.get(name)).get("__spec__")
    if getattr(spec, "name", None) != name or getattr(spec, "_initializing", False) or name == "__main__":
        return False
    sent_by_value: set[str] = getattr(sys.modules.get("cloudpickle"), "list_registry_pickle_by_value", set)()
    return not any(f"{name}.".startswith(f"{package}.") for package in sent_by_value)


def objects_of(module: object) -> Iterator[tuple[str, Any]]:
    """Yield the attributes of a module that pickle would copy, although their identity may matter."""
    for name, value in list(attributes_of(module).items()):
        is_closure = issubclass(type(value), types.FunctionType) and "<" in value.__qualname__
        is_copied = value.__module__ != "__main__" if is_closure else not issubclass(type(value), _UNINDEXED)
        if is_copied and not str(name).startswith("__"):
            yield name, value


def _holds_data(kind: type) -> bool:
    """Report whether to search the objects of a class. A logger's handler would lead to all of a worker's state."""
    is_own = str(kind.__module__).startswith("filch.")
    return not is_own and not issubclass(kind, (type, types.ModuleType, types.FrameType, *PLACEHOLDERS))


def _of_kinds(values: list[Any], kinds: set[type]) -> list[Any]:
    return list(itertools.compress(values, map(kinds.__contains__, map(type, values)))) if kinds else []


def _positions_of_shared(level: list[Any]) -> Iterable[int]:
    """Return the positions in a list, but if it is long, only those of objects that have several other references."""
    if len(level) <= MAX_LISTED_OBJECTS:
        return range(len(level))
    unshared_count = max(map(sys.getrefcount, [object()])) + 1
    if max(map(sys.getrefcount, level)) <= unshared_count:
        return ()
    return [position for position, count in enumerate(map(sys.getrefcount, level)) if count > unshared_count]


def _search(
    values: Iterable[Any], is_searched: Callable[[type], bool], is_wanted: Callable[[type], bool]
) -> tuple[list[Any], dict[int, Any]]:
    """Return the wanted objects in values, and the objects that may be shared. Modules and globals are not entered.

    There may be millions of objects, so decisions are made once for each class, and the loops run in C. An object with
    a single reference cannot be met twice, and so need not be remembered.
    """
    found: list[Any] = []
    shared: dict[int, Any] = {}
    level = list(values)
    while level:
        all_kinds = set(map(type, level))
        kinds = set(filter(is_searched, all_kinds - {int, float, bool, str, bytes, type(None)}))
        if kinds != all_kinds:
            level = _of_kinds(level, kinds)
        for position in _positions_of_shared(level):
            if id(level[position]) in shared:
                level[position] = None
            else:
                shared[id(level[position])] = level[position]
        found += _of_kinds(level, set(filter(is_wanted, kinds)))
        functions = _of_kinds(level, kinds & {types.FunctionType})
        holders = set(filter(_holds_data, kinds - {types.FunctionType}))
        if holders != kinds:
            level = _of_kinds(level, holders)
        for function in functions:
            level += [function.__defaults__, function.__kwdefaults__, function.__closure__]
        level = gc.get_referents(*level)
    return found, shared


def objects_in(values: Iterable[Any], is_wanted: Callable[[type], bool]) -> list[Any]:
    """Return the objects of the wanted classes that values contain at any depth, in a repeatable order."""
    return _search(values, lambda kind: True, is_wanted)[0]


def shared_objects_in(values: Iterable[Any], is_searched: Callable[[type], bool]) -> dict[int, Any]:
    """Return the objects in values that another variable may hold too, by their ids."""
    return _search(values, is_searched, lambda kind: False)[1]


@contextlib.contextmanager
def paused_collector() -> Iterator[None]:
    """Keep the garbage collector from visiting a large table again and again while its objects are created."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


class Index:
    """The modules and names of objects. The first module to have an object counts as its home."""

    def __init__(self) -> None:
        self._places: dict[int, tuple[str, str]] = {}

    def add(self, module: str, name: str, value: object) -> None:
        if Index.find(self, value) is None:
            self._places[id(value)] = module, name

    def find(self, value: object) -> tuple[str, str] | None:
        place = self._places.get(id(value))
        if place is None or attributes_of(sys.modules.get(place[0])).get(place[1]) is not value:
            return None
        return place


class _LibraryIndex(Index):
    """The objects that installed modules create when they are imported, such as random.gauss and os.environ."""

    def __init__(self) -> None:
        super().__init__()
        self._modules: set[str] = set()
        self._module_count = 0

    def find(self, value: object) -> tuple[str, str] | None:
        if len(sys.modules) != self._module_count:
            modules = sys.modules.copy()
            for name, module in modules.items():
                if name not in self._modules and not is_in_project(module) and is_importable(name):
                    self._add_module(name, module)
            self._module_count = len(modules)
        return super().find(value)

    def _add_module(self, module_name: str, module: object) -> None:
        for name, value in objects_of(module):
            if _is_created_by_import(module_name, name, value):
                self.add(module_name, name, value)
        self._modules.add(module_name)


def _is_created_by_import(module: str, name: str, value: Any) -> bool:
    """Tell a library's own objects from data that a program has stored in it, which a worker would not find there."""
    if module in ("sys", "builtins"):
        return name in ("stdin", "stdout", "stderr")
    if type(value) in (object, *SENTINELS):
        return True
    if name.startswith("_") and module != "dataclasses":  # the fields of a dataclass refer to private markers
        return False
    owner = value.__self__ if type(value) in METHODS else value
    return str(type(owner).__module__).partition(".")[0] == module.partition(".")[0]


library_objects = _LibraryIndex()
