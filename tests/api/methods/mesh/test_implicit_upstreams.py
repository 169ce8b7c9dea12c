"""The upstreams of transparent proxies, and the changes that wake their blocking queries."""

from typing import Any

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests import slow, tries
from tests.api.methods.mesh.mesh_door import Mesh, asked, proxy
from tests.door.guarded import Guarded
from txconsul.door.agent_context import AgentContext
from txconsul.errors import InvalidRequest, PermissionDenied
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.codec.config_entry import entry_from
from txconsul.records.command import Command
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.health import HealthCheck
from txconsul.records.mesh.ca import CAConfiguration, CARequest
from txconsul.records.mesh.discovery_chain import DiscoveryChainRequest
from txconsul.records.mesh.implicit_upstreams import IntentionUpstreamsRequest, PartitionSpecificRequest
from txconsul.records.mesh.virtual_ip import AssignServiceManualVIPsRequest
from txconsul.records.operator.autopilot import SystemMetadataEntry, SystemMetadataRequest
from txconsul.records.query import Context, QueryOptions
from txconsul.state.commands import encode_command

SERVICES, DESTINATIONS = "Internal.IntentionUpstreams", "Internal.IntentionUpstreamsDestination"
OUTSIDE = {"Addresses": ["example.com"], "Port": 443}


class Cluster(Mesh):
    """A server whose services have virtual addresses."""

    def __init__(self, default: str) -> None:
        super().__init__()
        self.context.acl_default_allow = default == "allow"
        entry = SystemMetadataEntry(key="virtual-ips", value="true")
        self.commit(Command.SYSTEM_METADATA, SystemMetadataRequest(op="upsert", entry=entry))

    def commit(self, command: Command, record: Any) -> None:
        """Apply a command."""
        self.consensus.propose(encode_command(command, record), record)

    def put(self, kind: str, name: str, op: str = "upsert", **fields: Any) -> None:
        """Write a config entry."""
        entry = entry_from({"Kind": kind, "Name": name, **fields}).normalize()
        self.commit(Command.CONFIG_ENTRY, ConfigEntryRequest(op=op, entry=entry))

    def intend(self, destination: str, actions: dict[str, str]) -> None:
        """Replace the intentions of a destination."""
        sources = [{"Name": source, "Action": action} for source, action in actions.items()]
        self.put("service-intentions", destination, "upsert" if sources else "delete", Sources=sources)

    def add(self, *names: str, node: str = "n1") -> None:
        """Register an instance of each service."""
        for name in names:
            self.register(node, NodeService(id=name, service=name))

    def ask(self, method: str = SERVICES, index: int = 0, source: str = "web") -> Any:
        """The response, or a Deferred."""
        options = QueryOptions(min_query_index=index)
        return self.call(method, IntentionUpstreamsRequest(datacenter="dc1", service_name=source, options=options))

    def names(self, method: str = SERVICES, source: str = "web") -> list[str]:
        """The present upstreams."""
        return names_in(self.ask(method, 0, source))

    def wait(self, method: str = SERVICES) -> Deferred[Any]:
        """A blocking query."""
        return self.ask(method, self.ask(method).index or 1)


def names_in(response: Any) -> list[str]:
    """The names in a response."""
    return [service.name for service in response.value]


