"""The leader replaces a root that the built-in certificate authority has generated, before it ends."""

from functools import partial
from typing import Any

from twisted.internet.defer import Deferred, fail

from simulation.years.proxies import verification_error
from tests.connect.making import NOW, TRUST, request, supplied_root
from tests.leader.mesh.two_authorities import TwoAuthoritiesTestCase
from txconsul.connect.ca.certificate_parsing import read_certificate
from txconsul.connect.ca.spiffe import ServiceID
from txconsul.errors import DiskFull
from txconsul.leader.mesh.ca import CHECK_SECONDS, CLOCK_CHECK_SECONDS, CertificateAuthority
from txconsul.records.mesh.ca import CARoot
from txconsul.records.mesh.certificate_requests import CASignRequest
from txconsul.storage.disk_thread import Inline

DAY = 86400.0
YEAR = 365 * DAY
#: The writes of a replacement.
WRITES = ["increment-provider-serial"] * 2 + ["set-roots", "set-provider-state", "set-roots"]


class RootReplacementTests(TwoAuthoritiesTestCase):
    """L{txconsul.leader.mesh.root_replacement}."""

    def set_clocks(self, seconds: float) -> None:
        """Set the time of day to so long after the start, and wait until the primary's leader notices that."""
        self.ahead = dict.fromkeys(self.ahead, seconds)
        self.pass_time(CLOCK_CHECK_SECONDS / 2, 3)

    def root(self) -> CARoot:
        """Return the primary's active root."""
        return next(root for root in self.roots(self.primary).roots if root.active)

    def leaf(self) -> str:
        """Return a new certificate of the primary, with its chain."""
        self.pass_time(1)
        signed = self.primary.call("ConnectCA.Sign", CASignRequest(csr=request(ServiceID(TRUST, "dc1", "web"))))
        return str(self.successResultOf(signed).cert_pem)

    def refusal(self, chain: str, *roots: CARoot) -> str:
        """Return why a proxy refuses a certificate now; by default it trusts the primary's roots."""
        pems = [root.root_cert for root in roots or self.roots(self.primary).roots]
        return verification_error(chain, pems, NOW + self.primary.clock.seconds() + self.ahead["dc1"])

    def elect(self, propose: Any = None, **arguments: Any) -> None:
        """Give the primary another leader."""
        self.first.stopService()
        consensus = self.primary.consensus
        consensus.propose = propose or partial(type(consensus).propose, consensus)
        arguments = self.arguments(self.primary, "dc1", len(self.primary.consensus.proposed)) | arguments
        self.first = self.primary.context.authority = CertificateAuthority(
            self.primary.store, consensus.propose, **arguments
        )
        self.first.startService()
        self.addCleanup(self.first.stopService)

    def interrupt(self, writes: int) -> None:
        """Let a leader begin a replacement, and fail after so many writes."""
        consensus = self.primary.consensus
        propose, last = partial(type(consensus).propose, consensus), len(consensus.proposed) + writes
        self.ahead = dict.fromkeys(self.ahead, 9 * YEAR)
        self.elect(lambda *entry: propose(*entry) if len(consensus.proposed) < last else fail(DiskFull()))

    def test_replaced(self) -> None:
        """Two years before its end, the root gets a successor with a new key. The configuration stays the same."""
        old, tables = self.root(), self.primary.store.tables
        configuration = tables.ca_config.rows[""]
        self.set_clocks(8 * YEAR - 600)
        self.assertEqual(self.root(), old)
        earlier, written = self.leaf(), len(self.primary.consensus.proposed)
        self.set_clocks(8 * YEAR)
        operations = [record.op for _, record in self.primary.consensus.proposed[written:]]
        self.assertEqual(operations, [*WRITES, "upsert", "upsert"])  # the old root begins its wait
        self.assertNotEqual(self.root().signing_key_id, old.signing_key_id)
        self.assertEqual([state.root_cert for state in tables.ca_builtin.rows.values()], [self.root().root_cert])
        self.assertEqual(tables.ca_config.rows[""], configuration)
        self.assertEqual((self.refusal(earlier), self.refusal(self.leaf(), self.root())), ("", ""))
        self.pass_time(CHECK_SECONDS, 3)
        self.assertEqual(len(self.roots(self.primary).roots), 1)

    def test_crossSigned(self) -> None:
        """A client or peer that knows only the old root accepts new certificates of each datacenter until it ends."""
        self.authority.startService()
        old = self.root()
        self.set_clocks(10 * YEAR - 600 * DAY)
        self.set_clocks(10 * YEAR - DAY)
        self.assertNotEqual(self.active().id, old.id)
        for chain in (self.leaf(), self.successResultOf(self.sign()).cert_pem):
            self.assertEqual(self.refusal(chain, old), "")

    def test_afterEnd(self) -> None:
        """A root that has ended while all servers were off is replaced too."""
        self.ahead["dc1"] = 11 * YEAR
        self.elect()
        self.assertEqual(self.refusal(self.leaf()), "")

    def test_clockAhead(self) -> None:
        """A root that was made by a clock that is years ahead is valid when the clock is right again."""
        old = self.root()
        self.set_clocks(50 * YEAR)
        new = self.root()
        self.set_clocks(0)
        self.assertEqual(self.root(), new)
        self.assertEqual([self.refusal(self.leaf(), root) for root in (old, new)], ["", ""])

    def test_shortLifetime(self) -> None:
        """A root with a lifetime of ten days is replaced every five days."""
        self.successResultOf(self.configure(self.primary, RootCertTTL="240h", PrivateKeyBits=384))
        ids = []
        for day in range(1, 15):
            self.set_clocks(day * DAY)
            ids.append(self.root().id)
        self.assertEqual([ids.count(id) for id in dict.fromkeys(ids)], [4, 5, 5])

    def test_suppliedRoot(self) -> None:
        """A root that an operator has supplied is never replaced."""
        self.successResultOf(self.configure(self.primary, **supplied_root(5, 10 * YEAR)))
        supplied = self.root()
        for years in (9.9, 11):
            self.set_clocks(years * YEAR)
            self.assertEqual(self.root().id, supplied.id)
            self.assertEqual(self.first.jobs[0].status(0).last_error, "")

    def test_suppliedKey(self) -> None:
        """For a key that an operator has supplied, only the generated certificate is replaced."""
        self.authority.startService()
        self.successResultOf(self.configure(self.primary, PrivateKey=supplied_root(5, YEAR)["PrivateKey"]))
        old = self.root()
        self.set_clocks(9 * YEAR)
        self.assertNotEqual(self.root().id, old.id)
        keys = [read_certificate(root.root_cert).public_key() for root in (old, self.root())]
        self.assertEqual(keys[0], keys[1])
        for chain in (self.leaf(), self.successResultOf(self.sign()).cert_pem):
            self.assertEqual([self.refusal(chain, root) for root in (old, self.root())], ["", ""])

    def test_interrupted(self) -> None:
        """After any write, certificates are accepted by the old root, and the next leader ends the replacement."""
        for writes in range(len(WRITES)):
            self.setUp()
            old = self.root()
            self.interrupt(writes)
            self.assertEqual(self.root().id, old.id)
            self.elect()
            self.assertEqual([root.id for root in self.roots(self.primary).roots if not root.active], [old.id])
            self.assertEqual([self.refusal(self.leaf(), root) for root in (old, self.root())], ["", ""])

    def test_signsMeanwhile(self) -> None:
        """A certificate that the new key signs before its root is active has the cross-signed certificate."""
        old, consensus = self.root(), self.primary.consensus

        def propose(command: bytes, record: Any) -> Any:
            is_last = record.op == "set-roots" and record.roots[-1].active
            return Deferred() if is_last else type(consensus).propose(consensus, command, record)

        self.ahead["dc1"] = 9 * YEAR
        self.elect(propose)
        self.assertEqual(self.root().id, old.id)
        self.assertEqual(self.refusal(self.leaf(), old), "")

    def test_changedMeanwhile(self) -> None:
        """
        A former leader whose key generation finishes late does not overwrite the root that the next leader has created.
        """
        keys: list[Deferred[None]] = []

        class SlowWorker(Inline):
            def run(self, work: Any, *arguments: Any) -> Any:
                if work.__name__ != "new_key":
                    return super().run(work, *arguments)
                keys.append(Deferred())
                return keys[-1].addCallback(lambda _: work(*arguments))

        self.ahead["dc1"] = 9 * YEAR
        self.elect(worker=SlowWorker())
        self.elect(entropy=self.arguments(self.primary, "dc1", 77)["entropy"])
        roots = self.roots(self.primary).roots
        keys[0].callback(None)
        self.assertEqual(self.roots(self.primary).roots, roots)
        self.assertEqual(self.refusal(self.leaf(), self.root()), "")
