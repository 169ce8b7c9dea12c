"""
One persistent connection for Raft requests to another server. Responses arrive in the order of the requests.

There are several connections to each server, so that a slow request does not delay the others
(L{txconsul.rpc.raft.transport}). A connection is opened when there is something to send. It is closed when a response
is late, or when it was idle for some time. Attempts to reconnect have growing pauses.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IProtocol, IReactorTime
from twisted.internet.protocol import Protocol, connectionDone
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.backoff import Backoff
from txconsul.driver import Alarm
from txconsul.net.interfaces import IStreamTransport
from txconsul.raft.messages import Message
from txconsul.rpc.raft.decoding import BadRaft, RaftResponse, Responses

#: A connection without requests for this long is closed: a follower rarely sends any.
IDLE_SECONDS = 60.0
#: The pauses after failures: short enough that a restarted server gets a heartbeat before its election timeout.
RETRY = Backoff(0.05, 0.5)

#: Opens a connection to a server's port (C{host:port}), sends the byte for Raft, and connects a protocol to it. The
#: Deferred fires when the protocol is connected.
Dial = Callable[[str, IProtocol], "Deferred[None]"]


class AppendPipeline:
    """
    Sends requests to one server.

    @ivar address: the address of the last connection.
    """

    log = Logger("txconsul.raft")

    def __init__(
        self,
        name: str,
        *,
        dial: Dial,
        clock: IReactorTime,
        encode: Callable[[Message], bytes],
        on_response: Callable[[Message, RaftResponse, float], object],
        lost: Callable[[], object],
        timeout: float,
        in_flight_max: int,
        waiting_max: int,
    ) -> None:
        """
        @param name: the server and the purpose, for logs.
        @param on_response: called with a request, its response, and the seconds between them.
        @param lost: called when requests may not have arrived.
        @param timeout: in seconds, for connecting, and for each response once it is the next.
        @param in_flight_max: maximum number of requests without a response. Further ones are queued.
        @param waiting_max: maximum length of the queue. The oldest requests are dropped.
        """
        self.address = ""
        self._name = name
        self._dial = dial
        self._clock = clock
        self._encode = encode
        self._on_response = on_response
        self._lost = lost
        self._timeout = timeout
        self._in_flight_max = in_flight_max
        self._in_flight: deque[tuple[Message, float]] = deque()  # requests, and when they were sent
        self._waiting: deque[Message] = deque(maxlen=waiting_max)
        self._alarm = Alarm(clock, self._on_timeout)
        self._attempt = 0
        self._dialling: Deferred[None] | None = None
        self._connecting = False
        self._connection: _Connection | None = None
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

    def close(self) -> None:
        """Close the connection, and drop its pending requests."""
        idle = not self._in_flight
        self._alarm.cancel()
        self._in_flight.clear()
        self._waiting.clear()
        self._attempt += 1
        self._connecting = False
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
        self._alarm.set(self._clock.seconds() + self._timeout)
        dialling = self._dial(self.address, _Connection(self, attempt))
        if self._connecting and self._attempt == attempt:
            self._dialling = dialling
        dialling.addErrback(self._on_connect_failed, attempt)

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
        self._send_queued(True)

    def received(self, connection: _Connection, response: RaftResponse) -> None:
        """A response to the oldest request was received."""
        if connection is not self._connection:
            return
        if not self._in_flight:
            self._fail("a response without a request")
            return
        request, sent = self._in_flight.popleft()
        if self._failures:
            self._failures = 0
            self.log.info("{name}: connected again address={address}", name=self._name, address=self.address)
        self._on_response(request, response, self._clock.seconds() - sent)
        if connection is self._connection:
            self._send_queued(True)

    def broken(self, connection: _Connection, reason: str) -> None:
        """The connection was lost, or must be closed."""
        if connection is self._connection:
            self._fail(reason)

    def _send_queued(self, progress: bool) -> None:
        """Send queued requests. With C{progress}, the timeout for the next response starts again."""
        waiting, in_flight, connection = self._waiting, self._in_flight, self._connection
        assert connection is not None
        if not in_flight:
            progress = True
        while waiting and len(in_flight) < self._in_flight_max:
            message = waiting.popleft()
            in_flight.append((message, self._clock.seconds()))
            connection.write(self._encode(message))
        if progress:
            self._alarm.set(self._clock.seconds() + (self._timeout if in_flight else IDLE_SECONDS))

    def _on_timeout(self) -> None:
        if self._in_flight:
            self._fail(f"no response within {self._timeout:g} s")
        elif self._connection is not None:
            self.close()
        else:
            self._fail(f"no connection within {self._timeout:g} s")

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