class ResultTests(SynchronousTestCase):
    """What is listed."""

    def test_default_allow(self) -> None:
        """
        If intentions allow by default, the upstreams are all services, including those with only a proxy or a config
        entry, but no proxy, not C{consul} and not the asking service.
        """
        cluster = Cluster("allow")
        cluster.add("web", "db", "consul")
        cluster.register("n1", proxy("p", "api"))
        cluster.put("service-resolver", "alias", Redirect={"Service": "db"})
        self.assertEqual(cluster.names(), ["alias", "api", "db"])

    def test_other_spelling(self) -> None:
        """Of names that differ only in letter case, the one that got their virtual address is listed."""
        for owner, other in ("db", "DB"), ("DB", "db"):
            cluster = Cluster("allow")
            cluster.register("n1", proxy("p", owner))
            cluster.add(other, node="n2")
            self.assertEqual(cluster.names(), [owner])

    def test_owner_without_proxy(self) -> None:
        """
        When C{db} loses its proxy, it is still listed instead of C{DB} if it has an instance, a config entry or a
        terminating gateway.
        """
        clusters = [Cluster("allow") for _ in range(3)]
        for cluster in clusters:
            cluster.register("n1", proxy("p", "db"))
            cluster.register("n2", proxy("q", "DB"))
            cluster.add("DB", node="n2")
        clusters[0].add("db")
        clusters[1].put("service-defaults", "db")
        clusters[2].put("terminating-gateway", "out", Services=[{"Name": "db"}])
        for cluster in clusters:
            cluster.deregister("n1", "p")
            self.assertEqual(cluster.names(), ["db"])

    def test_entry_of_other_spelling(self) -> None:
        """
        When C{db} loses its proxy and its instance, C{DB} is listed instead, although C{DB} has a config entry whose
        name differs from C{db} only in letter case.
        """
        cluster = Cluster("allow")
        cluster.register("n1", proxy("p", "db"))
        cluster.add("db")
        cluster.register("n2", proxy("q", "DB"))
        cluster.add("DB", node="n2")
        cluster.put("service-defaults", "DB")
        for id in ("p", "db"):
            cluster.deregister("n1", id)
        self.assertEqual(cluster.names(), ["DB"])

    def test_wildcard_is_no_upstream(self) -> None:
        """Neither a terminating gateway for all services nor a service of that name makes C{*} an upstream."""
        cluster = Cluster("allow")
        cluster.add("db")
        cluster.put("terminating-gateway", "out", Services=[{"Name": "*"}])
        cluster.add("*", node="n2")
        self.assertEqual(cluster.names(), ["db"])

    def test_default_intention_policy(self) -> None:
        """
        The list of upstreams follows the server's default intention policy, or else the default policy of ACLs. The
        request's own C{default_allow} is ignored.
        """
        for acls, policy, expected in ("allow", "deny", []), ("deny", "allow", ["db"]), ("deny", "", []):
            cluster = Cluster(acls)
            cluster.context.agent = AgentContext(intention_policy=policy)
            cluster.add("db")
            request = IntentionUpstreamsRequest(datacenter="dc1", service_name="web", default_allow=not expected)
            self.assertEqual(names_in(cluster.call(SERVICES, request)), expected)

    def test_permissions_and_peers(self) -> None:
        """
        A service whose intention has HTTP permissions is an upstream. A service whose intention allows only a peer's
        service of the same name is not.
        """
        cluster = Cluster("deny")
        cluster.put("service-defaults", "api", Protocol="http")
        permission = {"Action": "allow", "HTTP": {"PathExact": "/"}}
        cluster.put("service-intentions", "api", Sources=[{"Name": "web", "Permissions": [permission]}])
        cluster.put("service-intentions", "db", Sources=[{"Name": "web", "Peer": "east", "Action": "allow"}])
        self.assertEqual(cluster.names(), ["api"])

    def test_destinations(self) -> None:
        """Destinations have their own list of implicit upstreams, by the same rules as services."""
        cluster = Cluster("deny")
        for name in "bank", "mail":
            cluster.put("service-defaults", name, Destination=OUTSIDE)
        cluster.intend("bank", {"web": "allow"})
        cluster.intend("db", {"web": "allow"})
        self.assertEqual((cluster.names(), cluster.names(DESTINATIONS)), (["db"], ["bank"]))
        cluster.intend("*", {"web": "allow"})
        self.assertEqual(cluster.names(DESTINATIONS), ["bank", "mail"])

    @slow
    def test_long_list(self) -> None:
        """A list of 1,100 upstreams, which takes several steps to build, is complete."""
        cluster, names = Cluster("allow"), [f"s{number:04}" for number in range(1100)]
        for name in names:
            cluster.commit(Command.REGISTER, RegisterRequest(node="n", service=NodeService(id=name, service=name)))
        self.assertEqual(cluster.names(), names)

    def test_no_name(self) -> None:
        """A request for upstreams without a service name is refused."""
        self.assertRaises(InvalidRequest, Cluster("allow").ask, source="")

    def test_tokens(self) -> None:
        """A token sees the services that it may read, and imported ones if it may write any service."""
        served = Guarded()
        served.context.agent = AgentContext(intention_policy="allow")
        for name in "api", "db":
            served.write(Command.REGISTER, RegisterRequest(node="n", service=NodeService(id=name, service=name)))
        for number, name in enumerate(("read", "write"), 7):
            served.policy(number, f'service "db" {{ policy = "{name}" }}')
            served.token(name, number, policies=(number,))
        request = IntentionUpstreamsRequest(datacenter="dc1", service_name="web")
        response: Any = served.door.call(SERVICES, request, Context(token="read"))
        self.assertEqual((names_in(response), response.hidden), (["db"], True))
        peered = "Internal.PeeredUpstreams", PartitionSpecificRequest(datacenter="dc1")
        self.assertRaises(PermissionDenied, served.door.call, *peered, Context(token="read"))
        response = served.door.call(*peered, Context(token="write"))
        self.assertEqual(response.value, [])

    @slow
    @settings(max_examples=tries(60), deadline=None)
    @given(
        st.sampled_from(("allow", "deny")),
        st.lists(
            st.tuples(
                st.sampled_from(("*", "api", "db", "web")),
                st.dictionaries(st.sampled_from(("*", "web", "api")), st.sampled_from(("allow", "deny"))),
            ),
            max_size=8,
        ),
    )
    def test_as_proxies_decide(self, default: str, changes: list[tuple[str, dict[str, str]]]) -> None:
        """After each change, the list agrees with the precedence of intentions, and a new list wakes its query."""
        cluster = Cluster(default)
        cluster.add("api", "db", "web")
        for destination, actions in changes:
            before, waiting = cluster.names(), cluster.wait()
            cluster.intend(destination, actions)
            decide = cluster.store.intentions.decision
            expected = [name for name in ("api", "db") if decide("web", name, default == "allow").allowed]
            self.assertEqual(cluster.names(), expected)
            if expected != before:
                self.assertEqual(names_in(self.successResultOf(waiting)), expected)


