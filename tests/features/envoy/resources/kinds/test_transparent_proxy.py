"""Envoy's configuration for a transparent proxy, and for destinations at a terminating gateway."""

from typing import Any
from weakref import WeakValueDictionary

from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests import slow, tries
from tests.connect.chains import compiled
from tests.features.envoy.resources.snapshots import (
    DB,
    LEAF,
    configuration,
    found,
    generated,
    instance,
    known,
    proxy_of,
    reach,
)
from txconsul.basics.steps import finish
from txconsul.connect.proxies.envoy_protobuf import CLUSTER, ENDPOINT, LISTENER, ROUTE
from txconsul.connect.proxies.proxy_config import upstream_settings
from txconsul.features.envoy.resources.builders.endpoints import Instances
from txconsul.features.envoy.resources.kinds import transparent_proxy
from txconsul.features.envoy.resources.kinds.destinations import ExternalDestination
from txconsul.features.envoy.resources.kinds.gateway_clusters import ServiceSubsets
from txconsul.features.envoy.resources.kinds.sidecar import Sidecar
from txconsul.features.envoy.resources.kinds.terminating_gateway import RepresentedService, TerminatingGateway
from txconsul.features.envoy.resources.kinds.transparent_proxy import Outbound
from txconsul.features.envoy.resources.kinds.upstream_addresses import ImplicitUpstream
from txconsul.features.envoy.resources.output import Output
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.catalog.services import ConnectProxyConfig, NodeService, ServiceAddress, TransparentProxyConfig
from txconsul.records.config_entry.mesh import MeshConfigEntry, TransparentProxyMeshConfig
from txconsul.records.config_entry.resolver import ServiceResolverConfigEntry
from txconsul.records.config_entry.service_defaults import DestinationConfig
from txconsul.records.mesh.gateway_service import GatewayService
from txconsul.records.mesh.virtual_ip import ServiceName

OUTBOUND, PUBLIC = "outbound_listener:127.0.0.1:15001", "public_listener:0.0.0.0:20000"
MESH_ONLY = MeshConfigEntry(transparent_proxy=TransparentProxyMeshConfig(mesh_destinations_only=True))
DIRECT = ConnectProxyConfig(transparent_proxy=TransparentProxyConfig(dialed_directly=True))
HERE = "default.dc1.internal.t.consul"


def upstream(
    name: str, *nodes: CheckServiceNode, assigned: tuple[str, ...] = (), entries: Any = ()
) -> ImplicitUpstream:
    """A service with these instances, and with addresses from the servers."""
    chain = replace(compiled(name, *entries), auto_virtual_ips=assigned[:1], manual_virtual_ips=assigned[1:])
    return ImplicitUpstream(resolved=reach(chain, *nodes, local_bind_port=0), instances=nodes)


def tagged(tags: dict[str, str], **more: Any) -> CheckServiceNode:
    """An instance with tagged addresses."""
    return instance("10.0.0.1", tagged_addresses={tag: ServiceAddress(address=ip) for tag, ip in tags.items()}, **more)


def destination(name: str, port: int, *addresses: str, protocol: str = "tcp", **config: Any) -> ExternalDestination:
    """A destination with one gateway."""
    return ExternalDestination(
        name=name,
        config=DestinationConfig(addresses=addresses, port=port),
        protocol=protocol,
        settings=upstream_settings(config),
        gateways=Instances(nodes=[instance("10.0.0.9")]),
    )


def transparent(
    *reached: ImplicitUpstream | ExternalDestination, mesh: MeshConfigEntry | None = None, port: int = 0
) -> Sidecar:
    """A transparent proxy."""
    upstreams = [one for one in reached if isinstance(one, ImplicitUpstream)]
    destinations = [one for one in reached if isinstance(one, ExternalDestination)]
    outbound = Outbound(port=port, upstreams=upstreams, destinations=destinations)
    return replace(known(mesh=mesh, mode="transparent"), outbound=outbound)


def matches(snapshot: Sidecar) -> dict[tuple[int, str], str]:
    """
    The cluster or routes for each port and address or server name; 0 and empty for any.

    @raise AssertionError: two filter chains have the same match, which Envoy rejects.
    """
    targets: dict[tuple[int, str], str] = {}
    for chain in generated(snapshot)[LISTENER][OUTBOUND].get("filter_chains", ()):
        match = chain["filter_chain_match"]
        [target] = found(chain["filters"], "cluster") + found(chain["filters"], "route_config_name")
        for host in found(match, "address_prefix") + match.get("server_names", []) or [""]:
            key = match.get("destination_port", 0), host
            assert key not in targets, key
            targets[key] = target.removesuffix(f".{HERE}")
    return targets


