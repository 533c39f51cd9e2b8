"""The connection of a remote worker to its node's depot, which holds large values; see internal/carry/depot."""

from __future__ import annotations

import _socket  # unlike socket, it loads quickly, and no call has patched it
import collections
import os
import struct
from typing import Any, Iterable, Iterator

from .._protocol import DEPOT_ID_BYTES

OPEN_ARGUMENT = b"a"
OPEN_RESULT = b"r"
DEPOSIT_RESULT = b"d"

REQUEST = struct.Struct("<cQQ")  # the kind, the number of the value, and the size of a deposit
DESCRIPTOR = struct.Struct("i")
MAX_REQUESTS = 16  # so many values are requested at once, because each may take a round trip to another node


class Node:
    """Any thread and any forked process may use a Node, because each request has its own socket for the answer."""

    def __init__(self, depot: bytes, descriptor: int) -> None:
        self.depot = depot
        self._requests = _socket.socket(fileno=descriptor)

    @staticmethod
    def of(channel: int) -> Node | None:
        """Read the greeting that a node puts on a channel before the worker starts. A local worker gets none."""
        connection = _socket.socket(fileno=channel)
        try:
            depot, descriptor = _receive(connection, DEPOT_ID_BYTES, _socket.MSG_DONTWAIT)
        except BlockingIOError:
            return None
        finally:
            connection.detach()
        return Node(depot, descriptor) if depot else None

    def open(self, kind: bytes, numbers: Iterable[int]) -> Iterator[int]:
        """Yield a read-only descriptor for each of some arguments or results. The caller must close them."""
        replies: collections.deque[Any] = collections.deque()
        try:
            for number in numbers:
                replies.append(self._ask(kind, number, 0))
                if len(replies) == MAX_REQUESTS:
                    yield _await_file(replies.popleft())
            while replies:
                yield _await_file(replies.popleft())
        finally:
            for reply in replies:
                reply.close()

    def deposit(self, number: int, parts: list[bytes | memoryview]) -> None:
        """Give the depot a result. The depot tells the executor whether that has worked."""
        reply = self._ask(DEPOSIT_RESULT, number, sum(map(len, parts)))
        try:
            has_room, descriptor = _receive(reply, 1)
            if has_room:
                with open(descriptor, "wb") as file:
                    file.writelines(parts)
                reply.send(b".", _socket.MSG_NOSIGNAL)
        except OSError:
            pass  # the disk is full, so the result goes through the program
        finally:
            reply.close()

    def _ask(self, kind: bytes, number: int, size: int) -> Any:
        reply, for_node = _socket.socketpair()
        try:
            reply.settimeout(None)  # the program may have set a default
            rights = _socket.SOL_SOCKET, _socket.SCM_RIGHTS, DESCRIPTOR.pack(for_node.fileno())
            self._requests.sendmsg([REQUEST.pack(kind, number, size)], [rights], _socket.MSG_NOSIGNAL)
        finally:
            for_node.close()
        return reply


def _await_file(reply: Any) -> int:
    try:
        answer, descriptor = _receive(reply, 1)
    finally:
        reply.close()
    if not answer:
        os._exit(1)  # the node is stopping this worker, and the call must not fail because of that
    return descriptor


def _receive(connection: Any, size: int, flags: int = 0) -> tuple[bytes, int]:
    """Return a message and the descriptor that comes with it. The message is empty at the end of the connection."""
    data, control, _, _ = connection.recvmsg(size, _socket.CMSG_SPACE(DESCRIPTOR.size), flags)
    if not data:
        return b"", -1
    if not control or not control[0][2]:
        raise OSError("a worker cannot receive a large value, because it has too many open files")
    (descriptor,) = DESCRIPTOR.unpack(control[0][2])
    os.set_inheritable(descriptor, False)
    return data, descriptor
