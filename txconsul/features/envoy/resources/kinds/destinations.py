"""
Destinations: hosts outside the mesh that a C{service-defaults} entry names. A transparent proxy sends their
connections to a terminating gateway. Each address has a cluster on both sides, whose name is also the server name (SNI)
between them.

Source: Consul's documentation of C{service-defaults} entries and of terminating gateways; Envoy's API reference.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from typing import NamedTuple

from txconsul.basics.steps import Steps
from txconsul.connect.ca.spiffe import ServiceID
from txconsul.connect.proxies.admin_address import AdminAddress
from txconsul.connect.proxies.envoy_protobuf import Message, declare, duration, prebuilt
from txconsul.connect.proxies.proxy_config import UpstreamSettings
from txconsul.connect.sni import internal_server_name
from txconsul.features.envoy.resources.builders.addresses import address, lookup_family
from txconsul.features.envoy.resources.builders.clusters import Cluster, add_cluster_with_instances, outlier_detection
from txconsul.features.envoy.resources.builders.endpoints import Instances, fixed_endpoint
from txconsul.features.envoy.resources.builders.filters import http_connection_manager, tcp_proxy
from txconsul.features.envoy.resources.builders.listeners import TLS_INSPECTOR
from txconsul.features.envoy.resources.builders.routes import ANY_PATH, NO_TIMEOUT, add_route_configuration, any_host
from txconsul.features.envoy.resources.builders.secrets import UpstreamTLS
from txconsul.features.envoy.resources.kinds.original_destination import canonical_ip, prefix_ranges
from txconsul.features.envoy.resources.output import Output
from txconsul.language.duration import SECOND
from txconsul.records.base import Record
from txconsul.records.config_entry.base import HTTP_LIKE
from txconsul.records.config_entry.service_defaults import DestinationConfig

declare("""
ListenerFilter: 4 filter_disabled ListenerFilterPredicate
ListenerFilterPredicate: 1 or_match ListenerFilterPredicates, 3 not_match ListenerFilterPredicate,
    5 destination_port_range Int32Range
ListenerFilterPredicates: 1 rules ListenerFilterPredicate*
Int32Range: 1 start int32, 2 end int32
""")

_HOST_NAME = re.compile(r"[\w-]+(\.[\w-]+)*\.?", re.ASCII)
#: The longest server name of TLS.
_SERVER_NAME_BYTES_MAX = 255
#: How often a gateway resolves a host name.
_LOOKUP_SECONDS = 10


class ExternalDestination(Record, frozen=True):
    """
    A destination as a sidecar knows it.

    @ivar gateways: the terminating gateways that are linked to it.
    @ivar request_timeout: that of its resolver, in ns; 0 for Envoy's default.
    """

    name: str
    config: DestinationConfig
    protocol: str
    settings: UpstreamSettings
    gateways: Instances
    request_timeout: int = 0


class Egress(NamedTuple):
    """
    One address of a destination.

    @ivar host: an IP address, or a host name in lower case.
    """

    port: int
    host: str
    cluster: str
    destination: str
    protocol: str
    request_timeout: int


def _cluster_name(out: Output, destination: str, host: str) -> str:
    label = host.replace(":", "-").replace(".", "-")
    return "destination." + internal_server_name(
        out.options.trust_domain, out.options.datacenter, f"{label}.{destination}", ""
    )


def _hosts_by_cluster(out: Output, destination: str, config: DestinationConfig) -> dict[str, str]:
    """The addresses of a destination by the names of their clusters, without those that Envoy would reject."""
    hosts: dict[str, str] = {}
    taken: set[str] = set()
    for host in config.addresses or ():
        name = _cluster_name(out, destination, host)
        if not canonical_ip(host) and not _HOST_NAME.fullmatch(host):
            why = "it is neither an IP address nor a host name"
        elif len(name.encode("utf-8", "surrogateescape")) > _SERVER_NAME_BYTES_MAX:
            why = "it is too long for the server name of TLS"
        elif name.lower() in taken:
            why = "it differs from another one only in case, or in dots and dashes"
        else:
            hosts[name] = host
            taken.add(name.lower())
            continue
        out.problem(f"the address {host!r} of the destination {destination} is left out: {why}")
    return hosts


# ---- at a terminating gateway ----


def external_clusters(
    out: Output, destination: str, config: DestinationConfig, admin: AdminAddress | None
) -> dict[str, Message]:
    """The C{discovery} of each cluster of a destination, by the cluster's name."""
    by_name = {
        "type": "LOGICAL_DNS",
        "dns_lookup_family": lookup_family("LOGICAL_DNS", out.options.dual_stack),
        "dns_refresh_rate": duration(_LOOKUP_SECONDS * SECOND),
    }
    clusters = {}
    for name, host in _hosts_by_cluster(out, destination, config).items():
        if admin and (why := admin.refusal(host, config.port)):
            out.problem(f"the address {host!r} of the destination {destination} is left out: {why}")
        else:
            clusters[name] = fixed_endpoint(name, address(host, config.port)) | ({} if canonical_ip(host) else by_name)
    return clusters


