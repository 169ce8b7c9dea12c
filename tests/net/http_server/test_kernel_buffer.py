"""The kernel holds little of a response, so that the progress of a slow reader shows."""

import socket
from typing import Any
from unittest import skipUnless

from twisted.internet.testing import MemoryReactor

from tests.net.fake_pollers import Poller
from tests.net.http_server.connected import Case
from tests.net.tls.chains import SERVER, identity
from txconsul.net.http_server.connection import HTTPConnection
from txconsul.net.stream import SEND_BYTES_MAX, Stream
from txconsul.net.tls.contexts import server_options
from txconsul.net.tls.transport import TLSTransport
from txconsul.system import IS_LINUX
from txconsul.transports.twisted_network import _TCPConnection

TCP_NOTSENT_LOWAT = 25


@skipUnless(IS_LINUX, "the option has another number")
class KernelBufferTests(Case):
    """A new connection limits the unsent bytes of its socket."""

    def limit_of(self, protocol: Any) -> int:
        with socket.create_server(("127.0.0.1", 0)) as port, socket.create_connection(port.getsockname()) as ours:
            Stream(ours, ours.getpeername(), self.clock, Poller()).start(protocol)
            return ours.getsockopt(socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT)

    def test_plain(self) -> None:
        """An HTTP connection limits the unsent bytes in its socket's kernel buffer to C{SEND_BYTES_MAX}."""
        self.assertEqual(self.limit_of(HTTPConnection(self.factory, "", "")), SEND_BYTES_MAX)

    def test_twistedTransport(self) -> None:
        """On Twisted's own TCP transport, an HTTP connection sets C{TCP_NOTSENT_LOWAT} to C{SEND_BYTES_MAX}."""
        protocol = HTTPConnection(self.factory, "", "")
        with socket.socket() as ours:
            protocol.makeConnection(_TCPConnection(ours, protocol, ("127.0.0.1", 1), None, 0, MemoryReactor()))
            self.assertEqual(ours.getsockopt(socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT), SEND_BYTES_MAX)

    def test_tls(self) -> None:
        """An HTTP connection over TLS limits the unsent bytes in its socket's kernel buffer to C{SEND_BYTES_MAX}."""
        options = server_options(identity(SERVER), verify_incoming=False)
        tls = TLSTransport(options, HTTPConnection(self.factory, "", ""), is_client=False)
        self.assertEqual(self.limit_of(tls), SEND_BYTES_MAX)
