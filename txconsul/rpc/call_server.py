"""
The server for RPC calls: reads them from streams, has them handled, and sends the responses.

The calls of a stream are handled one after the other, as Go's servers do. A client that wants concurrent calls opens
several streams. While a client does not read its responses, no more calls of that stream are handled.

Source: docs/internals/wire/rpc.md, section 3 and 4; Go's net/rpc for the handling of invalid requests.
"""

from __future__ import annotations

import typing
import weakref
from collections.abc import Callable, Iterator

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IAddress, IHalfCloseableProtocol, IPushProducer, IReactorTime
from twisted.internet.protocol import Protocol as BaseProtocol
from twisted.internet.protocol import connectionDone
from twisted.internet.task import deferLater
from twisted.logger import Logger
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.basics.steps import RESPONSE_SLICE_SECONDS
from txconsul.errors import (
    Cancelled,
    NoLeader,
    RequestRefused,
    TakesTooLong,
    TxconsulError,
    UnknownMethod,
    drop_frames,
    is_outage,
)
from txconsul.metrics.entrances import cause_of
from txconsul.metrics.metrics import Metrics
from txconsul.net.fair_quota import FairQuota
from txconsul.net.remote_address import format_address, host_of
from txconsul.records.codec.gomsgpack import BadMessage
from txconsul.records.operator.entrances import FAULT, RPC
from txconsul.rpc import call
from txconsul.rpc.call import Body
from txconsul.rpc.server_port_protocols import FirstByte, ServerPort
from txconsul.rpc.yamux.connection import Multiplex
from txconsul.rpc.yamux.stream import INITIAL_WINDOW, YamuxStream
from txconsul.system.reactor_types import IStreamTransport
from txconsul.system.scheduling.time_slices import FairQueue
from txconsul.system.throttled_log import ThrottledLog

#: Maximum size of all unsent responses together, in bytes. A thousand clients that wait for one large list get their
#: responses in the same turn, and this must work.
UNREAD_BYTES_MAX = 512 << 20
#: Maximum number of streams of all connections. An idle one needs some 600 bytes. Ten thousand client agents keep 32
#: each.
STREAMS_MAX = 1 << 19
#: Seconds for which a stopping server refuses calls before it closes its connections. A client whose call is lost with
#: its connection cannot know whether it was carried out, and so does not repeat a write.
REFUSING_SECONDS = 0.1
#: Seconds between two checks whether calls are pending, while the server stops.
_POLL_SECONDS = 0.01

_log = Logger()

#: Handles a call: takes the method, the request's body and the client's address (C{host:port}), and returns the
#: response's body. It raises, or fails with, classes of L{txconsul.errors}. The client gets their text.
Serve = Callable[[str, bytes, str], "Body | Deferred[Body]"]


def _refuse(method: str, body: bytes, source: str) -> Body:
    raise NoLeader()  # clients repeat a call after this error, also those of Consul


class IllFormed(UnknownMethod):
    """A method's name without a service name."""

    def __init__(self, method: str) -> None:
        RequestRefused.__init__(self, f"rpc: service/method request ill-formed: {method}")