# ---- at a sidecar ----


def add_destination_clusters(out: Output, destination: ExternalDestination) -> Steps[list[Egress]]:
    """Add the clusters that lead to the destination's gateways, and return its addresses."""
    settings, port = destination.settings, destination.config.port
    identity = str(ServiceID(out.options.trust_domain, out.options.datacenter, destination.name))
    egresses = []
    for name, host in _hosts_by_cluster(out, destination.name, destination.config).items():
        cluster = Cluster(
            name=name,
            protocol=destination.protocol,
            connect_timeout=settings.connect_timeout,
            tls=UpstreamTLS(sni=name, identities=(identity,)),
            limits=settings.limits,
            outlier_detection=outlier_detection(settings),
            is_target=True,
        )
        yield from add_cluster_with_instances(out, cluster, destination.gateways)
        dialed = canonical_ip(host) or host.lower().removesuffix(".")
        egresses.append(Egress(port, dialed, name, destination.name, destination.protocol, destination.request_timeout))
        yield
    return egresses


def unique_egresses(out: Output, egresses: Sequence[Egress], in_mesh: Collection[str]) -> Steps[list[Egress]]:
    """Of destinations with one address and port, keep the first. An address of a service in the mesh stays with it."""
    unique: dict[tuple[int, str, bool], Egress] = {}
    for egress in egresses:
        key = egress.port, egress.host, egress.protocol in HTTP_LIKE
        if egress.host in in_mesh or unique.setdefault(key, egress) is not egress:
            owner = "a service in the mesh" if egress.host in in_mesh else unique[key].destination
            out.problem(
                f"the address {egress.host} of the destination {egress.destination} is left out: it leads to {owner}"
            )
        yield
    return [*unique.values()]


def destination_chains(out: Output, egresses: Sequence[Egress], passthrough: str) -> Steps[list[Message]]:
    """
    The filter chains of the outbound listener. TCP is matched by the IP address, or by the server name of TLS. The HTTP
    destinations of one port share a chain, and are matched by the Host header.

    @param passthrough: the cluster for requests to other hosts; empty for none.
    """
    chains: list[Message | None] = []
    by_http_port: dict[int, list[Egress]] = {}
    for egress in egresses:
        if egress.protocol in HTTP_LIKE:
            by_http_port.setdefault(egress.port, []).append(egress)
        else:
            chains.append(out.part(_tcp_chain, f"filter chain {egress.cluster}", egress))
        yield
    for port, hosts in by_http_port.items():
        chains.append(out.part(_http_chain, f"filter chain for HTTP at port {port}", port, hosts, passthrough))
        yield
    return [chain for chain in chains if chain]


def _tcp_chain(out: Output, egress: Egress) -> Message:
    host_match = (
        {"prefix_ranges": prefix_ranges([egress.host])}
        if canonical_ip(egress.host)
        else {"server_names": [egress.host]}
    )
    filters = [tcp_proxy(out, f"upstream.{egress.cluster}", egress.cluster)]
    return prebuilt(
        "FilterChain", {"filter_chain_match": {"destination_port": egress.port, **host_match}, "filters": filters}
    )


def _http_chain(out: Output, port: int, egresses: Sequence[Egress], passthrough: str) -> Message:
    name = _cluster_name(out, "~http", str(port))
    virtual_hosts = []
    for egress in egresses:
        host = f"[{egress.host}]" if ":" in egress.host else egress.host
        timeout = duration(egress.request_timeout) if egress.request_timeout else None
        routes = [{"match": ANY_PATH, "route": {"cluster": egress.cluster, "timeout": timeout}}]
        virtual_hosts.append({"name": egress.cluster, "domains": [host, f"{host}:{port}"], "routes": routes})
    if passthrough:
        route = {"match": ANY_PATH, "route": {"cluster": passthrough, "timeout": NO_TIMEOUT}}
        virtual_hosts.append(any_host(passthrough, [route]))
    add_route_configuration(out, name, virtual_hosts, ignores_port=True)
    protocols = {egress.protocol for egress in egresses}
    protocol = protocols.pop() if len(protocols) == 1 else "http2"  # which also accepts HTTP/1.1
    filters = [http_connection_manager(out, f"upstream.{name}", protocol, name)]
    return prebuilt("FilterChain", {"filter_chain_match": {"destination_port": port}, "filters": filters})


def tls_inspectors(egresses: Sequence[Egress]) -> list[Message]:
    """
    The listener filter that finds server names, if any is needed. It waits for the client's first bytes, so it is
    disabled at all other ports: there the server may speak first, as MySQL does.
    """
    ports = {egress.port for egress in egresses if egress.protocol not in HTTP_LIKE and not canonical_ip(egress.host)}
    rules = [{"destination_port_range": {"start": port, "end": port + 1}} for port in sorted(ports)]
    if not rules:
        return []
    return [
        {**TLS_INSPECTOR, "filter_disabled": {"not_match": {"or_match": {"rules": rules}} if rules[1:] else rules[0]}}
    ]
