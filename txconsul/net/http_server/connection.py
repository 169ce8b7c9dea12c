"""
One HTTP connection. A client may send requests without waiting for the responses (pipelining), and the responses are
sent in the order of the requests. The I{application} is the function that returns the response to a request. A
request's I{head} is its request line with its header lines.

Rule 1: a request whose response is ready at once needs no queue, no Deferred and no delayed call.
Rule 2: all memory is limited. At most L{PIPELINED_MAX} requests wait for their responses. If the client does not read
its responses, the transport pauses the connection, which then reads no more requests. The parser limits the bodies.
Rule 3: when the client disconnects, its waiting requests are cancelled, if the application allows that.
Rule 4: a connection does only a limited share of work in one I{turn} of the reactor (one iteration of the event loop),
and then lets other connections run.

A client receives an error response even while it is still sending. For that, the connection I{lingers}: it reads and
drops input for a short time before it closes. Closing with unread input would reset the connection, and the client
could lose the response.
"""

from __future__ import annotations

import typing
from collections.abc import Callable
from typing import TYPE_CHECKING

from msgspec import Struct
from twisted.internet.defer import Deferred
from twisted.internet.error import ConnectionDone
from twisted.internet.interfaces import (
    IHalfCloseableProtocol,
    IHandshakeListener,
    INegotiated,
    IProtocol,
    IPushProducer,
    ITransport,
)
from twisted.logger import Logger
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.net.http_server.deadlines import Deadlines
from txconsul.net.http_server.parser import RequestReader
from txconsul.net.http_server.request import HTTP_1_0, HTTP_1_1, BodyRefused, Request, RequestUnreadable
from txconsul.net.http_server.response import HTTPResponse
from txconsul.net.http_server.streaming import WHOLE_BODY_BYTES_MAX, WHOLE_STREAM_BODY_BYTES_MAX, Streaming, close
from txconsul.net.stream import limit_kernel_buffer, reset_if_cut
from txconsul.system.reactor_types import IStreamTransport

if TYPE_CHECKING:
    from txconsul.net.http_server.server import HTTPFactory

#: Requests of one connection that wait for responses. Clients that pipeline keep only a few in flight.
PIPELINED_MAX = 32
#: The bodies of these requests, which stay in memory.
PIPELINED_BYTES_MAX = 1 << 20
#: Bytes read ahead while the connection accepts no more requests. Only by reading does it notice that the client has
#: disconnected.
AHEAD_BYTES_MAX = 1 << 16
#: Requests of one connection that are handled before other connections have their turn.
TURN_REQUESTS_MAX = 32
#: For that limit, a response counts as one more request for each such number of bytes.
REQUEST_BYTES = 1 << 13
#: The same for a request's target and body, which take much longer to parse than a response to send.
PARSED_BYTES = 1 << 7
#: Bytes that are read and dropped after the last response. A client that sends its whole body first then sees the
#: response, and no connection reset. A few times Consul's largest limit.
LINGER_BYTES_MAX = 1 << 23

_CONTINUE = b"HTTP/1.1 100 Continue\r\n\r\n"
_STATUSES_WITHOUT_BODY = (204, 304)
_REQUEST_TIMEOUT = 408
#: Only these methods may run concurrently with later requests (RFC 9112, 9.3.2): a read must see the writes that were
#: sent before it on the same connection.
_SAFE_METHODS = frozenset({b"GET", b"HEAD", b"OPTIONS"})

DONE = Failure(ConnectionDone())

_log = Logger("txconsul.http")


class SharedStream(typing.Protocol):
    """
    The transport of one HTTP/2 request. It shares its TCP connection, and so its memory and its speed, with the streams
    of other requests.
    """

    #: The response is sent, and only the rest of the request is missing.
    is_lingering: bool

    def respond(self, request: Request) -> HTTPResponse | Deferred[HTTPResponse]:
        """Call the application, and return its response when there is memory for it."""

    def is_being_read(self) -> bool:
        """
        Return whether the client still reads: since the last call, the response has either made progress, or has only
        waited for other streams of the connection.
        """


