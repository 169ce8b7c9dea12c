"""Sockets on C{0.0.0.0}. They listen on all addresses, so the tests run in a network namespace with only loopback."""

import errno
import socket
from select import select
from typing import Any

from twisted.internet.address import IPv4Address, IPv6Address
from twisted.internet.protocol import DatagramProtocol
from twisted.internet.testing import MemoryReactor
from twisted.trial.unittest import SynchronousTestCase

from tests.real.isolation import require_isolation, run_isolated
from tests.waiting import DEADLINE_SECONDS
from txconsul.configuration.addresses import ListenAddress, wildcard_last
from txconsul.net.datagrams import open_datagrams
from txconsul.net.listeners import open_listener
from txconsul.net.stream import address_of


class NamespaceTests(SynchronousTestCase):
    """Starts the tests below."""

    def test_inNamespace(self) -> None:
        """C{DualStackTests} pass in a network namespace of their own."""
        run_isolated(self, f"{__name__}.DualStackTests")


class Echo(DatagramProtocol):
    """Responds with the sender's address."""

    def datagramReceived(self, datagram: bytes, addr: Any) -> None:
        """See L{DatagramProtocol}."""
        self.transport.write(addr[0].encode(), addr if datagram == b"reply" else (addr[0], addr[1]))


class DualStackTests(SynchronousTestCase):
    """Both families are accepted, and IPv4 peers have IPv4 addresses."""

    def setUp(self) -> None:
        """Only in the namespace."""
        require_isolation()

    def peer(self, listener: socket.socket, host: str) -> tuple[type, str]:
        """Connect. @return: the client's address as the server sees it."""
        with socket.create_connection((host, listener.getsockname()[1])):
            accepted, name = listener.accept()
            with accepted:
                address: Any = address_of(accepted.family, name)
        return type(address), address.host

    def test_tcp(self) -> None:
        """
        A listener on C{0.0.0.0} or C{::} accepts both IPv4 and IPv6 connections, and reports an IPv4 client with an
        IPv4 address.
        """
        for interface in ("0.0.0.0", "::"):
            with open_listener(interface, 0) as listener:
                self.assertEqual(self.peer(listener, "127.0.0.1"), (IPv4Address, "127.0.0.1"))
                self.assertEqual(self.peer(listener, "::1"), (IPv6Address, "::1"))

    def test_udp(self) -> None:
        """
        A UDP port on C{0.0.0.0} answers IPv4 and IPv6 requests from the address to which each was sent, and sees an
        IPv4 sender with an IPv4 address.
        """
        port = open_datagrams(8600, "0.0.0.0", Echo(), MemoryReactor())
        self.addCleanup(port.stopListening)
        for host, request, sender in (
            ("127.0.0.2", b"reply", b"127.0.0.1"),
            ("127.0.0.1", b"send", b"127.0.0.1"),
            ("::1", b"reply", b"::1"),
        ):
            with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_DGRAM) as client:
                client.settimeout(DEADLINE_SECONDS)
                client.connect((host, 8600))
                client.send(request)
                select([port], [], [], DEADLINE_SECONDS)
                port.doRead()
                self.assertEqual(client.recv(100), sender)

    def test_besideIPv6Address(self) -> None:
        """C{0.0.0.0} can have the same port as an IPv6 address."""
        for address in wildcard_last([ListenAddress("0.0.0.0", 8500), ListenAddress("::1", 8500)]):
            listener = open_listener(address.host, address.port)
            self.addCleanup(listener.close)
        self.assertEqual(self.peer(listener, "127.0.0.1"), (IPv4Address, "127.0.0.1"))

    def test_withoutIPv6(self) -> None:
        """A machine without IPv6 listens for IPv4."""
        create = socket.socket

        def ipv4_only(family: int, *rest: Any) -> socket.socket:
            if family == socket.AF_INET6:
                raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")
            return create(family, *rest)

        patch = self.patch(socket, "socket", ipv4_only)
        with open_listener("0.0.0.0", 0) as listener:
            open_datagrams(8600, "0.0.0.0", Echo(), MemoryReactor()).stopListening()
            patch.restore()
            self.assertEqual(self.peer(listener, "127.0.0.1"), (IPv4Address, "127.0.0.1"))
