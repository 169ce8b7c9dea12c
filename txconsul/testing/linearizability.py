"""
Check whether a history of concurrent operations is linearizable: whether each operation can have taken effect at one
moment between its call and its return.

The search is the algorithm of Wing and Gong (1993) with Lowe's cache of visited configurations (2017). It checks each
key on its own, since a history is linearizable if it is so for each object (Herlihy and Wing, 1990, theorem 1). Two
rules make it fast:

  - An operation that cannot change the state is placed as soon as it fits, without alternatives: in any valid order it
    can be moved forward to here.
  - An operation with an unknown outcome is tried only directly before another one that needs it. If the other one gives
    the same state without it, it can be left out; and operations that change nothing can come before it. Of several
    equal ones, only the one with the earliest call is tried.
"""

from __future__ import annotations

import typing
from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator
from dataclasses import dataclass
from math import inf
from typing import Any, NamedTuple

__all__ = ["IMPOSSIBLE", "UNKNOWN", "History", "Model", "Operation", "Undecided", "Violation", "check"]

#: Configurations that are tried for one key before the search stops: some seconds.
STEPS_MAX = 2_000_000


class _Sentinel:
    def __init__(self, name: str) -> None:
        self._name = name

    def __repr__(self) -> str:
        return self._name


#: The output of an operation with an unknown outcome: it took effect at some time after its call, or never.
UNKNOWN = _Sentinel("UNKNOWN")
#: A model's result for an impossible output.
IMPOSSIBLE = _Sentinel("IMPOSSIBLE")
#: No prior state: the last operation of an order certainly took effect.
_SURE = _Sentinel("SURE")


class Operation(NamedTuple):
    """
    @ivar key: of the object; operations with different keys are independent.
    @ivar input: the request; hashable.
    @ivar output: the response, or L{UNKNOWN}.
    @ivar called: a time or an event number; only the order matters.
    @ivar returned: as C{called}; infinite if the outcome is unknown.
    """

    key: str
    input: Hashable
    output: object
    called: float
    returned: float
    client: str = ""

    def __str__(self) -> str:
        until = "..." if self.returned == inf else f"{self.returned:g}"
        return f"{self.called:g}-{until} {self.client}: {self.key} {self.input} -> {self.output}"


class Model(typing.Protocol):
    """
    The sequential behaviour of one object.

    @ivar initial: the first state. States are hashable, and never changed.
    """

    @property
    def initial(self) -> Hashable:
        """The first state."""

    def step(self, state: Any, input: Any, output: object) -> Hashable:
        """
        Apply an operation.

        @param output: its result, or L{UNKNOWN}.
        @return: the next state, or L{IMPOSSIBLE} if the operation cannot have this result in this state.
        """

    def is_idle(self, input: Any, output: object) -> bool:
        """Return whether an operation with this result changes no state at all: a read, a refused change."""


class Undecided(Exception):
    """The search took too long, without a result."""


class Violation(NamedTuple):
    """
    No order explains the history of a key.

    @ivar explained: the longest partial order that was found.
    @ivar stuck: the operations that could come next, none of which fits.
    @ivar state: the object's state after the partial order.
    """

    key: str
    explained: list[Operation]
    stuck: list[Operation]
    state: Hashable

    def __str__(self) -> str:
        lines = [f"{self.key}: not linearizable; an order that explains {len(self.explained)} operations ends with"]
        lines += [f"    {operation}" for operation in self.explained[-10:]]
        lines += [f"  in state {self.state!r}, which none of these fits:"]
        lines += [f"    {operation}" for operation in self.stuck]
        return "\n".join(lines)


class History:
    """
    Records operations as they are called and return, in the order of events.

    @ivar operations: those that have returned; L{finish} adds the others.
    """

    def __init__(self) -> None:
        self.operations: list[Operation] = []
        self._events = 0
        self._open: dict[int, tuple[int, str, Hashable, str]] = {}

    def call(self, client: str, key: str, input: Hashable, *, is_old: bool = False) -> int:
        """
        Record the start of an operation.

        @param is_old: a read that may return any state from before it returned, such as one with C{stale}.
        @return: its number.
        """
        self._events += 1
        self._open[self._events] = (0 if is_old else self._events, key, input, client)
        return self._events

    def returned(self, number: int, output: object) -> None:
        """Record the output of the operation with this number."""
        self._events += 1
        called, key, input, client = self._open.pop(number)
        self.operations.append(Operation(key, input, output, called, self._events, client))

    def refused(self, number: int) -> None:
        """Forget an operation that certainly had no effect, and never will."""
        del self._open[number]

    def unknown(self, number: int) -> None:
        """Record that the outcome of an operation will never be known."""
        called, key, input, client = self._open.pop(number)
        self.operations.append(Operation(key, input, UNKNOWN, called, inf, client))

    def finish(self) -> list[Operation]:
        """
        End the history.

        @return: all operations.
        """
        for number in list(self._open):
            self.unknown(number)
        return self.operations


def check(operations: Iterable[Operation], model: Model, *, steps_max: int = STEPS_MAX) -> Violation | None:
    """
    Check that a history is linearizable: search for an order of its operations that the model allows.

    @return: None if there is one for each key, otherwise the violation of one key.
    @raise Undecided: the search for a key took more than C{steps_max} steps.
    """
    of_key: defaultdict[str, list[Operation]] = defaultdict(list)
    for operation in operations:
        of_key[operation.key].append(operation)
    for key, key_operations in of_key.items():
        violation = _Search(key, key_operations, model, steps_max).run()
        if violation is not None:
            return violation
    return None


