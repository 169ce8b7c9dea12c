"""Envoy's configuration for gateways."""

from typing import Any

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests.connect.chains import HTTP, compiled
from tests.features.envoy.resources.snapshots import (
    DB,
    LEAF,
    TRUST,
    configuration,
    found,
    generated,
    instance,
    known,
    proxy_of,
    reach,
)
from txconsul.connect.proxies.envoy_protobuf import CLUSTER, ENDPOINT, LISTENER, ROUTE, SECRET
from txconsul.features.envoy.resources.builders.endpoints import Instances
from txconsul.features.envoy.resources.builders.inbound import trusted_peers
from txconsul.features.envoy.resources.builders.upstreams import single_target_chain
from txconsul.features.envoy.resources.kinds.gateway_clusters import ServiceSubsets
from txconsul.features.envoy.resources.kinds.ingress_gateway import IngressGateway, IngressPort
from txconsul.features.envoy.resources.kinds.mesh_gateway import MeshGateway
from txconsul.features.envoy.resources.kinds.terminating_gateway import RepresentedService, TerminatingGateway
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.catalog.services import (
    ConnectProxyConfig,
    NodeService,
    PeeringServiceMeta,
    ServiceAddress,
    ServiceConnect,
)
from txconsul.records.config_entry.balancing import HashPolicy, LoadBalancer
from txconsul.records.config_entry.headers import HTTPHeaderModifiers
from txconsul.records.config_entry.ingress_gateway import (
    IngressListener,
    IngressService,
)
from txconsul.records.config_entry.intentions import IntentionHTTPPermission, IntentionPermission
from txconsul.records.config_entry.resolver import ServiceResolverConfigEntry
from txconsul.records.mesh.certificate_requests import IssuedCert
from txconsul.records.mesh.discovery_chain import DiscoveryTarget
from txconsul.records.mesh.gateway_service import GatewayService
from txconsul.records.mesh.intentions import Intention
from txconsul.records.mesh.virtual_ip import ServiceName
from txconsul.records.peering import PeerTrust

EXT = "ext.default.dc1.internal.t.consul"


class IngressTests(SynchronousTestCase):
    """Ingress gateways."""

    def gateway(self, *ports: IngressPort) -> IngressGateway:
        """Return the data for a gateway."""
        service = NodeService(kind="ingress-gateway", service="in", address="10.0.0.9", port=8888)
        return IngressGateway(proxy=proxy_of(service), leaf=LEAF, ports=ports)

    def test_bytes(self) -> None:
        """
        An ingress gateway with one TCP service has exactly that service's cluster and one listener at the configured
        port.
        """
        reached = reach(compiled("db"), instance("10.0.0.1"), local_bind_address="10.0.0.9", local_bind_port=8081)
        listener = IngressListener(port=8081, protocol="tcp")
        there = generated(self.gateway(IngressPort(listener=listener, services=((IngressService(), reached),))))
        self.assertEqual(([*there[CLUSTER]], [*there[LISTENER]]), ([DB], ["db:10.0.0.9:8081"]))

    def test_limitsAtTwoPorts(self) -> None:
        """
        If a service has different limits at two ports of an ingress gateway, the log names the port whose limits do not
        apply. With equal limits, nothing is logged.
        """
        for first, expected in ((5, []), (4, ["service db at port 1 gets the limits"])):
            ports = [
                IngressPort(
                    listener=IngressListener(port=port, protocol="tcp"),
                    services=[(IngressService(name="db"), reach(compiled("db"), config={"limits": limits}))],
                )
                for port, limits in ((1, {"max_connections": first}), (2, {"max_connections": 5}))
            ]
            lines = configuration(self.gateway(*ports)).missing
            self.assertEqual([line.partition(" and the")[0] for line in lines], expected)

    def test_limitsAtFirstPort(self) -> None:
        """If only the first of a service's two ports has limits, the log says that the second gets them too."""
        ports = [
            IngressPort(
                listener=IngressListener(port=port, protocol="tcp"),
                services=[(IngressService(name="db"), reach(compiled("db"), config=config))],
            )
            for port, config in ((1, {"limits": {"max_connections": 5}}), (2, {}))
        ]
        (line,) = configuration(self.gateway(*ports)).missing
        self.assertIn("db at port 2 gets the limits and the passive health check of port 1,", line)

    def test_names(self) -> None:
        """Services with HTTP share a port: the host name selects one, with or without the port."""
        api, two = (reach(compiled(name, HTTP)) for name in ("api", "two"))
        headers = HTTPHeaderModifiers(set={"a": "b"})
        services = (
            (IngressService(name="api", hosts=("*",), request_headers=headers), api),
            (IngressService(name="two"), two),
        )
        listener = IngressListener(port=8082, protocol="http")
        there = generated(self.gateway(IngressPort(listener=listener, services=services)))
        self.assertEqual([*there[LISTENER]], ["http:10.0.0.9:8082"])
        first, second = there[ROUTE]["8082"]["virtual_hosts"]
        self.assertEqual((first["domains"], second["domains"]), (["*"], ["two.ingress.*", "two.ingress.*:8082"]))
        self.assertEqual(first["request_headers_to_add"][0]["header"], {"key": "a", "value": "b"})

    def test_sameNames(self) -> None:
        """
        If several services at an ingress port claim the same host name, in any case, only the first gets it. A service
        that is left without a name gets no virtual host.
        """
        api, two, three = (reach(compiled(name, HTTP)) for name in ("api", "two", "three"))
        services = (
            (IngressService(name="api", hosts=("A.example", "a.example", "a.example:8082", "two.ingress.*")), api),
            (IngressService(name="two"), two),
            (IngressService(name="three", hosts=("a.EXAMPLE", "b.example")), three),
        )
        listener = IngressListener(port=8082, protocol="http")
        there = generated(self.gateway(IngressPort(listener=listener, services=services)))
        hosts = there[ROUTE]["8082"]["virtual_hosts"]
        self.assertEqual([one["name"] for one in hosts], ["api", "three"])
        self.assertEqual(hosts[1]["domains"], ["b.example", "b.example:8082"])
        everything = [name for one in hosts for name in one["domains"]]
        self.assertEqual(len(everything), len({*everything}))


