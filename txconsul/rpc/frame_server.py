"""
Serves the calls of other txconsul agents, which come in L{frames<txconsul.rpc.frames>}.

They share the queue, the limits and the metrics of a L{CallServer} with the calls in Consul's protocol.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import partial

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IAddress
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.basics.steps import RESPONSE_SLICE_SECONDS
from txconsul.errors import TakesTooLong, drop_frames
from txconsul.net.remote_address import format_address, host_of
from txconsul.rpc import frames
from txconsul.rpc.call import METHOD_BYTES_MAX, Body
from txconsul.rpc.call_server import CallServer
from txconsul.rpc.frames import BODY_BYTES_MAX, CALL, REPLY, WINDOW_STEP, BadFrame, FrameConnection
from txconsul.rpc.server_port_protocols import FirstByte, ServerPort
from txconsul.rpc.yamux.session import KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT, SESSION_STREAMS_MAX
from txconsul.system.scheduling.alarm import Alarm
from txconsul.system.scheduling.time_slices import TimeSlicer

#: Seconds without any data after which a connection is closed: the client has missed two pings.
SILENT_SECONDS_MAX = 2 * KEEPALIVE_INTERVAL + KEEPALIVE_TIMEOUT
#: Above this size of unsent frames, no more calls of the connection are read.
UNSENT_BYTES_MAX = 4 << 20
#: The memory of a queued call beside its body.
_QUEUED_BYTES = 256
#: The calls of a connection are counted for the server's limit when their number has changed by this much.
_UNCOUNTED_CALLS = 16

_log = Logger()


def serve_frames(server: CallServer, port: ServerPort) -> None:
    """Accept connections with frames on a port."""
    port.protocols[FirstByte.FRAMES] = partial(_ServerConnection, server)


class _LongReply:
    """
    A reply that is being sent in pieces.

    @ivar window: bytes that may be sent until the client asks for more.
    @ivar unread: bytes that count as unread until its end.
    @ivar is_queued: its next pieces wait in the server's queue.
    """

    __slots__ = ("is_queued", "method", "number", "pieces", "unread", "window")

    def __init__(self, number: int, method: str, body: Body) -> None:
        self.number = number
        self.method = method
        self.pieces = _split((body,) if isinstance(body, bytes) else body)
        self.unread = len(body) if isinstance(body, bytes) else 0
        self.window = 2 * WINDOW_STEP
        self.is_queued = False


def _split(pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Split pieces that do not fit into a frame. Empty ones stay, because it took time to make them."""
    for piece in pieces:
        for start in range(0, len(piece) or 1, BODY_BYTES_MAX):
            yield piece[start : start + BODY_BYTES_MAX]


