"""Lists of services and nodes, which are updated row by row."""

from typing import Any

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests import tries
from tests.state.driving import Driven
from txconsul.basics.steps import finish
from txconsul.records.catalog.nodes import CheckServiceNode, Node
from txconsul.records.catalog.services import ConnectProxyConfig, NodeService, ServiceConnect, Upstream
from txconsul.records.codec import json
from txconsul.records.command import Command
from txconsul.records.config_entry.intentions import ServiceIntentionsConfigEntry, SourceIntention
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.health import HealthCheck
from txconsul.records.mesh.intentions import IntentionMutation, IntentionRequest
from txconsul.records.mesh.virtual_ip import ServiceName
from txconsul.records.ui import CatalogSummary, HealthSummary, IntentionDecision, ServiceListing, ServiceTopology
from txconsul.state.catalog import list_cache as catalog_list_cache
from txconsul.state.catalog.list_cache import Listings
from txconsul.state.catalog.overview import overview
from txconsul.state.catalog.service_summaries import STEP_CHECKS, Summaries
from txconsul.state.mesh import intentions
from txconsul.state.mesh.topology import service_neighbours, service_topology
from txconsul.state.store import Store


def proxy(id: str, destination: str, *upstreams: str, mode: str = "") -> NodeService:
    """Return a sidecar proxy."""
    reached = tuple([Upstream(destination_name=name, local_bind_port=1) for name in upstreams]) or None
    config = ConnectProxyConfig(destination_service_name=destination, mode=mode, upstreams=reached)
    return NodeService(id=id, service=f"{destination}-proxy", kind="connect-proxy", port=1, proxy=config)


