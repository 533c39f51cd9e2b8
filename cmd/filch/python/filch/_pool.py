"""The thread that connects a Dispatcher to a Run and to the channels of its workers."""

from __future__ import annotations

import codecs
import contextlib
import itertools
import os
import pickle
import selectors
import signal
import socket
import subprocess
import sys
import threading
import time
import warnings
from concurrent.futures.process import BrokenProcessPool
from typing import Iterable, NamedTuple

from . import _protocol as protocol
from ._calls import Call, StoredCalls
from ._dispatcher import Dispatcher
from ._errors import FilchWarning, in_python_terms
from ._link import Link, State
from ._packing import BlobStore, Packed, pack
from ._pickler import PlainPickler, pickler_class
from ._program import Version, installed_directories
from ._run import Run, parse_record, without_library

TICK = 0.2  # how often the dispatcher's time limits are checked, in seconds
EXIT_TIMEOUT = 5.0  # how long filch may take to stop, in seconds
READ_BYTES = 64 << 10
MAX_FRAMES_PER_WRITE = 512
MAX_QUEUED_CALLS = 20_000  # submit blocks beyond this number


class Settings(NamedTuple):
    flags: list[str]
    threads: int
    max_workers: int
    keeps_workers: bool
    initializer: object  # the function and its arguments, or None


class Connection:
    """The socket of a worker's channel."""

    def __init__(self, sock: socket.socket) -> None:
        sock.setblocking(False)
        self.socket = sock
        self.link = Link(time.monotonic())
        self.is_blocked = False  # the socket has no room for the outbox
        self._inbox = bytearray()
        decoder = codecs.getincrementaldecoder("utf-8")
        self.decoders = {protocol.STDOUT: decoder("replace"), protocol.STDERR: decoder("replace")}

    def read(self) -> list[tuple[bytes, bytes]] | None:
        """Return the frames that have arrived, or None at the end of the channel."""
        try:
            data = self.socket.recv(READ_BYTES)
        except BlockingIOError:
            return []
        except OSError:
            return None
        self._inbox += data
        frames, start = [], 0
        while len(self._inbox) - start >= protocol.HEADER.size:
            kind, size = protocol.HEADER.unpack_from(self._inbox, start)
            end = start + protocol.HEADER.size + size
            if end > len(self._inbox):
                break
            frames.append((kind, bytes(self._inbox[end - size:end])))
            start = end
        del self._inbox[:start]
        return frames if data else None

    def flush(self) -> None:
        outbox = self.link.outbox
        try:
            while outbox:
                sent = self.socket.sendmsg(itertools.islice(outbox, MAX_FRAMES_PER_WRITE))
                while outbox and sent >= len(outbox[0]):
                    sent -= len(outbox.popleft())
                if sent:
                    outbox[0] = memoryview(outbox[0])[sent:]
        except BlockingIOError:
            pass
        except OSError:
            outbox.clear()  # read reports the end


