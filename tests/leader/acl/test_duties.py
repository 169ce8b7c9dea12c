"""The leader's tasks for ACLs: initialization, expired tokens, and replication from the primary datacenter."""

from typing import Any

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.serving import SECOND, Served
from tests.net.http_server.controlled import ROOT, Controlled
from tests.state.acl_commands import uuid
from txconsul.api.methods.acl.changes import list_changes
from txconsul.door.acl_context import ACLContext
from txconsul.door.token_resolver import StateTokenResolver
from txconsul.errors import DiskFull
from txconsul.language.go.time import pack_time
from txconsul.leader.acl.expiry import ACLExpiry
from txconsul.leader.acl.initialization import RETRY_SECONDS
from txconsul.leader.acl.replication import ACLReplication
from txconsul.leader.replication import ReplicationSource
from txconsul.records.acl.builtin_policies import ANONYMOUS_SECRET
from txconsul.records.acl.objects import ACLLink, ACLNodeIdentity, ACLServiceIdentity, ACLTemplatedPolicy
from txconsul.records.query import Context


class BeginningTests(SynchronousTestCase):
    """L{txconsul.leader.acl.initialization.ACLInitialization}."""

    def test_once(self) -> None:
        """The initial ACL tokens and policies are written once; restarting the duty adds no log entry."""
        it = Controlled()
        acl, written = it.served.store.tables.acl, it.served.consensus.last_index
        self.assertEqual(sorted(acl.tokens.rows), [ROOT, "anonymous"])
        self.assertEqual(len(acl.policies.rows), 2)
        it.beginning.stopService()
        it.beginning.startService()
        self.assertEqual(it.served.consensus.last_index, written)

    def test_again(self) -> None:
        """If the write of the initial management token fails, it is retried after C{RETRY_SECONDS}."""
        it = Controlled(initial="")
        it.beginning.stopService()
        it.served.consensus.refused = DiskFull()
        it.beginning._initial, it.beginning._new_id = ROOT, lambda: ROOT
        it.beginning.startService()
        it.served.consensus.refused = None
        it.served.clock.pump([RETRY_SECONDS, 0, 0])
        self.assertIn(ROOT, it.served.store.tables.acl.tokens.rows)


class ExpiryTests(SynchronousTestCase):
    """L{ACLExpiry}."""

    def test_deleted(self) -> None:
        """Expired tokens are deleted, including those that were created after the leader has started."""
        it = Controlled()
        served = it.served
        wall = served.leader.wall
        duty = ACLExpiry(
            served.context,
            with_global=True,
            wall=lambda: pack_time(wall()),
        )
        duty.startService()
        for ttl, local in (("3m", False), ("1m", True)):
            it.done("PUT", "/v1/acl/token", {"ExpirationTTL": ttl, "Local": local})
        rows = served.store.tables.acl.tokens.rows
        self.assertEqual(len(rows), 4)
        served.clock.pump([1.0] * 62)
        self.assertEqual(len(rows), 3)
        served.clock.pump([1.0] * 120)
        self.assertEqual(len(rows), 2)
        duty.stopService()
        self.assertEqual(served.clock.getDelayedCalls(), [])