class ListingsTests(SynchronousTestCase):
    """The lists of all services and all nodes."""

    def setUp(self) -> None:
        self.it = Driven()

    def services(self) -> dict[str, ServiceListing]:
        """Return the services by name."""
        rows = self.it.store.listings.services.rows()
        self.assertEqual([row.record.name for row in rows], sorted(row.record.name for row in rows))
        return {row.record.name: row.record for row in rows}

    def test_summary(self) -> None:
        """A service has the combined tags and nodes of its instances, without duplicates, and all their checks."""
        for node, tag, status in (("n2", "b", "critical"), ("n1", "a", "passing")):
            service = NodeService(id="w", service="web", tags=(tag, "x"), meta={"external-source": "nomad"})
            self.it.register(node, service=service, datacenter="dc1")
            self.it.check(node, "w", status, service_id="w")
        self.it.check("n1", "disk", "warning")
        found = self.services()["web"]
        self.assertEqual(
            (found.instance_count, found.nodes, found.tags, found.external_sources, found.datacenter),
            (2, ("n1", "n2"), ("a", "b", "x"), ("nomad",), "dc1"),
        )
        self.assertEqual((found.checks_passing, found.checks_warning, found.checks_critical), (1, 1, 1))
        self.assertFalse(found.connected_with_proxy)

    def test_proxies(self) -> None:
        """
        In the list of services, a service includes the checks of its proxies, and is transparent only if all of them
        are. After its last instance is removed, it is still listed as having a proxy.
        """
        self.it.register("n1", service=NodeService(id="w", service="web"))
        self.it.register("n1", service=proxy("p", "web", mode="transparent"))
        self.it.check("n1", "p", "critical", service_id="p")
        found = self.services()
        self.assertEqual((found["web"].checks_critical, found["web-proxy"].checks_critical), (1, 1))
        self.assertTrue(found["web"].connected_with_proxy and found["web"].transparent_proxy)
        self.it.register("n2", service=proxy("q", "web"))
        self.assertFalse(self.services()["web"].transparent_proxy)
        self.it.deregister("n1", service_id="w")
        alone = self.services()["web"]
        self.assertEqual((alone.instance_count, alone.nodes, alone.kind), (0, None, ""))
        self.assertTrue(alone.connected_with_proxy)

    def test_versionFromTheServersService(self) -> None:
        """
        If a server's node has no version in its metadata, the list of nodes shows the version of its C{consul} service.
        The node in the catalog does not change.
        """
        self.it.register("s1", service=NodeService(id="consul", service="consul", meta={"version": "1.2"}))
        node = finish(self.it.store.listings.node("S1"))
        assert node is not None
        self.assertEqual(node.meta, {"consul-version": "1.2"})
        self.assertIsNone(self.it.store.catalog.node("s1")[1].meta)

    def test_onlyTheTouchedIsMadeAnew(self) -> None:
        """
        A change of one service replaces only its row in the list. Without a change, reading the list or a row's JSON
        again returns the identical object.
        """
        for name in ("a", "b", "c"):
            self.it.register("n-" + name, service=NodeService(id=name, service=name))
        before = self.it.store.listings.services.rows()
        self.it.check("n-b", "b", "critical", service_id="b")
        after = self.it.store.listings.services.rows()
        self.assertEqual([one is other for one, other in zip(before, after, strict=True)], [True, False, True])
        self.assertIs(after, self.it.store.listings.services.rows())
        self.assertIs(after[0].json_value(), after[0].json_value())

    def test_goneBeforeItIsLookedAt(self) -> None:
        """A row is computed when it is read; if its service was removed by then, it is empty."""
        for name in ("a", "b"):
            self.it.register("n1", service=NodeService(id=name, service=name))
        first, second = self.it.store.listings.services.rows()
        node = self.it.store.listings.nodes.rows()[0]
        self.it.deregister("n1", service_id="a")
        self.it.check("n1", "b", "critical", service_id="b")
        self.assertEqual((first.record, first.json_value()), (None, None))
        self.assertEqual(second.record.checks_critical, 1)
        self.it.deregister("n1")
        self.assertIsNone(node.record)
        self.assertEqual(self.it.store.listings.services.rows(), [])

    def test_madeInSteps(self) -> None:
        """The first list is computed in steps, shared by all callers, and includes all changes in the meantime."""
        for number in range(300):
            self.it.register(f"n{number % 9}", service=NodeService(id=f"s{number}", service=f"s{number}"))
            self.it.register(f"n{number % 9}", service=NodeService(id=f"b{number}", service="big"))
        listing = self.it.store.listings.services
        first, second = listing.build_in_steps(), listing.build_in_steps()
        next(first), next(second)
        self.it.deregister("n0", service_id="s0")
        self.it.register("n0", service=NodeService(id="new", service="big"))
        steps = 2 + len([*second]) + len([*first])
        self.assertGreater(steps, 300)
        rows = {row.name: row for row in listing.rows()}
        self.assertEqual((len(rows), rows["big"].record.instance_count, "s0" in rows), (300, 301, False))
        self.assertTrue(all(row.is_built for row in rows.values()))
        self.assertEqual(len([*listing.build_in_steps()]), 0)

    def test_manyChecksInSteps(self) -> None:
        """Each instance on a node with many checks is a step of its own."""
        checks = tuple([HealthCheck(check_id=f"c{number}") for number in range(STEP_CHECKS)])
        instance = CheckServiceNode(node=Node(node="n"), service=NodeService(service="web"), checks=checks)
        summaries = Summaries()
        self.assertEqual([summaries.by_name["web"].count for _ in summaries.add_in_steps([instance] * 3)], [1, 2, 3])

    def test_nothingIsKeptUnasked(self) -> None:
        """
        No list is cached before the first read. The cache is dropped after more than C{STALE_MAX} services have changed
        without a read, and the next read still returns all services.
        """
        self.assertFalse(self.it.store.listings)
        self.it.register("n1", service=NodeService(id="web", service="web"))
        self.services()
        self.assertTrue(self.it.store.listings)
        self.patch(catalog_list_cache, "STALE_MAX", 3)
        for number in range(5):
            self.it.register("n1", service=NodeService(id=f"s{number}", service=f"s{number}"))
        self.assertFalse(self.it.store.listings)
        self.assertEqual(len(self.services()), 6)

    @given(st.data())
    @settings(max_examples=tries(6))
    def test_asMadeAnew(self, data: Any) -> None:
        """After random changes of the catalog, the cached lists of services and nodes equal newly computed ones."""
        it = Driven()
        nodes, names = st.sampled_from(("n1", "N2")), st.sampled_from(("web", "Web", "db"))
        for number in range(data.draw(st.integers(0, 12))):
            what = data.draw(st.sampled_from(("service", "proxy", "native", "check", "go", "node", "look")))
            node, name, id = data.draw(nodes), data.draw(names), data.draw(st.sampled_from("ab"))
            if what == "check":
                if node.lower() in it.store.tables.nodes.rows:
                    owner = id if (node.lower(), id) in it.store.tables.services.rows else ""
                    it.check(node, "c" + owner, ("passing", "warning", "critical")[number % 3], service_id=owner)
            elif what == "go":
                it.deregister(node, service_id=id)
            elif what == "node":
                it.deregister(node)
            elif what != "look":
                native = NodeService(id=id, service=name, connect=ServiceConnect(native=True))
                made = {"service": NodeService(id=id, service=name), "proxy": proxy(id, name), "native": native}
                it.register(node, service=made[what])
            if what == "look" or number % 3 == 0:
                self.check(it)
        self.check(it)

    def check(self, it: Driven) -> None:
        """Compare the stored lists with new ones."""
        kept, new = it.store.listings, Listings(it.store.tables, it.store.catalog)
        for one, other in ((kept.services, new.services), (kept.nodes, new.nodes)):
            self.assertEqual([row.record for row in one.rows()], [row.record for row in other.rows()])
            self.assertEqual(
                [json.encode(row.json_value()) for row in one.rows()], [json.encode(row.record) for row in other.rows()]
            )