class _Slot(Struct, eq=False):
    """
    A request whose response cannot be sent yet, because it is not ready, or an earlier response is not.

    @ivar response: None until the response is ready.
    @ivar deferred: the application's Deferred of the response, until it fires.
    @ivar started: the time at which the application returned that Deferred.
    """

    request: Request
    response: HTTPResponse | None = None
    deferred: Deferred[HTTPResponse] | None = None
    started: float = 0.0


@implementer(IProtocol, IHalfCloseableProtocol, IHandshakeListener, IPushProducer)
class HTTPConnection:
    """
    The protocol of one connection, made by L{HTTPFactory}. With HTTP/2, each request has an instance of its own.

    A connection goes from open to C{_closing}, C{_ended} and C{_lost}. Each of these flags implies those before it.
    They and C{_half_closed} are never reset. C{paused}, C{_waits_for_turn}, C{_reading} and C{_serving} change in
    both directions.

    Methods with a parameter C{out} append the bytes of responses to that list, and their caller writes them all at
    once.

    @ivar factory: has the application, and what all connections share. That includes the timeouts: C{handshaking} for
        TLS, C{slow_heads} and C{slow_bodies} for a request that arrives slowly, C{unread} for a client that does not
        read, C{half_closed} for a response after the client has closed its side, and C{lingering}. Its C{gone_clients}
        decides what happens to the requests of a client that has closed. During an overload, it has them dropped at
        once, since the client has probably given up.
    @ivar host: the client's address without port, for the connection limit; C{""} if it has none.
    @ivar http2_stream: the transport if it is a stream of HTTP/2, and otherwise None.
    @ivar is_stream: whether the transport is a stream of HTTP/2. This stays true after the stream has ended.
    @ivar paused: whether the transport's buffer for sending is full.
    @ivar _reader: the parser, which also buffers the received bytes that are not parsed yet. It keeps a request's body
        in memory, or writes it to a I{sink} such as a temporary file.
    @ivar _queue: the requests whose responses are not sent yet, the oldest first.
    @ivar _body: the response body that is being sent in pieces, or None.
    @ivar _timeout: the factory's timeout that now runs for this connection, or None. Only one runs at a time.
    @ivar _sink_ready: the Deferred of a busy sink that this connection waits for, or None.
    @ivar _dropped_bytes: the number of bytes that were dropped while closing. If it is not 0, the client may still
        be sending.
    @ivar _waits_for_turn: whether the connection waits for a later turn to continue.
    @ivar _reading: whether the transport reads from the client. L{_set_reading} pauses and resumes that.
    @ivar _serving: whether L{_serve} is running.
    @ivar _closing: whether the connection accepts no more requests.
    @ivar _ended: whether it also writes nothing more.
    @ivar _lost: whether the transport has reported the end of the connection.
    @ivar _half_closed: whether the client has closed its sending side. It may still read, or it may be gone.
    """

    __slots__ = (
        "_body",
        "_closing",
        "_dropped_bytes",
        "_ended",
        "_half_closed",
        "_lost",
        "_queue",
        "_reader",
        "_reading",
        "_serving",
        "_sink_ready",
        "_timeout",
        "_waits_for_turn",
        "factory",
        "host",
        "http2_stream",
        "is_stream",
        "paused",
        "transport",
    )

    def __init__(self, factory: HTTPFactory, client: str, host: str) -> None:
        """
        Set up an open connection that has no transport yet.

        @param client: the client's address as C{"ip:port"}, or C{"unix"} for a unix socket.
        """
        self.factory = factory
        self.host = host
        self.is_stream = False
        self.http2_stream: SharedStream | None = None
        self.transport: IStreamTransport = None  # type: ignore[assignment]  # it is used only while connected
        self._reader = RequestReader(client, factory.rules)
        self._queue: list[_Slot] = []
        self._body: Streaming | None = None
        self._waits_for_turn = False
        self._timeout: Deadlines[HTTPConnection] | None = None
        self._sink_ready: Deferred[None] | None = None
        self._dropped_bytes = 0
        self._closing = False
        self._ended = False
        self._half_closed = False
        self._lost = False
        self.paused = False
        self._reading = True
        self._serving = False

    # ---- transport events ----

    def makeConnection(self, transport: ITransport) -> None:
        """Register with the factory, and as the transport's push producer. With TLS, start the handshake's timeout."""
        self.transport = transport  # type: ignore[assignment]
        self.factory.connected(self)
        self.transport.registerProducer(self, True)  # True means a push producer
        if not self.is_stream:
            # The connection sees a client's progress only when the kernel accepts more data. With a large send buffer
            # there, a slow reader would look like one that does not read at all, and would be aborted.
            limit_kernel_buffer(transport)
        # Of the transports used here, those with TLS provide INegotiated.
        self._reader.has_tls = self.is_stream  # HTTP/2 is offered only with TLS
        if INegotiated.providedBy(transport):
            self._reader.has_tls = True
            self._set_deadline(self.factory.handshaking)

    def connectionMade(self) -> None:
        """Do nothing, since L{makeConnection} has set up the connection. L{IProtocol} requires this method."""

    def handshakeCompleted(self) -> None:
        """
        Report the end of the TLS handshake to the factory, which replaces this protocol if the client chose HTTP/2.
        """
        self.factory.secured(self, self._reader.client)

    def dataReceived(self, data: bytes) -> None:
        """
        Parse and serve the received requests. Only buffer the bytes while reading is paused, the queue is full, or a
        body is being sent in pieces.

        A closing connection drops the bytes, and aborts if the client sends more than L{LINGER_BYTES_MAX} of them.
        """
        if self._closing:
            self._dropped_bytes += len(data)
            if self._dropped_bytes > LINGER_BYTES_MAX:
                self.transport.abortConnection()
        elif self._reading and not (self._queue and self._is_queue_full()) and self._body is None:
            self._serve(data)
        else:
            self._reader.hold(data)
            self._set_reading()

    def readConnectionLost(self) -> None:
        """
        Handle a half-close: the client has closed its sending side. It may still be reading, so its running requests
        get a limited time for their responses, unless C{factory.gone_clients} decides to drop them at once.
        """
        self._half_closed = True
        if self._ended:
            # No more input can arrive, so there is no need to linger.
            self.transport.loseConnection()
            return
        # Report the waiting requests to `gone_clients`, and abort if it wants all of them dropped.
        if self._queue and self._abort_if_abandoned(self._report_closed(self._recheck_abandoned)):
            return
        if self._queue or self._body is not None:
            self._set_deadline(self.factory.half_closed)
            # Let the factory abort this connection if it needs room for a new one. That is not allowed while requests
            # are still unparsed: one of them may release a lock, and must not be lost.
            if self._reader.empty:
                self.factory.closed_by_client(self)
        self._decide_next_step(turn_over=False)

    def _report_closed(self, ask_again: Callable[[], object] | None = None) -> bool:
        """
        Report to C{factory.gone_clients} that the client has closed, and how long it had waited for each unfinished
        request. That object counts such requests to detect an overload, and replies for each whether to drop it.

        @param ask_again: a function that repeats this question. C{gone_clients} calls it if it has kept a request, and
            then finds that the agent is overloaded.
        @return: whether all queued requests are to be dropped. That is false if one of them has its response already.
        """
        now, report = self.factory.clock.seconds(), self.factory.gone_clients.on_closed
        drops = [one.deferred is not None and report(one.request, now - one.started, ask_again) for one in self._queue]
        return all(drops)

    def _recheck_abandoned(self) -> None:
        """
        Ask C{factory.gone_clients} once more whether to drop the waiting requests of a client that has closed, and
        abort the connection if so. C{gone_clients} calls this when it detects an overload after the client's close.
        """
        report = self.factory.gone_clients.on_closed
        if self._queue:
            # These requests were reported before. A waiting time of 0 keeps them from being counted twice.
            are_abandoned = all(slot.deferred is not None and report(slot.request, 0.0) for slot in self._queue)
            self._abort_if_abandoned(are_abandoned)

    def _abort_if_abandoned(self, are_abandoned: bool) -> bool:
        """
        Abort the connection if the client has given up its queued requests, and return whether it was aborted.

        The connection stays open while it is sending a body. It also stays open while it has unparsed input, which may
        be a request that must not be lost, such as the release of a lock.

        @param are_abandoned: whether the client has closed, and C{factory.gone_clients} wants the whole queue dropped.
        """
        if not (are_abandoned and self._reader.empty and self._body is None):
            return False
        self._closing = self._ended = True
        self._drop_queue()
        self.transport.abortConnection()
        return True

    def writeConnectionLost(self) -> None:
        """Do nothing when this side's own half-close is complete. L{IHalfCloseableProtocol} requires this method."""

    def connectionLost(self, reason: Failure = DONE) -> None:
        """
        Release everything that the connection holds. Cancel the requests that still run, if C{factory.gone_clients}
        allows that. The others, such as the release of a lock, run to their end, and their responses are discarded.
        """
        if self._lost:
            return
        self._lost = self._closing = self._ended = True
        if self._timeout is not None:
            self._timeout.stop(self)
        body, self._body = self._body, None
        self.transport = self.http2_stream = None  # type: ignore[assignment]
        self._reader.abandon()
        if body is not None:
            body.close()
        # Report the unfinished requests to `gone_clients`, which counts them to detect an overload. After a half-close,
        # readConnectionLost has done that already, and they must not be counted twice.
        if self._queue and not self._half_closed:
            self._report_closed()
        self._drop_queue()
        self.factory.disconnected(self)

    def pauseProducing(self) -> None:
        """
        Stop reading requests and sending bodies, because the transport's buffer for sending is full. Start the timeout
        within which the client must read that buffer.
        """
        self.paused = True
        self._set_reading()
        self._set_deadline(self.factory.unread)

    def resumeProducing(self) -> None:
        """Continue to send and read, because the client has read the transport's buffer."""
        self.paused = False
        # pauseProducing has started the timeout `unread`. Stop it, and go back to `half_closed` if that applies.
        self._set_deadline(self.factory.half_closed if self._half_closed else None)
        self._advance()

    def stopProducing(self) -> None:
        """Do nothing: the transport calls this when it closes, and L{connectionLost} follows."""

    # ---- requests ----

    def _serve(self, data: bytes = b"") -> None:
        """
        Parse requests, pass them to the application, and send the responses that are ready. Stop when no complete
        request is left, the next one must wait, or the connection has used up its share of this turn.

        @param data: newly received bytes. Without any, continue with the bytes that the parser has buffered.
        """
        reader = self._reader
        factory = self.factory
        out: list[bytes] = []
        requests_left = TURN_REQUESTS_MAX
        # An HTTP/2 stream calls the application too, but holds the response back until there is memory for it.
        respond = factory.application if self.http2_stream is None else self.http2_stream.respond
        self._serving = True
        try:
            request = reader.receive(data) if data else reader.next()
            while request is not None:
                try:
                    response = respond(request)
                except Exception:  # any error: a failed request must not affect others
                    response = factory.failed(request, Failure())
                # The common case needs no queue: the response is ready, and no earlier one is outstanding.
                if response.__class__ is HTTPResponse and not self._queue and self._body is None:
                    self._add_response(request, response, out)
                else:
                    self._queue_response(request, response)
                    if self._queue and self._queue[0].response is not None:
                        self._add_ready_responses(out)
                if reader.empty or self._closing:
                    break
                # A large request or response counts as several requests.
                requests_left -= 1 + (len(request.target) + len(request.body)) // PARSED_BYTES
                requests_left -= len(out[-1]) // REQUEST_BYTES if out else 0
                if requests_left <= 0 or self.paused or self._body is not None or self._is_queue_full():
                    break
                request = reader.next()
        except RequestUnreadable as error:
            # Here and below, the factory makes the error response. It is the last response of the connection.
            self._refuse(None, factory.unreadable(reader.client, error), out)
        except BodyRefused as error:
            self._refuse(error.request, factory.refused(error.request, error.reason), out)
        self._serving = False
        if out:
            self.transport.write(out[0] if len(out) == 1 else b"".join(out))
        if not reader.empty or self._needs_decision():
            self._decide_next_step(turn_over=requests_left <= 0)

    def _needs_decision(self) -> bool:
        """
        Return whether L{_decide_next_step} has work to do even without unparsed input: a timeout runs, a body is being
        sent in pieces, either side is closing, or reading is paused. An idle connection can skip that call.
        """
        return (
            self._timeout is not None
            or self._body is not None
            or self._closing
            or self._half_closed
            or not self._reading
        )

    def _decide_next_step(self, turn_over: bool) -> None:
        """
        Decide what the connection does next: continue to send a body, close, or wait for a later turn, a busy sink or
        more input. Start or stop the timeout for the arrival of a request accordingly.

        @param turn_over: whether the connection has used up its share of this turn.
        """
        if self._lost:
            return
        reader, factory = self._reader, self.factory
        if self._body is not None:
            # Send more of the current body. No further request is served before its end.
            self._end_request_deadline()
            self._set_reading()
            self._advance()
            return
        if self._closing:
            if not self._queue:
                self._finish()
            else:
                self._end_request_deadline()
            return
        # This becomes true if a request has arrived in part, and only the client can make it continue.
        needs_data = False
        if turn_over and not reader.empty:
            self.wait_for_turn()
        elif reader.waiting is not None:
            self._wait_for_sink()
        elif not self._queue and not self.paused and not self._waits_for_turn:
            if self._half_closed:
                # Every complete request has its response, and the client can send no more.
                self._closing = True
                self._finish()
                return
            # The client has sent "Expect: 100-continue", and waits for permission to send its body.
            if reader.expecting:
                reader.expecting = False
                self.transport.write(_CONTINUE)
            needs_data = not reader.empty
        if needs_data:
            # The time limit for a head runs from its first byte, that for a body from its last received byte.
            if reader.in_body:
                self._set_deadline(factory.slow_bodies)
            elif self._timeout is not factory.slow_heads:
                self._set_deadline(factory.slow_heads)
        else:
            self._end_request_deadline()
        self._set_reading()

    def _end_request_deadline(self) -> None:
        """
        Stop the current timeout if it limits the arrival of a request, and leave any other one running. The timeout
        C{handshaking} is such a limit too, since it lasts beyond the TLS handshake until the first request.
        """
        factory = self.factory
        if self._timeout in (factory.slow_heads, factory.slow_bodies, factory.handshaking):
            self._set_deadline(None)

    def _wait_for_sink(self) -> None:
        """Continue to serve when the sink of a request's body is ready for more. Abort if the sink fails."""
        sink_ready = self._reader.waiting
        # Return if the sink is not busy, or if an earlier call already waits for this Deferred.
        if not isinstance(sink_ready, Deferred) or self._sink_ready is sink_ready:
            return
        self._sink_ready = sink_ready

        def proceed(result: object) -> None:
            """Pass more of the body to the sink, which is ready again, or abort if C{result} is the sink's failure."""
            self._reader.waiting = self._sink_ready = None
            if isinstance(result, Failure):
                _log.failure("Failed to store a request body", result)
                if not self._lost:
                    self.transport.abortConnection()
            elif not self._lost:
                self._serve()

        sink_ready.addBoth(proceed)

    def _set_reading(self) -> None:
        """Pause or resume reading from the transport, depending on whether more data can be accepted now."""
        busy = self._body is not None or self._is_queue_full()
        # A closing connection reads in order to drop the input, so that the client gets no reset. A busy one reads
        # ahead in order to notice a disconnect, until the parser holds AHEAD_BYTES_MAX unparsed bytes. While `waiting`
        # is set, the sink of a request's body can take no more.
        should_read = self._closing or (
            not self.paused
            and not self._waits_for_turn
            and self._reader.waiting is None
            and (not busy or self._reader.held < AHEAD_BYTES_MAX)
        )
        # After a half-close no more input can arrive, so the transport is left as it is.
        if should_read is not self._reading and not self._lost and not self._half_closed:
            self._reading = should_read
            if should_read:
                self.transport.resumeProducing()
            else:
                self.transport.pauseProducing()

    def _is_queue_full(self) -> bool:
        """
        Return whether the next request must wait, because the queue has too many requests or too many bytes of bodies.

        It must also wait behind an unfinished request that may change data, such as a C{PUT}, so that it sees that
        change.
        """
        queue = self._queue
        if not queue:
            return False
        if queue[-1].response is None and queue[-1].request.method not in _SAFE_METHODS:
            return True
        # A single request never fills the queue, however large its body is.
        if len(queue) < 2:
            return False
        return len(queue) >= PIPELINED_MAX or sum(len(slot.request.body) for slot in queue) > PIPELINED_BYTES_MAX

    def waiting(self) -> list[Request]:
        """Return the requests that have no response yet."""
        return [slot.request for slot in self._queue if slot.response is None]

    def wait_for_turn(self) -> None:
        """Stop reading, and ask the factory to call L{take_turn} in a later turn, after the other connections."""
        if not self._waits_for_turn:
            self._waits_for_turn = True
            self.factory.queue_for_turn(self)
            self._set_reading()

    def take_turn(self) -> None:
        """Continue to send and serve. The factory calls this when a connection that has yielded gets its next turn."""
        self._waits_for_turn = False
        if not self._lost:
            self._advance()

    def _set_deadline(self, deadlines: Deadlines[HTTPConnection] | None) -> None:
        """
        Replace the connection's current timeout. If the same one is running already, it starts again from now.

        @param deadlines: one of the factory's timeouts, such as C{factory.unread}, or None for no timeout.
        """
        if self._timeout is not None and self._timeout is not deadlines:
            self._timeout.stop(self)
        self._timeout = deadlines
        if deadlines is not None:
            deadlines.start(self, self.factory.clock.seconds())

    def timed_out(self) -> None:
        """
        Close the connection because its current timeout has expired. A request that arrives too slowly gets status 408
        first.
        """
        factory, timeout = self.factory, self._timeout
        self._timeout = None
        if timeout is factory.slow_heads or timeout is factory.slow_bodies:
            self.refuse_unreadable(RequestUnreadable(_REQUEST_TIMEOUT))
        elif timeout is factory.lingering:
            self.transport.loseConnection()
        elif timeout is factory.unread and self.http2_stream is not None and self.http2_stream.is_being_read():
            # The client does read, but this HTTP/2 stream shares the connection with others. Give it more time.
            self._set_deadline(timeout)
        else:
            # The timeout is `handshaking`, `half_closed` or `unread`. Only the last is logged, and not for an HTTP/2
            # stream that has sent its whole response and only waits for the rest of its request.
            if timeout is factory.unread and not (self.http2_stream is not None and self.http2_stream.is_lingering):
                factory.log_unread(self.host, self._reader.client)
            self.transport.abortConnection()

    def refuse_unreadable(self, error: RequestUnreadable) -> None:
        """
        Send an error response for a request that cannot be read, after the responses to earlier requests. Then close
        the connection.
        """
        out: list[bytes] = []
        response = self.factory.unreadable(self._reader.client, error)
        self._refuse(request=None, response=response, out=out)
        self.transport.write(b"".join(out))
        self._decide_next_step(turn_over=False)

    # ---- responses ----

    def _queue_response(self, request: Request, response: HTTPResponse | Deferred[HTTPResponse]) -> None:
        """Queue a response that is not ready or must follow earlier ones, so that the order is kept."""
        slot = _Slot(request)
        self._queue.append(slot)
        if isinstance(response, Deferred):
            slot.deferred, slot.started = response, self.factory.clock.seconds()
            response.addBoth(self._on_response, slot)
        else:
            self._on_response(response, slot)
        if not request.keep_alive:
            self._closing = True

    def _on_response(self, response: object, slot: _Slot) -> None:
        """
        Store a queued request's response in its slot, and send that response if it is next in order.

        @param response: the application's result. For anything but a response, usually a C{Failure}, the factory makes
            an error response.
        """
        slot.deferred = None
        queue = self._queue
        if slot not in queue:  # the queue was dropped, because the connection is closing or lost
            if isinstance(response, HTTPResponse):
                # The body will never be sent, so release what it holds.
                close(response.body)
            return
        if not isinstance(response, HTTPResponse):
            failure = response if isinstance(response, Failure) else Failure(TypeError(f"not a response: {response!r}"))
            response = self.factory.failed(slot.request, failure)
        slot.response = response
        # While _serve runs, it sends the response itself.
        if slot is queue[0] and not self._serving:
            self._advance()

    def _add_ready_responses(self, out: list[bytes]) -> None:
        """
        Move the ready responses at the front of the queue to C{out}. Stop after one whose body is sent in pieces, since
        later responses must wait for its end.
        """
        while self._queue and (response := self._queue[0].response) is not None and self._body is None:
            self._add_response(self._queue.pop(0).request, response, out)

    def _drop_queue(self) -> None:
        """
        Empty the queue without sending anything, and release the bodies of ready responses. Cancel the requests that
        still run, except those that the factory wants finished, such as the release of a lock.
        """
        queue, self._queue = self._queue, []
        for slot in queue:
            deferred, slot.deferred = slot.deferred, None
            if deferred is not None and self.factory.gone_clients.may_cancel(slot.request):
                deferred.cancel()
            elif slot.response is not None:
                close(slot.response.body)

    def _advance(self) -> None:
        """
        Continue the connection's work: send more of the body that is being sent in pieces, then the responses that are
        ready and next in order, and then serve further requests if that is possible.
        """
        current_body = self._body
        if current_body is not None:
            is_complete = current_body.send()
            if not is_complete:
                return
            self._body = None
        out: list[bytes] = []
        self._add_ready_responses(out)
        if out:
            self.transport.write(b"".join(out))
        # Let other connections run first (rule 4) if one of these responses has started a new body in pieces, or if
        # such a body has just ended and more requests follow.
        if self._body is not None or (current_body is not None and not self._closing and not self._reader.empty):
            self.wait_for_turn()
        elif self._closing or self._reader.empty or self.paused or self._is_queue_full():
            # No further request can be served now, but the connection may have to close or to change its timeout.
            if not self._reader.empty or self._needs_decision():
                self._decide_next_step(turn_over=False)
        else:
            self._serve()

    def _add_response(self, request: Request, response: HTTPResponse, out: list[bytes]) -> None:
        """
        Add a response's bytes to C{out}. If its body is large or is not a C{bytes} object, add only the status line and
        headers, and set C{_body} to send the body in pieces.
        """
        factory = self.factory
        # The prefix is the status line with the Date header, which the factory caches.
        prefix = factory.prefixes.get(response.status) or factory.prefix(response.status)
        # HTTP/1.1 keeps a connection open by default, and needs no Connection header for that.
        if request.version == HTTP_1_1 and request.keep_alive and not response.close and not self._closing:
            connection = b""
        else:
            connection = self._connection_header(request, response)
        body = response.body
        # The limit is lower with HTTP/2, where one client can have thousands of responses in memory.
        whole_bytes_max = WHOLE_STREAM_BODY_BYTES_MAX if self.is_stream else WHOLE_BODY_BYTES_MAX
        if body.__class__ is bytes and len(body) <= whole_bytes_max:
            if not body and response.status in _STATUSES_WITHOUT_BODY:  # these get no Content-Length
                out.append(b"%b%b%b\r\n" % (prefix, response.head, connection))
            else:
                out.append(
                    b"%b%b%bContent-Length: %d\r\n\r\n%b"
                    % (
                        prefix,
                        response.head,
                        connection,
                        len(body),
                        body if request.method != b"HEAD" else b"",
                    )
                )
            return
        # `pieces.framing` is the header line that says where the body ends: Content-Length, Transfer-Encoding, or none.
        # Only HTTP/1.1 has chunked bodies.
        pieces = Streaming(self, response, may_chunk=request.version == HTTP_1_1 and not self.is_stream)
        if not pieces.framing and not self.is_stream:  # only the end of the connection marks the end of the body
            connection = b"Connection: close\r\n"
            self._closing = True
            # If the body is cut short, the client must see a reset. A normal close would look like its end.
            reset_if_cut(self.transport)
        out.append(b"%b%b%b%b\r\n" % (prefix, response.head, connection, pieces.framing))
        if request.method == b"HEAD":
            pieces.close()
        else:
            self._body = pieces

    def _connection_header(self, request: Request, response: HTTPResponse) -> bytes:
        """
        Return the response's C{Connection} header line, or empty bytes if it needs none. If this is the last response
        of the connection, also set C{_closing}.
        """
        if response.close:
            # The application wants the connection closed after this response, so later requests get none.
            self._drop_queue()
        # The queue has only later requests. While any are left, this response is not the last one.
        if not self._queue and (response.close or self._closing or not request.keep_alive):
            self._closing = True
            return b"Connection: close\r\n"
        # HTTP/1.0 keeps a connection open only with this header.
        return b"Connection: keep-alive\r\n" if request.version == HTTP_1_0 else b""

    # ---- closing ----

    def _refuse(self, request: Request | None, response: HTTPResponse, out: list[bytes]) -> None:
        """
        Accept no more requests, and add an error response as the last one, after those that still wait. The caller then
        closes the connection.

        @param request: the refused request, or None if it could not be parsed.
        """
        self._closing = True
        self._reader.abandon()
        if request is None:
            # The form of a response depends on its request, so use a placeholder in HTTP/1.1.
            request = Request(method=b"GET", target=b"", headers={}, client="", version=HTTP_1_1, keep_alive=False)
        if self._queue or self._body is not None:
            self._queue.append(_Slot(request, response))
        else:
            self._add_response(request, response, out)
        # Any value but 0 makes the connection linger before it closes.
        self._dropped_bytes = 1  # the client may still be sending

    def close_soon(self) -> None:
        """
        Close the connection as soon as its running requests have their responses. This is used when the server stops,
        when the connection has been idle for too long, and to limit an HTTP/2 stream to one request.
        """
        if self._lost or self._ended:
            return
        if self._reader.in_body:
            # A request's body is still arriving. Serve that request, and close after its response.
            self._reader.make_last()
            return
        self._closing = True
        if not self._queue and self._body is None:
            self._finish()

    def cut_off(self) -> None:
        """
        Abort the connection in the middle of a response. That is the only way to show the client that the response is
        incomplete.
        """
        self._body = None
        self._closing = self._ended = True
        self.transport.abortConnection()

    def abort(self) -> None:
        """Close immediately."""
        if not self._lost:
            self.transport.abortConnection()

    def _finish(self) -> None:
        """Close the connection after its last response, in such a way that the client does not lose that response."""
        if self._ended:
            return
        self._ended = True
        transport = self.transport
        transport.unregisterProducer()
        # Linger if the client may still be sending: close only the sending side, and drop further input. A transport
        # with TLS (INegotiated) waits for the client's close by itself, and an HTTP/2 stream closes no socket.
        if self._dropped_bytes and not (self._half_closed or self.is_stream) and not INegotiated.providedBy(transport):
            self._set_deadline(self.factory.lingering)
            # Look at the class, because a wrapping transport forwards unknown attributes to the transport below it. A
            # half-close there would overtake the data that the wrapper still holds.
            if hasattr(type(transport), "loseWriteConnection"):
                transport.loseWriteConnection()
            self._set_reading()
        else:
            # The transport closes only when its buffer is sent, so limit the time for a client that does not read.
            self._set_deadline(self.factory.unread)
            transport.loseConnection()
