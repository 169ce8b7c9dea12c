"""Requests for each method that is declared with C{@read}, about the names that C{command_samples} writes."""

from typing import Any

from tests.api.methods.command_samples import (
    ADDRESSES,
    API_GATEWAY,
    IDS,
    INGRESS,
    KEYS,
    NODE_IDS,
    PEER,
    PROXIES,
    SERVICES,
    TERMINATING,
)
from txconsul.api.methods.all_methods import METHODS
from txconsul.records.mesh.intentions import IntentionMatchEntry, IntentionQueryExact, IntentionQueryMatch
from txconsul.records.mesh.virtual_ip import PeeredServiceName, ServiceName
from txconsul.records.query import QueryOptions, QuerySource

Fields = dict[str, Any]


def _each(field: str, *values: Any, **more: Any) -> list[Fields]:
    return [{field: value, **more} for value in values]


def _filter(expression: str) -> Fields:
    return {"options": QueryOptions(filter=expression)}


def _with(fields: Fields, *variants: Fields) -> list[Fields]:
    """Some fields alone, and with each variant."""
    return [fields | variant for variant in ({}, *variants)]


_ONE: list[Fields] = [{}]
_META = {"node_meta_filters": {"rack": "a"}}
_NEAR = {"source": QuerySource(datacenter="dc1", node="n1")}
_OF_PEER = {"peer_name": PEER}
_MERGED = {"merge_central_config": True}
_WEB, _MESH = {"service_name": "web"}, {"service_name": "web", "connect": True}
_INSTANCES = [
    *_with(_WEB, _META, _NEAR, _OF_PEER, {"service_tags": ("green",)}),
    *_with(_MESH, _META, _OF_PEER, _MERGED),
    *_with({"service_name": PROXIES[0]}, _MERGED),
    {"service_name": TERMINATING, **_MERGED},
    {"service_name": "DB", "connect": True},
]
_GATEWAYS = _each("service_name", INGRESS, TERMINATING)
_TOPOLOGIES = [
    _WEB,
    {"service_name": INGRESS, "service_kind": "ingress-gateway"},
    {"service_name": API_GATEWAY, "service_kind": "api-gateway"},
]
_PREFIXES = _each("prefix", b"", b"a/", b"a/c")
_UPSTREAMS = _each("default_allow", True, False, service_name="web")

