"""Measures one link: its round trip, its loss, and whether a large message passes."""

from __future__ import annotations

from collections.abc import Callable
from itertools import pairwise
from math import inf
from statistics import median

from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater
from twisted.python.failure import Failure

from txconsul.api.methods.operator import status
from txconsul.api.rpc.methods import CALLED
from txconsul.features.doctor.reports.port_probes import OPEN_SECONDS
from txconsul.gossip.pool import GossipPool
from txconsul.gossip.protocol import addr_of
from txconsul.language.duration import SECOND
from txconsul.records.operator.link_measurements import (
    ARRIVES,
    DROPPED,
    LARGE_BYTES,
    RETURNS,
    UNDECIDED,
    USABLE_LOSS,
    EchoMessage,
    LinkMeasurement,
)
from txconsul.rpc.dialer import Dialer, Peer
from txconsul.rpc.one_shot_call import one_shot_call
from txconsul.rpc.server_port_protocols import FirstByte
from txconsul.serf.server_members import ServerParts
from txconsul.swim.probing import TimedPing

#: No measurement takes so many seconds.
MEASURING_SECONDS_MAX = 60.0
#: The number of pings. If some are lost, more follow until the result is clear, at most in so many rounds.
FIRST_PINGS, MORE_PINGS, ROUNDS_MAX = 40, 80, 3
#: The number of pings that only show whether the server responds, and how soon.
_FEW_PINGS = 3
#: The least and the most seconds between two pings, and the seconds for the response to one.
_INTERVAL_MIN, _INTERVAL_MAX, _PING_SECONDS = 0.005, 0.03, 1.5
#: A response is late if it takes so many seconds more than its round trips.
_LATE_SECONDS = 0.2
#: Seconds for a large message besides its round trips: if no ping was lost, and if TCP may have to repeat packets.
_LARGE_SECONDS, _REPEATING_SECONDS = 1.0, 5.0
#: The most seconds for the call on the shared connection, after all else is measured.
_CALL_SECONDS = 3.0
#: A call that fails after so many seconds has had no response: both sides give up on a handshake that hangs.
_HANGING_SECONDS = 4.0
#: Seconds between two looks at the responses.
_LOOK_SECONDS = 0.05


