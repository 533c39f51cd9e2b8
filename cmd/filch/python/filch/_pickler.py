"""The choice of the best pickler that is installed."""

from __future__ import annotations

import functools
import importlib
import io
import pickle
import sys
import types
from typing import Any

PROTOCOL = 5

# Values of these types need nothing but the standard pickler, which is much faster to set up.
SCALARS = frozenset({int, float, bool, str, bytes, type(None)})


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


def dumps(value: object) -> bytes:
    if type(value) in SCALARS:
        return pickle.dumps(value, PROTOCOL)
    stream = io.BytesIO()
    pickler_class()(stream, PROTOCOL).dump(value)
    return stream.getvalue()
