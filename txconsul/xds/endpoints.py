"""
The addresses of a cluster's instances.

Instances with IP addresses are sent as a separate resource. Envoy resolves host names itself: a cluster with host names
contains its instances, and has none with IP addresses.

Source: Consul's documentation of gateways; Envoy's API reference.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from ipaddress import ip_address
from typing import TypedDict

from txconsul.language.duration import SECOND
from txconsul.language.host_port import PORT_MAX
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.health import CRITICAL, WARNING
from txconsul.xds.envoy_protobuf import encode_message
from txconsul.xds.omitted import Omitted, ResourceSteps, omit_on_error
from txconsul.xds.proxy_config import DURATION_MAX

_CONNECT_SECONDS = 5
#: How often a host name is resolved.
_LOOKUP_SECONDS = 10
#: The highest weight in a valid registration. Envoy rejects a cluster whose weights add up to more than 32 bits.
_WEIGHT_MAX = 65_535
_INSTANCES_PER_STEP = 200
_IPV4 = re.compile(r"\.".join(["(?:25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])"] * 4))
ADS = {"ads": {}, "resource_api_version": "V3"}


class _SocketAddress(TypedDict):
    address: str
    port_value: int


class Address(TypedDict, total=False):
    """Envoy's C{Address}: a host and port, or a Unix socket."""

    socket_address: _SocketAddress
    pipe: dict[str, object]


def duration_fields(time: int) -> dict[str, int]:
    """
    Convert a duration to the fields of protobuf's C{Duration}.

    @param time: in ns; negative values become 0.
    """
    seconds, nanos = divmod(min(max(time, 0), DURATION_MAX), SECOND)
    return {"seconds": seconds, "nanos": nanos}


def timeout_fields(time: int = 0) -> dict[str, int]:
    """
    A cluster's connect timeout, as the fields of protobuf's C{Duration}.

    @param time: in ns; 0 or less for Consul's default.
    """
    return duration_fields(time if time > 0 else _CONNECT_SECONDS * SECOND)


def discovery_fields(
    name: str, nodes: Sequence[CheckServiceNode], *, is_far: bool = False, all_names: bool = False
) -> dict[str, object]:
    """
    The fields of Envoy's C{Cluster} for the discovery of these instances.

    @param is_far: whether they are in another datacenter.
    @param all_names: whether Envoy resolves all host names, not only that of one healthy instance.
    """
    by_dns = _instances_with_host_names(nodes, is_far=is_far)
    if not by_dns:
        return {"type": "EDS", "eds_cluster_config": {"eds_config": ADS}}
    if not all_names:
        healthy = [instance for instance in by_dns if CRITICAL not in {check.status for check in instance.checks or ()}]
        by_dns = (healthy or by_dns)[:1]
    return {
        "type": "STRICT_DNS" if all_names else "LOGICAL_DNS",
        "dns_refresh_rate": duration_fields(_LOOKUP_SECONDS * SECOND),
        "dns_lookup_family": "V4_ONLY",
        "load_assignment": {"cluster_name": name, "endpoints": [_endpoints(by_dns, is_far=is_far)]},
    }


def load_assignment(name: str, nodes: Sequence[CheckServiceNode], *, is_far: bool = False) -> ResourceSteps:
    """Envoy's C{ClusterLoadAssignment} of a cluster; nothing if the cluster itself contains its instances."""
    if _instances_with_host_names(nodes, is_far=is_far):
        return
    pieces = []
    for start in range(0, len(nodes), _INSTANCES_PER_STEP):
        yield None
        piece = _encode_endpoints(nodes[start : start + _INSTANCES_PER_STEP], is_far=is_far)
        if isinstance(piece, Omitted):
            yield name, piece
            return
        pieces.append(piece)
    # Protobuf reads concatenated messages as one, with the items of their lists.
    yield name, encode_message("EncodedAssignment", cluster_name=name, endpoints=[b"".join(pieces)])


@omit_on_error
def _encode_endpoints(nodes: Sequence[CheckServiceNode], *, is_far: bool) -> bytes:
    return encode_message("LocalityLbEndpoints", **_endpoints(nodes, is_far=is_far))


def _endpoints(nodes: Sequence[CheckServiceNode], *, is_far: bool) -> dict[str, object]:
    """Envoy's C{LocalityLbEndpoints}. Instances without a valid address are left out, or Envoy would refuse all."""
    usable = [instance for instance in nodes if _is_usable(*_host_and_port(instance, is_far=is_far))]
    return {"lb_endpoints": [endpoint(instance, is_far=is_far) for instance in usable]}


def _instances_with_host_names(nodes: Sequence[CheckServiceNode], *, is_far: bool) -> list[CheckServiceNode]:
    """The instances whose address is a host name."""
    by_dns = []
    for instance in nodes:
        host, port = _host_and_port(instance, is_far=is_far)
        if not is_ip(host) and _is_usable(host, port):
            by_dns.append(instance)
    return by_dns


def _is_usable(host: str, port: int) -> bool:
    return bool(host) and 0 <= port <= PORT_MAX


def is_ip(host: str) -> bool:
    """Whether this is an IP address, not a host name."""
    if ":" not in host:
        return _IPV4.fullmatch(host) is not None  # much faster than ip_address
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


def address(host: str, port: int) -> Address:
    """Envoy's C{Address}."""
    return {"socket_address": {"address": host, "port_value": port}}


def _host_and_port(instance: CheckServiceNode, *, is_far: bool) -> tuple[str, int]:
    node, service = instance.node, instance.service
    assert node is not None
    assert service is not None
    host, port = service.address or node.address, service.port
    if is_far:
        tagged = (service.tagged_addresses or {}).get("wan")
        if tagged is not None:
            host, port = tagged.address, tagged.port or port
        elif not service.address:
            host = (node.tagged_addresses or {}).get("wan", host)
    return host, port


def endpoint(instance: CheckServiceNode, *, is_far: bool) -> dict[str, object]:
    """
    Envoy's C{LbEndpoint}. Unhealthy instances are included, because Envoy must know them to avoid them.

    @param is_far: whether it is in another datacenter.
    """
    assert instance.service is not None
    statuses = {check.status for check in instance.checks or ()}
    weights = instance.service.weights
    weight = 1 if weights is None else weights.warning if WARNING in statuses else weights.passing
    return {
        "endpoint": {"address": address(*_host_and_port(instance, is_far=is_far))},
        "health_status": "UNHEALTHY" if CRITICAL in statuses or weight < 1 else "HEALTHY",
        "load_balancing_weight": {"value": min(max(1, weight), _WEIGHT_MAX)},
    }
