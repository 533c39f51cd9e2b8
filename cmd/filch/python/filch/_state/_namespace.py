"""The globals of the caller's script, as the executor sends them to its workers.

A function of the script travels without its globals. Each global that it names travels as a Definition, which a worker
loads once, so that the changes of a call last. A global gets a new definition only when the caller has changed it.

Two globals may contain the same object. The first definition to contain an object owns it, and later definitions refer
to its position in the owner's pickle memo, so that the worker too has one object.
"""

from __future__ import annotations

import dis
import functools
import gc
import importlib
import itertools
import pickle
import sys
import threading
import time
import types
from concurrent.futures import Future
from typing import Any, Callable, Iterable, Iterator, NamedTuple

from .._errors import MissingStateError, refuse, warn_once
from .._protocol import IMPORT_REMEDY
from ._lazy import declaration_count, is_lazy
from ._modules import COMPLETE, CONTAINERS, DEFAULTS, INCOMPLETE, Assignment, Path, digest, value_at, variables_in
from ._packing import NOTHING, BlobStore, Definition, Packed, Writer, write_arguments
from ._parts import Route, Variable, find_parts, is_data_class, may_have_parts
from ._pickler import CODE, NAMED_OBJECTS, SCALARS, CallPickler, ScriptMode, global_name
from ._project import is_seeded_by_script
from ._rebuild import input_value, main_globals, project_object
from ._references import METHODS, Index, attributes_of, is_importable, library_objects, objects_in, objects_of
from ._references import FROZEN_DICTS, paused_collector, shared_objects_in
from ._registries import check_registrations
from ._storage import find_overlaps, is_array_class, reduce_view, reshaped_base

# Code that mentions these names can reach globals that it does not name.
REFLECTIVE_FUNCTIONS = frozenset({"globals", "eval", "exec"})
REFLECTIVE_ATTRIBUTES = frozenset({"__subclasses__", "__globals__", "f_globals", "get_type_hints", "modules"})
ALL_GLOBALS = "*"

# The program is told of a global whose comparisons take longer than this each, and have taken this long in all.
SLOW_COMPARISON_SECONDS = 0.001
MAX_WASTED_SECONDS = 0.5

_GENERATED_ATTRIBUTES = frozenset({"__dict__", "__weakref__", "__slotnames__", "__static_attributes__"})
_UNOWNED = SCALARS | {tuple, frozenset, pickle.PickleBuffer, types.CodeType, types.ModuleType, *METHODS}


@functools.lru_cache(maxsize=4096)
def _globals_of(code: types.CodeType) -> frozenset[str]:
    operations = "LOAD_GLOBAL", "STORE_GLOBAL", "DELETE_GLOBAL", "LOAD_NAME", "LOAD_FROM_DICT_OR_GLOBALS"
    names = {step.argval for step in dis.get_instructions(code) if step.opname in operations}
    attributes = set(code.co_names) if "sys" in code.co_names else set(code.co_names) - {"modules"}
    if names & REFLECTIVE_FUNCTIONS or attributes & REFLECTIVE_ATTRIBUTES:
        names.add(ALL_GLOBALS)
    nested = [_globals_of(constant) for constant in code.co_consts if isinstance(constant, types.CodeType)]
    return frozenset(names.union(*nested))


def _needed_globals(pickler: CallPickler) -> set[str]:
    return set(pickler.named_code).union(*(_globals_of(function.__code__) for function in pickler.mirrored_functions))


def _globals_in_use() -> list[str]:
    """Return the globals that any function of the script names, and the script's functions and classes themselves."""
    variables = main_globals().copy()
    functions = [holder for holder in gc.get_referrers(main_globals()) if isinstance(holder, types.FunctionType)]
    names = {name for function in functions for name in _globals_of(function.__code__)}
    return [name for name in variables if name in names or ALL_GLOBALS in names or callable(variables[name])]


