"""A scheduler for Dask's collections, which submits each task of a graph as a call that takes futures.

Workers import this module for run_task, so it imports the executor and Dask only on demand.
"""

from __future__ import annotations

import contextlib
import functools
import importlib
import pickle
import sys
from typing import Any, Callable, Hashable, Iterator

from ._state._imports import imports

# Dask's default shuffle appends to files in a temporary directory, which workers on different machines do not share.
SETTINGS = {"dataframe.shuffle.method": "tasks"}
SHUFFLE_KEYS = ("partd", "zpartd")

# A worker imports those of these modules that the program has, before its first task. The time then counts as its
# start-up time, so it works for longer before it is replaced.
COLLECTIONS = ("dask.array", "dask.bag", "dask.dataframe", "xarray")

STORE_REMEDY = 'write Zarr or one file for each chunk, call compute() before you save, or pass scheduler="threads"'


class dask:
    """Makes Dask compute on the cluster, until the with statement ends or close is called.

    The options are those of filch.Executor.
    """

    def __init__(self, max_workers: int | None = None, **options: Any) -> None:
        import dask as library

        from ._executor import GraphExecutor

        try:
            import dask._task_spec as specification
            self._convert = specification.convert_legacy_graph
        except (ImportError, AttributeError):
            raise ImportError(f"filch.dask needs Dask 2025.1 or newer, and this is {library.__version__}") from None
        self._executor = GraphExecutor(max_workers, **options)
        self._settings = contextlib.ExitStack()
        self._settings.enter_context(library.config.set(SETTINGS, scheduler=self.get))

    def __enter__(self) -> dask:
        return self

    def __exit__(self, *exception: Any) -> None:
        self._settings.close()
        self._executor.__exit__(*exception)

    def close(self) -> None:
        """Restore Dask's previous scheduler, and stop the workers."""
        self.__exit__(None, None, None)

    def get(self, graph: Any, keys: Any, **_: Any) -> Any:
        """Compute nested lists of keys. This is the function that Dask calls a scheduler."""
        from dask._task_spec import Alias, DataNode, cull
        from dask.core import flatten
        from dask.order import order
        from dask.utils import key_split

        wanted = set(flatten([keys]))
        tasks = self._convert(dict(graph.__dask_graph__() if hasattr(graph, "__dask_graph__") else graph))
        tasks = cull(tasks, list(wanted))
        if any(key_split(key) in SHUFFLE_KEYS for key in tasks):
            raise ValueError('the shuffle method "disk" needs a single machine: use "tasks", which is filch\'s default')
        batch = self._executor.new_batch(functools.partial(run_task, _WorkerSetup()))
        values: dict[Hashable, object] = {}
        priorities = order(tasks)
        for key in _in_order(tasks, sorted(tasks, key=priorities.__getitem__)):
            task = tasks[key]
            if isinstance(task, Alias):
                values[key] = values[task.target]
            elif isinstance(task, DataNode):
                values[key] = task()
            else:
                try:
                    values[key] = batch.submit(key_split(key), task, {name: values[name] for name in task.dependencies})
                except (TypeError, pickle.PicklingError) as error:
                    problem = f"the task {key!r} cannot be sent to another process ({error})"
                    raise TypeError(f"{problem}: if it saves data, {STORE_REMEDY}") from error
        values = {key: values[key] for key in wanted}  # the other results may stay in the workers
        return _nest(keys, batch.run(values))


def _in_order(tasks: dict[Hashable, Any], preferred: list[Hashable]) -> Iterator[Hashable]:
    """Yield each key after its dependencies. The graph has no cycle, or Dask could not have ordered it."""
    seen = set()
    stack = [(key, False) for key in reversed(preferred)]
    while stack:
        key, is_ready = stack.pop()
        if is_ready:
            yield key
        elif key not in seen:
            seen.add(key)
            stack += [(key, True), *((name, False) for name in tasks[key].dependencies)]


def _nest(keys: Any, values: dict[Hashable, object]) -> object:
    return tuple(_nest(part, values) for part in keys) if isinstance(keys, list) else values[keys]


class _WorkerSetup:
    """Prepares the worker that unpickles it, which happens before the worker loads a task."""

    def __reduce__(self) -> tuple[Any, ...]:
        settings = {}
        for name, value in sys.modules["dask"].config.config.copy().items():
            if name not in ("scheduler", "pool", "distributed"):
                with contextlib.suppress(Exception):
                    settings[name] = pickle.dumps(value)
        return _set_up_worker, (pickle.dumps(settings), tuple(filter(sys.modules.__contains__, COLLECTIONS)))


def run_task(_: object, task: Callable[[dict[Hashable, object]], object], inputs: dict[Hashable, object]) -> Any:
    return task(inputs)


@functools.lru_cache(maxsize=1)
def _set_up_worker(settings: bytes, collections: tuple[str, ...]) -> None:
    from dask import config

    config.config.clear()
    config.config.update({name: pickle.loads(value) for name, value in pickle.loads(settings).items()})
    config.set(scheduler=_get_within_task)
    imports.after("dask.array.core", _guard_stores)
    for name in collections:
        importlib.import_module(name)


_inner_graphs: list[object] = []  # the graphs that the running task computes itself


def _get_within_task(graph: Any, keys: Any, **options: Any) -> Any:
    _inner_graphs.append(graph)
    try:
        return sys.modules["dask"].get(graph, keys, **options)
    finally:
        _inner_graphs.pop()


def _guard_stores(module: Any) -> None:
    """Make dask.array.store fail where its writes would be lost or mixed up."""
    store = module.load_store_chunk
    if hasattr(store, "__wrapped__"):
        return

    @functools.wraps(store)
    def checked_store(chunk: Any, target: Any, index: Any, region: Any, lock: Any, *args: Any, **kwargs: Any) -> Any:
        if chunk is not None and not _inner_graphs:
            _check_target(target, module.fuse_slice(region, index) if region and index else region or index, lock)
        return store(chunk, target, index, region, lock, *args, **kwargs)

    module.load_store_chunk = checked_store


def _check_target(target: Any, index: Any, lock: object) -> None:
    kind = type(target)
    if isinstance(target, sys.modules["numpy"].memmap):
        return
    if kind.__module__.partition(".")[0] != "zarr" or "Memory" in type(target.store).__name__:
        name = f"{kind.__module__}.{kind.__qualname__}"
        raise TypeError(f"several processes cannot store an array into this {name}: {STORE_REMEDY}")
    if not lock:  # the caller has made sure that no two tasks write to one chunk, as xarray and to_zarr do
        return
    for part, size, step in zip(index or (), target.shape, getattr(target, "shards", None) or target.chunks):
        start, stop = part.indices(size)[:2] if isinstance(part, slice) else (part, part + 1)
        if start % step or (stop % step and stop != size):
            raise ValueError("a lock cannot keep several processes from writing to one Zarr chunk: use to_zarr")
