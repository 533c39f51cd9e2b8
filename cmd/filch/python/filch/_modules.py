"""The variables of the project's own modules, such as config.scale, which the script may have assigned.

The caller cannot know which variables still have the values of their import. It therefore sends all of them with
digests, and a worker that has imported a module takes the values that differ from its own.
"""

from __future__ import annotations

import collections
import contextlib
import copyreg
import enum
import functools
import importlib
import pickle
import sys
import types
from typing import Any, Callable, Iterable, Iterator, NamedTuple

from ._generators import is_generator
from ._pickler import CODE, LOCKS, PROTOCOL, SCALARS, THREAD_LOCAL
from ._protocol import IMPORT_REMEDY, Payload
from ._references import attributes_of, is_in_project

Path = tuple[str, ...]  # the name of a module, followed by the names of attributes

MAX_PATH_LENGTH = 6  # this ends the walk through objects that cannot be sent as a whole
CONTAINERS = (dict, list, set, collections.deque)
INCOMPLETE = b"?"  # the first byte of the digest of a value with parts that cannot be sent
_METHOD_WRAPPERS = (staticmethod, classmethod, property)
DEFAULTS = "__defaults__", "__kwdefaults__"


class Missing:
    """Stands for the value of a variable that does not exist. It is a class, so that pickle keeps its identity."""


class Assignment(NamedTuple):
    path: Path
    digest: bytes
    payload: Payload | None  # None if the value cannot be sent


class _DigestPickler(pickle.Pickler):
    """Pickles any value, with descriptions in place of code and of the parts that cannot be sent."""

    sees_generators = False
    is_complete = True

    def reducer_override(self, value: Any) -> Any:
        kind = type(value)
        if value is str or kind in copyreg.dispatch_table:
            return NotImplemented
        if issubclass(kind, types.FunctionType):
            module = "__main__" if value.__module__ == "__mp_main__" else value.__module__
            cells = value.__closure__ if "<" in value.__qualname__ else None
            return str, (f"{module} {value.__qualname__} {value.__code__.co_firstlineno}",), cells
        if kind in _METHOD_WRAPPERS:
            return str, (), [_wrapped_function(value)]
        if issubclass(kind, types.CellType):
            return str, (), [value.cell_contents]
        if issubclass(kind, (*CODE, types.ModuleType)):
            return str, (value.__name__,)
        if kind in LOCKS or (is_generator(value) and not self.sees_generators):
            return str, (kind.__name__,)
        try:
            if kind.__name__ != "memmap":  # it may be larger than the memory
                return value.__reduce_ex__(PROTOCOL)
        except Exception:
            pass
        self.is_complete = False
        if kind.__name__ == "ContextVar":
            return str, (), [value.get(None)]
        return str, (f"{kind.__name__} {attributes_of(value).get('filename')}",)


def digest(value: object, sees_generators: bool = False) -> bytes:
    """Return bytes that differ for different values, and are usually equal otherwise."""
    total = importlib.import_module("hashlib").sha256()  # most workers never need this module
    file: Any = types.SimpleNamespace(write=lambda data: total.update(pickle.PickleBuffer(data).raw()))
    pickler = _DigestPickler(file, PROTOCOL)
    pickler.sees_generators = sees_generators
    try:
        pickler.dump(value)
    except Exception:
        return INCOMPLETE + type(value).__name__.encode()
    return (b"=" if pickler.is_complete else INCOMPLETE) + bytes(total.digest())


def variables_in(places: Iterable[tuple[str, str]]) -> Iterator[tuple[Path, object]]:
    visited: set[int] = set()
    for module, name in places:
        yield from _walk((module, name), attributes_of(sys.modules.get(module)).get(name), visited)


