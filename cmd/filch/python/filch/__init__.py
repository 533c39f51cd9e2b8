"""Run Python functions on a filch cluster, whose other machines need no Python.

    with filch.Executor() as pool:
        scores = list(pool.map(train, seeds))

Import filch.joblib to get the joblib backend "filch". The guide is docs/guide/python-and-r.md in filch's
repository.
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING

__all__ = ["Executor", "FilchWarning", "WorkerDied"]

if TYPE_CHECKING:
    from ._errors import FilchWarning, WorkerDied
    from ._executor import Executor
else:

    def __getattr__(name: str) -> object:
        """Import the public names on demand, because a worker needs none of them and should start quickly."""
        if name not in __all__:
            raise AttributeError(f"module 'filch' has no attribute {name!r}")
        module = importlib.import_module("filch._executor" if name == "Executor" else "filch._errors")
        return getattr(module, name)
