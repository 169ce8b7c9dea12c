"""
The outbound listener of a transparent proxy. The firewall sends it all connections of the application, and their
original address selects the filter chain: an upstream, an instance that is dialed directly, a destination, or none.

Source: Consul's documentation of transparent proxy; Envoy's API reference.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import batched
from typing import NamedTuple

from msgspec.structs import replace

from txconsul.basics.steps import Steps
from txconsul.connect.ca.spiffe import ServiceID
from txconsul.connect.proxies.envoy_protobuf import Message, prebuilt
from txconsul.connect.proxies.proxy_config import UpstreamSettings
from txconsul.connect.proxies.unsupported_listeners import OUTBOUND
from txconsul.connect.proxy_listeners import OUTBOUND_PORT, loopback_host
from txconsul.connect.sni import internal_server_name
from txconsul.features.envoy.resources.builders.addresses import address
from txconsul.features.envoy.resources.builders.clusters import Cluster, add_cluster
from txconsul.features.envoy.resources.builders.filters import tcp_proxy
from txconsul.features.envoy.resources.builders.listeners import add_listener
from txconsul.features.envoy.resources.builders.routes import UpstreamRouting
from txconsul.features.envoy.resources.builders.secrets import UpstreamTLS
from txconsul.features.envoy.resources.builders.upstreams import (
    add_custom_upstream_listener,
    add_upstream_clusters,
    upstream_filter,
    with_shared_settings,
)
from txconsul.features.envoy.resources.kinds.destinations import (
    Egress,
    ExternalDestination,
    add_destination_clusters,
    destination_chains,
    tls_inspectors,
    unique_egresses,
)
from txconsul.features.envoy.resources.kinds.original_destination import (
    ORIGINAL_DESTINATION,
    TO_ORIGINAL_DESTINATION,
    prefix_ranges,
)
from txconsul.features.envoy.resources.kinds.upstream_addresses import (
    Claim,
    ImplicitUpstream,
    assign_addresses,
    claims_of,
)
from txconsul.features.envoy.resources.output import Output
from txconsul.records.base import Record

#: The prefix of the listener's name.
LISTENER = "outbound_listener"
#: The cluster for addresses outside the mesh.
PASSTHROUGH = "original-destination"
#: The most addresses of upstreams that are repeated for the ports of destinations.
REPEATED_ADDRESSES_MAX = 10_000
_RANGES_PER_STEP = 500


class Outbound(Record, frozen=True):
    """What the application of a transparent proxy may reach. @ivar port: of the listener; 0 for the default."""

    port: int = 0
    upstreams: Sequence[ImplicitUpstream] = ()
    destinations: Sequence[ExternalDestination] = ()


class _Reachable(NamedTuple):
    """
    What the listener needs of an upstream. It does not change with the health of the instances.

    @ivar connect_timeouts: of the targets in ns, by the names of their services.
    """

    routing: UpstreamRouting
    claims: dict[str, Claim]
    connect_timeouts: dict[str, int]


def add_outbound(out: Output, outbound: Outbound, shared: Mapping[str, UpstreamSettings]) -> Steps[None]:
    """Add the outbound listener with its clusters and routes. @param shared: see L{with_shared_settings}."""
    upstreams: list[_Reachable] = []
    egresses: list[Egress] = []
    for upstream in outbound.upstreams:
        yield
        name = f"upstream {upstream.resolved.routing.name}"
        if (resolved := with_shared_settings(upstream.resolved, shared)) is not upstream.resolved:
            upstream = replace(upstream, resolved=resolved)
        if reachable := (yield from out.part_in_steps(_add_upstream, name, upstream)):
            upstreams.append(reachable)
    for destination in outbound.destinations:
        yield
        name = f"destination {destination.name}"
        egresses += (yield from out.part_in_steps(add_destination_clusters, name, destination)) or ()
    yield from out.part_in_steps(_add_listener, LISTENER, outbound.port or OUTBOUND_PORT, upstreams, egresses)


def _add_upstream(out: Output, upstream: ImplicitUpstream) -> Steps[_Reachable | None]:
    routing = upstream.resolved.routing
    yield from add_upstream_clusters(out, upstream.resolved)
    if add_custom_upstream_listener(out, upstream.resolved):
        return None
    timeouts = {target.service: target.connect_timeout for target in (routing.chain.targets or {}).values()}
    return _Reachable(routing, (yield from claims_of(upstream, out.options.dual_stack)), timeouts)


def _add_listener(out: Output, port: int, upstreams: Sequence[_Reachable], egresses: Sequence[Egress]) -> Steps[None]:
    addresses_by_owner = yield from assign_addresses(out, [upstream.claims for upstream in upstreams])
    mesh_addresses = {address for addresses in addresses_by_owner.values() for address in addresses}
    egresses = yield from unique_egresses(out, egresses, mesh_addresses)
    ports = _ports_to_repeat(out, egresses, len(mesh_addresses))
    routings = {upstream.routing.name: upstream.routing for upstream in upstreams}
    timeouts = {name: time for upstream in upstreams for name, time in upstream.connect_timeouts.items()}
    chains: list[Message] = []
    for (is_direct, name), addresses in sorted(addresses_by_owner.items()):
        yield
        if is_direct:
            last_filter = out.part(_direct_filter, f"instances of {name}", name, timeouts.get(name, 0))
        else:
            last_filter = out.part(_upstream_filter, f"upstream {name}", routings[name])
        if last_filter:
            label = f"addresses of {'the instances of ' if is_direct else ''}{name}"
            chains += (yield from out.part_in_steps(_chains, label, last_filter, sorted(addresses), ports)) or ()

    default_chain = None
    if not out.options.mesh.transparent_proxy.mesh_destinations_only:
        add_cluster(out, Cluster(name=PASSTHROUGH), TO_ORIGINAL_DESTINATION)
        default_chain = {"filters": [tcp_proxy(out, f"upstream.{PASSTHROUGH}", PASSTHROUGH)]}
    chains += yield from destination_chains(out, egresses, PASSTHROUGH if default_chain else "")
    if chains or default_chain:  # Envoy needs one
        filters = [ORIGINAL_DESTINATION, *tls_inspectors(egresses)]
        bind_address = address(loopback_host(out.options.dual_stack), port)
        add_listener(
            out, LISTENER, bind_address, chains, OUTBOUND, listener_filters=filters, default_chain=default_chain
        )


def _ports_to_repeat(out: Output, egresses: Sequence[Egress], addresses: int) -> list[int]:
    """
    Envoy first compares the port. If any filter chain names it, those without a port do not count. So the addresses of
    upstreams need further filter chains for each port of a destination.
    """
    ports = sorted({egress.port for egress in egresses})
    count = max(1, REPEATED_ADDRESSES_MAX // max(1, addresses))
    if ports[count:]:
        out.problem(
            f"upstreams cannot be reached at the ports {', '.join(map(str, ports[count:]))} of destinations: "
            f"their {addresses} addresses times the number of ports must be at most {REPEATED_ADDRESSES_MAX}"
        )
    return ports[:count]


def _upstream_filter(out: Output, routing: UpstreamRouting) -> Message:
    return prebuilt("Filter", upstream_filter(out, routing))


def _direct_filter(out: Output, service: str, connect_timeout: int) -> Message:
    """The connection goes to the dialed instance, with mutual TLS, but without routes or load balancing."""
    trust_domain, datacenter = out.options.trust_domain, out.options.datacenter
    sni = internal_server_name(trust_domain, datacenter, service, "")
    tls = UpstreamTLS(sni=sni, identities=(str(ServiceID(trust_domain, datacenter, service)),))
    cluster = Cluster(name=f"passthrough~{sni}", connect_timeout=connect_timeout, tls=tls)
    add_cluster(out, cluster, TO_ORIGINAL_DESTINATION)
    return prebuilt("Filter", tcp_proxy(out, f"upstream.{service}.default.default.{datacenter}", cluster.name))


def _chains(out: Output, last_filter: Message, addresses: Sequence[str], ports: Sequence[int]) -> Steps[list[Message]]:
    """The filter chains for some addresses: for any port, and for each of these."""
    ranges: list[Message] = []
    for batch in batched(addresses, _RANGES_PER_STEP, strict=False):
        ranges += [prebuilt("CidrRange", cidr) for cidr in prefix_ranges(batch)]
        yield
    chains: list[Message] = []
    for port in (None, *ports):
        match = {"destination_port": port, "prefix_ranges": ranges}
        chains.append(prebuilt("FilterChain", {"filter_chain_match": match, "filters": [last_filter]}))
        yield
    return chains
