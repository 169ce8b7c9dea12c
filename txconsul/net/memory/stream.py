"""
One side of a connection on the simulated wire: a Twisted transport without a socket.

Data arrives in order. Lost packets, and a cut that is healed in time, appear as delay. At most L{WINDOW_BYTES} are in
transit or unread; further data waits here, and producers are paused.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any

from twisted.internet.error import ConnectionAborted, ConnectionDone, ConnectionLost
from twisted.internet.interfaces import (
    IAddress,
    IDelayedCall,
    IHalfCloseableProtocol,
    IProtocol,
    ITCPTransport,
)
from twisted.logger import Logger
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.basics.backoff import Backoff
from txconsul.net.memory.link import PACKET_BYTES
from txconsul.system.reactor_types import IStreamTransport

if TYPE_CHECKING:
    from txconsul.net.memory import MemoryNetwork, Wire

#: Bytes that can be sent before the other side reads: about the size of both kernels' buffers.
WINDOW_BYTES = 1 << 18
#: Bytes that a protocol receives in one call.
READ_BYTES_MAX = 1 << 16
#: Unsent bytes above which a producer is paused; Twisted's own transports use the same limit.
WRITE_BYTES_HELD_MAX = 1 << 16
#: The pauses before retransmissions (RFC 6298). The limits are those of Linux.
RETRY = Backoff(0.2, 120.0)
#: Seconds without an acknowledgement after which Linux closes a connection (tcp_retries2 of 15).
GIVE_UP_SECONDS = 924.6

_log = Logger()


class _End:
    """The last segment of a direction: C{FIN} or C{RST}."""


_FIN, _RST = _End(), _End()


@implementer(IStreamTransport, ITCPTransport)
class MemoryStream:
    """
    The transport of one protocol.

    @ivar other: the other side.
    @ivar disconnecting: whether it is closing.
    @ivar ended: called after the protocol's C{connectionLost}.
    @ivar network: of its host.
    @ivar is_forgotten: a firewall drops its packets.
    """

    def __init__(self, wire: Wire, network: MemoryNetwork, host: IAddress, peer: IAddress) -> None:
        """@param host: this side's address as a Twisted object; C{peer}: the other side's."""
        self.other: MemoryStream
        self.network = network
        self.disconnecting = self.is_forgotten = False
        self.ended: Callable[[], object] = lambda: None
        self._wire = wire
        self._host = host
        self._peer = peer
        self._protocol: Any = None
        self._half_closeable = False
        self._lost = False
        self._closing: BaseException | None = None
        # Sending: data beyond the window, bytes that the other side has not read, and segments in transit.
        self._unsent: deque[bytes] = deque()
        self._unsent_bytes = 0
        self._unread = 0
        self._transit: deque[list[bytes] | _End] = deque()
        self._held: deque[list[bytes] | _End] = deque()  # waits for room in the queue of a link
        self._held_until = 0.0
        self._segment: list[bytes] | None = None
        self._segment_created_at = -1.0
        self._arrives = 0.0
        self._due = 0
        self._retry_call: IDelayedCall | None = None
        self._retries = 0
        self._retrying_since = -1.0
        self._write_ended = False
        self._fin_sent = False
        # Receiving.
        self._inbox: deque[bytes | _End] = deque()
        self._reading = True
        self._read_soon = False
        self._read_over = False
        self._producer: Any = None
        self._producer_streaming = False
        self._producer_paused = False
        self._options = {"no_delay": True, "keep_alive": True}

    @property
    def is_lost(self) -> bool:
        """Whether the connection has ended."""
        return self._lost

    def start(self, protocol: IProtocol) -> None:
        """Connect the protocol."""
        self._protocol = protocol
        self._half_closeable = IHalfCloseableProtocol.providedBy(protocol)
        self.network.streams[self] = None
        try:
            protocol.makeConnection(self)
        except Exception:
            _log.failure("protocol failed to start")
            self._finish(Failure(), _RST)
        else:
            self._read_later()

    # ---- writing ----

    def write(self, data: bytes) -> None:
        """See L{ITCPTransport}. Data is dropped once the connection is lost, or closes without a producer."""
        if self.disconnecting and (self._producer is None or self._closing is not None):
            return
        if self._lost or self._write_ended or not data:
            return
        if not self._unsent and self._unread + len(data) <= WINDOW_BYTES:
            self._emit(bytes(data))
            return
        self._unsent.append(bytes(data))
        self._unsent_bytes += len(data)
        self._flush()
        if self._unsent_bytes > WRITE_BYTES_HELD_MAX and self._producer_streaming and not self._producer_paused:
            self._producer_paused = True
            self._producer.pauseProducing()

    def writeSequence(self, data: Iterable[bytes]) -> None:
        self.write(b"".join(data))

    def _emit(self, data: bytes) -> None:
        """Send data; writes at the same time share a segment."""
        self._unread += len(data)
        if self._held or (self.network.name, self.other.network.name) in self._wire.queues:
            self._hold([data[start : start + PACKET_BYTES]] for start in range(0, len(data), PACKET_BYTES))
            return
        now = self._wire.clock.seconds()
        if self._segment is not None and self._segment_created_at == now:
            self._segment.append(data)
            return
        self._segment, self._segment_created_at = [data], now
        self._send_segment(self._segment)

    def _hold(self, segments: Iterable[list[bytes] | _End]) -> None:
        """Send segments as the queue of the link takes them."""
        is_first = not self._held
        self._held.extend(segments)
        if is_first:
            self._schedule_held()

    def _schedule_held(self) -> None:
        if self._held:
            self._wire.clock.callLater(max(0.0, self._held_until - self._wire.clock.seconds()), self._send_held)

    def _send_held(self) -> None:
        if self._held:
            segment = self._held.popleft()
            self._send_segment(segment, 0 if isinstance(segment, _End) else len(segment[0]))
            queue = self._wire.queues.get((self.network.name, self.other.network.name))
            self._held_until = 0.0 if queue is None else queue.free_at - queue.depth
            self._schedule_held()

    def _send_segment(self, segment: list[bytes] | _End, size: int = 0) -> None:
        if segment is _RST:
            self._held.clear()
        elif segment is _FIN and self._held:
            self._held.append(segment)
            return
        if segment is not self._segment:
            self._segment = None
        self._transit.append(segment)
        now = self._wire.clock.seconds()
        seconds = self._wire.stream_delay(self.network.name, self.other.network.name, size)
        self._arrives = max(self._arrives, now + seconds)
        self._wire.clock.callLater(self._arrives - now, self._arrive)

    def _flush(self) -> None:
        """Send as much as the window allows."""
        while self._unsent and (room := WINDOW_BYTES - self._unread) > 0:
            data = self._unsent.popleft()
            if len(data) > room:
                self._unsent.appendleft(data[room:])
                data = data[:room]
            self._unsent_bytes -= len(data)
            self._emit(data)
        has_more = self._producer is not None and (self._producer_paused or not self._producer_streaming)
        if self._unsent or (self.disconnecting and has_more):
            return
        if (self._write_ended or self.disconnecting) and not self._fin_sent:
            self._fin_sent = True
            self._send_segment(_FIN)
            if self._write_ended and self._half_closeable:
                self._protocol.writeConnectionLost()
        if self.disconnecting or (self._write_ended and self._read_over):
            self._close(ConnectionDone())

    # ---- in transit ----

    def _arrive(self) -> None:
        """A segment is due at the other side."""
        self._due += 1
        if self._retry_call is None:
            self._deliver()

    def _deliver(self) -> None:
        """Deliver the segments that are due, unless the connection is cut."""
        wire, other = self._wire, self.other
        while self._due and self._transit:
            item = self._transit[0]
            is_cut = self.is_forgotten or not wire.can_reach(self.network.name, other.network.name)
            if is_cut or not wire.is_up(other.network.name):
                if item is not _RST:
                    self._retry()
                    return
                # A reset is not retransmitted: it may get lost.
                self._transit.popleft()
                self._due -= 1
                continue
            self._transit.popleft()
            self._due -= 1
            self._retrying_since = -1.0
            if item is self._segment:
                self._segment = None
            if other._lost:
                if item is not _RST and not self._lost:
                    other._send_segment(_RST)
            elif isinstance(item, _End):
                other._receive(item)
            else:
                other._receive(b"".join(item))
        if not self._transit:
            self._due = 0

    def _retry(self) -> None:
        """Retransmit after a growing pause."""
        now = self._wire.clock.seconds()
        if self._retrying_since < 0:
            self._retrying_since, self._retries = now, 0
        elif now - self._retrying_since >= GIVE_UP_SECONDS:
            self._transit.clear()
            self._close(ConnectionLost("nothing was acknowledged"))
            return
        self._retries += 1
        self._retry_call = self._wire.clock.callLater(RETRY.pause(self._retries), self._retransmit)

    def _retransmit(self) -> None:
        self._retry_call = None
        self._deliver()

    # ---- receiving ----

    def _receive(self, segment: bytes | _End) -> None:
        """Queue a segment that has arrived at this side, and read it now or when the process runs again."""
        if segment is _RST:
            self._inbox.clear()
            if self._protocol is not None:
                self._close(ConnectionLost())
                return
        self._inbox.append(segment)
        if self._protocol is not None and not self.network.paused() and not self._read_soon:
            self._read()
        else:
            self._read_later()

    def _read_later(self) -> None:
        if self._inbox and not self._read_soon and self._protocol is not None:
            self._read_soon = True
            self.network.clock.callLater(0, self._read_now)

    def _read_now(self) -> None:
        self._read_soon = False
        self._read()

    def _read(self) -> None:
        """Pass received data to the protocol, unless it is paused."""
        while self._inbox and self._reading and not (self._lost or self._closing or self.disconnecting):
            item = self._inbox.popleft()
            if item is _RST:
                self._finish(Failure(ConnectionLost()), None)
                return
            if isinstance(item, _End):
                self._on_fin()
                return
            if len(item) > READ_BYTES_MAX:
                self._inbox.appendleft(item[READ_BYTES_MAX:])
                item = item[:READ_BYTES_MAX]
            try:
                self._protocol.dataReceived(item)
            except Exception:
                _log.failure("protocol failed")
                self._finish(Failure(), _RST)
                return
            self._acknowledge(len(item))

    def _on_fin(self) -> None:
        if not self._half_closeable:
            self._finish(Failure(ConnectionDone()), None if self._fin_sent else _FIN)
            return
        self._read_over = True
        try:
            self._protocol.readConnectionLost()
        except Exception:
            _log.failure("protocol failed")
            self._finish(Failure(), _RST)
            return
        if self._fin_sent and not self._closing:
            self._close(ConnectionDone())

    def _acknowledge(self, size: int) -> None:
        """Acknowledge read bytes, so that the other side can send more."""
        other = self.other
        other._unread -= size
        if other._unsent or other._producer is not None:
            seconds = self._wire.stream_delay(self.network.name, other.network.name)
            self._wire.clock.callLater(seconds, self._on_acknowledgement)

    def _on_acknowledgement(self) -> None:
        """Let the other side send more after this side's acknowledgement. While the link is cut, try again later."""
        other = self.other
        if other._lost:
            return
        if not self._wire.can_reach(self.network.name, other.network.name):
            self._wire.clock.callLater(RETRY.longest / 8, self._on_acknowledgement)
            return
        other._flush()
        if not other._unsent and other._producer is not None and other._producer_paused:
            other.network.clock.callLater(0, other._resume_producer)

    def _resume_producer(self) -> None:
        if self._producer is not None and self._producer_paused and not self._unsent and not self._lost:
            self._producer_paused = False
            if self._producer_streaming:
                self._producer.resumeProducing()
                self._continue_closing()
            else:
                self._pull()

    # ---- ending ----

    def loseConnection(self) -> None:
        """See L{ITCPTransport}: close once everything written is sent."""
        if self._lost or self.disconnecting:
            return
        self.disconnecting = True
        self._flush()

    def loseWriteConnection(self) -> None:
        """See L{ITCPTransport}: half-close; reading continues."""
        if self._lost or self.disconnecting or self._write_ended:
            return
        self._write_ended = True
        self._flush()

    def abortConnection(self) -> None:
        """See L{ITCPTransport}: close at once; unsent data is lost."""
        if self._lost or isinstance(self._closing, ConnectionAborted):
            return
        self.disconnecting = True
        self._unsent.clear()
        self._unsent_bytes = 0
        self._send_segment(_RST)
        self._closing = None
        self._close(ConnectionAborted())

    def _close(self, reason: BaseException) -> None:
        """End the connection in a later turn."""
        if self._closing is None and not self._lost:
            self._closing = reason
            self.network.clock.callLater(0, self._finish_closing)

    def _finish_closing(self) -> None:
        if self._closing is not None:
            self._finish(Failure(self._closing), None)

    def _finish(self, reason: Failure, last: _End | None) -> None:
        """End the connection: call the protocol, and send C{last} to the other side."""
        if self._lost:
            return
        if last is not None:
            self._send_segment(last)
        self._release()
        producer, self._producer = self._producer, None
        protocol, self._protocol = self._protocol, None
        if producer is not None:
            producer.stopProducing()
        if protocol is not None:
            protocol.connectionLost(reason)
        ended, self.ended = self.ended, lambda: None  # it may refer to the protocol: break the cycle
        ended()

    def _release(self) -> None:
        self._lost = True
        self._unsent.clear()
        self._inbox.clear()
        self.network.streams.pop(self, None)

    def die(self, silent: bool) -> None:
        """End the stream of a killed process without calling the protocol. The peer gets a reset unless C{silent}."""
        if self._lost:
            return
        self._release()
        self._producer = self._protocol = None
        self.ended = lambda: None
        if silent:
            self._held.clear()
            self._transit.clear()
        else:
            self._send_segment(_RST)

    # ---- producers ----

    def registerProducer(self, producer: Any, streaming: bool) -> None:
        if self._producer is not None:
            raise RuntimeError(f"cannot register producer {producer!r}: {self._producer!r} is registered")
        if self._lost or self._closing is not None:
            producer.stopProducing()
            return
        self._producer = producer
        self._producer_streaming = streaming
        self._producer_paused = False
        if not streaming:
            self.network.clock.callLater(0, self._pull)

    def unregisterProducer(self) -> None:
        self._producer = None
        self._producer_paused = False
        self._continue_closing()

    def _continue_closing(self) -> None:
        if self.disconnecting and self._closing is None and not self._lost:
            self._flush()

    def _pull(self) -> None:
        """Ask a pull producer for data once in each turn, for as long as the send window has room."""
        if self._producer is None or self._producer_streaming or self._lost or self._closing is not None:
            return
        if self._unsent or self._unread >= WINDOW_BYTES:
            self._producer_paused = True
            return
        self._producer.resumeProducing()
        self.network.clock.callLater(0, self._pull)

    def pauseProducing(self) -> None:
        """See L{IPushProducer}: stop reading."""
        self._reading = False

    def resumeProducing(self) -> None:
        """See L{IPushProducer}: read again."""
        if not self._reading and not self._lost:
            self._reading = True
            self._read_later()

    def stopProducing(self) -> None:
        """See L{IPushProducer}: no more input is wanted."""
        self.loseConnection()

    # ---- addresses and options ----

    def getPeer(self) -> IAddress:  # type: ignore[override]  # also of a unix socket
        """The other side's address."""
        return self._peer

    def getHost(self) -> IAddress:  # type: ignore[override]
        """This side's address."""
        return self._host

    def getTcpNoDelay(self) -> bool:
        return self._options["no_delay"]

    def setTcpNoDelay(self, enabled: bool) -> None:
        self._options["no_delay"] = bool(enabled)

    def getTcpKeepAlive(self) -> bool:
        return self._options["keep_alive"]

    def setTcpKeepAlive(self, enabled: bool) -> None:
        self._options["keep_alive"] = bool(enabled)