class LinkProbe:
    """
    One measurement of the link to a server.

    Gossip pings show the round trip and the loss, which TCP would hide. Each large message has a connection of its own,
    since one that is dropped blocks all that follows it.
    """

    def __init__(
        self,
        server: ServerParts,
        pool: GossipPool,
        dialer: Dialer,
        last: LinkProbe | None,
        *,
        has_tls: bool,
        is_remote: bool,
    ) -> None:
        """
        Prepare the measurement.

        @param pool: the gossip pool that has the server.
        @param last: the measurement before. Its loss and its large message count until they are measured again.
        """
        self._server = server
        self._pool = pool
        self._clock = pool.clock
        self._dialer = dialer
        self._has_tls = has_tls
        new = LinkMeasurement(node=server.short_name, datacenter=server.datacenter if is_remote else "")
        self._known: LinkMeasurement = replace(last._known if last else new, unfinished=True)
        self._large_passed_at: float = last._large_passed_at if last else -inf
        self.began = self._clock.seconds()
        self._call_ended: float | None = None
        self._call_succeeded = False
        self._pings: list[TimedPing] = []
        self._calls: list[Deferred[None]] = []
        #: The sizes of the messages that got a response.
        self._passed: set[int] = set()
        self._connections = 0
        self._has_failed = False

    def result(self) -> LinkMeasurement:
        """Return what is known so far."""
        times, ended = self._round_trips(), self._clock.seconds() if self._call_ended is None else self._call_ended
        return replace(
            self._known,
            # The kernel also accepts connections for a process that is paused.
            responds=bool(self._passed or (times and self._connections and not self._has_failed)),
            round_trip=int(median(times or [0]) * SECOND),
            call_time=int((ended - self.began) * SECOND),
        )

    async def run(self, shared_call: Deferred[object]) -> None:
        """
        Measure the link.

        @param shared_call: a small call that has just been sent on the connection that all calls share.
        """
        self._calls.append(shared_call.addBoth(self._on_call_ended))
        try:
            # Polling opens few connections. If large packets begin to be dropped, the shared connection soon hangs.
            large_passed_recently = self.began < self._large_passed_at + OPEN_SECONDS
            seconds = _LATE_SECONDS + self._known.round_trip / SECOND
            if large_passed_recently and await self._wait(seconds, lambda: self._call_succeeded):
                self._passed.add(0)
                await self._measure_loss()
                return
            self._send(LARGE_BYTES)
            await self._measure_loss()
            large_message = await self._follow_large_message()
            self._large_passed_at = self.began if LARGE_BYTES in self._passed else -inf
            self._known = replace(self._known, large_message=large_message)
            await self._wait(_CALL_SECONDS, lambda: self._call_ended is not None or not self.result().responds)
        finally:
            self._known = replace(self.result(), unfinished=False)
            while self._calls:
                self._calls.pop().cancel()

    def _on_call_ended(self, reply: object) -> None:
        self._call_ended, self._call_succeeded = self._clock.seconds(), not isinstance(reply, Failure)

    async def _wait(self, seconds: float, is_done: Callable[[], bool]) -> bool:
        """Wait for a condition, and return whether it holds. A pause of this process does not count as waiting."""
        for _ in range(round(seconds / _LOOK_SECONDS)):
            if is_done() or self._has_failed or not self._pool.running:
                break
            await deferLater(self._clock, _LOOK_SECONDS)
        return is_done()

    # ---- pings ----

    def _round_trips(self) -> list[float]:
        return [ping.round_trip for ping in self._pings if ping.round_trip is not None]

    def _longest(self) -> float:
        return min(max(self._round_trips(), default=0.0), _PING_SECONDS)

    async def _measure_loss(self) -> None:
        if not self._pool.running or not self._pool.core.swim.uses_udp:
            await self._ping(_FEW_PINGS)
            return
        if 0 < await self._ping(FIRST_PINGS) < FIRST_PINGS:
            for _ in range(ROUNDS_MAX):
                await self._ping(MORE_PINGS)
                measurement = self._with_loss()
                if measurement.is_lossy or measurement.lost < USABLE_LOSS * measurement.pings:
                    break
        self._known = self._with_loss()

    def _with_loss(self) -> LinkMeasurement:
        lost = [ping.round_trip is None for ping in self._pings]
        gaps = sum(first and not second for first, second in pairwise(lost))
        return replace(self._known, pings=len(lost), lost=sum(lost), gaps=gaps)

    async def _ping(self, count: int) -> int:
        """Send pings, and return how many got a response."""
        pool, server, first_index = self._pool, self._server, len(self._pings)
        address = addr_of(server.host), server.lan_join_port
        # The pings span several round trips, in which TCP adapts to a full queue. So few pings are lost to that.
        interval = min(max(_INTERVAL_MIN, 10 * self._longest() / MORE_PINGS), _INTERVAL_MAX)

        def responses() -> int:
            return sum(ping.round_trip is not None for ping in self._pings[first_index:])

        for _ in range(count):
            if not pool.running:
                return 0
            self._pings.append(pool.do(lambda node, now: node.time_ping(address, server.name, now, _PING_SECONDS)))
            await deferLater(self._clock, interval)
        if await self._wait(_PING_SECONDS, lambda: responses() > 0):
            await self._wait(_LATE_SECONDS + self._longest(), lambda: responses() == count)
        return responses()

    # ---- messages ----

    def _send(self, size: int) -> None:
        """Send a message of this size on a new connection."""

        def on_progress(is_handshake: bool) -> None:
            self._connections += not is_handshake

        def on_failure(_: object) -> None:
            # The end of the measurement cancels calls.
            self._has_failed |= self._known.unfinished and self._clock.seconds() < sent_at + _HANGING_SECONDS

        server, sent_at = self._server, self._clock.seconds()
        peer = Peer(server.short_name, server.address, server.datacenter)
        method = status.echo.name if server.has_extensions else status.ping.name
        body = CALLED[status.echo.name].request.encode(EchoMessage(text="x" * size), "")
        call = one_shot_call(
            self._dialer, self._clock, peer, method, body, MEASURING_SECONDS_MAX, FirstByte.RPC, on_progress
        )
        self._calls.append(call.addCallbacks(lambda _: self._passed.add(size), on_failure))

    async def _follow_large_message(self) -> str:
        """Return whether large messages pass. They are dropped if three get no response while small ones do."""

        def has_passed() -> bool:
            return LARGE_BYTES in self._passed

        small_ones_pass = False
        if not await self._wait(_LATE_SECONDS + 2 * self._longest(), has_passed):
            if self._has_failed or not self._pool.running:
                return UNDECIDED
            for size in (0, LARGE_BYTES, LARGE_BYTES):
                self._send(size)
            seconds = _LARGE_SECONDS if self._known.pings and not self._known.lost else _REPEATING_SECONDS
            await self._wait(seconds + 6 * self._longest(), has_passed)
            small_ones_pass = 0 in self._passed
            # The handshake of TLS has large packets itself, so only pings show that the server still responds.
            if self._has_tls and self._connections > 1 and not self._passed:
                small_ones_pass = await self._ping(_FEW_PINGS) > 0
            await self._wait(_LATE_SECONDS, has_passed)  # the server may have been paused until now
        if has_passed():
            return RETURNS if self._server.has_extensions else ARRIVES
        return DROPPED if small_ones_pass and not self._has_failed else UNDECIDED
