"""Mesh gateways and intentions for cluster peers."""

import json
import re
from itertools import product
from typing import Any

from hypothesis import given
from hypothesis import strategies as st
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
from txconsul.connect.proxies.envoy_protobuf import CLUSTER, ENDPOINT, LISTENER, ROUTE, SECRET, URLS
from txconsul.connect.rbac.policies import rbac_rules
from txconsul.features.envoy.resources.builders.ambiguous_certificates import ambiguity_filters
from txconsul.features.envoy.resources.builders.endpoints import Instances
from txconsul.features.envoy.resources.builders.upstreams import exported_upstream
from txconsul.features.envoy.resources.kinds.mesh_gateway import MeshGateway
from txconsul.features.envoy.resources.kinds.mesh_gateway_peering import ExportedChain, GatewayPeering
from txconsul.records.catalog.services import NodeService, PeeringServiceMeta, ServiceConnect
from txconsul.records.mesh.intentions import Intention
from txconsul.records.peering import PeerTrust

PEERS = [PeerTrust(name=name, trust_domain=f"{name}.consul", root_pems=(name.upper(),)) for name in ("one", "two")]
GATEWAY = f"spiffe://{TRUST}/gateway/mesh/dc/dc1"


def gateway(**peering: Any) -> MeshGateway:
    service = NodeService(kind="mesh-gateway", service="mesh", address="10.0.0.9", port=8443)
    return MeshGateway(proxy=proxy_of(service), peering=GatewayPeering(**{"peers": PEERS, **peering}))


def exported(*entries: dict[str, Any]) -> list[ExportedChain]:
    """C{db}, exported to the peer C{one}."""
    chain = compiled("db", *entries)
    local = [id for id, target in (chain.targets or {}).items() if not target.peer]
    instances = dict.fromkeys(local, Instances(nodes=[instance("10.0.0.1")]))
    return [ExportedChain(peers=["one"], upstream=exported_upstream(TRUST, chain, instances, {}))]


def filter_chains(there: dict[str, dict[str, Any]]) -> dict[str, Any]:
    """The filter chains by server name."""
    chains = there[LISTENER]["default:10.0.0.9:8443"]["filter_chains"]
    return {name: chain for chain in chains for names in found(chain, "server_names") for name in names}