class Pool:
    """Any thread may call the public methods."""

    def __init__(self, settings: Settings) -> None:
        self.error: BaseException | None = None  # why the pool accepts no more calls
        self.was_interrupted = False
        self._run = Run(settings.flags, settings.threads)
        self.blobs = BlobStore(self._run.blob_directory, os.path.join(self._run.directory, "unfinished"))
        self._dispatcher = Dispatcher(settings.max_workers, settings.keeps_workers, self._setup_frame)
        self._has_room = threading.Condition()  # also orders new calls with the end of the pool
        self.is_stopping = self._is_killed = self._cancels_calls = self._is_awake = False
        self._connections: list[Connection] = []
        self._records, self._notices = bytearray(), bytearray()
        self._noticed_at = 0.0
        self._last_warning = ""  # on a busy machine, a fatal error can precede the exit of filch by a long time
        self._wake_reader, self._wake_writer = socket.socketpair()
        self._selector = selectors.DefaultSelector()
        self._selector.register(self._wake_reader, selectors.EVENT_READ, lambda: self._wake_reader.recv(READ_BYTES))
        self._selector.register(self._run.listener, selectors.EVENT_READ, self._accept)
        self._selector.register(self._run.records, selectors.EVENT_READ, self._read_records)
        self._selector.register(self._run.notices, selectors.EVENT_READ, self._read_notices)
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._serve, name="filch", daemon=True)
        self._thread.start()
        try:
            self._initializer = pack(self.blobs, settings.initializer) if settings.initializer else Packed(b"", ())
        except BaseException:
            self.kill()
            raise

    def queue_length(self) -> int:
        return len(self._dispatcher.queue)

    def wait_for_room(self) -> None:
        if self.queue_length() > MAX_QUEUED_CALLS and threading.current_thread() is not self._thread:
            with self._has_room:
                self._has_room.wait_for(lambda: self.error or self.queue_length() <= MAX_QUEUED_CALLS // 2)

    def add(self, entries: Iterable[Call | StoredCalls]) -> None:
        with self._has_room:
            if self.error is not None:
                raise self.error
            self._dispatcher.queue.extend(entries)
        self._wake()

    def stop(self, cancel_calls: bool = False) -> None:
        """End the pool when its calls have finished."""
        self._cancels_calls = self._cancels_calls or cancel_calls
        self.is_stopping = True
        self._wake()

    def kill(self) -> None:
        self._is_killed = True
        self._wake()
        self.join()

    def join(self) -> None:
        if self._thread.is_alive() and threading.current_thread() is not self._thread:
            self._ended.wait()

    def _wake(self) -> None:
        if not self._is_awake:
            self._is_awake = True
            with contextlib.suppress(OSError):  # the pool may have ended
                self._wake_writer.send(b".")

    def _setup_frame(self, version: Version, is_remote: bool) -> Packed:
        script = getattr(sys.modules["__main__"], "__file__", "") if pickler_class() is PlainPickler else ""
        fields = dict(
            path=without_library(version.path), directory=version.directory, installed=installed_directories(),
            script=script, argv=sys.argv, is_remote=is_remote, initializer=self._initializer.body,
        )
        return Packed(pickle.dumps(fields), self._initializer.blobs)

    def _serve(self) -> None:
        error: BaseException = BrokenProcessPool("the executor's workers were stopped")
        try:
            while self._step():
                has_timers = self._dispatcher.tasks or self._notices
                for key, _ in self._selector.select(TICK if has_timers else None):
                    key.data()
        except BaseException as cause:
            error = cause
        try:
            with self._has_room:
                self.error = error
                self._has_room.notify_all()
            self._dispatcher.fail_all_calls(error)
            self._end_run()
        finally:
            self._ended.set()

    def _step(self) -> bool:
        """Carry out the dispatcher's decisions, and report whether the pool should go on."""
        self._is_awake, now = False, time.monotonic()
        if self._cancels_calls:
            self._dispatcher.cancel_waiting_calls()
        if new_tasks := self._dispatcher.step(now, self.is_stopping):
            self._run.start_tasks(new_tasks)
        for connection in list(self._connections):
            self._flush(connection)
        if self._notices and now - self._noticed_at > TICK:  # filch goes on, so this was no fatal error
            self._warn()
        if self.queue_length() <= MAX_QUEUED_CALLS // 2:
            with self._has_room:
                self._has_room.notify_all()
        return not self._is_killed and not (self.is_stopping and self._dispatcher.is_idle())

    def _accept(self) -> None:
        connection = Connection(self._run.listener.accept()[0])
        self._connections.append(connection)
        self._selector.register(connection.socket, selectors.EVENT_READ, lambda: self._read(connection))

    def _flush(self, connection: Connection) -> None:
        if connection.link.state is State.GONE:
            self._close(connection)
            return
        connection.flush()
        if connection.is_blocked != bool(connection.link.outbox):
            connection.is_blocked = not connection.is_blocked
            events = selectors.EVENT_READ | (selectors.EVENT_WRITE if connection.is_blocked else 0)
            self._selector.modify(connection.socket, events, lambda: self._read(connection))

    def _read(self, connection: Connection) -> None:
        frames, now = connection.read(), time.monotonic()
        if frames is None:
            self._close(connection)
            self._dispatcher.on_close(connection.link, now)
            return
        for kind, body in frames:
            if kind in connection.decoders:
                _print(kind, connection.decoders[kind].decode(body))
            elif connection.link.state is not State.GONE:
                self._dispatcher.on_frame(connection.link, kind, body, now)

    def _close(self, connection: Connection) -> None:
        self._connections.remove(connection)
        self._selector.unregister(connection.socket)
        connection.socket.close()

    def _read_records(self) -> None:
        data = self._run.records.read(READ_BYTES)
        if not data:
            self._notices += self._run.notices.read()
            self.was_interrupted = self._run.process.wait() in (-signal.SIGINT, 128 + signal.SIGINT)
            after = f"; its last message was: {self._last_warning}" if self._last_warning else ""
            raise BrokenProcessPool("\n".join(self._take_notices()) or "filch has stopped" + after)
        self._records += data
        if b"\n" in data:
            *lines, self._records = self._records.split(b"\n")
            for line in lines:
                outcome, output, errors = parse_record(bytes(line))
                _print(protocol.STDOUT, output)
                _print(protocol.STDERR, errors)
                self._dispatcher.on_outcome(outcome, time.monotonic())

    def _read_notices(self) -> None:
        self._notices += self._run.notices.read(READ_BYTES)
        self._noticed_at = time.monotonic()

    def _take_notices(self) -> list[str]:
        lines = self._notices.decode(errors="replace").splitlines()
        self._notices.clear()
        return [in_python_terms(line) for line in lines if line]

    def _warn(self) -> None:
        for notice in self._take_notices():
            self._last_warning = notice
            warnings.warn_explicit(notice, FilchWarning, "filch", 0)

    def _end_run(self) -> None:
        process = self._run.process
        if self._dispatcher.tasks:  # filch stops them when its own connection ends
            self._close_sockets()
        try:
            self._notices += process.communicate(timeout=EXIT_TIMEOUT)[1]
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
        self._close_sockets()
        self._selector.close()
        self._run.records.close()
        self._run.notices.close()
        self._run.remove()
        if not self._is_killed:
            self._warn()

    def _close_sockets(self) -> None:
        for connection in self._connections:
            with contextlib.suppress(OSError):
                connection.socket.shutdown(socket.SHUT_RDWR)  # a forked process may have the socket too
            connection.socket.close()
        for sock in self._run.listener, self._wake_reader, self._wake_writer:
            sock.close()


def _print(kind: bytes, text: str) -> None:
    stream = sys.stdout if kind == protocol.STDOUT else sys.stderr
    if text and stream is not None:
        with contextlib.suppress(OSError, ValueError):  # a closed stream must not break the pool
            stream.write(text)
            stream.flush()
