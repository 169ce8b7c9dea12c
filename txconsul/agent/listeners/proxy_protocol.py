"""
The PROXY protocol, for C{haproxy:} endpoint strings: a load balancer begins each connection with a header that names
the client. With TLS, the header comes before the handshake.

Twisted's own wrapper believes every sender, waits forever, and builds the protocol with the balancer's address.

Source: "The PROXY protocol, Versions 1 & 2" by HAProxy Technologies.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from ipaddress import ip_address, ip_network
from typing import NamedTuple

from twisted.internet.address import IPv4Address, IPv6Address, UNIXAddress
from twisted.internet.interfaces import IAddress, IProtocol, IProtocolFactory, IReactorTime
from twisted.internet.protocol import connectionDone
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.language.ip_addresses import unmapped
from txconsul.net.dual_stack import strip_ipv4_mapping
from txconsul.net.factory_wrapper import FactoryWrapper
from txconsul.net.protocol_switch import ProtocolSwitch
from txconsul.net.remote_address import host_of
from txconsul.system.throttled_log import ThrottledLog

#: Seconds from the start of a connection to the end of its header.
HEADER_SECONDS_MAX = 5.0
#: The limit of the specification for version 1.
TEXT_BYTES_MAX = 107
#: The limit for version 2, whose optional fields are skipped.
BINARY_BYTES_MAX = 4096

_TEXT_START = b"PROXY "
_TEXT = re.compile(rb"PROXY TCP([46]) ([0-9A-Fa-f:.]+) [0-9A-Fa-f:.]+ ([0-9]{1,5}) [0-9]{1,5}")
_BINARY_START = b"\r\n\r\n\0\r\nQUIT\n"
#: The start, version and command, family and transport, and the length of the rest.
_BINARY_FIXED_BYTES = 16
_LOCAL, _PROXY = 0x20, 0x21
_UNSPECIFIED, _UNIX_STREAM = 0x00, 0x31
#: The bytes of an IP address, for TCP over IPv4 and IPv6.
_ADDRESS_BYTES = {0x11: 4, 0x21: 16}


class ProxyProtocolHeader(NamedTuple):
    """
    @ivar size: in bytes.
    @ivar client: None if the balancer names none, as in its health checks.
    """

    size: int
    client: IAddress | None


def parse_header(data: bytes) -> ProxyProtocolHeader | None:
    r"""
    Parse the header at the start of a connection's data; None if it is not complete yet.

    @raise ValueError: the data does not start with a valid header.

    >>> parse_header(b"PROXY TCP4 192.0.2.7 10.0.0.1 4711 8500\r\nGET")
    ProxyProtocolHeader(size=41, client=IPv4Address(type='TCP', host='192.0.2.7', port=4711))
    """
    if data.startswith(_TEXT_START):
        return _parse_text(data)
    if data.startswith(_BINARY_START):
        return _parse_binary(data)
    if _TEXT_START.startswith(data) or _BINARY_START.startswith(data):
        return None
    raise ValueError("it has no PROXY header")


def _parse_text(data: bytes) -> ProxyProtocolHeader | None:
    line_end = data.find(b"\r\n", 0, TEXT_BYTES_MAX)
    if line_end < 0:
        if len(data) >= TEXT_BYTES_MAX:
            raise ValueError("its PROXY header is too long")
        return None
    line = data[:line_end]
    if line.split(b" ")[1] == b"UNKNOWN":
        return ProxyProtocolHeader(line_end + 2, None)
    match = _TEXT.fullmatch(line)
    if match is None or int(match[3]) > 0xFFFF or (match[1] == b"6") != (b":" in match[2]):
        raise ValueError("its PROXY header is invalid")
    return ProxyProtocolHeader(line_end + 2, _tcp_address(match[2].decode(), int(match[3])))


def _parse_binary(data: bytes) -> ProxyProtocolHeader | None:
    if len(data) < _BINARY_FIXED_BYTES:
        return None
    command, family, size = data[12], data[13], _BINARY_FIXED_BYTES + int.from_bytes(data[14:16])
    if command not in (_LOCAL, _PROXY):
        raise ValueError("its PROXY header has an unknown version or command")
    if size > BINARY_BYTES_MAX:
        raise ValueError("its PROXY header is too long")
    if len(data) < size:
        return None
    if command == _LOCAL or family == _UNSPECIFIED:
        return ProxyProtocolHeader(size, None)
    if family == _UNIX_STREAM:
        return ProxyProtocolHeader(size, UNIXAddress(None))
    fields, width = data[_BINARY_FIXED_BYTES:size], _ADDRESS_BYTES.get(family)
    if width is None or len(fields) < 2 * width + 4:  # two addresses, then two ports
        raise ValueError("its PROXY header has no TCP addresses")
    return ProxyProtocolHeader(size, _tcp_address(fields[:width], int.from_bytes(fields[2 * width : 2 * width + 2])))


def _tcp_address(host: str | bytes, port: int) -> IAddress:
    """The address in its usual form, so that one client has one name."""
    text = str(unmapped(ip_address(host)))
    return IPv6Address("TCP", text, port) if ":" in text else IPv4Address("TCP", text, port)


class ProxyHeaders:
    """
    Reads the headers for any number of ports.

    @param networks: of the load balancers, in CIDR notation. A Unix socket is protected by its permissions instead.
    @ivar unfinished: the connections whose header has not arrived.
    """

    def __init__(self, networks: Sequence[str], clock: IReactorTime) -> None:
        self.clock = clock
        self.unfinished: set[_ProxiedConnection] = set()
        self._networks = [ip_network(network) for network in networks]
        self._log = ThrottledLog(clock)

    def apply_to(self, factory: IProtocolFactory) -> IProtocolFactory:
        """
        Wrap a factory; with TLS, the TLS factory. Its C{buildProtocol} gets the client's address. The protocol gets the
        real transport, so that writes cost nothing extra; its C{getPeer} returns the balancer.
        """
        return _ProxiedFactory(self, factory)

    def is_trusted(self, peer: IAddress) -> bool:
        """Whether this peer may name a client."""
        if isinstance(peer, IPv4Address | IPv6Address):
            address = ip_address(strip_ipv4_mapping(peer.host))
            return any(address in network for network in self._networks)
        return isinstance(peer, UNIXAddress)

    def log_refusal(self, subject: str, peer: IAddress, reason: str) -> None:
        """Log a refused connection, at most once a minute for each subject."""
        text = "Refusing a connection to a haproxy: address: {reason}: from={peer}"
        self._log.warn(subject, text, reason=reason, peer=host_of(peer))

    def abort_unfinished(self) -> None:
        """Close the connections that have not reached their protocol yet."""
        for connection in list(self.unfinished):
            connection.abort()


@implementer(IProtocolFactory)
class _ProxiedFactory(FactoryWrapper):
    def __init__(self, headers: ProxyHeaders, factory: IProtocolFactory) -> None:
        super().__init__(factory)
        self._headers = headers

    def buildProtocol(self, addr: IAddress) -> IProtocol | None:
        if not self._headers.is_trusted(addr):
            self._headers.log_refusal("sender", addr, "its sender is not in allow_proxy_protocol_from")
            return None
        return _ProxiedConnection(self._headers, self._factory, addr)


class _ProxiedConnection(ProtocolSwitch):
    """Reads the header, and only then builds the protocol."""

    def __init__(self, headers: ProxyHeaders, factory: IProtocolFactory, balancer: IAddress) -> None:
        self._headers = headers
        self._factory = factory
        self._balancer = balancer
        self._received = b""

    def connectionMade(self) -> None:
        self._headers.unfinished.add(self)
        self._timeout = self._headers.clock.callLater(
            HEADER_SECONDS_MAX, self._refuse, f"no PROXY header has arrived in {HEADER_SECONDS_MAX:g} s"
        )

    def dataReceived(self, data: bytes) -> None:
        if self not in self._headers.unfinished:
            return
        self._received += data
        try:
            header = parse_header(self._received)
        except ValueError as error:
            self._refuse(str(error))
            return
        if header is None:
            return
        rest = self._received[header.size :]
        self._stop_waiting()
        protocol = self._factory.buildProtocol(header.client or self._balancer)
        if protocol is None:
            self.transport.abortConnection()
        else:
            self.hand_over(protocol, rest)

    def _stop_waiting(self) -> None:
        self._received = b""
        self._headers.unfinished.discard(self)
        if self._timeout.active():
            self._timeout.cancel()

    def _refuse(self, reason: str) -> None:
        self._headers.log_refusal("header", self._balancer, reason)
        self.abort()

    def abort(self) -> None:
        """Close the connection at once."""
        self._stop_waiting()
        self.transport.abortConnection()

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self._stop_waiting()
        super().connectionLost(reason)