class UpstreamTests(SynchronousTestCase):
    """The addresses of services."""

    def test_virtual_addresses(self) -> None:
        """
        A transparent proxy matches the virtual addresses from the servers, Kubernetes and terminating gateways, but not
        the addresses of instances.
        """
        gateway = tagged(
            {"consul-virtual:old": "240.0.0.2", "consul-virtual:other": "240.0.0.3", "virtual": "10.96.0.9"},
            kind="terminating-gateway",
        )
        snapshot = transparent(
            upstream(
                "db",
                tagged({"virtual": "FD00::1", "lan": "10.0.0.1"}),
                tagged({"virtual": "None"}),
                assigned=("240.0.0.1", "10.96.0.1"),
            ),
            upstream("old", gateway),
            upstream("nowhere"),
        )
        self.assertEqual(
            matches(snapshot),
            {(0, "10.96.0.1"): "db", (0, "240.0.0.1"): "db", (0, "fd00::1"): "db", (0, "240.0.0.2"): "old"},
        )
        self.assertEqual(configuration(snapshot).problems, [])

    def test_passthrough(self) -> None:
        """Other connections go to their original address, unless the mesh entry forbids it."""
        db = upstream("db", assigned=("240.0.0.1",))
        there = generated(transparent(db, port=15002))
        listener = there[LISTENER]["outbound_listener:127.0.0.1:15002"]
        self.assertEqual(found(listener["listener_filters"], "name"), ["envoy.filters.listener.original_dst"])
        self.assertEqual(found(listener["default_filter_chain"], "cluster"), ["original-destination"])
        self.assertEqual(there[CLUSTER]["original-destination"]["type"], "ORIGINAL_DST")
        there = generated(transparent(db, mesh=MESH_ONLY))
        self.assertNotIn("default_filter_chain", there[LISTENER][OUTBOUND])
        self.assertNotIn("original-destination", there[CLUSTER])
        self.assertEqual([*generated(transparent(mesh=MESH_ONLY))[LISTENER]], [PUBLIC])

    def test_dialed_directly(self) -> None:
        """
        Connections to an instance's own address pass through with mesh TLS if the instance or its service's defaults
        set C{DialedDirectly}. The service's identity is verified, and terminating gateways are excluded.
        """
        defaults = {"Kind": "service-defaults", "Name": "queue", "TransparentProxy": {"DialedDirectly": True}}
        snapshot = transparent(
            upstream("db", instance("10.0.0.1", proxy=DIRECT), instance("10.0.0.2")),
            upstream(
                "queue", instance("10.0.0.3"), instance("10.0.0.4", kind="terminating-gateway"), entries=[defaults]
            ),
        )
        self.assertEqual(matches(snapshot), {(0, "10.0.0.1"): "passthrough~db", (0, "10.0.0.3"): "passthrough~queue"})
        cluster = generated(snapshot)[CLUSTER][f"passthrough~{DB}"]
        self.assertEqual((cluster["type"], found(cluster, "sni")), ("ORIGINAL_DST", [DB]))
        self.assertEqual(found(cluster, "exact"), ["spiffe://t.consul/ns/default/dc/dc1/svc/db"])

    def test_one_owner(self) -> None:
        """
        If several upstreams claim one address, an assignment by the servers wins over tagged addresses, and the older
        tagged address over a newer one and over an instance's own. Of two directly dialed instances, the one modified
        last wins.
        """
        snapshot = transparent(
            upstream("a", tagged({"consul-virtual": "240.0.0.1", "virtual": "10.96.0.1"}, create_index=9)),
            upstream("b", tagged({"virtual": "10.96.0.1"}, create_index=5), assigned=("240.0.0.1",)),
            upstream("c", instance("10.0.0.7", proxy=DIRECT, modify_index=5), instance("10.96.0.1", proxy=DIRECT)),
            upstream("d", instance("10.0.0.7", proxy=DIRECT, modify_index=9)),
        )
        self.assertEqual(
            matches(snapshot), {(0, "240.0.0.1"): "b", (0, "10.96.0.1"): "b", (0, "10.0.0.7"): "passthrough~d"}
        )
        self.assertIn("the address 240.0.0.1 of a is left out: it leads to b", configuration(snapshot).problems)

    def test_health_changes_no_listener(self) -> None:
        """The outbound listener is not built again when an instance's health changes."""
        shared: Any = WeakValueDictionary()
        outputs: list[Output] = []
        for status in "passing", "critical":
            snapshot = transparent(upstream("db", instance("10.0.0.1", status), assigned=("240.0.0.1",)))
            outputs.append(Output(snapshot.proxy.options, shared, outputs[-1] if outputs else None))
            finish(snapshot.configure(outputs[-1]))
        before, after = (out.finish().resources for out in outputs)
        self.assertIs(before[LISTENER][OUTBOUND], after[LISTENER][OUTBOUND])
        self.assertNotEqual(before[ENDPOINT][DB], after[ENDPOINT][DB])

    ADDRESSES = st.sampled_from(
        ["10.0.0.1", "::ffff:10.0.0.1", "fd00::1", "FD00:0::1", "a.b", "A.b.", "a-b", "a b", ""]
    )

    @slow
    @settings(max_examples=tries(50), deadline=None)
    @given(
        st.lists(st.tuples(ADDRESSES, ADDRESSES, ADDRESSES), max_size=3),
        st.lists(
            st.tuples(
                st.sampled_from([80, 443]),
                st.sampled_from(["tcp", "http", "grpc"]),
                st.lists(ADDRESSES, max_size=3, unique=True),
            ),
            max_size=3,
        ),
    )
    def test_never_rejected(
        self, services: list[tuple[str, str, str]], outside: list[tuple[int, str, list[str]]]
    ) -> None:
        """
        For any overlapping or invalid addresses of upstreams and destinations, no filter chain match and no route
        domain occurs twice.
        """
        snapshot = transparent(
            *[
                upstream(f"s{at}", tagged({"virtual": tag}), instance(own, proxy=DIRECT), assigned=(assigned,))
                for at, (assigned, tag, own) in enumerate(services)
            ],
            *[
                destination(f"d{at}", port, *hosts, protocol=protocol)
                for at, (port, protocol, hosts) in enumerate(outside)
            ],
        )
        self.assertLessEqual({host for _, host in matches(snapshot)}, {"10.0.0.1", "fd00::1", "a.b", "a-b", ""})
        for routes in generated(snapshot)[ROUTE].values():
            domains = [domain.lower() for some in found(routes, "domains") for domain in some]
            self.assertEqual(len(domains), len({*domains}))