class GatewayTests(SynchronousTestCase):
    def test_tcp(self) -> None:
        """A mesh gateway passes a peer's TLS connection to an exported TCP service through unchanged."""
        there = generated(gateway(exported=exported()))
        chain = filter_chains(there)["db.default.default.one.external.t.consul"]
        self.assertEqual(found(chain, "cluster"), [f"exported~{DB}"])
        self.assertEqual(found(chain, "stat_prefix"), ["mesh_gateway_local_peered.db.default.default.dc1"])
        self.assertEqual(found(there, "transport_socket"), [])

    def test_failoverTargets(self) -> None:
        """An exported service's local failover target has endpoints, but its target at another peer has none."""
        failover = {"*": {"Targets": [{"Service": "spare"}, {"Peer": "two"}]}}
        there = generated(gateway(exported=exported({"Kind": "service-resolver", "Name": "db", "Failover": failover})))
        (clusters,) = found(there[CLUSTER][f"exported~{DB}"], "clusters")
        targets = zip(("db", "spare", "db at the peer"), clusters, strict=True)
        endpoints = {target: len(found(there[ENDPOINT][cluster], "port_value")) for target, cluster in targets}
        self.assertEqual(endpoints, {"db": 1, "spare": 1, "db at the peer": 0})

    def test_http(self) -> None:
        """
        For an exported HTTP service, a mesh gateway requires the certificate of a service from a peer that it is
        exported to. The gateway applies the service's splitter, and verifies the identity of each target.
        """
        split = {"Kind": "service-splitter", "Name": "db", "Splits": [{"Weight": 90}, {"Weight": 10, "Service": "new"}]}
        there = generated(gateway(exported=exported(HTTP, split), leaf=LEAF))
        (chain,) = filter_chains(there).values()
        self.assertEqual(found(chain, "forward_client_cert_details"), ["SANITIZE_SET"])
        self.assertEqual(found(chain, "require_client_certificate"), [True])
        (secret,) = found(chain, "validation_context_sds_secret_config")
        (domains,) = found(there[SECRET][secret["name"]], "trust_domains")
        self.assertEqual([domain["name"] for domain in domains], ["one.consul"])
        (pattern,) = found(there[SECRET][secret["name"]], "regex")
        ids = [service("one", name) for name in ("web", "web;DNS=x", "web,By=x")] + ["spiffe://one.consul/agent/x"]
        self.assertEqual([bool(re.fullmatch(pattern, id)) for id in ids], [True, False, False, False])
        (shares,) = found(there[ROUTE]["db"], "clusters")
        identities = [found(there[CLUSTER][share["name"]], "exact") for share in shares]
        self.assertEqual(identities, [[service("t", "db")], [service("t", "new")]])

    def test_paths(self) -> None:
        """A peer's request cannot leave a route by dot segments, also not by those that a rewrite would make."""
        route = {"Match": {"HTTP": {"PathPrefix": "/a"}}, "Destination": {"PrefixRewrite": "/b/"}}
        router = {"Kind": "service-router", "Name": "db", "Routes": [route]}
        there = generated(gateway(exported=exported(HTTP, router), leaf=LEAF))
        (chain,) = filter_chains(there).values()
        self.assertEqual((found(chain, "normalize_path"), "dot_segments" in found(chain, "name")), ([True], True))
        self.assertIn("/a..", found(found(there[ROUTE]["db"], "headers"), "prefix"))

    def test_addedCaller(self) -> None:
        """
        At a mesh gateway, the router or splitter of an exported service cannot set the header
        C{X-Forwarded-Client-Cert}, but can set others.
        """
        changes = {"RequestHeaders": {"Set": {"X-Forwarded-Client-Cert": "a", "other": "b"}}}
        router = {"Kind": "service-router", "Name": "db", "Routes": [{"Destination": changes}]}
        splitter = {"Kind": "service-splitter", "Name": "db", "Splits": [{"Weight": 100, **changes}]}
        for entry in (router, splitter):
            there = generated(gateway(exported=exported(HTTP, entry), leaf=LEAF))
            self.assertEqual(found(there[ROUTE], "key"), ["other"])

    def test_httpUnprotected(self) -> None:
        """Without its certificate or the peer's roots, the gateway does not serve the service."""
        without_leaf = gateway(exported=exported(HTTP))
        self.assertIn("mesh:write", configuration(without_leaf).problems[0])
        for snapshot in (without_leaf, gateway(exported=exported(HTTP), leaf=LEAF, peers=PEERS[1:])):
            there = generated(snapshot)
            self.assertEqual((filter_chains(there), there[CLUSTER]), ({}, {}))

    def test_servers(self) -> None:
        """The server name selects the servers of this cluster, or those of a peer, all of whose names are resolved."""
        own, far = "server.dc1.peering.t.consul", "server.dc2.peering.one.consul"
        named = Instances(nodes=[instance("a.example"), instance("b.example")])
        there = generated(gateway(own_servers=Instances(nodes=[instance("10.0.0.1")]), peer_servers={far: named}))
        self.assertEqual(
            {
                name: found(chain, "stat_prefix") + found(chain, "cluster")
                for name, chain in filter_chains(there).items()
            },
            {
                own: ["mesh_gateway_local_peering_server.default.dc1", own],
                far: [f"mesh_gateway_remote_peering_servers.{far}", far],
            },
        )
        self.assertEqual((there[CLUSTER][far]["type"], [*there[ENDPOINT]]), ("STRICT_DNS", [own]))


