"""The public Executor, and all else that runs only in the calling program.

An Executor turns what the program submits into calls (_calls.py), and hands them to a thread (_pool.py). The dispatcher
(_dispatcher.py) decides which worker gets each call, from its records of the workers (_link.py). The driver
(_driver.py) carries out these decisions with a "filch run" (_run.py) and the channels of its workers. A call that takes
futures first waits in the graph (_graph.py).

This package builds on filch._state. It reaches workers only through filch._protocol, and never imports filch._worker.
"""

from __future__ import annotations

import atexit
import collections
import concurrent.futures
import itertools
import math
import multiprocessing
import os
import re
import sys
import threading
import time
import weakref
from multiprocessing.context import BaseContext
from types import TracebackType
from typing import Any, Callable, Iterable, Iterator, Sequence, TypeVar, Union, cast

from .._errors import warn, warn_once
from .._protocol import IMPORT_REMEDY, IMPORTING_VARIABLE, WORKER_VARIABLE
from .._state._packing import Packed
from .._state._pickler import PlainPickler, ScriptMode, pickler_class
from ._batch import Batch
from ._calls import Function
from ._maps import Map
from ._pool import Pool, Settings
from ._run import Cluster, survey_cluster

T = TypeVar("T")
Names = Union[str, Sequence[str]]
Path = Union[str, "os.PathLike[str]"]

MAP_BATCH = 512  # the most calls that map queues at a time
MAP_BATCH_SECONDS = 0.01  # calls whose arguments arrive slowly are queued sooner
MAX_MAP_CALLS_IN_MEMORY = 2048
MAX_RESULT_BYTES = 1 << 30  # how much of its results a worker keeps for other calls, unless mem is given
MIN_LOCAL_WORKERS = 8  # calls that share storage often wait for each other, so this many may run even on fewer cores
MAX_AUTO_WORKERS_PER_CORE = 16  # see exec/task/reading.go
NEWEST_TESTED_PYTHON = 3, 15

_pools: weakref.WeakSet[Pool] = weakref.WeakSet()
os.register_at_fork(after_in_child=_pools.clear)


