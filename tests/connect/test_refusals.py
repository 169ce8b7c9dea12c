"""Chains, reports of datacenters and signing requests, each of which one condition refuses."""

from ipaddress import ip_address
from random import Random

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ed25519
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding
from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests.agent.secure.authorities import chain_of, cluster_of
from tests.connect.making import TRUST, key, request
from tests.leader.secure.founded import NOW, caller
from txconsul.connect.ca import agents_authority, known_datacenters
from txconsul.connect.ca.agents_authority import chain_problem, credentials_for, fingerprint, link, with_new_root
from txconsul.connect.ca.certificate_parsing import read_certificate, read_key
from txconsul.connect.ca.known_datacenters import check_authority, report_of, with_report, without_datacenter
from txconsul.connect.ca.leaf_signing_requests import read_leaf_subject
from txconsul.connect.ca.signing import certificate_builder
from txconsul.connect.ca.spiffe import AgentID, AuthorityID, BadSpiffeID, ServiceID, parse_spiffe_id
from txconsul.errors import InvalidRequest
from txconsul.records.secure.cluster import CLIENT, SERVER, KnownDatacenter

NAME = "server.dc1.consul"


class ChainTests(SynchronousTestCase):
    """The chains of secured agents."""

    def setUp(self):
        self.cluster, self.entropy = cluster_of("dc1"), Random(1).randbytes
        self.leaf, self.root = chain_of(self.cluster)

    def problem(self, *chain):
        return chain_problem(chain, {fingerprint(self.root)}, NAME, NOW)

    def signed(self, *extensions):
        builder = certificate_builder(self.leaf.subject, self.root.subject, self.leaf.public_key(), 1, NOW - 1, 9)
        for extension in (x509.SubjectAlternativeName([x509.DNSName(NAME)]), *extensions):
            builder = builder.add_extension(extension, critical=False)
        return builder.sign(read_key(self.cluster.private_key), SHA256())

    def test_leaves(self):
        """
        A server's chain is refused if it is empty or begins with a CA certificate, and accepted with an ordinary one.
        """
        self.assertIn("no certificate", self.problem())
        self.assertEqual(self.problem(self.signed(), self.root), "")
        self.assertIn("not valid for", self.problem(self.signed(x509.BasicConstraints(True, None)), self.root))

    def test_expiredLink(self):
        """
        A chain through a cross-signed certificate is accepted while that is valid. Once it has expired, the error says
        that the CA is not the expected one.
        """
        later = with_new_root(self.cluster, NOW, self.entropy)
        for now, cause in ((NOW, ""), (NOW / 2, "its certificate is not from the expected CA")):
            bridge = link(
                later.authority.roots[-1], later.authority.roots[0], self.cluster.private_key, now, self.entropy
            )
            self.assertEqual(self.problem(chain_of(later)[0], read_certificate(bridge), self.root), cause)

    def test_signatures(self):
        """A chain is refused if it needs too many signatures."""
        self.patch(agents_authority, "_SIGNATURES_MAX", 0)
        self.assertIn("not from the expected", self.problem(self.leaf, self.root))

    def test_contents(self):
        """
        Only a server's credentials have the WAN gossip keys and the replication token. The chain of a cluster with one
        root has only the agent's own certificate.
        """
        for role in (CLIENT, SERVER):
            credentials = credentials_for(self.cluster, role, "", "", "", "", ())
            self.assertEqual([*map(bool, (credentials.wan_keys, credentials.replication_token))], [role == SERVER] * 2)
        self.assertEqual(agents_authority.ordinary_chain(caller("a").key, self.cluster.authority)[1:], ())


