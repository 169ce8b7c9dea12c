"""
The builder of all clusters.

Source: Consul's documentation of the discovery chain and of proxy configuration; Envoy's API reference.
"""

from __future__ import annotations

from txconsul.basics.steps import Steps
from txconsul.connect.envoy_validation import UINT32_MAX
from txconsul.connect.proxies.envoy_protobuf import CLUSTER, Message, duration, typed
from txconsul.connect.proxies.proxy_config import UpstreamSettings
from txconsul.features.envoy.resources.builders.endpoints import Instances, add_endpoints
from txconsul.features.envoy.resources.builders.secrets import UpstreamTLS, upstream_tls
from txconsul.features.envoy.resources.output import Output
from txconsul.language.duration import SECOND
from txconsul.records.base import Record
from txconsul.records.config_entry.balancing import LoadBalancer

_CONNECT_SECONDS = 5
#: How long new requests may use a connection through mesh gateways, whose instance may have failed unnoticed.
_RENEWAL_SECONDS = 30
_HTTP_OPTIONS = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions"
#: Envoy's limits: the minimum number of choices for least_request, and the maximum ring size.
_CHOICES_MIN, _RING_MAX = 2, 8_388_608
#: Envoy's default for the minimum ring size.
_RING_DEFAULT = 1024
_POLICIES = ("least_request", "maglev", "random", "ring_hash", "round_robin")


class Cluster(Record, frozen=True):
    """
    How a proxy connects to a group of instances.

    @ivar connect_timeout: in ns; 0 or less for Consul's default.
    @ivar tls: mutual TLS in the mesh, or Envoy's C{TransportSocket}; None to forward the bytes as they are.
    @ivar limits: the thresholds of circuit breakers, by Envoy's names.
    @ivar outlier_detection: Envoy's C{OutlierDetection}; None if instances are never ejected.
    @ivar keepalive: Envoy's C{TcpKeepalive}.
    @ivar is_target: whether it belongs to a discovery chain. Then unhealthy instances get no traffic, even if all are.
    @ivar stat_name: the name of such a cluster in metrics and access logs, if that differs.
    @ivar renews_connections: whether HTTP connections are replaced regularly. Requests under way are completed.
    @ivar healthy_behind: the healthy instances behind its gateways, if connections are replaced only when one fails.
    """

    name: str
    protocol: str = "tcp"
    connect_timeout: int = 0
    tls: UpstreamTLS | Message | None = None
    limits: dict[str, int] = {}
    outlier_detection: Message | None = None
    load_balancer: LoadBalancer | None = None
    keepalive: dict[str, int] | None = None
    is_target: bool = False
    stat_name: str = ""
    renews_connections: bool = False
    healthy_behind: frozenset[str] | None = None


def add_cluster_with_instances(out: Output, cluster: Cluster, instances: Instances) -> Steps[None]:
    """Add a cluster and its endpoints, as two parts: the instances change often, and many proxies have the same."""
    near = instances.near
    # Only a few parts with one name are shared, and a server may configure proxies in many zones.
    name = f"cluster {cluster.name}" + (f" for {near.region}/{near.zone}" if near and near.region else "")
    discovery = yield from out.part_in_steps(add_endpoints, name, cluster.name, instances)
    if discovery is not None:
        out.part(add_cluster, f"cluster {cluster.name}", cluster, discovery)


def add_cluster(out: Output, cluster: Cluster, discovery: Message) -> None:
    """
    Add a cluster.

    @param discovery: the fields of Envoy's C{Cluster} by which it finds the instances, such as C{type}.
    """
    message: Message = {
        "name": cluster.name,
        "connect_timeout": duration(
            cluster.connect_timeout if cluster.connect_timeout > 0 else _CONNECT_SECONDS * SECOND
        ),
        "transport_socket": upstream_tls(out, cluster.tls) if isinstance(cluster.tls, UpstreamTLS) else cluster.tls,
        "outlier_detection": cluster.outlier_detection,
        **_load_balancing_fields(cluster.load_balancer),
    }
    if cluster.is_target:
        message |= {
            "alt_stat_name": cluster.stat_name or cluster.name,
            "common_lb_config": {"healthy_panic_threshold": {}},
        }
    if cluster.limits:
        message["circuit_breakers"] = {"thresholds": [cluster.limits]}
    if cluster.keepalive is not None:
        message["upstream_connection_options"] = {"tcp_keepalive": cluster.keepalive}
    if cluster.protocol in ("http2", "grpc") or (cluster.protocol == "http" and cluster.renews_connections):
        version = "http_protocol_options" if cluster.protocol == "http" else "http2_protocol_options"
        common = (
            {"max_connection_duration": duration(_RENEWAL_SECONDS * SECOND)} if cluster.renews_connections else None
        )
        options = typed("HttpProtocolOptions", common_http_protocol_options=common, explicit_http_config={version: {}})
        message["typed_extension_protocol_options"] = {_HTTP_OPTIONS: options}
    out.add(CLUSTER, message | discovery, healthy_behind=cluster.healthy_behind)


def aggregate(name: str, clusters: list[str]) -> Message:
    """The C{discovery} of a cluster that uses the first of these clusters with a healthy instance."""
    cluster_type = {"name": "envoy.clusters.aggregate", "typed_config": typed("AggregateCluster", clusters=clusters)}
    return {"alt_stat_name": name, "lb_policy": "CLUSTER_PROVIDED", "cluster_type": cluster_type}


def outlier_detection(settings: UpstreamSettings) -> Message:
    """Envoy's C{OutlierDetection} for the passive health check of an upstream."""
    return {**settings.ejection_counts, **{name: duration(time) for name, time in settings.ejection_times.items()}}


def _load_balancing_fields(balancer: LoadBalancer | None) -> Message:
    if balancer is None or balancer.policy not in _POLICIES:
        return {}
    fields: Message = {"lb_policy": balancer.policy.upper()}
    if balancer.least_request_config is not None:
        choices = min(max(balancer.least_request_config.choice_count, _CHOICES_MIN), UINT32_MAX)
        fields["least_request_lb_config"] = {"choice_count": choices}
    ring = balancer.ring_hash_config
    if ring is not None:
        maximum = min(ring.maximum_ring_size or _RING_MAX, _RING_MAX)
        minimum = min(ring.minimum_ring_size or _RING_DEFAULT, maximum)
        fields["ring_hash_lb_config"] = {"minimum_ring_size": minimum, "maximum_ring_size": maximum}
    return fields