class _ServerConnection(FrameConnection):
    """The server's side of a connection."""

    def __init__(self, server: CallServer, peer: IAddress) -> None:
        super().__init__(server.clock)
        self._server = server
        self._peer = peer
        self._host = host_of(peer)
        self._source = format_address(peer)
        #: The calls that have not ended. One that has not run yet has None.
        self._calls: dict[int, Deferred[Body] | _LongReply | None] = {}
        #: Long replies that wait until the connection is not congested.
        self._stalled: dict[int, _LongReply] = {}
        self._queued_bytes = 0
        self._is_queue_full = False
        # What this connection has taken from the server's quotas.
        self._counted_calls = self._counted_queued = self._counted_unsent = 0

    # ---- the connection ----

    def connectionMade(self) -> None:
        super().connectionMade()
        self.received_at = self._seconds()
        self._server.active.add(self)
        self._silence = Alarm(self._clock, self._check_silence)
        self._silence.start(SILENT_SECONDS_MAX)
        self.send(frames.READY, 0)

    def _on_control(self, kind: int, number: int) -> None:
        if kind == frames.CANCEL:
            self._cancel(number)
        elif kind == frames.MORE:
            reply = self._calls.get(number)
            if type(reply) is _LongReply:
                reply.window += WINDOW_STEP
                self._queue_pieces(reply)
        elif kind == frames.PING:
            self.send(frames.READY, 0)
        else:
            raise BadFrame(f"a frame of the unknown kind {kind}")

    def is_overloaded(self) -> bool:
        return self._is_queue_full or self.unsent_bytes > UNSENT_BYTES_MAX

    def on_sent(self) -> None:
        self._release_sent()
        if not self.is_congested:
            stalled, self._stalled = self._stalled, {}
            for reply in stalled.values():
                self._queue_pieces(reply, later=True)

    def on_closed(self, why: str) -> None:
        server = self._server
        server.active.discard(self)
        self._silence.close()
        self._release_sent()
        if self._counted_calls:
            server.streams.give(self._host, self._counted_calls)
        if why != "connection lost":
            server.log_protocol_error(self._peer, "session", why)
        # A follower has the blocking queries of thousands of agents on one connection.
        TimeSlicer(self._clock).run(map(self._cancel, [*self._calls]))

    def _check_silence(self) -> None:
        left = self.received_at + SILENT_SECONDS_MAX - self._seconds()
        if left <= 0:
            self.close("the other side sends no keepalive pings")
        else:
            self._silence.start(left)

    # ---- calls ----

    def on_frame(self, kind: int, number: int, payload: bytes) -> None:
        if kind != CALL:
            self._on_control(kind, number)
            return
        calls = self._calls
        name, _, body = payload.partition(b" ")
        if number in calls:
            raise BadFrame("two calls with one number")
        if len(name) > METHOD_BYTES_MAX:
            raise BadFrame(f"a method name of more than {METHOD_BYTES_MAX} bytes")
        if abs(len(calls) - self._counted_calls) >= _UNCOUNTED_CALLS and not self._count_calls():
            self._reset(number, "streams", "too many calls")
            return
        method = name.decode("utf-8", "replace")
        calls[number] = None
        self._queued_bytes += len(body) + _QUEUED_BYTES
        self._server.queue.run(method, self._run, (number, method, body))
        if self._queued_bytes:
            self._count_queued()

    def _run(self, call: tuple[int, str, bytes]) -> None:
        number, method, body = call
        self._queued_bytes -= len(body) + _QUEUED_BYTES
        if self._counted_queued:
            self._count_queued()
        if self._calls.get(number, call) is not None or self.is_closed:  # it was cancelled in the queue
            return
        server = self._server
        try:
            response = server.serve(method, body, self._source)
        except Exception:
            self._fail(Failure(), number, method)
            return
        if type(response) is Deferred:
            self._calls[number] = response
            server.add_pending()
            response.addBoth(self._on_result, number, method, response)
        else:
            self._reply(response, number, method)  # type: ignore[arg-type]  # no subclass of Deferred

    def _on_result(self, result: Body | Failure, number: int, method: str, response: Deferred[Body]) -> None:
        self._server.remove_pending()
        if self._calls.get(number) is not response:  # it was cancelled
            if isinstance(result, Failure):
                drop_frames(result)
            return
        if isinstance(result, Failure):
            self._fail(result, number, method)
        else:
            self._reply(result, number, method)

    def _fail(self, failure: Failure, number: int, method: str) -> None:
        text = self._server.report_failure(failure, method, self._peer)
        self._send_last(frames.ERROR, number, text.encode("utf-8", "replace")[:BODY_BYTES_MAX])

    def _reply(self, body: Body, number: int, method: str) -> None:
        server = self._server
        server.requests.add()
        if isinstance(body, bytes) and len(body) <= BODY_BYTES_MAX:
            self._send_last(REPLY, number, body)
            return
        reply = self._calls[number] = _LongReply(number, method, body)
        server.add_pending()
        if reply.unread and not server.unread.take(self._host, reply.unread):
            self._reset(number, "unread", "too much data in responses that are not read")
        else:
            self._queue_pieces(reply)

    def _send_last(self, kind: int, number: int, payload: bytes) -> None:
        """Send a call's last frame. While the connection is congested, its payload counts as unread data."""
        self._calls.pop(number, None)
        if self.is_congested and payload and not self.is_closed:
            if not self._server.unread.take(self._host, len(payload)):
                self._server.unread.give(self._host, len(payload))
                self._reset(number, "unread", "too much data in responses that are not read")
                return
            self._counted_unsent += len(payload)
        self.send(kind, number, payload)

    def _reset(self, number: int, subject: str, problem: str) -> None:
        self._server.log_protocol_error(self._peer, subject, problem)
        self._cancel(number)
        self.send(frames.RESET, number)

    def _cancel(self, number: int) -> None:
        """Forget a call, if it has not ended, and stop its work."""
        state = self._calls.pop(number, None)
        if isinstance(state, _LongReply):
            self._stalled.pop(number, None)
            self._server.remove_pending()
            if state.unread:
                self._server.unread.give(self._host, state.unread)
        elif state is not None:
            state.cancel()

    # ---- long replies ----

    def _queue_pieces(self, reply: _LongReply, later: bool = False) -> None:
        if not reply.is_queued:
            reply.is_queued = True
            queue = self._server.queue
            (queue.run_later if later else queue.run)(reply.method, self._send_pieces, reply)

    def _send_pieces(self, reply: _LongReply) -> None:
        """Send more of a reply, as far as flow control and the time limit of a turn allow."""
        reply.is_queued = False
        number = reply.number
        deadline = self._seconds() + RESPONSE_SLICE_SECONDS
        while self._calls.get(number) is reply and reply.window > 0:
            if self.is_congested:
                self._stalled[number] = reply
                return
            if self._seconds() > deadline:
                self._queue_pieces(reply, later=True)
                return
            try:
                piece = next(reply.pieces, None)
            except Exception as error:
                if not isinstance(error, TakesTooLong):
                    _log.failure("a response could not be completed")
                self._reset(number, "slow", f"a response was aborted: {error}")
                return
            if piece is None:
                self._cancel(number)
                self.send(REPLY, number)
            elif piece:
                reply.window -= len(piece)
                self.send(frames.PIECE, number, piece)

    # ---- the server's limits ----

    def _count_calls(self) -> bool:
        """Update the count of calls, and return whether another one is within the limits."""
        quota, growth = self._server.streams, len(self._calls) - self._counted_calls
        if growth < 0:
            quota.give(self._host, -growth)
        elif not quota.take(self._host, growth) or len(self._calls) >= SESSION_STREAMS_MAX:
            quota.give(self._host, growth)
            return False
        self._counted_calls += growth
        return True

    def _count_queued(self) -> None:
        """Update the size of queued calls. Above the limit, nothing more is read until they have run."""
        quota, growth = self._server.held, self._queued_bytes - self._counted_queued
        self._counted_queued += growth
        if growth < 0:
            quota.give(self._host, -growth)
            self._is_queue_full &= self._queued_bytes > 0
        elif growth and not quota.take(self._host, growth):
            self._is_queue_full = True
        self.update_reading()

    def _release_sent(self) -> None:
        sent = self._counted_unsent - self.unsent_bytes
        if sent > 0:
            self._counted_unsent -= sent
            self._server.unread.give(self._host, sent)
