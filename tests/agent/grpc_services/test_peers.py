"""The gRPC ports of a server with cluster peers."""

import json
from base64 import b64decode
from typing import Any

from tests import slow
from tests.agent.grpc_services.calling import ROOT, TLS_PORT, GRPCTestCase
from tests.agent.grpc_services.messages import EXCHANGE, FEATURES
from txconsul.net.dialing import OutgoingTLS, TLSOptions
from txconsul.net.grpc.server import StatusCode
from txconsul.net.tls.certificates import Identity, certificates


@slow
class PeerTests(GRPCTestCase):
    """A server without C{tls.grpc}, whose port with TLS is open for a peer."""

    def peering_token(self, **acl: Any) -> Any:
        """Start the server, and return the content of a peering token."""
        self.start(1, 0, acl=acl)
        token = self.http("POST", "peering/token", {"PeerName": "two"})["PeeringToken"]
        self.cluster.advance(1)
        return json.loads(b64decode(token))

    def use_tls(self, token: Any, name: str | None) -> None:
        """Ask for this server name in the next calls."""
        trusted = OutgoingTLS(Identity(trusted=certificates("".join(token["CA"]).encode())), now=1_700_002_000)
        self.tls = TLSOptions(trusted, name, protocols=(b"h2",))

    def test_withoutTLS(self) -> None:
        """
        A peer can exchange its establishment secret for a stream secret on the gRPC port without TLS, as in Consul. A
        wrong secret is denied.
        """
        token = self.peering_token()
        self.assertStatus(
            StatusCode.PERMISSION_DENIED, self.leader, EXCHANGE, peer_id=token["PeerID"], establishment_secret="x"
        )
        secret = token["EstablishmentSecret"]
        self.assertTrue(
            self.call(self.leader, EXCHANGE, peer_id=token["PeerID"], establishment_secret=secret).stream_secret
        )

    def test_peers(self) -> None:
        """
        A TLS client that asks for the server name in the peering token gets C{UNIMPLEMENTED} from the public gRPC
        services.
        """
        token = self.peering_token()
        self.use_tls(token, token["ServerName"])
        self.assertStatus(StatusCode.UNIMPLEMENTED, self.leader, FEATURES, ROOT, port=TLS_PORT)

    def test_others(self) -> None:
        """
        A TLS client that asks for no server name can call the public gRPC services on the port that is open for peers.
        """
        self.use_tls(self.peering_token(), None)
        self.call(self.leader, FEATURES, ROOT, port=TLS_PORT)

    def test_othersWithDefaultAllow(self) -> None:
        """Clients that are no peers do not get the public gRPC services if ACLs would let anybody use them."""
        self.use_tls(self.peering_token(default_policy="allow"), None)
        self.assertStatus(StatusCode.UNIMPLEMENTED, self.leader, FEATURES, ROOT, port=TLS_PORT)
