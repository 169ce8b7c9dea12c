"""Snapshots of proxies for pure tests, and the resources that Envoy gets for them."""

import json
from typing import Any
from weakref import WeakValueDictionary

from tests.features.envoy.resources.reading import content, envoy_reads
from tests.features.envoy.resources.rules import broken_rules
from txconsul.basics.steps import finish
from txconsul.connect.proxies.envoy_protobuf import FILTER, LISTENER, URLS, delimited
from txconsul.connect.proxies.proxy_config import upstream_settings
from txconsul.features.envoy.resources.builders.endpoints import Instances
from txconsul.features.envoy.resources.builders.upstreams import (
    ResolvedUpstream,
    peer_metadata,
    peer_target,
    resolved_upstream,
    service_target,
)
from txconsul.features.envoy.resources.config_snapshot import ConfigSnapshot, Proxy, make_proxy
from txconsul.features.envoy.resources.kinds.sidecar import Sidecar
from txconsul.features.envoy.resources.output import Output, ProxyResources
from txconsul.records.catalog.nodes import CheckServiceNode, Node
from txconsul.records.catalog.services import (
    ConnectProxyConfig,
    NodeService,
    Upstream,
)
from txconsul.records.config_entry.mesh import (
    MeshConfigEntry,
)
from txconsul.records.health import HealthCheck
from txconsul.records.mesh.ca import CARoot
from txconsul.records.mesh.certificate_requests import IndexedCARoots, IssuedCert
from txconsul.records.mesh.discovery_chain import CompiledDiscoveryChain
from txconsul.records.mesh.intentions import Intention
from txconsul.records.peering import PeerTrust

TRUST = "t.consul"
DB = "db.default.dc1.internal.t.consul"
ROOTS = IndexedCARoots(trust_domain=TRUST, roots=(CARoot(root_cert="ONE\n"), CARoot(root_cert="TWO")))
LEAF = IssuedCert(service="web", cert_pem="CERT", private_key_pem="KEY")


def instance(address: str, status: str = "passing", **more: Any) -> CheckServiceNode:
    """Return a proxy on its own node."""
    return CheckServiceNode(
        node=Node(node=f"n{address}", address=address),
        service=NodeService(**{"service": "db-sidecar-proxy", "port": 21000, **more}),
        checks=(HealthCheck(status=status),),
    )


def proxy_of(service: NodeService, mesh: MeshConfigEntry | None = None, admin: str = "") -> Proxy:
    """Return a proxy of any kind in C{dc1}, which denies by default."""
    return make_proxy(service, ROOTS, mesh or MeshConfigEntry(), "dc1", default_allow=False, admin_text=admin)


def known(
    *reached: ResolvedUpstream,
    intentions: tuple[Intention, ...] = (),
    mesh: MeshConfigEntry | None = None,
    address: str = "",
    **proxy: Any,
) -> Sidecar:
    """Return the data for a sidecar of C{web}. @param proxy: the fields of its C{Proxy}."""
    defaults = {"destination_service_name": "web", "local_service_port": 8080}
    config = ConnectProxyConfig(**{**defaults, "upstreams": tuple([one.upstream for one in reached]), **proxy})
    service = NodeService(kind="connect-proxy", service="web-sidecar-proxy", address=address, port=20000, proxy=config)
    return Sidecar(proxy=proxy_of(service, mesh), leaf=LEAF, intentions=intentions, upstreams=reached)


def reach(chain: CompiledDiscoveryChain, *nodes: CheckServiceNode, **upstream: Any) -> ResolvedUpstream:
    """Return a chain whose targets all have these instances. Peers have the trust domain C{far}."""
    to = Upstream(**{"destination_name": chain.service_name, "local_bind_port": 9000, **upstream})
    targets = {}
    for id, target in (chain.targets or {}).items():
        instances = Instances(nodes=nodes, use_wan=target.datacenter != "dc1", only_passing=target.subset.only_passing)
        if target.peer:
            trust = PeerTrust(name=target.peer, trust_domain="far", root_pems=("ROOT",))
            targets[id] = peer_target(target, trust, peer_metadata(trust, nodes), instances)
        else:
            targets[id] = service_target(TRUST, target, instances)
    return resolved_upstream(to, upstream_settings(to.config), chain, targets)


def configuration(snapshot: ConfigSnapshot) -> ProxyResources:
    """Return the result of all steps. A fault of a builder is raised."""
    out = Output(snapshot.proxy.options, WeakValueDictionary())
    finish(snapshot.configure(out))
    result = out.finish()
    for error in result.faults.values():
        raise error
    return result


def deep_listener_json() -> str:
    """Return valid JSON of a listener, whose log format has more levels than Python's functions can recurse."""
    log = {"@type": URLS["FileAccessLog"], "log_format": {"json_format": "deep"}}
    listener = json.dumps({"@type": URLS["Listener"], "access_log": [{"typed_config": log}]})
    return listener.replace('"deep"', '{"a":' * 10_000 + "1" + "}" * 10_000)


def current_resources(configuration: ProxyResources) -> object:
    """Return the resources without the rules of old filter chains, which depend on the earlier entries."""
    resources = configuration.resources
    listeners = b"".join(listener.data for listener in resources[LISTENER].values())
    rules = {name: one for name, one in resources[FILTER].items() if delimited(1, name.encode()) in listeners}
    return {**resources, FILTER: rules}


def generated(snapshot: ConfigSnapshot) -> dict[str, dict[str, Any]]:
    """Return all resources, as Envoy decodes them. @raise AssertionError: Envoy would refuse one."""
    result = configuration(snapshot)
    messages = {url: {name: content(one) for name, one in some.items()} for url, some in result.resources.items()}
    broken = [one for url, some in messages.items() for data in some.values() for one in broken_rules(url, data)]
    assert not broken, broken
    return {url: {name: envoy_reads(url, data) for name, data in some.items()} for url, some in messages.items()}


def found(inside: Any, key: str) -> list[Any]:
    """Return the values of a key at any depth."""
    if isinstance(inside, dict):
        here = [value for name, value in inside.items() if name == key]
        return here + [one for value in inside.values() for one in found(value, key)]
    return [one for value in inside for one in found(value, key)] if isinstance(inside, list) else []
