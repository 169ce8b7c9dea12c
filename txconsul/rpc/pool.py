"""
Send calls to other servers, over one multiplexed connection to each.

The responses on a connection wait behind each other. So while it has many calls, urgent ones, such as writes, use a
second connection.

A stream carries one call at a time and is reused. A call fails with

  - L{Unreachable}: it was not sent, and may be sent to another server;
  - L{CallLost} or L{CallTimedOut}: it is not known whether it was executed; a read may be repeated, but not a write;
  - L{RemoteError}: the other server returned this error.

Source: docs/internals/wire/rpc.md, section 2 and 4; Consul's connection pool for the numbers.
"""

from __future__ import annotations

from collections.abc import Container
from itertools import count

from twisted.internet.defer import Deferred, succeed
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.codec.gomsgpack import MESSAGE_BYTES_MAX, BadMessage
from txconsul.driver import Alarm
from txconsul.errors import CallLost, CallTimedOut, PeerMisbehaved, RemoteError, TxconsulError, Unreachable
from txconsul.rpc import call
from txconsul.rpc.deadlines import Deadlines
from txconsul.rpc.dialer import Dialer, Peer
from txconsul.rpc.server_port_protocols import FirstByte
from txconsul.yamux.connection import Multiplex
from txconsul.yamux.session import SessionOver
from txconsul.yamux.stream import Stream

#: Timeout in seconds for calls that are not blocking queries (Consul's C{rpc_client_timeout}).
CALL_TIMEOUT = 60.0
#: Idle streams that are kept on each connection between servers. A client agent keeps half as many.
IDLE_STREAMS_MAX = 64
#: With this many pending calls on the first connection to a server, urgent calls use the second.
CROWDED_CALLS = 32
#: Seconds after which a connection without calls is closed.
IDLE_SECONDS = 120.0

_log = Logger()


class ConnectionPool:
    """Connections to other servers."""

    def __init__(
        self,
        clock: IReactorTime,
        dialer: Dialer,
        *,
        idle_streams_max: int = IDLE_STREAMS_MAX,
        idle_seconds: float = IDLE_SECONDS,
        reply_bytes_max: int = MESSAGE_BYTES_MAX,
        urgent_methods: Container[str] = (),
    ) -> None:
        """
        @param idle_streams_max: idle streams that are kept on each connection.
        @param idle_seconds: after this time, a connection without calls is closed.
        @param reply_bytes_max: the maximum size of a response.
        @param urgent_methods: their calls do not wait behind those of other methods.
        """
        self._urgent_methods = urgent_methods
        self.clock = clock
        self.dialer = dialer
        self.idle_streams_max = idle_streams_max
        self.idle_seconds = idle_seconds
        self.reply_bytes_max = reply_bytes_max
        self.deadlines = Deadlines(clock)
        #: Sequence numbers are unique for all connections of an agent.
        self.sequence = count(1)
        #: By server, and whether it is the second connection.
        self._links: dict[tuple[Peer, bool], _Link] = {}
        #: Connections that accept no new calls, and close after the last pending one.
        self._retired: set[_Link] = set()
        self._stopping: Deferred[None] | None = None
        self._grace_over = Alarm(clock, self._abort_retired)

    def call(self, peer: Peer, method: str, body: bytes, timeout: float = CALL_TIMEOUT) -> Deferred[bytes]:
        """
        Call a method.

        @param body: the request in msgpack.
        @param timeout: in seconds, including the connection.
        @return: a Deferred of the response's body. For its failures, see the module. Cancelling it aborts the call.
        """
        pending_call = _Call(method, body)
        if self._stopping is not None:
            pending_call.fail(Unreachable("rpc error: shutdown"))
            return pending_call.response
        self.deadlines.add(pending_call, timeout)
        self.send(peer, pending_call)
        return pending_call.response

    @property
    def peers(self) -> list[Peer]:
        """The servers with an open or pending connection."""
        return list(dict.fromkeys([peer for peer, _ in self._links]))

    def disconnect(self, peer: Peer) -> None:
        """Send no more calls on the connections to a server, and close each after its last pending one."""
        for is_second in (False, True):
            link = self._links.get((peer, is_second))
            if link is not None:
                link.retire()

    def give_up(self, peer: Peer) -> None:
        """A server has failed: its pending calls fail now, without waiting for the timeout."""
        for link in [*self._links.values(), *self._retired]:
            if link.peer == peer:
                link.close()

    def stop(self, grace: float = 0.0) -> Deferred[None]:
        """
        Refuse new calls.

        @param grace: seconds for which pending calls may continue.
        @return: a Deferred firing when all connections are closed.
        """
        if self._stopping is not None:
            return succeed(None)
        stopped = self._stopping = Deferred()
        for link in list(self._links.values()):
            link.retire()
        if not self._retired:
            self._finish_stopping()
        elif grace > 0:
            self._grace_over.start(grace)
        else:
            self._abort_retired()
        return stopped

    def send(self, peer: Peer, pending_call: _Call) -> None:
        """Send a call, on a connection that accepts new ones."""
        key = (peer, False)
        link = self._links.get(key)
        if link is not None and link.active >= CROWDED_CALLS and pending_call.method in self._urgent_methods:
            key = (peer, True)
            link = self._links.get(key)
        if link is None:
            link = self._links[key] = _Link(self, key)
            link.connect()
        link.send(pending_call)

    def mark_retired(self, link: _Link) -> None:
        """Send no new calls on a connection, but keep it until it is closed."""
        if self._links.get(link.key) is link:
            del self._links[link.key]
        self._retired.add(link)

    def remove(self, link: _Link) -> None:
        """Remove a closed connection from the pool."""
        if self._links.get(link.key) is link:
            del self._links[link.key]
        self._retired.discard(link)
        if not self._links and not self._retired:
            self.deadlines.stop()
            if self._stopping is not None:
                self._finish_stopping()

    def _abort_retired(self) -> None:
        for link in list(self._retired):
            link.close()

    def _finish_stopping(self) -> None:
        stopped = self._stopping
        self._grace_over.cancel()
        if stopped is not None and not stopped.called:
            stopped.callback(None)


