"""
The network of the transport C{twisted}: Twisted's own ports and connections, set up as the default network's are.

Twisted's endpoints alone differ in ways that users would notice. They listen only for IPv4 on C{0.0.0.0}, keep 50
connections waiting, delay small writes, refuse a Unix socket that a killed agent left, and raise errors for datagrams
that cannot be sent.

UDP on a wildcard address still uses the agent's own socket.
"""

from __future__ import annotations

import os
import socket
import stat
from contextlib import suppress

from twisted.internet import tcp, udp, unix
from twisted.internet.address import IPv4Address, IPv6Address
from twisted.internet.defer import Deferred, maybeDeferred, succeed
from twisted.internet.error import CannotListenError, InvalidAddressError, MessageLengthError
from twisted.internet.interfaces import IAddress, IListeningPort, IProtocol, IProtocolFactory
from twisted.internet.protocol import DatagramProtocol
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.interfaces import INetwork
from txconsul.language.endpoint_strings import parse_datagrams, parse_description
from txconsul.net.datagrams import RECEIVE_BUFFER_BYTES
from txconsul.net.dual_stack import strip_ipv4_mapping
from txconsul.net.factory_wrapper import FactoryWrapper
from txconsul.net.listeners import BACKLOG, open_listener
from txconsul.net.reactor import DATAGRAM_BYTES_MAX, ReactorNetwork
from txconsul.system.sockets import limit_unsent_bytes, seconds_without_progress, set_datagram_buffers
from txconsul.system.umask import mode_by_umask


class TwistedNetwork(ReactorNetwork):
    """
    An L{INetwork} on the reactor of another one.

    @param below: looks up names, and listens for what Twisted's ports cannot do: other kinds of endpoint strings, and
        datagrams on a wildcard address, where a response must come from the address that got the request.
    """

    def __init__(self, below: INetwork) -> None:
        super().__init__(below.clock, below.resolve_all)
        self._below = below

    def listen(self, description: str, factory: IProtocolFactory) -> Deferred[IListeningPort]:
        kind, positional, named = parse_description(description)
        if kind in ("tcp", "tcp6") and positional:
            interface = named.get("interface", "::" if kind == "tcp6" else "")
            return maybeDeferred(lambda: self._listen_tcp(interface, int(positional[0]), factory))
        if kind == "unix" and positional:
            return maybeDeferred(self._listen_unix, positional[0], named.get("mode"), factory)
        listening: Deferred[IListeningPort] = self._below.listen(description, factory)
        return listening

    def datagrams(self, description: str, receiver: DatagramProtocol) -> Deferred[IListeningPort]:
        return maybeDeferred(self._listen_udp, description, receiver)

    def _listen_tcp(self, interface: str, number: int, factory: IProtocolFactory) -> IListeningPort:
        try:
            listener = open_listener(interface, number)
        except OSError as error:
            raise CannotListenError(interface, number, error) from error
        with listener:  # Twisted uses a copy
            listener.setblocking(False)
            port: IListeningPort = self.clock.adoptStreamPort(
                listener.fileno(), listener.family, _UnmappingFactory(factory)
            )
        port.transport = _TCPConnection  # type: ignore[attr-defined]  # it is a tcp.Port
        return port

    def _listen_unix(self, path: str, mode: str | None, factory: IProtocolFactory) -> IListeningPort:
        with suppress(OSError):  # listening then fails, with the reason
            if stat.S_ISSOCK(os.stat(path).st_mode):
                os.unlink(path)
        port = _UnixPort(os.fsencode(path), factory, BACKLOG, int(mode, 8) if mode else mode_by_umask(), self.clock)
        port.startListening()
        return port

    def _listen_udp(self, description: str, receiver: DatagramProtocol) -> Deferred[IListeningPort]:
        number, interface = parse_datagrams(description)
        if interface in ("", "0.0.0.0", "::") or "%" in interface:
            listening: Deferred[IListeningPort] = self._below.datagrams(description, receiver)
            return listening
        port = _UDPPort(number, receiver, interface, DATAGRAM_BYTES_MAX, self.clock)
        port.startListening()
        return succeed(port)


def _unmap(address: IAddress) -> IAddress:
    """Give an IPv4 peer of an IPv6 socket its IPv4 address, which limits and C{allow_write_http_from} compare."""
    if isinstance(address, IPv6Address) and ":" not in (host := strip_ipv4_mapping(address.host)):
        return IPv4Address("TCP", host, address.port)
    return address


@implementer(IProtocolFactory)
class _UnmappingFactory(FactoryWrapper):
    def buildProtocol(self, addr: IAddress) -> IProtocol | None:
        return self._factory.buildProtocol(_unmap(addr))


class _Connection(tcp.Server):
    def doWrite(self) -> Exception | None:  # type: ignore[override]
        """Twisted does not complete a close if it resumes a producer that has nothing more to write."""
        was_paused = self.producerPaused
        reason: Exception | None = super().doWrite()
        if reason is None and was_paused and not self.producerPaused and self.connected:
            self.startWriting()
        return reason


class _TCPConnection(_Connection):
    def __init__(self, connected: socket.socket, *arguments: object) -> None:
        with suppress(OSError):  # the client has already disconnected
            connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            connected.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        super().__init__(connected, *arguments)  # type: ignore[arg-type]

    def limit_kernel_buffer(self, size: int) -> None:
        """See L{txconsul.net.stream.limit_kernel_buffer}."""
        limit_unsent_bytes(self.getHandle(), size)

    def stalled_seconds(self) -> float:
        """See L{txconsul.net.stream.stalled_seconds}."""
        return seconds_without_progress(self.getHandle())

    def getPeer(self) -> IAddress:
        return _unmap(super().getPeer())

    def getHost(self) -> IAddress:
        return _unmap(super().getHost())


class _UnixConnection(_Connection, unix.Server):
    """A connection to a Unix socket."""


class _UnixPort(unix.Port):
    transport = _UnixConnection

    def connectionLost(self, reason: Failure) -> None:
        """The socket's file may be gone already."""
        with suppress(OSError):
            os.unlink(self.getHost().name)
        tcp.Port.connectionLost(self, reason)


class _UDPPort(udp.Port):
    def createInternetSocket(self) -> socket.socket:
        new_socket: socket.socket = super().createInternetSocket()
        set_datagram_buffers(new_socket, RECEIVE_BUFFER_BYTES)
        return new_socket

    def write(self, datagram: bytes, addr: tuple[str, int] | None = None) -> None:
        """A datagram that cannot be sent is lost, as L{INetwork} says."""
        if self.connected:
            with suppress(OSError, InvalidAddressError, MessageLengthError):
                super().write(datagram, addr)
