"""The picklers of calls and results. They leave code that cannot be imported to cloudpickle, if it is installed."""

from __future__ import annotations

import _thread
import enum
import functools
import gc
import importlib
import io
import pickle
import sys
import types
import weakref
from typing import Any, NamedTuple

from . import _rebuild, _storage
from ._references import METHODS, library_objects

PROTOCOL = 5

# Values of these types need nothing but the standard pickler, which is much faster to set up.
SCALARS = frozenset({int, float, bool, str, bytes, type(None)})

CACHED_FUNCTION: Any = type(functools.lru_cache(abs))
CODE = (types.FunctionType, type, CACHED_FUNCTION)
LOCKS = (_thread.LockType, getattr(_thread, "RLock"))
THREAD_LOCAL = getattr(_thread, "_local")


class PlainPickler(pickle.Pickler):
    """The standard pickler, with a clear error for functions and classes that workers cannot import."""

    def reducer_override(self, value: Any) -> Any:
        if isinstance(value, (types.FunctionType, type)):
            is_interactive = value.__module__ == "__main__" and not hasattr(sys.modules["__main__"], "__file__")
            if "<" in value.__qualname__ or is_interactive:
                raise pickle.PicklingError(
                    f"cannot send {value.__qualname__} to a worker, because cloudpickle is not installed: "
                    'run "pip install cloudpickle", or define it at the top level of a file'
                )
        return NotImplemented


@functools.lru_cache(maxsize=None)
def pickler_class() -> type[pickle.Pickler]:
    for name in "cloudpickle", "joblib.externals.cloudpickle":
        try:
            found: type[pickle.Pickler] = importlib.import_module(name).CloudPickler
            return found
        except ImportError:
            continue
    return PlainPickler


def global_name(code: Any) -> str | None:
    """Return the global of __main__ through which the standard pickler finds a function or class, if there is one."""
    if getattr(code, "__module__", None) not in ("__main__", "__mp_main__"):
        return None
    name, *attributes = str(getattr(code, "__qualname__", "")).split(".")
    found = _rebuild.main_globals().get(name)
    for attribute in attributes:
        found = getattr(found, attribute, None)
    return name if found is code else None


class _DelegatingPickler(pickle.Pickler):
    def __init__(self, file: Any, buffer_callback: Any = None) -> None:
        self._delegate: Any = pickler_class()(io.BytesIO(), PROTOCOL)
        if hasattr(self._delegate, "dispatch_table"):
            self.dispatch_table = self._delegate.dispatch_table
        super().__init__(file, PROTOCOL, buffer_callback=buffer_callback)


class _ResultPickler(_DelegatingPickler):
    def reducer_override(self, value: Any) -> Any:
        if not issubclass(type(value), CODE):
            return _storage.reduce_result(value)
        if value in _rebuild.received_classes:
            return _rebuild.sent_class, (_rebuild.received_classes[value],)
        return NotImplemented if global_name(value) else self._delegate.reducer_override(value)


def dumps(value: object) -> bytes:
    """Pickle a value that a worker sends to its caller."""
    if type(value) in SCALARS:
        return pickle.dumps(value, PROTOCOL)
    stream = io.BytesIO()
    _ResultPickler(stream).dump(value)
    return stream.getvalue()


class ScriptMode(enum.Enum):
    """How workers get the functions, classes and globals of the caller's script."""

    MIRRORED = enum.auto()  # each worker has one __main__, to which the executor sends the globals that calls need
    IMPORTED = enum.auto()  # each worker imports the script
    COPIED = enum.auto()  # each call has its own copy, as with loky


class _MainGlobals:
    def __reduce__(self) -> tuple[Any, ...]:
        return _rebuild.main_globals, ()


def _reduce_text_file(file: io.TextIOWrapper) -> Any:
    """Reduce a file to its bytes. cloudpickle would make a StringIO, whose offsets count characters."""
    position = file.tell()
    file.seek(0)
    newline = "" if "\r" in file.read() else None
    file.seek(0)
    data = file.buffer.read()
    file.seek(position)
    return _rebuild.text_file, (data, getattr(file, "name", ""), file.encoding, file.errors, newline, position)


