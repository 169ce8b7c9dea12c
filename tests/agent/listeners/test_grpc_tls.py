"""The port for gRPC with TLS, with Envoys and cluster peers at once."""

import json
from base64 import b64decode
from typing import Any
from unittest.mock import MagicMock, Mock

from OpenSSL import SSL, crypto
from twisted.internet.defer import fail
from twisted.internet.error import CannotListenError
from twisted.internet.protocol import Factory
from twisted.internet.ssl import CertificateOptions
from twisted.internet.task import Clock
from twisted.logger import formatEvent, globalLogPublisher
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.certificates.issued import CA, CLIENT, SERVER, Files, shown
from tests.agent.cluster.envoys import PATH, Calling
from txconsul.agent.listeners.grpc_tls import GRPCTLSPort
from txconsul.connect.proxies.envoy_protobuf import LISTENER
from txconsul.net.dialing import DialTarget, OutgoingTLS, TLSOptions, dial
from txconsul.net.grpc.client import SingleCall
from txconsul.net.memory import MemoryNetwork
from txconsul.net.tls.certificates import Identity
from txconsul.testing import MemoryCluster

SERVICE = {"Name": "web", "Port": 80, "Connect": {"SidecarService": {}}}
TRUSTING = Identity(trusted=(crypto.X509.from_cryptography(CA[0]),))