@dataclass(frozen=True)
class _Frame:
    """
    A configuration: the operations in the order, and the state after them.

    @ivar count: the number of operations in the order.
    @ivar prior: the state without the last operation, if its outcome is unknown: the next operation must need it.
    @ivar others: alternatives for the next operation, each with its state.
    """

    state: Hashable
    done: int
    count: int
    prior: Hashable
    others: Iterator[tuple[int, Hashable]]


class _Search:
    """
    The search for one key. Operations have numbers from 1, in the order of their calls. A set of them is an int with a
    bit for each. Those with a known outcome that are not in the order yet form a linked list that starts and ends
    with 0.
    """

    def __init__(self, key: str, operations: list[Operation], model: Model, steps_max: int) -> None:
        self._key = key
        self._model = model
        self._steps_left = steps_max
        self._all = [Operation("", None, None, -inf, inf), *sorted(operations, key=lambda operation: operation.called)]
        self._idle = [
            number > 0 and model.is_idle(operation.input, operation.output)
            for number, operation in enumerate(self._all)
        ]
        self._unsure = [
            number
            for number, operation in enumerate(self._all)
            if number and operation.returned == inf and not self._idle[number]
        ]
        self._remaining = 0
        self._next = [0] * len(self._all)
        self._previous = [0] * len(self._all)
        last = 0
        for number, operation in enumerate(self._all):
            if operation.returned != inf:
                self._next[last], self._previous[number] = number, last
                last = number
                self._remaining += 1
        self._previous[0] = last
        self._order: list[int] = []
        self._longest: tuple[int, list[int], Hashable, list[int]] = (-1, [], None, [])

    def run(self) -> Violation | None:
        """Search depth first for a valid order. Return None if there is one, and otherwise the violation."""
        prior: Hashable = _SURE
        state, placed = self._model.initial, 0
        seen: set[tuple[int, Hashable, Hashable]] = set()
        frames: list[_Frame] = []
        while True:
            placed_before = placed
            placed, candidates, earliest_return = self._place_idle(state, placed)
            if not self._remaining:
                return None
            if placed != placed_before:
                prior = _SURE  # an operation that changes nothing and fits only now needed the last one
            if (placed, state, prior) not in seen:
                seen.add((placed, state, prior))
                self._record_longest(state, candidates)
                alternatives = self._next_steps(state, placed, prior, candidates, earliest_return)
                frames.append(_Frame(state, placed, len(self._order), prior, alternatives))
            step = None
            while frames:
                self._unwind(frames[-1].count)
                step = next(frames[-1].others, None)
                if step is not None:
                    break
                frames.pop()
            if step is None:
                return self._violation()
            number, next_state = step
            prior = _SURE if self._all[number].returned != inf else frames[-1].state
            state, placed = next_state, frames[-1].done | 1 << number
            self._append(number)

    def _step(self, state: Hashable, number: int) -> Hashable:
        self._steps_left -= 1
        if self._steps_left < 0:
            raise Undecided(f"{self._key}: {len(self._all) - 1} operations, too many of which overlap")
        operation = self._all[number]
        return self._model.step(state, operation.input, operation.output)

    def _candidates(self) -> tuple[list[int], float]:
        """
        Return the operations that may come next: those that were called before any other remaining one returned.

        @return: them, and the earliest time of return.
        """
        candidates, earliest_return = [], inf
        number = self._next[0]
        while number and self._all[number].called <= earliest_return:
            candidates.append(number)
            earliest_return = min(earliest_return, self._all[number].returned)
            number = self._next[number]
        return candidates, earliest_return

    def _place_idle(self, state: Hashable, done: int) -> tuple[int, list[int], float]:
        """
        Place all operations that change nothing where they fit.

        @return: the operations in the order, and the candidates for the next one.
        """
        while True:
            candidates, earliest_return = self._candidates()
            fitting = [
                candidate
                for candidate in candidates
                if self._idle[candidate] and self._step(state, candidate) is not IMPOSSIBLE
            ]
            if not fitting:
                return done, candidates, earliest_return
            for number in fitting:
                self._append(number)
                done |= 1 << number

    def _next_steps(
        self, state: Hashable, done: int, prior: Hashable, candidates: list[int], bound: float
    ) -> Iterator[tuple[int, Hashable]]:
        unknown_outcomes = self._distinct(
            number for number in self._unsure if self._all[number].called <= bound and not done >> number & 1
        )
        for numbers, has_outcome in ((candidates, True), (unknown_outcomes, False)):
            for number in numbers:
                next_state = self._step(state, number)
                if next_state is IMPOSSIBLE or not (has_outcome or next_state != state):
                    continue
                if prior is _SURE or self._step(prior, number) != next_state:
                    yield number, next_state

    def _distinct(self, numbers: Iterable[int]) -> Iterator[int]:
        """Yield the first of each group of equal operations."""
        known = set()
        for number in numbers:
            input = self._all[number].input
            if input not in known:
                known.add(input)
                yield number

    def _append(self, number: int) -> None:
        """Append an operation to the order."""
        self._order.append(number)
        if self._all[number].returned != inf:
            before, after = self._previous[number], self._next[number]
            self._next[before], self._previous[after] = after, before
            self._remaining -= 1

    def _unwind(self, count: int) -> None:
        """Shorten the order to this number of operations."""
        while len(self._order) > count:
            number = self._order.pop()
            if self._all[number].returned != inf:
                self._next[self._previous[number]] = self._previous[self._next[number]] = number
                self._remaining += 1

    def _record_longest(self, state: Hashable, candidates: list[int]) -> None:
        """Record the longest partial order, for the report."""
        if len(self._all) - self._remaining > self._longest[0]:
            self._longest = len(self._all) - self._remaining, self._order.copy(), state, candidates

    def _violation(self) -> Violation:
        _, order, state, stuck = self._longest
        return Violation(
            self._key, [self._all[number] for number in order], [self._all[number] for number in stuck], state
        )