class ReportTests(SynchronousTestCase):
    """What C{dc1} takes from a report of C{dc2}."""

    def setUp(self):
        self.other = cluster_of("dc2", version=5)
        self.own = cluster_of("dc1", others=[self.other])

    def after(self, cluster, is_primary=False, primary=""):
        return with_report(self.own, report_of(cluster, (), is_primary=is_primary), primary)

    def test_secrets(self):
        """
        A datacenter takes the WAN gossip keys from a report only if the sender is its configured primary and says so
        itself.
        """
        for is_primary, primary, source in (
            (True, "dc2", self.other),
            (True, "dc3", self.own),
            (False, "dc2", self.own),
        ):
            self.assertEqual(self.after(self.other, is_primary, primary).wan_keys, source.wan_keys)

    def test_versions(self):
        """
        A report with a lower version is accepted if it has another cluster ID, and raises the receiver's own version. A
        report that only has a higher version does not raise it.
        """
        restored = self.after(cluster_of("dc2", cluster_id="restored"))
        self.assertEqual((restored.datacenters[0].authority.cluster_id, restored.authority.version), ("restored", 2))
        self.own = self.after(self.other)
        self.assertEqual(self.after(cluster_of("dc2", version=6)).authority.version, self.own.authority.version)

    def test_authorities(self):
        """Another datacenter needs an ID, and roots of its own that have signed themselves."""
        authority = self.other.authority
        linked = with_new_root(self.other, NOW, Random(1).randbytes).authority.links[-1:]
        for fields in ({"roots": ()}, {"roots": linked}, {"cluster_id": ""}):
            self.assertRaises(InvalidRequest, check_authority, self.own, replace(authority, **fields))
        posing = KnownDatacenter(authority=replace(authority, roots=self.own.authority.roots))
        self.assertRaises(InvalidRequest, known_datacenters.with_new_datacenter, self.own, posing, NOW)

    def test_introduced(self):
        """
        Of the datacenters that a report introduces, one with the receiver's own roots is skipped, and the others are
        added as unconfirmed until the limit is reached.
        """
        self.patch(known_datacenters, "DATACENTERS_MAX", 2)
        third = [cluster_of("dc3", roots=self.own.authority.roots), cluster_of("dc4", version=9), cluster_of("dc5")]
        known = self.after(cluster_of("dc2", others=third, version=5)).datacenters
        self.assertEqual([(one.name, one.confirmed) for one in known], [("dc2", 0), ("dc4", 0)])

    def test_forgotten(self):
        """Each forgotten datacenter is listed once, until it is admitted again."""
        cluster = self.own
        for name in ("dc2", "dc3", "dc2"):
            cluster = without_datacenter(cluster, name, NOW)
        self.assertEqual([one.name for one in cluster.forgotten], ["dc3", "dc2"])
        cluster = known_datacenters.with_new_datacenter(cluster, self.own.datacenters[0], NOW)
        self.assertEqual([one.name for one in cluster.forgotten], ["dc3"])
        self.assertIn("does not know", known_datacenters.unknown_datacenter(cluster, "dc4"))


class RequestTests(SynchronousTestCase):
    """Requests for certificates of the mesh."""

    WEB = ServiceID(TRUST, "dc1", "web")

    def read(self, pem):
        return read_leaf_subject(pem, "dc1", "consul.", TRUST)

    def request(self, private_key, hash, *names):
        names = x509.SubjectAlternativeName([x509.UniformResourceIdentifier(str(self.WEB)), *names])
        builder = x509.CertificateSigningRequestBuilder(x509.Name([])).add_extension(names, critical=False)
        return builder.sign(private_key, hash).public_bytes(Encoding.PEM).decode()

    def test_refused(self):
        """
        A signing request for a CA, for another namespace or partition, or with an Ed25519 key is refused. A SPIFFE ID
        with a query is invalid.
        """
        for cause, pem in (
            ("must be a service", request(AuthorityID(TRUST))),
            ("Enterprise only", request(f"spiffe://{TRUST}/ns/other/dc/dc1/svc/web")),
            ("Enterprise only", request(f"spiffe://{TRUST}/ap/other/ns/default/dc/dc1/svc/web")),
            ("neither of an elliptic curve", self.request(ed25519.Ed25519PrivateKey.generate(), None)),
        ):
            self.assertIn(cause, str(self.assertRaises(InvalidRequest, self.read, pem)))
        self.assertRaises(BadSpiffeID, parse_spiffe_id, f"{self.WEB}?query")

    def test_accepted(self):
        """A signing request may have an IP address. A partition in an agent's SPIFFE ID is dropped."""
        self.assertEqual(self.read(self.request(key(1), SHA256(), x509.IPAddress(ip_address("::1")))).id, self.WEB)
        agent = f"spiffe://{TRUST}/ap/other/agent/client/dc/dc1/id/n"
        self.assertEqual(self.read(request(agent)).id, AgentID(TRUST, "dc1", "n"))
