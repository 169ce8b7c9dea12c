"""
The addresses of a cluster's instances.

Instances with IP addresses are a resource of their own (EDS), which cannot have host names. So a cluster that needs
host names contains its instances, and Envoy resolves them.

Source: Consul's documentation of gateways; Envoy's API reference.
"""

from __future__ import annotations

from collections.abc import Sequence
from operator import add

from txconsul.basics.steps import Steps
from txconsul.connect.gateway_instances import host_and_port
from txconsul.connect.proxies.admin_address import AdminAddress
from txconsul.connect.proxies.envoy_protobuf import ENDPOINT, Message, declare, duration, prebuilt
from txconsul.connect.proxies.errors import BadSetting
from txconsul.features.envoy.resources.builders.addresses import address, is_ip, lookup_family
from txconsul.features.envoy.resources.builders.config_source import config_source
from txconsul.features.envoy.resources.builders.locality import DISTANCES, NO_LOCALITY, distance, priority_fields
from txconsul.features.envoy.resources.output import Output
from txconsul.language.duration import SECOND
from txconsul.language.host_port import PORT_MAX, join_address
from txconsul.records.base import Record
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.catalog.services import Locality
from txconsul.records.mesh.target_instances import health_and_weight

#: How often a host name is resolved.
_LOOKUP_SECONDS = 10
_INSTANCES_PER_STEP = 200

declare("""
ClusterLoadAssignment: 4 policy LoadAssignmentPolicy
LoadAssignmentPolicy: 3 overprovisioning_factor UInt32Value
""")

#: Envoy multiplies the share of healthy endpoints by this percentage, by default 140. While the result is below 100 %,
#: it sends the rest to the next priority or failover target, and may send it to unhealthy endpoints ("panic mode").
#: With this factor, one healthy endpoint in 100,000 gets all traffic.
_ONLY_HEALTHY = {"policy": prebuilt("LoadAssignmentPolicy", {"overprovisioning_factor": 10_000_000})}


class Instances(Record, frozen=True):
    """
    The instances of a cluster.

    @ivar use_wan: whether they are reached at their WAN addresses.
    @ivar only_passing: whether those with a warning count as unhealthy.
    @ivar resolves_all_names: whether Envoy resolves all host names, not only that of one healthy instance.
    @ivar lead_nowhere: whether they are gateways with no healthy instance behind them. Then all count as unhealthy.
    @ivar choose_instance: whether they are gateways that choose an instance for each connection, not each request.
    @ivar near: the proxy's locality, if the nearest healthy ones get all traffic.
    @ivar admin: the proxy's admin interface, if it connects without the mesh's TLS. Instances there are left out.
    @ivar missing_gateway: a datacenter on the way to them that is known to have no mesh gateway.
    @ivar may_be_incomplete: whether ACLs hide some of them, or their query fails and they are those of its last result.
    """

    nodes: Sequence[CheckServiceNode] = ()
    use_wan: bool = False
    only_passing: bool = False
    resolves_all_names: bool = False
    lead_nowhere: bool = False
    choose_instance: bool = False
    near: Locality | None = None
    admin: AdminAddress | None = None
    missing_gateway: str = ""
    may_be_incomplete: bool = False

    @property
    def has_healthy(self) -> bool:
        """Whether any of them gets traffic."""
        return any(health_and_weight(instance, only_passing=self.only_passing)[0] for instance in self.nodes)

    def healthy_addresses(self) -> frozenset[str]:
        """Return the addresses of those that get traffic, as their own datacenter has them."""
        healthy = (one for one in self.nodes if health_and_weight(one, only_passing=self.only_passing)[0])
        return frozenset(join_address(*host_and_port(one, use_wan=False)) for one in healthy)