class CallServer:
    """
    Serves calls on connections of the server port.

    @ivar requests: counts handled calls; C{errors} counts those that ended their stream.
    @ivar active: the connections.
    @ivar held: the size of requests that are incomplete, or queued behind another one: per stream at most two of the
        largest.
    @ivar unread: the size of responses that clients have not read yet.
    @ivar queue: runs calls, and makes the pieces of long responses. Methods take turns in it.
    @ivar streams: the number of streams on multiplexed connections.
    """

    def __init__(
        self,
        clock: IReactorTime,
        serve: Serve,
        warnings: ThrottledLog,
        *,
        metrics: Metrics | None = None,
        request_bytes_max: int = call.REQUEST_BYTES_MAX,
    ) -> None:
        """@param request_bytes_max: the maximum size of a request."""
        metrics = metrics or Metrics()
        self.clock = clock
        self.serve = serve
        self.warnings = warnings
        self.request_bytes_max = request_bytes_max
        self.held = FairQuota(2 * max(request_bytes_max, call.REQUEST_BYTES_MAX))
        self.unread = FairQuota(UNREAD_BYTES_MAX)
        self.streams = FairQuota(STREAMS_MAX)
        self.queue = FairQueue(clock)
        self.requests = metrics.counter("rpc.request")
        self.errors = metrics.counter("rpc.request_error")
        self._failed = metrics.counter("requests.failed")
        self._entrance = metrics.entrances[RPC]
        self.active: set[object] = set()
        self._pending = 0
        self._refused: set[str] = set()

    def refuse(self, source: str) -> None:
        """Refuse the new calls of the connection from C{host:port}, so that its client sends them to another server."""
        if not self._refused:  # until then, calls need no check
            serve, refused = self.serve, self._refused
            self.serve = lambda method, body, source: (_refuse if source in refused else serve)(method, body, source)
        self._refused.add(source)

    def add_pending(self) -> None:
        """Count a response that is not ready or not completely sent. L{finish} waits for these."""
        self._pending += 1

    def remove_pending(self) -> None:
        """A response that L{add_pending} has counted is complete."""
        self._pending -= 1

    async def finish(self, seconds: float) -> None:
        """
        Prepare to stop: refuse new calls, so that clients send them to another server, and wait up to C{seconds} until
        all responses are complete and sent.
        """
        self.serve = _refuse
        deadline = self.clock.seconds() + seconds
        if self.active:  # calls may be on their way
            await deferLater(self.clock, REFUSING_SECONDS)
        while (self._pending or self.unread.taken or self.queue.has_waiting) and self.clock.seconds() < deadline:
            await deferLater(self.clock, _POLL_SECONDS)

    def register(self, port: ServerPort) -> None:
        """Serve calls on a port, for multiplexed and single connections."""
        port.protocols[FirstByte.MULTIPLEX] = self.multiplexed_protocol
        port.protocols[FirstByte.RPC] = self.single

    def multiplexed_protocol(self, address: IAddress) -> BaseProtocol:
        """Return the protocol for a connection with many streams."""
        return _Connection(self, address).multiplex

    def single(self, address: IAddress) -> BaseProtocol:
        """Return the protocol for a connection with one stream."""
        return _Single(self, address)

    def report_failure(self, failure: Failure, method: str, peer: IAddress) -> str:
        """Count a failed call, log it if it is not an ordinary error, and return the text for its client."""
        error = Cancelled() if failure.check(CancelledError) else failure.value
        self.requests.add()
        if is_outage(error):
            self._failed.add()
        if cause_of(error) == FAULT:  # the caller repeats what a limit refuses, and counts it if it gives up
            self._entrance.failed(FAULT, error, requests=lambda: self.requests.total + self.requests.count)
        if not isinstance(error, TxconsulError):
            self.warnings.failure("call of {method} failed", failure, method=method)
            return TxconsulError.text
        drop_frames(failure)
        if isinstance(error, UnknownMethod | BadMessage):
            self.errors.add()
            self.log_protocol_error(peer, "call", str(error))
        return str(error) or TxconsulError.text

    def log_protocol_error(self, peer: IAddress, subject: str, text: str) -> None:
        """Log a protocol error of a client, with a rate limit."""
        self.warnings.warn((host_of(peer), subject), "RPC with {peer}: {why}", peer=format_address(peer), why=text)


class _Origin:
    """
    The client of a connection.

    @ivar host: without the port; memory limits apply to this address.
    @ivar source: C{host:port}.
    """

    __slots__ = ("host", "peer", "source")

    def __init__(self, peer: IAddress) -> None:
        self.peer = peer
        self.host = host_of(peer)
        self.source = format_address(peer)


