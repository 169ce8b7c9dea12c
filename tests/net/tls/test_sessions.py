"""Which TLS sessions are resumed, and that resuming one skips no verification."""

from random import Random
from types import SimpleNamespace
from typing import Any

from OpenSSL import SSL
from OpenSSL._util import lib
from twisted.internet.protocol import Protocol
from twisted.internet.ssl import TLSVersion
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from simulation.agents_tls import openssl_time
from tests.net.tls.chains import CLIENT, INTERMEDIATE, SERVER, STRANGER, identity
from txconsul.errors import PeerMisbehaved
from txconsul.net.dialing import TLSHandshake, factory_for
from txconsul.net.memory import Wire
from txconsul.net.tls import sessions
from txconsul.net.tls.client import ClientTLS
from txconsul.net.tls.contexts import RenewableOptions, TLSLimits, server_options, wrap
from txconsul.net.tls.transport import TLSFactory
from txconsul.testing.contracts.streams import Echo

#: The certificates of the tests are valid for a day.
DAY = 24 * 3600


def is_resumed(connection):
    return bool(lib.SSL_session_reused(connection._ssl))


class SessionTests(SynchronousTestCase):
    """A client and a server that both resume sessions, and verify each other."""

    limits = TLSLimits()

    def setUp(self) -> None:
        self.now = openssl_time()
        self.patch(sessions, "time", SimpleNamespace(time=lambda: self.now))
        self.clock = Clock()
        wire = Wire(self.clock, Random(1))
        self.network = wire.host("client", "10.0.0.2")
        self.client = self.make_client()
        self.options = RenewableOptions(self.make_options())
        self.accepted: list[Echo] = []
        wire.host("server", "10.0.0.1").listen("tcp:1", wrap(self.options, factory_for(self.accept), self.clock))

    def accept(self) -> Echo:
        self.accepted.append(Echo())
        return self.accepted[-1]

    def make_client(self) -> ClientTLS:
        return ClientTLS(identity(CLIENT, INTERMEDIATE), limits=self.limits, resume=True)

    def make_options(self, trusted: Any = INTERMEDIATE) -> Any:
        return server_options(identity(SERVER, trusted), verify_incoming=True, resume=True)

    def handshake(self, name: str = "server") -> TLSHandshake:
        handshake = TLSHandshake(factory_for(Protocol))
        factory = TLSFactory(self.client.creator(name), factory_for(lambda: handshake), is_client=True)
        self.network.connect("tcp:10.0.0.1:1", factory)
        self.clock.pump([0.01] * 20)
        return handshake

    def resumes(self, times: int = 1) -> list[bool]:
        """Connect and disconnect, and return whether each connection has resumed a session."""
        results = []
        for _ in range(times):
            transport = self.successResultOf(self.handshake().completed).transport
            self.assertFalse(transport.disconnecting)
            server_side: Any = self.accepted[-1].transport
            self.assertEqual(server_side.getPeerCertificate().to_cryptography(), CLIENT[0])
            results.append(is_resumed(transport.getHandle()))
            transport.abortConnection()
            self.clock.pump([0.01] * 5)
        return results

    def test_resumed(self) -> None:
        """Later connections resume the session, and the server still knows the client's certificate."""
        self.assertEqual(self.resumes(4), [False, True, True, True])

    def test_notAsked(self) -> None:
        """A server resumes no session unless it is made to, since that would skip its check of the client."""
        self.options.options = server_options(identity(SERVER, INTERMEDIATE), verify_incoming=True)
        self.assertEqual(self.resumes(2), [False, False])

    def test_reload(self) -> None:
        """
        After the server's or the client's TLS settings are rebuilt, the next connection is not resumed, and the one
        after it is.
        """
        self.resumes()
        self.options.options = self.make_options()
        self.assertEqual(self.resumes(2), [False, True])
        self.client = self.make_client()
        self.assertEqual(self.resumes(2), [False, True])

    def test_removedAuthority(self) -> None:
        """A client with a ticket is refused when its CA is no longer trusted."""
        self.resumes()
        self.options.options = self.make_options(STRANGER)
        handshake = self.handshake()
        handshake.completed.addErrback(lambda _: None)
        self.assertTrue(handshake.transport.disconnecting)

    def test_notExtended(self) -> None:
        """
        A session can no longer be resumed C{SESSION_SECONDS_MAX} after its first handshake, even if it was resumed in
        between.
        """
        self.resumes()
        self.now += sessions.SESSION_SECONDS_MAX * 0.6
        self.assertEqual(self.resumes(), [True])
        self.now += sessions.SESSION_SECONDS_MAX * 0.6
        self.assertEqual(self.resumes(2), [False, True])

    def assert_ends_at_expiry(self) -> None:
        self.patch(sessions, "SESSION_SECONDS_MAX", 10 * DAY)
        self.options.options = self.make_options()
        self.resumes()
        self.now += DAY - 3600
        self.assertEqual(self.resumes(), [True])
        self.now += 3601
        self.assertEqual(self.resumes(), [False])

    def test_clientCertificateExpires(self) -> None:
        """
        The server resumes no session after the client's certificate has expired, even if the client still offers it.
        """
        self.patch(sessions.ClientSessions, "keep", _keep_for_ever(sessions.ClientSessions.keep))
        self.assert_ends_at_expiry()

    def test_serverCertificateExpires(self) -> None:
        """
        The client resumes no session after the server's certificate has expired, even if the server would accept it.
        """
        make_options = self.make_options
        self.patch(self, "make_options", lambda: make_options()._current)
        self.assert_ends_at_expiry()

    def test_otherName(self) -> None:
        """A session does not make the server valid for another name, and a refused server leaves no session."""
        self.resumes()
        for _ in range(2):
            handshake = self.handshake("other")
            self.assertIn("not valid for other", str(self.failureResultOf(handshake.completed, PeerMisbehaved).value))
            self.assertFalse(is_resumed(handshake.transport.getHandle()))  # type: ignore[attr-defined]

    def test_bounded(self) -> None:
        """A client that keeps one session more than C{SESSIONS_MAX} drops the oldest."""
        kept, lifetime = sessions.ClientSessions(), sessions.SessionLifetime()
        connection = self.successResultOf(self.handshake().completed).transport.getHandle()
        for server in range(sessions.SESSIONS_MAX + 1):
            kept.keep(server, connection, lifetime)
        offered = [kept.offer(server, SSL.Connection(connection.get_context())) for server in (0, 1)]
        self.assertEqual(offered, [None, lifetime])


def _keep_for_ever(keep: Any) -> Any:
    return lambda self, server, connection, _: keep(self, server, connection, SimpleNamespace(is_over=False))


class TLS12SessionTests(SessionTests):
    """The same with TLS 1.2, whose tickets are part of the handshake."""

    limits = TLSLimits(highest=TLSVersion.TLSv1_2)
