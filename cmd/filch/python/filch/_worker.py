"""A worker, which runs the calls that arrive on its standard input, one at a time."""

from __future__ import annotations

import _thread
import collections
import importlib.machinery
import io
import mmap
import os
import pickle
import signal
import sys
import time
import types
from typing import Any

from . import _protocol as protocol
from ._pickler import dumps

SHARED_DIRECTORY = os.path.dirname(os.path.dirname(__file__))
BLOB_DIRECTORY = os.path.join(SHARED_DIRECTORY, "blobs")


class Channel:
    """The connection to the executor."""

    def __init__(self) -> None:
        descriptor = os.dup(0)
        os.set_blocking(descriptor, True)
        with open(os.devnull) as nothing:
            os.dup2(nothing.fileno(), 0)
        self._reader = open(descriptor, "rb", 1 << 16, closefd=False)
        self._writer = open(descriptor, "wb", 1 << 16, closefd=False)
        self._read_lock = _thread.allocate_lock()
        self._write_lock = _thread.allocate_lock()
        self._postponed: collections.deque[tuple[bytes, bytes]] = collections.deque()
        self._owner = os.getpid()

    def is_usable(self) -> bool:
        """Report whether this process is the worker, and not a child that a call has forked."""
        return os.getpid() == self._owner

    def send(self, kind: bytes, body: bytes = b"", prefix: bytes = b"") -> None:
        with self._write_lock:
            self._writer.write(protocol.HEADER.pack(kind, len(prefix) + len(body)) + prefix)
            self._writer.write(body)
            self._writer.flush()

    def receive(self) -> tuple[bytes, bytes]:
        with self._read_lock:
            return self._postponed.popleft() if self._postponed else self._read()

    def ask_for_source(self, path: str, source: bytes) -> bytes:
        with self._read_lock:
            self.send(protocol.WANT_SOURCE, pickle.dumps((path, source)))
            while (frame := self._read())[0] != protocol.SOURCE:
                self._postponed.append(frame)
            return frame[1]

    def _read(self) -> tuple[bytes, bytes]:
        header = self._reader.read(protocol.HEADER.size)
        if len(header) == protocol.HEADER.size:
            kind, size = protocol.HEADER.unpack(header)
            body = self._reader.read(size)
            if len(body) == size:
                return kind, body
        os._exit(1)  # the executor has gone


class ForwardedOutput(io.RawIOBase):
    """Sends what a call prints to the caller's sys.stdout or sys.stderr."""

    def __init__(self, channel: Channel, kind: bytes) -> None:
        self._channel = channel
        self._kind = kind

    def writable(self) -> bool:
        return True

    def fileno(self) -> int:
        return 1 if self._kind == protocol.STDOUT else 2

    def write(self, data: Any) -> int:
        if not self._channel.is_usable():
            return os.write(self.fileno(), data)
        self._channel.send(self._kind, bytes(data))
        return len(data)


class Worker:
    def __init__(self, channel: Channel) -> None:
        self._channel = channel
        self._received_blobs: dict[int, bytes] = {}
        self._initialized_globals: dict[str, object] = {}
        self._packed_function = b""
        self._function: Any = None  # the loaded function, if it may be used again
        self._skips_calls_ahead = False
        self._streams = [
            io.TextIOWrapper(io.BufferedWriter(ForwardedOutput(channel, kind)), "utf-8", "backslashreplace", None, True)
            for kind in (protocol.STDOUT, protocol.STDERR)
        ]
        sys.stdout, sys.stderr = self._streams

    def serve(self) -> None:
        while True:
            kind, body = self._channel.receive()
            if kind == protocol.CALL_AHEAD and self._skips_calls_ahead:
                self._channel.send(protocol.SKIPPED)
            elif kind in (protocol.CALL, protocol.CALL_AHEAD):
                self._call(body)
            elif kind == protocol.FUNCTION:
                self._packed_function, self._function = body, None
            elif kind == protocol.BLOB:
                self._received_blobs[protocol.NUMBER.unpack_from(body)[0]] = body[protocol.NUMBER.size:]
            elif kind == protocol.FORGET:
                del self._received_blobs[protocol.NUMBER.unpack(body)[0]]
            elif kind == protocol.SETUP:
                self._set_up(**pickle.loads(body))
            elif kind == protocol.PREPARE:
                self._prepare()
            else:
                return

    def _set_up(
        self, path: list[str], directory: str, installed: tuple[str, ...], script: str, argv: list[str],
        is_remote: bool, initializer: bytes,
    ) -> None:
        sys.path[:], sys.argv[:] = path, argv
        sys.dont_write_bytecode = sys.dont_write_bytecode or is_remote
        import_agreed_sources(self._channel, (*installed, SHARED_DIRECTORY))
        if script:
            import_script_on_demand(script)
        try:
            if directory != os.getcwd():
                os.chdir(directory)
            if initializer:
                (function, args), self._initialized_globals = self._load(pickle.loads(initializer))
                function(*args)
        except BaseException as error:
            self._channel.send(protocol.BAD_INITIALIZER, describe(error))

    def _prepare(self) -> None:
        try:
            self._load_function()
        except BaseException:
            pass  # the call reports the error
        self._channel.send(protocol.READY)

    def _load_function(self) -> Any:
        payload = pickle.loads(self._packed_function)
        function = self._load(payload)[0]
        # Other callables hold arguments, of which each call must get its own copy.
        is_plain = isinstance(function, types.FunctionType) and not function.__closure__ and not function.__defaults__
        if is_plain or isinstance(getattr(function, "__self__", None), types.ModuleType):
            self._function = function
        return function

    def _call(self, body: bytes) -> None:
        began = time.monotonic()
        try:
            function = self._function or self._load_function()
            names, values, payloads = pickle.loads(body)
            for payload in payloads:
                values += self._load(payload)[0]
            count = len(values) - len(names)
            kind, answer = protocol.RESULT, dumps(function(*values[:count], **dict(zip(names, values[count:]))))
        except BaseException as error:
            if not self._channel.is_usable():
                raise
            kind, answer = protocol.EXCEPTION, describe(error)
        if not self._channel.is_usable():  # the answer of a forked child would be taken for that of the next call
            sys.exit()
        for stream in sys.stdout, sys.stderr, *self._streams:
            try:
                stream.flush()
            except (AttributeError, ValueError):
                pass  # the call has replaced, closed or detached the stream
        took = time.monotonic() - began
        self._skips_calls_ahead = took > protocol.LONG_CALL
        self._channel.send(kind, answer, protocol.SECONDS.pack(took))

    def _load(self, payload: protocol.Payload) -> tuple[Any, dict[str, object]]:
        """Return a value, and the globals of the functions in it that were defined in the caller's __main__."""
        parts, buffers = payload
        data = b"".join(self._copy_of(part) if isinstance(part, int) else part for part in parts)
        value, main_globals = pickle.loads(data, buffers=map(self._copy_of, buffers))
        main_globals.update(self._initialized_globals)
        return value, main_globals

    def _copy_of(self, blob: int) -> Any:
        """Return a private, writable copy of a blob, so that a call's changes do not reach the next call."""
        if blob in self._received_blobs:
            return bytearray(self._received_blobs[blob])
        with open(os.path.join(BLOB_DIRECTORY, str(blob)), "rb") as file:
            return mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY)