class TerminatingTests(SynchronousTestCase):
    """Terminating gateways."""

    intention = Intention(source_name="web", action="allow")

    def gateway(self, *instances: CheckServiceNode, protocol: str = "tcp", **link: Any) -> dict[str, dict[str, Any]]:
        """Return Envoy's configuration for a service C{ext} with a subset C{v1}."""
        balancer = LoadBalancer(policy="maglev", hash_policies=(HashPolicy(source_ip=True),))
        linked = RepresentedService(
            link=GatewayService(service=ServiceName(name="ext"), **link),
            leaf=IssuedCert(cert_pem="EXT", private_key_pem="KEY"),
            intentions=(self.intention,),
            protocol=protocol,
            extensions=["builtin/lua"],
            service=ServiceSubsets(
                name="ext",
                resolver=ServiceResolverConfigEntry(load_balancer=balancer, request_timeout=3 * 10**9),
                subsets=[("", Instances(nodes=instances)), ("v1", Instances())],
            ),
        )
        service = NodeService(kind="terminating-gateway", service="out", address="10.0.0.9", port=8889)
        snapshot = TerminatingGateway(proxy=proxy_of(service), linked={"ext": linked})
        self.assertIn("service ext: extension builtin/lua is not supported", configuration(snapshot).missing[0])
        return generated(snapshot)

    def test_bytes(self) -> None:
        """
        A terminating gateway has a filter chain for the TLS server name of a TCP service and of its subset. The
        service's chain presents its certificate and checks its intentions. Other connections go to the cluster
        C{nowhere}.
        """
        there = self.gateway(instance("10.0.0.1"))
        self.assertEqual({*there[CLUSTER]}, {EXT, f"v1.{EXT}"})
        self.assertEqual({*there[ENDPOINT]}, {EXT, f"v1.{EXT}"})
        first, second, other = there[LISTENER]["default:10.0.0.9:8889"]["filter_chains"]
        self.assertEqual(first["filter_chain_match"]["server_names"], [EXT])
        self.assertEqual(second["filter_chain_match"]["server_names"], [f"v1.{EXT}"])
        ((secret,),) = found(first, "tls_certificate_sds_secret_configs")
        shown = there[SECRET][secret["name"]]["tls_certificate"]
        self.assertEqual(shown["certificate_chain"], {"inline_string": "EXT"})
        rules, proxy = [one["typed_config"] for one in first["filters"]]
        self.assertEqual(([*rules["rules"]["policies"]], proxy["cluster"]), (["consul-intentions-layer4"], EXT))
        self.assertEqual([one["typed_config"]["cluster"] for one in other["filters"]], ["nowhere"])

    def test_requests(self) -> None:
        """
        A terminating gateway's route for an HTTP service rewrites the host and has the resolver's hash policy. The
        route has no timeout, although the resolver sets one.
        """
        there = self.gateway(instance("10.0.0.1"), protocol="http", auto_host_rewrite=True)
        (served,) = there[LISTENER]["default:10.0.0.9:8889"]["filter_chains"][0]["filters"]
        (route,) = there[ROUTE][served["typed_config"]["rds"]["route_config_name"]]["virtual_hosts"][0]["routes"]
        by_source = [{"connection_properties": {"source_ip": True}}]
        self.assertEqual(
            route["route"], {"cluster": EXT, "auto_host_rewrite": True, "timeout": "0s", "hash_policy": by_source}
        )

    def test_normalization(self) -> None:
        """
        A terminating gateway normalizes the paths of an HTTP service only if an intention has permissions for paths.
        Without such an intention, its listener has no ALPN protocols either.
        """
        listeners = self.gateway(protocol="http")[LISTENER]
        self.assertEqual((found(listeners, "normalize_path"), found(listeners, "alpn_protocols")), ([], []))
        permission = IntentionPermission(action="allow", http=IntentionHTTPPermission(path_prefix="/public"))
        self.intention = Intention(source_name="web", permissions=(permission,))
        self.assertEqual(found(self.gateway(protocol="http")[LISTENER], "normalize_path"), [True, True])

    def test_byName(self) -> None:
        """Envoy resolves an instance whose address is a name; a healthy one is preferred."""
        there = self.gateway(instance("a.example", "critical"), instance("b.example"))
        cluster = there[CLUSTER][EXT]
        (end,) = cluster["load_assignment"]["endpoints"][0]["lb_endpoints"]
        self.assertEqual(end["endpoint"]["address"]["socket_address"]["address"], "b.example")
        self.assertEqual([*there[ENDPOINT]], [f"v1.{EXT}"])

    def test_secure(self) -> None:
        """
        A terminating gateway connects to a service with TLS, using the configured CA, key and server name. Without
        these settings, it uses no TLS.
        """
        files = {"ca_file": "/ca", "cert_file": "/cert", "key_file": "/key", "sni": "e.example"}
        context = self.gateway(instance("10.0.0.1"), **files)[CLUSTER][EXT]["transport_socket"]["typed_config"]
        self.assertEqual(context["sni"], "e.example")
        tls = context["common_tls_context"]
        self.assertEqual(tls["validation_context"]["trusted_ca"], {"filename": "/ca"})
        self.assertEqual(
            {one["matcher"]["exact"] for one in tls["validation_context"]["match_typed_subject_alt_names"]},
            {"e.example"},
        )
        self.assertEqual(tls["tls_certificates"][0]["private_key"], {"filename": "/key"})
        self.assertNotIn("transport_socket", self.gateway(instance("10.0.0.1"))[CLUSTER][EXT])