class _Channel(typing.Protocol):
    """The channel for the responses of a L{_StreamHandler}."""

    @property
    def is_congested(self) -> bool:
        """Whether earlier data is still unsent."""

    def write(self, data: bytes) -> None:
        """Send data."""

    def consumed(self, size: int) -> None:
        """This many received bytes were handled, for flow control."""

    def end(self) -> None:
        """End the stream after the data that was written."""

    def abandon(self, why: str) -> None:
        """Abort the stream."""


class _StreamHandler:
    """Handles the calls of one stream, one after the other."""

    __slots__ = (
        "_channel",
        "_held",
        "_is_call_queued",
        "_is_pump_queued",
        "_looping",
        "_method",
        "_origin",
        "_over",
        "_pending_response",
        "_pieces",
        "_reader",
        "_remote_ended",
        "_server",
        "_unconsumed",
        "_unread_bytes",
    )

    def __init__(self, server: CallServer, channel: _Channel, origin: _Origin) -> None:
        self._server = server
        self._channel = channel
        self._origin = origin
        self._reader = call.RPCRequestReader(server.request_bytes_max)
        #: The pending call, if it has no immediate response.
        self._pending_response: Deferred[Body] | None = None
        #: The rest of a long response that is being sent.
        self._pieces: Iterator[bytes] | None = None
        #: The method of that response.
        self._method = ""
        self._is_call_queued = False
        self._is_pump_queued = False
        self._held = 0
        self._unread_bytes = 0
        self._unconsumed = 0
        self._looping = False
        self._remote_ended = False
        self._over = False

    # ---- the stream ----

    def received(self, data: bytes) -> None:
        """Data was received."""
        if self._over:
            return
        self._unconsumed += len(data)
        try:
            self._reader.feed(data)
        except BadMessage as error:
            self._refuse(error)
            return
        if self._is_pump_queued:  # the client may have the whole response, and its next call must not wait for that
            self._pump()
        self._serve()

    def ended(self) -> None:
        """The client sends no more calls. Those that were received still get a response."""
        self._remote_ended = True
        self._serve()

    def flushed(self) -> None:
        """The unsent data has been sent."""
        if self._pieces is None:
            self._serve()
        else:
            self._queue_pump()

    def broken(self, why: str) -> None:
        """The stream was lost: cancel the pending call."""
        self._finish()
        response, self._pending_response = self._pending_response, None
        if response is not None:
            response.cancel()

    # ---- handling calls ----

    def _serve(self) -> None:
        """Handle complete requests, as long as each has an immediate response."""
        if self._looping or self._over or self._pieces is not None:
            return
        channel = self._channel
        if self._unread_bytes and not channel.is_congested:
            self._release_quota()
        self._looping = True
        try:
            while self._pending_response is None and self._pieces is None and not (self._over or channel.is_congested):
                if self._is_call_queued:
                    return
                request = self._reader.next()
                if request is None:
                    self._wait_for_more()
                    return
                self._is_call_queued = True
                self._server.queue.run(request.method, self._run_queued_call, request)
        except BadMessage as error:
            self._refuse(error)
        finally:
            self._looping = False
            if self._reader.held != self._held and not self._over:
                self._count_buffered()

    def _count_buffered(self) -> None:
        """Count the data of requests that cannot be handled yet, also behind a pending call."""
        buffered_bytes = self._reader.held
        growth, self._held = buffered_bytes - self._held, buffered_bytes
        if growth < 0:
            self._server.held.give(self._origin.host, -growth)
        elif not self._server.held.take(self._origin.host, growth):
            self._refuse_over_limit("held", "too much data in requests that cannot be handled yet")

    def _write(self, data: bytes) -> None:
        """Send a response. Unsent data is counted until the client has read it."""
        channel = self._channel
        channel.write(data)
        if channel.is_congested and not self._over:
            self._unread_bytes += len(data)
            if not self._server.unread.take(self._origin.host, len(data)):
                self._refuse_over_limit("unread", "too much data in responses that are not read")

    def _release_quota(self) -> None:
        unread, self._unread_bytes = self._unread_bytes, 0
        self._server.unread.give(self._origin.host, unread)

    def _refuse_over_limit(self, subject: str, text: str) -> None:
        self._server.log_protocol_error(self._origin.peer, subject, text)
        self.broken(text)
        self._channel.abandon(text)

    def _wait_for_more(self) -> None:
        if self._remote_ended:
            if self._reader.within:
                self._server.log_protocol_error(self._origin.peer, "cut", "a stream ended in the middle of a request")
            self._finish()
            self._channel.end()
            return
        size, self._unconsumed = self._unconsumed, 0
        if size:
            self._channel.consumed(size)

    def _run_queued_call(self, request: call.RPCRequest) -> None:
        self._is_call_queued = False
        if not self._over:
            self._call(request)
            if not self._looping:
                self._serve()

    def _call(self, request: call.RPCRequest) -> None:
        server = self._server
        try:
            if "." not in request.method:
                raise IllFormed(request.method)
            response = server.serve(request.method, request.body, self._origin.source)
        except Exception:
            self._on_failure(Failure(), request)
            return
        if not isinstance(response, Deferred):
            self._reply(request, response)
            return
        self._pending_response = response
        server.add_pending()
        response.addBoth(self._on_result, request)

    def _on_result(self, result: Body | Failure, request: call.RPCRequest) -> None:
        self._server.remove_pending()
        self._pending_response = None
        if isinstance(result, Failure):
            self._on_failure(result, request)
        elif not self._over:
            self._reply(request, result)
            self._serve()

    def _reply(self, request: call.RPCRequest, body: Body) -> None:
        self._server.requests.add()
        if isinstance(body, bytes):
            self._write(call.reply(request.sequence, request.method, body))
            return
        self._pieces, self._method = body, request.method
        self._server.add_pending()
        self._write(call.reply(request.sequence, request.method, b""))
        self._queue_pump()

    def _queue_pump(self, later: bool = False) -> None:
        if not self._is_pump_queued:
            self._is_pump_queued = True
            queue = self._server.queue
            (queue.run_later if later else queue.run)(self._method, self._run_queued_pump, None)

    def _run_queued_pump(self, _: None) -> None:
        self._is_pump_queued = False
        self._pump()

    def _pump(self) -> None:
        """Send more of a long response, as far as flow control and the time limit of a turn allow."""
        pieces, clock = self._pieces, self._server.clock
        deadline = clock.seconds() + RESPONSE_SLICE_SECONDS
        while pieces is not None and not self._over and not self._channel.is_congested:
            if clock.seconds() > deadline:
                self._queue_pump(later=True)
                return
            try:
                piece = next(pieces, None)
            except Exception as error:  # a part was sent already, so the stream can only be aborted
                if not isinstance(error, TakesTooLong):
                    _log.failure("a response could not be completed")
                self._refuse_over_limit("slow", f"a response was aborted: {error}")
                return
            if piece is None:
                pieces = None
                self._drop_pieces()
                self._serve()
            else:
                self._channel.write(piece)

    def _on_failure(self, failure: Failure, request: call.RPCRequest) -> None:
        if self._over:
            drop_frames(failure)
            return
        text = self._server.report_failure(failure, request.method, self._origin.peer)
        self._write(call.reply(request.sequence, request.method, call.EMPTY, text))
        if isinstance(failure.value, UnknownMethod | BadMessage):
            # Go's servers do the same, and it stops clients that send invalid requests.
            self._finish()
            self._channel.end()
            return
        self._serve()

    def _refuse(self, error: BadMessage) -> None:
        text = f"rpc: server cannot decode request: {error}"
        self._server.errors.add()
        self._server.log_protocol_error(self._origin.peer, "request", text)
        self.broken(text)
        self._channel.abandon(text)

    def _drop_pieces(self) -> None:
        if self._pieces is not None:
            self._pieces = None
            self._server.remove_pending()

    def _finish(self) -> None:
        self._over = True
        self._drop_pieces()
        if self._held:
            self._server.held.give(self._origin.host, self._held)
            self._held = 0
        if self._unread_bytes:
            self._release_quota()


