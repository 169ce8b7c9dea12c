"""What proxies learn about cluster peers."""

from cryptography.hazmat.primitives.serialization import Encoding
from twisted.trial.unittest import SynchronousTestCase

from tests.connect.making import authority
from tests.features.envoy.proxies.scripted_queries import QueriesTestCase
from txconsul.api.methods.peering import trust_bundles_of_service
from txconsul.features.envoy.proxies.peer_queries import peers_of_service
from txconsul.features.envoy.resources.builders.inbound import trusted_peers
from txconsul.records.peering import PeeringTrustBundle, PeerTrust


class PeerRootTests(QueriesTestCase):
    """L{peers_of_service}."""

    def test_malformedRoot(self) -> None:
        """Only the readable roots of a peer are used."""
        root = authority(1)[1].public_bytes(Encoding.PEM).decode()
        peers_of_service(self.queries, "web")
        self.respond(trust_bundles_of_service, "dc1", [PeeringTrustBundle(peer_name="two", root_pems=("text", root))])
        self.assertEqual([peer.root_pems for peer in peers_of_service(self.queries, "web")], [(root,)])

    def test_otherBlocks(self) -> None:
        """A root is used without the PEM blocks that are no certificates."""
        root = authority(1)[1].public_bytes(Encoding.PEM).decode()
        text = f"{root}-----BEGIN X509 CRL-----\nAAAA\n-----END X509 CRL-----\n"
        peers_of_service(self.queries, "web")
        self.respond(trust_bundles_of_service, "dc1", [PeeringTrustBundle(peer_name="two", root_pems=(text,))])
        self.assertEqual([peer.root_pems for peer in peers_of_service(self.queries, "web")], [(root,)])


class TrustedPeerTests(SynchronousTestCase):
    """L{trusted_peers}."""

    def count(self, domain: str, *roots: str) -> int:
        """Return how many peers with this trust domain are trusted. Each has one of the roots."""
        peers = [PeerTrust(name=str(at), trust_domain=domain, root_pems=(root,)) for at, root in enumerate(roots)]
        return len(trusted_peers("own", peers))

    def test_sameCluster(self) -> None:
        """Two peerings with one cluster are both trusted."""
        self.assertEqual(self.count("far", "A", "A"), 2)

    def test_commonRoots(self) -> None:
        """If two peerings have the same trust domain, each is trusted only with the root that both have."""
        peers = [PeerTrust(name=roots, trust_domain="far", root_pems=tuple(roots)) for roots in ("AB", "A")]
        self.assertEqual([peer.root_pems for peer in trusted_peers("own", peers)], [("A",), ("A",)])

    def test_otherRoots(self) -> None:
        """A trust domain that is claimed with different roots is not trusted."""
        self.assertEqual(self.count("far", "A", "A", "B"), 0)

    def test_ownDomain(self) -> None:
        """A peer is not trusted if its trust domain is this cluster's own, or a path below it."""
        self.assertEqual([self.count(domain, "A") for domain in ("own", "own/ns")], [0, 0])
