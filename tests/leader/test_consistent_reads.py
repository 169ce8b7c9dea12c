"""
A new leader of Consul responds to default reads while it still replays its log. So a secondary, which deletes what a
response lacks, may send only consistent reads.
"""

from collections import Counter

from twisted.internet.defer import Deferred

from tests import slow
from tests.agent.cluster.secured import ROOT, acl, ask
from tests.leader.sources import CONFIRM, DEFAULTS, SourceTestCase
from txconsul.door.dispatcher import Door
from txconsul.errors import NotReadyForConsistentReads, UnknownMethod
from txconsul.leader.cluster_identity import read_identity
from txconsul.leader.replication import WAIT_SECONDS
from txconsul.records.acl.builtin_policies import ANONYMOUS, ANONYMOUS_SECRET
from txconsul.records.acl.requests import BY_ACCESSOR

#: The calls that need not be consistent, and why.
HARMLESS = {
    "ConnectCA.SignIntermediate": "a write",
    "FederationState.Apply": "a write",
    "Status.Leader": "it only shows whether the primary responds",
    **dict.fromkeys(
        ["ACL.TokenRead by secret", "ACL.PolicyResolve", "ACL.RoleResolve"],
        "it checks the token of a request, and fills only a cache",
    ),
}
#: The reads that each scenario must cause, so that it cannot pass by doing nothing.
READS = {
    *("ACL.PolicyList", "ACL.PolicyBatchRead", "ACL.RoleList", "ACL.RoleBatchRead", "ACL.TokenList"),
    *("ACL.TokenBatchRead", "ACL.TokenRead", "ConfigEntry.ListAll", "ConnectCA.Roots", "FederationState.List"),
    *("KVS.List", "Operator.RaftGetConfiguration"),
}


def name_of(method, request):
    return f"{method} by secret" if method == "ACL.TokenRead" and request.token_id_type != BY_ACCESSOR else method


def is_consistent(request):
    return hasattr(request, "options") and request.options.require_consistent and not request.options.allow_stale


@slow
class ConsistentReadsTests(SourceTestCase):
    """@ivar calls: the method and the request of each call from dc2 to dc1."""

    def setUp(self):
        super().setUp()
        self.calls, self.refusals = [], {}
        call = Door.call

        def record(door, method, request, context, *more, **options):
            if door.context.status.datacenter == "dc2" and getattr(request, "datacenter", "") == "dc1":
                self.calls.append((method, request))
                if method in self.refusals:
                    raise self.refusals[method]
            return call(door, method, request, context, *more, **options)

        self.patch(Door, "call", record)

    def begin(self):
        self.federate(acl=acl(enable_token_replication=True))

    def change_all(self):
        """Create and delete an object of each replicated type in the primary."""
        policy = self.put(self.primary, "acl/policy", {"Name": "new"}).json()["ID"]
        role = self.put(self.primary, "acl/role", {"Name": "new"}).json()["ID"]
        token = self.put(self.primary, "acl/token", {}).json()["AccessorID"]
        self.put(self.primary, "config", DEFAULTS)
        self.put(self.primary, "kv/g/a", "2")
        paths = [f"acl/policy/{policy}", f"acl/role/{role}", f"acl/token/{token}"]
        self.cluster.until(lambda: all(map(self.has, paths)), 30)
        self.delete(*paths, "config/service-defaults/web", "kv/g/a")

    def delete(self, *paths):
        for path in paths:
            self.assertEqual(ask(self.primary, "DELETE", path).status, 200)
        self.cluster.until(lambda: not any(map(self.has, paths)), 60)

    def assertConsistent(self, reads):
        """Check that these reads were sent, and that all calls were consistent or harmless."""
        others = {name_of(method, request) for method, request in self.calls if not is_consistent(request)}
        self.assertEqual(others - HARMLESS.keys(), set())
        self.assertEqual(reads - {method for method, _ in self.calls}, set())

    def test_changes(self):
        """All reads from a primary that lists its changes are consistent."""
        self.begin()
        self.change_all()
        self.assertConsistent(READS | {"ACL.ListChanges"})

    def test_wholeLists(self):
        """All reads from a primary that cannot list its changes, such as Consul, are consistent."""
        self.refusals["ACL.ListChanges"] = UnknownMethod("rpc: can't find method ACL.ListChanges")
        self.begin()
        self.change_all()
        self.assertConsistent(READS)

    def test_anonymous(self):
        """The reads that tell a deleted entry or key from a hidden one are consistent."""
        self.begin()
        rules = 'service_prefix "" { policy = "read" } key_prefix "" { policy = "read" } acl = "read" operator = "read"'
        self.put(self.primary, "acl/policy", {"Name": "read", "Rules": rules})
        self.put(self.primary, f"acl/token/{ANONYMOUS}", {"Policies": [{"Name": "read"}]})
        self.put(self.secondary, "agent/token/replication", {"Token": ANONYMOUS_SECRET})
        self.delete("config/service-defaults/web", "kv/g/a")
        self.assertConsistent({"ConfigEntry.Get", "KVS.Get"})

    def test_otherCluster(self):
        """The reads that decide whether to pause for another cluster, and that preview the losses, are consistent."""
        self.begin()
        self.calls.clear()
        self.wipe(self.primary)
        self.cluster.until(self.paused, 120)
        self.put(self.secondary, CONFIRM)
        self.assertConsistent({"ACL.TokenList", "ConfigEntry.ListAll", "KVS.List"})

    def test_idle(self):
        """An idle replication sends each of its queries only once per wait."""
        self.begin()
        self.cluster.advance(WAIT_SECONDS)
        self.calls.clear()
        self.cluster.advance(5 * WAIT_SECONDS)
        waiting = [(method, request) for method, request in self.calls if request.options.min_query_index]
        counts = Counter((method, getattr(request, "kind", "")) for method, request in waiting)
        self.assertEqual((len(counts), max(counts.values())), (7, 5), counts)

    def test_notReady(self):
        """A leader that cannot serve consistent reads yet counts as unavailable, not as a cluster without roots."""
        self.begin()
        self.refusals["ConnectCA.Roots"] = NotReadyForConsistentReads()
        reading = read_identity(self.secondary.agent.server.context.ask, "dc1", ROOT, is_primary=True)
        self.assertRaises(NotReadyForConsistentReads, self.cluster.result, Deferred.fromCoroutine(reading))
