"""The CA in a secondary datacenter, with an intermediate certificate from the primary one."""

from typing import Any

from cryptography import x509
from msgspec.structs import replace
from twisted.internet.defer import succeed

from tests import slow
from tests.connect.making import NOW, key, supplied_root
from tests.leader.mesh.two_authorities import TwoAuthoritiesTestCase
from txconsul.api.methods.mesh.ca import NotInitialized, NotPrimaryDatacenter
from txconsul.connect.ca import root_records
from txconsul.connect.ca.certificate_parsing import read_certificate
from txconsul.connect.ca.signing import sign
from txconsul.errors import InvalidRequest, PermissionDenied
from txconsul.leader.mesh import secondary_ca
from txconsul.leader.mesh.ca import CHECK_SECONDS, CLOCK_CHECK_SECONDS, RETRY_SECONDS
from txconsul.records.mesh.certificate_requests import CASignRequest
from txconsul.records.query import Context


class SecondaryTests(TwoAuthoritiesTestCase):
    """L{SecondaryAuthority}."""

    def test_begins(self) -> None:
        """A secondary has the primary's root and its own intermediate certificate, which the next leader also uses."""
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
        A secondary datacenter can neither sign nor be configured until it first reaches the primary. After that, even a
        new leader signs without the primary.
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

    def test_tokenDuringRequest(self) -> None:
        """A replication token that arrives while the primary refuses to sign is used without a pause."""
        ask_primary = self.ask_primary

        def require_token(method: str, request: Any, context: Context) -> Any:
            if method == "ConnectCA.SignIntermediate" and not context.token:
                self.replication_token = "new"
                raise PermissionDenied()
            return ask_primary(method, request, context)

        self.patch(self, "ask_primary", require_token)
        self.make(3).startService()
        self.successResultOf(self.sign())

    def test_rotation(self) -> None:
        """
        When the primary gets a new root, the secondary makes it active at once, and its certificates also chain to the
        old root.
        """
        self.authority.startService()
        old = self.active()
        self.successResultOf(self.configure(self.primary, PrivateKeyBits=384))
        self.assertEqual(self.active().id, self.roots(self.primary).active_root_id)
        self.assertEqual({one.id: one.active for one in self.roots().roots}, {old.id: False, self.active().id: True})
        chain = self.check_leaf()
        chain[2].verify_directly_issued_by(read_certificate(old.root_cert))  # the cross-signed root
        self.assertEqual(len(chain), 3)

    @slow
    def test_oldRootEnds(self) -> None:
        """Both datacenters drop a replaced root after twice C{LeafCertTTL}, without waiting for an hourly check."""
        self.authority.startService()
        self.successResultOf(self.configure(self.primary, PrivateKeyBits=384))
        found = []
        for minutes in (119, 3):
            self.pass_time(CLOCK_CHECK_SECONDS, round(minutes * 60 / CLOCK_CHECK_SECONDS))
            found.append([len(self.roots(self.primary).roots), len(self.roots().roots)])
        self.assertEqual(found, [[2, 2], [1, 1]])

    @slow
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

    def test_early(self) -> None:
        """
        A secondary keeps an intermediate certificate that is not valid yet because the primary's clock is ahead, and
        reports "check the clocks". It replaces the certificate once that clock is right.
        """
        self.ahead["dc1"] = 7200.0
        self.authority.startService()
        early = self.active()
        self.pass_time(60, 5)
        self.assertEqual(self.active(), early)
        self.assertIn("check the clocks", self.authority.jobs[-1].status(0).last_error)
        self.ahead["dc1"] = 0.0
        self.pass_time(RETRY_SECONDS)
        self.assertLess(self.check_leaf()[1].not_valid_before_utc.timestamp(), NOW + self.served.clock.seconds())

    def test_expired(self) -> None:
        """With an expired intermediate certificate, nothing is signed."""
        self.authority.startService()
        self.is_cut = True
        self.pass_time(CHECK_SECONDS, 7)
        self.assertIn("intermediate expired", str(self.failureResultOf(self.sign(), InvalidRequest).value))

    def test_configured(self) -> None:
        """
        A secondary has its own CA configuration: new lifetimes keep its intermediate, and a new key size replaces it.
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

    def lead_without_primary(self) -> None:
        """Get an intermediate certificate, lose the primary, and start a new leader."""
        self.authority.startService()
        self.authority.stopService()
        self.is_cut = True
        self.make(3).startService()

    def test_configuredWithoutPrimary(self) -> None:
        """A leader that has never reached the primary accepts settings that keep the intermediate certificate."""
        self.lead_without_primary()
        self.successResultOf(self.configure(self.served, LeafCertTTL="2h"))
        leaf = self.check_leaf()[0]
        self.assertEqual((leaf.not_valid_after_utc - leaf.not_valid_before_utc).seconds, 7200)

    def test_newKeyWithoutPrimary(self) -> None:
        """Without the primary, a secondary refuses settings that need a new intermediate, and signs as before."""
        self.lead_without_primary()
        before = self.check_leaf()[1]
        self.failureResultOf(self.configure(self.served, PrivateKeyBits=384), InvalidRequest)
        self.assertEqual(self.check_leaf()[1], before)

    def test_otherIntermediateWithoutPrimary(self) -> None:
        """A secondary needs the primary for a provider that has no intermediate certificate, or another one."""
        self.lead_without_primary()
        for pem in ("", self.roots().roots[0].root_cert):
            self.patch(secondary_ca, "current_intermediate", lambda provider, pem=pem: succeed(pem))
            refused = self.failureResultOf(self.configure(self.served, LeafCertTTL="2h"), InvalidRequest)
            self.assertIn("primary datacenter does not have", str(refused.value))

    def test_signsForNobody(self) -> None:
        """Only the primary's CA signs intermediate certificates."""
        self.authority.startService()
        with self.assertRaises(NotPrimaryDatacenter):
            self.served.call("ConnectCA.SignIntermediate", CASignRequest())


