"""
One persistent connection for Raft requests to another server. Responses arrive in the order of the requests.

There are several connections to each server, so that a slow request does not delay the others
(L{txconsul.rpc.raft.peer}). A connection is opened when there is something to send. It is closed when it was idle for
some time, or makes no progress. Only a whole request gets a response, so the time limit for the next response grows
with the size of its request. For entries, it also grows with the time that the follower's disk has needed.
Attempts to reconnect have growing pauses.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from math import inf

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IProtocol, IReactorTime
from twisted.internet.protocol import Protocol, connectionDone
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.basics.backoff import Backoff
from txconsul.net.link_limits import LOST_SECONDS, SLOWEST_RATE
from txconsul.raft.messages import Message
from txconsul.raft.window import APPENDS_MAX
from txconsul.rpc.raft.decoding import BadRaft, RaftResponse, Responses
from txconsul.system.reactor_types import IStreamTransport
from txconsul.system.scheduling.alarm import Alarm

#: A connection without requests for this long is closed: a follower rarely sends any.
IDLE_SECONDS = 60.0
#: The most requests without a response: the core's appends, and its checks of them. Further ones are queued.
IN_FLIGHT_MAX = 2 * APPENDS_MAX
#: The most seconds that are added to the time limit for a slow disk.
_EXTRA_SECONDS_MAX = 55.0
#: The pauses after failures: short enough that a restarted server gets a heartbeat before its election timeout.
RETRY = Backoff(0.05, 0.5)

#: Opens a connection to a server's port (C{host:port}), sends the byte for Raft, and connects a protocol to it. The
#: Deferred fires when the protocol is connected. The last argument is called after each step: TCP, and TLS.
Dial = Callable[[str, IProtocol, Callable[[bool], object]], "Deferred[None]"]


class AppendPipeline:
    """
    Sends requests to one server.

    @ivar address: the address of the last connection.
    @ivar waits_since: since when it has waited for the connection, or for the next response; infinite if it is idle.
    """

    log = Logger("txconsul.raft")

    def __init__(
        self,
        name: str,
        *,
        dial: Dial,
        clock: IReactorTime,
        encode: Callable[[Message], bytes],
        on_response: Callable[[AppendPipeline, Message, RaftResponse, float], object],
        waiting_max: int,
        spacing: float = 0.0,
        learns: bool = False,
        lost: Callable[[], object] = lambda: None,
    ) -> None:
        """
        @param name: the server and the purpose, for logs.
        @param on_response: called with this object, a request, its response, and the seconds between them.
        @param lost: called when requests may not have arrived.
        @param waiting_max: maximum length of the queue. The oldest requests are dropped.
        @param spacing: a request is queued while an unanswered one was sent less than so many seconds ago.
        @param learns: the time limit doubles after a timeout, and is extended by twice the time of a slow response.
        """
        self.address = ""
        self._name = name
        self._dial = dial
        self._clock = clock
        self._encode = encode
        self._on_response = on_response
        self._lost = lost
        self._spacing = spacing
        self._learns = learns
        self._extra_seconds = 0.0
        self.waits_since = inf
        self._progress_at = -inf  # when the connection was made, or its last response arrived
        self._in_flight: deque[tuple[Message, float, int]] = deque()  # requests, when they were sent, and their bytes
        self._waiting: deque[Message] = deque(maxlen=waiting_max)
        self._alarm = Alarm(clock, self._on_timeout)
        self._attempt = 0
        self._dialling: Deferred[None] | None = None
        self._connecting = False
        self._connection: _Connection | None = None
        self._is_retired = False  # the connection gets no more requests
        self._failures = 0
        self._not_before = float("-inf")

    def send(self, address: str, message: Message) -> None:
        """Send a request, or queue it until the connection is ready."""
        if address != self.address:
            self.close()
            self.address = address
            self._failures = 0
            self._not_before = float("-inf")
        self._waiting.append(message)
        if self._connection is not None:
            self._send_queued(False)
        elif not self._connecting:
            if self._clock.seconds() < self._not_before:
                self._waiting.clear()
                self._lost()
            else:
                self._connect()

    def end(self) -> None:
        """Close the connection for good."""
        self.close()
        self._alarm.close()
        self._on_response = lambda *_: None  # it refers to the owner

    def reconnect(self) -> None:
        """Replace the connection after its last response. Further requests wait for the new one."""
        self._is_retired = self._connecting or self._connection is not None
        if self._connection is not None:
            self._send_queued(False)

    def replace_if_silent(self, since: float) -> None:
        """Give up the connection if it has made no progress since a time."""
        if self._connection is not None and self._progress_at <= since:
            self._fail("no response, although a new connection works")

    def close(self) -> None:
        """Close the connection, and drop its pending requests."""
        idle = not self._in_flight
        self._alarm.cancel()
        self.waits_since = inf
        self._in_flight.clear()
        self._waiting.clear()
        self._attempt += 1
        self._connecting = self._is_retired = False
        dialling, self._dialling = self._dialling, None
        if dialling is not None:
            dialling.cancel()
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.close(idle)

    # ---- the connection ----

    def _connect(self) -> None:
        self._attempt = attempt = self._attempt + 1
        self._connecting = True
        self.waits_since = self._clock.seconds()
        self._alarm.start(LOST_SECONDS)
        dialling = self._dial(self.address, _Connection(self, attempt), self._on_dial_progress)
        if self._connecting and self._attempt == attempt:
            self._dialling = dialling
        dialling.addErrback(self._on_connect_failed, attempt)

    def _on_dial_progress(self, is_handshake: bool) -> None:
        """The TLS handshake gets a time limit of its own."""
        if self._connecting:
            self._alarm.start(LOST_SECONDS)

    def _on_connect_failed(self, reason: Failure, attempt: int) -> None:
        if self._attempt == attempt and self._connecting:
            self._dialling = None
            self._fail(reason.getErrorMessage())

    def connected(self, connection: _Connection, attempt: int) -> None:
        """The connection is ready: send the queued requests."""
        if attempt != self._attempt:
            connection.close(True)
            return
        self._connecting = False
        self._dialling = None
        self._connection = connection
        self._progress_at = self._clock.seconds()
        self._send_queued(True)

    def received(self, connection: _Connection, response: RaftResponse) -> None:
        """A response to the oldest request was received."""
        if connection is not self._connection:
            return
        if not self._in_flight:
            self._fail("a response without a request")
            return
        request, sent_at, _ = self._in_flight.popleft()
        self._progress_at = now = self._clock.seconds()
        self._learn(max(2 * (now - self.waits_since), self._extra_seconds / 2))
        if self._failures:
            self._failures = 0
            self.log.info("{name}: connected again address={address}", name=self._name, address=self.address)
        self._on_response(self, request, response, now - sent_at)
        if connection is self._connection:
            self._send_queued(True)

    def broken(self, connection: _Connection, reason: str) -> None:
        """The connection was lost, or must be closed."""
        if connection is self._connection:
            self._fail(reason)

    def _send_queued(self, progress: bool) -> None:
        """Send queued requests. With C{progress}, the timeout for the next response starts again."""
        queue, in_flight, connection = self._waiting, self._in_flight, self._connection
        assert connection is not None
        if self._is_retired and not in_flight:
            unsent = [*queue]
            self.close()
            for message in unsent:
                self.send(self.address, message)
            return
        if not in_flight:
            progress = True
        now, in_flight_max = self._clock.seconds(), 0 if self._is_retired else IN_FLIGHT_MAX
        while queue and len(in_flight) < in_flight_max and not (in_flight and now < in_flight[-1][1] + self._spacing):
            message = queue.popleft()
            data = self._encode(message)
            in_flight.append((message, now, len(data)))
            connection.write(data)
        if progress:
            self.waits_since = now if in_flight else inf
            limit = LOST_SECONDS + self._extra_seconds
            self._alarm.set(now + (limit + in_flight[0][2] / SLOWEST_RATE if in_flight else IDLE_SECONDS))

    def _learn(self, extra_seconds: float) -> None:
        if self._learns:
            self._extra_seconds = min(extra_seconds, _EXTRA_SECONDS_MAX)

    def _on_timeout(self) -> None:
        if self._in_flight:
            self._learn(LOST_SECONDS + 2 * self._extra_seconds)
            self._fail(f"no response within {self._clock.seconds() - self.waits_since:.0f} s")
        elif self._connection is not None:
            self.close()
        else:
            self._fail(f"no connection within {self._clock.seconds() - self.waits_since:.0f} s")

    def _fail(self, reason: str) -> None:
        had_requests = bool(self._in_flight or self._waiting)
        self.close()
        if not had_requests:
            return
        self._failures += 1
        self._not_before = self._clock.seconds() + RETRY.pause(self._failures)
        if self._failures == 1:
            self.log.warn(
                "{name}: connection closed address={address}: {reason}",
                name=self._name,
                address=self.address,
                reason=reason,
            )
        self._lost()


class _Connection(Protocol):
    """The client side of a Raft connection."""

    transport: IStreamTransport

    def __init__(self, pipeline: AppendPipeline, attempt: int) -> None:
        self._pipeline = pipeline
        self._attempt = attempt
        self._responses = Responses()

    def write(self, data: bytes) -> None:
        """Send a request."""
        self.transport.write(data)

    def close(self, idle: bool) -> None:
        """Close the connection gracefully if it is idle; otherwise abort it."""
        if idle:
            self.transport.loseConnection()
        else:
            self.transport.abortConnection()

    def connectionMade(self) -> None:
        self._pipeline.connected(self, self._attempt)

    def dataReceived(self, data: bytes) -> None:
        try:
            for response in self._responses.feed(data):
                self._pipeline.received(self, response)
        except BadRaft as error:
            self._pipeline.broken(self, str(error))

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self._pipeline.broken(self, reason.getErrorMessage())
