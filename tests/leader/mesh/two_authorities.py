"""The certificate authorities of a primary and a secondary datacenter, without agents."""

from random import Random
from typing import Any

from cryptography import x509
from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.serving import Served
from tests.connect.making import CLUSTER, NOW, TRUST, request
from txconsul.connect.ca.certificate_parsing import authority_key_id, read_certificate
from txconsul.connect.ca.spiffe import ServiceID
from txconsul.errors import NoPathToDatacenter
from txconsul.leader.mesh.ca import CertificateAuthority
from txconsul.leader.mesh.secondary_ca import SecondaryAuthority
from txconsul.leader.replication import ReplicationSource
from txconsul.net.memory import Wire
from txconsul.providers.ca_providers import CAPlugins
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.mesh.ca import CAConfiguration, CARequest, CARoot
from txconsul.records.mesh.certificate_requests import CASignRequest, IndexedCARoots
from txconsul.records.query import Context
from txconsul.storage.disk_thread import Inline

FIRST = {"LeafCertTTL": "1h", "IntermediateCertTTL": "6h", "RootCertTTL": "87600h"}


class TwoAuthoritiesTestCase(SynchronousTestCase):
    """@ivar ahead: the seconds by which the time of day is set forwards, by datacenter."""

    def setUp(self) -> None:
        """The primary's CA is ready; the secondary's is not initialized."""
        self.primary, self.served = Served(), Served()
        self.served.context.primary = "dc1"
        self.served.context.status = self.served.context.status._replace(datacenter="dc2")
        self.is_cut = False
        self.replication_token = ""
        self.ahead = {"dc1": 0.0, "dc2": 0.0}
        self.asked: list[str] = []
        self.first = self.primary.context.authority = CertificateAuthority(
            self.primary.store, self.primary.consensus.propose, **self.arguments(self.primary, "dc1", 1)
        )
        self.first.startService()
        self.addCleanup(self.first.stopService)
        self.authority = self.make()

    def arguments(self, served: Served, datacenter: str, seed: int) -> dict[str, Any]:
        """Return the arguments of a CA."""
        return {
            "datacenter": datacenter,
            "domain": "consul.",
            "first": CAConfiguration(provider="consul", config=FIRST),
            "worker": Inline(),
            "plugins": CAPlugins(Wire(served.clock, Random(1)).host("a", "10.0.0.1"), Inline()),
            "entropy": Random(seed).randbytes,
            "new_id": lambda: CLUSTER,
            "now": lambda: NOW + served.clock.seconds() + self.ahead[datacenter],
            "clock": served.clock,
            "term": served.term,
        }

    def make(self, seed: int = 2) -> SecondaryAuthority:
        """Return the CA of a leader in the secondary datacenter."""
        served = self.served
        made = served.context.authority = SecondaryAuthority(
            self.ask_primary,
            "dc1",
            lambda: self.replication_token,
            served.store,
            served.consensus.propose,
            check_role=lambda: None,
            source=ReplicationSource,
            **self.arguments(served, "dc2", seed),
        )
        self.addCleanup(lambda: made.running and made.stopService())
        return made

    def ask_primary(self, method: str, request: Any, context: Context) -> Any:
        """Send a request to the primary datacenter."""
        self.assertEqual(request.datacenter, "dc1")
        self.asked.append(method)
        if self.is_cut:
            raise NoPathToDatacenter()
        return self.primary.door.call(method, request, context)

    def pass_time(self, seconds: float, times: int = 1) -> None:
        """Advance the time in both datacenters."""
        for _ in range(times):
            self.primary.clock.advance(seconds)
            self.served.clock.advance(seconds)

    def roots(self, served: Served | None = None) -> IndexedCARoots:
        """Return the trusted roots in the secondary datacenter, or in another."""
        found: IndexedCARoots = (served or self.served).call("ConnectCA.Roots", DCSpecificRequest()).value
        return found

    def active(self) -> CARoot:
        """Return the active root in the secondary datacenter."""
        (found,) = (one for one in self.roots().roots if one.active)
        return found

    def configure(self, served: Served, provider: str = "consul", **config: Any) -> Any:
        """Change the configuration of a CA."""
        request = CARequest(config=CAConfiguration(provider=provider, config={**FIRST, **config}))
        return served.call("ConnectCA.ConfigurationSet", request)

    def sign(self) -> Deferred[Any]:
        """Request a certificate for a service."""
        csr = request(ServiceID(TRUST, "dc2", "web"))
        answer: Deferred[Any] = self.served.call("ConnectCA.Sign", CASignRequest(csr=csr))
        return answer

    def check_leaf(self) -> list[x509.Certificate]:
        """Check that a new certificate leads to the active root of the primary datacenter. @return: the whole chain."""
        self.pass_time(1)  # the rate of certificates is limited
        chain = x509.load_pem_x509_certificates(self.successResultOf(self.sign()).cert_pem.encode())
        chain[0].verify_directly_issued_by(chain[1])
        theirs = next(one for one in self.roots(self.primary).roots if one.active)
        chain[1].verify_directly_issued_by(read_certificate(theirs.root_cert))
        self.assertEqual(authority_key_id(chain[0]), self.active().signing_key_id)
        return chain
