"""Replication of configuration entries and federation states from the primary datacenter."""

from typing import Any

from msgspec.structs import replace
from twisted.internet.defer import Deferred, maybeDeferred
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.api.methods.serving import Served
from tests.leader.restricting import restrict
from txconsul.errors import NoPathToDatacenter
from txconsul.leader.mesh.config_entry_replication import ReplicatedConfigEntries
from txconsul.leader.mesh.federation_state_replication import FederationStates
from txconsul.leader.replication import RETRY, ReplicationSource
from txconsul.leader.replicator import COMMAND_SECONDS, PAUSE_SECONDS, ReplicatedType, Replicator
from txconsul.metrics.jobs import GRACE_SECONDS
from txconsul.records.codec.config_entry import entry_from
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.mesh.federation import FederationState, FederationStateRequest
from txconsul.records.operator.jobs import FAILING, OK
from txconsul.records.query import ITSELF, Context
from txconsul.testing import MemoryCluster

HTTP = {"Kind": "service-defaults", "Name": "web", "Protocol": "http"}
SPLITTER = {"Kind": "service-splitter", "Name": "web", "Splits": [{"Weight": 100}]}
INGRESS = {
    "Kind": "ingress-gateway",
    "Name": "edge",
    "Listeners": [{"Port": 80, "Protocol": "http", "Services": [{"Name": "web"}]}],
}


