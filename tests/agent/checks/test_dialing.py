"""Checks of ports that really listen: TCP, TCP with TLS, UDP, and pages with TLS."""

from functools import partial
from typing import Any

from twisted.internet.defer import succeed
from twisted.internet.protocol import DatagramProtocol, Factory, Protocol
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.agent.checks.http2_servers import Serving
from tests.agent.checks.peers import AGENT, TRUSTING, Page, PeerCase, secure
from tests.agent.checks.verdicts import Sending
from tests.net.tls.issued import CLIENT, SERVER, STRANGER, Files, certificate_pem, key_pem
from txconsul.agent.checks.http import HTTPCheck
from txconsul.agent.checks.ports import TCPCheck, UDPCheck
from txconsul.net.dialing import OutgoingTLS
from txconsul.net.http2.errors import ErrorCode
from txconsul.net.tls.certificates import ANONYMOUS, TLSUnusable, identity
from txconsul.records.health import CRITICAL, PASSING, CheckResult


class RequiringHTTP1(Serving):
    """Resets each request of HTTP/2, and responds to one of HTTP/1."""

    def connectionMade(self) -> None:
        self.is_new = True

    def dataReceived(self, data: bytes) -> None:
        assert self.transport is not None
        if data.startswith(b"GET"):
            self.transport.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
            return
        if self.is_new:
            self.is_new = False
            super().connectionMade()
        super().dataReceived(data)

    def answer(self, stream: int) -> None:
        self.connection.reset_stream(stream, ErrorCode.HTTP_1_1_REQUIRED)


class Shut(Protocol):
    """Hangs up."""

    def connectionMade(self) -> None:
        assert self.transport is not None
        self.transport.loseConnection()


class TCPTests(PeerCase):
    """Checks of a port."""

    async def run_check(self, address: str, *arguments: Any) -> CheckResult:
        """Run the check once."""
        result: CheckResult = await TCPCheck(self.network, address, 10.0, *arguments).run()
        await self.settled()
        return result

    async def test_plain(self) -> None:
        """A port that listens is passing, one that does not is critical."""
        address = await self.listen(Factory.forProtocol(Page))
        result = await self.run_check(address)
        self.assertEqual(result, CheckResult(status=PASSING, output=f"TCP connect {address}: Success"))
        result = await self.run_check("127.0.0.1:1")
        text = "dial tcp 127.0.0.1:1: connect: connection refused"
        self.assertEqual(result, CheckResult(status=CRITICAL, output=text))

    async def test_tls(self) -> None:
        """
        A TCP check with TLS is critical if the certificate is untrusted or for another name, unless verification is
        off.
        """
        address = await self.listen(Factory.forProtocol(Page), tls=True)
        success = CheckResult(status=PASSING, output=f"TCP+TLS connect {address}: Success")
        self.assertEqual(await self.run_check(address, secure()), success)
        self.assertEqual(await self.run_check(address, secure(ANONYMOUS, verify=False)), success)
        self.assertEqual(await self.run_check(address, secure(TRUSTING, "other", verify=False)), success)
        for used, why in (
            (secure(ANONYMOUS), "certificate signed by unknown authority"),
            (secure(TRUSTING, "other"), "certificate is not valid for other"),
            (secure(TRUSTING, ""), "certificate is not valid for 127.0.0.1"),
        ):
            result = await self.run_check(address, used)
            text = f"tls: failed to verify certificate: x509: {why}"
            self.assertEqual(result, CheckResult(status=CRITICAL, output=text))
        self.forget_tls_errors()

    async def test_serverNameOfTheAgent(self) -> None:
        """Without a server name of its own, a check uses the one of the agent's TLS settings."""
        address = await self.listen(Factory.forProtocol(Page), tls=True)
        settings = OutgoingTLS(TRUSTING, "localhost")
        used = secure(name="")._replace(settings=settings)
        self.assertEqual((await self.run_check(address, used)).status, PASSING)
        settings.change(ANONYMOUS, "localhost")
        self.assertEqual((await self.run_check(address, used)).status, CRITICAL)
        self.forget_tls_errors()

    async def test_noTLS(self) -> None:
        """
        A TCP check with TLS is critical, with the reason, if the server does not speak TLS or closes the connection.
        """
        for protocol, text in (
            (Page, "tls: first record does not look like a TLS handshake"),
            (Shut, "EOF"),
        ):
            address = await self.listen(Factory.forProtocol(protocol))
            result = await self.run_check(address, secure())
            self.assertEqual(result, CheckResult(status=CRITICAL, output=text))

    async def test_handshakeTimeout(self) -> None:
        """A handshake that does not end fails after the timeout."""
        address = await self.listen(Factory.forProtocol(Protocol))
        result = await TCPCheck(self.network, address, 0.05, secure()).run()
        self.assertEqual(result, CheckResult(status=CRITICAL, output=f"dial tcp {address}: i/o timeout"))
        await self.settled()


