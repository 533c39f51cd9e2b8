"""The objects inside the variables of the project's modules, as in solver = config.OPTIONS["solver"]."""

from __future__ import annotations

import collections
from typing import Any, Iterable, Iterator

from ._modules import INCOMPLETE, TOO_LARGE, digest, holds_settings, value_at
from ._pickler import SCALARS
from ._references import attributes_of

Place = tuple[str, str]  # a module and the name of a variable
Route = tuple[object, ...]  # keys, indexes and names of attributes

# Every call compares the whole variable, so only the parts of small variables are sent by reference.
MAX_VARIABLE_BYTES = 64 << 10


def _parts_of(value: Any) -> Iterator[tuple[object, object]]:
    if isinstance(value, dict):
        return iter(list(value.items()))
    return enumerate(value) if isinstance(value, (list, tuple)) else iter(list(attributes_of(value).items()))


def find_parts(places: Iterable[Place]) -> dict[int, tuple[Place, Route]]:
    """Return the shortest way to each mutable object in the variables, by the id of the object."""
    found: dict[int, tuple[Place, Route]] = {}
    pending: collections.deque[tuple[Place, Route, object]] = collections.deque()
    for place in places:
        value = value_at(place)
        if _is_sent_whole(value) and not digest(value, limit=MAX_VARIABLE_BYTES).startswith((INCOMPLETE, TOO_LARGE)):
            pending.append((place, (), value))
    while pending:
        place, route, value = pending.popleft()
        for step, part in _parts_of(value):
            if type(step) in SCALARS and type(part) not in SCALARS and id(part) not in found and _is_sent_whole(part):
                found[id(part)] = place, (*route, step)
                pending.append((place, (*route, step), part))
    return found


def _is_sent_whole(value: object) -> bool:
    """Report whether an object is mutable, and its class does not choose which of its parts are pickled."""
    methods = "__getstate__", "__reduce__", "__reduce_ex__"
    return holds_settings(value) and not any(hasattr(getattr(type(value), name, None), "__code__") for name in methods)


def follow(value: Any, route: Iterable[Any]) -> object:
    for step in route:
        value = value[step] if isinstance(value, (dict, list, tuple)) else attributes_of(value)[step]
    return value
