"""
One connection of the L{pool<txconsul.rpc.pool>}: calls that wait for it, and when it is closed. Subclasses send the
calls.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from typing import Protocol

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IProtocol, IReactorTime
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.driver import Alarm
from txconsul.errors import CallLost, CallTimedOut, ServerUnreachable, TxconsulError
from txconsul.rpc.dialer import Dialer, Peer
from txconsul.rpc.server_port_protocols import FirstByte

#: The server, whether the connection has frames, and whether it is the second one.
LinkKey = tuple[Peer, bool, bool]

_log = Logger("txconsul.rpc.pool")


class CallHolder(Protocol):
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
    """

    __slots__ = ("body", "holder", "method", "over", "response", "sequence")

    def __init__(self, method: str, body: bytes, sequence: int) -> None:
        self.method = method
        self.body = body
        self.sequence = sequence
        self.over = False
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

    def on_timeout(self) -> None:
        sent = self._give_up()
        self.fail(CallTimedOut() if sent else ServerUnreachable("failed to get conn: i/o timeout"))

    def _on_cancelled(self, _: Deferred[bytes]) -> None:
        self._give_up()
        self.over = True

    def _give_up(self) -> bool:
        holder, self.holder = self.holder, None
        return holder is not None and holder.abandon(self)


def lost_error(why: str) -> CallLost:
    """The error of a call whose stream or connection has ended."""
    return CallLost("EOF" if why == "connection lost" else f"{why}: EOF")


class LinkPool(Protocol):
    """What a link needs of L{ConnectionPool<txconsul.rpc.pool.ConnectionPool>}."""

    clock: IReactorTime
    dialer: Dialer
    idle_seconds: float
    idle_streams_max: int
    reply_bytes_max: int

    def send(self, peer: Peer, framed: bool, pending_call: PendingCall) -> None:
        """Send a call, on a connection that accepts new ones."""

    def mark_retired(self, link: Link) -> None:
        """Send no new calls on a connection."""

    def remove(self, link: Link) -> None:
        """Remove a closed connection."""


class Link(ABC):
    """
    A connection to a server.

    @ivar key: its key in the pool.
    @ivar peer: the server.
    @ivar active: the number of calls that were sent and have not ended.
    """

    def __init__(self, pool: LinkPool, key: LinkKey) -> None:
        self.key = key
        self.peer = key[0]
        self.active = 0
        self._pool = pool
        self._is_ready = False
        self._over = False
        self._retired = False
        self._waiting = _WaitingCalls()
        self._idle_alarm = Alarm(pool.clock, self._check_idle)
        self._connecting: Deferred[None] | None = None
        #: Why there is no connection. An exception would refer to this link through its traceback.
        self._problem = ""

    @abstractmethod
    def connect(self) -> None:
        """Open the connection, and call L{_on_ready} when it can take calls."""

    @abstractmethod
    def _transmit(self, pending_call: PendingCall) -> None:
        """Send a call, and count it as active."""

    @abstractmethod
    def _disconnect(self) -> None:
        """Close the open connection, and call L{_on_closed}."""

    @abstractmethod
    def _discard_protocol(self) -> None:
        """The dial has failed. End the reference cycles of the protocol: frozen ones are never freed."""

    def send(self, pending_call: PendingCall) -> None:
        """Send a call as soon as there is a connection."""
        if self._is_ready:
            self._transmit(pending_call)
        elif self._over:
            pending_call.fail(ServerUnreachable(self._problem))
        else:
            self._waiting.add(pending_call)

    def retire(self) -> None:
        """Accept no new calls, and close after the last pending one."""
        if self._retired or self._over:
            return
        self._retired = True
        self._pool.mark_retired(self)
        if not self.active and not self._waiting.calls:
            self.close()

    def close(self) -> None:
        """Close the connection now; pending calls fail."""
        if self._over:
            return
        if self._connecting is not None and not self._is_ready:
            self._connecting.cancel()
        else:
            self._disconnect()

    def _dial(self, kind: FirstByte, protocol: IProtocol) -> Deferred[None]:
        """@return: a Deferred firing after the attempt, also if it failed."""
        connecting = self._connecting = self._pool.dialer.dial(self.peer, kind, protocol)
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
        if self._over:
            return
        self._is_ready = True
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
        if self._retired:
            self.close()
        elif not self._over:
            self._idle_alarm.start(self._pool.idle_seconds)

    def _check_idle(self) -> None:
        if not self.active:
            self.retire()

    def _on_closed(self, why: str) -> None:
        if why and why != "connection lost":
            _log.warn("connection to {peer} ended: {why}", peer=self.peer.address, why=why)
        self._end(f"failed to get conn: {why or 'the connection is closed'}")

    def _end(self, problem: str) -> None:
        self._over = True
        self._problem = problem
        self._is_ready = False
        self._idle_alarm.close()
        self._pool.remove(self)
        for pending_call in self._waiting.take():
            pending_call.fail(ServerUnreachable(problem))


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