class EjectionTests(SynchronousTestCase):
    """How many gateways of a peer a sidecar may eject."""

    HEALTHY = Instances(nodes=[instance("10.0.1.1", "passing")])
    REDIRECT = {"Redirect": {"Service": "db", "Peer": "one"}}
    FAILOVER = {"Failover": {"*": {"Targets": [{"Peer": "one"}]}}}

    def ejectable(
        self, resolver: dict[str, Any], statuses: list[str], local: Instances = HEALTHY, **upstream: Any
    ) -> int:
        """Return the number for gateways with these statuses. C{local} has this cluster's instances."""
        connect = ServiceConnect(peer_meta=PeeringServiceMeta(sni=("db",), spiffe_id=(service("one", "db"),)))
        nodes = [instance(f"10.0.0.{n}", status, connect=connect) for n, status in enumerate(statuses, 1)]
        reached = reach(compiled("db", {"Kind": "service-resolver", "Name": "db", **resolver}), *nodes, **upstream)
        for id, target in reached.targets.items():
            if target.peer is None:
                reached.targets[id] = replace(target, instances=local)
        (percent,) = found(generated(known(reached))[CLUSTER], "max_ejection_percent")
        return int(percent) * len(nodes) // 100

    def test_lastHealthyStays(self) -> None:
        """Without a failover, all healthy gateways but one may be ejected."""
        for healthy in (1, 2, 3):
            for critical in (0, 1, 4):
                statuses = ["passing"] * healthy + ["critical"] * critical
                self.assertEqual(self.ejectable(self.REDIRECT, statuses), healthy - 1, statuses)

    def test_failover(self) -> None:
        """The last gateway may be ejected only while another target is healthy."""
        for local, count in (
            (self.HEALTHY, 1),
            (Instances(nodes=[instance("10.0.1.1", "critical")]), 0),
            (Instances(nodes=self.HEALTHY.nodes, lead_nowhere=True), 0),
        ):
            self.assertEqual(self.ejectable(self.FAILOVER, ["passing"], local), count)

    def test_ownSetting(self) -> None:
        """
        With a C{max_ejection_percent} of 100 in the upstream's settings, even a peer's only gateway may be ejected.
        """
        config = {"passive_health_check": {"max_ejection_percent": 100}}
        self.assertEqual(self.ejectable(self.REDIRECT, ["passing"], config=config), 1)


def service(cluster: str, name: str) -> str:
    return f"spiffe://{cluster}.consul/ns/default/dc/dc1/svc/{name}"


def element(uri: str, subject: str = "", after: str = "") -> str:
    """What a proxy adds to C{x-forwarded-client-cert}."""
    return f'By={GATEWAY};Hash=0a;Cert="X%20Y";Chain="X%20Y";Subject="{subject}";URI={uri}{after}'


def matches(principal: dict[str, Any], uri: str, header: str) -> bool:
    """Evaluate a principal as Envoy does."""
    ((kind, value),) = principal.items()
    if kind in ("and_ids", "or_ids"):
        return (all if kind == "and_ids" else any)(matches(one, uri, header) for one in value["ids"])
    if kind == "not_id":
        return not matches(value, uri, header)
    return re.fullmatch(found(value, "regex")[0], header if kind == "header" else uri) is not None


def allows(intentions: list[Intention], default: bool, uri: str, forwarded: str = "", **more: Any) -> bool:
    """Whether a request with this certificate and header gets in."""
    more = {"is_http": True, "peers": {"one": "one.consul", "two": "two.consul"}, **more}
    rules = rbac_rules(intentions, TRUST, default_allow=default, datacenter="dc1", **more)
    header = ",".join(filter(None, [forwarded, element(uri)]))
    return any(matches(one, uri, header) for some in found(rules, "principals") for one in some) is not default


def of_web(action: str) -> list[Intention]:
    return [Intention(source_name="web", source_peer="one", action=action)]


