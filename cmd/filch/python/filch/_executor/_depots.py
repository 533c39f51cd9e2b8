"""How results reach other workers without passing through the program.

Each remote node has a depot (internal/carry/depot), which is connected like a worker and holds results for all workers
of its node. A result moves in two steps: its worker deposits it, and the depot of the other node imports it. If either
step fails, or a local worker is involved, the program fetches the result and sends it on.

A worker that is replaced deposits its results, so that its successor finds them.
"""

from __future__ import annotations

import collections
from typing import Iterable, Iterator

from .. import _protocol as protocol
from ._calls import Result
from ._link import Link, State, Transfer

DETOUR_TIME = 60.0  # after a failed import, results between the two nodes pass through the program for so many seconds


class Depots:
    def __init__(self) -> None:
        self.now = 0.0
        self._by_id: dict[bytes, Link] = {}
        self._workers: dict[bytes, list[Link]] = collections.defaultdict(list)  # by the ID of their depot
        self._detours: dict[tuple[bytes, bytes], float] = {}  # when each ends, by the importing and the other node

    def __iter__(self) -> Iterator[Link]:
        return iter(list(self._by_id.values()))

    def add(self, link: Link) -> None:
        """Note a new depot or worker. A worker may be connected before its depot."""
        if link.state is State.DEPOT:
            self._by_id[link.depot_id] = link
        else:
            self._workers[link.depot_id].append(link)
        for member in [link, *self.workers_of(link)]:
            member.depot = self._by_id.get(link.depot_id)

    def remove(self, link: Link) -> list[Result]:
        """Forget a depot or a worker, and return the results whose transfers have ended with it."""
        depot, link.depot = link.depot, None
        if depot is link:
            del self._by_id[link.depot_id]
            for worker in self.workers_of(link):
                worker.depot = None
        elif link in self.workers_of(link):
            self._workers[link.depot_id].remove(link)
            if not self._workers[link.depot_id]:
                del self._workers[link.depot_id]
        if depot is None:
            return []
        ended = [number for number, transfer in depot.incoming.items() if link in (depot, transfer.source)]
        return [depot.incoming.pop(number).result for number in ended]

    def workers_of(self, link: Link) -> list[Link]:
        return self._workers.get(link.depot_id, [])

    def awaiting(self, result: Result) -> list[Link]:
        """Return the depots to which a result is on its way."""
        return [depot for depot in self._by_id.values() if result.number in depot.incoming]

    def send(self, result: Result, holders: Iterable[Link], to: Link | None) -> bool:
        """Take the next step that brings a result to a depot. Return False if it must pass through the program."""
        if to is None:
            return False
        if result.number in to.incoming or result.number in to.results:
            return True
        sources = [holder for holder in holders if holder.depot is not None and self._can_import(to, holder.depot)]
        if not sources:
            return False
        source = next((holder for holder in reversed(sources) if holder.state is State.DEPOT), sources[0])
        number = protocol.NUMBER.pack(result.number)
        assert source.depot is not None
        if source.state is State.DEPOT:
            to.incoming[result.number] = Transfer(result, source, self.now)
            key = source.keys[result.number]
            to.send(protocol.IMPORT, number + protocol.NUMBER.pack(result.size) + key + source.node)
        elif result.number not in source.depot.incoming:
            source.depot.incoming[result.number] = Transfer(result, source, self.now)
            source.send(protocol.DEPOSIT, number)
        return True

    def _can_import(self, to: Link, source: Link) -> bool:
        return self._detours.get((to.node, source.node), 0.0) <= self.now

    def note_unreachable(self, depot: Link, source: Link) -> None:
        self._detours[depot.node, source.node] = self.now + DETOUR_TIME