class MeshTests(SynchronousTestCase):
    """Mesh gateways between datacenters."""

    def gateway(self, **config: Any) -> MeshGateway:
        """Return the data for a gateway, which also has a WAN address."""
        addresses = {
            "wan": ServiceAddress(address="192.0.2.9", port=443),
            "lan": ServiceAddress(address="10.0.0.9", port=8443),
        }
        service = NodeService(
            kind="mesh-gateway",
            service="mesh",
            address="10.0.0.9",
            port=8443,
            tagged_addresses=addresses,
            proxy=ConnectProxyConfig(config=config),
        )
        far = {"wan": ServiceAddress(address="192.0.2.2", port=444)}
        gateways = {"dc1": (instance("10.0.0.9"),), "dc2": (instance("10.2.0.1", tagged_addresses=far),)}
        subsets = [("", Instances(nodes=(instance("10.0.0.1"),)))]
        db = ServiceSubsets(name="db", resolver=ServiceResolverConfigEntry(), subsets=subsets)
        return MeshGateway(proxy=proxy_of(service), services=[db], gateways=gateways)

    def test_passesOn(self) -> None:
        """
        The server name in TLS selects a service of its own datacenter, or another datacenter's gateways; TLS is not
        terminated.
        """
        there = generated(self.gateway())
        far = "dc2.internal.t.consul"
        self.assertEqual([*there[CLUSTER]], [DB, far])
        self.assertNotIn("transport_socket", there[CLUSTER][DB])
        (end,) = there[ENDPOINT][far]["endpoints"][0]["lb_endpoints"]
        self.assertEqual(end["endpoint"]["address"]["socket_address"], {"address": "192.0.2.2", "port_value": 444})
        remote, local = there[LISTENER]["default:10.0.0.9:8443"]["filter_chains"]
        self.assertEqual(remote["filter_chain_match"]["server_names"], [f"*.{far}"])
        self.assertEqual(remote["filters"][0]["typed_config"]["cluster"], far)
        self.assertEqual(local["filters"][0]["name"], "envoy.filters.network.sni_cluster")

    def test_addresses(self) -> None:
        """A mesh gateway listens on the configured addresses, without duplicates."""
        for config, wanted in (
            ({"envoy_mesh_gateway_bind_tagged_addresses": True}, ["default:10.0.0.9:8443", "wan:192.0.2.9:443"]),
            (
                {"envoy_gateway_bind_tagged_addresses": True, "envoy_gateway_no_default_bind": True},
                ["lan:10.0.0.9:8443", "wan:192.0.2.9:443"],
            ),
            (
                {
                    "envoy_gateway_no_default_bind": True,
                    "envoy_gateway_bind_addresses": {"x": {"address": "::", "port": 1}},
                },
                ["x::::1"],
            ),
            (
                {
                    "envoy_gateway_no_default_bind": "true",
                    "envoy_gateway_bind_addresses": {"x": {"Address": "10.0.0.7", "Port": "9"}},
                },
                ["x:10.0.0.7:9"],
            ),
        ):
            self.assertEqual([*generated(self.gateway(**config))[LISTENER]], wanted)

    def test_byName(self) -> None:
        """Gateways of another datacenter with a host name are resolved; all addresses are used if configured."""
        far = [{"wan": ServiceAddress(address=name, port=443)} for name in ("a.example", "b.example")]
        instances = tuple([instance("10.2.0.1", tagged_addresses=one) for one in far])
        for config, kind, count in (
            ({}, "LOGICAL_DNS", 1),
            ({"envoy_dns_discovery_type": "strict_dns"}, "STRICT_DNS", 2),
        ):
            there = generated(replace(self.gateway(**config), gateways={"dc2": instances}))
            cluster = there[CLUSTER]["dc2.internal.t.consul"]
            self.assertEqual(cluster["type"], kind)
            self.assertEqual(len(cluster["load_assignment"]["endpoints"][0]["lb_endpoints"]), count)
            self.assertNotIn("dc2.internal.t.consul", there[ENDPOINT])

    def test_settings(self) -> None:
        """The timeout and the limits apply to all clusters; keepalives to those of other datacenters."""
        config = {
            "connect_timeout_ms": 2000,
            "envoy_gateway_remote_tcp_enable_keepalive": "true",
            "envoy_gateway_remote_tcp_keepalive_time": 30,
        }
        clusters = generated(replace(self.gateway(**config), limits={"max_connections": 7}))[CLUSTER]
        self.assertEqual((found(clusters, "connect_timeout"), found(clusters, "max_connections")), (["2s"] * 2, [7, 7]))
        self.assertEqual([found(one, "tcp_keepalive") for one in clusters.values()], [[], [{"keepalive_time": 30}]])


