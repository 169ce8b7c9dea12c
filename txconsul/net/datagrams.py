"""
A UDP port: a limited number of datagrams is received in each turn; datagrams are sent at once.

A port on a wildcard address responds from the address to which the request was sent, since clients refuse others.
"""

from __future__ import annotations

import socket

from twisted.internet.address import IPv4Address, IPv6Address
from twisted.internet.defer import Deferred, succeed
from twisted.internet.error import CannotListenError
from twisted.internet.interfaces import IListeningPort, IReadDescriptor
from twisted.internet.protocol import DatagramProtocol
from twisted.logger import Logger
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.net.dual_stack import ANY_IPV4, MAPPED_PREFIX, ipv6_socket_address, open_socket, strip_ipv4_mapping
from txconsul.net.reactor import DATAGRAM_BYTES_MAX
from txconsul.system.reactor_types import IReactor
from txconsul.system.sockets import (
    ANCILLARY_BYTES,
    Ancillary,
    SocketAddress,
    receive_destinations,
    response_source,
    send_from,
    set_datagram_buffers,
)

#: Datagrams received in one turn: at about 10 us each, they take less than 2 ms.
TURN_DATAGRAMS_MAX = 128
#: The receive buffer, large enough for a burst during a busy turn; the kernel may grant less.
RECEIVE_BUFFER_BYTES = 4 << 20

_log = Logger()

#: Wildcard addresses.
_WILDCARDS = frozenset({"", "0.0.0.0", "::"})


class SenderAddress(tuple[str, int]):
    """
    The sender of a datagram.

    @ivar source: ancillary data for a response: the address of this machine to which the datagram was sent.
    """

    source: Ancillary


@implementer(IListeningPort, IReadDescriptor)
class UDPPort:
    """
    A UDP port, which is also the C{transport} of its protocol.

    @ivar lost: number of datagrams that could not be sent.
    """

    def __init__(
        self, udp_socket: socket.socket, receiver: DatagramProtocol, reactor: IReactor, *, is_wildcard: bool = False
    ) -> None:
        """@param is_wildcard: whether the socket is bound to a wildcard address, with L{receive_destinations}."""
        self._socket = udp_socket
        self._receive = self._receive_with_destination if is_wildcard else self._receive_plain
        self._is_ipv6 = udp_socket.family == socket.AF_INET6
        self._receiver = receiver
        self._reactor = reactor
        self._open = False
        self._connected = False
        self.lost = 0

    def startListening(self) -> None:
        self._open = True
        self._receiver.makeConnection(self)  # type: ignore[arg-type]  # this has the part of IUDPTransport that is used
        self._reactor.addReader(self)

    def stopListening(self) -> Deferred[None]:
        self.connectionLost(None)
        return succeed(None)

    def connectionLost(self, reason: Failure | None) -> None:
        """Called by the reactor when it stops; see L{stopListening}."""
        if not self._open:
            return
        self._open = False
        self._reactor.removeReader(self)
        self._socket.close()
        self._receiver.doStop()

    def getHost(self) -> IPv4Address | IPv6Address:
        name = self._socket.getsockname()
        if self._socket.family == socket.AF_INET6:
            return IPv6Address("UDP", *name)
        return IPv4Address("UDP", *name)

    def fileno(self) -> int:
        """The socket's number, or -1."""
        return self._socket.fileno()

    def logPrefix(self) -> str:
        return type(self._receiver).__name__

    def doRead(self) -> None:
        """Receive waiting datagrams, up to L{TURN_DATAGRAMS_MAX}."""
        receive = self._receive
        on_datagram = self._receiver.datagramReceived
        for _ in range(TURN_DATAGRAMS_MAX):
            try:
                data, sender = receive()
            except BlockingIOError, InterruptedError:
                return
            except ConnectionRefusedError:
                if self._connected:
                    self._receiver.connectionRefused()
            except OSError:
                if not self._open:
                    return
                # Otherwise it is an ICMP error for a datagram sent earlier.
            else:
                try:
                    on_datagram(data, sender)
                except Exception:
                    _log.failure("unhandled error while receiving a datagram")
            if not self._open:
                return

    def _receive_plain(self) -> tuple[bytes, tuple[str, int]]:
        data, name = self._socket.recvfrom(DATAGRAM_BYTES_MAX)
        return data, name[:2]

    def _receive_with_destination(self) -> tuple[bytes, tuple[str, int]]:
        data, ancillary, _, name = self._socket.recvmsg(DATAGRAM_BYTES_MAX, ANCILLARY_BYTES)
        sender = SenderAddress((strip_ipv4_mapping(name[0]), name[1]))
        sender.source = response_source(ancillary)
        return data, sender

    def write(self, data: bytes, address: tuple[str, int] | None = None) -> None:
        """
        Send a datagram. It is lost if the kernel's buffer is full or there is no route.

        @param address: the destination; None after L{connect}. A response to a L{SenderAddress} has the right source.
        """
        if not self._open:
            return
        try:
            if address is None:
                self._socket.send(data)
            elif type(address) is SenderAddress:
                send_from(self._socket, data, address.source, self._destination(address))
            else:
                self._socket.sendto(data, self._destination(address))
        except OSError:
            self.lost += 1

    def _destination(self, address: tuple[str, int]) -> SocketAddress:
        if "%" in address[0]:
            return ipv6_socket_address(*address[:2])
        return (MAPPED_PREFIX + address[0], address[1]) if self._is_ipv6 and ":" not in address[0] else address

    def connect(self, host: str, port: int) -> None:
        """
        Send to and receive from this address only. If the port is closed there, the protocol's C{connectionRefused()}
        is called, or with an epoll reactor C{stopProtocol()}.
        """
        try:
            self._socket.connect(self._destination((host, port)))
            self._connected = True
        except OSError:
            self.lost += 1
            self._receiver.connectionRefused()


def open_datagrams(port: int, interface: str, receiver: DatagramProtocol, reactor: IReactor) -> UDPPort:
    """
    Bind a UDP port, and start receiving.

    @raise CannotListenError: the address is in use, or not of this machine.
    """
    if not port and interface == ANY_IPV4:  # a client's socket needs only one family
        interface = ""
    is_wildcard = interface in _WILDCARDS

    def bind(udp_socket: socket.socket, address: tuple[object, ...]) -> None:
        udp_socket.setblocking(False)
        set_datagram_buffers(udp_socket, RECEIVE_BUFFER_BYTES)
        if is_wildcard:
            receive_destinations(udp_socket)
        udp_socket.bind(address)

    try:
        udp_socket = open_socket(socket.SOCK_DGRAM, interface, port, bind)
    except OSError as error:
        raise CannotListenError(interface, port, error) from error
    udp_port = UDPPort(udp_socket, receiver, reactor, is_wildcard=is_wildcard)
    try:
        udp_port.startListening()
    except OSError as error:  # the kernel refuses to watch the socket
        udp_port.stopListening()
        raise CannotListenError(interface, port, error) from error
    return udp_port