class CallPickler(_DelegatingPickler):
    """Pickles a function or its arguments, and notes what else a worker needs in order to use them."""

    def __init__(self, file: Any, buffer_callback: Any = None, *, mode: ScriptMode) -> None:
        super().__init__(file, buffer_callback)
        self.named_code: dict[str, None] = {}  # the globals of __main__ whose functions and classes were met
        self.mirrored_functions: list[types.FunctionType] = []  # these were pickled without their globals
        self.classes: list[type] = []  # these were pickled by value
        self.storage: list[object] = []  # these objects work only on this machine
        self.copies_named_code = mode is ScriptMode.COPIED
        # A process pool copies arguments, but not the objects that code refers to.
        self.is_in_code = False
        self._mode = mode

    def reducer_override(self, value: Any) -> Any:
        if issubclass(type(value), CODE):
            return self._reduce_code(value)
        if issubclass(type(value), types.CellType) and self._mode is not ScriptMode.COPIED:
            return _rebuild.empty_cell, (), tuple(gc.get_referents(value)), None, None, _rebuild.fill_cell
        is_builtin = type(value) in METHODS and isinstance(value.__self__, types.ModuleType)
        if is_builtin or type(value) in (types.CodeType, types.ModuleType, _MainGlobals):
            return NotImplemented  # most functions consist of these, and so need no index of the libraries' objects
        if self.is_in_code or type(value) in METHODS:
            if place := library_objects.find(value):
                return _rebuild.library_object, (*place, type(value).__name__)
            if type(value) is io.TextIOWrapper and value.seekable() and not value.writable():
                return _reduce_text_file(value)
            if type(value) in LOCKS:
                return _rebuild.lock, (type(value) is not _thread.LockType,)
            if type(value) is THREAD_LOCAL:
                return type(value), (), (None, vars(value))
            if type(value) in (weakref.WeakKeyDictionary, weakref.WeakValueDictionary):  # singledispatch has one
                return type(value), (), None, None, iter(list(value.items()))
        return _storage.reduce_argument(value, self.storage)

    def _reduce_code(self, code: Any) -> Any:
        if name := global_name(code):
            self.named_code[name] = None
            if not self.copies_named_code and not isinstance(self._delegate, PlainPickler):
                return NotImplemented
        if type(code) is CACHED_FUNCTION:
            return self._reduce_cached_function(code)
        reduced = self._delegate.reducer_override(code)
        if reduced is NotImplemented or len(reduced) < 6:  # only code that travels by value has a state setter
            return reduced
        self.is_in_code = True
        make, arguments, state, _, _, fill = reduced
        if isinstance(code, type):
            return self._reduce_class(code, make, arguments, state, fill)
        if self._mode is not ScriptMode.COPIED and code.__globals__ is _rebuild.main_globals():
            self.mirrored_functions.append(code)
            arguments = (arguments[0], _MainGlobals(), *arguments[2:])
            state[1]["__globals__"] = {}
        if self._mode is not ScriptMode.COPIED:  # cloudpickle gives each function cells of its own
            arguments = (*arguments[:4], code.__closure__)
        return make, arguments, state, None, None, fill

    def _reduce_cached_function(self, function: Any) -> Any:
        is_importable = function.__module__ != "__main__" and "<" not in getattr(function, "__qualname__", "<")
        if is_importable or isinstance(self._delegate, PlainPickler):
            return NotImplemented
        attributes = {name: value for name, value in vars(function).items() if not name.startswith("cache_")}
        return _rebuild.cached_function, (function.__wrapped__, function.cache_parameters()), attributes

    def _reduce_class(self, kind: type, make: object, arguments: Any, state: Any, fill: object) -> Any:
        self.classes.append(kind)
        _rebuild.sent_classes[id(kind)] = kind
        state[0].pop("__slotnames__", None)  # pickling an instance adds this cache, which is no change of the class
        members = {}
        if issubclass(kind, enum.Enum):
            members = {name: vars(member) for name, member in kind.__members__.items()}
            # cloudpickle takes aliases and combinations of flags for ordinary attributes.
            arguments[3].update((name, member._value_) for name, member in kind.__members__.items())
            state = {name: part for name, part in state[0].items() if name not in members}, state[1]
        elif NamedTuple in arguments[2]:  # old releases of cloudpickle cannot derive a class from it
            bases = tuple(tuple if base is NamedTuple else base for base in arguments[2])
            arguments = (*arguments[:2], bases, *arguments[3:])
        creation = id(kind), make, arguments, kind.__mro__[1:], type(kind)
        contents = fill, state, id(kind), kind.__qualname__, members
        return _rebuild.empty_class, creation, contents, None, None, _rebuild.fill_class
