"""The certificates that the transport C{tls} accepts."""

from typing import Any

from OpenSSL import crypto
from twisted.internet.protocol import Protocol
from twisted.protocols.tls import TLSMemoryBIOFactory

from tests import slow
from tests.agent.certificates.issued import CA, CLIENT, FOREIGN_SERVER, MESH, PRETENDER, SERVER, VERIFIED
from tests.net.tls.issued import STRANGER, authority, certificate_pem
from tests.transports.tls.hosts import PORT, Host, HostsTestCase, issue, refusal
from txconsul.agent.certificates.internal_tls import InternalTLS
from txconsul.net.dialing import factory_for
from txconsul.net.tls.certificates import TLSUnusable
from txconsul.net.tls.client import ClientTLS
from txconsul.transports.framing import wire
from txconsul.transports.tls import connection
from txconsul.transports.tls.calls import CallsOverTLS

DOMAIN = "spiffe://11111111-2222-3333-4444-555555555555.consul"
AGENT = f"{DOMAIN}/agent/client/dc/dc1/id/n1"
NOT_AGENTS = [f"{DOMAIN}/ns/default/dc/dc1/svc/web", f"{DOMAIN}/gateway/mesh/dc/dc1", f"{DOMAIN}/agent/server/dc/dc1"]
NAMES = ("server.dc1.consul", "client.dc1.consul")


class AcceptsAll:
    """The TLS of a peer that shows a certificate, and verifies nothing."""

    is_ready = True

    def __init__(self, tls: InternalTLS) -> None:
        self._context = ClientTLS(tls._own, verify=False)._context

    def mutual(self, peers: str) -> AcceptsAll:
        return self

    def clientConnectionForTLS(self, protocol: object) -> Any:
        return connection.SSL.Connection(self._context, None)

    serverConnectionForTLS = clientConnectionForTLS


