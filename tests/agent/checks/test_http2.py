"""Checks by HTTP/2, of servers that really listen: pings and gRPC's health service."""

import contextlib
from typing import Any

from hypothesis import given
from hypothesis import strategies as st
from twisted.internet.protocol import Factory, Protocol
from twisted.internet.testing import StringTransport
from twisted.trial.unittest import SynchronousTestCase

from tests.agent.checks.http2_servers import NOT_SERVING, SERVING, Serving, health_request, served
from tests.agent.checks.peers import AGENT, TRUSTING, PeerCase, secure
from txconsul.agent.checks.grpc import GRPCCheck, serving_status
from txconsul.agent.checks.ports import H2PingCheck
from txconsul.errors import CallLost
from txconsul.net.grpc.client import SinglePing
from txconsul.net.http2.frames import ALPN
from txconsul.net.tls.certificates import ANONYMOUS
from txconsul.records.health import CRITICAL, PASSING, CheckResult


class Old(Protocol):
    """Speaks HTTP/1."""

    def dataReceived(self, data: bytes) -> None:
        assert self.transport is not None
        self.transport.write(b"HTTP/1.1 400 Bad Request\r\n\r\n")


class PingTests(PeerCase):
    """Checks by a ping."""

    async def ping(self, address: str, *more: Any, seconds: float = 10.0) -> CheckResult:
        """Run the check once."""
        result: CheckResult = await H2PingCheck(self.network, address, seconds, *more).run()
        await self.settled()
        return result

    async def test_plain(self) -> None:
        """
        A server that answers the ping passes. One with HTTP/1, a missing one, and one without an answer are critical.
        """
        success = CheckResult(status=PASSING, output="HTTP2 ping was successful")
        self.assertEqual(await self.ping(await self.listen(Factory.forProtocol(Serving))), success)
        old = await self.ping(await self.listen(Factory.forProtocol(Old)))
        self.assertEqual(old.status, CRITICAL)
        self.assertTrue(old.output.startswith("HTTP2 ping failed: http2: "), old.output)
        shut = await self.ping("127.0.0.1:1")
        text = "Failed to dial to 127.0.0.1:1: dial tcp 127.0.0.1:1: connect: connection refused"
        self.assertEqual(shut, CheckResult(status=CRITICAL, output=text))
        mute = await self.ping(await self.listen(Factory.forProtocol(Protocol)), seconds=0.05)
        self.assertEqual(mute.output, "HTTP2 ping failed: context deadline exceeded")
        self.assertEqual((await self.ping("nowhere")).status, CRITICAL)

    async def test_tls(self) -> None:
        """
        An HTTP/2 ping over TLS passes if the server is trusted or not verified, and fails for an unknown CA. A server
        that requires a client certificate passes only with the agent's.
        """
        factory = Factory.forProtocol(Serving)
        address = await self.listen(factory, tls=True, protocols=(ALPN,))
        for used in (secure(TRUSTING, "localhost", True, ALPN), secure(ANONYMOUS, "", False, ALPN)):
            self.assertEqual((await self.ping(address, used)).status, PASSING)
        result = await self.ping(address, secure(ANONYMOUS, "localhost", True, ALPN))
        why = "tls: failed to verify certificate: x509: certificate signed by unknown authority"
        self.assertEqual(result.output, f"Failed to dial to {address}: {why}")
        address = await self.listen(factory, tls=True, client_needed=True, protocols=(ALPN,))
        self.assertEqual((await self.ping(address, secure(AGENT, "localhost", True, ALPN))).status, PASSING)
        self.assertEqual((await self.ping(address, secure(TRUSTING, "localhost", True, ALPN))).status, CRITICAL)
        self.forget_tls_errors()


