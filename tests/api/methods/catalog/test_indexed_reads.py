"""Reads that take their rows from an index return the same as a scan, and their work does not grow with the catalog."""

from itertools import product
from types import GeneratorType

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.counting import LineCounter
from tests.state.driving import Driven
from txconsul.acl.authorizer import PolicyAuthorizer
from txconsul.acl.rules import read_rules
from txconsul.api.methods.all_methods import METHODS
from txconsul.basics.steps import finish
from txconsul.door.authorizer import ALLOW_ALL, TokenAuthorizer
from txconsul.records.catalog.requests import DCSpecificRequest, ServiceSpecificRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.config_entry.ingress_gateway import IngressGatewayConfigEntry, IngressListener, IngressService
from txconsul.records.consul_rpc_bodies import ServiceDumpBody
from txconsul.records.query import QueryOptions

_ALL = 'node_prefix "" { policy = "read" } service_prefix "" { policy = "read" } '
#: Rules that hide nothing, a name that does not exist, a node, and a service.
RULES = [
    _ALL,
    _ALL + 'node "none" { policy = "deny" }',
    _ALL + 'node "N0" { policy = "deny" }',
    _ALL + 'service "s0" { policy = "deny" }',
]
LIST = "Catalog.ListServices"
FILTERS = {
    "Catalog.ListNodes": ["Node == N1", "Node == n1", "Node == N0", "Meta.rack == r1 and Meta.side == odd"],
    "Catalog.ListServices": ["Node == N1", "NodeMeta.rack == r1", "ServiceName == s1", "ServiceName == S1"],
    "Internal.ServiceDump": ["Service.Service == s1", "Service.Service == s0", "Service.Service == S1"],
    "UI.Services": ["Service.Service == s1 and Node.Node != N2"],
    "UI.Nodes": ["Node == N1", "Node == n1", "Node == N0"],
}


def catalog(nodes):
    """A store with two nodes in each rack, and two instances of each service."""
    it = Driven()
    for number in range(nodes):
        meta = {"rack": f"r{number // 2}", "side": "odd" if number % 2 else "even"}
        service = NodeService(id="s", service=f"s{number // 2}", tags=(f"t{nodes - number}",))
        it.register(f"N{number}", node_meta=meta, service=service)
        it.check(f"N{number}", "up", service_id="s")
    return it.store


def token(rules):
    return TokenAuthorizer("accessor", PolicyAuthorizer((read_rules(rules),), default=False), secret="secret")


def with_filter(method, expression):
    record = ServiceDumpBody if method == "Internal.ServiceDump" else DCSpecificRequest
    return record(options=QueryOptions(filter=expression))


def read(store, method, request, authorizer):
    """The index, the value, and whether ACLs hide rows."""
    authorizer = authorizer.for_response()
    result = METHODS[method].function(store, request, authorizer)
    index, value = finish(result) if type(result) is GeneratorType else result
    return index, [row.record for row in value] if method.startswith("UI.") else value, authorizer.hidden


class IndexedReadTests(SynchronousTestCase):
    """Reads with C{?filter} or C{?node-meta}."""

    def test_filters_as_scan(self):
        """
        A filter that can use an index gives the same response as its form C{(x) or (x)}, which needs a scan, including
        whether ACLs have hidden rows.
        """
        store = catalog(6)
        for authorizer in (ALLOW_ALL, *map(token, RULES)):
            for method, expressions in FILTERS.items():
                for text in expressions:
                    self.assertEqual(
                        read(store, method, with_filter(method, text), authorizer),
                        read(store, method, with_filter(method, f"({text}) or ({text})"), authorizer),
                        (method, text),
                    )

    def test_changed_metadata(self):
        """A node is found by its present metadata only, and must have all that is required."""
        it = Driven()
        for name, rack in (("b", "one"), ("a", "one"), ("c", "one"), ("c", "two")):
            it.register(name, node_meta={"rack": rack, "name": name})
        for meta, names in (({"rack": "one"}, "ab"), ({"rack": "two"}, "c"), ({"rack": "one", "name": "c"}, "")):
            self.assertEqual([node.node for node in it.store.catalog.nodes_with_meta(meta)], [*names])

    @slow
    def test_work(self):
        """
        A read with a filter or with node metadata runs less than 10 % more lines of code when the catalog is three
        times as large.
        """
        meta = {"side": "odd", "rack": "r1"}
        requests = [
            ("Catalog.ListNodes", DCSpecificRequest(node_meta_filters=meta)),
            ("Catalog.ListServices", DCSpecificRequest(node_meta_filters=meta)),
            ("Health.ServiceChecks", ServiceSpecificRequest(service_name="s1", node_meta_filters=meta)),
            *[(method, with_filter(method, texts[0])) for method, texts in FILTERS.items() if method != "UI.Nodes"],
        ]
        stores = catalog(510), catalog(1530)
        for authorizer in (ALLOW_ALL, token(RULES[2])):
            for method, request in requests:
                small, large = LineCounter(), LineCounter()
                for store, counter in zip(stores, (small, large), strict=True):
                    read(store, method, request, authorizer)
                    with counter.counting():
                        read(store, method, request, authorizer)
                self.assertLess(large.lines, small.lines * 1.1, method)

    def test_services_of_gateway(self):
        """The work for each service of a gateway does not grow with their number."""
        lines = []
        for count in (20, 200):
            it, counter = Driven(), LineCounter()
            services = tuple([IngressService(name=f"s{number}") for number in range(count)])
            entry = IngressGatewayConfigEntry(name="edge", listeners=(IngressListener(port=80, services=services),))
            it.store.tables.config_entries.put((entry.KIND, "edge"), entry)
            for service in services:
                it.register("n", service=NodeService(id=service.name, service=service.name))
            with counter.counting():
                _, rows = it.store.catalog.gateway_services("edge")
            self.assertEqual([row.service_kind for row in rows], ["service"] * count)
            lines.append(counter.lines / count)
        self.assertLessEqual(lines[1], lines[0])

    def test_unknown_peers(self):
        """Reads for different unknown peers get the same store, and create no tables for those peers."""
        store = catalog(0)
        self.assertIs(store.of_peer_for_reading("east"), store.of_peer_for_reading("west"))
        self.assertEqual(store.tables.imported, {})