class _Connection:
    """A connection with many streams."""

    def __init__(self, server: CallServer, peer: IAddress) -> None:
        self._server = server
        self._peer = peer
        self._origin = _Origin(peer)
        self._streams = 0
        self.multiplex = Multiplex(server.clock, False, accept=self._accept, closed=self._on_closed)
        server.active.add(self)

    def _accept(self, stream: YamuxStream) -> _StreamHandler | None:
        if not self._count(len(self.multiplex.session.streams)):
            self._server.log_protocol_error(self._peer, "streams", "too many streams")
            return None
        return _StreamHandler(self._server, _StreamChannel(self.multiplex, stream), self._origin)

    def _count(self, streams: int) -> bool:
        """Update the count of streams. Streams end without notice, so they are counted when a new one starts."""
        growth, self._streams = streams - self._streams, streams
        if growth < 0:
            self._server.streams.give(self._origin.host, -growth)
        return not streams or self._server.streams.take(self._origin.host, max(growth, 0))

    def _on_closed(self, why: str) -> None:
        self._server.active.discard(self)
        self._count(0)
        if why and why != "connection lost":
            self._server.log_protocol_error(self._peer, "session", why)


class _StreamChannel:
    """One stream of a multiplexed connection."""

    __slots__ = ("_multiplex", "_stream")

    def __init__(self, multiplex: Multiplex, stream: YamuxStream) -> None:
        self._multiplex = multiplex
        self._stream = stream

    @property
    def is_congested(self) -> bool:
        return self._multiplex.is_congested or bool(self._stream.unsent)

    def write(self, data: bytes) -> None:
        self._multiplex.write(self._stream, data)

    def consumed(self, size: int) -> None:
        self._multiplex.consumed(self._stream, size)

    def end(self) -> None:
        self._multiplex.end(self._stream)

    def abandon(self, why: str) -> None:
        self._multiplex.reset(self._stream)