class PeerTests(SynchronousTestCase):
    """Cluster peers."""

    def test_reached(self) -> None:
        """A peer's service has the name that the peer sent, and is verified with the peer's roots."""
        meta = PeeringServiceMeta(
            sni=("db.far",), spiffe_id=("spiffe://far/db", "spiffe://far/gateway"), protocol="http2"
        )
        chain = single_target_chain(DiscoveryTarget(id="db", service="db", peer="two"), meta.protocol, 0)
        gateway = instance("192.0.2.2", connect=ServiceConnect(peer_meta=meta))
        there = generated(known(reach(chain, gateway, destination_peer="two")))
        cluster = there[CLUSTER]["db.default.two.external.far"]
        context = cluster["transport_socket"]["typed_config"]
        self.assertEqual(context["sni"], "db.far")
        self.assertEqual(found(context, "exact"), [*(meta.spiffe_id or ())])
        (secret,) = found(context, "validation_context_sds_secret_config")
        self.assertEqual(
            there[SECRET][secret["name"]]["validation_context"], {"trusted_ca": {"inline_string": "ROOT\n"}}
        )
        self.assertEqual([*there[ENDPOINT]], ["db.default.two.external.far"])
        self.assertEqual(
            found(there[LISTENER]["db?peer=two:127.0.0.1:9000"], "stat_prefix"), ["upstream_peered.db.default.two"]
        )

    def test_letIn(self) -> None:
        """
        A sidecar with a peer verifies callers with separate roots for its own and the peer's trust domain, in a secret
        with another name than without the peer.
        """
        peers = (PeerTrust(name="one", trust_domain="far", root_pems=("ROOT",)),)
        there = generated(replace(known(config={"protocol": "http"}), peers=peers))
        (secret,) = found(there[LISTENER], "validation_context_sds_secret_config")
        self.assertNotIn(secret["name"], generated(known())[SECRET])  # without the peer, its connections are drained
        checked = there[SECRET][secret["name"]]["validation_context"]
        domains = checked["custom_validator_config"]["typed_config"]["trust_domains"]
        bundles = {one["name"]: one["trust_bundle"]["inline_string"] for one in domains}
        self.assertEqual(bundles, {"t.consul": "ONE\nTWO\n", "far": "ROOT\n"})

    def trust_domains(self, *sources: tuple[str, str, str], protocol: str = "tcp") -> list[str]:
        """Return those whose roots a sidecar has. @param sources: the peer, name and action of each intention."""
        domains = {"one": "far", "again": "far", "two": "other"}
        peers = [PeerTrust(name=name, trust_domain=domain, root_pems=(domain,)) for name, domain in domains.items()]
        intentions = [Intention(source_peer=peer, source_name=name, action=action) for peer, name, action in sources]
        there = generated(replace(known(intentions=tuple(intentions), config={"protocol": protocol}), peers=peers))
        return [one["name"] for some in found(there[SECRET], "trust_domains") for one in some]

    def test_twoPeerings(self) -> None:
        """Two peerings with one cluster give it access, each by its own intentions."""
        for peer in ("one", "again"):
            self.assertEqual(self.trust_domains((peer, "shop", "allow")), [TRUST, "far"])

    def test_noAllowedSource(self) -> None:
        """
        A TCP service trusts the CA of a peer only if an intention allows a source from that peer's trust domain. An
        HTTP service trusts the CAs of all its peers.
        """
        sources = ("", "shop", "allow"), ("one", "shop", "deny"), ("two", "*", "allow")
        self.assertEqual(self.trust_domains(*sources), [TRUST, "other"])
        self.assertEqual(self.trust_domains(*sources, protocol="http"), [TRUST, "far", "other"])

    def test_pretenders(self) -> None:
        """
        C{trusted_peers} leaves out a peer that claims this cluster's trust domain. If two peers claim the same trust
        domain with different roots, both are left out.
        """
        one = PeerTrust(name="one", trust_domain="far", root_pems=("ROOT",))
        pretenders = (
            replace(one, name="two", trust_domain="t.consul"),
            replace(one, name="three", root_pems=("OTHER",)),
        )
        for peers, wanted in (((one,), ["one"]), ((one, pretenders[0]), ["one"]), ((one, pretenders[1]), [])):
            self.assertEqual([peer.name for peer in trusted_peers(TRUST, peers)], wanted)