class WakingTests(SynchronousTestCase):
    """Blocking queries."""

    def test_not_by_instances(self) -> None:
        """
        If intentions allow by default, a blocking query for upstreams returns when a service name appears or
        disappears, but not for other changes of instances, checks or config entries.
        """
        cluster = Cluster("allow")
        cluster.add("db")
        cluster.register("n1", proxy("p", "db"))
        waiting = cluster.wait()
        cluster.add("db", node="n2")
        cluster.register("n2", proxy("p", "db"), HealthCheck(check_id="c", service_id="p", status="critical"))
        cluster.deregister("n1")
        cluster.put("service-defaults", "db", Protocol="http")
        cluster.intend("db", {"other": "deny"})
        self.assertNoResult(waiting)
        cluster.add("api")
        self.assertEqual(names_in(self.successResultOf(waiting)), ["api", "db"])
        waiting = cluster.wait()
        cluster.deregister("n1", "api")
        self.assertEqual(names_in(self.successResultOf(waiting)), ["db"])

    def test_by_first_owner(self) -> None:
        """The query is woken when one of two spellings gets the virtual address."""
        cluster = Cluster("allow")
        cluster.add("db")
        cluster.add("DB", node="n2")
        waiting = cluster.wait()
        cluster.register("n1", proxy("p", "db"))
        self.assertEqual(names_in(self.successResultOf(waiting)), ["db"])

    def test_by_renaming(self) -> None:
        """
        A blocking query for upstreams returns C{DB} once both the proxy and the instance of C{db} are deregistered, in
        either order.
        """
        for order in ("p", "db"), ("db", "p"):
            cluster = Cluster("allow")
            for node, name in ("n1", "db"), ("n2", "DB"):
                cluster.register(node, proxy("p", name))
                cluster.add(name, node=node)
            cluster.deregister("n1", order[0])
            waiting = cluster.wait()
            cluster.deregister("n1", order[1])
            self.assertEqual(names_in(self.successResultOf(waiting)), ["DB"])

    def test_only_by_own_intentions(self) -> None:
        """
        If the default is to deny, neither new services nor other sources of a destination wake a query for upstreams.
        """
        cluster = Cluster("deny")
        cluster.intend("db", {"web": "allow"})
        waiting = cluster.wait()
        cluster.add("api", "db")
        cluster.register("n1", proxy("p", "api"))
        cluster.intend("db", {"web": "allow", "api": "allow"})
        self.assertNoResult(waiting)
        cluster.intend("db", {"api": "allow"})
        self.assertEqual(names_in(self.successResultOf(waiting)), [])

    def test_destination(self) -> None:
        """
        A name moves from the list of services to the list of destinations when its config entry gets a C{Destination},
        and is a service again when an instance is registered. Blocking queries return each change.
        """
        cluster = Cluster("deny")
        cluster.intend("bank", {"web": "allow"})
        waiting = cluster.wait(), cluster.wait(DESTINATIONS)
        cluster.put("service-defaults", "bank", Destination=OUTSIDE)
        self.assertEqual([names_in(self.successResultOf(query)) for query in waiting], [[], ["bank"]])
        query = cluster.wait()
        cluster.add("bank")
        self.assertEqual(names_in(self.successResultOf(query)), ["bank"])

    def test_imported(self) -> None:
        """Imported services are listed with their peer, and wake only that list."""
        cluster = Cluster("allow")
        cluster.register("n1", proxy("p", "db"))
        options = QueryOptions(min_query_index=cluster.consensus.last_index)
        peered = cluster.call("Internal.PeeredUpstreams", PartitionSpecificRequest(datacenter="dc1", options=options))
        cluster.register("n1", proxy("q", "api"))
        self.assertNoResult(peered)
        own = cluster.wait()
        imported = NodeService(
            id="p", service="p", kind="connect-proxy", peer_name="east", proxy=proxy("p", "pay").proxy
        )
        cluster.commit(Command.REGISTER, RegisterRequest(node="n", peer_name="east", service=imported))
        [service] = self.successResultOf(peered).value
        self.assertEqual((service.peer, service.service_name.name), ("east", "pay"))
        self.assertNoResult(own)

    def test_gateways(self) -> None:
        """
        A blocking query for a name's terminating gateways returns when that name becomes a destination, but not when an
        unrelated config entry is written.
        """
        cluster = Cluster("allow")
        cluster.register("n1", NodeService(id="out", service="out", kind="terminating-gateway", port=8443))
        cluster.put("terminating-gateway", "out", Services=[{"Name": "*"}])
        index = cluster.consensus.last_index
        waiting = cluster.call("Internal.ServiceGateways", asked("bank", index, service_kind="terminating-gateway"))
        cluster.put("service-defaults", "other", Protocol="http")
        self.assertNoResult(waiting)
        cluster.put("service-defaults", "bank", Destination=OUTSIDE)
        self.assertEqual([row.service.id for row in self.successResultOf(waiting).value], ["out"])

    def test_manual_address(self) -> None:
        """A manual virtual address wakes the queries that wait for the service's discovery chain, and no others."""
        cluster = Cluster("allow")
        cluster.commit(Command.CONNECT_CA, CARequest(op="set-config", config=CAConfiguration(cluster_id="1234")))
        for name in "db", "api":
            cluster.put("service-defaults", name)
        options = QueryOptions(min_query_index=cluster.consensus.last_index)
        waiting, other = (
            cluster.call("DiscoveryChain.Get", DiscoveryChainRequest(datacenter="dc1", name=name, options=options))
            for name in ("db", "api")
        )
        request = AssignServiceManualVIPsRequest(datacenter="dc1", service="db", manual_vips=("10.96.0.7",))
        cluster.call("Internal.AssignManualServiceVIPs", request)
        self.assertEqual(self.successResultOf(waiting).value[0].manual_virtual_ips, ("10.96.0.7",))
        self.assertNoResult(other)