class ReplicatorTests(SynchronousTestCase):
    """
    L{Replicator} on a leader, with the primary datacenter in the same process.

    @ivar there: the primary datacenter.
    """

    def setUp(self) -> None:
        """Create two datacenters, one of which can send requests to the other."""
        self.there, self.here = Served(), Served()
        self.here.context.primary = "dc0"
        self.here.context.ask = self.ask
        self.lost = False
        self.asked = 0

    def ask(self, method: str, request: Any, context: Context) -> Any:
        """Send a request to the primary datacenter."""
        self.assertEqual(request.datacenter, "dc0")
        self.asked += 1
        if self.lost:
            raise NoPathToDatacenter()
        return maybeDeferred(self.there.door.call, method, replace(request, datacenter="dc1"), context)

    def follow(self, copied: ReplicatedType) -> Replicator:
        """Start the replication."""
        duty = Replicator(self.here.context, copied, ReplicationSource())
        duty.startService()
        self.addCleanup(lambda: duty.running and duty.stopService())
        self.wait()
        return duty

    def wait(self, seconds: float = 2 * PAUSE_SECONDS) -> None:
        """Advance the time."""
        self.here.clock.pump([0.02] * round(seconds / 0.02))

    def write(self, *entries: dict[str, Any], method: str = "ConfigEntry.Apply") -> None:
        """Change entries in the primary datacenter."""
        for raw in entries:
            request = ConfigEntryRequest(entry=entry_from(raw), op="upsert")
            self.successResultOf(self.there.door.call(method, request, ITSELF))

    def entries(self, served: Served) -> dict[Any, Any]:
        """Return the entries without their indexes."""
        return {
            (entry.KIND, entry.entry_name): replace(entry, create_index=0, modify_index=0)
            for entry in served.store.config_entries.list()
        }

    def same(self) -> None:
        """Check that both have the same entries."""
        self.assertEqual(self.entries(self.here), self.entries(self.there))

    def copy_once(self) -> Replicator:
        """Copy the config entries, and stop."""
        duty = self.follow(ReplicatedConfigEntries(self.here.context))
        duty.stopService()
        return duty

    def test_overwritten(self) -> None:
        """The preview names a changed entry as overwritten, but not a new one."""
        self.write(HTTP)
        duty = self.copy_once()
        self.write({**HTTP, "Meta": {"a": "b"}}, SPLITTER)
        self.assertEqual(self.successResultOf(duty.pending_deletions()).overwritten, ("service-defaults/web",))

    def test_possiblyDeleted(self) -> None:
        """An entry that only the primary has is a loss if entries were written here after the two diverged."""
        self.write(HTTP)
        duty = self.copy_once()
        self.write(SPLITTER)
        written = self.here.store.config_entries.index
        losses = [self.successResultOf(duty.loss(index)).records for index in (None, written, written - 1)]
        self.assertEqual(losses, [0, 0, 1])

    def test_nothingToLose(self) -> None:
        """A datacenter without entries loses none, even if those of the primary cannot be listed."""
        duty = self.copy_once()
        self.lost = True
        self.assertEqual(self.successResultOf(duty.loss(None)).records, 0)

    def test_follows(self) -> None:
        """New, changed and deleted entries are replicated; unchanged ones are not written again."""
        self.write(HTTP, SPLITTER)
        duty = self.follow(ReplicatedConfigEntries(self.here.context))
        self.same()
        self.assertEqual(duty.index, self.there.store.config_entries.index)
        written = self.here.consensus.last_index
        self.write({**HTTP, "Meta": {"a": "b"}})
        self.wait()
        self.same()
        self.assertEqual(self.here.consensus.last_index, written + 1)
        self.write(SPLITTER, method="ConfigEntry.Delete")
        self.wait()
        self.same()
        self.assertEqual(self.here.consensus.last_index, written + 2)
        duty.stopService()
        self.assertEqual(self.here.clock.getDelayedCalls(), [])
        self.follow(ReplicatedConfigEntries(self.here.context))
        self.assertEqual(self.here.consensus.last_index, written + 2)

    def test_groups(self) -> None:
        """Changes are proposed in groups, with a pause for each command. Large ones are proposed sooner."""
        large = {"Meta": {str(number): "x" * 500 for number in range(40)}}
        self.write(*[HTTP | {"Name": f"web{number:02}"} | (large if number == 12 else {}) for number in range(15)])
        duty = Replicator(self.here.context, ReplicatedConfigEntries(self.here.context), ReplicationSource())
        duty.startService()
        self.addCleanup(duty.stopService)
        counts = []
        for _ in range(14):
            self.here.clock.advance(1.01 * COMMAND_SECONDS)
            counts.append(len(self.entries(self.here)))
        self.assertEqual(counts, [10] * 9 + [13] * 3 + [15] * 2)

    def test_restoreDuringRound(self) -> None:
        """What was compared with the state is not proposed while a snapshot replaces it."""
        self.write(HTTP)
        self.here.consensus.is_restoring = True
        self.follow(ReplicatedConfigEntries(self.here.context))
        self.assertEqual(self.here.consensus.proposed, [])

    def test_order(self) -> None:
        """Entries that depend on each other are written in a valid order, whatever their names are."""
        self.write(HTTP, INGRESS, SPLITTER)
        duty = self.follow(ReplicatedConfigEntries(self.here.context))
        self.same()
        # the protocol is now in another entry: the old one can only be deleted after that is written
        self.write({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}})
        self.write(HTTP, method="ConfigEntry.Delete")
        self.wait()
        self.same()
        self.assertEqual(len(self.entries(self.here)), 3)
        self.assertEqual(duty.index, self.there.store.config_entries.index)

    def test_lost(self) -> None:
        """While the primary datacenter is unreachable, the entries stay, with growing pauses between the requests."""
        self.write(HTTP)
        duty = self.follow(ReplicatedConfigEntries(self.here.context))
        self.lost = True
        self.write(SPLITTER)
        self.wait()
        self.write(HTTP | {"Meta": {"a": "b"}})
        self.here.clock.pump([1.0] * 600)
        self.assertEqual(duty.index, 0)
        self.assertLess(self.asked, 10 + 600 / RETRY.longest)
        self.assertIn(("service-defaults", "web"), self.entries(self.here))
        self.lost = False
        self.here.clock.pump([1.0] * round(RETRY.longest + 4))
        self.same()

    def test_deletedUnreadable(self) -> None:
        """If a list says that it hides nothing, a missing entry is deleted, although the token could not read it."""
        self.here.context.acl.replication_token = lambda: "limited"
        self.write(HTTP)
        self.copy_once()
        self.write(HTTP, method="ConfigEntry.Delete")
        restrict(self.there, "")
        self.copy_once()
        self.assertEqual(self.entries(self.here), {})

    def test_hidden(self) -> None:
        """Entries that the token cannot read do not count as deleted. The anonymous token is not told about them."""
        for secret in ("", "anonymous", "limited"):
            self.setUp()
            self.here.context.acl.replication_token = lambda secret=secret: secret
            api = {**HTTP, "Name": "api"}
            self.write(HTTP, api)
            duty = self.follow(ReplicatedConfigEntries(self.here.context))
            restrict(self.there, 'service "api" { policy = "read" }')
            self.write(api, method="ConfigEntry.Delete")
            self.wait()
            self.assertEqual([*self.entries(self.here)], [("service-defaults", "web")])
            self.assertIn("may not read", duty.omission)

    def test_neverCopied(self) -> None:
        """A hidden entry is reported although it was never copied. A corrected policy is noticed without a change."""
        self.here.context.acl.replication_token = lambda: "limited"
        self.write(HTTP)
        restrict(self.there, 'operator = "write"')
        duty = self.follow(ReplicatedConfigEntries(self.here.context))
        self.assertIn('intentions = "read"', duty.omission)
        gauges = {one["Name"]: one["Value"] for one in self.here.context.metrics.document()["Gauges"]}
        self.assertEqual(gauges["consul.leader.replication.config-entries.status"], 0)
        restrict(self.there, 'service_prefix "" { policy = "read" }')
        for _ in range(2):
            self.there.clock.advance(6)
            self.wait()
        self.same()
        self.assertEqual(duty.omission, "")

    def test_gaugesAfterLeadership(self) -> None:
        """A former leader has no replication gauges, since a status of 0 would mean a failure."""
        self.copy_once()
        self.assertEqual(self.here.context.metrics.document()["Gauges"], [])

    def test_needsToken(self) -> None:
        """Records of a type that needs a replication token are not requested without one."""
        copied = ReplicatedConfigEntries(self.here.context)
        copied.needs_token = True
        self.follow(copied)
        self.assertEqual(self.asked, 0)

    def state_after_new_token(self) -> str:
        """Start the replication, and set a token whose first request gets no response. Return the job's state."""
        listeners: list[Any] = []
        self.here.context.acl.listen_to_tokens = listeners.append
        duty = self.follow(ReplicatedConfigEntries(self.here.context))
        self.here.context.ask = lambda method, request, context: Deferred()
        self.here.context.acl.replication_token = lambda: "new"
        for listener in listeners:
            listener()
        self.here.clock.pump([0, GRACE_SECONDS + 1])
        return duty.jobs[0].status(0).state

    def test_newTokenKeepsFailure(self) -> None:
        """The job of a failed replication is still failing while the first round with a new token has no result."""
        self.lost = True
        self.assertEqual(self.state_after_new_token(), FAILING)

    def test_newTokenIsNoFailure(self) -> None:
        """The job of a working replication stays healthy while the first round with a new token has no result."""
        self.assertEqual(self.state_after_new_token(), OK)

    def test_responseAfterLeadership(self) -> None:
        """A former leader reports no round, even if its cancelled query ends with a response."""
        self.write(HTTP)
        self.copy_once()

        def respond_when_cancelled(*arguments: Any) -> Deferred[Any]:
            return Deferred(lambda query: query.callback(self.successResultOf(self.ask(*arguments))))

        context, reports = self.here.context, []
        context.ask = respond_when_cancelled
        duty = Replicator(
            context, ReplicatedConfigEntries(context), ReplicationSource(), lambda index, error: reports.append(index)
        )
        duty.startService()
        duty.stopService()
        self.assertEqual(reports, [])

    def test_atOnce(self) -> None:
        """With few entries, a change does not wait for a pause after the one before."""
        self.write(HTTP)
        self.follow(ReplicatedConfigEntries(self.here.context))
        for entry in (SPLITTER, INGRESS):
            self.write(entry)
            self.wait(0.06)
            self.same()

    def test_oneAfterAnother(self) -> None:
        """Each of 20 consecutive writes is replicated within 0.06 seconds."""
        self.write(HTTP)
        self.follow(ReplicatedConfigEntries(self.here.context))
        for number in range(20):
            self.write(HTTP | {"Meta": {"number": str(number)}})
            self.wait(0.06)
            self.same()

    @slow
    def test_quickChanges(self) -> None:
        """
        Two hundred writes within two seconds cause fewer than twelve requests to the primary, and a further write is
        still replicated within a second.
        """
        exported = {"Kind": "exported-services", "Name": "default"}
        for entry_for in (
            lambda number: HTTP | {"Name": f"web{number % 20}", "Meta": {"number": str(number)}},
            lambda number: exported | {"Meta": {"number": str(number)}},
        ):
            self.setUp()
            self.follow(ReplicatedConfigEntries(self.here.context))
            self.asked = 0
            for number in range(200):
                self.write(entry_for(number))
                self.here.clock.advance(0.01)
            self.assertLess(self.asked, 12)
            self.write(HTTP)
            self.wait(0.98)
            self.assertIn(("service-defaults", "web"), self.entries(self.here))

    def test_ownKinds(self) -> None:
        """An C{exported-services} entry is not replicated to a secondary datacenter."""
        exported = {
            "Kind": "exported-services",
            "Name": "default",
            "Services": [{"Name": "web", "Consumers": [{"Peer": "p"}]}],
        }
        self.write(exported)
        self.follow(ReplicatedConfigEntries(self.here.context))
        self.assertEqual(self.entries(self.here), {})

    def test_federationStates(self) -> None:
        """
        Federation states are replicated with their index in the primary, are not written again after a restart of the
        duty, and are deleted when the primary deletes them.
        """
        for name in ("DC0", "dc1"):
            state = FederationState(datacenter=name)
            request = FederationStateRequest(op="upsert", state=state)
            self.successResultOf(self.there.door.call("FederationState.Apply", request, ITSELF))
        duty = self.follow(FederationStates(self.here.context))
        rows = self.here.store.tables.federation_states.rows
        self.assertEqual([rows[name].primary_modify_index for name in ("dc0", "dc1")], [1, 2])
        written = self.here.consensus.last_index
        duty.stopService()
        self.follow(FederationStates(self.here.context))
        self.assertEqual(self.here.consensus.last_index, written)
        request = FederationStateRequest(op="delete", state=FederationState(datacenter="DC0"))
        self.successResultOf(self.there.door.call("FederationState.Apply", request, ITSELF))
        self.wait()
        self.assertEqual([*rows], ["dc1"])


@slow
class DatacenterTests(SynchronousTestCase):
    """Whole servers of two datacenters."""

    def test_wherever(self) -> None:
        """An entry that is written in either datacenter reaches both, also after a new leader and a partition."""
        keys = {"primary_datacenter": "dc1"}
        cluster = MemoryCluster(servers=1, datacenters=("dc1", "dc2"), configuration=keys).start()
        first, second = cluster["server1"], cluster["dc2-server1"]
        path = "/v1/config/service-defaults/web"

        def shown(status: int) -> bool:
            return second.ask("GET", path).status == status

        cluster.until(lambda: len(second.ask("GET", "/v1/catalog/datacenters").json()) == 2)
        self.assertEqual(second.ask("PUT", "/v1/config", HTTP).body, b"true")
        self.assertEqual(first.ask("GET", path).status, 200)
        cluster.until(lambda: shown(200), 10)
        cluster.part(["server1"], ["dc2-server1"])
        first.ask("DELETE", path)
        cluster.advance(60.0)
        self.assertTrue(shown(200))
        cluster.mend()
        second.kill()
        second.start()
        cluster.until(lambda: second.leads)
        cluster.until(lambda: shown(404), 120)
        cluster.stop()