def describe(error: BaseException) -> bytes:
    """Return an exception's traceback, its message, and several pickles of it, with the most faithful first."""
    import linecache
    import traceback

    # The executor adds the source lines. It knows the cells of a notebook, and may read files that are not shared.
    read_lines = linecache.getlines
    setattr(linecache, "getlines", lambda *_: [])
    frames = error.__traceback__.tb_next if error.__traceback__ else None
    text = "".join(traceback.format_exception(type(error), error, frames))
    setattr(linecache, "getlines", read_lines)
    forms = []
    candidates: list[object] = [error, (type(error), error.args, vars(error)), (type(error), (str(error),), {})]
    for form in candidates:
        try:
            forms.append(dumps(form))
        except BaseException:
            continue
    return pickle.dumps((text, str(error), forms))


def import_agreed_sources(channel: Channel, installed: tuple[str, ...]) -> None:
    """Make this process load the program's own modules in the version that all other workers use."""
    load_file = importlib.machinery.SourceFileLoader.get_code

    def get_code(loader: importlib.machinery.SourceFileLoader, name: str) -> types.CodeType | None:
        if loader.path.startswith(installed) or not channel.is_usable():
            return load_file(loader, name)
        return loader.source_to_code(channel.ask_for_source(loader.path, loader.get_data(loader.path)), loader.path)

    setattr(importlib.machinery.SourceFileLoader, "get_code", get_code)


def import_script_on_demand(script: str) -> None:
    """Let plain pickles refer to the caller's script. As in multiprocessing, it runs under the name __mp_main__."""
    module = types.ModuleType("__mp_main__")
    module.__file__ = script

    def find(name: str) -> object:
        if name.startswith("__"):
            raise AttributeError(name)
        os.environ[protocol.IMPORTING_VARIABLE] = script
        try:
            importlib.machinery.SourceFileLoader(module.__name__, script).exec_module(module)
        finally:
            del os.environ[protocol.IMPORTING_VARIABLE]
        delattr(module, "__getattr__")
        return getattr(module, name)

    setattr(module, "__getattr__", find)
    sys.modules["__main__"] = sys.modules[module.__name__] = module


def work(token: str) -> None:
    channel = Channel()
    # Once a frame has arrived, filch restarts a worker that lists a directory in which another call has created a file.
    # Python caches the listings for imports, so they are made now.
    importlib.machinery.PathFinder.find_spec("filch_lists_this_directory", [os.environ[protocol.WORKER_VARIABLE]])
    newest_blob = max(map(int, os.listdir(BLOB_DIRECTORY)), default=0)
    channel.send(protocol.HELLO, pickle.dumps((int(os.environ["FILCH_TASK_ID"]), token, newest_blob)))
    Worker(channel).serve()


def main() -> None:
    """Run the worker in a child process, and print its token and its exit status.

    The task thus succeeds even if a call crashes, and filch applies all changes of the earlier calls. The token tells
    the executor which attempt at the task has counted.
    """
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    token = os.urandom(12).hex()
    child = os.fork()
    if child == 0:
        work(token)
        return
    status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    os.write(1, f"\n{token} {status}".encode())
    os._exit(0)