class OverviewTests(SynchronousTestCase):
    """The numbers of the overview."""

    def test_empty(self) -> None:
        """An empty state has only zeros."""
        self.assertEqual(overview(Driven().store.tables), CatalogSummary())

    def test_worstCounts(self) -> None:
        """A node or an instance has the status of its worst check; the node's checks do not count for its instances."""
        it = Driven()
        it.register("n1", service=NodeService(id="w", service="web"))
        it.register("n2", service=NodeService(id="w", service="web"))
        for node, check, status, service in (
            ("n1", "a", "warning", "w"),
            ("n1", "b", "critical", "w"),
            ("n1", "disk", "warning", ""),
            ("n2", "a", "passing", "w"),
        ):
            it.check(node, check, status, service_id=service)
        self.assertEqual(
            overview(it.store.tables),
            CatalogSummary(
                nodes=(HealthSummary(total=2, passing=1, warning=1),),
                services=(HealthSummary(name="web", total=2, passing=1, critical=1),),
                checks=(
                    HealthSummary(name="a", total=2, passing=1, warning=1),
                    HealthSummary(name="b", total=1, critical=1),
                    HealthSummary(name="disk", total=1, warning=1),
                ),
            ),
        )


def topology_of(store: Store, name: str, kind: str, default: bool) -> ServiceTopology:
    """The summary of a service's neighbours."""
    return finish(service_topology(finish(service_neighbours(store, name, kind, default))))


