"""
Sends one query to one DNS server, and waits for its response.

A query has a random ID and usually a socket of its own, so responses are hard to forge (RFC 5452 4).
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random

from twisted.internet.defer import Deferred
from twisted.internet.error import ConnectionLost
from twisted.internet.interfaces import IDelayedCall, IListeningPort
from twisted.internet.protocol import DatagramProtocol, Factory
from twisted.protocols.basic import Int16StringReceiver
from twisted.python.failure import Failure

from txconsul.api.dns.message import NOERROR, NXDOMAIN, Malformed, Message, Question, decode, encode, trim_cut_response
from txconsul.errors import drop_frames
from txconsul.interfaces import INetwork
from txconsul.language.dns_names import lower_name

#: While so many UDP sockets are open, queries share them, so that files are left for the rest of the agent.
OWN_SOCKETS_MAX = 64
#: A shared socket takes so many queries. Then the next one gets another random port.
SOCKET_QUERIES_MAX = 64
#: With so many sockets, the newest one of each server takes all further queries.
SOCKETS_MAX = 256
#: The reason of an exchange whose time is over.
TIMED_OUT = "TimeoutError"

#: The host and the port of a DNS server.
Nameserver = tuple[str, int]
#: A response, as it was received and decoded.
Received = tuple[bytes, Message]


class Exchange:
    """
    One query that waits for its response.

    @ivar result: fires with the response, or with the reason why there is none. It does not fail.
    @ivar timer: ends the exchange when its time is over.
    @ivar release: frees its socket.
    """

    def __init__(self, packet: bytes, question: Question) -> None:
        self.packet = packet
        self._question = question
        self.result: Deferred[Received | str] = Deferred()
        self.has_ended = False
        self.timer: IDelayedCall | None = None
        self.release: Callable[[], object] | None = None

    def receive(self, packet: bytes) -> None:
        """End the exchange if a packet is the response to its query."""
        packet = trim_cut_response(packet)
        try:
            message = decode(packet)
        except Malformed:
            return
        if not message.questions and message.rcode != NXDOMAIN and (message.truncated or message.rcode != NOERROR):
            # Some servers send only a header. It can lead to the next server or to TCP, but says nothing about a name.
            message.questions, message.answer, message.authority, message.additional = [self._question], [], [], []
            packet = encode(message)
        if not message.response or packet[:2] != self.packet[:2] or len(message.questions) != 1:
            return
        echoed, asked = message.questions[0], self._question
        if (echoed.type, echoed.class_, lower_name(echoed.name)) == (asked.type, asked.class_, lower_name(asked.name)):
            self.end((packet, message))

    def fail(self, failure: Failure) -> None:
        """End the exchange because of an error."""
        drop_frames(failure)
        self.end(type(failure.value).__name__)

    def end(self, result: Received | str) -> None:
        """End the exchange, unless it has ended."""
        if self.has_ended:
            return
        self.has_ended = True
        timer, release, self.timer, self.release = self.timer, self.release, None, None
        if timer is not None and timer.active():
            timer.cancel()
        if release is not None:
            release()
        self.result.callback(result)


class _UDPSocket(DatagramProtocol):
    """
    A socket for queries to one server. Datagrams of others are ignored. It is closed when no query waits.

    @ivar waiting: the exchanges by their IDs.
    @ivar queries: how many it has taken.
    """

    noisy = False

    def __init__(self, server: Nameserver, on_close: Callable[[_UDPSocket], None]) -> None:
        self.server = server
        self._sender = server[0].partition("%")[0], server[1]  # the address of a response has no zone
        self.waiting: dict[bytes, Exchange] = {}
        self.queries = 0
        self._on_close = on_close
        self._port: IListeningPort | None = None

    def add(self, exchange: Exchange) -> None:
        """Take a query, and send it as soon as the socket is open."""
        id = exchange.packet[:2]
        self.waiting[id] = exchange
        self.queries += 1
        exchange.release = lambda: self._remove(id)
        if self._port is not None:
            self._send(exchange)

    def opened(self, port: IListeningPort) -> None:
        """Send the queries that have waited for the socket."""
        if not self.waiting:
            port.stopListening()
            return
        self._port = port
        self.transport.connect(*self.server)  # type: ignore[union-attr]
        for exchange in [*self.waiting.values()]:
            self._send(exchange)

    def _send(self, exchange: Exchange) -> None:
        try:
            if not exchange.has_ended:
                self.transport.write(exchange.packet, None)  # type: ignore[union-attr]
        except Exception:
            exchange.fail(Failure())

    def _remove(self, id: bytes) -> None:
        del self.waiting[id]
        if not self.waiting:
            self._on_close(self)
            port, self._port = self._port, None
            if port is not None:
                port.stopListening()

    def fail(self, failure: Failure) -> None:
        """End all exchanges because of an error."""
        self._on_close(self)
        for exchange in [*self.waiting.values()]:
            exchange.fail(failure)

    def datagramReceived(self, datagram: bytes, addr: tuple[str, int]) -> None:
        if addr[:2] == self._sender and (exchange := self.waiting.get(datagram[:2])) is not None:
            exchange.receive(datagram)

    def connectionRefused(self) -> None:
        if self.waiting:
            self.fail(Failure(ConnectionRefusedError()))

    stopProtocol = connectionRefused


class _TCPQuery(Int16StringReceiver):
    """One query and its response over TCP. @param seconds: for the response, after the connection is made."""

    def __init__(self, exchange: Exchange, seconds: float) -> None:
        self._exchange = exchange
        self._seconds = seconds

    def connectionMade(self) -> None:
        assert self.transport is not None
        if self._exchange.timer is None:
            self.transport.loseConnection()
            return
        self._exchange.timer.reset(self._seconds)
        self._exchange.release = self.transport.loseConnection
        self.sendString(self._exchange.packet)

    def stringReceived(self, string: bytes) -> None:
        self._exchange.receive(string)
        self._exchange.end("a response to another question")

    def connectionLost(self, reason: Failure = Failure(ConnectionLost())) -> None:  # noqa: B008
        self._exchange.end(type(reason.value).__name__)


class Exchanges:
    """Starts exchanges, and has their sockets. @param rng: for IDs; it must be unpredictable."""

    def __init__(self, network: INetwork, rng: Random) -> None:
        self._network = network
        self._rng = rng
        self._open: set[_UDPSocket] = set()
        self._newest: dict[Nameserver, _UDPSocket] = {}

    def start(self, packet: bytes, question: Question, server: Nameserver, udp: bool, seconds: float) -> Exchange:
        """Send a query with a new ID. @param seconds: the timeout."""
        shared_socket = self._socket_to_share(server) if udp else None
        while True:
            id = self._rng.getrandbits(16).to_bytes(2, "big")
            if shared_socket is None or id not in shared_socket.waiting:
                break
        exchange = Exchange(id + packet[2:], question)
        exchange.timer = self._network.clock.callLater(seconds, exchange.end, TIMED_OUT)
        if shared_socket is not None:
            shared_socket.add(exchange)
        elif udp:
            self._open_socket(exchange, server)
        else:
            self._connect(exchange, server, seconds)
        return exchange

    def _socket_to_share(self, server: Nameserver) -> _UDPSocket | None:
        newest, count = self._newest.get(server), len(self._open)
        if newest is None or count < OWN_SOCKETS_MAX:
            return None
        return newest if newest.queries < SOCKET_QUERIES_MAX or count >= SOCKETS_MAX else None

    def _open_socket(self, exchange: Exchange, server: Nameserver) -> None:
        self._newest[server] = socket = _UDPSocket(server, self._forget)
        self._open.add(socket)
        socket.add(exchange)
        interface = r"\:\:" if ":" in server[0] else "0.0.0.0"
        opening: Deferred[IListeningPort] = self._network.datagrams(f"udp:0:interface={interface}", socket)
        opening.addCallback(socket.opened).addErrback(socket.fail)

    def _forget(self, socket: _UDPSocket) -> None:
        self._open.discard(socket)
        if self._newest.get(socket.server) is socket:
            del self._newest[socket.server]

    def _connect(self, exchange: Exchange, server: Nameserver, seconds: float) -> None:
        host = server[0].replace(":", r"\:")
        factory = Factory.forProtocol(lambda: _TCPQuery(exchange, seconds))  # type: ignore[arg-type]
        factory.noisy = False
        connecting: Deferred[object] = self._network.connect(f"tcp:{host}:{server[1]}", factory)
        if exchange.release is None and not exchange.has_ended:
            exchange.release = connecting.cancel
        connecting.addCallbacks(lambda _: None, exchange.fail)
