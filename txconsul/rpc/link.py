"""
One connection of the L{pool<txconsul.rpc.pool>}: calls that wait for it, and when it is closed. Subclasses send the
calls.
"""

from __future__ import annotations

import typing
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable
from math import inf
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IProtocol, IReactorTime
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.errors import CallLost, CallTimedOut, ServerUnreachable, TxconsulError
from txconsul.net.link_limits import LOST_SECONDS, SLOWEST_RATE
from txconsul.rpc.dialer import Dialer, Peer
from txconsul.rpc.server_port_protocols import FirstByte
from txconsul.rpc.silence import LATE_SECONDS, SilenceTimer, Stage
from txconsul.system.scheduling.alarm import Alarm
from txconsul.system.scheduling.time_slices import TimeSlicer

#: The server, whether the connection has frames, and whether it is the second one.
LinkKey = tuple[Peer, bool, bool]

#: Seconds after a ping until a connection is closed if no other one to its server works either.
SILENT_SERVER_SECONDS = 20.0
#: A call's timeout is extended by so many seconds, again and again, while parts of its response arrive.
PROGRESS_SECONDS = 10.0

_NOT_CONNECTED = "failed to get conn: i/o timeout"

_log = Logger("txconsul.rpc.pool")


class CallStalled(Exception):
    """
    The call was sent, and its connection has been silent for too long. The call goes on.

    @ivar response: its further result. It must be used or cancelled.
    """

    def __init__(self, response: Deferred[Any]) -> None:
        super().__init__()
        self.response = response


class CallHolder(typing.Protocol):
    """Has a call that has not ended."""

    def abandon(self, pending_call: PendingCall) -> bool:
        """
        The call was cancelled, or has timed out.

        @return: whether it was sent.
        """


class PendingCall:
    """
    One call.

    @ivar response: the Deferred that the caller has.
    @ivar holder: is notified when the call is cancelled or times out.
    @ivar sequence: its number on the wire.
    @ivar blocks: it is a blocking query, which its caller repeats after a lost connection.
    @ivar is_arriving: a part of its response has arrived since its last timeout.
    @ivar is_postponed: the rest of its response waits for other responses, which have timeouts of their own.
    """

    __slots__ = ("blocks", "body", "holder", "is_arriving", "is_postponed", "method", "over", "response", "sequence")

    def __init__(self, method: str, body: bytes, sequence: int, blocks: bool = False) -> None:
        self.method = method
        self.blocks = blocks
        self.body = body
        self.sequence = sequence
        self.over = self.is_arriving = self.is_postponed = False
        self.holder: CallHolder | None = None
        self.response: Deferred[bytes] = Deferred(self._on_cancelled)

    def end(self, result: bytes | Failure) -> None:
        """Fire the caller's Deferred with a response or a failure, unless the call is over."""
        if not self.over:
            self.over = True
            self.holder = None
            self.response.callback(result)  # type: ignore[arg-type]

    def fail(self, error: TxconsulError) -> None:
        """The call failed."""
        self.end(Failure(error))

    def interrupt(self) -> None:
        """Fail the caller's Deferred with L{CallStalled}, unless the call is over."""
        if not self.over:
            response, self.response = self.response, Deferred(self._on_cancelled)
            response.errback(Failure(CallStalled(self.response)))

    def abort(self) -> None:
        """End a call that was sent, as if its connection were lost."""
        self._give_up()
        self.fail(lost_error("the connection is replaced"))

    def on_timeout(self) -> float | None:
        if self.is_arriving or self.is_postponed:
            self.is_arriving = False
            return PROGRESS_SECONDS
        sent = self._give_up()
        self.fail(CallTimedOut() if sent else ServerUnreachable(_NOT_CONNECTED))
        return None

    def _on_cancelled(self, _: Deferred[bytes]) -> None:
        self._give_up()
        self.over = True

    def _give_up(self) -> bool:
        holder, self.holder = self.holder, None
        return holder is not None and holder.abandon(self)


def lost_error(why: str) -> CallLost:
    """The error of a call whose stream or connection has ended."""
    return CallLost("EOF" if why == "connection lost" else f"{why}: EOF")


class LinkMonitor(typing.Protocol):
    """Acts on the silence of links. L{ServerMonitor<txconsul.rpc.suspicion.ServerMonitor>} implements it."""

    pings_while_waiting: bool

    def round_trip(self, peer: Peer) -> float:
        """The seconds of a round trip to a server; 0 if they are not known or do not matter."""

    def on_response(self, link: Link) -> None:
        """Data has arrived after a ping."""

    def on_round_trip(self, link: Link, seconds: float) -> None:
        """A ping has taken so long, or a step of connecting that was late."""

    def on_slow(self, link: Link) -> None:
        """Calls wait, and the response to a ping is late or the keepalive has closed the connection."""

    def on_stalled(self, link: Link) -> None:
        """A ping has got no response in time."""