@slow
class GRPCTLSTests(Files):
    """Agents with C{tls.grpc}."""

    def cluster(self, *, datacenters: tuple[str, ...] = ("dc1",), **grpc: Any) -> MemoryCluster:
        """Start agents with a certificate for Envoys."""
        configuration = {"ports": {"grpc_tls": 8503}, "tls": {"grpc": {**self.files(SERVER), **grpc}}}
        cluster = MemoryCluster(1, 1, datacenters=datacenters, configuration=configuration).start()
        self.addCleanup(cluster.stop)
        cluster.advance(5)
        return cluster

    def listeners(self, cluster: MemoryCluster, agent: str, identity: Identity) -> list[str]:
        """Register a proxy; return the names of the listeners that its Envoy gets with TLS."""
        self.assertEqual(cluster[agent].ask("PUT", "/v1/agent/service/register", SERVICE).status, 200)
        options = TLSOptions(OutgoingTLS(identity), "server.dc1.consul", protocols=(b"h2",))
        calling = self.connect(cluster, agent, options)
        cluster.advance(6)
        return [*calling.envoy.has.get(LISTENER, ())]

    def connect(self, cluster: MemoryCluster, agent: str, options: TLSOptions) -> Calling:
        """Begin the connection of an Envoy."""
        calling = Calling("web-sidecar-proxy")
        call = SingleCall(PATH, "agent", calling.begin)
        factory: Any = Factory.forProtocol(lambda: call)  # type: ignore[arg-type]
        dial(cluster.client, DialTarget(cluster[agent].address, 8503, options), factory, 5.0)
        call.ended.addErrback(lambda _: None)  # refused
        return calling

    def test_envoy(self) -> None:
        """Envoys get their configuration at servers and clients."""
        cluster = self.cluster()
        for agent in ("server1", "client1"):
            self.assertEqual(self.listeners(cluster, agent, TRUSTING), ["public_listener:0.0.0.0:21000"])
            ports = cluster[agent].ask("GET", "/v1/agent/self").json()["xDS"]["Ports"]
            self.assertEqual(ports["TLS"], 8503)

    def test_portInUse(self) -> None:
        """If the gRPC TLS port is in use, each agent logs that Envoys cannot connect, and other requests still work."""
        listen = MemoryNetwork.listen

        def refuse(network: MemoryNetwork, description: str, factory: Any) -> Any:
            if "8503" in description:
                return fail(CannotListenError("127.0.0.1", 8503, OSError("address in use")))  # type: ignore[no-untyped-call]
            return listen(network, description, factory)

        self.patch(MemoryNetwork, "listen", refuse)
        events: list[str] = []
        globalLogPublisher.addObserver(note := lambda event: events.append(formatEvent(event)))
        self.addCleanup(globalLogPublisher.removeObserver, note)
        cluster = self.cluster()
        self.assertEqual(cluster["server1"].ask("PUT", "/v1/kv/a", "1").text, "true")
        self.assertEqual(len([one for one in events if "Envoys cannot connect with TLS" in one]), 2)
        token = cluster["server1"].ask("POST", "/v1/peering/token", {"PeerName": "two"})
        self.assertEqual(token.status, 200)
        cluster.advance(1)
        cluster.result(cluster["server1"].stop())

    def test_verifyIncoming(self) -> None:
        """Envoys need a certificate if C{verify_incoming} is set. Peers do not, and both use the port at once."""
        cluster = self.cluster(datacenters=("dc1", "dc2"), verify_incoming=True)
        token = cluster["server1"].ask("POST", "/v1/peering/token", {"PeerName": "two"}).json()["PeeringToken"]
        body = {"PeerName": "one", "PeeringToken": token}
        self.assertEqual(cluster["dc2-server1"].ask("POST", "/v1/peering/establish", body).status, 200)
        cluster.advance(2)
        self.assertEqual(cluster["server1"].ask("GET", "/v1/peering/two").json()["State"], "ACTIVE")
        self.assertEqual(self.listeners(cluster, "server1", TRUSTING), [])
        self.assertEqual(self.listeners(cluster, "server1", shown(CLIENT, CA)), ["public_listener:0.0.0.0:21000"])

    @slow
    def test_peeringEndsDuringHandshake(self) -> None:
        """
        A client that skips the client certificate by asking for the peering's server name gets no Envoy listeners, even
        if the peering is deleted during its handshake.
        """
        cluster = self.cluster(verify_incoming=True)
        server = cluster["server1"]
        self.assertEqual(server.ask("PUT", "/v1/agent/service/register", SERVICE).status, 200)
        token = server.ask("POST", "/v1/peering/token", {"PeerName": "two"}).json()["PeeringToken"]
        name = json.loads(b64decode(token))["ServerName"]
        cluster.advance(2)
        received: list[SSL.Connection] = []
        switch = SSL.Connection.set_context

        def switch_and_part(connection: SSL.Connection, context: SSL.Context) -> None:
            switch(connection, context)
            received.append(connection)
            cluster.part(["test"], ["server1"])

        self.patch(SSL.Connection, "set_context", switch_and_part)
        calling = self.connect(cluster, "server1", TLSOptions(OutgoingTLS(), name, verify=False, protocols=(b"h2",)))
        cluster.until(lambda: bool(received))
        self.assertEqual(cluster["client1"].ask("DELETE", "/v1/peering/two").status, 200)
        cluster.advance(1)
        cluster.mend()
        cluster.advance(10)
        self.assertEqual([*calling.envoy.has.get(LISTENER, ())], [])


class EarlyHandshakeTests(SynchronousTestCase):
    """A handshake begins while the port serves only peers, so the client is not asked for a certificate."""

    def setUp(self):
        configuration = Mock(grpc_tls_addresses=(), limits=Mock(grpc_max_conns_per_client=10))
        self.port = GRPCTLSPort(configuration, Mock(clock=Clock()), MagicMock())
        self.options = Mock(options=CertificateOptions())
        self.successResultOf(self.port.serve_peers(self.options, Mock(), "peering.example"))
        self.early = self.port.serverConnectionForTLS(None)

    def test_envoysAcceptedMeanwhile(self):
        """The server for Envoys gets only clients whose handshake has begun with its options."""
        envoys = Mock()
        self.successResultOf(self.port.serve_envoys(self.options, envoys))
        self.assertIsNone(self.port.server_for(self.early))
        self.assertIs(self.port.server_for(self.port.serverConnectionForTLS(None)), envoys)

    def test_fallback(self):
        """A client that does not ask for the peers' name gets the fallback."""
        self.port.fallback = Mock()
        self.assertIs(self.port.server_for(self.early), self.port.fallback)
