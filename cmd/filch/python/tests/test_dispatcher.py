"""The orders of events that real nodes produce only by chance."""

from __future__ import annotations

import pickle
import unittest
from concurrent.futures import Future

from filch import _protocol as protocol
from filch._calls import Call, Function
from filch._dispatcher import Dispatcher
from filch._link import CLEAN_EXIT, Link, Outcome, State
from filch._packing import NOTHING
from filch._program import Version


class HeldResults(unittest.TestCase):
    """A remote worker has written a file and answered its call."""

    def setUp(self) -> None:
        self.dispatcher = Dispatcher(1, False, lambda *_: None)
        self.future: Future[str] = Future()
        self.dispatcher.queue.append(Call(Function(NOTHING, Version({})), NOTHING, self.future))
        self.assertEqual(self.dispatcher.step(0, False), 1)
        self.first = self.attempt(1, "first", writes=True)

    def attempt(self, task: int, token: str, writes: bool) -> Link:
        link = Link(0)
        frames = [(protocol.HELLO, pickle.dumps((task, token, 0))), (protocol.READY, b"")]
        frames += [(protocol.WRITTEN, b"")] * writes
        for kind, body in [*frames, (protocol.RESULT, protocol.SECONDS.pack(1) + pickle.dumps(token))]:
            self.dispatcher.on_frame(link, kind, body, 0)
            self.dispatcher.step(0, False)
        return link

    def test_the_result_waits_for_the_outcome(self) -> None:
        self.assertIs(self.first.state, State.RETIRING)
        self.dispatcher.on_close(self.first, 0)
        self.assertEqual((self.dispatcher.step(3600, False), self.future.done()), (0, False))
        self.dispatcher.on_outcome(Outcome(1, "first", CLEAN_EXIT), 3600)
        self.assertEqual((self.future.result(0), self.dispatcher.is_idle()), ("first", True))

    def test_the_outcome_may_overtake_the_channel(self) -> None:
        self.dispatcher.on_outcome(Outcome(1, "first", CLEAN_EXIT), 0)
        self.dispatcher.on_close(self.first, 0)
        self.assertEqual(self.future.result(0), "first")

    def test_a_restarted_task_repeats_the_call(self) -> None:
        self.attempt(1, "second", writes=False)
        self.assertEqual(self.future.result(0), "second")

    def test_the_outcome_of_another_attempt_releases_nothing(self) -> None:
        self.dispatcher.on_close(self.first, 0)
        self.dispatcher.on_outcome(Outcome(1, "unknown", CLEAN_EXIT), 0)
        self.assertEqual(self.dispatcher.step(0, False), 1)
        self.attempt(2, "second", writes=False)
        self.assertEqual(self.future.result(0), "second")

    def test_files_that_were_not_applied_fail_the_call(self) -> None:
        self.dispatcher.on_close(self.first, 0)
        self.dispatcher.on_outcome(Outcome(1, "", "was stopped: a conflict"), 0)
        self.assertIn("a conflict", str(self.future.exception(0)))


if __name__ == "__main__":
    unittest.main()