class ReplicationTests(SynchronousTestCase):
    """L{ACLReplication}."""

    def setUp(self) -> None:
        """Two datacenters."""
        self.there = Controlled()
        self.here = Served()
        server = self.here.context
        server.primary = "dc0"
        server.token_resolver = StateTokenResolver(
            self.here.store,
            "dc1",
            "a",
            self.here.leader.wall,
            default=False,
            is_leader=lambda: True,
            caught_up=lambda: True,
        )
        server.acl = ACLContext("allow", is_primary=False, replicates_tokens=True)
        server.acl.replication_token = lambda: ROOT
        self.lost = False
        self.methods: list[str] = []
        server.ask = self.ask
        self.duty = ACLReplication(server, ReplicationSource(), lambda: pack_time(1_800_000_000 * SECOND))
        server.acl.replication = lambda: self.duty.status
        self.duty.startService()
        self.addCleanup(self.duty.stopService)

    def ask(self, method: str, request: Any, context: Context) -> Any:
        """Send a request to the other datacenter."""
        if self.lost:
            raise DiskFull()
        self.methods.append(method)
        self.assertEqual(request.datacenter, "dc0")
        return self.there.served.door.call(method, replace(request, datacenter="dc1"), context)

    def same(self) -> None:
        """Check that both have the same objects."""
        ours, theirs = self.here.store.tables.acl, self.there.served.store.tables.acl
        for name in ("policies", "roles"):
            mine, others = getattr(ours, name).rows, getattr(theirs, name).rows
            self.assertEqual({id: row.hash for id, row in mine.items()}, {id: row.hash for id, row in others.items()})
        shared = {secret for secret, token in theirs.tokens.rows.items() if not token.local}
        self.assertEqual(set(ours.tokens.rows), shared)

    def test_follows(self) -> None:
        """New, changed and deleted objects of the primary datacenter are replicated, except for local tokens."""
        self.same()
        it = self.there
        policy = it.done("PUT", "/v1/acl/policy", {"Name": "shop"})
        role = it.done("PUT", "/v1/acl/role", {"Name": "shops", "Policies": [{"Name": "shop"}]})
        token = it.done("PUT", "/v1/acl/token", {"Roles": [{"Name": "shops"}]})
        it.done("PUT", "/v1/acl/token", {"Local": True})
        self.here.clock.pump([1.0] * 4)
        self.same()
        it.done("PUT", f"/v1/acl/policy/{policy['ID']}", {"Name": "shop", "Rules": 'acl = "read"'})
        it.done("DELETE", f"/v1/acl/role/{role['ID']}")
        it.done("DELETE", f"/v1/acl/token/{token['AccessorID']}")
        self.here.clock.pump([1.0] * 4)
        self.same()
        status = self.duty.status
        self.assertEqual((status.running, status.replication_type, status.source_datacenter), (True, "tokens", "dc0"))
        self.assertEqual(status.replicated_index, it.served.store.tables.index("acl-policies"))
        gauges = {one["Name"]: one["Value"] for one in self.here.context.metrics.document()["Gauges"]}
        self.assertEqual(gauges["consul.leader.replication.acl-policies.index"], status.replicated_index)
        self.assertEqual(gauges["consul.leader.replication.acl-tokens.status"], 1)

    def test_lost(self) -> None:
        """While the other datacenter is unreachable, this is reported; after that, replication continues."""
        self.lost = True
        self.there.done("PUT", "/v1/acl/policy", {"Name": "shop"})
        self.here.clock.pump([1.0] * 4)
        self.assertIn("failed to retrieve remote ACL", self.duty.status.last_error_message)
        self.lost = False
        self.here.clock.pump([1.0] * 200)
        self.same()

    def test_changesAfterOutage(self) -> None:
        """After an outage of the primary datacenter, replication still asks it for its list of changes."""
        self.lost = True
        self.here.clock.pump([1.0] * 4)
        self.lost, self.methods = False, []
        self.here.clock.pump([1.0] * 10)
        self.assertIn(list_changes.name, self.methods)

    def compare_token(self, secret: str, **fields: Any) -> int:
        """Return how many tokens of users a round would overwrite, if a token here had other fields."""
        tokens = self.here.store.tables.acl.tokens
        copy = tokens.rows[secret]
        tokens.put(secret, replace(copy, hash=b"other", **fields))
        loss = self.successResultOf(self.duty.getServiceNamed("replication of ACL tokens").loss(None))
        tokens.put(secret, copy)
        return loss.records

    def test_firstTokens(self) -> None:
        """
        Replication does not count the anonymous or the initial management token as data that would be lost, unless a
        user has given it other policies, roles or identities.
        """
        for secret in (ANONYMOUS_SECRET, ROOT):
            self.assertEqual(self.compare_token(secret), 0)
            for field, grant in (
                ("policies", ACLLink(id=uuid(1))),
                ("roles", ACLLink(id=uuid(1))),
                ("service_identities", ACLServiceIdentity(service_name="web")),
                ("node_identities", ACLNodeIdentity(node_name="n", datacenter="dc1")),
                ("templated_policies", ACLTemplatedPolicy(template_name="builtin/dns")),
            ):
                self.assertEqual(self.compare_token(secret, **{field: (grant,)}), 1, (secret, field))

    def test_managementTokenOfUser(self) -> None:
        """Replication counts a management token with a user's own description as data that would be lost."""
        self.assertEqual(self.compare_token(ROOT, description="mine"), 1)

    def test_creationTime(self) -> None:
        """Only the anonymous token is copied again because it has another time of creation."""
        tokens = self.here.store.tables.acl.tokens
        for secret, writes in ((ROOT, 0), (ANONYMOUS_SECRET, 1)):
            self.duty.stopService()
            tokens.put(secret, replace(tokens.rows[secret], create_time=pack_time(SECOND)))
            written = self.here.consensus.last_index
            self.duty.startService()
            self.here.clock.pump([1.0] * 4)
            self.assertEqual(self.here.consensus.last_index - written, writes, secret)

    def test_whereTokensAre(self) -> None:
        """C{has_tokens} of a replicating datacenter becomes false when its replication token is empty."""
        self.assertTrue(self.here.context.acl.has_tokens)
        self.here.context.acl.replication_token = str
        self.assertFalse(self.here.context.acl.has_tokens)
