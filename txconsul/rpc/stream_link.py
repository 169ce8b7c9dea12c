"""
Calls in Consul's protocol: on a yamux connection, where a stream carries one call at a time and is reused.

Source: docs/internals/wire/rpc.md, section 2 and 4.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial

from txconsul.errors import CallLost, PeerMisbehaved, RemoteError, TxconsulError
from txconsul.records.codec.gomsgpack import BadMessage
from txconsul.rpc import call
from txconsul.rpc.arriving_replies import ArrivingReplies
from txconsul.rpc.link import Link, LinkKey, LinkPool, PendingCall, lost_error
from txconsul.rpc.server_port_protocols import FirstByte
from txconsul.rpc.yamux.connection import Multiplex
from txconsul.rpc.yamux.session import SessionOver
from txconsul.rpc.yamux.stream import YamuxStream


class StreamLink(Link):
    """A yamux connection to a server, and its streams."""

    def __init__(self, pool: LinkPool, key: LinkKey) -> None:
        super().__init__(pool, key)
        self._receiver = self._multiplex = Multiplex(
            pool.clock, True, gone_away=self.retire, closed=self._on_closed, on_pong=self._on_pong
        )
        #: Idle streams, the most recently used at the end.
        self._idle: list[_CallStream] = []
        self.arriving = ArrivingReplies()

    def connect(self) -> None:
        self._dial(FirstByte.MULTIPLEX, self._multiplex).addCallback(lambda _: self._on_ready())

    def _transmit(self, pending_call: PendingCall) -> None:
        idle = self._idle
        try:
            stream = idle.pop() if idle else _CallStream(self, self._multiplex, self._pool.reply_bytes_max)
        except SessionOver:
            self.retire()
            self._pool.link(self.key).send(pending_call)
            return
        self.active += 1
        stream.send(pending_call)

    def _sent_calls(self) -> Iterable[PendingCall]:
        receivers = [stream.receiver for stream in self._multiplex.session.streams.values()]
        return [one.call for one in receivers if isinstance(one, _CallStream) and one.call is not None]

    def _send_ping(self) -> None:
        self._multiplex.ping()

    def _disconnect(self, why: str) -> None:
        self._multiplex.close(why)

    def _discard_protocol(self) -> None:
        self._multiplex.discard()

    def retire(self) -> None:
        idle, self._idle = self._idle, []
        for stream in idle:
            stream.end()
        super().retire()

    def release(self, stream: _CallStream, reusable: bool) -> None:
        """
        Take back a stream whose call has ended.

        @param reusable: whether the stream can be reused.
        """
        if reusable and not self.is_retired and len(self._idle) < self._pool.idle_streams_max:
            self._idle.append(stream)
        elif reusable:
            stream.end()
        self._on_call_ended()

    def remove_idle(self, stream: _CallStream) -> None:
        """Remove an idle stream that was closed."""
        if stream in self._idle:
            self._idle.remove(stream)


class _CallStream:
    """A stream and its current call."""

    __slots__ = ("_call", "_has_parts", "_link", "_multiplex", "_reader", "_stream")

    def __init__(self, link: StreamLink, multiplex: Multiplex, reply_bytes_max: int) -> None:
        self._link = link
        self._multiplex = multiplex
        self._reader = call.ReplyReader(reply_bytes_max)
        self._call: PendingCall | None = None
        self._has_parts = False
        self._stream: YamuxStream = multiplex.open(self)

    @property
    def call(self) -> PendingCall | None:
        """The call that waits for its response."""
        return self._call

    def send(self, pending_call: PendingCall) -> None:
        """Send a call."""
        pending_call.holder = self
        self._call = pending_call
        self._multiplex.write(self._stream, call.request(pending_call.sequence, pending_call.method, pending_call.body))

    def end(self) -> None:
        """Close the stream."""
        self._multiplex.end(self._stream)

    def abandon(self, pending_call: PendingCall) -> bool:
        """
        The call was cancelled, so close the stream.

        @return: whether the call was sent.
        """
        self._call = None
        self._multiplex.reset(self._stream)
        self._link.arriving.remove(pending_call)
        self._link.release(self, False)
        return True

    # ---- L{txconsul.rpc.yamux.stream.StreamReceiver} ----

    def received(self, data: bytes) -> None:
        try:
            self._reader.feed(data)
            reply = self._reader.next()
        except BadMessage as error:
            self._on_protocol_error(str(error))
            return
        if reply is None:
            if self._call is None:
                self._on_protocol_error("a response without a request")
            else:
                self._has_parts = True
                self._link.arriving.add(
                    self._call, len(data), partial(self._multiplex.consumed, self._stream, len(data))
                )
            return
        self._multiplex.consumed(self._stream, len(data))
        pending_call, self._call = self._call, None
        if pending_call is None or reply.sequence != pending_call.sequence or self._reader.within:
            self._call = pending_call
            self._on_protocol_error("a response without a request")
            return
        if self._has_parts:
            self._has_parts = False
            self._link.arriving.remove(pending_call)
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
        """See L{StreamReceiver<txconsul.rpc.yamux.stream.StreamReceiver>}."""

    def broken(self, why: str) -> None:
        self._on_lost(lost_error(why))

    def _on_protocol_error(self, text: str) -> None:
        self._multiplex.reset(self._stream)
        self._on_lost(PeerMisbehaved(f"{self._link.peer.address} sent a malformed response: {text}"))

    def _on_lost(self, error: TxconsulError) -> None:
        pending_call, self._call = self._call, None
        if pending_call is None:
            self._link.remove_idle(self)
            return
        self._link.arriving.remove(pending_call)
        self._link.release(self, False)
        pending_call.fail(error)