class TopologyTests(SynchronousTestCase):
    """The topology of services."""

    def setUp(self) -> None:
        self.it = Driven()
        for name in ("web", "db", "other", "consul"):
            self.it.register("n1", service=NodeService(id=name, service=name))

    def neighbours(self, name: str, kind: str = "", default: bool = True) -> tuple[dict[str, str], dict[str, str]]:
        """Return upstreams and downstreams with their source."""
        store = self.it.store
        found = topology_of(store, name, kind, default)
        return {one.name: one.source for one in found.upstreams}, {one.name: one.source for one in found.downstreams}

    def test_registered(self) -> None:
        """
        If a proxy of C{web} has the upstream C{db}, the topology shows C{db} as an upstream of C{web}, and C{web} as a
        downstream of C{db}. An upstream that is a prepared query is left out. Once the proxy is removed, C{web} has no
        upstream.
        """
        query = Upstream(destination_name="other", destination_type="prepared_query", local_bind_port=2)
        service = proxy("p", "Web", "DB")
        config = service.proxy
        upstreams = (*(config.upstreams or ()), query)
        config = ConnectProxyConfig(destination_service_name="Web", upstreams=upstreams)
        self.it.register("n1", service=NodeService(id="p", service="p", kind="connect-proxy", port=1, proxy=config))
        self.assertEqual(self.neighbours("web"), ({"db": "proxy-registration"}, {}))
        self.assertEqual(self.neighbours("DB"), ({}, {"web": "proxy-registration", "Web": "proxy-registration"}))
        self.it.deregister("n1", service_id="p")
        self.assertEqual(self.neighbours("web"), ({}, {}))

    def test_oneOfTwoProxiesGoes(self) -> None:
        """A service stays an upstream while any proxy has it."""
        self.it.register("n1", service=proxy("p", "web", "db"))
        self.it.register("n2", service=proxy("p", "web", "db"))
        self.it.deregister("n2")
        self.assertEqual(self.neighbours("web")[0], {"db": "proxy-registration"})

    def test_openEnded(self) -> None:
        """
        A service with a transparent proxy, or with native mesh support, has as upstreams the services that the default
        policy allows, except the servers' own service C{consul}.
        """
        self.it.register("n1", service=proxy("p", "web", "db", mode="transparent"))
        self.assertEqual(self.neighbours("web")[0], {"db": "proxy-registration", "other": "default-allow"})
        self.assertEqual(self.neighbours("other")[1], {"web": "default-allow"})
        self.assertEqual(self.neighbours("web", default=False)[0], {"db": "proxy-registration"})
        native = NodeService(id="other", service="other", port=1, connect=ServiceConnect(native=True))
        self.it.register("n1", service=native)
        self.assertEqual(self.neighbours("db")[1], {"web": "proxy-registration", "other": "default-allow"})

    def test_intentions(self) -> None:
        """
        The topology shows a service as an upstream if an intention allows it. A denied service is shown, as not
        allowed, if a proxy is registered with it as an upstream.
        """
        self.it.apply(Command.INTENTION, IntentionRequest(op="delete-all"))
        self.it.register("n1", service=proxy("p", "web", "db", mode="transparent"))
        for source, destination, action in (("web", "db", "deny"), ("*", "*", "deny"), ("web", "other", "allow")):
            change = IntentionMutation(
                destination=ServiceName(name=destination),
                source=ServiceName(name=source),
                value=SourceIntention(name=source, action=action),
            )
            self.it.apply(Command.INTENTION, IntentionRequest(op="upsert", mutation=change))
        self.assertEqual(self.neighbours("web")[0], {"db": "proxy-registration", "other": "specific-intention"})
        self.assertEqual(self.neighbours("db"), ({}, {"web": "proxy-registration"}))
        found = finish(service_neighbours(self.it.store, "web", "", True))
        assert found.upstream_decisions is not None
        self.assertEqual([one.allowed for one in found.upstream_decisions.values()], [False, True])

    def test_many(self) -> None:
        """Many neighbours are collected in steps, during changes, and their intentions are read only once."""
        self.it.apply(Command.INTENTION, IntentionRequest(op="delete-all"))
        names = [f"s{number}" for number in range(120)]
        for name in names:
            self.it.register("n1", service=proxy(f"p-{name}", name, "db"))
        sources = tuple(SourceIntention(name=name, action="allow") for name in names[1:])
        entry = ServiceIntentionsConfigEntry(name="db", sources=sources).normalize()
        self.it.apply(Command.CONFIG_ENTRY, ConfigEntryRequest(op="upsert", entry=entry))
        read: list[str] = []
        sources_of = intentions._sources
        self.patch(intentions, "_sources", lambda entry: read.append(entry.name) or sources_of(entry))
        steps = service_neighbours(self.it.store, "db", "", False)
        next(steps)
        self.it.register("n1", service=proxy("late", "late"))
        self.it.deregister("n1", service_id="p-s99")
        decisions = finish(steps).downstream_decisions or {}
        self.assertEqual([name for name in names if not decisions[name].allowed], ["s0"])
        self.assertEqual(read, ["db", "*"])

    def test_facts(self) -> None:
        """
        A service's topology has its protocol, whether all its proxies are transparent, and whether connections to an
        upstream are allowed. The topology of an ingress gateway has no protocol.
        """
        self.it.register("n1", service=proxy("p", "web", "db", mode="transparent"))
        store = self.it.store
        found = topology_of(store, "web", "", True)
        self.assertEqual((found.protocol, found.transparent_proxy), ("tcp", True))
        self.assertEqual(found.upstreams[0].intention, IntentionDecision(allowed=True, default_allow=True))
        self.it.register("n2", service=proxy("p", "web"))
        self.assertFalse(topology_of(store, "web", "", True).transparent_proxy)
        self.assertEqual(
            topology_of(store, "gw", "ingress-gateway", True).protocol,
            "",
        )
