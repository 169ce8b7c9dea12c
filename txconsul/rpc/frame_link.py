"""Calls to a txconsul server, in L{frames<txconsul.rpc.frames>}."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from functools import partial

from twisted.internet.interfaces import IReactorTime

from txconsul.basics.steps import Steps
from txconsul.errors import PeerMisbehaved, RemoteError
from txconsul.rpc import frames
from txconsul.rpc.arriving_replies import ArrivingReplies
from txconsul.rpc.frames import CALL, REPLY, WINDOW_STEP, BadFrame, FrameConnection
from txconsul.rpc.link import Link, LinkKey, LinkPool, PendingCall, lost_error
from txconsul.rpc.server_port_protocols import FirstByte
from txconsul.rpc.yamux.session import KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT
from txconsul.system.scheduling.alarm import Alarm
from txconsul.system.scheduling.time_slices import TimeSlicer

#: A longer reply is returned as a C{memoryview}. A copy of this size takes up to two milliseconds.
_COPIED_BYTES_MAX = 1 << 20
#: A ping follows so many bytes of calls. So a slow link shows its progress, even with only blocking queries.
_BYTES_PER_PING = 1 << 16


class FrameLink(Link):
    """
    A connection with frames to a server. Calls wait until the server is ready. So if it refuses the connection, none
    was sent, and all may be repeated.
    """

    def __init__(self, pool: LinkPool, key: LinkKey) -> None:
        super().__init__(pool, key)
        self._receiver = self._connection = _ClientConnection(pool.clock, self._on_frame, self._on_closed)
        self._calls: dict[int, PendingCall] = {}
        #: What was received of long replies.
        self._pieces: dict[int, bytearray] = {}
        self._arriving = ArrivingReplies()
        self._bytes_since_ping = 0

    def connect(self) -> None:
        self._dial(FirstByte.FRAMES, self._connection)

    def _transmit(self, pending_call: PendingCall) -> None:
        self.active += 1
        pending_call.holder = self
        self._calls[pending_call.sequence] = pending_call
        self._connection.send(CALL, pending_call.sequence, b"%b %b" % (pending_call.method.encode(), pending_call.body))
        self._connection.has_called = True
        self._bytes_since_ping += len(pending_call.body)
        if self._bytes_since_ping > _BYTES_PER_PING:
            self._bytes_since_ping = 0
            self._connection.ping()

    def _sent_calls(self) -> Iterable[PendingCall]:
        return self._calls.values()

    def _send_ping(self) -> None:
        self._connection.ping(self._pool.clock.seconds())

    def _disconnect(self, why: str) -> None:
        self._connection.close(why)

    def _discard_protocol(self) -> None:
        self._connection.discard()

    def abandon(self, pending_call: PendingCall) -> bool:
        """See L{CallHolder<txconsul.rpc.link.CallHolder>}."""
        if self._calls.pop(pending_call.sequence, None) is not None:
            self._pieces.pop(pending_call.sequence, None)
            self._connection.send(frames.CANCEL, pending_call.sequence)
            self._arriving.remove(pending_call)
            self._on_call_ended()
        return True

    def _on_frame(self, kind: int, number: int, payload: bytes) -> None:
        """Handle a frame from the server. Frames of unknown calls are ignored, since those calls were cancelled."""
        if kind == REPLY or kind == frames.ERROR or kind == frames.RESET:
            pending_call = self._calls.pop(number, None)
            if pending_call is None:
                return
            if (earlier_pieces := self._pieces.pop(number, None)) is not None:
                self._arriving.remove(pending_call)
            self._on_call_ended()
            if kind == REPLY:
                pending_call.end(payload if earlier_pieces is None else _complete_body(earlier_pieces, payload))
            elif kind == frames.ERROR:
                pending_call.fail(RemoteError(payload.decode("utf-8", "replace")))
            else:
                pending_call.fail(lost_error("stream reset"))
        elif kind == frames.PIECE:
            self._on_piece(number, payload)
        elif kind != frames.READY:
            raise BadFrame(f"a frame of the unknown kind {kind}")
        elif not self.is_ready:
            self._on_ready()
        elif self._connection.pings and (sent_at := self._connection.pings.popleft()) is not None:
            self._on_pong(sent_at)

    def _on_piece(self, number: int, piece: bytes) -> None:
        pending_call = self._calls.get(number)
        if pending_call is None:
            return
        body = self._pieces.setdefault(number, bytearray())
        confirmed_steps = len(body) // WINDOW_STEP
        body += piece
        limit = self._pool.reply_bytes_max
        if len(body) > limit:
            self.abandon(pending_call)
            pending_call.fail(PeerMisbehaved(f"{self.peer.address} sent a response of more than {limit} bytes"))
            return
        new_steps = len(body) // WINDOW_STEP - confirmed_steps
        self._arriving.add(pending_call, len(piece), partial(self._confirm, number, new_steps) if new_steps else None)

    def _confirm(self, number: int, steps: int) -> None:
        for _ in range(steps):
            self._connection.send(frames.MORE, number)

    def _on_closed(self, why: str) -> None:
        calls, self._calls = self._calls, {}
        self._pieces.clear()
        self._arriving.clear()
        self.active = 0
        super()._on_closed(why)
        TimeSlicer(self._pool.clock).run(_fail_in_steps(calls.values(), why or "session closed"))


def _complete_body(body: bytearray, last_piece: bytes) -> bytes:
    body += last_piece
    return bytes(body) if len(body) <= _COPIED_BYTES_MAX else memoryview(body)  # type: ignore[return-value]


def _fail_in_steps(calls: Iterable[PendingCall], why: str) -> Steps[None]:
    """A follower has the blocking queries of thousands of agents on one connection."""
    for pending_call in calls:
        pending_call.fail(lost_error(why))
        yield


class _ClientConnection(FrameConnection):
    """
    The client's side of a connection. It sends pings, and accepts any data as their response.

    @ivar has_called: a call was sent since the last keepalive. If data has arrived too, no ping is needed.
    @ivar pings: for each ping without a response, the argument of L{ping}.
    """

    def __init__(
        self, clock: IReactorTime, on_frame: Callable[[int, int, bytes], None], on_closed: Callable[[str], None]
    ) -> None:
        super().__init__(clock)
        self.on_frame = on_frame  # type: ignore[method-assign, assignment]
        self.has_called = False
        self.pings: deque[float | None] = deque()
        self._closed = on_closed
        self._keepalive = Alarm(clock, self._on_keepalive)
        #: When the last ping was sent, until its timeout.
        self._pinged_at: float | None = None

    def connectionMade(self) -> None:
        super().connectionMade()
        self._keepalive.start(KEEPALIVE_INTERVAL)

    def ping(self, now: float | None = None) -> None:
        """Send a ping. @param now: the time, if the ping measures the round trip."""
        self.pings.append(now)
        self.send(frames.PING, 0)

    def on_closed(self, why: str) -> None:
        closed = self._closed
        self.discard()
        closed(why)

    def discard(self) -> None:
        """End the reference cycles: frozen ones are never freed."""
        self._keepalive.close()
        del self.on_frame, self._closed

    def _on_keepalive(self) -> None:
        has_called, self.has_called = self.has_called, False
        if self._pinged_at is None and has_called and self.received_at > self._seconds() - KEEPALIVE_INTERVAL:
            self._keepalive.set(self.received_at + KEEPALIVE_INTERVAL)
        elif self._pinged_at is None:
            self._pinged_at = self._seconds()
            self._keepalive.start(KEEPALIVE_TIMEOUT)
            self.ping()
        elif self.received_at < self._pinged_at:
            self.close("no response to a keepalive ping")
        else:
            self._keepalive.set(self._pinged_at + KEEPALIVE_INTERVAL)
            self._pinged_at = None
