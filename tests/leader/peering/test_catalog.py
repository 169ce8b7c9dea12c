"""A cluster exports services to its peer, which gets exactly these services."""

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.state.driving import Driven
from txconsul.leader.peering.addresses import advertised_addresses
from txconsul.leader.peering.exports import ALL_SERVICES, present_state, resources_of
from txconsul.leader.peering.imports import of_list, of_service
from txconsul.records.catalog.nodes import CheckServiceNode, DeregisterRequest, Node
from txconsul.records.catalog.services import ConnectProxyConfig, NodeService, ServiceAddress, Weights
from txconsul.records.command import Command
from txconsul.records.config_entry.exported_services import (
    ExportedService,
    ExportedServicesConfigEntry,
    ServiceConsumer,
)
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.health import HealthCheck

NODES, NAMES = ("n1", "n2"), ("web", "db")
STATUSES = ("passing", "warning", "critical")


class Clusters:
    """A cluster with services, and its peer, which calls it C{far}."""

    def __init__(self) -> None:
        self.here, self.there = Driven(), Driven()
        for node in NODES:
            self.here.register(node, address=f"10.0.0.{node[1]}")

    def share(self, *names: str) -> None:
        """Export only these services."""
        services = tuple([ExportedService(name=name, consumers=(ServiceConsumer(peer_name="east"),)) for name in names])
        entry = ExportedServicesConfigEntry(name="default", services=services)
        op = "upsert" if names else "delete"
        self.here.apply(Command.CONFIG_ENTRY, ConfigEntryRequest(op=op, entry=entry))

    def send_updates(self) -> int:
        """Send all updates. @return: the number of commands."""
        shared = present_state(self.here.store, "east", ALL_SERVICES, "dc1").services  # type: ignore[attr-defined]
        changes = of_list(self.there.store, "far", shared)
        for command, record in changes:
            self.there.apply(command, record)
        count = len(changes)
        for name in shared:
            found = present_state(self.here.store, "east", resources_of(name)[0], "dc1")
            changes = of_service(self.there.store, "far", name, found.nodes)  # type: ignore[attr-defined]
            for command, record in changes:
                self.there.apply(command, record)
            count += len(changes)
        return count

    def seen(self) -> set[tuple[str, str, int, str]]:
        """Return nodes, ids, ports and health of the imported services."""
        catalog = self.there.store.of_peer("far").catalog
        found = [one for name in catalog.services()[1] for one in catalog.check_service_nodes(name)[1]]
        return {
            (one.node.node, one.service.id, one.service.port, "".join([check.status for check in one.checks or ()]))
            for one in found
            if one.node is not None and one.service is not None
        }


