"""How a result passes from one executor of the program to another, without passing through the program.

The lender computes the result, and keeps it in a depot for as long as the borrower has a record of it. The borrower
imports it from that depot. If that fails, or the lender shuts down, the lender brings the value to the program instead.
Only the lender computes a lost value again, and compares it with the earlier one.

The lender's terminate_workers discards its values, so a borrower that has no copy yet fails with BrokenProcessPool.
"""

from __future__ import annotations

import collections
import concurrent.futures
import threading
import weakref
from typing import Callable

from ._calls import Result, Stage
from ._link import Link, State

Address = tuple[bytes, bytes]  # the node of a depot, and the key of a result in it


class Loan:
    """The only state that the threads of the two pools share. Each wakes the other after a change."""

    def __init__(self, wake_borrower: Callable[[], None]) -> None:
        self.wake_borrower = wake_borrower
        self.wake_lender: Callable[[], None] = lambda: None
        self.namespace: object = None  # the lender's; it keeps the classes alive to which the value refers
        self.is_shared = False  # several calls take the value; the thread that submits them sets this

        # The lender writes these three.
        self.size = 0  # not 0 once the value has been offered, which happens only once
        self.address: Address | None = None  # set from the offer until its withdrawal
        self.outcome: bytes | memoryview | BaseException | None = None  # the pickle or the error, which ends the loan

        # The borrower writes these three.
        self.needs_outcome = False  # it cannot import the value
        self.is_returned = False
        self._is_accepted = False

        # An import that ends after the withdrawal must not count, because the lender may have another value by then.
        self._lock = threading.Lock()

    def accept(self) -> bool:
        """Report whether the borrower may use a copy that has just arrived in one of its depots."""
        with self._lock:
            self._is_accepted = self._is_accepted or self.address is not None
            return self._is_accepted

    def withdraw(self) -> bool:
        """End the offer, and report whether the borrower has accepted it."""
        with self._lock:
            self.address = None
        self.wake_borrower()
        return self._is_accepted

    def ask_for_outcome(self) -> None:
        self.needs_outcome = True
        self.wake_lender()
        if self.outcome is not None:
            self.wake_borrower()

    def settle(self, result: Result, otherwise: BaseException) -> None:
        """Pass on the error or the pickle of the lender's result. If it has neither, the borrower gets otherwise."""
        self.outcome = result.error if result.error is not None else result.data or otherwise
        self.wake_lender = lambda: None  # the old function refers to the call, and so to its arguments
        self.wake_borrower()

    def give_back(self) -> None:
        """Tell the lender that the value is no longer needed. Any thread may call this."""
        self.is_returned = True
        self.wake_lender()


class Borrowed(Result):
    """The borrower's record of a result. Its loan is given back when no call and no recipe refers to it."""

    def __init__(self, changes: collections.deque[Result], wake: Callable[[], None]) -> None:
        def wake_borrower() -> None:
            if (result := reference()) is not None:
                changes.append(result)
                wake()

        super().__init__(changes)
        reference, self.loan = weakref.ref(self), Loan(wake_borrower)
        weakref.finalize(self, self.loan.give_back).atexit = False

    def is_on_offer(self) -> bool:
        is_missing = self.stage is Stage.DONE and self.data is None and self.copies == 0
        return is_missing and self.loan.address is not None and not self.loan.needs_outcome

    def lending_depots(self) -> list[Link]:
        """Return a stand-in for the depot from which the value can be imported, if it is on offer."""
        address = self.loan.address
        if address is None or not self.is_on_offer():
            return []
        depot = Link(0)
        depot.state, depot.depot = State.DEPOT, depot
        depot.node, depot.keys[self.number] = address
        return [depot]

    def update(self, fetch: Callable[[Result], None]) -> None:
        """Take in the changes of the loan. If the lender no longer has the value, fetch saves the borrower's copy."""
        outcome = self.loan.outcome
        if self.data is not None or self.error is not None:
            self.loan.give_back()
        elif isinstance(outcome, (bytes, memoryview)):
            self.stage, self.data, self.size = Stage.DONE, outcome, len(outcome)
        elif self.loan.address is None and self.copies > 0:
            fetch(self)
        elif outcome is not None:
            self.stage, self.error = Stage.FAILED, outcome
        elif self.loan.size > 0:
            self.stage, self.size = Stage.DONE, self.loan.size


class Lender:
    """The loans of one graph's results, of which each counts as a user. Only the pool's thread calls its methods."""

    def __init__(self, obtain: Callable[[Result, Link | None], None], release: Callable[[Result], None]) -> None:
        self.loans: dict[Result, list[Loan]] = {}
        self.is_recalling = False  # the pool is about to end, so all values must come to the program
        self._obtain = obtain
        self._release = release

    def add(self, result: Result, loan: Loan) -> None:
        if loan not in self.loans.setdefault(result, []):
            self.loans[result].append(loan)
            result.users += 1

    def is_shared(self, result: Result) -> bool:
        return any(loan.is_shared for loan in self.loans.get(result, ()))

    def serve(self, result: Result, holders: list[Link]) -> None:
        """Take the next step that gives each borrower of a result its address, or else its outcome."""
        addresses = [(link.node, link.keys[result.number]) for link in holders if link.state is State.DEPOT]
        for loan in list(self.loans[result]):
            has_ended = loan.is_returned or result.error is not None or result.is_in_program()
            if loan.address is not None and (has_ended or loan.address not in addresses):
                result.was_used = loan.withdraw() or result.was_used
            if has_ended:
                self._end(result, loan)
            elif loan.needs_outcome or self.is_recalling:
                self._obtain(result, None)
            elif loan.size == 0 and addresses:
                loan.address, loan.size = addresses[0], result.size
                loan.wake_borrower()
            elif loan.size == 0:
                self._obtain(result, holders[0] if holders else None)

    def _end(self, result: Result, loan: Loan) -> None:
        loan.settle(result, concurrent.futures.CancelledError())
        self.loans[result].remove(loan)
        if not self.loans[result]:
            del self.loans[result]
        self._release(result)