def _is_found_by_name(value: Any) -> bool:
    if not isinstance(value, (*CODE, types.BuiltinFunctionType)):
        return False
    return attributes_of(sys.modules.get(value.__module__)).get(getattr(value, "__qualname__", "")) is value


def _stamp(value: Any) -> object:
    """Return a cheap substitute for the fingerprint of a simple global, or None."""
    if type(value) in SCALARS or is_lazy(value):
        return True
    if isinstance(value, types.ModuleType) and is_importable(value.__name__):
        return True
    if type(value) is type and value.__bases__ == (object,):
        return _stamp_of_class(value)
    if not isinstance(value, types.FunctionType) or value.__globals__ is not main_globals():
        return None
    has_state = value.__closure__ or vars(value) or value.__kwdefaults__
    if has_state or not SCALARS.issuperset(map(type, value.__defaults__ or ())):
        return None
    # Its pickle names the submodules that it may use.
    return value.__code__, value.__defaults__, len(sys.modules), declaration_count()


def _is_immutable(value: object) -> bool:
    """Report whether a value consists only of scalars in tuples, frozen sets and frozen dictionaries."""
    pending: list[Any] = [value]
    visited = set()
    while pending:
        holder = pending.pop()
        if type(holder) not in (tuple, frozenset, *FROZEN_DICTS):
            return False
        if id(holder) not in visited:
            visited.add(id(holder))
            parts = itertools.chain(holder, holder.values()) if type(holder) in FROZEN_DICTS else holder
            pending += [part for part in parts if type(part) not in SCALARS]
    return True


def _stamp_of_class(kind: type) -> object:
    stamps = []
    for name, part in vars(kind).copy().items():
        if name not in _GENERATED_ATTRIBUTES:
            stamp = None if isinstance(part, type) else _stamp(part)
            if stamp is None:
                return None
            stamps.append((name, id(part), part, stamp))  # the id tells 1 from 1.0, and the part keeps the id in use
    return stamps


class _StatePickler(CallPickler):
    """Pickles the value of a variable. The objects of the project's modules in it are sent by reference."""

    def __init__(
        self, file: Any, buffer_callback: Any, *, mode: ScriptMode, namespace: Namespace, root: object
    ) -> None:
        super().__init__(file, buffer_callback, mode=mode)
        self.is_in_code = True
        self.places: dict[Path, bool] = {}  # those objects' variables, and whether each call compares them
        self._namespace = namespace
        self._root = root

    def reducer_override(self, value: Any) -> Any:
        place = self._namespace._project.find(value)
        if place is not None and value is not self._root:
            self.places[place] = True
            return project_object, place
        reduced = super().reducer_override(value)
        if reduced is NotImplemented and is_array_class(type(value)):
            return reduce_view(value, self._namespace.has_overlaps, self._namespace.stand_in_for)
        return reduced


class _ArgumentPickler(CallPickler):
    """Pickles a function or its arguments. reduce_future replaces the futures in arguments."""

    def __init__(
        self, file: Any, buffer_callback: Any, *, mode: ScriptMode, reduce_future: Callable[[Any], Any] | None = None
    ) -> None:
        super().__init__(file, buffer_callback, mode=mode)
        self._reduce_future = reduce_future

    def reducer_override(self, value: Any) -> Any:
        if value is input_value:  # each future becomes a call of it, and cloudpickle is slow to find it
            return NotImplemented
        if not issubclass(type(value), Future):
            return super().reducer_override(value)
        if self._reduce_future is None:
            raise pickle.PicklingError("a function or an initializer cannot hold a future: pass it to submit instead")
        return self._reduce_future(value)