def _walk(path: Path, value: Any, visited: set[int]) -> Iterator[tuple[Path, object]]:
    kind = type(value)
    is_defined_at_path = issubclass(kind, CODE) and (
        (value.__module__, *getattr(value, "__qualname__", "").split(".")) == path
    )
    if issubclass(kind, types.FunctionType) and is_defined_at_path:
        if value.__globals__ is vars(sys.modules["__main__"]):  # the script has wrapped the function
            yield path, value
        else:
            yield from _parts_of_function(path, value)
        return
    if issubclass(kind, types.ModuleType) or _is_own_descriptor(value, path[0]):
        yield from _parts_of_function(path, value)
        return
    if not is_defined_at_path and not _is_sent_in_parts(value):
        yield path, value
    elif not issubclass(kind, enum.EnumMeta) and len(path) < MAX_PATH_LENGTH and id(value) not in visited:
        visited.add(id(value))
        for name, part in list(vars(value).items()):
            is_patch = isinstance(part, types.FunctionType) and part.__module__ == "__main__"
            if is_patch or not name.startswith(("__", "_abc_", "cache_parameters")):
                yield from _walk((*path, name), part, visited)
            else:
                yield from _parts_of_function((*path, name), part)


def _parts_of_function(path: Path, value: Any) -> Iterator[tuple[Path, object]]:
    """Yield the parts of a function that can depend on other modules: its defaults and its overloads."""
    if type(value) in (staticmethod, classmethod):
        path, value = (*path, "__func__"), value.__func__
    if type(value) not in CODE or value.__module__ != path[0]:
        return
    yield from (((*path, name), getattr(value, name)) for name in DEFAULTS if getattr(value, name, None))
    if _is_single_dispatch(value):
        entries = value.registry.items()
        overloads = {kind: code for kind, code in entries if getattr(code, "__module__", None) != path[0]}
        if overloads:
            yield (*path, "registry"), overloads
    if len(path) < MAX_PATH_LENGTH:
        yield from _parts_of_function((*path, "__wrapped__"), vars(value).get("__wrapped__"))


def _is_single_dispatch(value: object) -> bool:
    return isinstance(value, types.FunctionType) and isinstance(vars(value).get("registry"), types.MappingProxyType)


def _wrapped_function(wrapper: Any) -> object:
    return wrapper.fget if type(wrapper) is property else wrapper.__func__


def _is_own_descriptor(value: object, module: str) -> bool:
    """Report whether a value is a property, a compiled function or the like, which the module's import creates."""
    kind = type(value)
    if kind in _METHOD_WRAPPERS:
        function = _wrapped_function(value)
        is_method = "." in getattr(function, "__qualname__", ".")  # a library may have added it to the class
        return is_method or getattr(function, "__module__", None) == module
    return hasattr(kind, "__get__") and kind not in (types.FunctionType, types.MethodType, functools.partial)


def _is_sent_in_parts(value: object) -> bool:
    """Report whether an object is updated attribute by attribute, because some of them cannot be pickled."""
    kind = type(value)
    if issubclass(kind, (enum.Enum, type, *CONTAINERS)) or not attributes_of(value):
        return False
    return is_in_project(sys.modules.get(kind.__module__)) and digest(value).startswith(INCOMPLETE)