class PageTests(PeerCase):
    """Checks of pages with TLS."""

    async def ask(self, address: str, used: Any) -> CheckResult:
        """Run the check once."""
        check = HTTPCheck(self.network, f"https://{address}/", tls=used)
        result: CheckResult = await check.run()
        check.stop()
        await self.settled()
        return result

    async def test_tls(self) -> None:
        """
        An HTTPS check passes if it trusts the server's CA or verifies nothing, and is critical if it does not know the
        CA.
        """
        address = await self.listen(Factory.forProtocol(Page), tls=True)
        for used in (secure(), secure(ANONYMOUS, verify=False)):
            result = await self.ask(address, used)
            self.assertEqual(result.status, PASSING)
            self.assertTrue(result.output.endswith("200 OK Output: nobody"))
        result = await self.ask(address, secure(ANONYMOUS))
        why = "tls: failed to verify certificate: x509: certificate signed by unknown authority"
        self.assertEqual(result, CheckResult(status=CRITICAL, output=f'Get "https://{address}/": {why}'))
        self.forget_tls_errors()

    async def test_agentsCertificate(self) -> None:
        """
        An HTTPS check of a server that requires a client certificate succeeds with the agent's certificate, and is
        critical without it.
        """
        address = await self.listen(Factory.forProtocol(Page), tls=True, client_needed=True)
        result = await self.ask(address, secure(AGENT))
        self.assertTrue(result.output.endswith("200 OK Output: client"), result.output)
        result = await self.ask(address, secure())
        self.assertEqual(result.status, CRITICAL)
        self.assertIn("remote error: tls: ", result.output)
        self.forget_tls_errors()

    async def test_redirectedCertificate(self) -> None:
        """After a redirect, the same origin gets the agent's certificate, and a new one does not."""
        other = await self.listen(Factory.forProtocol(Page), tls=True, client_needed=True)
        for location, expected in (("/ok", "200 OK Output: ok"), (f"https://{other}/", "no valid response")):
            moved = b"HTTP/1.1 302 Found\r\nLocation: %b\r\n\r\n" % location.encode()
            address = await self.listen(Factory.forProtocol(partial(Sending, moved)), tls=True, client_needed=True)
            self.assertIn(expected, (await self.ask(address, secure(AGENT))).output)
        self.forget_tls_errors()

    async def test_http2(self) -> None:
        """A request by HTTP/2 has its headers, and a body that is larger than the window."""
        body = "b" * 100_000
        self.patch(Serving, "asked", [])
        self.patch(Serving, "answers", {body.encode(): ([(":status", "200")], b"ok", [])})
        address = await self.listen(Factory.forProtocol(Reading), tls=True, protocols=(b"h2",))
        url, headers = f"https://{address}/p?q", {"Host": ("web",), "X-A": ("1",)}
        result = await HTTPCheck(self.network, url, method="PUT", headers=headers, body=body, tls=secure()).run()
        await self.settled()
        self.assertEqual(result.output, f"HTTP PUT {url}: 200 OK Output: ok")
        sent = [Serving.asked[0][name] for name in (b":method", b":authority", b":path", b"x-a")]
        self.assertEqual(sent, [b"PUT", b"web", b"/p?q", b"1"])

    async def test_http1Required(self) -> None:
        """A request is repeated by HTTP/1.1 if the server asks for that."""
        address = await self.listen(Factory.forProtocol(RequiringHTTP1), tls=True, protocols=(b"h2", b"http/1.1"))
        result = await HTTPCheck(self.network, f"https://{address}/", tls=secure()).run()
        await self.settled()
        self.assertEqual(result.status, PASSING, result.output)