#: For each method, the fields of its requests.
FIELDS: dict[str, list[Fields]] = {
    "ACL.AuthMethodList": _ONE,
    "ACL.AuthMethodRead": [{"auth_method_name": "a"}],
    "ACL.OIDCMethodList": _ONE,
    "ACL.BindingRuleList": _each("auth_method", "", "a"),
    "ACL.BindingRuleRead": [{"binding_rule_id": IDS[0]}],
    "ACL.PolicyBatchRead": [{"policy_ids": IDS}],
    "ACL.PolicyList": _ONE,
    "ACL.PolicyRead": [{"policy_id": IDS[0]}, {"policy_name": "a"}],
    "ACL.RoleBatchRead": [{"role_ids": IDS}],
    "ACL.RoleList": _each("policy", "", IDS[0]),
    "ACL.RoleRead": [{"role_id": IDS[0]}, {"role_name": "a"}],
    "ACL.TokenBatchRead": [{"accessor_ids": IDS}],
    "ACL.TokenList": _with(
        *({}, {"policy": IDS[0]}, {"role": IDS[0]}, {"auth_method": "a"}, {"service_name": "web"}),
        {"include_global": True},
    ),
    "Catalog.GatewayServices": _GATEWAYS,
    "Catalog.ListNodes": _with({}, _META, _NEAR, _OF_PEER, _filter(f'Address == "{ADDRESSES[0]}"')),
    "Catalog.ListServices": _with({}, _META, _OF_PEER, _filter('NodeMeta.rack == "a"')),
    "Catalog.NameWithSuffix": [*_each("kind", "node", "query", suffix="rack"), {"suffix": "rack", **_OF_PEER}],
    "Catalog.NodeServiceList": [*_with({"node": "n1"}, _MERGED, _OF_PEER), {"node": "40x"}],
    "Catalog.NodeServices": [*_with({"node": "n1"}, _MERGED, _OF_PEER), *_with({"node": NODE_IDS["n1"][:8]}, _MERGED)],
    "Catalog.ReverseLookup": _each("address", ADDRESSES[0], "10.1.0.1"),
    "Catalog.ServiceNodes": [*_INSTANCES, {"service_address": "10.1.0.1"}, {"service_address": "10.1.0.1", **_MERGED}],
    "Catalog.VirtualIPForService": _with(_WEB, _OF_PEER),
    "ConfigEntry.Get": [{"kind": "service-defaults", "name": "web"}, {"kind": "proxy-defaults", "name": "global"}],
    "ConfigEntry.List": _each("kind", "", "service-defaults"),
    "ConfigEntry.ListAll": _ONE,
    "ConfigEntry.ResolveServiceConfig": _with(
        {"name": "web"}, {"upstream_service_names": (PeeredServiceName(service_name=ServiceName(name="db")),)}
    ),
    "ConfigEntry.ImportedServices": _ONE,
    "ConfigEntry.ResolvedExportedServices": _ONE,
    "ConnectCA.Roots": _ONE,
    "Coordinate.ListNodes": _ONE,
    "Coordinate.Node": [{"node": "n1"}],
    "DiscoveryChain.Get": _each("name", *SERVICES[:2]),
    "FederationState.Get": [{"name": "dc2"}],
    "FederationState.List": _ONE,
    "FederationState.ListMeshGateways": _ONE,
    "Health.ChecksInState": [*_with({"state": "passing"}, _META, _NEAR, _OF_PEER), *_with({"state": "any"}, _META)],
    "Health.Failing": _with({"limit": 10}, {"node": "n1"}, {"service": "web"}),
    "Health.NodeChecks": _with({"node": "n1"}, _OF_PEER),
    "Health.ServiceChecks": _with(_WEB, _META, _NEAR, _OF_PEER),
    "Health.ServiceNodes": [
        *_INSTANCES,
        _WEB | {"must_be_passing": True},
        *_with(_WEB | {"ingress": True}, _MERGED, _OF_PEER, {"connect": True}, {"service_tags": ("blue",)}),
        _WEB | {"ingress": True, "service_kind": "api-gateway"},
    ],
    "Intention.Get": [
        {"exact": (_EXACT := IntentionQueryExact(source_name="db", destination_name="web"))},
        *_with({"intention_id": IDS[0]}, {"exact": _EXACT}),
    ],
    "Intention.List": _ONE,
    "Intention.Match": [
        {"match": IntentionQueryMatch(type=type, entries=(IntentionMatchEntry(name="web"),))}
        for type in ("source", "destination")
    ],
    "Internal.ExportedPeeredServices": _ONE,
    "Internal.ExportedServicesForPeer": [_OF_PEER],
    "Internal.GatewayIntentions": _GATEWAYS,
    "Internal.GatewayServiceDump": _GATEWAYS,
    "Internal.IntentionUpstreams": _UPSTREAMS,
    "Internal.IntentionUpstreamsDestination": _UPSTREAMS,
    "Internal.PeeredUpstreams": _ONE,
    "Internal.ServiceDump": _with(
        {},
        _OF_PEER,
        {"nodes_only": True, "use_service_kind": True, "service_kind": "ingress-gateway"},
        {"nodes_only": True, "use_service_kind": True, "service_kind": "mesh-gateway"},
    ),
    "Internal.ServiceGateways": _each("service_kind", "terminating-gateway", "ingress-gateway", "api-gateway", **_WEB),
    "Internal.ServiceTopology": _TOPOLOGIES,
    "KVS.Folder": [fields | {"limit": 2} for fields in _PREFIXES],
    "KVS.Get": _each("key", *KEYS[:2]),
    "KVS.List": _each("key", b"", b"a/", b"a/c"),
    "KVS.ListKeys": [*_PREFIXES, {"prefix": b"a/", "seperator": b"/"}],
    "KVS.Page": [fields | {"limit": 2, "values": True} for fields in _PREFIXES],
    "KVS.Search": [fields | {"value": b"1"} for fields in _PREFIXES],
    "Operator.FeatureGateGet": _each("name", "", "consul-ai"),
    "Operator.UsageHere": _ONE,
    "Peering.Stored": _each("name", "", PEER),
    "Peering.TrustBundleListByService": _with(_WEB, {"kind": "mesh-gateway"}),
    "Peering.TrustBundleRead": [{"name": PEER}],
    "PreparedQuery.Get": [{"query_id": IDS[0]}],
    "PreparedQuery.List": _ONE,
    "Session.Get": [{"session_id": IDS[0]}],
    "Session.List": _ONE,
    "Session.NodeSessions": [{"node": "n1"}],
    "UI.Node": _with({"node": "n1"}, _OF_PEER),
    "UI.Nodes": _with({}, _OF_PEER, _filter('Meta.rack == "a"')),
    "UI.Services": _with({}, _OF_PEER, _filter("Service.Port == 80")),
    "UI.Topology": _TOPOLOGIES,
}


def requests() -> list[tuple[str, Any]]:
    """All samples: names of methods, with requests."""
    return [(name, METHODS[name].request(datacenter="dc1", **fields)) for name in FIELDS for fields in FIELDS[name]]