class NoKeyIdentifierTests(TwoAuthoritiesTestCase):
    """The primary's active root is an operator's certificate without a subject key identifier."""

    def setUp(self) -> None:
        super().setUp()
        self.authority.startService()
        settings = supplied_root(7, 1e8)
        usual = read_certificate(settings["RootCert"])
        validity = usual.not_valid_before_utc, usual.not_valid_after_utc
        builder = x509.CertificateBuilder(usual.subject, usual.subject, key(7).public_key(), 1, *validity)
        settings["RootCert"] = sign(builder.add_extension(x509.BasicConstraints(True, None), True), key(7))
        self.ordinary = self.active()
        self.successResultOf(self.configure(self.primary, **settings))
        (self.odd,) = (root for root in self.roots(self.primary).roots if root.active)
        self.assertEqual((self.active().id, self.odd.signing_key_id), (self.odd.id, ""))

    def test_replaced(self) -> None:
        """A secondary still signs valid certificates after the primary replaces a root that has no key identifier."""
        self.successResultOf(self.configure(self.primary, PrivateKeyBits=384))
        self.check_leaf()

    def test_replacedByConsul(self) -> None:
        """A secondary follows a primary that leaves the key ID of the replaced root empty, as Consul does."""
        self.patch(root_records, "_unannounced", lambda root: root)
        self.successResultOf(self.configure(self.primary, PrivateKeyBits=384))
        self.check_leaf()

    def test_copied(self) -> None:
        """
        A root without a key identifier that a secondary has copied from the primary is not mistaken for an announced
        next root.
        """
        self.assertIsNone(root_records.announced(root_records.with_trusted([self.ordinary], [self.odd], NOW)))

    def test_announced(self) -> None:
        """A root without a key identifier that is added by C{with_announced} is found again by C{announced}."""
        roots = root_records.with_announced([self.ordinary], self.odd, NOW)
        self.assertEqual(root_records.announced(roots), replace(self.odd, active=False))

    def test_afterPromotion(self) -> None:
        """Once a datacenter no longer signs as a secondary, only a root with a key identifier counts as announced."""
        earlier, odd = replace(self.ordinary, active=False), replace(self.odd, active=False)
        own = replace(self.ordinary, id="own", intermediate_certs=())
        new = replace(own, id="new", active=False, signing_key_id="")
        self.assertEqual(root_records.announced([earlier, odd, own, new]), new)

    def test_announcedBesideReplaced(self) -> None:
        """
        C{announced} finds the newly announced root, and not a root without a key identifier that was replaced earlier.
        """
        replaced = replace(self.odd, active=False, rotated_out_at=self.odd.not_before)
        roots = root_records.with_announced([replaced, self.ordinary], replace(self.ordinary, id="own"), NOW)
        self.assertEqual(root_records.announced(roots), roots[-1])
