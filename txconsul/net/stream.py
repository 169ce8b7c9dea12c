"""
The transport of one connection: one recv and one send in a turn of the reactor.

It is the L{ITCPTransport} of an ordinary protocol. What is written is sent at the end of the turn; what the socket does
not accept is sent when it becomes writable. So a request that is answered in its own turn costs two system calls.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Callable, Iterable
from contextlib import suppress
from math import inf
from typing import Any

from twisted.internet.address import IPv4Address, IPv6Address, UNIXAddress
from twisted.internet.error import ConnectionAborted, ConnectionDone, ConnectionLost
from twisted.internet.interfaces import (
    IAddress,
    IDelayedCall,
    IHalfCloseableProtocol,
    IProtocol,
    IReactorTime,
    ITCPTransport,
)
from twisted.logger import Logger
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.net.dual_stack import strip_ipv4_mapping
from txconsul.net.poller import IBufferedDescriptor, Poller
from txconsul.system.reactor_types import IStreamTransport
from txconsul.system.sockets import acknowledge_now, limit_unsent_bytes, seconds_without_progress, unacknowledged_bytes

#: Bytes that are read from one connection in one turn.
READ_BYTES_MAX = 1 << 16
#: Unsent bytes above which a producer is paused; Twisted's own transports use the same limit.
WRITE_BYTES_HELD_MAX = 1 << 16
#: Bytes that are joined for one send; the kernel rarely accepts more at once.
SEND_BYTES_MAX = 1 << 18

_log = Logger()


#: An address in the form of the socket module, which depends on the family.
SocketName = tuple[str, int] | tuple[str, int, int, int] | str


def address_of(family: int, name: Any) -> IPv4Address | IPv6Address | UNIXAddress:
    """Convert an address of the socket module to Twisted's."""
    if family == socket.AF_INET:
        return IPv4Address("TCP", *name)
    if family == socket.AF_INET6:
        host = strip_ipv4_mapping(name[0])
        return IPv6Address("TCP", *name) if ":" in host else IPv4Address("TCP", host, name[1])
    return UNIXAddress(name or None)


