"""
Client agents get their certificates from the servers: whole agents that verify everything, on a simulated network.
"""

from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IHandshakeListener
from twisted.internet.protocol import Factory, Protocol
from twisted.protocols.tls import TLSMemoryBIOFactory
from zope.interface import implementer

from simulation.agents_tls import openssl_time
from tests import slow
from tests.agent.certificates.issued import BEHIND, CA, SERVER, VERIFIED, Files
from tests.idling import idle
from tests.net.tls.issued import STRANGER
from tests.rpc.connections import disconnect
from txconsul.errors import PeerMisbehaved, RemoteError
from txconsul.net.dialing import DialTarget, OutgoingTLS, TLSOptions, dial
from txconsul.net.tls.client import ClientTLS
from txconsul.rpc.dialer import Dialer, Peer
from txconsul.rpc.one_shot_call import one_shot_call
from txconsul.testing import MemoryCluster
from txconsul.testing.memory_agent import BEGAN_UTC, MemoryAgent

_FIRST_TOKEN = "7d1c0e0a-3b0e-4f0b-9a53-0c9d8f6f1a11"


@implementer(IHandshakeListener)
class Asker(Protocol):
    """Gets the certificate of a server. @ivar shown: the certificate."""

    def __init__(self) -> None:
        self.shown: Deferred[Any] = Deferred()

    def handshakeCompleted(self) -> None:
        """See L{IHandshakeListener}."""
        transport: Any = self.transport
        self.shown.callback(transport.getPeerCertificate())
        transport.abortConnection()