class GRPCTests(PeerCase):
    """Checks by gRPC's health service."""

    def setUp(self) -> None:
        """A server with some services."""
        super().setUp()
        self.patch(Serving, "asked", [])
        answers = {
            "": served(SERVING),
            "slow": served(NOT_SERVING),
            "odd": served(bytes([0, 0, 0, 0, 2, 8, 9])),
            "cut": served(SERVING[:6]),
            "none": ([(":status", "200"), ("grpc-status", "5"), ("grpc-message", "no%20such service")], b"", []),
            "page": ([(":status", "404")], b"not here", []),
            "big": served(b"a" * 15000),
        }
        self.patch(Serving, "answers", {health_request(name): answer for name, answer in answers.items()})
        self.factory = Factory.forProtocol(Serving)

    async def ask(self, target: str, *more: Any, seconds: float = 10.0) -> CheckResult:
        """Run the check once."""
        result: CheckResult = await GRPCCheck(self.network, target, seconds, *more).run()
        await self.settled()
        return result

    async def test_statuses(self) -> None:
        """
        A gRPC check passes if the service reports C{SERVING}. Any other status or an invalid response is critical, with
        gRPC's error text. The request has the headers that gRPC requires.
        """
        address = await self.listen(self.factory)
        result = await self.ask(address)
        self.assertEqual(result, CheckResult(status=PASSING, output=f"gRPC check {address}: success"))
        unusable = "grpc: failed to unmarshal the received message:"
        for service, text in (
            ("slow", f"gRPC {address}/slow serving status: NOT_SERVING"),
            ("odd", f"gRPC {address}/odd serving status: 9"),
            ("none", "rpc error: code = NotFound desc = no such service"),
            ("page", "rpc error: code = Unimplemented desc = unexpected HTTP status code received from server: 404"),
            ("cut", f"rpc error: code = Internal desc = {unusable} the message is cut off"),
            ("big", f"rpc error: code = Internal desc = {unusable} a message is compressed"),
        ):
            result = await self.ask(f"{address}/{service}")
            self.assertEqual(result, CheckResult(status=CRITICAL, output=text))
        asked = Serving.asked[0]
        self.assertEqual(
            (asked[b":path"], asked[b":scheme"], asked[b":authority"], asked[b"content-type"], asked[b"te"]),
            (b"/grpc.health.v1.Health/Check", b"http", address.encode(), b"application/grpc", b"trailers"),
        )

    async def test_unreachable(self) -> None:
        """
        A gRPC check is critical if the connection is refused, the server does not speak HTTP/2 or does not respond, or
        the address is invalid.
        """
        result = await self.ask("127.0.0.1:1/pay")
        dialled = "transport: Error while dialing: dial tcp 127.0.0.1:1: connect: connection refused"
        text = f'rpc error: code = Unavailable desc = connection error: desc = "{dialled}"'
        self.assertEqual(result, CheckResult(status=CRITICAL, output=text))
        result = await self.ask(await self.listen(Factory.forProtocol(Old)))
        self.assertTrue(result.output.startswith("rpc error: code = Unavailable desc = "), result.output)
        result = await self.ask(await self.listen(Factory.forProtocol(Protocol)), seconds=0.05)
        self.assertEqual(result.output, "rpc error: code = DeadlineExceeded desc = context deadline exceeded")
        self.assertEqual((await self.ask("nowhere/pay")).status, CRITICAL)

    async def test_tls(self) -> None:
        """
        A gRPC check over TLS passes if the server is trusted or not verified, and fails for an unknown CA. A server
        that requires a client certificate passes only with the agent's.
        """
        address = await self.listen(self.factory, tls=True, protocols=(ALPN,))
        result = await self.ask(address, secure(TRUSTING, "localhost", True, ALPN))
        self.assertEqual(result.status, PASSING, result.output)
        self.assertEqual((Serving.asked[0][b":scheme"], Serving.asked[0][b":authority"]), (b"https", b"localhost"))
        self.assertEqual((await self.ask(address, secure(ANONYMOUS, "", False, ALPN))).status, PASSING)
        result = await self.ask(address, secure(ANONYMOUS, "localhost", True, ALPN))
        why = "tls: failed to verify certificate: x509: certificate signed by unknown authority"
        shaken = f"transport: authentication handshake failed: {why}"
        self.assertEqual(result.output, f'rpc error: code = Unavailable desc = connection error: desc = "{shaken}"')
        address = await self.listen(self.factory, tls=True, client_needed=True, protocols=(ALPN,))
        self.assertEqual((await self.ask(address, secure(AGENT, "localhost", True, ALPN))).status, PASSING)
        self.assertEqual((await self.ask(address, secure(TRUSTING, "localhost", True, ALPN))).status, CRITICAL)
        self.forget_tls_errors()


class BytesTests(SynchronousTestCase):
    """Any bytes from a server."""

    def test_statuses(self) -> None:
        """
        C{serving_status} skips unknown protobuf fields, returns C{UNKNOWN} for an empty message, and refuses a
        malformed one.
        """
        self.assertEqual(serving_status(bytes([0x12, 2, 8, 5, 0x19, *range(8), 0x25, *range(4), 8, 1])), "SERVING")
        self.assertEqual(serving_status(b""), "UNKNOWN")
        for bad in (bytes([8]), bytes([0x0B, 0])):
            self.assertRaises(ValueError, serving_status, bad)

    @given(st.binary(max_size=40))
    def test_anyMessage(self, message: bytes) -> None:
        """Any bytes are a status or a ValueError."""
        with contextlib.suppress(ValueError):
            self.assertIsInstance(serving_status(message), str)

    @given(st.lists(st.binary(max_size=60), max_size=4), st.booleans())
    def test_anyBytes(self, pieces: list[bytes], settings: bool) -> None:
        """Whatever a server sends, the ping ends at the latest with the connection."""
        client = SinglePing()
        client.makeConnection(StringTransport())
        found = client.ended
        ended: list[Any] = []
        found.addBoth(ended.append)
        if settings:
            pieces = [bytes([0, 0, 0, 4, 0, 0, 0, 0, 0]), *pieces]
        for piece in pieces:
            client.dataReceived(piece)
        client.connectionLost()
        self.assertEqual(len(ended), 1)
        ended[0].trap(CallLost)