class _Call:
    """
    One call.

    @ivar response: the Deferred that the caller has.
    @ivar holder: is notified when the call is cancelled or times out.
    """

    __slots__ = ("body", "holder", "method", "over", "response")

    def __init__(self, method: str, body: bytes) -> None:
        self.method = method
        self.body = body
        self.over = False
        self.holder: _Link | _CallStream | None = None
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
        self.fail(CallTimedOut() if sent else Unreachable("failed to get conn: i/o timeout"))

    def _on_cancelled(self, _: Deferred[bytes]) -> None:
        self._give_up()
        self.over = True

    def _give_up(self) -> bool:
        holder, self.holder = self.holder, None
        return holder is not None and holder.abandon(self)


class _Link:
    """
    A connection to a server, and its streams.

    @ivar key: its key in the pool.
    @ivar peer: the server.
    @ivar active: the number of calls that were sent and have not ended.
    """

    def __init__(self, pool: ConnectionPool, key: tuple[Peer, bool]) -> None:
        self.key = key
        self.peer = key[0]
        self._pool = pool
        self._multiplex = Multiplex(pool.clock, True, gone_away=self.retire, closed=self._on_closed)
        self._connected = False
        self._over = False
        self._retired = False
        #: Calls that wait for the connection, in order.
        self._waiting: dict[_Call, None] = {}
        #: Idle streams, the most recently used at the end.
        self._idle: list[_CallStream] = []
        self.active = 0
        self._idle_alarm = Alarm(pool.clock, self._check_idle)
        self._idle_since = 0.0
        self._connecting: Deferred[None] | None = None
        #: The reason why there is no connection.
        self._problem = Unreachable()

    # ---- calls ----

    def send(self, pending_call: _Call) -> None:
        """Send a call as soon as there is a connection."""
        if pending_call.over:
            return
        if not self._connected:
            if self._over:
                pending_call.fail(self._problem)
                return
            pending_call.holder = self
            self._waiting[pending_call] = None
            return
        idle = self._idle
        try:
            stream = idle.pop() if idle else _CallStream(self, self._multiplex, self._pool.reply_bytes_max)
        except SessionOver:
            self.retire()
            self._pool.send(self.peer, pending_call)
            return
        self.active += 1
        stream.send(pending_call, next(self._pool.sequence))

    def abandon(self, pending_call: _Call) -> bool:
        """
        Drop a cancelled call that waits for the connection.

        @return: whether it was sent.
        """
        self._waiting.pop(pending_call, None)
        return False

    def release(self, stream: _CallStream, reusable: bool) -> None:
        """
        Take back a stream whose call has ended.

        @param reusable: whether the stream can be reused.
        """
        self.active -= 1
        if reusable and not self._retired and len(self._idle) < self._pool.idle_streams_max:
            self._idle.append(stream)
        elif reusable:
            stream.end()
        if not self.active:
            self._idle_since = self._pool.clock.seconds()
            if self._retired:
                self.close()
            else:
                self._idle_alarm.set(self._idle_since + self._pool.idle_seconds)

    def remove_idle(self, stream: _CallStream) -> None:
        """Remove an idle stream that was closed."""
        if stream in self._idle:
            self._idle.remove(stream)

    # ---- the connection ----

    def connect(self) -> None:
        """Open the connection."""
        connecting = self._connecting = self._pool.dialer.dial(self.peer, FirstByte.MULTIPLEX, self._multiplex)
        connecting.addCallbacks(self._on_connected, self._on_connect_failed)

    def retire(self) -> None:
        """Accept no new calls, and close after the last pending one."""
        if self._retired or self._over:
            return
        self._retired = True
        self._pool.mark_retired(self)
        idle, self._idle = self._idle, []
        for stream in idle:
            stream.end()
        if not self.active and not self._waiting:
            self.close()

    def close(self) -> None:
        """Close the connection now; pending calls fail."""
        if self._over:
            return
        if self._connected:
            self._multiplex.close()
        elif self._connecting is not None:
            self._connecting.cancel()

    def _on_connected(self, _: None) -> None:
        if self._over:
            return
        self._connected = True
        waiting, self._waiting = self._waiting, {}
        for pending_call in waiting:
            self.send(pending_call)
        if not self.active:
            self._idle_since = self._pool.clock.seconds()
            self._idle_alarm.set(self._idle_since + self._pool.idle_seconds)

    def _on_connect_failed(self, failure: Failure) -> None:
        error = failure.value
        if not isinstance(error, Unreachable):
            _log.failure("no connection to {peer}", failure, peer=self.peer.address)
            error = Unreachable(f"failed to get conn: {failure.getErrorMessage()}")
        self._end(error)

    def _on_closed(self, why: str) -> None:
        if why and why != "connection lost":
            _log.warn("connection to {peer} ended: {why}", peer=self.peer.address, why=why)
        self._end(Unreachable(f"failed to get conn: {why or 'the connection is closed'}"))

    def _end(self, error: Unreachable) -> None:
        self._over = True
        self._problem = error
        self._connected = False
        self._idle_alarm.cancel()
        waiting, self._waiting = self._waiting, {}
        self._idle.clear()
        self._pool.remove(self)
        for pending_call in waiting:
            pending_call.fail(error)

    def _check_idle(self) -> None:
        if self.active or self._over:
            return
        if self._idle_since + self._pool.idle_seconds <= self._pool.clock.seconds():
            self.retire()
        else:
            self._idle_alarm.set(self._idle_since + self._pool.idle_seconds)


