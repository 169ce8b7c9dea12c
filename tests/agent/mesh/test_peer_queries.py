"""What proxies learn about cluster peers."""

from cryptography.hazmat.primitives.serialization import Encoding

from tests.agent.mesh.scripted_queries import QueriesTestCase
from tests.connect.making import authority
from txconsul.agent.mesh.peer_queries import peers_of_service
from txconsul.endpoints.peering import trust_bundles_of_service
from txconsul.records.peering import PeeringTrustBundle


class PeerRootTests(QueriesTestCase):
    """L{peers_of_service}."""

    def test_malformedRoot(self) -> None:
        """Only the readable roots of a peer are used."""
        root = authority(1)[1].public_bytes(Encoding.PEM).decode()
        peers_of_service(self.queries, "web")
        self.respond(trust_bundles_of_service, "dc1", [PeeringTrustBundle(peer_name="two", root_pems=("text", root))])
        self.assertEqual([peer.root_pems for peer in peers_of_service(self.queries, "web")], [(root,)])