class CatalogTests(SynchronousTestCase):
    """The sent and the stored resources."""

    def test_shown(self) -> None:
        """
        An exported instance has a single check with its worst status, and no virtual address. A wildcard export lists
        the service but not its sidecar, and only for the peer that it names.
        """
        it = Clusters()
        it.share("web")
        addresses = {"lan": ServiceAddress(address="10.0.0.1"), "consul-virtual": ServiceAddress(address="240.0.0.1")}
        proxy = NodeService(
            id="p",
            service="web-sidecar-proxy",
            kind="connect-proxy",
            proxy=ConnectProxyConfig(destination_service_name="web"),
        )
        it.here.register("n1", service=NodeService(id="w", service="web", port=80, tagged_addresses=addresses))
        it.here.register("n1", service=proxy)
        it.here.check("n1", "node", "warning")
        it.here.check("n1", "web", "critical", service_id="w")
        (one,) = present_state(it.here.store, "east", resources_of("web")[0], "dc1").nodes  # type: ignore[attr-defined]
        self.assertEqual(one.service.tagged_addresses, {"lan": ServiceAddress(address="10.0.0.1")})
        self.assertEqual([(check.check_id, check.status) for check in one.checks], [("w:overall-check", "critical")])
        it.share("*")
        self.assertEqual(present_state(it.here.store, "east", ALL_SERVICES, "dc1").services, ("web",))  # type: ignore[attr-defined]
        self.assertEqual(present_state(it.here.store, "west", ALL_SERVICES, "dc1").services, ())  # type: ignore[attr-defined]

    def test_exportedMaintenance(self) -> None:
        """An instance is exported as critical while it or its node is in maintenance."""
        for check, service_id in (("_node_maintenance", ""), ("_service_maintenance:w", "w")):
            here = Clusters().here
            here.register("n1", service=NodeService(id="w", service="web"))
            here.check("n1", check, "critical", service_id=service_id)
            (one,) = present_state(here.store, "east", resources_of("web")[0], "dc1").nodes  # type: ignore[attr-defined]
            self.assertEqual(one.checks[0].status, "critical")

    def test_importedMaintenance(self) -> None:
        """Consul's status C{maintenance} is stored as critical, and only once."""
        it = Clusters()
        sent = CheckServiceNode(
            node=Node(node="n1", address="10.0.0.1"),
            service=NodeService(id="w", service="web", port=80, weights=Weights(passing=1, warning=1)),
            checks=(HealthCheck(node="n1", check_id="w:overall-check", service_id="w", status="maintenance"),),
        )
        for command, record in of_service(it.there.store, "far", "web", [sent]):
            it.there.apply(command, record)
        self.assertEqual(it.seen(), {("n1", "w", 80, "critical")})
        self.assertEqual(of_service(it.there.store, "far", "web", [sent]), [])

    def test_otherCase(self) -> None:
        """A node or instance that comes back with its name in another case is not removed as the former one."""
        it = Clusters()
        it.share("web")
        for number, (node, id) in enumerate((("n1", "web"), ("n1", "WEB"), ("N1", "WEB"))):
            it.here.register(node, address=f"10.0.1.{number}", service=NodeService(id=id, service="web", port=80))
            it.send_updates()
            self.assertEqual(it.seen(), {(node, id, 80, "")})

    def test_servers(self) -> None:
        """
        Peers receive each server's gRPC TLS port at its WAN address, or else at its LAN address. A server without that
        port is left out.
        """
        it = Driven()
        service = NodeService(id="consul", service="consul", port=8300, meta={"grpc_tls_port": "8503"})
        it.register("s1", address="10.0.0.1", service=service)
        it.register("s2", address="::1", tagged_addresses={"wan": "2001:db8::1"}, service=service)
        it.register("s3", service=NodeService(id="consul", service="consul", port=8300))
        self.assertEqual(advertised_addresses(it.store), ("10.0.0.1:8503", "[2001:db8::1]:8503"))

    @slow
    @given(
        st.lists(
            st.one_of(
                st.tuples(st.just("register"), st.sampled_from(NODES), st.sampled_from(NAMES), st.integers(1, 2)),
                st.tuples(st.just("deregister"), st.sampled_from(NODES), st.sampled_from(NAMES)),
                st.tuples(st.just("check"), st.sampled_from(NODES), st.sampled_from(NAMES), st.sampled_from(STATUSES)),
                st.tuples(st.just("share"), st.sets(st.sampled_from(NAMES))),
                st.tuples(st.just("send")),
            ),
            max_size=20,
        )
    )
    def test_same(self, steps: list[tuple[object, ...]]) -> None:
        """
        After random changes of services and exports, the peer has exactly the exported instances and their nodes, and a
        further round sends nothing.
        """
        it = Clusters()
        truth: dict[tuple[str, str], tuple[int, str]] = {}
        shared: set[str] = set()
        for what, *words in [*steps, ("send",)]:
            if what == "share":
                (shared,) = words  # type: ignore[assignment]
                it.share(*sorted(shared))
            elif what == "send":
                it.send_updates()
                wanted = {(node, name, *truth[node, name]) for node, name in truth if name in shared}
                self.assertEqual(it.seen(), wanted)
                self.assertEqual(it.send_updates(), 0)
                nodes = {node.node for node in it.there.store.of_peer("far").catalog.nodes()[1]}
                self.assertEqual(nodes, {node for node, *_ in wanted})
            else:
                self.change(it, truth, str(what), *words)

    def test_nothingSharedAnyMore(self) -> None:
        """A node is removed with its last service, also when several are removed together."""
        it = Clusters()
        for name in ("web", "db"):
            it.here.register("n1", service=NodeService(id=name, service=name, port=1))
        it.share("web", "db")
        it.send_updates()
        catalog = it.there.store.of_peer("far").catalog
        self.assertEqual([node.node for node in catalog.nodes()[1]], ["n1"])
        it.share()
        it.send_updates()
        self.assertEqual(catalog.nodes()[1], [])

    def change(self, it: Clusters, truth: dict[tuple[str, str], tuple[int, str]], what: str, *words: object) -> None:
        """Change the catalog."""
        node, name, *more = map(str, words)
        present = truth.get((node, name))
        if what == "register":
            it.here.register(
                node, address=f"10.0.0.{node[1]}", service=NodeService(id=name, service=name, port=int(more[0]))
            )
            truth[node, name] = (int(more[0]), present[1] if present else "")
        elif present is not None and what == "deregister":
            it.here.apply(Command.DEREGISTER, DeregisterRequest(node=node, service_id=name))
            del truth[node, name]
        elif present is not None:
            check = HealthCheck(node=node, check_id=f"c-{name}", name="c", status=more[0], service_id=name)
            it.here.register(node, address=f"10.0.0.{node[1]}", check=check)
            truth[node, name] = (present[0], more[0])