@implementer(IHalfCloseableProtocol, IPushProducer)
class _Single(BaseProtocol):
    """A connection with one stream."""

    transport: IStreamTransport

    def __init__(self, server: CallServer, peer: IAddress) -> None:
        self.is_congested = False
        self._server = server
        self._handler = _StreamHandler(server, weakref.proxy(self), _Origin(peer))  # without a reference cycle
        self._unconsumed = 0
        self._reading = True

    def connectionMade(self) -> None:
        self._server.active.add(self)
        self.transport.registerProducer(self, True)

    def dataReceived(self, data: bytes) -> None:
        self._unconsumed += len(data)
        self._handler.received(data)
        if self._unconsumed > INITIAL_WINDOW and self._reading:
            self._reading = False
            self.transport.pauseProducing()

    def readConnectionLost(self) -> None:
        self._handler.ended()

    def writeConnectionLost(self) -> None:
        """See L{IHalfCloseableProtocol}."""

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self._server.active.discard(self)
        self._handler.broken("connection lost")

    def pauseProducing(self) -> None:
        self.is_congested = True

    def resumeProducing(self) -> None:
        self.is_congested = False
        self._handler.flushed()

    def stopProducing(self) -> None:
        """See L{IPushProducer}."""

    # ---- L{_Channel} ----

    def write(self, data: bytes) -> None:
        self.transport.write(data)

    def consumed(self, size: int) -> None:
        self._unconsumed -= size
        if not self._reading and self._unconsumed <= INITIAL_WINDOW:
            self._reading = True
            self.transport.resumeProducing()

    def end(self) -> None:
        self.transport.unregisterProducer()
        self.transport.loseConnection()

    def abandon(self, why: str) -> None:
        self.transport.abortConnection()