@slow
class CertificateTests(HostsTestCase):
    def accepts(self, tls: InternalTLS, certificate: Any, *chain: Any, link: str = "lan") -> bool:
        """Return whether an agent accepts a certificate, the same in both directions and without a handshake."""
        files = self.files(certificate)
        with open(files["cert_file"], "ab") as file:
            file.writelines(certificate_pem(intermediate) for intermediate, _ in chain)
        number = len(self.wire.hosts)
        agent = self.host(f"10.0.0.{number + 1}", tls, link=link)
        peer = self.host(f"10.0.0.{number + 2}", AcceptsAll(InternalTLS(self.configuration(files))))
        is_accepted = self.send(peer, agent)
        self.assertEqual(self.send(agent, peer), is_accepted)
        presented = [one for one, _ in (certificate, *chain)]
        self.assertEqual(not refusal(tls, "servers" if link == "wan" else "datacenter", *presented), is_accepted)
        return is_accepted

    def with_mesh(self, root: Any = MESH) -> InternalTLS:
        """Return the TLS of a server with C{auto_encrypt.allow_tls}."""
        tls = self.tls(SERVER)
        tls.trust([crypto.X509.from_cryptography(root[0])])
        return tls

    def test_lan(self) -> None:
        """
        A LAN pool accepts the certificates of its datacenter's agents, from the agents' CA or the mesh's. Those of
        another CA, of another datacenter or for the command line are refused.
        """
        tls = self.with_mesh()
        for accepted in (SERVER, CLIENT, issue(CA, ["node.example"], "spiffe://example.org/n"), issue(MESH, uri=AGENT)):
            self.assertTrue(self.accepts(tls, accepted))
        foreign = issue(MESH, uri=AGENT.replace("dc1", "dc2"))
        for refused in (STRANGER, FOREIGN_SERVER, foreign, issue(CA, ["cli.dc1.consul"]), PRETENDER):
            self.assertFalse(self.accepts(tls, refused))
        self.assertTrue(self.logged("certificate is not that of an agent of dc1"))

    def test_wan(self) -> None:
        """A WAN pool accepts only servers."""
        tls = self.with_mesh()
        self.assertTrue(self.accepts(tls, FOREIGN_SERVER, link="wan"))
        for refused in (CLIENT, PRETENDER, issue(MESH, NAMES, AGENT), issue(CA, NAMES, AGENT)):
            self.assertFalse(self.accepts(tls, refused, link="wan"))

    @slow
    def test_meshServices(self) -> None:
        """Services and gateways are refused with any names, also if their CA chains to the agents' or is the same."""
        chained = authority("Mesh CA", CA, ca=True)
        unverified = InternalTLS(self.configuration(self.files(SERVER)))
        for tls, signer in [(self.with_mesh(), MESH), (self.with_mesh(chained), chained), (unverified, chained)]:
            for uri in [*NOT_AGENTS, f"{DOMAIN}/unknown"]:
                for link in ("lan", "wan"):
                    self.assertFalse(self.accepts(tls, issue(signer, NAMES, uri), signer, link=link), uri)
        self.assertFalse(self.accepts(unverified, issue(CA, NAMES, NOT_AGENTS[0])))
        self.assertTrue(self.accepts(unverified, issue(chained, NAMES), chained))

    def test_withoutAutoEncrypt(self) -> None:
        """
        An agent's certificate from the mesh's CA is accepted only if the server trusts that CA, as with
        C{auto_encrypt}.
        """
        chained = authority("Mesh CA", CA, ca=True)
        self.assertFalse(self.accepts(self.tls(), issue(chained, uri=AGENT), chained))
        self.assertTrue(self.accepts(self.with_mesh(chained), issue(chained, uri=AGENT), chained))

    def test_alwaysMutual(self) -> None:
        """Without any C{verify_} setting, a certificate of the CA is still needed, with any name."""
        tls = InternalTLS(self.configuration(self.files(SERVER)))
        self.assertTrue(self.accepts(tls, FOREIGN_SERVER))
        self.assertFalse(self.accepts(tls, STRANGER))
        agent, protocol = self.host("10.0.1.1", tls), Protocol()
        creator = ClientTLS(verify=False).creator(None)
        factory = TLSMemoryBIOFactory(creator, True, factory_for(lambda: protocol), self.clock)
        self.wire.host("anonymous", "10.0.1.2").connect(f"tcp:10.0.1.1:{PORT}", factory)
        self.clock.advance(0.0025)
        protocol.transport.write(wire.PACKETS + wire.encode_sender(("", 1)) + wire.encode_packet(b"hello", 0))
        self.clock.advance(1)
        self.assertEqual((agent.packets, agent.count("refused")), ([], 1))

    def test_refusalAtSender(self) -> None:
        """A sender that refuses the receiver's certificate adds one to its own metric C{refused}."""
        sender = self.host("10.0.0.1")
        self.send(sender, self.host("10.0.0.2", AcceptsAll(self.tls(STRANGER))))
        self.assertEqual(sender.count("refused"), 1)

    def test_closedHandshake(self) -> None:
        """A peer that closes its connection during the handshake does not count as refused."""
        agent, protocol = self.host("10.0.0.1"), Protocol()
        self.wire.host("peer", "10.0.0.2").connect(f"tcp:10.0.0.1:{PORT}", factory_for(lambda: protocol))
        self.clock.advance(0.1)
        protocol.transport.write(bytes([connection.HANDSHAKE_RECORD]))
        protocol.transport.loseConnection()
        self.clock.advance(0.1)
        self.assertEqual((agent.below.streams, agent.count("refused")), ({}, 0))

    def test_notReady(self) -> None:
        """An agent accepts no connection until it has its certificate. The sender tries again."""
        tls = AcceptsAll(self.tls())
        tls.is_ready = False
        receiver = self.host("10.0.0.2", tls)
        self.assertFalse(self.send(self.host("10.0.0.1"), receiver))
        tls.is_ready = True
        self.clock.advance(1)
        self.assertEqual(receiver.data, [b"hello"])

    def test_missing(self) -> None:
        """A missing certificate or CA is refused, at the start and by a reload. Calls need C{verify_outgoing}."""
        files = self.files(SERVER)
        without_ca = {key: path for key, path in files.items() if key != "ca_file"}
        for incomplete, text in ((self.files(), "cert_file"), (without_ca, "ca_file")):
            configuration = self.configuration(incomplete)
            self.assertIn(text, str(self.assertRaises(ValueError, Host, self.wire, "", InternalTLS(configuration), {})))
            self.assertRaises(TLSUnusable, Host(self.wire, "", self.tls(), {}).tls.prepare, configuration)
        calls = {"link": "wan", "traffic": "calls"}
        error = self.assertRaises(ValueError, Host, self.wire, "", InternalTLS(self.configuration(files)), {}, **calls)
        self.assertIn("verify_outgoing", str(error))
        self.assertIsInstance(Host(self.wire, "", self.tls(), {}, **calls).network, CallsOverTLS)

    def test_reload(self) -> None:
        """
        After an agent reloads certificates of another CA, its new connections to a peer with the old ones fail at once,
        and existing ones end within their lifetime. Packets arrive again once the peer has reloaded too.
        """
        a, b = self.host("10.0.0.1"), self.host("10.0.0.2")
        self.assertTrue(self.send(a, b))
        other_ca = authority("Next CA")
        renewed = self.configuration(self.files(authority("client.dc1.consul", other_ca), other_ca), **VERIFIED)
        b.tls.prepare(renewed)()
        self.assertFalse(self.send(b, a))
        for _ in range(5):
            self.send(a, b, seconds=connection.LIFETIME_SECONDS / 5)
        self.assertFalse(self.send(a, b))
        a.tls.prepare(renewed)()
        self.assertTrue(self.send(a, b))