class Reading(Serving):
    """Opens its windows as it receives the body of a request."""

    def flush(self) -> None:
        if self.bodies and self.connection.open_inbound_streams and not self.connection.inbound_flow_control_window:
            for stream in (None, 1):
                self.connection.increment_flow_control_window(1 << 16, stream)
        super().flush()


class IdentityTests(Files):
    """The agent's certificate, from its files."""

    def test_files(self) -> None:
        """
        An identity is loaded from optional files for the certificate, key and CA. A key that does not match the
        certificate, or a missing file, is an error.
        """
        self.assertEqual(identity("", "", "", ""), ANONYMOUS)
        certificate, key = self.write(certificate_pem(CLIENT[0])), self.write(key_pem(CLIENT[1]))
        found = identity(certificate, key, self.write(certificate_pem(SERVER[0])), "")
        self.assertEqual((len(found.chain), len(found.trusted)), (1, 1))
        other = self.write(key_pem(STRANGER[1]))
        self.assertRaises(TLSUnusable, identity, certificate, other, "", "")
        self.assertRaises(TLSUnusable, identity, certificate, "absent", "", "")
        self.assertRaises(TLSUnusable, identity, "", "", "absent", "")


class Answers(DatagramProtocol):
    """Responds."""

    noisy = False

    def datagramReceived(self, datagram: bytes, addr: Any) -> None:
        assert self.transport is not None
        self.transport.write(b"yes", addr)


class UDPTests(PeerCase):
    """Checks of UDP ports."""

    async def test_real(self) -> None:
        """A response is passing, and so is a timeout; a closed port is critical."""
        for receiver, seconds in ((Answers(), 10.0), (DatagramProtocol(), 0.05)):
            receiver.noisy = False
            port = await self.network.datagrams("udp:0:interface=127.0.0.1", receiver)
            self.addCleanup(port.stopListening)
            address = f"127.0.0.1:{port.getHost().port}"
            result = await UDPCheck(self.network, address, seconds).run()
            self.assertEqual(result, CheckResult(status=PASSING, output=f"UDP connect {address}: Success"))
        result = await UDPCheck(self.network, "localhost:1", 10.0).run()
        self.assertEqual(result.status, CRITICAL)
        self.assertIn("connection refused", result.output)

    async def test_noAddress(self) -> None:
        """An invalid address or name is critical."""
        for address in ("localhost", "a:b", "no..name:1"):
            self.assertEqual((await UDPCheck(self.network, address, 10.0).run()).status, CRITICAL)


class Recorded:
    """A network that drops all datagrams."""

    def __init__(self) -> None:
        self.clock = Clock()
        self.closed = 0
        self.sent: list[bytes] = []

    def resolve(self, name: str) -> Any:
        """Itself."""
        return succeed(name)

    def datagrams(self, description: str, receiver: Any) -> Any:
        """This."""
        receiver.makeConnection(self)
        self.receiver = receiver
        return succeed(self)

    def connect(self, host: str, port: int) -> None:
        """Nowhere."""

    def write(self, data: bytes, address: Any) -> None:
        """Remember."""
        self.sent.append(data)

    def stopListening(self) -> None:
        """Remember."""
        self.closed += 1
        self.receiver.doStop()


class UDPClockTests(SynchronousTestCase):
    """The timeout of UDP checks."""

    def test_timeout(self) -> None:
        """Without a response, the check passes after the timeout, and closes its port."""
        network = Recorded()
        found = UDPCheck(network, "10.0.0.1:9", 3.0).run()  # type: ignore[arg-type]
        network.clock.advance(2.9)
        self.assertNoResult(found)
        network.clock.advance(0.1)
        self.assertEqual(self.successResultOf(found).status, PASSING)
        self.assertEqual((network.sent, network.closed), ([b""], 1))

    def test_stopped(self) -> None:
        """A cancelled check closes its port."""
        network = Recorded()
        found = UDPCheck(network, "10.0.0.1:9", 3.0).run()  # type: ignore[arg-type]
        found.addErrback(lambda _: None)
        found.cancel()
        self.assertEqual(network.closed, 1)
