"""
Compiles discovery chains for proxies: nested splitters are combined, and unreachable nodes are removed.

Source: Consul's documentation of the discovery chain.
"""

from __future__ import annotations

from msgspec.structs import replace

from txconsul.connect.chain_config_entries import DEFAULTS, PROXY_DEFAULTS, Read
from txconsul.connect.chain_targets import ChainParameters
from txconsul.connect.discovery_chain import Chain
from txconsul.records.codec.gohash import GoStruct, value_hash
from txconsul.records.config_entry.base import as_kind
from txconsul.records.config_entry.headers import HTTPHeaderModifiers
from txconsul.records.config_entry.proxy_defaults import ProxyConfigEntry
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry
from txconsul.records.config_entry.splitter import ServiceSplit, combine_weights
from txconsul.records.mesh.discovery_chain import CompiledDiscoveryChain, DiscoveryGraphNode, DiscoverySplit

_HASH_DIGITS = 8


def compile_chain(service: str, read: Read, setting: ChainParameters) -> CompiledDiscoveryChain:
    """
    Compile the discovery chain of a service.

    @param read: C{(kind, name) -> entry}.
    @raise InvalidRequest: the chain is invalid; see L{Chain}.
    """
    chain = Chain(service, read, setting)
    customized = {*chain.customized}
    if setting.protocol and setting.protocol != chain.protocol:
        customized.add("protocol")
    defaults = as_kind(chain.entries.get((DEFAULTS, service)), ServiceConfigEntry)
    proxy_defaults = as_kind(chain.entries.get(PROXY_DEFAULTS), ProxyConfigEntry)
    sources = [entry for entry in (proxy_defaults, defaults) if entry is not None]
    extensions = [extension for entry in sources for extension in entry.envoy_extensions or ()]
    start = chain.nodes[chain.start]
    return CompiledDiscoveryChain(
        customization_hash=_customization_hash(setting, customized) if customized else "",
        datacenter=setting.datacenter,
        default=start.resolver is not None
        and start.resolver.default
        and chain.targets[start.resolver.target].service == service,
        envoy_extensions=tuple(extensions) or None,
        nodes=_reachable_nodes(chain),
        protocol=setting.protocol or chain.protocol,
        service_meta=None if defaults is None else defaults.meta,
        service_name=service,
        start_node=chain.start,
        targets=chain.targets,
    )


def _reachable_nodes(chain: Chain) -> dict[str, DiscoveryGraphNode]:
    """Return the nodes that can be reached from the chain's start, by key, with nested splitters flattened."""
    reachable: dict[str, DiscoveryGraphNode] = {}
    pending_keys = [chain.start]
    for key in pending_keys:
        if key in reachable:
            continue
        node = chain.nodes[key]
        if node.splits:
            node = replace(node, splits=tuple(_flatten(chain, node.splits)))
        reachable[key] = node
        pending_keys += node.next_nodes
    return reachable


def _flatten(chain: Chain, splits: tuple[DiscoverySplit, ...]) -> list[DiscoverySplit]:
    """Replace each split that leads to another splitter by that splitter's splits, with combined weights."""
    flat_splits, todo = [], [*reversed(splits)]
    while todo:
        split = todo.pop()
        after = chain.nodes[split.next_node]
        if after.type == "splitter":
            todo += [_combine_splits(split, inner_split) for inner_split in reversed(after.splits or ())]
        else:
            flat_splits.append(split)
    return flat_splits


def _combine_splits(outer: DiscoverySplit, inner: DiscoverySplit) -> DiscoverySplit:
    """Combine two nested splits."""
    outer_definition, definition = outer.definition or ServiceSplit(), inner.definition or ServiceSplit()
    definition = replace(
        definition,
        request_headers=_merge_header_modifiers(outer_definition.request_headers, definition.request_headers),
        # responses pass the splitters in reverse order, so the first one is applied last
        response_headers=_merge_header_modifiers(definition.response_headers, outer_definition.response_headers),
    )
    weight = combine_weights(outer.weight, inner.weight)
    return DiscoverySplit(definition=definition, next_node=inner.next_node, weight=weight)


def _merge_header_modifiers(
    first: HTTPHeaderModifiers | None, then: HTTPHeaderModifiers | None
) -> HTTPHeaderModifiers | None:
    """Combine two header modifications, in this order."""
    nothing = (None, HTTPHeaderModifiers())
    if first in nothing:
        return then
    if then in nothing:
        return first
    assert first is not None
    assert then is not None
    return HTTPHeaderModifiers(
        add={**(first.add or {}), **(then.add or {})} or None,
        remove=tuple(dict.fromkeys((*(first.remove or ()), *(then.remove or ())))) or None,
        set={**(first.set or {}), **(then.set or {})} or None,
    )


def _customization_hash(setting: ChainParameters, customized: set[str]) -> str:
    """The hash of a proxy's overrides. It equals Consul's, because Consul and txconsul may serve the same proxy."""
    mode = setting.mesh_gateway if "mesh_gateway" in customized else ""
    protocol = setting.protocol if "protocol" in customized else ""
    timeout = setting.connect_timeout if "connect_timeout" in customized else 0
    gateway = GoStruct("MeshGatewayConfig", Mode=mode)
    overrides = GoStruct("", OverrideMeshGateway=gateway, OverrideProtocol=protocol, OverrideConnectTimeout=timeout)
    return f"{value_hash(overrides):x}"[:_HASH_DIGITS]
