"""What a peer learns of an exported discovery chain, and what proxies here learn of the peers that can reach them."""

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.state.driving import Driven
from txconsul.leader.peering.exports import keys, present_state, resources_of, resources_of_all
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.catalog.services import ConnectProxyConfig, NodeService, PeeringServiceMeta
from txconsul.records.codec.json import from_json
from txconsul.records.command import Command
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.exported_services import ExportedServicesConfigEntry
from txconsul.records.config_entry.proxy_defaults import ProxyConfigEntry
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.config_entry.resolver import ServiceResolverConfigEntry as Resolver
from txconsul.records.config_entry.router import ServiceRouterConfigEntry
from txconsul.records.mesh.ca import CAConfiguration, CARequest
from txconsul.records.operator.autopilot import SystemMetadataEntry, SystemMetadataRequest
from txconsul.records.peer_stream import ExportedInstances
from txconsul.state.mesh.exported_chains import exported_to, peers_reaching

CLUSTER = "11111111-2222-3333-4444-555555555555"
TRUST = f"{CLUSTER}.consul"
WAY = resources_of("web")[1]


class ExportedChainTests(SynchronousTestCase):
    """A cluster with a mesh gateway."""

    def setUp(self) -> None:
        self.here = Driven()
        self.here.apply(Command.CONNECT_CA, CARequest(op="set-config", config=CAConfiguration(cluster_id=CLUSTER)))
        gateway = NodeService(id="m", service="mesh", kind="mesh-gateway", port=8443, address="10.0.0.9")
        self.here.register("n1", service=gateway)

    def entry(self, kind: type[ConfigEntry], **fields: Any) -> None:
        entry = from_json(kind, {"Kind": kind.KIND, **fields}).normalize()
        self.here.apply(Command.CONFIG_ENTRY, ConfigEntryRequest(op="upsert", entry=entry))
        self.assertIsNotNone(self.here.store.config_entries.get(kind.KIND, entry.entry_name))

    def export(self, **services_by_peer: str) -> None:
        services = [{"Name": name, "Consumers": [{"Peer": peer}]} for peer, name in services_by_peer.items()]
        self.entry(ExportedServicesConfigEntry, Name="default", Services=services)

    def sidecar(self, name: str, status: str = "passing", version: str = "") -> None:
        id, proxy = f"{name}{version}-proxy", ConnectProxyConfig(destination_service_name=name)
        service = NodeService(id=id, service=f"{name}-proxy", kind="connect-proxy", proxy=proxy, meta={"v": version})
        self.here.register("n1", service=service)
        self.here.check("n1", id, status, service_id=id)

    def sent(self) -> tuple[CheckServiceNode, ...]:
        state = present_state(self.here.store, "east", WAY, "dc1")
        assert isinstance(state, ExportedInstances)
        return state.nodes

    def meta(self) -> PeeringServiceMeta:
        (gateway,) = self.sent()
        assert gateway.service is not None
        assert gateway.service.connect.peer_meta is not None
        return gateway.service.connect.peer_meta

    def identities(self) -> list[str]:
        return [id.removeprefix(f"spiffe://{TRUST}/") for id in self.meta().spiffe_id or ()]

    def statuses(self) -> list[str]:
        return [check.status for gateway in self.sent() for check in gateway.checks or ()]

    def test_gateways(self) -> None:
        """The gateways are exported as the proxies of a service, once that is in the mesh."""
        self.assertEqual(self.sent(), ())
        self.sidecar("web")
        self.here.check("n1", "mesh", "warning", service_id="m")
        service = self.sent()[0].service
        assert service is not None
        self.assertEqual((service.service, service.kind), ("web-sidecar-proxy", "connect-proxy"))
        self.assertEqual((service.address, service.port, self.statuses()), ("10.0.0.9", 8443, ["warning"]))
        self.assertEqual(self.meta().sni, (f"web.default.default.east.external.{TRUST}",))
        self.assertEqual(self.identities(), ["ns/default/dc/dc1/svc/web", "gateway/mesh/dc/dc1"])

    def test_identities(self) -> None:
        """With TCP the peer sees the certificates of the targets, with HTTP only that of the gateway."""
        self.entry(Resolver, Name="web", Redirect={"Service": "shop"})
        self.assertEqual((self.meta().protocol, self.identities()[2:]), ("tcp", ["ns/default/dc/dc1/svc/shop"]))
        self.entry(ProxyConfigEntry, Name="global", Config={"protocol": "http"})
        self.assertEqual((self.meta().protocol, self.identities()[2:]), ("http", []))

    def test_servers(self) -> None:
        """Nothing is exported for a service whose resolver redirects to the service "consul", which is the servers."""
        self.entry(Resolver, Name="web", Redirect={"Service": "consul"})
        self.assertEqual(self.sent(), ())

    def test_health(self) -> None:
        """The gateways are critical while no target has a healthy instance. Each change of that wakes the stream."""
        subsets = {"live": {"Filter": "Service.Meta.v == 1", "OnlyPassing": True}}
        failover = {"*": {"Targets": [{"Service": "spare"}, {"Peer": "west"}]}}
        self.entry(Resolver, Name="web", DefaultSubset="live", Subsets=subsets, Failover=failover)
        self.sidecar("web", version="2")
        self.assertEqual(self.statuses(), ["critical"])
        woken: list[None] = []
        for name, status, expected in (
            ("web", "passing", []),
            ("web", "warning", ["critical"]),
            ("spare", "warning", []),
        ):
            self.here.store.watches.wait(keys(self.here.store, WAY, "dc1"), lambda: woken.append(None))
            self.sidecar(name, status, version="1")
            self.assertEqual(self.statuses(), expected)
        self.assertEqual(len(woken), 3)

    def test_all(self) -> None:
        """C{*} also exports names that have only a resolver."""
        self.here.register("n1", service=NodeService(id="shop", service="shop"))
        self.entry(Resolver, Name="web", Redirect={"Service": "shop"})
        self.export(east="*", west="shop")
        self.assertEqual(exported_to(self.here.store, "east"), ["shop", "web"])
        self.assertEqual(exported_to(self.here.store, "west"), ["shop"])

    def test_spellings(self) -> None:
        """The spelling that owns the virtual address replaces another only if it is exported and has an instance."""
        switch = SystemMetadataEntry(key="virtual-ips", value="true")
        self.here.apply(Command.SYSTEM_METADATA, SystemMetadataRequest(op="upsert", entry=switch))
        self.sidecar("db")
        self.here.register("n1", service=NodeService(id="DB", service="DB"))
        self.export(east="*", west="DB")
        self.assertEqual(exported_to(self.here.store, "east"), ["DB"])
        self.here.register("n2", service=NodeService(id="db", service="db"))
        self.assertEqual([exported_to(self.here.store, peer) for peer in ("east", "west")], [["db"], ["DB"]])

    def test_renamed(self) -> None:
        """After a rename, a peer gets the spelling that transparent proxies use."""
        switch = SystemMetadataEntry(key="virtual-ips", value="true")
        self.here.apply(Command.SYSTEM_METADATA, SystemMetadataRequest(op="upsert", entry=switch))
        self.sidecar("db")
        self.here.register("n1", service=NodeService(id="DB", service="DB"))
        self.sidecar("DB")
        self.here.register("n2", service=NodeService(id="Db", service="Db"))
        self.export(east="*")
        self.assertEqual(exported_to(self.here.store, "east"), ["DB"])

    def test_peersReaching(self) -> None:
        """A peer reaches the targets of what is exported to it, but not the services on the way, or behind them."""
        self.entry(ProxyConfigEntry, Name="global", Config={"protocol": "http"})
        self.entry(Resolver, Name="alias", Redirect={"Service": "shop"})
        for name, to in (("web", "alias"), ("shop", "admin")):
            route = {"Match": {"HTTP": {"PathPrefix": "/x"}}, "Destination": {"Service": to}}
            self.entry(ServiceRouterConfigEntry, Name=name, Routes=[route])
        self.export(east="web", west="shop")
        peers = {name: sorted(peers_reaching(self.here.store, name)) for name in ("web", "alias", "shop", "admin")}
        self.assertEqual(peers, {"web": ["east"], "alias": [], "shop": ["east", "west"], "admin": ["west"]})

    def test_nameOfGateways(self) -> None:
        """
        A service named like another's sidecar proxy, ignoring case, is exported without its instances, which would
        collide at the peer with that service's gateways.
        """
        odd = "WEB-sidecar-proxy"
        self.assertEqual(resources_of_all(("Web", odd)), [*resources_of("Web"), resources_of(odd)[1]])
