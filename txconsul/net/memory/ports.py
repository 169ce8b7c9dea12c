"""
Ports of hosts on the simulated wire, and connection attempts.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from twisted.internet.address import IPv4Address, IPv6Address, UNIXAddress
from twisted.internet.defer import Deferred, succeed
from twisted.internet.error import ConnectingCancelledError, ConnectionRefusedError, NoProtocol, TimeoutError
from twisted.internet.interfaces import IAddress, IDelayedCall, IListeningPort, IProtocol, IProtocolFactory
from twisted.internet.protocol import DatagramProtocol
from twisted.logger import Logger
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.basics.backoff import Backoff
from txconsul.net.memory.stream import MemoryStream

if TYPE_CHECKING:
    from txconsul.net.memory import MemoryNetwork

#: Seconds until a connection attempt without a response is repeated (RFC 6298).
SYN_RETRY = Backoff(1.0, 120.0)
#: The largest payload of UDP over IPv4.
DATAGRAM_BYTES_MAX = 65507

_log = Logger()


def _address(kind: str, host: str, port: int) -> IPv4Address | IPv6Address:
    if ":" in host:
        return IPv6Address(kind, host, port)  # type: ignore[arg-type]
    return IPv4Address(kind, host, port)  # type: ignore[arg-type]


def is_loopback(address: str) -> bool:
    return address == "::1" or address.startswith("127.")


@implementer(IListeningPort)
class Port:
    """A port of a host, for connections or for datagrams."""

    def __init__(self, network: MemoryNetwork, kind: str, interface: str, number: int) -> None:
        self.network = network
        self.kind = kind
        self.interface = interface
        self.number = number
        self.open = False

    def startListening(self) -> None:
        self.network.bind(self)
        self.open = True

    def stopListening(self) -> Deferred[None]:
        """See L{IListeningPort}. Connections stay open."""
        if self.open:
            self.open = False
            self.network.unbind(self)
            self.stopped()
        return succeed(None)

    def stopped(self) -> None:
        """Called when listening has ended."""

    def getHost(self) -> IAddress:
        if self.kind == "UNIX":
            return UNIXAddress(self.interface)
        return _address(self.kind, self.interface or "0.0.0.0", self.number)


class StreamPort(Port):
    """Accepts connections."""

    def __init__(
        self, network: MemoryNetwork, kind: str, interface: str, number: int, factory: IProtocolFactory
    ) -> None:
        super().__init__(network, kind, interface, number)
        self._factory = factory

    def startListening(self) -> None:
        super().startListening()
        self._factory.doStart()

    def stopped(self) -> None:
        self._factory.doStop()

    def accept(self, stream: MemoryStream) -> None:
        """Accept a connection, in a later turn of the process."""
        self.network.clock.callLater(0, self._start_protocol, stream)

    def _start_protocol(self, stream: MemoryStream) -> None:
        try:
            protocol = self._factory.buildProtocol(stream.getPeer()) if self.open else None
        except Exception:
            _log.failure("no protocol for a new connection")
            protocol = None
        if protocol is None:
            stream.abortConnection()
        elif not stream.is_lost:
            stream.start(protocol)


class DatagramPort(Port):
    """
    A UDP port, which is also the C{transport} of its protocol.

    @ivar lost: number of datagrams that were too large or had no route.
    """

    def __init__(self, network: MemoryNetwork, interface: str, number: int, receiver: DatagramProtocol) -> None:
        super().__init__(network, "UDP", interface, number)
        self._receiver = receiver
        self._to: tuple[str, int] | None = None
        self.lost = 0

    def startListening(self) -> None:
        super().startListening()
        self._receiver.makeConnection(self)  # type: ignore[arg-type]  # this has the part of IUDPTransport that is used

    def stopped(self) -> None:
        self._receiver.doStop()

    def connect(self, host: str, port: int) -> None:
        """Send to and receive from this address only; C{connectionRefused()} is called if the port is closed there."""
        self._to = (host, port)

    def write(self, data: bytes, address: tuple[str, int] | None = None) -> None:
        """
        Send a datagram, which may get lost.

        @param address: the destination; None after L{connect}.
        """
        to = address or self._to
        if not self.open or to is None:
            return
        network, wire = self.network, self.network.wire
        host, port = to[0], to[1]
        name = network.host_at(host)
        if len(data) > DATAGRAM_BYTES_MAX or name is None:
            self.lost += 1
            return
        sender = (network.own_address(host, self.interface), self.number)
        for seconds in wire.datagram_delays(network.name, name, len(data)):
            wire.clock.callLater(seconds, self._arrive, bytes(data), sender, name, host, port)

    def _arrive(self, data: bytes, sender: tuple[str, int], name: str, host: str, port: int) -> None:
        wire = self.network.wire
        if name not in wire.hosts or not wire.can_reach(self.network.name, name):
            return
        if wire.is_blocked(self.network.name, name, "UDP", port):
            return
        remote = wire.port_at(name, "UDP", host, port)
        if isinstance(remote, DatagramPort):
            if remote.network.paused():
                remote.network.clock.callLater(0, remote.take, data, sender)
            else:
                remote.take(data, sender)
        elif self._to == (host, port) and self.open and wire.can_reach(name, self.network.name):
            self.network.clock.callLater(0, self._on_refused)

    def _on_refused(self) -> None:
        if self.open:
            self._receiver.connectionRefused()

    def take(self, data: bytes, sender: tuple[str, int]) -> None:
        """Pass an arrived datagram to the protocol, unless the port is closed or connected to another sender."""
        if not self.open or (self._to is not None and self._to != sender):
            return
        try:
            self._receiver.datagramReceived(data, sender)
        except Exception:
            _log.failure("unhandled error while receiving a datagram")


class MemoryConnectionAttempt:
    """
    A connection attempt.

    @ivar done: fires with the protocol; cancelling it ends the attempt.
    """

    def __init__(
        self,
        network: MemoryNetwork,
        factory: IProtocolFactory,
        seconds: float,
        host: str,
        port: int | str,
        bound: str = "",
    ) -> None:
        """
        @param seconds: the timeout.
        @param port: a unix socket's path if C{host} is empty.
        @param bound: the source address.
        """
        self._network = network
        self._factory = factory
        self._host = host
        self._port = port
        self._bound = bound
        self._streams: tuple[MemoryStream, MemoryStream] | None = None
        self._attempts = 0
        self._retry_call: IDelayedCall
        self.done: Deferred[IProtocol] = Deferred(self._on_cancelled)
        factory.doStart()
        self._timeout = network.clock.callLater(seconds, self._fail, TimeoutError())
        self._send_syn()

    def _send_syn(self) -> None:
        wire, network = self._network.wire, self._network
        if self._attempts and not network.alive:  # its timeout has ended with the process
            return
        name = network.host_at(self._host) if self._host else network.name
        if name is not None:
            wire.clock.callLater(wire.stream_delay(network.name, name), self._arrive, name)
        self._attempts += 1
        self._retry_call = wire.clock.callLater(SYN_RETRY.pause(self._attempts), self._send_syn)

    def _arrive(self, name: str) -> None:
        """Let the host C{name} accept or refuse the connection, unless the link is cut or the port is blocked."""
        network, wire = self._network, self._network.wire
        if self.done.called or name not in wire.hosts or not wire.can_reach(network.name, name):
            return
        if wire.is_blocked(network.name, name, "TCP", self._port):
            return
        if self._streams is None:
            kind = "TCP" if self._host else "UNIX"
            listener = wire.port_at(name, kind, self._host or str(self._port), self._port)
            if not isinstance(listener, StreamPort):
                self._respond(name, self._fail, ConnectionRefusedError())
                return
            self._streams = self._create_streams(listener.network)
            listener.accept(self._streams[1])
        self._respond(name, self._on_accepted)

    def _create_streams(self, remote: MemoryNetwork) -> tuple[MemoryStream, MemoryStream]:
        network = self._network
        local_address: IAddress
        remote_address: IAddress
        if isinstance(self._port, int):
            local_address = _address("TCP", network.own_address(self._host, self._bound), network.free_port("TCP"))
            remote_address = _address("TCP", self._host, self._port)
        else:
            local_address, remote_address = UNIXAddress(None), UNIXAddress(self._port)
        local = MemoryStream(network.wire, network, local_address, remote_address)
        remote_stream = MemoryStream(network.wire, remote, remote_address, local_address)
        local.other, remote_stream.other = remote_stream, local
        return local, remote_stream

    def _respond(self, name: str, function: Callable[..., object], *arguments: object) -> None:
        """Call C{function} when the response of the host C{name} has crossed the wire, unless it is cut."""
        network, wire = self._network, self._network.wire

        def on_arrival() -> None:
            if network.alive and wire.can_reach(name, network.name):
                network.clock.callLater(0, function, *arguments)

        wire.clock.callLater(wire.stream_delay(name, network.name), on_arrival)

    def _on_accepted(self) -> None:
        if self.done.called or self._streams is None:
            return
        stream = self._streams[0]
        try:
            protocol = self._factory.buildProtocol(stream.getPeer())
        except Exception:
            self._fail(Failure())
            return
        if protocol is None:
            self._fail(NoProtocol("the factory made no protocol"))
            return
        self._cancel_timers()
        stream.ended = self._factory.doStop
        stream.start(protocol)
        self.done.callback(protocol)

    def _on_cancelled(self, _: Deferred[IProtocol]) -> None:
        if self._host and isinstance(self._port, int):
            address: IAddress = _address("TCP", self._host, self._port)
        else:
            address = UNIXAddress(str(self._port))
        self._fail(ConnectingCancelledError(address))

    def _fail(self, reason: Exception | Failure) -> None:
        if self.done.called:
            return
        self._cancel_timers()
        if self._streams is not None:
            self._streams[0].die(silent=False)
        self._factory.doStop()
        self.done.errback(reason)

    def _cancel_timers(self) -> None:
        for call in (self._retry_call, self._timeout):
            if call.active():
                call.cancel()
