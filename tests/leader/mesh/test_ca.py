"""The leader as the certificate authority (CA) of the service mesh."""

from random import Random
from typing import Any

from cryptography import x509
from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.serving import Served
from tests.connect.making import CLUSTER, NOW, request
from txconsul.api.methods.mesh.ca import NotInitialized, SigningTooOften, StateReadOnly
from txconsul.connect.ca.certificate_parsing import read_certificate
from txconsul.connect.ca.spiffe import AgentID, ServiceID, trust_domain
from txconsul.errors import DiskFull, InvalidRequest, NotYetWritten
from txconsul.leader.mesh.ca import CHECK_SECONDS, RETRY_SECONDS, CertificateAuthority
from txconsul.net.memory import Wire
from txconsul.providers.ca_providers import CAPlugins
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.mesh.ca import CAConfiguration, CARequest
from txconsul.records.mesh.certificate_requests import CASignRequest, IndexedCARoots
from txconsul.storage.disk_thread import Inline

FIRST = {"LeafCertTTL": "72h", "IntermediateCertTTL": "8760h", "RootCertTTL": "87600h"}


class AuthorityTests(SynchronousTestCase):
    """L{CertificateAuthority}."""

    def setUp(self) -> None:
        """Create a leader whose CA is not initialized."""
        self.served = Served()
        self.authority = self.make()

    def make(self) -> CertificateAuthority:
        """Return the CA of a leader."""
        clock = self.served.clock
        made = self.served.context.authority = CertificateAuthority(
            self.served.store,
            self.served.consensus.propose,
            datacenter="dc1",
            domain="consul.",
            first=CAConfiguration(provider="consul", config=FIRST),
            worker=Inline(),
            plugins=CAPlugins(Wire(clock, Random(1)).host("a", "10.0.0.1"), Inline()),
            entropy=Random(1).randbytes,
            new_id=lambda: CLUSTER,
            now=lambda: NOW + clock.seconds(),
            clock=clock,
            term=self.served.term,
        )
        self.addCleanup(lambda: made.running and made.stopService())
        return made

    def ops(self) -> list[str]:
        """Return the written operations."""
        return [record.op for _, record in self.served.consensus.proposed]

    def ask(self, method: str, record: Any) -> Any:
        """Return the immediate response of an endpoint."""
        answer = self.served.call(f"ConnectCA.{method}", record)
        return self.successResultOf(answer) if isinstance(answer, Deferred) else answer

    def roots(self) -> IndexedCARoots:
        """Return the trusted roots."""
        found: IndexedCARoots = self.ask("Roots", DCSpecificRequest()).value
        return found

    def configure(self, provider: str = "consul", force: bool = False, **config: Any) -> Any:
        """Change the configuration."""
        wanted = CAConfiguration(provider=provider, config=config, force_without_cross_signing=force)
        return self.served.call("ConnectCA.ConfigurationSet", CARequest(config=wanted))

    def sign(self, name: str = "web") -> Any:
        """Request a certificate for a service."""
        csr = request(ServiceID(trust_domain(CLUSTER), "dc1", name))
        return self.served.call("ConnectCA.Sign", CASignRequest(csr=csr))

    def test_begins(self) -> None:
        """The CA of a new cluster is initialized once, with the same commands in the same order as in Consul."""
        self.authority.startService()
        written = ["set-config", "set-provider-state", "increment-provider-serial", "set-provider-state"]
        self.assertEqual(self.ops(), [*written, "set-roots-config"])
        self.authority.stopService()
        self.make().startService()
        self.assertEqual(len(self.ops()), 5)
        found = self.roots()
        self.assertEqual((found.trust_domain, len(found.roots)), (f"{CLUSTER}.consul", 1))
        self.assertEqual(found.active_root_id, found.roots[0].id)

    def test_restoreBegins(self) -> None:
        """
        The CA's initialization pauses before its last write when a snapshot restore begins, and completes after the
        restore has ended.
        """
        restoring = self.patch(type(self.served.consensus), "is_restoring", property(lambda _: len(self.ops()) == 4))
        self.authority.startService()
        self.assertNotIn("set-roots-config", self.ops())
        restoring.restore()
        self.served.clock.advance(60)
        self.assertEqual(self.ops()[4], "set-roots-config")

    def test_state(self) -> None:
        """The value of C{test_state} is stored as the provider's state, and kept when other settings change."""
        self.authority.startService()
        state = {"foo": "bar"}
        self.successResultOf(self.configure(**FIRST, test_state={**state, "n": 1}))
        found = self.ask("ConfigurationGet", DCSpecificRequest())
        self.assertEqual((found.state, found.config["test_state"]), (state, {**state, "n": 1}))
        self.successResultOf(self.configure(**FIRST | {"LeafCertTTL": "71h"}))
        self.assertEqual(self.ask("ConfigurationGet", DCSpecificRequest()).state, state)

    def test_waitedFor(self) -> None:
        """Requests for the roots or the configuration wait for the initialization, but not longer than for a leader."""
        asked = [self.served.call(f"ConnectCA.{one}", DCSpecificRequest()) for one in ("Roots", "ConfigurationGet")]
        late = self.served.call("ConnectCA.Roots", DCSpecificRequest())
        self.served.clock.pump([0.1] * 10)
        self.assertNoResult(late)
        late.cancel()
        self.failureResultOf(late)
        self.authority.startService()
        self.served.clock.pump([0.1] * 30)
        self.assertEqual(self.successResultOf(asked[0]).value, self.roots())
        self.assertEqual(self.successResultOf(asked[1]).config, FIRST)

    def test_configurationOfNewLeader(self) -> None:
        """A new leader responds with the configuration only when it has written the missing defaults."""
        self.authority.startService()
        self.successResultOf(self.configure(LeafCertTTL="72h"))
        self.authority.stopService()
        disk, propose = Deferred[None](), self.served.consensus.propose
        self.patch(self.served.consensus, "propose", lambda *command: disk.addCallback(lambda _: propose(*command)))
        self.make().startService()
        answer = self.served.call("ConnectCA.ConfigurationGet", DCSpecificRequest())
        self.assertNoResult(answer)
        disk.callback(None)
        self.served.clock.pump([0.1] * 30)
        self.assertIn("IntermediateCertTTL", self.successResultOf(answer).config)

    def test_neverBegun(self) -> None:
        """
        If the CA is never initialized, a request for its roots fails with C{NotYetWritten} after a wait, and signing
        fails with C{NotInitialized}.
        """
        answer = self.served.call("ConnectCA.Roots", DCSpecificRequest())
        self.served.clock.pump([0.5] * 20)
        self.failureResultOf(answer, NotYetWritten)
        self.failureResultOf(self.sign(), NotInitialized)

    def test_triesAgain(self) -> None:
        """
        The CA's initialization is retried after a failed write, and nothing more is written once the service has
        stopped.
        """
        self.served.consensus.refused = DiskFull()
        self.authority.startService()
        self.served.consensus.refused = None
        self.served.clock.advance(RETRY_SECONDS)
        self.assertEqual(len(self.roots().roots), 1)
        self.authority.stopService()
        self.served.clock.advance(10 * CHECK_SECONDS)
        self.assertEqual(len(self.ops()), 5)

    def test_signs(self) -> None:
        """A certificate is issued by the active root, with its metadata."""
        self.authority.startService()
        issued = self.successResultOf(self.sign())
        made = read_certificate(issued.cert_pem)
        made.verify_directly_issued_by(read_certificate(self.roots().roots[0].root_cert))
        self.assertEqual((issued.service, issued.service_uri.rpartition("/")[2]), ("web", "web"))
        self.assertEqual(int(issued.serial_number.replace(":", ""), 16), made.serial_number)
        self.assertEqual(issued.modify_index, self.served.consensus.last_index)
        self.served.clock.advance(1)
        csr = request(AgentID("unknown", "dc1", "n1"))
        agent = self.successResultOf(self.served.call("ConnectCA.Sign", CASignRequest(csr=csr)))
        self.assertEqual((agent.agent, agent.service), ("n1", ""))
        self.assertIn(f"{CLUSTER}.consul/agent/client/dc/dc1/id/n1", agent.agent_uri)

    def test_oldLimits(self) -> None:
        """Stored lifetimes that only an older Consul accepts keep working. New settings must be within the limits."""
        self.authority.startService()
        table = self.served.store.tables.ca_config
        old = {"LeafCertTTL": "8760h", "IntermediateCertTTL": "8760h"}
        table.put("", replace(table.rows[""], config=old))
        self.successResultOf(self.sign())
        self.failureResultOf(self.configure(**old, RootCertTTL="90000h"), InvalidRequest)
        self.successResultOf(self.configure(LeafCertTTL="72h"))

    def test_refusesRequests(self) -> None:
        """An invalid request is refused."""
        self.authority.startService()
        self.failureResultOf(self.served.call("ConnectCA.Sign", CASignRequest(csr="x")), InvalidRequest)

    def test_rate(self) -> None:
        """The rate of certificates is limited: slightly early requests wait, others are refused."""
        self.authority.startService()
        self.successResultOf(self.configure(**FIRST, CSRMaxPerSecond=4))
        answers = [self.sign() for _ in range(5)]
        self.assertEqual([one.called for one in answers], [True, False, False, True, True])
        for late in answers[3:]:
            self.failureResultOf(late, SigningTooOften)
        self.served.clock.advance(0.5)
        for one in answers[:3]:
            self.successResultOf(one)

    def test_raisedRate(self) -> None:
        """A higher rate applies at once."""
        self.authority.startService()
        self.successResultOf(self.configure(**FIRST, CSRMaxPerSecond=0.001))
        self.successResultOf(self.sign())
        self.failureResultOf(self.sign(), SigningTooOften)
        self.successResultOf(self.configure(**FIRST, CSRMaxPerSecond=50))
        self.successResultOf(self.sign())

    def test_sameRoot(self) -> None:
        """
        A new C{LeafCertTTL} keeps the active root and applies to new certificates. Sending the same settings again
        writes nothing.
        """
        self.authority.startService()
        before = self.roots().active_root_id
        self.successResultOf(self.configure(**{**FIRST, "LeafCertTTL": "2h"}))
        self.assertEqual((self.roots().active_root_id, self.ops()[-1]), (before, "set-config"))
        written = len(self.ops())
        self.successResultOf(self.configure(**{**FIRST, "LeafCertTTL": "2h"}))
        self.assertEqual(len(self.ops()), written)
        lifetime = read_certificate(self.successResultOf(self.sign()).cert_pem)
        self.assertEqual((lifetime.not_valid_after_utc - lifetime.not_valid_before_utc).seconds, 7200)

    def test_repeated(self) -> None:
        """The same settings are not written again, also if they lack the lifetime of intermediate certificates."""
        self.authority.startService()
        self.successResultOf(self.configure(LeafCertTTL="2h"))
        written = len(self.ops())
        self.successResultOf(self.configure(LeafCertTTL="2h"))
        self.assertEqual(len(self.ops()), written)

    def test_rotation(self) -> None:
        """
        A change of the key type creates a new root. The old one cross-signs it, stays trusted, and is removed later.
        """
        self.authority.startService()
        old = self.roots().roots[0]
        self.successResultOf(self.configure(**FIRST, PrivateKeyBits=384))
        found = self.roots()
        self.assertEqual({one.id: one.active for one in found.roots}, {old.id: False, found.active_root_id: True})
        chain = x509.load_pem_x509_certificates(self.successResultOf(self.sign()).cert_pem.encode())
        self.assertEqual(len(chain), 2)
        chain[0].verify_directly_issued_by(chain[1])
        chain[1].verify_directly_issued_by(read_certificate(old.root_cert))
        self.assertEqual(len(self.served.store.tables.ca_builtin.rows), 1)
        self.served.clock.pump([CHECK_SECONDS] * 140)
        self.assertEqual(len(self.roots().roots), 2)
        self.served.clock.pump([CHECK_SECONDS] * 6)
        self.assertEqual([one.id for one in self.roots().roots], [found.active_root_id])

    def test_forced(self) -> None:
        """After a forced change of the key size, the new root has no cross-signed certificate."""
        self.authority.startService()
        self.successResultOf(self.configure(force=True, PrivateKeyBits=384))
        self.assertEqual([one.intermediate_certs for one in self.roots().roots if one.active], [None])

    def test_refusedConfigurations(self) -> None:
        """An invalid configuration changes nothing."""
        self.authority.startService()
        before = self.served.machine.store.tables.ca_config.rows[""], self.served.store.tables.ca_builtin.rows.copy()
        for answer, words in (
            (self.configure("mystery"), 'unknown CA provider "mystery"'),
            (self.configure("vault"), "must provide a Vault token"),
            (self.configure("aws-pca"), "not in this release"),
            (self.configure(LeafCertTTL="1s"), "error configuring provider: leaf cert TTL"),
            (self.configure(PrivateKey="x"), "error generating CA root certificate"),
        ):
            self.assertIn(words, str(self.failureResultOf(answer, InvalidRequest).value))
        stateful = CARequest(config=CAConfiguration(provider="consul", state={"a": "b"}))
        self.failureResultOf(self.served.call("ConnectCA.ConfigurationSet", stateful), StateReadOnly)
        tables = self.served.store.tables
        self.assertEqual((tables.ca_config.rows[""], tables.ca_builtin.rows), before)

    def edit_twice(self, **second: object) -> Deferred[Any]:
        """Read the configuration once, and write two changes of it. Return the response to the second."""
        self.authority.startService()
        read = self.served.store.tables.ca_config.rows[""]

        def write(**changes: object) -> Deferred[Any]:
            edited = replace(read, config={**FIRST, **changes})
            return self.served.call("ConnectCA.ConfigurationSet", CARequest(config=edited))

        self.successResultOf(write(LeafCertTTL="24h"))
        return write(**second)

    def test_outdated_index(self) -> None:
        """A change with an outdated ModifyIndex does not undo the change before it."""
        refusal = self.failureResultOf(self.edit_twice(IntermediateCertTTL="900h"), InvalidRequest)
        self.assertIn("ModifyIndex did not match existing", str(refusal.value))
        self.assertEqual(self.served.store.tables.ca_config.rows[""].config, {**FIRST, "LeafCertTTL": "24h"})

    def edit_short_configuration(self, index_behind: int) -> Deferred[Any]:
        """Store a configuration to which the next request adds a default setting, and write a change of it."""
        self.authority.startService()
        short = CAConfiguration(provider="consul", config={"LeafCertTTL": "48h"})
        self.successResultOf(self.served.call("ConnectCA.ConfigurationSet", CARequest(config=short)))
        read = self.served.store.tables.ca_config.rows[""]
        edited = replace(read, config={"LeafCertTTL": "24h"}, modify_index=read.modify_index - index_behind)
        return self.served.call("ConnectCA.ConfigurationSet", CARequest(config=edited))

    def test_index_raised_by_initialization(self) -> None:
        """A ModifyIndex that was just read is accepted, although the request first adds a default setting."""
        self.successResultOf(self.edit_short_configuration(0))
        self.assertEqual(self.served.store.tables.ca_config.rows[""].config, {"LeafCertTTL": "24h"})

    def test_outdated_index_before_initialization(self) -> None:
        """An outdated ModifyIndex is also refused if the request first adds a default setting."""
        self.assertIn("ModifyIndex did not match", str(self.failureResultOf(self.edit_short_configuration(1)).value))

    def test_repeated_with_outdated_index(self) -> None:
        """A change with an outdated ModifyIndex succeeds if it only repeats the change before it."""
        self.successResultOf(self.edit_twice(LeafCertTTL="24h"))

    def test_rotation_with_outdated_index(self) -> None:
        """A rotation ignores the ModifyIndex, as in Consul."""
        self.successResultOf(self.edit_twice(PrivateKeyType="ec", PrivateKeyBits=384))
        self.assertEqual(len(self.served.store.tables.ca_roots.rows), 2)
