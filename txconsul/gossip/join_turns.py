"""
Lets the joins that a node starts by itself take turns.

The state of a large pool takes seconds to read and merge. A further join in that time would only fetch it again.
"""

from __future__ import annotations

from dataclasses import dataclass
from math import inf

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime

from txconsul.swim.members import Address
from txconsul.swim.outputs import StreamRequest
from txconsul.swim.stream import PushPull
from txconsul.system.scheduling.alarm import Alarm

#: The most seconds that a join waits for its turn.
WAIT_SECONDS_MAX = 20.0
#: An incomplete response holds up other joins for so many seconds after its last bytes.
STALL_SECONDS = 1.0


@dataclass
class _Join:
    """An unfinished join. Its response holds up others until C{busy_until}."""

    address: Address
    started_at: float
    busy_until: float = -inf


class JoinTurns:
    """Follows the responses to the joins of one node. The states that other nodes send do not count."""

    def __init__(self, clock: IReactorTime) -> None:
        self._clock = clock
        self._joins: dict[int, _Join] = {}
        #: Since when each caller waits, and its C{response_seconds}.
        self._waiting: dict[Deferred[None], tuple[float, float]] = {}
        self._alarm = Alarm(clock, self._release)

    def wait(self, response_seconds: float = 0.0) -> Deferred[None]:
        """
        Wait while a response is read or merged, but at most L{WAIT_SECONDS_MAX}.

        @param response_seconds: also wait until the earlier joins have had this time to get their first bytes.
        """

        def cancelled(turn: Deferred[None]) -> None:
            del self._waiting[turn]
            self._set_alarm()

        turn: Deferred[None] = Deferred(cancelled)
        self._waiting[turn] = self._clock.seconds(), response_seconds
        self._release()
        return turn

    def started(self, number: int, address: Address) -> None:
        """Note that the node has started a join."""
        self._joins[number] = _Join(address, self._clock.seconds())

    def reading(self, request: StreamRequest) -> None:
        """Note that bytes of a response are being decoded."""
        self._hold(request, inf)

    def has_read(self, request: StreamRequest, *, is_complete: bool) -> None:
        """Note that those bytes are decoded. More bytes follow, or the merge, or the join after a look at the pool."""
        if not (is_complete and _is_join(request)):
            self._hold(request, STALL_SECONDS)

    def ended(self, number: int) -> None:
        """Note that a join has its result."""
        self._joins.pop(number, None)
        self._release()

    def stop(self) -> None:
        """Forget the joins, and give no turn to those that wait."""
        self._joins.clear()
        self._alarm.cancel()

    def _hold(self, request: StreamRequest, seconds: float) -> None:
        join = self._joins.get(request.number)
        if join is None and _is_join(request):  # after a look, the request has a new number
            busy_joins = (candidate for candidate in self._joins.values() if candidate.busy_until > -inf)
            join = next((candidate for candidate in busy_joins if candidate.address == request.to), None)
        if join is not None:
            join.busy_until = self._clock.seconds() + seconds
            self._set_alarm()

    def _due_at(self, turn: Deferred[None]) -> float:
        since, response_seconds = self._waiting[turn]
        ends = [max(one.busy_until, min(one.started_at, since) + response_seconds) for one in self._joins.values()]
        return min(max(ends, default=-inf), since + WAIT_SECONDS_MAX)

    def _release(self) -> None:
        for turn in [*self._waiting]:
            if turn in self._waiting and self._due_at(turn) <= self._clock.seconds():
                del self._waiting[turn]
                turn.callback(None)
        self._set_alarm()

    def _set_alarm(self) -> None:
        if self._waiting and self._joins:
            self._alarm.set(min(map(self._due_at, self._waiting)))
        else:
            self._alarm.cancel()


def _is_join(request: StreamRequest) -> bool:
    return type(request.message) is PushPull and request.message.join
