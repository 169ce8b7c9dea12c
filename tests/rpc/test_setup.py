"""Both ends of the setup connection, on a simulated network."""

from random import Random

from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from twisted.internet.defer import Deferred
from twisted.internet.protocol import Protocol
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.connect.ca import agents_authority as authority
from txconsul.connect.ca.signing import new_key
from txconsul.errors import CallTimedOut, NoLeader, Unavailable
from txconsul.net.dialing import factory_for
from txconsul.net.memory import Wire
from txconsul.records.secure.setup import SetupRefused, SetupRequest, SetupResponse
from txconsul.rpc.server_port_protocols import FirstByte, ServerPort
from txconsul.rpc.setup import server
from txconsul.rpc.setup.client import ExpectedServer, SetupIdentity, UntrustedServer, setup_call

NOW = 1_700_000_000


class _Silent(Protocol):
    """Sends only the first byte."""

    is_closed = False

    def connectionMade(self):
        self.transport.write(bytes([FirstByte.SETUP]))

    def connectionLost(self, reason):
        self.is_closed = True


class SetupConnectionTests(SynchronousTestCase):
    def setUp(self):
        self.clock, self.entropy = Clock(), Random(1).randbytes
        wire = Wire(self.clock, Random(1))
        self.network = wire.host("agent", "10.0.0.2")
        self.key, self.server_key = (authority.new_private_key(self.entropy) for _ in range(2))
        self.cluster = self.found()
        self.identity = self.identity_of(self.cluster)
        self.expected = ExpectedServer("server.dc1.consul", {authority.fingerprint(self.cluster.authority.roots[0])})
        port = ServerPort(self.clock)
        self.server = server.SetupServer(port, lambda: self.identity, lambda caller: False)
        self.server.handlers["redeem"] = self.serve
        self.received, self.respond = [], SetupResponse
        wire.host("server", "10.0.0.1").listen("tcp:8300", port)

    def found(self):
        return authority.new_founding("dc1", "consul", "one", "id", self.server_key, NOW, self.entropy).cluster

    def identity_of(self, cluster, role="server", now=NOW):
        public = authority.public_key_of(self.server_key)
        certificate = authority.sign_agent(cluster, role, "one", public, [], now, self.entropy)
        return SetupIdentity(authority.setup_chain(certificate, self.cluster.authority), self.server_key)

    async def serve(self, request, caller):
        self.received.append((request, caller))
        response = self.respond()
        return await response if isinstance(response, Deferred) else response

    def call(self, seconds=0.1, kind="redeem", secret="hush"):
        own = SetupIdentity((authority.self_signed(self.key, NOW, self.entropy),), self.key)
        request = SetupRequest(kind=kind, secret=secret)
        called = setup_call(self.network, "10.0.0.1:8300", request, own, self.expected, lambda: NOW)
        self.clock.pump([0.001] * 20 + [seconds, 0.01, 0.01])
        return called

    def refusal(self, **arguments):
        return self.failureResultOf(self.call(**arguments), SetupRefused).value

    def test_provenKey(self):
        """
        A setup call gives the handler the request, the caller's host and the fingerprint of its key, returns the
        response, and leaves no connection or timer.
        """
        self.assertEqual(self.successResultOf(self.call()), SetupResponse())
        ((request, caller),) = self.received
        self.assertEqual((request.secret, caller.host), ("hush", "10.0.0.2"))
        self.assertEqual(caller.key, authority.fingerprint(self.key))
        self.assertEqual((self.server.connections, self.clock.getDelayedCalls()), (set(), []))

    def test_falseServer(self):
        """
        The caller sends nothing inside TLS to a server whose certificate is from another CA, is for a client, has
        expired or has a removed key. A trusted server does get the secret.
        """
        inside = []
        self.patch(server._SetupConnection, "dataReceived", lambda connection, data: inside.append(data))
        for identity, cause in (
            (self.identity_of(self.found()), "not from the expected CA"),
            (self.identity_of(self.cluster, "client"), "not valid for server.dc1.consul"),
            (self.identity_of(self.cluster, now=NOW - 31 * 86400), "has expired"),
        ):
            self.identity = identity
            self.assertIn(cause, self.failureResultOf(self.call(), UntrustedServer).getErrorMessage())
        self.identity = self.identity_of(self.cluster)
        self.expected = self.expected._replace(removed_keys={authority.fingerprint(self.server_key)})
        self.assertIn("was removed", self.failureResultOf(self.call(), UntrustedServer).getErrorMessage())
        self.assertEqual(inside, [])
        self.expected = self.expected._replace(removed_keys=())
        self.failureResultOf(self.call(30), Unavailable)
        self.assertIn(b"hush", b"".join(inside))

    def test_refusals(self):
        """
        A handler's L{SetupRefused} reaches the caller as a final refusal, and L{NoLeader} as one that is not final. An
        unexpected exception is logged, and the caller gets only a general message.
        """
        for error, text, is_final in (
            (SetupRefused("no"), "no", True),
            (NoLeader(), NoLeader.text, False),
            (KeyError("private"), "internal error: see the server's log", False),
        ):

            def respond(error=error):
                raise error

            self.respond = respond
            refusal = self.refusal()
            self.assertEqual((str(refusal), refusal.is_final), (text, is_final))
        self.assertEqual(len(self.flushLoggedErrors(KeyError)), 1)

    def test_badRequests(self):
        """
        A request of an unknown kind, a malformed or overlong one, and one from a key that is not P-256 are refused
        without reaching the handler.
        """
        self.assertIn("kind", str(self.refusal(kind="other")))
        self.assertIn("malformed", str(self.refusal(secret=1)))
        self.assertIn("longer than", str(self.refusal(secret="x" * server.REQUEST_BYTES_MAX)))
        self.key = new_key("ec", 384, self.entropy)[1]
        self.assertIn("P-256", str(self.refusal()))
        self.assertEqual(self.received, [])

    def test_relayedKeys(self):
        """
        C{caller_with_key} refuses text that is empty, is no key, is a private key, or is a public key on the curve
        P-384.
        """
        other = new_key("ec", 384, self.entropy)[0].public_key()
        for text in ("", "é", self.key, other.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()):
            self.assertRaises(SetupRefused, server.caller_with_key, text, [], "")

    def test_largeRequest(self):
        """A request above C{REQUEST_BYTES_MAX} is accepted if C{may_send_more} allows it for the caller."""
        self.server.may_send_more = lambda caller: True
        self.successResultOf(self.call(secret="x" * 2 * server.REQUEST_BYTES_MAX))

    def test_noResponse(self):
        """
        If the handler never responds, the call times out, the handler is cancelled, and the server drops the
        connection.
        """
        cancelled = []
        self.respond = lambda: Deferred(cancelled.append)
        self.failureResultOf(self.call(30), CallTimedOut)
        self.assertEqual((len(cancelled), self.server.connections), (1, set()))

    def test_silentConnections(self):
        """
        A setup connection beyond C{CONNECTIONS_MAX} is closed at once, and those that send no request are closed after
        C{REQUEST_SECONDS}. A real call then succeeds.
        """
        self.patch(server, "CONNECTIONS_MAX", 2)
        silent = [_Silent() for _ in range(3)]
        for protocol in silent:
            self.network.connect("tcp:10.0.0.1:8300", factory_for(lambda protocol=protocol: protocol))
        self.clock.pump([0.001] * 20)
        self.assertEqual(sorted(protocol.is_closed for protocol in silent), [False, False, True])
        self.clock.pump([server.REQUEST_SECONDS, 0.01])
        self.assertTrue(all(protocol.is_closed for protocol in silent))
        self.successResultOf(self.call())