def add_endpoints(out: Output, cluster: str, instances: Instances) -> Steps[Message]:
    """
    Add the endpoints of a cluster, unless the cluster has to contain them. Instances without a valid address are left
    out, or Envoy would refuse all.

    @return: the fields of Envoy's C{Cluster} by which it finds them.
    """
    near = instances.near
    if near is not None and not near.region:
        out.missing(NO_LOCALITY)
    # by their distance from the proxy
    by_ip: list[list[Message]] = [[] for _ in DISTANCES]
    by_name: list[list[Message]] = [[] for _ in DISTANCES]
    by_address: dict[tuple[str, int], tuple[list[Message], Message]] = {}
    for count, instance in enumerate(instances.nodes, 1):
        host, port = host_and_port(instance, use_wan=instances.use_wan)
        if instances.admin and (why := instances.admin.refusal(host, port)):
            out.problem(f"an instance of {cluster} is left out: {why}")
        elif host and 0 <= port <= PORT_MAX:
            endpoint = _endpoint(instance, host, port, instances)
            groups = by_ip if is_ip(host) else by_name
            # Envoy uses only the first instance at an address, which may be that of a replaced node.
            earlier = by_address.get((host, port))
            if earlier is None or earlier[1]["health_status"] != "HEALTHY":
                group = groups[0 if near is None else distance(near, instance)]
                by_address[host, port] = group, prebuilt("LbEndpoint", endpoint)
        if not count % _INSTANCES_PER_STEP:
            yield
    has_only_zones = all("%" in host for host, _ in by_address)
    for (host, _), (group, endpoint) in by_address.items():
        if "%" in host and not has_only_zones:  # Envoy would reject all if its machine lacks that interface
            out.problem(f"an instance of {cluster} is left out: its address {host!r} has a zone")
        else:
            group.append(endpoint)
    names, has_ips = [endpoint for group in by_name for endpoint in group], any(by_ip)
    healthy_names = [endpoint for endpoint in names if endpoint["health_status"] == "HEALTHY"]
    if not names or (has_ips and not healthy_names):
        out.add(ENDPOINT, load_assignment(cluster, *by_ip) | _ONLY_HEALTHY)
        return {"type": "EDS", "eds_cluster_config": {"eds_config": config_source(out.options.fetch_timeout)}}
    uses_all = has_ips or instances.resolves_all_names
    used_groups = map(add, by_name, by_ip, strict=False) if uses_all else [(healthy_names or names)[:1]]
    kind = "STRICT_DNS" if uses_all else "LOGICAL_DNS"
    return {
        "type": kind,
        "dns_refresh_rate": duration(_LOOKUP_SECONDS * SECOND),
        "dns_lookup_family": lookup_family(kind, out.options.dual_stack, "V4_PREFERRED" if has_ips else "V4_ONLY"),
        "load_assignment": load_assignment(cluster, *used_groups) | _ONLY_HEALTHY,
    }


def fixed_endpoint(cluster: str, target: Message, *fallbacks: Message) -> Message:
    """
    The fields of Envoy's C{Cluster} for one address.

    @param fallbacks: other addresses of the same program, which are tried if the first fails.
    @raise BadSetting: its port is invalid.
    """
    socket = target.get("socket_address")
    if socket and not 0 <= socket["port_value"] <= PORT_MAX:
        raise BadSetting(f"there is no port {socket['port_value']}")
    endpoint = {"address": target, "additional_addresses": [{"address": other} for other in fallbacks]}
    return {
        "type": "STATIC" if socket is None or is_ip(socket["address"]) else "STRICT_DNS",
        "load_assignment": load_assignment(cluster, [{"endpoint": endpoint}]),
    }


def load_assignment(cluster: str, *groups: list[Message]) -> Message:
    """Return Envoy's C{ClusterLoadAssignment}, with a priority for each group."""
    return {"cluster_name": cluster, **priority_fields(groups)}


def _endpoint(instance: CheckServiceNode, host: str, port: int, group: Instances) -> Message:
    """Envoy's C{LbEndpoint}. Unhealthy instances are included, so that their open connections continue."""
    is_healthy, weight = health_and_weight(instance, only_passing=group.only_passing)
    return {
        "endpoint": {"address": address(host, port)},
        "health_status": "HEALTHY" if is_healthy and not group.lead_nowhere else "UNHEALTHY",
        "load_balancing_weight": weight,
    }