class DestinationTests(SynchronousTestCase):
    """Hosts outside the mesh."""

    def test_tcp(self) -> None:
        """
        A transparent proxy matches a TCP destination by its port together with its IP address or TLS server name, and
        sends it to the gateway with mesh TLS. TLS is inspected only at a port that has a server name.
        """
        snapshot = transparent(
            destination("pay", 443, "192.0.2.7", "Pay.example", connect_timeout_ms=1000),
            destination("sql", 3306, "192.0.2.8"),
        )
        self.assertEqual(
            matches(snapshot),
            {
                (443, "192.0.2.7"): "destination.192-0-2-7.pay",
                (443, "pay.example"): "destination.Pay-example.pay",
                (3306, "192.0.2.8"): "destination.192-0-2-8.sql",
            },
        )
        there, name = generated(snapshot), f"destination.192-0-2-7.pay.{HERE}"
        self.assertEqual(
            found(there[LISTENER][OUTBOUND], "not_match"), [{"destination_port_range": {"start": 443, "end": 444}}]
        )
        self.assertEqual(found(there[CLUSTER][name], "sni"), [name])
        self.assertEqual(found(there[CLUSTER][name], "exact"), ["spiffe://t.consul/ns/default/dc/dc1/svc/pay"])
        self.assertEqual(there[CLUSTER][name]["connect_timeout"], "1s")
        self.assertEqual(found(there[ENDPOINT][name], "port_value"), [21000])

    def test_http(self) -> None:
        """
        HTTP destinations of one port share their routes. Other hosts pass through, unless the mesh entry forbids it.
        """
        both = destination("a", 80, "a.example", protocol="http"), destination("b", 80, "fd00::1", protocol="grpc")
        self.assertEqual(matches(transparent(*both)), {(80, ""): "destination.80.~http"})
        own = [["a.example", "a.example:80"], ["[fd00::1]", "[fd00::1]:80"]]
        self.assertEqual(found(generated(transparent(*both))[ROUTE], "domains"), [*own, ["*"]])
        self.assertEqual(found(generated(transparent(*both, mesh=MESH_ONLY))[ROUTE], "domains"), own)

    def test_upstreams_at_the_same_port(self) -> None:
        """Upstreams are repeated for the port of a destination, up to a limit, and keep their addresses."""
        self.patch(transparent_proxy, "REPEATED_ADDRESSES_MAX", 1)
        snapshot = transparent(
            upstream("db", assigned=("240.0.0.1",)),
            destination("a", 80, "240.0.0.1", "192.0.2.7"),
            destination("b", 81, "192.0.2.7"),
        )
        self.assertEqual(
            {key for key, name in matches(snapshot).items() if name == "db"}, {(0, "240.0.0.1"), (80, "240.0.0.1")}
        )
        taken, limit = configuration(snapshot).problems
        self.assertIn("240.0.0.1 of the destination a is left out: it leads to a service in the mesh", taken)
        self.assertIn("upstreams cannot be reached at the ports 81 of destinations", limit)

    def test_long_name(self) -> None:
        """A destination's address that is too long for a TLS server name is left out, and its other address stays."""
        snapshot = transparent(destination("a", 443, ".".join(["x" * 60] * 4), "a.example"))
        self.assertEqual([*matches(snapshot)], [(443, "a.example")])
        self.assertIn("too long for the server name of TLS", configuration(snapshot).problems[0])

    def test_gateway(self) -> None:
        """Each address has a filter chain with the intentions, and a cluster. The Host header stays."""
        linked = RepresentedService(
            link=GatewayService(service=ServiceName(name="pay"), ca_file="ca.pem", auto_host_rewrite=True),
            leaf=LEAF,
            intentions=(),
            protocol="http",
            service=ServiceSubsets(name="pay", resolver=ServiceResolverConfigEntry(), subsets=()),
            destination=DestinationConfig(addresses=("192.0.2.7", "pay.example"), port=443),
        )
        gateway = NodeService(kind="terminating-gateway", service="out", port=8443)
        there = generated(TerminatingGateway(proxy=proxy_of(gateway), linked={"pay": linked}))
        names = [f"destination.{host}.pay.{HERE}" for host in ("192-0-2-7", "pay-example")]
        self.assertEqual(found(there[LISTENER], "server_names"), [[name] for name in names])
        self.assertEqual(found(there[LISTENER], "name").count("envoy.filters.http.rbac"), 2)
        self.assertEqual([there[CLUSTER][name].get("type", "STATIC") for name in names], ["STATIC", "LOGICAL_DNS"])
        self.assertEqual(found(there[CLUSTER], "filename"), ["ca.pem"] * 2)
        self.assertEqual(([*there[ROUTE]], found(there[ROUTE], "auto_host_rewrite")), (names, []))