class HiddenNodeTests(SynchronousTestCase):
    """The list of services for a token that may not read every node."""

    def test_as_scan(self):
        """
        Whichever nodes a token may not read, its list of services equals, in order, the list for a filter that matches
        every instance.
        """
        it = Driven()
        nodes = {"A": ("web", "db"), "b": ("web", "Web"), "C": ("web", "mail"), "empty": ()}
        for node, names in nodes.items():
            it.register(node)
            for at, name in enumerate(names):
                it.register(node, service=NodeService(id=f"s{at}", service=name, tags=None if at else (node, "all")))
        denials = [*[f'node "{node}" {{ policy = "deny" }}' for node in (*nodes, "a")], 'service "db" {policy="deny"}']
        for chosen in product(*[("", denial) for denial in denials]):
            authorizer, results = token(_ALL + " ".join(chosen)), []
            for request in (DCSpecificRequest(), with_filter(LIST, "ServicePort == 0")):
                _, rows, is_filtered = read(it.store, LIST, request, authorizer)
                results.append(([*rows.items()], is_filtered))
            self.assertEqual(*results, chosen)

    def test_with_metadata(self):
        """A list of services by node metadata leaves out the tags of an instance whose node the token may not read."""
        request = DCSpecificRequest(node_meta_filters={"rack": "r0"})
        self.assertEqual(read(catalog(4), LIST, request, token(RULES[2]))[1], {"s0": ["t3"]})

    def test_registration_between_steps(self):
        """The service of a hidden node is not shown, after whichever step of the read it is registered."""
        for steps in range(10):
            it = Driven()
            for node in ("seen", "hidden1"):
                it.register(node, service=NodeService(id="web", service="web"))
            authorizer = token(_ALL + 'node_prefix "hidden" { policy = "deny" }')
            reading = METHODS[LIST].function(it.store, DCSpecificRequest(), authorizer)
            with self.assertRaises(StopIteration) as ended:
                for step in range(100):
                    if step == steps:
                        it.register("hidden2", service=NodeService(id="secret", service="secret"))
                    next(reading)
            self.assertEqual(ended.exception.value[1], {"web": []}, steps)


class MeshGatewayTests(SynchronousTestCase):
    """The dump of mesh gateways that proxies read."""

    def test_index(self):
        """
        The dump of mesh gateways that proxies request keeps its index when an ordinary service is registered. A dump
        with other options gets a new index.
        """
        of_proxies = {"use_service_kind": True, "service_kind": "mesh-gateway", "nodes_only": True}
        for other in ({}, {"use_service_kind": False}, {"service_kind": "ingress-gateway"}, {"nodes_only": False}):
            it, request, indexes = Driven(), ServiceDumpBody(**of_proxies | other), set()
            for name, kind in (("gateway", "mesh-gateway"), ("web", "")):
                it.register(name, service=NodeService(id=name, service=name, kind=kind))
                indexes.add(read(it.store, "Internal.ServiceDump", request, ALLOW_ALL)[0])
            self.assertEqual(len(indexes), 2 if other else 1, other)