@slow
class AutoEncryptTests(Files):
    """One server, and a client without certificate files."""

    def setUp(self) -> None:
        """Create a cluster that is not started."""
        self.cluster = MemoryCluster(1, 1)
        self.server, self.client = self.cluster["server1"], self.cluster["client1"]
        self.server.configuration["tls"] = {"defaults": {**self.files(SERVER), **VERIFIED}}
        self.server.configuration["auto_encrypt"] = {"allow_tls": True}
        self.client.configuration["tls"] = {"defaults": {**self.files(), "verify_outgoing": True}}
        self.client.configuration["auto_encrypt"] = {"tls": True, "dns_san": ["web.example"]}
        self.behind()

    def behind(self) -> None:
        """Set all clocks; see L{BEHIND}."""
        for agent in self.cluster.agents.values():
            agent.wall_offset = openssl_time() - BEHIND - BEGAN_UTC - self.cluster.clock.now

    def start(self) -> MemoryAgent:
        """Start all agents, and wait until the client responds."""
        self.cluster.start()
        self.addCleanup(self.cluster.stop)
        self.cluster.advance(5)
        return self.client

    def quiet(self) -> None:
        """Reduce gossip: certificates are valid for an hour, which would otherwise take long to simulate."""
        self.server.configuration["connect"] = {"ca_config": {"leaf_cert_ttl": "1h"}}
        for agent in self.cluster.agents.values():
            agent.configuration["gossip_lan"] = {"gossip_interval": "30s", "probe_interval": "60s"}

    def shown(self) -> str:
        """Return the serial number of the client's certificate."""
        assert self.client.agent is not None
        return str(self.client.agent.tls.issued_identity.chain[0].get_serial_number())

    def test_given(self) -> None:
        """
        A client with C{auto_encrypt} can write a key, and takes C{verify_server_hostname} from the server. After a
        restart without C{auto_encrypt}, its read fails with status 500.
        """
        client = self.start()
        self.assertEqual(client.ask("PUT", "/v1/kv/a", "1").text, "true")
        assert client.agent is not None
        self.assertTrue(client.agent.tls.verify_server_hostname)  # from the server's configuration
        self.cluster.result(client.stop())
        del client.configuration["auto_encrypt"]
        client.start()
        self.cluster.advance(5)
        self.assertEqual(client.ask("GET", "/v1/kv/a").status, 500)

    def test_envoys(self) -> None:
        """
        With C{tls.grpc.use_auto_cert}, the client's gRPC TLS port presents the certificate that the servers issued.
        """
        self.client.configuration["ports"] = {"grpc_tls": 8503}
        self.client.configuration["tls"]["grpc"] = {"use_auto_cert": True}
        client = self.start()
        assert client.agent is not None
        options = TLSOptions(OutgoingTLS(), None, verify=False, protocols=(b"h2",))
        target = DialTarget(client.address, 8503, options)
        protocol = Protocol()
        factory: Any = Factory.forProtocol(lambda: protocol)  # type: ignore[arg-type]
        self.cluster.result(dial(self.cluster.client, target, factory, 5.0))
        transport: Any = protocol.transport
        certificate = transport.getHandle().get_peer_certificate()
        self.assertEqual(str(certificate.get_serial_number()), self.shown())

    def test_envoysWithoutCertificate(self) -> None:
        """After a reload without C{use_auto_cert}, a handshake fails, and no traceback is logged."""
        self.client.configuration["ports"] = {"grpc_tls": 8503}
        self.client.configuration["tls"]["grpc"] = {"use_auto_cert": True}
        client = self.start()
        del client.configuration["tls"]["grpc"]
        client.ask("PUT", "/v1/agent/reload")
        target = DialTarget(client.address, 8503, TLSOptions(OutgoingTLS(), None, verify=False, protocols=(b"h2",)))
        with self.assertRaises(PeerMisbehaved):
            self.cluster.result(dial(self.cluster.client, target, Factory.forProtocol(Protocol), 5.0))
        self.assertEqual(self.flushLoggedErrors(), [])

    @slow
    def test_anyServer(self) -> None:
        """Any server issues a certificate and accepts it, also after the leader that signed it has failed."""
        self.cluster = cluster = MemoryCluster(3, 1)
        self.client = cluster["client1"]
        for agent in cluster.servers:
            agent.configuration["tls"] = {"defaults": {**self.files(SERVER), **VERIFIED}}
            agent.configuration["auto_encrypt"] = {"allow_tls": True}
        self.client.configuration["tls"] = {"defaults": {**self.files(), "verify_outgoing": True}}
        self.client.configuration["auto_encrypt"] = {"tls": True}
        self.behind()
        for agent in cluster.servers:
            agent.start()
        cluster.until(lambda: cluster.leader() is not None)
        leader = cluster.leader()
        assert leader is not None
        followers = [agent for agent in cluster.servers if agent is not leader]
        self.client.configuration["retry_join"] = [followers[0].name]
        client = self.start()
        self.assertEqual(client.ask("PUT", "/v1/kv/a", "1").text, "true")
        leader.kill()
        cluster.advance(15)
        for _ in followers:  # any server may get the request
            assert client.agent is not None
            for peer in client.agent.routing.calls.peers:
                disconnect(client.agent.routing.calls, peer)
            self.assertEqual(client.ask("PUT", "/v1/kv/a", "2").text, "true")

    def test_restart(self) -> None:
        """Without stored data, a restarted client requests a new certificate."""
        client = self.start()
        before = self.shown()
        client.kill()
        client.start()
        self.cluster.advance(5)
        self.assertNotEqual(self.shown(), before)
        self.assertEqual(client.ask("PUT", "/v1/kv/a", "1").text, "true")

    @slow
    def test_renewed(self) -> None:
        """
        A client keeps its one-hour certificate for the first 57 % of the hour, has a new one at 91 %, and can write
        with it.
        """
        self.quiet()
        client = self.start()
        first = self.shown()
        idle(self.cluster, 0.57 * 3600)  # its validity began a minute before it was signed
        self.assertEqual(self.shown(), first)
        idle(self.cluster, 0.34 * 3600)
        self.assertNotEqual(self.shown(), first)
        self.assertEqual(client.ask("PUT", "/v1/kv/a", "1").text, "true")

    @slow
    def test_expired(self) -> None:
        """
        A client that was cut off from the server until its certificate expired gets a new one after the network is
        repaired.
        """
        self.quiet()
        self.start()
        first = self.shown()
        self.cluster.part(["client1"], ["server1"])
        idle(self.cluster, 3700)
        self.assertEqual(self.shown(), first)
        self.cluster.mend()
        self.cluster.advance(100)
        self.assertNotEqual(self.shown(), first)

    def test_newRoot(self) -> None:
        """After a change of the CA's root, the client has a new certificate within half a minute, which is accepted."""
        client = self.start()
        before = self.shown()
        config = {"Provider": "consul", "Config": {"PrivateKeyBits": 384}}
        self.assertEqual(client.ask("PUT", "/v1/connect/ca/configuration", config).status, 200)
        self.cluster.advance(35)
        self.assertNotEqual(self.shown(), before)
        assert client.agent is not None
        disconnect(client.agent.routing.calls, client.agent.routing.calls.peers[0])
        self.assertEqual(client.ask("PUT", "/v1/kv/a", "1").text, "true")

    def test_tokenFromAPI(self) -> None:
        """Renewals use the token that the agent has at that time."""
        acl = {"enabled": True, "default_policy": "deny"}
        self.server.configuration["acl"] = {**acl, "tokens": {"initial_management": "root"}}
        self.client.configuration["acl"] = {**acl, "tokens": {"agent": _FIRST_TOKEN}}
        self.start()
        root = {"X-Consul-Token": "root"}
        token = {"SecretID": _FIRST_TOKEN, "NodeIdentities": [{"NodeName": "client1", "Datacenter": "dc1"}]}
        accessor = self.server.ask("PUT", "/v1/acl/token", token, root).json()["AccessorID"]
        self.cluster.advance(30)
        before = self.shown()
        self.assertEqual(self.client.ask("PUT", "/v1/agent/token/agent", {"Token": "root"}, root).status, 200)
        self.server.ask("DELETE", f"/v1/acl/token/{accessor}", headers=root)
        config = {"Provider": "consul", "Config": {"PrivateKeyBits": 384}}
        self.server.ask("PUT", "/v1/connect/ca/configuration", config, root)
        self.cluster.advance(35)
        self.assertNotEqual(self.shown(), before)

    def test_patient(self) -> None:
        """A client that starts before its servers retries, and is ready as soon as they are."""
        self.client.start()
        self.cluster.advance(30)
        self.server.start()
        self.cluster.advance(90)
        self.addCleanup(self.cluster.stop)
        self.assertEqual(self.client.ask("PUT", "/v1/kv/a", "1").text, "true")

    def test_refused(self) -> None:
        """
        A client gets no certificate from a server without C{auto_encrypt}, nor from a server whose own certificate is
        from another CA.
        """
        del self.server.configuration["auto_encrypt"]
        self.start()
        assert self.client.agent is not None
        self.assertFalse(self.client.agent.tls.issued_identity.chain)
        self.cluster.result(self.server.stop())
        self.server.configuration["auto_encrypt"] = {"allow_tls": True}
        self.server.configuration["tls"] = {"defaults": {**self.files(STRANGER, CA), "verify_incoming": True}}
        self.server.start()
        self.cluster.advance(100)
        self.assertFalse(self.client.agent.tls.issued_identity.chain)

    def test_nameOfServer(self) -> None:
        """A client gets no certificate if its C{dns_san} has a wildcard that covers the name of the servers."""
        self.client.configuration["auto_encrypt"]["dns_san"] = ["*.dc1.consul"]
        self.assertFalse(self.start().agent.tls.issued_identity.chain)

    def test_nothingElse(self) -> None:
        """
        On a connection without a client certificate, the server does not know C{KVS.Get}, but handles
        C{AutoEncrypt.Sign}: the empty request fails only for its missing datacenter.
        """
        client = self.start().agent
        assert client is not None
        dialer = Dialer(self.cluster.client, client.tls.outgoing)
        peer = Peer("server1", "10.0.0.1:8300", "dc1")
        for method, words in (
            ("KVS.Get", "can't find service KVS.Get"),
            ("AutoEncrypt.Sign", "mismatched datacenter (client_dc='' server_dc='dc1')"),
        ):
            asked = one_shot_call(dialer, self.cluster.clock, peer, method, b"\x80", 10)
            self.assertIn(words, str(self.assertRaises(RemoteError, self.cluster.result, asked)))

    def test_https(self) -> None:
        """The HTTPS server of a client, and its checks, use the issued certificate, and the renewed one after it."""
        self.client.configuration["ports"] = {"https": 8501}
        self.client.configuration["enable_agent_tls_for_checks"] = True
        client = self.start()
        first = self.shown()
        self.assertEqual(self.presented(), first)
        client.ask("PUT", "/v1/connect/ca/configuration", {"Provider": "consul", "Config": {"PrivateKeyBits": 384}})
        self.cluster.advance(35)
        self.assertNotEqual(self.shown(), first)
        self.assertEqual(self.presented(), self.shown())
        assert client.agent is not None
        self.assertEqual(
            client.agent._local_parts.check_environment.tls._identity.chain, client.agent.tls.issued_identity.chain
        )

    def presented(self) -> str:
        """Return the serial number of the certificate at the client's HTTPS port."""
        asker = Asker()
        creator = ClientTLS(verify=False).creator(None)
        secure = TLSMemoryBIOFactory(creator, True, Factory.forProtocol(lambda: asker), self.cluster.clock)
        self.cluster.client.connect("tcp:host=10.0.1.1:port=8501", secure)
        return str(self.cluster.result(asker.shown).get_serial_number())