class PermissiveTests(SynchronousTestCase):
    """Connections without TLS."""

    def test_own_port(self) -> None:
        """
        With permissive mutual TLS, the public listener accepts connections without TLS only if they are addressed to
        the service's own port.
        """
        listener = generated(known(mode="transparent", mutual_tls_mode="permissive"))[LISTENER][PUBLIC]
        mutual, plain = listener["filter_chains"]
        self.assertEqual(("transport_socket" in mutual, "transport_socket" in plain), (True, False))
        self.assertEqual(plain["filter_chain_match"], {"destination_port": 8080})
        self.assertEqual(found(listener["listener_filters"], "name"), ["envoy.filters.listener.original_dst"])

    def test_without_effect(self) -> None:
        """
        Permissive mutual TLS has no effect, and is reported, if the proxy is not transparent, or if the service has no
        port or the proxy's own.
        """
        for fields in (
            {},
            {"mode": "transparent", "local_service_port": 0},
            {"mode": "transparent", "local_service_port": 20000},
        ):
            snapshot = known(mutual_tls_mode="permissive", **fields)
            self.assertEqual(len(generated(snapshot)[LISTENER][PUBLIC]["filter_chains"]), 1)
            self.assertIn("MutualTLSMode permissive", configuration(snapshot).missing[0])