@implementer(IStreamTransport, ITCPTransport, IBufferedDescriptor)
class Stream:
    """
    A connected socket, its protocol, and the data that is not sent yet.

    C{disconnecting}, C{_write_ended}, C{_is_shut_down} and C{_lost} are never reset; C{_lost} implies no other flag.
    C{_is_shut_down} implies C{_write_ended}. C{_producer_paused} implies C{_producer_streaming}, and that a producer
    was registered. Until C{_lost}, C{_reading} and C{_writing} say what the poller waits for.
    """

    __slots__ = (
        "_before_send",
        "_close_reason",
        "_close_timer",
        "_family",
        "_half_closeable",
        "_is_shut_down",
        "_lost",
        "_on_lost",
        "_peer",
        "_poller",
        "_producer",
        "_producer_paused",
        "_producer_streaming",
        "_protocol",
        "_reactor",
        "_reading",
        "_recv",
        "_resets",
        "_send",
        "_sending",
        "_size",
        "_socket",
        "_unsent",
        "_write_ended",
        "_writing",
        "disconnecting",
    )

    def __init__(self, connected: socket.socket, peer: SocketName, reactor: IReactorTime, poller: Poller) -> None:
        self._socket = connected
        self._peer = peer
        self._family = connected.family
        self._recv = connected.recv
        self._send = connected.send
        self._reactor = reactor
        self._poller = poller
        self._protocol: Any = None
        self._on_lost: Callable[[], object] | None = None
        self._unsent: list[bytes | memoryview] = []
        self._size = 0
        self._before_send: Callable[[], object] | None = None
        self._sending = False  # flush is due at the end of this turn
        self._reading = True
        self._writing = False
        self._write_ended = self._is_shut_down = False
        self._lost = False
        self._close_reason: BaseException | None = None
        self._close_timer: IDelayedCall | None = None
        self._producer: Any = None
        self._producer_streaming = False
        self._producer_paused = False
        self._half_closeable = False
        self.disconnecting = self._resets = False

    def start(self, protocol: IProtocol, on_lost: Callable[[], object] | None = None) -> None:
        """Connect the protocol, and start reading. @param on_lost: called after its C{connectionLost}."""
        self._on_lost = on_lost
        self._protocol = protocol
        self._half_closeable = IHalfCloseableProtocol.providedBy(protocol)
        self._poller.add(self)
        try:
            protocol.makeConnection(self)
        except Exception:
            _log.failure("protocol failed to start")
            self.connectionLost(Failure())

    # ---- the poller's side ----

    def fileno(self) -> int:
        """The socket's number, or -1."""
        return self._socket.fileno()

    def logPrefix(self) -> str:
        return type(self._protocol).__name__

    def doRead(self) -> BaseException | None:  # type: ignore[override]
        """Pass the socket's data to the protocol. Return why the connection has ended, if it has."""
        try:
            data = self._recv(READ_BYTES_MAX)
        except BlockingIOError, InterruptedError:
            return None
        except OSError:
            return ConnectionLost()
        if not data:
            return self._on_end_of_input()
        if not self.disconnecting:  # later input is still read: unread data would turn the close into a reset
            self._protocol.dataReceived(data)
        return None if self._sending else self._close_reason

    def _on_end_of_input(self) -> BaseException | None:
        if not (self._half_closeable or self.disconnecting):
            return ConnectionDone()
        self._reading = False
        self._poller.change(self, False, self._writing)
        if not self.disconnecting:
            self._protocol.readConnectionLost()
        return self._close_reason

    def doWrite(self) -> BaseException | None:  # type: ignore[override]
        """The socket is writable: send what was written, then ask the producer for more."""
        close_reason = self.flush()
        producer = self._producer
        if close_reason is not None or self._unsent or producer is None:
            return close_reason
        if self._producer_paused or not self._producer_streaming:
            self._producer_paused = False
            producer.resumeProducing()
            return self.flush()
        return None

    def connectionLost(self, reason: Failure) -> None:
        """Close the socket, and report it to the protocol and the producer."""
        if self._lost:
            return
        self._lost = True
        timer, self._close_timer = self._close_timer, None
        if timer is not None and timer.active():
            timer.cancel()
        self._poller.remove(self)
        if self._resets and self.disconnecting and isinstance(reason.value, ConnectionDone) and not self._unsent:
            self._set_reset(False)
        self._socket.close()
        self._unsent = []
        self._before_send = None
        producer, self._producer = self._producer, None
        protocol, self._protocol = self._protocol, None
        if producer is not None:
            producer.stopProducing()
        protocol.connectionLost(reason)
        on_lost, self._on_lost = self._on_lost, None
        if on_lost is not None:
            on_lost()

    # ---- writing ----

    def write(self, data: bytes) -> None:
        """See L{ITCPTransport}. Data is dropped once the connection is lost, or closes without a producer."""
        if self._lost or self._write_ended or not data or (self.disconnecting and self._producer is None):
            return
        self._unsent.append(data)
        self._size += len(data)
        if not self._sending and not self._writing:
            self._sending = True
            self._poller.send(self)
        if self._size > WRITE_BYTES_HELD_MAX:
            self._limit_unsent()

    def writeSequence(self, data: Iterable[bytes]) -> None:
        self.write(b"".join(data))

    def call_before_send(self, function: Callable[[], object]) -> None:
        """Call a function before the next send or orderly close. So TLS encrypts the writes of a turn together."""
        if self._lost:
            return
        self._before_send = function
        if not self._sending:
            self._sending = True
            self._poller.send(self)

    def _limit_unsent(self) -> None:
        if not self._writing:
            close_reason = self.flush()
            if close_reason is not None:
                self._close_soon(close_reason)
                return
        if self._size > WRITE_BYTES_HELD_MAX and self._producer_streaming and not self._producer_paused:
            self._producer_paused = True
            self._producer.pauseProducing()

    def flush(self) -> BaseException | None:
        """
        Send until everything is sent or the socket accepts no more; then wait until it is writable.

        @return: why the connection has ended, if it has.
        """
        if self._lost:
            return None
        if (before_send := self._before_send) is not None:
            self._before_send = None
            before_send()
        self._sending = False
        unsent = self._unsent
        while unsent:
            piece_count = 1
            data = unsent[0]
            if len(unsent) > 1:
                size = len(data)
                while piece_count < len(unsent) and size < SEND_BYTES_MAX:
                    size += len(unsent[piece_count])
                    piece_count += 1
                if piece_count > 1:
                    data = b"".join(unsent[:piece_count])
            try:
                sent = self._send(data)
            except BlockingIOError, InterruptedError:
                sent = 0
            except OSError as error:
                return ConnectionLost(str(error))
            self._size -= sent
            if sent < len(data):
                unsent[:piece_count] = [memoryview(data)[sent:]]
                if not self._writing:
                    self._writing = True
                    self._poller.change(self, self._reading, True)
                return None
            del unsent[:piece_count]
        producer_has_more = self._producer is not None and (self._producer_paused or not self._producer_streaming)
        if self._writing is not producer_has_more:
            self._writing = producer_has_more
            self._poller.change(self, self._reading, producer_has_more)
        if self._write_ended and self._close_reason is None:
            self._shutdown()
        if self.disconnecting and not producer_has_more:
            return self._close_reason or ConnectionDone()
        return self._close_reason

    def _close_soon(self, why: BaseException) -> None:
        """The connection ended during a call of the protocol: report it in a later turn."""
        if self._close_reason is None:
            self._close_reason = why
            self._reactor.callLater(0, self._close_now)

    def _close_now(self) -> None:
        if self._close_reason is not None:
            self.connectionLost(Failure(self._close_reason))

    def _shutdown(self) -> None:
        if self._is_shut_down:
            return
        self._is_shut_down = True
        try:
            self._socket.shutdown(socket.SHUT_WR)
        except OSError:
            return  # the connection is lost; the poller will report it
        if self._half_closeable:
            self._protocol.writeConnectionLost()

    # ---- closing ----

    def loseConnection(self) -> None:
        """See L{ITCPTransport}: close once everything written is sent, and the producer has nothing more."""
        if self._lost or self.disconnecting:
            return
        if self._before_send is not None:
            self._before_send()
        self.disconnecting = True
        if self._writing:
            return
        if self._producer is not None:  # it may still write in this turn
            self._writing = True
            self._poller.change(self, self._reading, True)
            if not self._sending:
                self._sending = True
                self._poller.send(self)
        elif not self._unsent:
            self._close_soon(ConnectionDone())

    def close_when_stalled(self, seconds: float) -> None:
        """Call L{loseConnection} after so many seconds, counted from now or from when the peer last takes data."""
        if self._close_timer is None and not self._lost:
            self._close_timer = self._reactor.callLater(seconds, self._close_if_stalled, seconds)

    def _close_if_stalled(self, seconds: float) -> None:
        if (left := seconds - self.stalled_seconds()) > 0:
            self._close_timer = self._reactor.callLater(left, self._close_if_stalled, seconds)
        else:
            self.loseConnection()

    def loseWriteConnection(self) -> None:
        """See L{ITCPTransport}: half-close once everything written is sent; continue reading."""
        if self._lost or self.disconnecting or self._write_ended:
            return
        self._write_ended = True
        if not self._unsent:
            self._shutdown()

    def abortConnection(self) -> None:
        """See L{ITCPTransport}: reset the connection at once; unsent data is lost."""
        if self._lost:
            return
        self.disconnecting = self._write_ended = True
        self._set_reset(True)
        self._unsent = []
        self._size = 0
        self._close_soon(ConnectionAborted())

    def reset_if_cut(self) -> None:
        """Reset the connection unless L{loseConnection} completes, also if this process is killed."""
        self._set_reset(True)

    def _set_reset(self, resets: bool) -> None:
        self._resets = resets
        with suppress(OSError):  # the connection is lost already
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", resets, 0))

    # ---- producers ----

    def registerProducer(self, producer: Any, streaming: bool) -> None:
        if self._producer is not None:
            raise RuntimeError(f"cannot register producer {producer!r}: {self._producer!r} is registered")
        if self._lost:
            producer.stopProducing()
            return
        self._producer = producer
        self._producer_streaming = streaming
        self._producer_paused = False
        if (bulk_poller := getattr(producer, "bulk_poller", None)) is not None:
            self._move_to(bulk_poller.get(self._reactor))
        if not streaming and not self._writing:
            # A pull producer is called once a turn while the socket is writable.
            self._writing = True
            self._poller.change(self, self._reading, True)

    def _move_to(self, poller: Poller) -> None:
        self._poller.remove(self)
        self._poller = poller
        poller.add(self)
        if self._writing or not self._reading:
            poller.change(self, self._reading, self._writing)

    def unregisterProducer(self) -> None:
        self._producer = None
        self._producer_streaming = self._producer_paused = False

    def pauseProducing(self) -> None:
        """See L{IPushProducer}: stop reading."""
        if self._reading and not self._lost:
            self._reading = False
            self._poller.change(self, False, self._writing)

    def resumeProducing(self) -> None:
        """See L{IPushProducer}: read again."""
        if not self._reading and not self._lost:
            self._reading = True
            self._poller.change(self, True, self._writing)

    def stopProducing(self) -> None:
        self.loseConnection()

    # ---- addresses and options ----

    def getPeer(self) -> IAddress:  # type: ignore[override]  # also of a unix socket
        """The other side's address."""
        return address_of(self._family, self._peer)

    def getHost(self) -> IAddress:  # type: ignore[override]
        """This side's address; C{OSError} once the connection is lost."""
        return address_of(self._family, self._socket.getsockname())

    def acknowledge(self) -> None:
        """
        Acknowledge the received bytes now, because the rest of a message is missing. A proxy with Nagle's algorithm
        holds that back until then, which would take 40 ms.
        """
        acknowledge_now(self._socket)

    def limit_kernel_buffer(self, size: int) -> None:
        """Let the kernel take only so many bytes that it cannot send yet."""
        limit_unsent_bytes(self._socket, size)

    def stalled_seconds(self) -> float:
        """See L{txconsul.net.stream.stalled_seconds}."""
        return seconds_without_progress(self._socket)

    def undelivered_bytes(self) -> int:
        """Return how many written bytes have not reached the peer's machine, as far as the system tells."""
        return self._size + unacknowledged_bytes(self._socket)

    def getTcpNoDelay(self) -> bool:
        return bool(self._socket.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY))

    def setTcpNoDelay(self, enabled: bool) -> None:
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, enabled)

    def getTcpKeepAlive(self) -> bool:
        return bool(self._socket.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE))

    def setTcpKeepAlive(self, enabled: bool) -> None:
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, enabled)


def limit_kernel_buffer(transport: object, size: int = SEND_BYTES_MAX) -> None:
    """
    Call L{Stream.limit_kernel_buffer} if a transport has it. Otherwise a paused producer is resumed only after the peer
    has read more than a megabyte, and a slow reader looks like one that does not read.
    """
    if (method := getattr(transport, "limit_kernel_buffer", None)) is not None:
        method(size)


def stalled_seconds(transport: object) -> float:
    """
    Return for how long the peer has taken no data; infinite if the transport cannot tell. A long pause of a producer
    does not show that: it ends only after the peer has read a third of the kernel's buffer, which can have megabytes.
    """
    method = getattr(transport, "stalled_seconds", None)
    return inf if method is None else float(method())


def reset_if_cut(transport: object) -> None:
    """
    Call L{Stream.reset_if_cut} if a transport has it, before data whose end is the end of the connection. TLS and
    Twisted's own C{abortConnection} show a cut by themselves.
    """
    if (method := getattr(transport, "reset_if_cut", None)) is not None:
        method()