class Executor(concurrent.futures.Executor):
    """Runs calls on the nodes of this machine's cluster, or in local processes if this machine has no node.

    A call sees this machine's Python and files, and the files that it writes are in place when its future completes. If
    a node is lost, a call may run more than once.

    max_workers limits the calls that run at once; the default uses all cores of the cluster. Each worker first calls
    initializer(*initargs). Unless keep_workers is true, a worker exits when it has used its time slice, and an idle one
    exits after five minutes, or as soon as it is in another job's way.
    If mp_context is a context for "spawn" or "forkserver", each worker imports the script. It may also be the second
    positional argument, as in ProcessPoolExecutor. A worker runs at most max_tasks_per_child calls.
    A call that runs for more than timeout seconds is killed with its worker, and fails with TimeoutError.
    The other options are the flags of "filch run" with the same names, and apply to each worker. Results are
    unpickled, so with allow_restricted a restricted node can run code in your program. Workers on other nodes get no
    variable whose name means a token, password or key, unless env names it.

    Without mp_context, workers get the state of the program, as docs/reference/python.md describes. These are the rarer
    cases:

    - Lazy imports stay lazy, sentinels keep their identity, and views of NumPy arrays stay views. All workers have the
      same PYTHONHASHSEED.
    - A global that holds a part of a module's object refers to the worker's own object. A part of an object above 64
      KiB becomes a copy once the program changes it between calls.
    - A worker calls a function with an lru_cache itself, and gives the result the contents that the program's had at
      the first call. That needs a cache of at most 256 mutable results and 16 MiB.
    - If a definition in a module depends on another module's variable, a worker may run the module again.
    - A module keeps a worker's own facts about the machine, flags of set-up functions, executors, connections that it
      creates on demand, and random number generators that the script neither assigns nor seeds.
    - Workers get the warning filters, the locale, the limits on recursion and digits, the handlers of timer signals,
      the settings of calendar, csv, decimal, mimetypes, socket and tempfile, and the registrations with copyreg,
      sqlite3, urllib and ElementTree. They also get the values and new functions that the script assigns in the
      standard library by name, with setattr or with mock.patch.
    - A worker that replaces another continues the generators that the initializer has seeded or that globals hold, but
      starts afresh after max_tasks_per_child calls. random.seed reaches no worker from a notebook, or from a script
      without a main guard.
    - The spawned children of a call import the script if it has a main guard, and otherwise get a copy of the worker's
      globals.

    Calls that share storage with the program have local workers of their own, at most eight or one for each core,
    whichever is more. The node counts these workers only if need is given. Shared storage in initargs implies
    keep_workers.
    """

    # BatchExecutor changes these.
    _script_mode = ScriptMode.MIRRORED
    _threads: int | None = None
    _limits_queue = True

    def __init__(
        self,
        max_workers: int | None = None,
        *positional: Any,
        mp_context: BaseContext | None = None,
        initializer: Callable[..., object] | None = None,
        initargs: Iterable[object] = (),
        max_tasks_per_child: int | None = None,
        keep_workers: bool = False,
        timeout: float | None = None,
        cores: float | str = 1,
        mem: str | int | None = None,
        need: Names = (),
        on: Names = (),
        avoid: Names = (),
        require: Names = (),
        allow_read: Path | Sequence[Path] = (),
        allow_write: Path | Sequence[Path] = (),
        allow_state: Path | Sequence[Path] = (),
        allow_restricted: bool = False,
        idempotent: bool = False,
        env: Names = (),
        nice: int | None = None,
        name: str | None = None,
    ) -> None:
        mp_context, initializer, initargs = _merge_positional(positional, (mp_context, initializer, initargs))
        _check_arguments(max_workers, initializer, cores, timeout)
        _check_count("max_tasks_per_child", max_tasks_per_child, "must be >= 1")
        _warn_of_untested_python()
        cluster = survey_cluster(allow_restricted)
        if cluster.unusable:
            names = ", ".join(sorted(cluster.unusable.values()))
            warn(f"these nodes cannot run this machine's Python, and are not used: {names} (see \"filch nodes\")")
        self._max_workers = max_workers or count_workers(cluster, cores)
        flags = _flags(cores=None if cores == 1 else cores, mem=mem, need=need, nice=nice, name=name or _script_name())
        flags += _flags(env=env)
        request, limit = _parse_cores(cores)
        local_workers = min(self._max_workers, max(count_workers(Cluster([], {}, []), request), MIN_LOCAL_WORKERS))
        local_flags = []
        if cluster.cores or on or require:
            if not on or not set(_flags(on=on)) <= set(_flags(on=cluster.own_names)):
                # Only a node hands out devices. Other workers bypass it, because it may have no free core for them.
                local_flags = flags + (_flags(on=cluster.own_names) if need else ["--local", f"--jobs={local_workers}"])
                if cores == "auto":  # calls that wait for each other must not be held back
                    local_flags.remove("--cores=auto")
            flags += _flags(on=on, avoid=avoid, require=require) + _flags(avoid=list(cluster.unusable))
            flags += _flags(allow_read=allow_read, allow_write=allow_write)
            flags += _flags(allow_state=allow_state) + (["--allow-restricted"] if allow_restricted else [])
            flags += ["--idempotent"] if idempotent else []
        else:
            flags += ["--local", f"--jobs={self._max_workers}"]
        has_script = os.path.isfile(getattr(sys.modules["__main__"], "__file__", ""))
        is_spawned = has_script and mp_context is not None and mp_context.get_start_method() in ("spawn", "forkserver")
        self._settings = Settings(
            flags=flags,
            local_flags=local_flags,
            cores=math.ceil(limit),
            threads=self._threads,
            max_workers=self._max_workers,
            first_workers=count_workers(cluster, 1) if cores == "auto" else self._max_workers,
            max_local_workers=local_workers,
            calls_per_worker=max_tasks_per_child,
            keeps_workers=keep_workers,
            timeout=timeout,
            max_result_bytes=MAX_RESULT_BYTES if mem is None else max(1, _count_bytes(mem) // 4),
            initializer=(initializer, tuple(initargs)) if initializer else None,
            script_mode=ScriptMode.IMPORTED if is_spawned or pickler_class() is PlainPickler else self._script_mode,
            is_spawned=is_spawned,
        )
        self._lock = threading.RLock()
        self._last_function: Function | None = None
        self._is_shut_down = False
        self._pool = self._start_pool()

    def _start_pool(self) -> Pool:
        pool = Pool(self._settings)
        _pools.add(pool)
        weakref.finalize(self, pool.stop).atexit = False
        return pool

    def _usable_pool(self) -> Pool:
        with self._lock:
            if self._is_shut_down or self._pool.is_stopping:
                raise RuntimeError("cannot schedule new futures after shutdown")
            if self._last_function is None and self._pool in _pools and self._pool.program.has_new_secrets():
                self._pool.stop()  # it has had no call
                self._pool = self._start_pool()
            # A notebook goes on after Ctrl-C, and a forked process cannot use the thread of its parent.
            if self._pool.was_interrupted or self._pool not in _pools:
                self._pool, self._last_function = self._start_pool(), None
            if self._pool.error is not None:
                raise self._pool.error
            return self._pool

    def _function(self, pool: Pool, fn: object) -> Function:
        """Return the current state of fn. Equal states are one object, so that their calls share its run times."""
        with self._lock:
            version = pool.program.version()
            libraries = pool.library_state()
            packed, last = pool.namespace.pack(fn), self._last_function
            is_current = last is not None and last.version is version and last.libraries is libraries
            if last is None or not is_current or not last.packed.equals(packed):
                last = self._last_function = Function(packed, version, libraries)
            return last

    def submit(self, fn: Callable[..., T], /, *args: Any, **kwargs: Any) -> concurrent.futures.Future[T]:
        """Schedule fn(*args, **kwargs) with copies of the arguments. It blocks while 20,000 calls are ready to run.

        A future in the arguments is replaced by its result. The call waits for it, and fails or is cancelled with it.
        """
        pool = self._usable_pool()
        if self._limits_queue:
            pool.wait_for_room()
        try:
            call = pool.new_call(self._function(pool, fn), args, kwargs)
        except Exception as error:
            failed: concurrent.futures.Future[T] = concurrent.futures.Future()
            failed.set_exception(pool.error or error)
            return failed
        future = cast("concurrent.futures.Future[T]", call.future)
        if call.sources:
            pool.add_graph([call])
        else:
            pool.add([call])
        return future

    def map(
        self, fn: Callable[..., T], *iterables: Iterable[Any], timeout: float | None = None, chunksize: int = 1,
        buffersize: int | None = None,
    ) -> Iterator[T]:
        """Return an iterator like map(fn, *iterables). Short calls are batched whatever chunksize is.

        With buffersize, the iterables are read only that many calls ahead of the results that have been yielded.
        """
        if chunksize < 1:
            raise ValueError("chunksize must be >= 1.")
        _check_count("buffersize", buffersize, "must be None or > 0")
        deadline = None if timeout is None else time.monotonic() + timeout
        pool = self._usable_pool()
        if buffersize is not None:
            futures = (self.submit(fn, *args) for args in zip(*iterables))
            return _buffered_results(collections.deque(itertools.islice(futures, buffersize)), futures, deadline)
        calls = Map(self._function(pool, fn))
        batch: list[Packed] = []
        queued_at = 0.0
        for args in zip(*iterables):
            arguments, sources = pool.pack_arguments(args, {})
            if sources:
                pool.add(calls.add(batch, on_disk=False))
                pool.add_graph([calls.add_dependent(arguments, sources)])
                batch = []
                continue
            batch.append(arguments)
            if len(batch) == MAP_BATCH or time.monotonic() - queued_at > MAP_BATCH_SECONDS:
                pool.add(calls.add(batch, on_disk=calls.count > MAX_MAP_CALLS_IN_MEMORY))
                batch, queued_at = [], time.monotonic()
        pool.add(calls.add(batch, on_disk=False))
        return calls.results(deadline)

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        self._is_shut_down = True
        self._pool.stop(cancel_futures)
        if wait:
            _join(self._pool)

    def terminate_workers(self) -> None:
        """Stop all running calls and shut down. Unfinished futures fail with BrokenProcessPool."""
        self._is_shut_down = True
        self._pool.kill()

    kill_workers = terminate_workers

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        if isinstance(error, KeyboardInterrupt):
            self.terminate_workers()
        else:
            self.shutdown()


class BatchExecutor(Executor):
    """The executor of the joblib backend, which treats the script and the limit on threads as loky does."""

    # joblib submits with a lock that its callbacks need on the pool's thread, so a wait for room would never end.
    _limits_queue = False

    def __init__(self, threads: int | None, **options: Any) -> None:
        self._threads = threads
        if options.get("initializer") is None:  # otherwise the batches need the globals that it sets
            self._script_mode = ScriptMode.COPIED
        super().__init__(**options)


class GraphExecutor(Executor):
    """The executor of filch.dask."""

    def new_batch(self, fn: Callable[..., object]) -> Batch:
        pool = self._usable_pool()
        return Batch(pool, self._function(pool, fn))


def _buffered_results(
    buffer: collections.deque[concurrent.futures.Future[T]], later: Iterator[concurrent.futures.Future[T]],
    deadline: float | None,
) -> Iterator[T]:
    try:
        while buffer:
            buffer.extend(itertools.islice(later, 1))
            yield buffer[0].result(None if deadline is None else deadline - time.monotonic())
            buffer.popleft()
    finally:
        for future in buffer:
            future.cancel()


def _merge_positional(given: tuple[Any, ...], keywords: tuple[Any, ...]) -> tuple[Any, ...]:
    """Return mp_context, initializer and initargs. The positional arguments may begin with either of the first two."""
    first, second, *_ = *given, None, None
    has_context = hasattr(first, "get_start_method") or (first is None and (callable(second) or len(given) == 3))
    values = given if has_context else (keywords[0], *given)
    if len(values) > len(keywords):
        raise TypeError("too many positional arguments: pass the options of filch.Executor by name")
    return tuple(keyword if value is None else value for value, keyword in itertools.zip_longest(values, keywords))


def _warn_of_untested_python() -> None:
    if sys.version_info[:2] > NEWEST_TESTED_PYTHON and WORKER_VARIABLE not in os.environ:
        tested, running = (".".join(map(str, version[:2])) for version in (NEWEST_TESTED_PYTHON, sys.version_info))
        warn_once(
            f"this release of filch was tested with Python up to {tested}, but not with {running}: "
            f"upgrade filch, or {IMPORT_REMEDY}"
        )


def _check_count(name: str, count: object, rule: str) -> None:
    if count is None:
        return
    if not isinstance(count, int):
        raise TypeError(f"{name} must be an integer or None")
    if count < 1:
        raise ValueError(f"{name} {rule}")


def _check_arguments(max_workers: int | None, initializer: object, cores: float | str, timeout: float | None) -> None:
    guard = 'put its main code under \'if __name__ == "__main__":\''
    if IMPORTING_VARIABLE in os.environ and pickler_class() is PlainPickler:
        cause = "workers import your script, because cloudpickle is not installed"
        raise RuntimeError(f'{cause}: {guard}, or run "pip install cloudpickle"')
    if IMPORTING_VARIABLE in os.environ:
        raise RuntimeError(f"workers import your script, because mp_context asks for that: {guard}")
    if WORKER_VARIABLE in os.environ and getattr(multiprocessing.current_process(), "_inheriting", False):
        raise RuntimeError(f"the child processes of a call import your script: {guard}")
    if max_workers is not None and max_workers <= 0:
        raise ValueError("max_workers must be greater than 0")
    if _parse_cores(cores)[0] <= 0:
        raise ValueError("cores must be greater than 0")
    if timeout is not None and not timeout > 0:
        raise ValueError("timeout must be greater than 0")
    if initializer is not None and not callable(initializer):
        raise TypeError("initializer must be a callable")


def _parse_cores(cores: float | str) -> tuple[float, float]:
    """Return the cores that a worker reserves at first, and those for which its libraries start threads."""
    if cores == "auto":
        return 1, 1
    request, _, limit = str(cores).partition(":")
    try:
        return float(request), float(limit or request)
    except ValueError:
        raise ValueError(f'cores must be a number, a range such as "0.5:4", or "auto", but is {cores!r}') from None


def _count_bytes(mem: str | int) -> int:
    """Return a lower bound for an amount of memory such as "2G". filch checks the syntax."""
    match = re.match(r"(?i)\s*(\d+\.?\d*|\.\d+)\s*([kmgt]?)", str(mem))
    return int(float(match[1]) * 1000 ** " kmgt".index(match[2].lower() or " ")) if match else 0


def _flags(**options: object) -> list[str]:
    flags = []
    for name, given in options.items():
        values = given if isinstance(given, (list, tuple, set)) else [given]
        for value in values:
            if value is not None:
                text = os.path.expanduser(str(value)) if name.startswith("allow_") else value
                flags.append(f"--{name.replace('_', '-')}={text}")
    return flags


def count_workers(cluster: Cluster, cores: float | str) -> int:
    """Return how many workers with the given number of cores fit on a cluster, or else on this machine."""
    local = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    each = 1 / MAX_AUTO_WORKERS_PER_CORE if cores == "auto" else _parse_cores(cores)[0]
    return max(1, sum(int(available / each) for available in cluster.cores or [local]))


def _script_name() -> str:
    script: str = getattr(sys.modules["__main__"], "__file__", "")
    return os.path.basename(script) if script.endswith(".py") else "python"


def _join(pool: Pool) -> None:
    try:
        pool.join()
    except KeyboardInterrupt:
        pool.kill()
        raise


@atexit.register
def _finish_pools() -> None:
    """Wait for the calls of executors that were not shut down, as the standard executors do."""
    for pool in list(_pools):
        if isinstance(getattr(sys, "last_value", None), KeyboardInterrupt):
            pool.kill()
        pool.stop()
        _join(pool)


# This hook runs before all exit handlers and finalizers, which may delete the files of calls or save their results.
# The exit handler is for the executors that are created later.
getattr(threading, "_register_atexit")(_finish_pools)