class _PlainDataPickler(CallPickler):
    """Pickles built-in containers and scalars, and computes their digest in the same pass."""

    def __init__(self, file: Any, buffer_callback: Any) -> None:
        total = self._total = importlib.import_module("hashlib").sha256()

        def write(data: Any) -> None:
            total.update(data)
            file.write(data)

        super().__init__(types.SimpleNamespace(write=write), mode=ScriptMode.COPIED)

    def reducer_override(self, value: Any) -> Any:
        raise pickle.PicklingError("the value is not plain data")

    def digest(self) -> bytes:
        return COMPLETE + bytes(self._total.digest())


class _Global(NamedTuple):
    """The state in which a global was last sent."""

    value: object
    is_immutable: bool
    stamp: object
    fingerprint: bytes
    definition: Definition
    needs: set[str]  # the globals that its code names
    places: list[Path]  # the variables of the project's modules that are compared along with it
    owned: list[object]  # these stay alive, so that their ids are not reused


class Namespace:
    """Packs values together with the globals that they need. It is safe for concurrent use."""

    def __init__(self, blobs: BlobStore, mode: ScriptMode) -> None:
        self.has_named_script = False  # a packed value has referred to a function or class of the script
        self._blobs = blobs
        self._mode = mode
        self._call_pickler = functools.partial(_ArgumentPickler, mode=mode)
        self._lock = threading.RLock()
        self._numbers = itertools.count(1)
        self._project = Index()
        self._modules: dict[str, None] = {}  # the names of the project's modules, in the order of their imports
        self._overlaps: dict[int, bool] = {}  # by the id of an array
        self._reshaped: dict[int, Path] = {}  # the variables that are complete views, by the ids of their bases
        self._global_count = 0  # at the time of the last search for overlaps
        self._cached_results = Index()
        self._cache_paths: dict[Path, None] = {}
        self._parts: dict[int, list[Variable]] | None = None  # None until a global needs them
        self._has_old_parts = False  # the program has run since the search, and may have taken more parts
        self._sent_names: set[str] = set()
        self._last_completion: tuple[Packed, set[str]] = NOTHING, set()  # with the needed globals that do not exist
        self._classes: set[type] = set()  # a result may refer to these
        self._globals: dict[str, _Global] = {}
        self._owners: dict[int, tuple[Definition, int]] = {}  # by the id of an object
        self._unsendable: dict[str, int] = {}  # the ids of globals that no code names, and that cannot be sent
        # The pickle of a function that is sent by name never changes, and programs submit one function many times.
        self._last_reference: tuple[object, bytes, list[Writer]] = None, b"", []
        self._wasted_seconds: dict[str, float] = {}  # on the slow comparisons of each unchanged global
        self._checked: set[str] = set()  # the globals that have been compared for the value that is being packed

    def clear(self) -> None:
        """Let go of the program's objects."""
        with self._lock:
            self._globals.clear()
            self._owners.clear()
            self._last_completion = NOTHING, set()

    def add_module(self, module: str) -> None:
        """Send the objects of one of the project's modules by reference from now on."""
        for name, value in objects_of(sys.modules.get(module)):
            self._project.add(module, name, value)
            if (base := reshaped_base(value)) is not None:
                self._reshaped.setdefault(id(base), (module, name))
        self._modules[module] = None
        self._parts = None

    def _module_variables(self) -> Iterator[Path]:
        for module in list(self._modules):
            names = list(attributes_of(sys.modules.get(module)))
            yield from ((module, name) for name in names if not name.startswith("__"))

    def stand_in_for(self, base: object) -> object:
        """Return the module's array through which a worker reaches a nameless array, or else that array itself."""
        if id(base) not in self._reshaped or self._project.find(base):
            return base
        array = value_at(self._reshaped[id(base)])
        return array if reshaped_base(array) is base else base

    def has_overlaps(self, base: object) -> bool:
        """Report whether calls can reach an element of an array in two ways. The search is too slow for each call."""
        if id(base) not in self._overlaps or self._global_count != len(main_globals()):
            self._global_count = len(main_globals())
            paths = [*self._module_variables(), *(("__main__", name) for name in _globals_in_use())]
            values = [value for _, value in variables_in(paths)]
            self._overlaps.update(find_overlaps(objects_in(values, is_array_class)))
        return self._overlaps.setdefault(id(base), False)

    def _variables_with(self, value: object) -> list[Variable]:
        """Return the variables of the project's modules that contained an object at the time of the last search."""
        parts = self._parts
        if parts is None:
            if not may_have_parts(value):
                return []
            paths = [path for path, _ in variables_in(self._module_variables()) if path[-1] not in DEFAULTS]
            parts = self._parts = find_parts([*paths, *self._cache_paths])
            self._has_old_parts = False
        return parts[id(value)] if id(value) in parts and may_have_parts(value) else []

    def _find_part(self, value: object) -> tuple[Variable, Route] | None:
        """Return the shortest way to an object inside a variable of the project's modules."""
        routes = [(variable, variable.route_to(value)) for variable in self._variables_with(value)]
        ways = [(variable, route) for variable, route in routes if route is not None]
        return min(ways, key=lambda way: len(way[1])) if ways else None

    def pack_holders_of_parts(self) -> Iterator[tuple[str, Packed]]:
        """Yield the globals that a worker binds as it imports a module, before a call can move the parts they hold."""
        for name in _globals_in_use():
            value = main_globals().get(name)
            if name.startswith("__") or not may_have_parts(value) or self._project.find(value):
                continue
            shared = shared_objects_in([value], is_data_class).values()
            parts = [part for part in shared if self._variables_with(part) and not self._project.find(part)]
            modules = {variable.path[0] for variable, _ in filter(None, map(self._find_part, parts))}
            for module in modules.intersection(self._modules):
                packed = self._complete(pickle.dumps([]), [], [name], are_optional=True)
                if not packed.storage:
                    yield module, packed

    def pack(self, value: object) -> Packed:
        known, body, writers = self._last_reference
        if value is known and _is_found_by_name(value):
            return self._complete_again(body, writers)
        writer = Writer(self._blobs, self._call_pickler, value)
        body = pickle.dumps(writer.payload())
        if _is_found_by_name(value) and not writer.pickler.is_in_code:
            self._last_reference = value, body, [writer]
        return self._complete(body, [writer])

    def _complete_again(self, body: bytes, writers: list[Writer]) -> Packed:
        """Do as _complete does, but return the last result if it still holds, which is quicker to check."""
        with self._lock:
            packed, absent = self._last_completion
            self._checked = set()
            if packed.body is body and main_globals().keys().isdisjoint(absent):
                if all(self._is_current(definition) for definition, _ in packed.definitions):
                    return packed
            packed = self._complete(body, writers)
            needs = _needed_globals(writers[0].pickler)
            names = {definition.name for definition, _ in packed.definitions}
            needs = needs.union(*(self._globals[name].needs for name in names))
            if self._mode is ScriptMode.MIRRORED and not packed.blobs and ALL_GLOBALS not in needs:
                self._last_completion = packed, needs - names
            return packed

    def pack_arguments(
        self, args: tuple[Any, ...], kwargs: dict[str, Any], reduce_future: Callable[[Any], Any]
    ) -> Packed:
        body, writers = write_arguments(self._blobs, self._call_pickler, args, kwargs, reduce_future)
        packed = self._complete(body, writers) if writers else Packed(body, ())
        self.note_call()
        return packed

    def note_call(self) -> None:
        """Note that a call has been packed, after which the program runs on."""
        self._has_old_parts = True

    def pack_global(self, name: str) -> Packed:
        return self._complete(b"", [], [name])

    def pack_variables(self, variables: Iterable[tuple[tuple[str, ...], object]]) -> Packed:
        """Pack a list of Assignments for variables of the project's modules."""
        assignments, writers = self._write_variables(variables)
        return self._complete(pickle.dumps(assignments), writers, are_optional=True)

    def add_cached_result(self, place: tuple[str, str], result: object) -> None:
        """Make a global that holds a cached result, or a part of it, refer to the worker's result from now on."""
        setattr(sys.modules[place[0]], place[1], result)
        self._cache_paths[place] = None
        self._parts = None
        is_global = any(value is result for value in main_globals().copy().values())
        if is_global and not digest(result).startswith(INCOMPLETE):
            self._cached_results.add(*place, result)

    def _write_variables(
        self, variables: Iterable[tuple[tuple[str, ...], object]]
    ) -> tuple[list[Assignment], list[Writer]]:
        assignments, writers = [], []
        for path, value in variables:
            writer = self._write_plain_data(value)
            if writer is not None:
                checksum = writer.pickler.digest()
            else:
                checksum = digest(value, sees_generators=is_seeded_by_script(path[-1], value))
                # A library's own object, such as loguru's logger, is sent by its name.
                is_sendable = not checksum.startswith(INCOMPLETE) or library_objects.find(value) is not None
                writer = self._write_variable(path, value) if is_sendable else None
            if writer is not None:
                writers.append(writer)
            assignments.append(Assignment(path, checksum, writer.payload() if writer else None))
        return assignments, writers

    def _write_plain_data(self, value: object) -> Writer | None:
        try:
            return Writer(self._blobs, _PlainDataPickler, value) if type(value) in (dict, list, set, tuple) else None
        except Exception:
            return None

    def _write_variable(self, path: tuple[str, ...], value: object) -> Writer | None:
        root = value if self._project.find(value) == path else None
        pickler = functools.partial(_StatePickler, mode=self._mode, namespace=self, root=root)
        try:
            writer = Writer(self._blobs, pickler, value)
        except Exception:
            return None
        return None if writer.pickler.storage else writer

    def _complete(
        self, body: bytes, writers: list[Writer], names: Iterable[str] = (), are_optional: bool = False
    ) -> Packed:
        needs = set(names)
        blobs, storage = [], []
        for writer in writers:
            blobs += writer.blobs
            storage += writer.pickler.storage
            needs |= _needed_globals(writer.pickler)
            self._classes.update(writer.pickler.classes)
        self.has_named_script = self.has_named_script or bool(needs)
        if not needs or self._mode is not ScriptMode.MIRRORED:
            return Packed(body, tuple(blobs), tuple(storage))
        with self._lock:
            bindings = self._bindings(needs, are_optional)
        for definition, _ in bindings:
            for blob in definition.packed.blobs:
                blob.uses += 1
            blobs += definition.packed.blobs
            storage += definition.packed.storage
        return Packed(body, tuple(blobs), tuple(storage), bindings)

    def _bindings(self, names: set[str], are_optional: bool) -> tuple[tuple[Definition, bool], ...]:
        """Return the current definitions of some globals and of all that they need, and whether each is required."""
        self._checked = set()
        variables = main_globals().copy()
        found: dict[str, bool] = {}
        pending = [(name, not are_optional) for name in sorted(names)]
        while pending:
            name, is_required = pending.pop()
            if name in found:
                continue
            found[name] = is_required
            if name == ALL_GLOBALS:
                pending[:0] = [(other, False) for other in variables if not other.startswith("__")]
            elif name in variables and name != "__builtins__":
                state = self._required(name) if is_required else self._optional(name)
                if state is not None:
                    pending += [(other, is_required) for other in sorted(state.needs)]
        # The script has created its globals in this order, so a worker can probably rebuild them in it.
        ordered = [name for name in variables if name in found and name in self._globals]
        return tuple((self._globals[name].definition, found[name]) for name in ordered)

    def _required(self, name: str) -> _Global:
        try:
            return self._current(name)
        except MissingStateError:
            raise
        except Exception as error:
            raise pickle.PicklingError(
                f"cannot send the global variable {name!r} to a worker ({error}): create it in an initializer, or "
                + IMPORT_REMEDY
            ) from error

    def _optional(self, name: str) -> _Global | None:
        """Return a global that no code names. It may be large, so it is sent again only after an assignment."""
        value, state = main_globals().get(name), self._globals.get(name)
        if state is not None and state.value is value:
            return state
        if self._unsendable.get(name) != id(value):
            try:
                return self._current(name)
            except MissingStateError:
                return None  # a call that needs it asks for it, and then gets the error
            except Exception:
                self._unsendable[name] = id(value)
                self._forget(name)
        return None

    def _current(self, name: str) -> _Global:
        value = main_globals()[name]
        state = self._globals.get(name)
        if state is not None and self._is_unchanged(state):
            return state
        self._forget(name)
        return self._define(name, value)

    def _is_unchanged(self, state: _Global) -> bool:
        name = state.definition.name
        if name in self._checked:
            return True
        if main_globals().get(name) is not state.value:
            return False
        if not all(self._is_current(owner) for owner in state.definition.owners):
            return False
        stamp = _stamp(state.value)
        if not state.is_immutable and (stamp is None or stamp != state.stamp):
            began = time.thread_time()
            if self._fingerprint(self._survey(state.value), state.places) != state.fingerprint:
                return False
            self._note_comparison(name, time.thread_time() - began)
            self._globals[name] = state._replace(stamp=stamp)
        self._checked.add(name)
        return True

    def _note_comparison(self, name: str, seconds: float) -> None:
        if seconds < SLOW_COMPARISON_SECONDS:
            return
        # A single comparison counts only up to a limit, because a program that makes a few calls cannot avoid it.
        wasted = self._wasted_seconds.get(name, 0) + min(seconds, MAX_WASTED_SECONDS / 10)
        self._wasted_seconds[name] = wasted
        if wasted > MAX_WASTED_SECONDS:
            warn_once(
                f"submit is slow, because it checks each time whether the global {name!r} has changed: use map, which "
                "checks once, or create the value in an initializer or in a module"
            )

    def _is_current(self, definition: Definition) -> bool:
        state = self._globals.get(definition.name)
        if state is None or state.definition is not definition:
            return False
        try:
            if self._is_unchanged(state):
                return True
        except Exception:
            pass  # the global can no longer be pickled, which matters only to the calls that name it
        self._forget(definition.name)
        return False

    def _forget(self, name: str) -> None:
        if name in self._globals:
            for value in self._globals.pop(name).owned:
                self._owners.pop(id(value), None)

    def _write_global(self, value: object, pickler_class: Callable[..., _StatePickler]) -> Writer:
        def new_pickler(file: object, buffer_callback: object) -> CallPickler:
            pickler = pickler_class(file, buffer_callback, mode=self._mode, namespace=self, root=None)
            pickler.copies_named_code = True
            return pickler

        return Writer(self._blobs, new_pickler, value)

    def _survey(self, value: object) -> Writer:
        """Pickle a global without looking for the objects of other globals in it, which is several times faster."""
        return self._write_global(None if self._project.find(value) else value, _StatePickler)

    def _fingerprint(self, survey: Writer, places: list[Path]) -> bytes:
        variables = [(path, digest(value)) for path, value in variables_in(places)]
        return digest(pickle.dumps(survey.payload()) + repr(variables).encode())

    def _define(self, name: str, value: object) -> _Global:
        if self._has_old_parts and name not in self._sent_names and _stamp(value) is None:
            self._parts = None
        survey = self._survey(value)
        if not (isinstance(value, (*CODE, *NAMED_OBJECTS)) and global_name(value)):
            for code_name in survey.pickler.named_code:  # a class must not be reset whenever an instance changes
                self._current(code_name)
        writer, owners = self._write_with_references(name, value)
        self._sent_names.add(name)
        places = [place for place, is_compared in writer.pickler.places.items() if is_compared]
        assignments, writers = self._write_variables(variables_in(writer.pickler.places))
        body = pickle.dumps((writer.payload(), assignments))
        fingerprint = self._fingerprint(survey, places)
        writers += [writer, survey]  # the fingerprint contains the numbers of the survey's blobs
        blobs = {blob: None for part in writers for blob in part.blobs}
        packed = Packed(body, tuple(blobs), tuple(survey.pickler.storage))
        definition = Definition(next(self._numbers), name, packed, owners)
        self._classes.update(kind for part in writers for kind in part.pickler.classes)
        check_registrations(writer.pickler.classes, writer.pickler.mirrored_functions)
        needs = {needed for part in writers for needed in _needed_globals(part.pickler)}
        with paused_collector():
            owned = self._take_ownership(definition, writer.pickler)
        self._globals[name] = _Global(
            value, _is_immutable(value), _stamp(value), fingerprint, definition, needs, places, owned
        )
        self._checked.add(name)
        return self._globals[name]

    def _find_shared_part(self, name: str, value: object) -> tuple[Variable, Route] | None:
        """Return the way to an object in a global, if a worker should take that object from its own module."""
        variables = self._variables_with(value)
        if not variables:
            return None
        found = self._find_part(value)
        variable = found[0] if found else variables[0]
        if found is None:
            # Libraries share their internal containers, and an object that is hashed by its value does not change.
            kind: Any = type(value)
            is_own_container = isinstance(value, CONTAINERS) and value is main_globals().get(name)
            may_change = is_own_container or kind.__hash__ is object.__hash__
            if not may_change or id(value) in variable.routes or name in self._sent_names:
                return None
        elif variable.is_large and name in self._sent_names:
            return None  # each change of the global would send the whole variable again
        elif id(value) in variable.sent_ids:
            return found
        refuse(
            f"the global {name!r} holds a part of {'.'.join(variable.path)} that workers cannot find in it, so they "
            f"would get a separate copy: {IMPORT_REMEDY}"
        )
        return None

    def _write_with_references(self, name: str, value: object) -> tuple[Writer, list[Definition]]:
        """Pickle a global, and return the other definitions whose objects it contains."""
        namespace = self
        may_hold_parts = _stamp(value) is None
        owners: dict[Definition, None] = {}

        class ReferringPickler(_StatePickler):
            def persistent_id(self, part: object) -> object:
                if type(part) in _UNOWNED:
                    return None
                place = namespace._project.find(part) or namespace._cached_results.find(part)
                if place:  # reducer_override sees no lists and dictionaries
                    self.places[place] = True
                    return place, ()
                if may_hold_parts and (found := namespace._find_shared_part(name, part)):
                    variable, route = found
                    self.places.setdefault(variable.path, not variable.is_large)
                    return variable.path, route
                owner, position = namespace._owners.get(id(part), (None, 0))
                if owner is None or not namespace._is_current(owner):
                    return None
                owners[owner] = None
                return owner.number, position

        return self._write_global(value, ReferringPickler), list(owners)

    def _take_ownership(self, definition: Definition, pickler: Any) -> list[object]:
        copied_code = {id(code) for code in pickler.classes + pickler.mirrored_functions}
        owned = []
        for identity, (position, value) in pickler.memo.copy().items():
            if identity in copied_code or _has_identity(value):
                self._owners[identity] = definition, position
                owned.append(value)
        return owned


def _has_identity(value: Any) -> bool:
    """Report whether an object ties together the globals that contain it, so that they are sent again together."""
    if isinstance(value, types.FunctionType) and "__supertype__" in vars(value):  # a NewType of Python 3.9
        return True
    if type(value) in _UNOWNED or isinstance(value, (type, types.FunctionType)) or library_objects.find(value):
        return False
    kind: Any = type(value)
    # An object of a library that is hashed by its value, such as a date or a NumPy dtype, is immutable.
    return kind.__module__ == "__main__" or kind.__hash__ in (None, object.__hash__)