class Receiver(typing.Protocol):
    """
    The protocol of a link.

    @ivar received_at: when data was last received.
    @ivar on_next_data: called once, before the next data is handled.
    """

    received_at: float
    on_next_data: Callable[[], object] | None


class LinkPool(typing.Protocol):
    """What a link needs of L{ConnectionPool<txconsul.rpc.pool.ConnectionPool>}."""

    clock: IReactorTime
    dialer: Dialer
    idle_seconds: float
    idle_streams_max: int
    reply_bytes_max: int
    monitor: LinkMonitor | None

    def link(self, key: LinkKey) -> Link:
        """Return the connection that accepts new calls."""

    def links_to(self, peer: Peer) -> list[Link]:
        """Return all connections to a server."""

    def mark_retired(self, link: Link) -> None:
        """Send no new calls on a connection."""

    def restore(self, link: Link) -> bool:
        """Send new calls on a retired connection again, unless its successor is ready. Return whether they are."""

    def remove(self, link: Link) -> None:
        """Remove a closed connection."""


class Link(ABC):
    """
    A connection to a server.

    @ivar key: its key in the pool.
    @ivar peer: the server.
    @ivar active: the number of calls that were sent and have not ended.
    @ivar is_ready: it is established.
    @ivar is_retired: it gets no new calls.
    """

    _receiver: Receiver

    def __init__(self, pool: LinkPool, key: LinkKey) -> None:
        self.key = key
        self.peer = key[0]
        self.active = 0
        self._pool = pool
        self.is_ready = False
        self._has_ended = False
        self.is_retired = False
        #: It is retired only while it is stalled, and stays open without calls: a late response is a measurement.
        self._is_set_aside = False
        self._waiting = _WaitingCalls()
        self._idle_alarm = Alarm(pool.clock, self._check_idle)
        self._connecting: Deferred[None] | None = None
        #: Why there is no connection. An exception would refer to this link through its traceback.
        self._problem = ""
        self._silence = SilenceTimer(pool.clock, self)
        #: Whether a new call need not start the timer.
        self._is_watched = pool.monitor is None
        self._last_call: PendingCall | None = None
        #: When TCP was connected, and when the server completed the TLS handshake.
        self._connected_at = self._handshake_at = -inf
        self._opened_at = pool.clock.seconds()
        #: When the last ping was sent that has got its response.
        self._confirmed_at = -inf
        self._operations = _Operations()

    @abstractmethod
    def connect(self) -> None:
        """Open the connection, and call L{_on_ready} when it can take calls."""

    @abstractmethod
    def _transmit(self, pending_call: PendingCall) -> None:
        """Send a call, and count it as active."""

    @abstractmethod
    def _sent_calls(self) -> Iterable[PendingCall]:
        """The calls that are counted as active."""

    @abstractmethod
    def _send_ping(self) -> None:
        """Send a ping on a connection that is ready."""

    @abstractmethod
    def _disconnect(self, why: str) -> None:
        """Close the open connection, and call L{_on_closed}."""

    @abstractmethod
    def _discard_protocol(self) -> None:
        """The dial has failed. End the reference cycles of the protocol: frozen ones are never freed."""

    def send(self, pending_call: PendingCall) -> None:
        """Send a call as soon as there is a connection."""
        self._last_call = pending_call
        if not self._is_watched:
            self._watch()
        if self.is_ready:
            self._transmit(pending_call)
        elif self._has_ended:
            pending_call.fail(ServerUnreachable(self._problem))
        else:
            self._waiting.add(pending_call)

    def retire(self) -> None:
        """Accept no new calls, and close after the last pending one."""
        if self._has_ended or (self.is_retired and not self._is_set_aside):
            return
        self.is_retired, self._is_set_aside = True, False
        self._pool.mark_retired(self)
        if not self._has_calls():
            self.close()

    def _replace(self) -> None:
        """Move all calls to a new connection, except those that were sent and will soon end."""
        if self._has_ended:
            return
        blocking_calls = [call for call in (self._sent_calls() if self.is_ready else ()) if call.blocks]
        self.set_aside(resends=True)
        self.retire()
        TimeSlicer(self._pool.clock).run(map(PendingCall.abort, blocking_calls))

    def yield_to(self, other: Link) -> None:
        """Retire a link that is not ready, and send its calls on another one."""
        waiting = self._waiting.take()
        self.retire()
        for pending_call in waiting:
            other.send(pending_call)

    def close(self, why: str = "") -> None:
        """Close the connection now; pending calls fail. @param why: the problem, if there is one."""
        if self._has_ended:
            return
        if self._connecting is not None and not self.is_ready:
            self._connecting.cancel()
        else:
            self._disconnect(why)

    # ---- silence ----

    def watch_during(self, operation: Deferred[Any]) -> Deferred[Any]:
        """See L{ConnectionPool.watch_during<txconsul.rpc.pool.ConnectionPool.watch_during>}."""
        if self._has_ended:
            return operation
        if not self._is_watched:
            self._watch()
        return self._operations.add(operation)

    def probe(self) -> None:
        """Send a ping now, unless one is on its way."""
        if not self._has_ended:
            self._is_watched = True
            self._silence.probe()

    def is_server_heard_elsewhere(self) -> bool:
        """
        Return whether the server has responded on another link since this link's ping. If this link has no TCP
        connection yet, it is enough that another link has got one since then.
        """
        pinged_at = self._silence.pinged_at
        return any(
            other.received_at > pinged_at or (self._connected_at == -inf and other._connected_at > pinged_at)
            for other in self._pool.links_to(self.peer)
            if other is not self
        )

    def set_aside(self, resends: bool) -> None:
        """
        Send no new calls on a stalled link until it responds.

        @param resends: its calls that were not sent go to a new link to the same server. Otherwise they fail.
        """
        if not self.is_retired and not self._has_ended:
            self.is_retired = self._is_set_aside = True
            self._pool.mark_retired(self)
        for pending_call in self._waiting.take():
            if resends and not pending_call.over:
                self._pool.link(self.key).send(pending_call)
            else:
                pending_call.fail(ServerUnreachable(_NOT_CONNECTED))

    def interrupt_calls(self) -> None:
        """Calls that were not sent fail. The others get L{CallStalled}, in slices, since there may be thousands."""
        sent = [*(self._sent_calls() if self.is_ready else ()), *self._operations.calls]
        self.fail_unsent_calls()
        TimeSlicer(self._pool.clock).run(map(PendingCall.interrupt, sent))

    def fail_unsent_calls(self) -> None:
        """The calls that wait for the connection fail, so that they can go to another server."""
        for pending_call in self._waiting.take():
            pending_call.fail(ServerUnreachable(_NOT_CONNECTED))

    # These are for the timer; see L{WatchedConnection<txconsul.rpc.silence.WatchedConnection>}.

    @property
    def received_at(self) -> float:
        return max(self._receiver.received_at, self._handshake_at)

    def needs_watching(self) -> bool:
        if self._monitor.pings_while_waiting:
            return self._has_calls()
        return self._last_call is not None and not self._last_call.over

    def round_trip(self) -> float:
        return self._monitor.round_trip(self.peer)

    def ping(self) -> None:
        self._last_call = None
        self._receiver.on_next_data = self._on_ping_response
        if self.is_ready:
            self._send_ping()

    def on_stage(self, stage: Stage) -> None:
        if stage is Stage.STALLED:
            self._monitor.on_stalled(self)
        elif stage is Stage.IDLE:
            self._is_watched, self._last_call = False, None
            self._close_if_unused()
        elif not self._silence.is_probe:
            self._monitor.on_slow(self)

    def on_still_stalled(self, seconds: float) -> None:
        """Close a connection that stays silent. Large requests extend the limit, as the ping may wait behind them."""
        limit = LOST_SECONDS if self._is_overtaken() else SILENT_SERVER_SECONDS
        overdue = LATE_SECONDS + seconds - limit
        sent_calls = self._sent_calls() if self.is_ready else ()
        if overdue >= 0 and all(len(call.body) // SLOWEST_RATE <= overdue for call in sent_calls):
            self.close("no response to a ping" if self._has_calls() else "")

    def _is_overtaken(self) -> bool:
        """Whether another link has completed a round trip that began after this one's ping. Slowness cannot do that."""
        since = max(self._silence.pinged_at, self._connected_at)
        return any(
            other.received_at > since and max(other._opened_at, other._confirmed_at) > since
            for other in self._pool.links_to(self.peer)
        )

    @property
    def _monitor(self) -> LinkMonitor:
        monitor = self._pool.monitor
        assert monitor is not None, "only the links of a pool with a monitor are watched"
        return monitor

    def _has_calls(self) -> bool:
        return bool(self.active or self._waiting.calls or self._operations.calls)

    def _close_if_unused(self) -> None:
        if self.is_retired and not self._is_set_aside and not self._has_calls():
            self.close()

    def _watch(self) -> None:
        self._is_watched = True
        self._silence.watch()

    def _on_ping_response(self) -> None:
        monitor = self._monitor
        self._silence.on_data(keeps_watching=monitor.pings_while_waiting)
        if self._is_set_aside:
            self._is_set_aside = self.is_retired = False
            if not self._pool.restore(self):
                self.retire()
            elif self.is_ready and not self.active:
                self._on_idle()
        monitor.on_response(self)

    def _on_pong(self, sent_at: float) -> None:
        self._confirmed_at = sent_at
        self._monitor.on_round_trip(self, self._pool.clock.seconds() - sent_at)

    def _on_progress(self, is_handshake: bool) -> None:
        step_started_at, self._connected_at = max(self._opened_at, self._connected_at), self._pool.clock.seconds()
        if is_handshake:
            self._handshake_at = self._connected_at
        if self._connected_at - step_started_at > LATE_SECONDS and self._silence.is_waiting and not self._has_ended:
            self._monitor.on_round_trip(self, self._connected_at - step_started_at)
        self._silence.on_progress()

    # ---- the connection ----

    def _dial(self, kind: FirstByte, protocol: IProtocol) -> Deferred[None]:
        """@return: a Deferred firing after the attempt, also if it failed."""
        dial = self._pool.dialer.dial
        connecting = self._connecting = dial(self.peer, kind, protocol, self._on_progress, self._replace)
        return connecting.addCallbacks(self._on_connected, self._on_connect_failed)

    def _on_connected(self, _: None) -> None:
        self._connecting = None

    def _on_connect_failed(self, failure: Failure) -> None:
        problem = failure.getErrorMessage()
        if not failure.check(ServerUnreachable):
            _log.failure("no connection to {peer}", failure, peer=self.peer.address)
            problem = f"failed to get conn: {problem}"
        self._discard_protocol()
        self._end(problem)

    def _on_ready(self) -> None:
        if self._has_ended:
            return
        self.is_ready = True
        if self._silence.pinged_at >= self._opened_at:
            self._send_ping()
        for pending_call in self._waiting.take():
            if not pending_call.over:
                self.send(pending_call)
        if not self.active:
            self._on_idle()

    def _on_call_ended(self) -> None:
        self.active -= 1
        if not self.active:
            self._on_idle()

    def _on_idle(self) -> None:
        if self.is_retired:
            self._close_if_unused()
        elif not self._has_ended:
            self._idle_alarm.start(self._pool.idle_seconds)

    def _check_idle(self) -> None:
        if self._operations.calls:
            self._on_idle()
        elif not self.active:
            self.retire()

    def _on_closed(self, why: str) -> None:
        has_failed = bool(why) and why != "connection lost"
        if has_failed:
            _log.warn("connection to {peer} ended: {why}", peer=self.peer.address, why=why)
        was_waiting = self._last_call is not None or (self._silence.is_waiting and not self._silence.is_probe)
        was_timed = self._silence.stage in (Stage.WATCHING, Stage.PINGED)
        self._end(f"failed to get conn: {why or 'the connection is closed'}")
        if has_failed and was_waiting and was_timed:  # otherwise the time would start again with the next connection
            self._monitor.on_slow(self)

    def _end(self, problem: str) -> None:
        was_stalled = self._silence.stage is Stage.STALLED
        if not self._has_ended:
            self._silence.close()
        self._has_ended = self._is_watched = True
        self._last_call = self._receiver.on_next_data = None
        self._problem = problem
        self.is_ready = False
        self._idle_alarm.close()
        self._pool.remove(self)
        for pending_call in self._waiting.take():
            pending_call.fail(ServerUnreachable(problem))
        if was_stalled:
            self._operations.abort()


class _Operations:
    """Operations on connections of their own, which are interrupted together with the calls of a link."""

    def __init__(self) -> None:
        self.calls: dict[PendingCall, Deferred[Any]] = {}

    def add(self, operation: Deferred[Any]) -> Deferred[Any]:
        pending_call = PendingCall("", b"", 0)
        pending_call.holder = self
        self.calls[pending_call] = operation
        operation.addBoth(self._on_result, pending_call)
        return pending_call.response

    def abandon(self, pending_call: PendingCall) -> bool:
        self.calls.pop(pending_call).cancel()
        return True

    def abort(self) -> None:
        """The server has stayed silent."""
        for pending_call in [*self.calls]:
            if pending_call in self.calls:
                self.abandon(pending_call)
                pending_call.fail(lost_error("the server does not respond"))

    def _on_result(self, result: Any, pending_call: PendingCall) -> None:
        if self.calls.pop(pending_call, None) is not None:
            pending_call.end(result)


class _WaitingCalls:
    """The calls that wait for a connection, in order."""

    def __init__(self) -> None:
        self.calls: dict[PendingCall, None] = {}

    def add(self, pending_call: PendingCall) -> None:
        pending_call.holder = self
        self.calls[pending_call] = None

    def take(self) -> dict[PendingCall, None]:
        calls, self.calls = self.calls, {}
        return calls

    def abandon(self, pending_call: PendingCall) -> bool:
        self.calls.pop(pending_call, None)
        return False
