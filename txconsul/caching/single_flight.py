"""
Combines equal queries: one call to a server serves all that wait for the same.

A query must get a response that is not older than the query itself. So a new query cannot simply join a running call,
whose response may already be on its way and be older.

Rule 1: the response to a call is for the queries that arrived before the call started.
Rule 2: for later queries there is one more call, which does not block; queries that arrive during that one wait for the
next. So there are at most two calls at a time for any number of equal queries.
Rule 3: a query that has found no news in this way is then answered by the next change.

Nothing is cached: a shared query is dropped when nothing waits for it.

Source: Raft's read barriers are similar (dissertation 6.4).
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Any

from msgspec import Struct


class SharedQuery(Struct, eq=False):
    """
    Several equal queries.

    @ivar asked: the driver's data for sending the query.
    @ivar index: the highest index of a response. C{patient} queries wait for a higher one.
    """

    key: Hashable
    asked: Any
    index: int = 0
    #: Queries that arrived since the last call started.
    new: dict[Waiter, None] = {}
    #: Queries for which there was no news after their arrival.
    patient: dict[Waiter, None] = {}
    #: The blocking call that waits for news, and the call that checks for news at once.
    asking: SendQuery | None = None
    looking: SendQuery | None = None

    def groups(self) -> list[dict[Waiter, None]]:
        """All waiting queries."""
        return [self.new, self.patient, *(call.askers for call in (self.asking, self.looking) if call is not None)]


class Waiter(Struct, eq=False):
    """
    A waiting query.

    @ivar min_index: it needs a newer response.
    @ivar until: its deadline, on the driver's clock.
    @ivar person: the driver's data for answering it.
    """

    question: SharedQuery
    min_index: int
    until: float
    person: Any = None


class SendQuery(Struct, eq=False):
    """
    Output: call a server, and report the result to L{SingleFlight.answered} or L{SingleFlight.failed}.

    @ivar min_index: the server waits for a higher index; 0 for no wait.
    @ivar until: the deadline for that.
    @ivar askers: the queries that get the response.
    """

    question: SharedQuery
    min_index: int
    until: float
    askers: dict[Waiter, None]


class CancelQuery(Struct, frozen=True):
    """Output: the response to this call is no longer needed."""

    ask: SendQuery


class Deliver(Struct, frozen=True):
    """Output: respond to these queries."""

    askers: tuple[Waiter, ...]
    answer: Any


class DeliverError(Struct, frozen=True):
    """Output: fail these queries."""

    askers: tuple[Waiter, ...]
    failure: Any


class SingleFlight:
    """All shared queries."""

    def __init__(self) -> None:
        self._queries: dict[Hashable, SharedQuery] = {}
        self._touched: dict[SharedQuery, None] = {}
        self._output: list[object] = []

    def __len__(self) -> int:
        return len(self._queries)

    # ---- queries ----

    def ask(self, key: Hashable, asked: object, min_index: int, until: float) -> Waiter:
        """
        Add a query for a newer response than an index.

        @param key: queries with equal keys have equal responses.
        @param asked: see L{SharedQuery}.
        @return: the waiter, which a later L{Deliver} or L{DeliverError} contains.
        """
        question = self._queries.get(key)
        if question is None:
            question = self._queries[key] = SharedQuery(key, asked)
        asker = Waiter(question, min_index, until)
        question.new[asker] = None
        self._touched[question] = None
        return asker

    def time_up(self, asker: Waiter) -> None:
        """A query has reached its deadline: it gets the present response."""
        if self.gone(asker):
            asker.min_index = 0
            asker.question.new[asker] = None

    def gone(self, asker: Waiter) -> bool:
        """
        A query was cancelled.

        @return: whether it was still unanswered.
        """
        for group in asker.question.groups():
            if asker in group:
                del group[asker]
                self._touched[asker.question] = None
                return True
        return False

    # ---- responses ----

    def answered(self, ask: SendQuery, index: int, answer: object) -> None:
        """
        A server responded.

        @param index: that of the response.
        """
        question = ask.question
        if not self._ends(ask):
            return
        served = []
        for asker in ask.askers:
            # A response without news: the query's deadline has passed, or the server had a reason not to wait longer.
            if index > asker.min_index or index <= ask.min_index:
                served.append(asker)
            else:
                question.patient[asker] = None
        if index > question.index:
            question.index = index
            for asker in [asker for asker in question.patient if asker.min_index < index]:
                del question.patient[asker]
                served.append(asker)
        if served:
            self._output.append(Deliver(tuple(served), answer))
        if index < ask.min_index:
            # After a restore, indexes are lower and may never exceed those of the queries. They get this response.
            question.index = index
            for asker in question.patient:
                asker.min_index = 0
        waits = question.asking
        if waits is not None and any(
            asker.min_index < waits.min_index for asker in ask.askers if asker in question.patient
        ):
            # The call waits for a later index than these queries.
            self._output.append(CancelQuery(waits))
            question.new.update(waits.askers)
            question.asking = None

    def failed(self, ask: SendQuery, failure: object) -> None:
        """The call failed."""
        if self._ends(ask) and ask.askers:
            self._output.append(DeliverError(tuple(ask.askers), failure))

    def _ends(self, ask: SendQuery) -> bool:
        """@return: whether the response was still needed."""
        question = ask.question
        if question.asking is ask:
            question.asking = None
        elif question.looking is ask:
            question.looking = None
        else:
            return False
        self._touched[question] = None
        return True

    # ---- time and outputs ----

    def wake(self, now: float) -> None:
        """Nothing here depends on the time."""

    def next_deadline(self) -> None:
        """Return None: this core has no timers."""

    def take_output(self) -> list[object]:
        """Return the outputs since the last call, to be carried out in this order."""
        touched, self._touched = self._touched, {}
        for question in touched:
            self._consider(question)
        output, self._output = self._output, []
        return output

    def _consider(self, question: SharedQuery) -> None:
        """Start the calls that are needed now."""
        if not any(question.groups()):
            for ask in (question.asking, question.looking):
                if ask is not None:
                    self._output.append(CancelQuery(ask))
            question.asking = question.looking = None
            self._queries.pop(question.key, None)
        elif question.asking is None:
            askers = {**question.patient, **question.new}
            if askers:
                question.patient, question.new = {}, {}
                question.asking = self._start(question, askers, min(asker.min_index for asker in askers))
        elif question.new and question.looking is None:
            askers, question.new = question.new, {}
            question.looking = self._start(question, askers, 0)

    def _start(self, question: SharedQuery, askers: dict[Waiter, None], min_index: int) -> SendQuery:
        ask = SendQuery(question, min_index, max(asker.until for asker in askers), askers)
        self._output.append(ask)
        return ask
