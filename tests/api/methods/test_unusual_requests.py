"""Requests with repeated, empty or contradictory names."""

from tests.api.methods.acl.permitted import EndpointTestCase, permitted
from txconsul.api.methods.agent import events
from txconsul.api.methods.all_methods import METHODS
from txconsul.api.methods.catalog.query_execution import failover_targets
from txconsul.api.methods.mesh import intentions
from txconsul.records.acl.objects import ACLPolicy, ACLRole
from txconsul.records.catalog.prepared_queries import QueryFailoverOptions, ServiceQuery
from txconsul.records.codec.gomsgpack import encode_new_spec
from txconsul.records.command import Command
from txconsul.records.config_entry.intentions import ServiceIntentionsConfigEntry, SourceIntention
from txconsul.records.config_entry.terminating_gateway import LinkedService, TerminatingGatewayConfigEntry
from txconsul.records.event import EventPayload
from txconsul.records.mesh.intentions import IntentionMatchEntry, IntentionQueryMatch, IntentionQueryRequest
from txconsul.records.txn import TxnCheckOp, TxnNodeOp, TxnOp, TxnServiceOp

READER = permitted("service_prefix:read:")


def _sources(*names):
    return IntentionQueryMatch(entries=tuple(IntentionMatchEntry(name=name) for name in names), type="source")


class MatchTests(EndpointTestCase):
    """There is one intention for all sources."""

    def setUp(self):
        super().setUp()
        entry = ServiceIntentionsConfigEntry(name="db", sources=(SourceIntention(name="*", action="allow"),))
        self.served.write(Command.CONFIG_ENTRY, self.call("ConfigEntry.Apply", entry=entry))

    def counts(self, who, *names):
        return [*map(len, self.call("Intention.Match", who, match=_sources(*names)))]

    def test_empty_name(self):
        """
        C{Intention.Match} for an empty name is not denied, but returns only the intentions that the token may read.
        """
        self.assertEqual([self.counts(who, "") for who in (permitted(), READER)], [[0], [1]])

    def test_limit(self):
        """
        C{Intention.Match} is refused when the names after the first have more than C{MATCHES_MAX} matches, even if the
        token may not read them.
        """
        self.patch(intentions, "MATCHES_MAX", 2)
        self.assertEqual(self.counts(READER, *"abc"), [1, 1, 1])
        self.assertRefused("fewer names", self.counts, permitted(), "", "", "", "")

    def test_steps(self):
        """Other work can run between two names."""
        steps = METHODS["Intention.Match"].function(self.store, IntentionQueryRequest(match=_sources(*"abc")), READER)
        self.assertEqual([*steps], [None, None])

    def test_gateway(self):
        """Other work can run between two services of a gateway."""
        entry = TerminatingGatewayConfigEntry(name="g", services=(LinkedService(name="a"), LinkedService(name="b")))
        self.served.write(Command.CONFIG_ENTRY, self.call("ConfigEntry.Apply", entry=entry))
        method = METHODS["Internal.GatewayIntentions"]
        self.assertEqual([*method.function(self.store, method.request(service_name="g"), READER)], [None, None])


class EventTests(EndpointTestCase):
    """Agents take the name of an event from its payload."""

    def fire(self, who, payload):
        self.patch(events, "_broadcast", lambda server, request: None)
        return self.call("Internal.EventFire", who, name="a", payload=payload)

    def test_other_name(self):
        """The name in an event's payload needs a permission, as the name in the request does."""
        payload = encode_new_spec(EventPayload(name="_rexec"))
        self.assertNeeds("event:write:a event:write:_rexec", lambda who: self.fire(who, payload))

    def test_malformed(self):
        """A payload is refused if its name cannot be read."""
        self.assertRefused("Invalid event", self.fire, permitted("event:write:a"), b"\x92\xa1x\xa1y")


class NameTests(EndpointTestCase):
    """Names that stand for the same thing."""

    def test_id_in_upper_case(self):
        """An update keeps the spelling of an ID, by which client agents ask for a policy or role."""
        self.leader.new_id = lambda: "abcdefab-0000-0000-0000-000000000001"
        for method, field, plural, record, command in (
            ("ACL.PolicySet", "policy", "policies", ACLPolicy, Command.ACL_POLICY_SET),
            ("ACL.RoleSet", "role", "roles", ACLRole, Command.ACL_ROLE_SET),
        ):
            self.served.write(command, self.call(method, **{field: record(name="a")}))
            update = self.call(method, **{field: record(name="b", id=self.leader.new_id().upper())})
            self.assertEqual(getattr(update, plural)[0].id, self.leader.new_id())

    def test_repeated_target(self):
        """A failover target is asked once."""
        service = ServiceQuery(failover=QueryFailoverOptions(datacenters=("c", "b", "c")))
        self.assertEqual([one.datacenter for one in failover_targets(service, ["b", "c"], "a")], ["c", "b"])


class ReadOnlyTransactionTests(EndpointTestCase):
    """The method C{Txn.Read}."""

    def test_catalog_writes(self):
        """A write of a node, a service or a check is refused."""
        for op in (
            TxnOp(node=TxnNodeOp(verb="set")),
            TxnOp(service=TxnServiceOp(verb="set")),
            TxnOp(check=TxnCheckOp(verb="set")),
        ):
            self.assertIn("cannot write in a read-only", self.call("Txn.Read", ops=(op,))[0].errors[0].what)
