"""A stop waits for TLS clients that still receive, and not for idle ones."""

import contextlib
import socket
import ssl
from unittest import skipUnless

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.net.fake_pollers import Poller
from tests.net.tls.chains import SERVER, identity
from txconsul.net.http_server.response import plain
from txconsul.net.http_server.server import STOP_CHECK_SECONDS, HTTPFactory
from txconsul.net.stream import Stream, address_of
from txconsul.net.tls.contexts import server_options, wrap
from txconsul.system import IS_LINUX
from txconsul.system.sockets import acknowledge_now

REQUEST = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"
#: The preface of HTTP/2, and empty settings.
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\4\0\0\0\0\0"
BODY = "x" * 20_000


class StopTests(SynchronousTestCase):
    """One client on a real socket. It never closes."""

    def connect(self, protocol, body="ok", buffer_bytes=65536):
        self.clock, self.poller = Clock(), Poller()
        self.factory = HTTPFactory(lambda request: plain(200, body), self.clock)
        options = server_options(identity(SERVER), verify_incoming=False, protocols=(b"h2", b"http/1.1"))
        with socket.create_server(("127.0.0.1", 0)) as listener:
            theirs = socket.socket()
            theirs.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, buffer_bytes)
            theirs.connect(listener.getsockname())
            ours, name = listener.accept()
        ours.setblocking(False)
        ours.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        theirs.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        theirs.setblocking(False)
        self.stream = Stream(ours, name, self.clock, self.poller)
        self.stream.start(wrap(options, self.factory, self.clock).buildProtocol(address_of(ours.family, name)))
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        context.set_alpn_protocols([protocol])
        self.client = context.wrap_socket(theirs, do_handshake_on_connect=False)
        self.addCleanup(ours.close)
        self.addCleanup(self.client.close)
        for _ in range(3):
            with contextlib.suppress(ssl.SSLWantReadError):
                self.client.do_handshake()
            self.serve()
        self.client.sendall(PREFACE if protocol == "h2" else REQUEST)
        self.serve()

    def serve(self, seconds=0):
        self.clock.advance(seconds)
        if self.stream in self.poller.watched:
            self.poller.read(self.stream)
        self.clock.advance(0)

    def test_idle(self):
        """
        With an idle TLS connection, C{stop} succeeds after C{STOP_CHECK_SECONDS}, and the client reads to a clean end
        of TLS.
        """
        for protocol in "http/1.1", "h2":
            self.connect(protocol)
            acknowledge_now(self.client)  # as it has done long ago if it is idle
            stopped = self.factory.stop(5)
            self.serve()
            self.serve(STOP_CHECK_SECONDS)
            self.successResultOf(stopped)
            self.client.settimeout(5)
            self.client.suppress_ragged_eofs = False
            self.assertTrue(self.client.makefile("rb").read(), protocol)

    @skipUnless(IS_LINUX, "other systems do not tell what the client has acknowledged")
    def test_slowReader(self):
        """The connection stays while a part of a response is on its way, since a reset would destroy that part."""
        self.connect("http/1.1", BODY, buffer_bytes=4096)
        stopped = self.factory.stop(5)
        for _ in range(4):
            self.serve(1)
        self.assertNoResult(stopped)
        self.client.settimeout(5)
        self.assertIn(BODY.encode(), self.client.makefile("rb").read())
