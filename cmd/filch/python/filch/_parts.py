"""The objects inside the variables of the project's modules, as in solver = config.OPTIONS["solver"]."""

from __future__ import annotations

import collections
import copyreg
import enum
import functools
from typing import Any, Iterable

from ._modules import DEFAULTS, TOO_LARGE, Path, digest, holds_settings, pickled_ids, value_at, variables_in
from ._pickler import SCALARS
from ._references import attributes_of

Route = tuple[object, ...]  # keys, indexes and names of attributes

MAX_COMPARED_BYTES = 64 << 10
SEQUENCES = (list, tuple, collections.deque)


class Variable:
    """A variable that has mutable parts. It is examined only if the script holds one of them."""

    def __init__(self, path: Path) -> None:
        self.path = path

    @functools.cached_property
    def is_large(self) -> bool:
        """Report whether it would take too long to compare the whole variable for each call."""
        return digest(value_at(self.path), limit=MAX_COMPARED_BYTES) == TOO_LARGE

    @functools.cached_property
    def sent_ids(self) -> set[int]:
        return pickled_ids(value_at(self.path))


def _parts_of(value: Any) -> Iterable[tuple[object, object]]:
    if isinstance(value, dict):
        return list(value.items())
    if isinstance(value, SEQUENCES):
        return enumerate(value)
    slots = getattr(copyreg, "_slotnames")(type(value))
    return [*attributes_of(value).items(), *((name, getattr(value, name, None)) for name in slots)]


def may_have_parts(value: object) -> bool:
    kind = type(value)
    return kind is dict or issubclass(kind, SEQUENCES) or (holds_settings(value) and not issubclass(kind, enum.Enum))


def _is_plain_key(key: object) -> bool:
    """Report whether a copy of a key finds the same item."""
    if type(key) in SCALARS:
        return True
    if isinstance(key, tuple):
        return all(map(_is_plain_key, key))
    return isinstance(key, type) or type(key).__hash__ is not object.__hash__


def find_parts(paths: Iterable[Path]) -> dict[int, tuple[Variable, Route]]:
    """Return the shortest way to each mutable object in the variables, by the id of the object."""
    found: dict[int, tuple[Variable, Route]] = {}
    pending: collections.deque[tuple[Variable, Route, object]] = collections.deque()
    pending.extend((Variable(path), (), value) for path, value in variables_in(paths) if path[-1] not in DEFAULTS)
    while pending:
        variable, route, value = pending.popleft()
        if id(value) not in found and may_have_parts(value):
            found[id(value)] = variable, route
            for step, part in _parts_of(value):
                if type(part) not in SCALARS and _is_plain_key(step):
                    pending.append((variable, (*route, step), part))
    return found


def follow(path: Path, route: Iterable[Any]) -> object:
    value = value_at(path)
    for step in route:
        if isinstance(value, (dict, *SEQUENCES)):
            value = value[step]
        else:
            value = attributes_of(value)[step] if step in attributes_of(value) else getattr(value, step)
    return value
