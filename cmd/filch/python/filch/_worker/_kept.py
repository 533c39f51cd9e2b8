"""The results that a worker keeps for later calls, as pickles, so that each of these calls gets its own copy."""

from __future__ import annotations

import mmap
import os
import pickle
from typing import Any

from .. import _protocol as protocol
from ._channel import Channel
from ._node import OPEN_RESULT
from ._pickles import Parts, load_result

MEMORY_SHARE = 4  # a worker keeps at most this fraction of its machine's memory per core


def room_for_results() -> int:
    return os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") // (os.cpu_count() or 1) // MEMORY_SHARE


class KeptResults:
    def __init__(self, channel: Channel) -> None:
        self.makes_offers = False  # the program passes futures as arguments
        self._has_guessed_wrong = False
        self._channel = channel
        self._pickles: dict[int, Parts] = {}

    def store(self, body: bytes) -> None:
        self._pickles[protocol.NUMBER.unpack_from(body)[0]] = [memoryview(body)[protocol.NUMBER.size:]]

    def free(self, body: bytes) -> None:
        del self._pickles[protocol.NUMBER.unpack(body)[0]]

    def _hand_out(self, kind: bytes, body: bytes) -> None:
        """Answer FETCH or DEPOSIT."""
        (number,) = protocol.NUMBER.unpack(body)
        if kind == protocol.FETCH:
            self._channel.send(protocol.VALUE, body, *self._pickles[number])
        else:
            assert self._channel.node is not None
            self._channel.node.deposit(number, self._pickles[number])

    def load(self, inputs: bytes) -> list[Any]:
        return [self._load(source) for source in pickle.loads(inputs)]

    def _load(self, source: int | bytes) -> Any:
        if isinstance(source, bytes):
            return pickle.loads(source)
        if source in self._pickles:
            return load_result(self._pickles[source])
        assert self._channel.node is not None
        (descriptor,) = self._channel.node.open(OPEN_RESULT, [source])
        with open(descriptor, "rb", 0), mmap.mmap(descriptor, 0, access=mmap.ACCESS_READ) as mapping:
            return pickle.loads(mapping)

    def offer(self, result: Parts) -> tuple[bytes, Parts]:
        """Return the kind and the body of the answer for a large result, which is a receipt if this worker keeps it."""
        # The program may have submitted its first call with a future since the finished call was sent.
        if not self.makes_offers and (self._has_guessed_wrong or not self._channel.has_input()):
            return protocol.RESULT, result
        verdict = self._channel.ask(protocol.OFFER, protocol.NUMBER.pack(sum(map(len, result))))
        if not verdict:
            self._has_guessed_wrong = True
            return protocol.RESULT, result
        self._pickles[protocol.NUMBER.unpack_from(verdict)[0]] = result
        if verdict[protocol.NUMBER.size:] == protocol.SEND_TOO:
            return protocol.RESULT, result
        self._channel.answer_fetches_with(self._hand_out)
        checksum = 0
        if verdict[protocol.NUMBER.size:] != protocol.NO_CHECKSUM:
            import zlib

            for part in result:
                checksum = zlib.crc32(part, checksum)
        return protocol.RECEIPT, [protocol.NUMBER.pack(checksum)]