class _CallStream:
    """A stream and its current call."""

    __slots__ = ("_call", "_link", "_multiplex", "_reader", "_sequence", "_stream")

    def __init__(self, link: _Link, multiplex: Multiplex, reply_bytes_max: int) -> None:
        self._link = link
        self._multiplex = multiplex
        self._reader = call.ReplyReader(reply_bytes_max)
        self._call: _Call | None = None
        self._sequence = 0
        self._stream: Stream = multiplex.open(self)

    def send(self, pending_call: _Call, sequence: int) -> None:
        """Send a call."""
        pending_call.holder = self
        self._call = pending_call
        self._sequence = sequence
        self._multiplex.write(self._stream, call.request(sequence, pending_call.method, pending_call.body))

    def end(self) -> None:
        """Close the stream."""
        self._multiplex.end(self._stream)

    def abandon(self, pending_call: _Call) -> bool:
        """
        The call was cancelled, so close the stream.

        @return: whether the call was sent.
        """
        self._call = None
        self._multiplex.reset(self._stream)
        self._link.release(self, False)
        return True

    # ---- L{txconsul.yamux.stream.Receiver} ----

    def received(self, data: bytes) -> None:
        try:
            self._reader.feed(data)
            reply = self._reader.next()
        except BadMessage as error:
            self._on_protocol_error(str(error))
            return
        self._multiplex.consumed(self._stream, len(data))
        if reply is None:
            if self._call is None:
                self._on_protocol_error("a response without a request")
            return
        pending_call, self._call = self._call, None
        if pending_call is None or reply.sequence != self._sequence or self._reader.within:
            self._call = pending_call
            self._on_protocol_error("a response without a request")
            return
        if reply.error:
            # Some servers close the stream after an error, so it is not reused.
            self.end()
            self._link.release(self, False)
            pending_call.fail(RemoteError(reply.error))
        else:
            self._link.release(self, True)
            pending_call.end(reply.body)

    def ended(self) -> None:
        self.end()
        self._on_lost(CallLost())

    def flushed(self) -> None:
        """See L{Receiver<txconsul.yamux.stream.Receiver>}."""

    def broken(self, why: str) -> None:
        self._on_lost(CallLost("EOF" if why == "connection lost" else f"{why}: EOF"))

    def _on_protocol_error(self, text: str) -> None:
        self._multiplex.reset(self._stream)
        self._on_lost(PeerMisbehaved(f"{self._link.peer.address} sent a malformed response: {text}"))

    def _on_lost(self, error: TxconsulError) -> None:
        pending_call, self._call = self._call, None
        if pending_call is None:
            self._link.remove_idle(self)
            return
        self._link.release(self, False)
        pending_call.fail(error)
