"""Tunnels through HTTP and SOCKS5 proxies, byte by byte: the test plays the proxy."""

from dataclasses import replace
from random import Random

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.error import NoProtocol
from twisted.internet.interfaces import IProtocol
from twisted.trial.unittest import SynchronousTestCase

from tests.net.protocols import HalfSide, Side, Sides
from txconsul.net.dial_errors import dial_error
from txconsul.net.http_client.proxy_handshake import RESPONSE_BYTES_MAX, TunnelProxy
from txconsul.net.http_client.tunnels import ProxyError, open_tunnel
from txconsul.net.memory import Wire
from txconsul.net.protocol_switch import ProtocolSwitch
from txconsul.testing.clock import SimulatedClock

HTTP = TunnelProxy("http", "proxy", 3128)
SOCKS = TunnelProxy("socks5", "proxy", 3128)
HTTP_WITH_USER = replace(HTTP, user=b"me", password=b"secret")
SOCKS_WITH_USER = replace(SOCKS, user=b"me", password=b"secret")
HTTP_OK = b"HTTP/1.0 200 Connection established\r\nProxy-agent: test\r\n\r\n"
SOCKS_OK = b"\x05\x00\x00\x01" + bytes(6)


class TunnelTests(SynchronousTestCase):
    """L{open_tunnel}."""

    def setUp(self) -> None:
        self.clock = SimulatedClock()
        wire = Wire(self.clock, Random(1))
        self.network = wire.host("agent", "10.0.0.1")
        self.accepted = Sides(HalfSide)
        self.port = self.successResultOf(wire.host("proxy", "10.0.0.2").listen("tcp:3128", self.accepted))
        self.inside = Sides()

    @property
    def proxy_side(self) -> HalfSide:
        """The proxy's side of the last connection."""
        return self.accepted.made[-1]

    def open(self, proxy: TunnelProxy, *responses: bytes, host: str = "10.2.0.1") -> Deferred[IProtocol]:
        """Start to open a tunnel to port 8300, and send the proxy's responses, one after the other."""
        opening = open_tunnel(self.network, proxy, host, 8300, self.inside)
        self.clock.advance(1)
        for response in responses:
            self.proxy_side.transport.write(response)
            self.clock.advance(1)
        return opening

    def assert_fails(self, problem: str, proxy: TunnelProxy, *responses: bytes) -> None:
        """These responses give an error that names the proxy, and nothing is left open."""
        error = self.failureResultOf(self.open(proxy, *responses), ProxyError).value
        self.assertEqual(str(error), f"proxy {proxy.scheme}://proxy:3128: {problem}")
        self.assertEqual((self.inside.made, list(self.network.streams)), ([], []))

    def test_httpRequest(self) -> None:
        """The request has the destination, with brackets for IPv6, and the credentials if there are any."""
        for host, authority in ("10.2.0.1", b"10.2.0.1"), ("fd00::1", b"[fd00::1]"), ("bü.test", b"xn--b-eha.test"):
            self.open(HTTP, host=host)
            request = b"CONNECT %s:8300 HTTP/1.1\r\nHost: %s:8300\r\nUser-Agent: txconsul\r\n\r\n" % (
                authority,
                authority,
            )
            self.assertEqual(self.proxy_side.data, request)
        self.open(HTTP_WITH_USER)
        self.assertIn(b"\r\nProxy-Authorization: Basic bWU6c2VjcmV0\r\n\r\n", self.proxy_side.data)

    def test_socksRequest(self) -> None:
        """
        A SOCKS5 request encodes an IPv4 address, an IPv6 address and a name each with its own type. The password is
        sent only if the proxy asks for it.
        """
        for host, address in (
            ("10.2.0.1", b"\x01\x0a\x02\x00\x01"),
            ("fd00::1", b"\x04\xfd" + bytes(14) + b"\x01"),
            ("a.test", b"\x03\x06a.test"),
        ):
            self.open(SOCKS, b"\x05\x00", host=host)
            self.assertEqual(self.proxy_side.data, b"\x05\x01\x00" + b"\x05\x01\x00" + address + b"\x20\x6c")
        self.successResultOf(self.open(SOCKS_WITH_USER, b"\x05\x02", b"\x01\x00", SOCKS_OK))
        self.assertTrue(self.proxy_side.data.startswith(b"\x05\x02\x00\x02" + b"\x01\x02me\x06secret" + b"\x05\x01"))
        self.successResultOf(self.open(SOCKS_WITH_USER, b"\x05\x00", SOCKS_OK))
        self.assertNotIn(b"secret", self.proxy_side.data)

    def test_everySplit(self) -> None:
        """Wherever the response is split, the protocol gets exactly the bytes after it."""
        for proxy, response in (
            (HTTP, HTTP_OK),
            (HTTP, b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200\r\nContent-Length: 3\r\n\r\n"),
            (HTTP, b"HTTP/1.1 204 \n\n"),
            (SOCKS, b"\x05\x00" + SOCKS_OK),
            (SOCKS, b"\x05\x00\x05\x00\x00\x04" + bytes(18)),
            (SOCKS_WITH_USER, b"\x05\x02\x01\x00\x05\x00\x00\x03\x02ab\x00\x00"),
        ):
            data = response + b"\r\nearly"
            for cut in range(len(data)):
                protocol = self.successResultOf(self.open(proxy, data[:cut], data[cut:]))
                self.assertEqual(protocol.data, b"\r\nearly", (response, cut))

    def test_muchEarlyData(self) -> None:
        """Data after the response does not count towards its limit."""
        data = bytes(2 * RESPONSE_BYTES_MAX)
        self.assertEqual(self.successResultOf(self.open(HTTP, HTTP_OK + data)).data, data)

    def test_secondHandOver(self) -> None:
        """The protocol inside a tunnel can hand the connection over to another protocol, which then gets the data."""
        self.inside.kind = ProtocolSwitch
        switch, last = self.successResultOf(self.open(HTTP, HTTP_OK)), Side()
        switch.hand_over(last)
        self.proxy_side.transport.write(b"data")
        self.clock.advance(1)
        self.assertEqual(last.data, b"data")

    def test_endOfData(self) -> None:
        """The end of the proxy's data closes the connection, unless the protocol supports half-close."""
        for kind, is_open in (Side, False), (HalfSide, True):
            self.inside.kind = kind
            protocol = self.successResultOf(self.open(HTTP, HTTP_OK))
            self.proxy_side.transport.loseWriteConnection()
            self.clock.advance(1)
            protocol.transport.write(b"late")
            self.clock.advance(1)
            self.assertEqual((protocol.reason is None, self.proxy_side.data.endswith(b"late")), (is_open, is_open))

    def test_httpRefusals(self) -> None:
        """
        A proxy's refusal fails the tunnel after the status line, with the status and at most 100 printable characters
        of the reason. A reason that contains the password is left out, and a response that is not HTTP has its own
        error.
        """
        for line, problem in (
            (b"407 Proxy Authentication Required", "407 Proxy Authentication Required"),
            (b"403 Denied\x1b[2J", "403 Denied"),
            (b"502 " + b"x" * 200, "502 " + "x" * 100),
            (b"401 wrong password secret", "401"),
            (b"302", "302"),
        ):
            self.assert_fails(problem, HTTP_WITH_USER, b"HTTP/1.1 " + line + b"\r\n")
        self.assert_fails("the response is not HTTP", HTTP, b"SSH-2.0-OpenSSH\r\n")

    def test_socksRefusals(self) -> None:
        """
        A response that is not SOCKS5, a failed authentication and a refused connection each give their own error text.
        """
        self.assert_fails("the response is not SOCKS5", SOCKS, b"HTTP/1.1 400 Bad Request\r\n")
        self.assert_fails("the response is not SOCKS5", SOCKS, b"\x05\x00", b"\x05\x00\x00\x09")
        for response in b"\x05\xff", b"\x05\x02":
            self.assert_fails("no acceptable authentication method; it may need a user and a password", SOCKS, response)
        self.assert_fails("the user or the password is refused", SOCKS_WITH_USER, b"\x05\x02", b"\x01\x01")
        self.assert_fails("connection not allowed by ruleset (SOCKS5 code 2)", SOCKS, b"\x05\x00", b"\x05\x02")
        self.assert_fails("unknown error (SOCKS5 code 99)", SOCKS, b"\x05\x00", b"\x05\x63")

    def test_longResponse(self) -> None:
        """A tunnel fails when the proxy's status line, headers or interim responses exceed C{RESPONSE_BYTES_MAX}."""
        for start, more in (b"", b"x"), (b"HTTP/1.1 200 OK\r\n", b"A: b\r\n"), (b"", b"HTTP/1.1 100\r\n\r\n"):
            self.assert_fails("the response is too long", HTTP, start + more * RESPONSE_BYTES_MAX)

    def test_closed(self) -> None:
        """A tunnel fails with C{ProxyError} if the proxy closes the connection in the middle of its response."""
        opening = self.open(HTTP, HTTP_OK[:-2])
        self.proxy_side.transport.loseConnection()
        self.clock.advance(1)
        self.assertIn("closed before the tunnel was open", str(self.failureResultOf(opening, ProxyError).value))

    def test_unreachable(self) -> None:
        """
        The error for an unreachable proxy names both the destination and the proxy, and the proxy's C{repr} has no
        password.
        """
        self.port.stopListening()
        self.assertEqual(
            dial_error(self.failureResultOf(self.open(HTTP_WITH_USER)), "tcp 10.2.0.1:8300"),
            "dial tcp 10.2.0.1:8300: proxy http://proxy:3128: dial tcp proxy:3128: connect: connection refused",
        )
        self.assertNotIn("secret", repr(HTTP_WITH_USER))

    def test_invalidHost(self) -> None:
        """
        A host with line breaks, spaces or another invalid form fails with C{ProxyError} before the proxy is contacted.
        """
        for host in "a\r\nX: y", "a b", "", "a" * 300, "fe80::1%a\r\nb", "a:1":
            self.failureResultOf(self.open(HTTP, host=host), ProxyError)
        self.assertEqual(self.accepted.made, [])

    def test_cancel(self) -> None:
        """Cancelling leaves no connection, before and during the handshake."""
        for start in lambda: open_tunnel(self.network, HTTP, "a", 1, self.inside), lambda: self.open(HTTP):
            opening = start()
            opening.cancel()
            self.failureResultOf(opening, CancelledError)
            self.clock.advance(1)
            self.assertEqual((self.inside.made, list(self.network.streams)), ([], []))

    def test_noProtocol(self) -> None:
        """If the factory builds no protocol, opening the tunnel fails with C{NoProtocol} and leaves no connection."""
        self.inside.kind = lambda: None
        self.failureResultOf(self.open(HTTP, HTTP_OK), NoProtocol)
        self.assertEqual(list(self.network.streams), [])
