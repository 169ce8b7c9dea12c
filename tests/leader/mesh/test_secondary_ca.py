"""The CA in a secondary datacenter, with an intermediate certificate from the primary one."""

from __future__ import annotations

from random import Random
from typing import Any

from cryptography import x509
from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests.connect.making import CLUSTER, NOW, TRUST, request
from tests.endpoints.serving import Served
from txconsul.connect.certificate_parsing import authority_key_id, read_certificate
from txconsul.connect.spiffe import ServiceID
from txconsul.endpoints.mesh.ca import NotInitialized, NotPrimaryDatacenter
from txconsul.errors import InvalidRequest, NoPathToDatacenter
from txconsul.leader.mesh.ca import CHECK_SECONDS, RETRY_SECONDS, CertificateAuthority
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


class SecondaryTests(SynchronousTestCase):
    """L{SecondaryAuthority}."""

    def setUp(self) -> None:
        """The primary's CA is ready; the secondary's is not initialized."""
        self.primary, self.served = Served(), Served()
        self.served.context.primary = "dc1"
        self.served.context.status = self.served.context.status._replace(datacenter="dc2")
        self.is_cut = False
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
            "now": lambda: NOW + served.clock.seconds(),
            "clock": served.clock,
            "is_restoring": lambda: False,
        }

    def make(self, seed: int = 2) -> SecondaryAuthority:
        """Return the CA of a leader in the secondary datacenter."""
        served = self.served
        made = served.context.authority = SecondaryAuthority(
            self.ask_primary,
            "dc1",
            lambda: "",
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

    def test_begins(self) -> None:
        """It has the primary's root and its own intermediate certificate, which the next leader also uses."""
        self.authority.startService()
        ours, theirs = self.roots(), self.roots(self.primary)
        self.assertEqual((ours.trust_domain, ours.active_root_id), (theirs.trust_domain, theirs.active_root_id))
        self.assertEqual(len(self.active().intermediate_certs or ()), 1)
        self.assertEqual(len(self.check_leaf()), 2)
        ops = [record.op for _, record in self.served.consensus.proposed]
        self.assertEqual(ops[:3], ["set-config", "set-provider-state", "set-roots-config"])
        self.authority.stopService()
        self.make(3).startService()
        self.assertEqual(self.roots(), ours)
        self.assertEqual(self.asked.count("ConnectCA.SignIntermediate"), 1)

    def test_primaryAway(self) -> None:
        """
        Without the primary, it cannot be initialized, but continues to run; it is initialized as soon as the primary is
        reachable.
        """
        self.is_cut = True
        self.authority.startService()
        self.pass_time(RETRY_SECONDS, 3)
        self.failureResultOf(self.sign(), NotInitialized)
        refused = self.failureResultOf(self.configure(self.served, PrivateKeyBits=384), InvalidRequest)
        self.assertIn("primary datacenter does not have an active root CA", str(refused.value))
        self.is_cut = False
        self.pass_time(RETRY_SECONDS)
        self.check_leaf()
        self.authority.stopService()
        self.is_cut = True
        self.make(3).startService()
        self.check_leaf()

    def test_rotation(self) -> None:
        """After a new root in the primary datacenter, it gets a new intermediate certificate immediately."""
        self.authority.startService()
        old = self.active()
        self.successResultOf(self.configure(self.primary, PrivateKeyBits=384))
        self.assertEqual(self.active().id, self.roots(self.primary).active_root_id)
        self.assertEqual({one.id: one.active for one in self.roots().roots}, {old.id: False, self.active().id: True})
        chain = self.check_leaf()
        chain[2].verify_directly_issued_by(read_certificate(old.root_cert))  # the cross-signed root
        self.assertEqual(len(chain), 3)

    def test_renewed(self) -> None:
        """
        The intermediate certificate is renewed after half its lifetime, even if the primary was unreachable for a
        while.
        """
        self.authority.startService()
        before = self.check_leaf()[1]
        self.pass_time(CHECK_SECONDS, 2)
        self.assertEqual(self.check_leaf()[1], before)
        self.is_cut = True
        self.pass_time(CHECK_SECONDS)
        self.assertEqual(self.check_leaf()[1], before)
        self.is_cut = False
        self.pass_time(CHECK_SECONDS / 10)
        self.assertNotEqual(self.check_leaf()[1], before)
        self.assertEqual([one.active for one in self.roots().roots], [True])
        self.pass_time(CHECK_SECONDS, 30)
        self.assertLess(len(self.active().intermediate_certs or ()), 4)

    def test_expired(self) -> None:
        """With an expired intermediate certificate, nothing is signed."""
        self.authority.startService()
        self.is_cut = True
        self.pass_time(CHECK_SECONDS, 7)
        self.assertIn("intermediate expired", str(self.failureResultOf(self.sign(), InvalidRequest).value))

    def test_configured(self) -> None:
        """
        It has its own configuration: new lifetimes only change the configuration, a new key type also the certificate.
        """
        self.authority.startService()
        before = self.check_leaf()[1]
        self.successResultOf(self.configure(self.served, LeafCertTTL="2h"))
        leaf, signer = self.check_leaf()
        self.assertEqual((leaf.not_valid_after_utc - leaf.not_valid_before_utc).seconds, 7200)
        self.assertEqual(signer, before)
        self.successResultOf(self.configure(self.served, PrivateKeyBits=384))
        key: Any = self.check_leaf()[1].public_key()
        self.assertEqual(key.key_size, 384)
        self.assertEqual(len(self.served.store.tables.ca_builtin.rows), 1)
        refused = self.failureResultOf(self.configure(self.served, "nothing"), InvalidRequest)
        self.assertEqual(str(refused.value), 'could not initialize provider: unknown CA provider "nothing"')

    def test_signsForNobody(self) -> None:
        """Only the primary's CA signs intermediate certificates."""
        self.authority.startService()
        with self.assertRaises(NotPrimaryDatacenter):
            self.served.call("ConnectCA.SignIntermediate", CASignRequest())