class ForwardedCallerTests(SynchronousTestCase):
    """Intentions find a peer's service behind a mesh gateway."""

    @given(
        st.dictionaries(
            st.tuples(st.sampled_from(["", "one", "two"]), st.sampled_from(["web", "web2", "*"])), st.booleans()
        ),
        st.booleans(),
        st.sampled_from(["one", "two"]),
        st.sampled_from(["web", "web2", "shop"]),
        st.sampled_from(["", ";DNS=a.example;DNS=b.example"]),
    )
    def test_decision(
        self, allowed: dict[tuple[str, str], bool], default: bool, peer: str, name: str, after: str
    ) -> None:
        """The decision is the same through a gateway and with the caller's own certificate."""
        intentions = [
            Intention(source_peer=key[0], source_name=key[1], action="allow" if allowed[key] else "deny")
            for key in sorted(allowed, key=lambda key: key[1] == "*")
        ]
        expected, caller = allowed.get((peer, name), allowed.get((peer, "*"), default)), service(peer, name)
        self.assertEqual(allows(intentions, default, caller), expected)
        self.assertEqual(allows(intentions, default, GATEWAY, element(caller, after=after)), expected)

    def test_onlyFromGateway(self) -> None:
        """The header of a service, of a peer's gateway or of another datacenter's gateway is not believed."""
        for sender in (service("t", "shop"), GATEWAY.replace(TRUST, "two.consul"), GATEWAY.replace("dc1", "dc2")):
            self.assertFalse(allows(of_web("allow"), False, sender, element(service("one", "web"))))

    def test_subject(self) -> None:
        """A peer cannot name another caller in the subject of a certificate."""
        web = service("one", "web")
        for subject in (rf"CN=\;URI={web},By=x", rf"CN=\"\;URI={web},By=x", rf"CN=\\\";URI={web};DNS="):
            self.assertFalse(allows(of_web("allow"), False, GATEWAY, element(service("two", "shop"), subject)))

    def test_unknownCaller(self) -> None:
        """
        If the default is to allow and an intention denies a source, a request from a mesh gateway is denied unless its
        header names a caller from a known peer. Without a denial, the gateway's TCP connection is allowed.
        """
        web, denial = element(service("one", "web")), of_web("deny")
        self.assertFalse(allows(denial, True, GATEWAY))
        self.assertFalse(allows(denial, True, GATEWAY, web, peers={}))
        self.assertFalse(allows(denial, True, GATEWAY, web, is_http=False))
        local = [Intention(source_name="web", action="deny")]
        self.assertFalse(allows(local, True, GATEWAY, element(service("t", "web"))))
        self.assertTrue(allows(of_web("allow"), True, GATEWAY, web, is_http=False))


def is_closed(filters: list[Any], *names: str) -> bool:
    """Return whether network filters deny a certificate. As in Envoy, a principal matches if any name does."""

    def matches(principal: dict[str, Any]) -> bool:
        ((kind, value),) = principal.items()
        if kind != "authenticated":
            return (all if kind == "and_ids" else any)(map(matches, value["ids"]))
        ((how, text),) = value["principal_name"].items()
        return any(name.startswith(text) if how == "prefix" else text in name for name in names)

    denials = [one for one in filters if one["typed_config"].get("rules", {}).get("action") == "DENY"]
    return any(matches(one) for principals in found(denials, "principals") for one in principals)


class AmbiguityTests(SynchronousTestCase):
    """L{ambiguity_filters}."""

    def test_twoDomains(self) -> None:
        """A certificate with two SPIFFE IDs is denied exactly if their trust domains differ."""
        filters = ambiguity_filters("t.consul", [f"{name}.consul" for name in "abcda"])
        for one, other in product("abcdt", repeat=2):
            self.assertEqual(is_closed(filters, service(one, "web"), service(other, "db")), one != other)

    def test_nameInHeader(self) -> None:
        """
        A certificate is denied if it has a DNS name that would look like a URI in C{x-forwarded-client-cert}, but not
        for an ordinary DNS name.
        """
        filters = ambiguity_filters("t.consul", ["a.consul"])
        names = ("web.example", f"a;URI={service('t', 'db')}")
        self.assertEqual([is_closed(filters, service("a", "web"), name) for name in names], [False, True])

    def test_listeners(self) -> None:
        """
        A certificate with IDs of two trust domains is denied by the generated and the custom listeners of a sidecar
        with peers, and by a mesh gateway that terminates TLS.
        """
        manager = {"@type": URLS["HttpConnectionManager"], "stat_prefix": "own", "route_config": {}}
        own = {"@type": LISTENER, "filter_chains": [{"filters": [{"name": "http", "typed_config": manager}]}]}
        configs = ({}, {"protocol": "http"}, {"protocol": "http", "envoy_public_listener_json": json.dumps(own)})
        sidecars = [replace(known(config=config), peers=PEERS) for config in configs]
        for snapshot in (*sidecars, gateway(exported=exported(HTTP), leaf=LEAF)):
            filters = found(generated(snapshot)[LISTENER], "filters")[0]
            self.assertTrue(is_closed(filters, service("one", "web"), service("t", "db")))