class ModuleVariables:
    """Applies the caller's assignments in a worker."""

    def __init__(self, load: Callable[[Payload], Any], warn: Callable[[str], None]) -> None:
        self.users: dict[str, list[str]] = {}
        self._load = load
        self._warn = warn
        self._digests: dict[Path, bytes] = {}  # the caller's last values, which calls may have changed since
        self._applied: dict[Path, Assignment] = {}
        self._undo_steps: dict[Path, Callable[[], None]] = {}

    def apply(self, assignments: list[Assignment]) -> None:
        changed = [assignment for assignment in assignments if self._digests.get(assignment.path) != assignment.digest]
        self._digests.update((assignment.path, assignment.digest) for assignment in changed)
        for assignment in changed:
            self._apply(assignment)

    def fill_placeholders(self, assignments: list[Assignment]) -> None:
        """Assign the variables that an import has left empty, because the imports that are running may need them."""
        for assignment in assignments:
            own = value_at(assignment.path)
            if assignment.payload is not None and (own is None or own is Missing):
                with contextlib.suppress(Exception):  # apply tries again
                    self._assign(assignment)

    def restore_contents(self) -> None:
        """Bring back deleted variables and entries, because an import of the script will delete them again."""
        while self._undo_steps:
            self._undo_steps.popitem()[1]()

    def apply_again(self) -> None:
        """Undo the changes that an import of the script has made on top of the same changes by the caller."""
        for assignment in list(self._applied.values()):
            self._apply(assignment)

    def _apply(self, assignment: Assignment) -> None:
        try:
            self._assign(assignment)
        except Exception as error:
            name = ".".join(assignment.path)
            self._warn(f"workers lack your program's value of {name} ({error}): if calls need it, {IMPORT_REMEDY}")

    def _assign(self, assignment: Assignment) -> None:
        module, name = assignment.path[0], assignment.path[-1]
        owner, own = value_at(assignment.path[:-1]), value_at(assignment.path)
        if digest(own) == assignment.digest:
            return
        if _is_refillable(own):
            self._import_users(module)
            if digest(own) == assignment.digest:
                return
        if assignment.payload is None or owner is Missing:
            raise ValueError("it cannot be pickled")
        value = self._load(assignment.payload)
        self._applied[assignment.path] = assignment
        if name in DEFAULTS and own:
            value = _merge_defaults(own, value)
        elif value is own or self._update_in_place(assignment.path, own, value):
            return
        if value is Missing:
            delattr(owner, name)
            self._undo_steps[assignment.path] = functools.partial(setattr, owner, name, own)
        elif name == "registry" and _is_single_dispatch(owner):
            for kind, overload in value.items():
                owner.register(kind, overload)
        elif isinstance(owner, (type, THREAD_LOCAL)):
            setattr(owner, name, value)
        else:
            object.__setattr__(owner, name, value)

    def _import_users(self, module: str) -> None:
        """Let other modules fill a registry first. If they were imported later, they would add their entries twice."""
        for user in self.users.pop(module, []):
            try:
                importlib.import_module(user)
            except Exception:
                continue  # a call that needs the module reports this

    def _update_in_place(self, variable: Path, own: Any, value: object) -> bool:
        """Give an object new contents, because other code may hold it, unless the caller must have replaced it.

        After "config.active = config.LARGE", the worker's object is config.SMALL, which has to stay as it is.
        """
        if type(own) is not type(value) or not _is_refillable(own):
            return False
        correct = [path for path in self._digests if type(value_at(path)) not in SCALARS and self._is_correct(path)]
        earlier = importlib.import_module("copy").copy(own)
        _refill(own, value)
        if all(map(self._is_correct, correct)):
            self._undo_steps.setdefault(variable, functools.partial(_refill, own, earlier))
            return True
        _refill(own, earlier)
        return False

    def _is_correct(self, path: Path) -> bool:
        return digest(value_at(path)) == self._digests[path]


def _merge_defaults(own: Any, new: Any) -> object:
    """Return a function's new defaults, but keep the unchanged ones, because other variables may hold them too."""
    def choose(old: object, value: object) -> object:
        return old if digest(old) == digest(value) else value

    if isinstance(new, dict):
        return {name: choose(own.get(name), value) for name, value in new.items()}
    return tuple(map(choose, own, new)) if len(own) == len(new) else new


def value_at(path: Path) -> Any:
    value: object = sys.modules.get(path[0])
    for name in path[1:]:
        attributes = attributes_of(value)
        value = attributes[name] if name in attributes else getattr(value, name, Missing)
    return value


def _is_refillable(value: Any) -> bool:
    """Report whether all of an object's state is in its items and its dictionary of attributes."""
    if isinstance(value, (*CONTAINERS, types.SimpleNamespace)):
        return True
    kind: Any = type(value)
    is_ordinary = kind.__new__ is object.__new__ and kind.__reduce__ is object.__reduce__
    return is_ordinary and bool(attributes_of(value)) and not getattr(kind, "__slots__", ())


def _refill(own: Any, value: Any) -> None:
    if isinstance(own, (dict, set)):
        own.clear()
        own.update(value)
    elif isinstance(own, (list, collections.deque)):
        own.clear()
        own.extend(value)
    attributes_of(own).clear()
    attributes_of(own).update(attributes_of(value))
