"""The encoding of functions and arguments.

Each large value becomes a file, a blob, so that filch sends it to a node once and caches it there.
"""

from __future__ import annotations

import collections
import contextlib
import itertools
import os
import pickle
import sys
import threading
import weakref
import zlib
from typing import Any, NamedTuple

from ._pickler import PROTOCOL, SCALARS, pickler_class
from ._protocol import Payload

MIN_BLOB_BYTES = 256 << 10
RECENT_BLOB_BYTES = 512 << 20  # blobs that no call needs are kept up to this total, in case they are used again
CHUNK_BYTES = 256 << 10


class Blob:
    """A file with a large value. The file is deleted along with this object."""

    def __init__(self, number: int, path: str, size: int) -> None:
        self.number = number
        self.path = path
        self.size = size
        self.uses = 0
        weakref.finalize(self, _remove, path, os.getpid())

    def equals(self, value: memoryview) -> bool:
        with open(self.path, "rb") as file:
            chunks = (value[start:start + CHUNK_BYTES] for start in range(0, self.size, CHUNK_BYTES))
            return all(file.read(CHUNK_BYTES).startswith(chunk) for chunk in chunks)


def _remove(path: str, owner: int) -> None:
    if os.getpid() == owner:
        with contextlib.suppress(OSError):
            os.remove(path)


class BlobStore:
    """The blobs of an executor, numbered in the order in which their files appear. It is safe for concurrent use."""

    def __init__(self, directory: str, scratch_file: str) -> None:
        self._directory = directory
        self._scratch_file = scratch_file
        self._lock = threading.Lock()
        self._numbers = itertools.count(1)
        self._by_checksum: weakref.WeakValueDictionary[tuple[int, int], Blob] = weakref.WeakValueDictionary()
        self._by_size: weakref.WeakValueDictionary[int, Blob] = weakref.WeakValueDictionary()
        self._recent: collections.deque[Blob] = collections.deque()

    def add(self, value: memoryview) -> Blob:
        """Return the blob with these contents. A value is always compared, because its owner may have changed it."""
        with self._lock:
            blob = self._by_size.get(value.nbytes)  # the usual case needs no checksum
            if blob is None or not blob.equals(value):
                key = value.nbytes, zlib.crc32(value)
                blob = self._by_checksum.get(key)
                if blob is None or not blob.equals(value):
                    blob = self._write(value)
                self._by_checksum[key] = self._by_size[value.nbytes] = blob
            blob.uses += 1
            return blob

    def _write(self, value: memoryview) -> Blob:
        number = next(self._numbers)
        blob = Blob(number, os.path.join(self._directory, str(number)), value.nbytes)
        with open(self._scratch_file, "wb") as file:
            file.write(value)
        os.rename(self._scratch_file, blob.path)
        while sum(recent.size for recent in self._recent) > RECENT_BLOB_BYTES:
            self._recent.popleft()
        self._recent.append(blob)
        return blob


class Packed(NamedTuple):
    """The body of a frame, and the blobs that it refers to."""

    body: bytes
    blobs: tuple[Blob, ...]


class _Writer:
    """The file to which a value is pickled. A pickler passes each large string or buffer in a write of its own."""

    def __init__(self, store: BlobStore, blobs: list[Blob], value: object) -> None:
        self._store = store
        self._blobs = blobs
        self._parts: list[bytearray | int] = [bytearray()]
        self._buffers: list[int] = []
        self.small_bytes = 0
        pickler = pickler_class()(self, PROTOCOL, buffer_callback=self._is_in_band)
        # cloudpickle gives the functions of __main__ a new dictionary of globals. The worker needs to find it, so that
        # it can add the variables that the initializer has set.
        main_globals: dict[str, object] = {}
        getattr(pickler, "globals_ref", {})[id(vars(sys.modules["__main__"]))] = main_globals
        pickler.dump((value, main_globals))

    def write(self, data: Any) -> None:
        view, last = pickle.PickleBuffer(data).raw(), self._parts[-1]
        if view.nbytes < MIN_BLOB_BYTES and isinstance(last, bytearray):
            last += view
            self.small_bytes += view.nbytes
        else:
            self._parts += [self._add_blob(view), bytearray()]

    def _is_in_band(self, buffer: pickle.PickleBuffer) -> bool:
        view = buffer.raw()
        if view.nbytes >= MIN_BLOB_BYTES:
            self._buffers.append(self._add_blob(view))
        return view.nbytes < MIN_BLOB_BYTES

    def _add_blob(self, view: memoryview) -> int:
        self._blobs.append(self._store.add(view))
        return self._blobs[-1].number

    def payload(self) -> Payload:
        parts: list[bytes | int] = []
        for part in self._parts:
            if isinstance(part, int):
                parts.append(part)
            else:
                parts.append(bytes(part) if len(part) < MIN_BLOB_BYTES else self._add_blob(memoryview(part)))
        return parts, self._buffers


def pack(store: BlobStore, value: object) -> Packed:
    blobs: list[Blob] = []
    return Packed(pickle.dumps(_Writer(store, blobs, value).payload()), tuple(blobs))


def pack_arguments(store: BlobStore, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Packed:
    """Encode the names of the keyword arguments, followed by either plain values or payloads of tuples of values."""
    names, values = tuple(kwargs), args + tuple(kwargs.values())
    if SCALARS.issuperset(map(type, values)) and sum(map(sys.getsizeof, values)) < MIN_BLOB_BYTES:
        return Packed(pickle.dumps((names, values, ())), ())
    blobs: list[Blob] = []
    writers = [_Writer(store, blobs, values)]
    if writers[0].small_bytes >= MIN_BLOB_BYTES and len(values) > 1:
        # A long list is the same blob in each call only if the numbers and strings that vary are pickled apart from it.
        # All other values stay together, because they may refer to the same objects.
        others = [k for k, value in enumerate(values) if type(value) not in SCALARS] or [0]
        start, end = others[0], others[-1] + 1
        writers = [_Writer(store, blobs, group) for group in (values[:start], values[start:end], values[end:])]
    return Packed(pickle.dumps((names, (), [writer.payload() for writer in writers])), tuple(blobs))
