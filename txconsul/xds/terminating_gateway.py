"""
The configuration of a terminating gateway: services of the mesh connect through it to services outside. It presents the
certificates of those services, and enforces their intentions.

Source: Consul's documentation of C{terminating-gateway} entries; Envoy's API reference.
"""

from __future__ import annotations

from collections.abc import Iterator

from txconsul.connect.sni import internal_server_name
from txconsul.xds.bind_addresses import HostPort, gateway_addresses
from txconsul.xds.clusters import load_balancing_fields
from txconsul.xds.config_snapshot import ConfigSnapshot, LinkedService
from txconsul.xds.endpoints import address, discovery_fields, load_assignment, timeout_fields
from txconsul.xds.envoy_protobuf import encode_message, pack_any
from txconsul.xds.listeners import inbound_filter_chain, listener, tcp_proxy_filter, usable_server_names
from txconsul.xds.omitted import Omitted, Resource, ResourceSteps, omit_on_error
from txconsul.xds.routes import hash_policy_fields


def _server_name(inputs: ConfigSnapshot, linked: LinkedService, subset: str) -> str:
    return internal_server_name(inputs.roots.trust_domain, inputs.datacenter, linked.link.service.name, subset)


def clusters(inputs: ConfigSnapshot) -> Iterator[Resource]:
    """The clusters for each service and its subsets, by server name (SNI)."""
    for linked in inputs.linked:
        for subset in linked.instances:
            yield _server_name(inputs, linked, subset), _cluster(inputs, linked, subset)


@omit_on_error
def _cluster(inputs: ConfigSnapshot, linked: LinkedService, subset: str) -> bytes:
    name = _server_name(inputs, linked, subset)
    return encode_message(
        "Cluster",
        name=name,
        connect_timeout=timeout_fields(linked.resolver.connect_timeout),
        outlier_detection={},
        transport_socket=_upstream_tls(linked),
        **load_balancing_fields(linked.resolver.load_balancer),
        **discovery_fields(name, linked.instances[subset], all_names=inputs.looks_up_all_names),
    )


def _upstream_tls(linked: LinkedService) -> dict[str, object] | None:
    """TLS to the service itself, if the gateway's entry has a CA file."""
    link = linked.link
    if not link.ca_file:
        return None
    trust: dict[str, object] = {"trusted_ca": {"filename": link.ca_file}}
    if link.sni:
        kinds = ("URI", "DNS", "EMAIL", "IP_ADDRESS")
        trust["match_typed_subject_alt_names"] = [{"san_type": kind, "matcher": {"exact": link.sni}} for kind in kinds]
    certificates = [{"certificate_chain": {"filename": link.cert_file}, "private_key": {"filename": link.key_file}}]
    context = {"tls_certificates": certificates if link.cert_file else [], "validation_context": trust}
    return {"name": "tls", "typed_config": pack_any("UpstreamTlsContext", common_tls_context=context, sni=link.sni)}


def endpoints(inputs: ConfigSnapshot) -> ResourceSteps:
    """The instances of each cluster, except those that Envoy resolves by DNS."""
    for linked in inputs.linked:
        for subset, nodes in linked.instances.items():
            yield from load_assignment(_server_name(inputs, linked, subset), nodes)


def listeners(inputs: ConfigSnapshot) -> ResourceSteps:
    """
    One listener for each address. The server name (SNI) selects the service; connections without a known one are
    closed.
    """
    by_name = {}
    for linked in inputs.linked:
        for subset in linked.instances:
            by_name[_server_name(inputs, linked, subset)] = _filter_chain(inputs, linked, subset)
            yield None
    usable, chains = {*usable_server_names(by_name)}, []
    for name in sorted(by_name):
        chain = by_name[name] if name in usable else Omitted("Envoy would reject this server name")
        if isinstance(chain, Omitted):
            yield name, chain
        else:
            chains.append(chain)
    for address_name, host_port in gateway_addresses(inputs.service).items():
        if isinstance(host_port, Omitted):
            yield address_name, host_port
        else:
            name = f"{address_name}:{host_port[0]}:{host_port[1]}"
            yield name, _listener(name, address_name, host_port, chains)


@omit_on_error
def _listener(name: str, address_name: str, host_port: HostPort, chains: list[dict[str, object]]) -> bytes | Omitted:
    unknown = {"filters": [tcp_proxy_filter(f"terminating_gateway.{address_name}")]}
    return listener(name, address(*host_port), [*chains, unknown], "INBOUND", by_name=True)


@omit_on_error
def _filter_chain(inputs: ConfigSnapshot, linked: LinkedService, subset: str) -> dict[str, object]:
    name, service = _server_name(inputs, linked, subset), linked.link.service.name
    action = {"cluster": name, **hash_policy_fields(linked.resolver.load_balancer)}
    if linked.link.auto_host_rewrite:
        action["auto_host_rewrite"] = {"value": True}
    prefix = f"upstream.{service}.default.default.{inputs.datacenter}"
    chain = inbound_filter_chain(inputs, linked.leaf, linked.intentions, linked.protocol, action, prefix)
    return {**chain, "filter_chain_match": {"server_names": [name]}}
