"""
The fields of Envoy's resources that the extension C{builtin/property-override} may change.

The four resources are complete; of their nested messages there are those that users commonly change. Fields of other
messages are not checked.

Source: the protobuf descriptors of Envoy's API, v3.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache
from typing import NamedTuple

#: By their names in patches.
RESOURCES = {
    "cluster": "Cluster",
    "cluster-load-assignment": "ClusterLoadAssignment",
    "listener": "Listener",
    "route": "RouteConfiguration",
}

#: A field without a type is a string; C{*} marks a list; C{number} and C{bool} also represent Google's wrapper types.
_FIELDS = """
envoy.config.cluster.v3.Cluster: transport_socket_matches TransportSocketMatch*, name, alt_stat_name, type enum, \
cluster_type CustomClusterType, eds_cluster_config EdsClusterConfig, connect_timeout Duration, \
per_connection_buffer_limit_bytes number, lb_policy enum, load_assignment ClusterLoadAssignment, health_checks \
HealthCheck*, max_requests_per_connection number, circuit_breakers CircuitBreakers, upstream_http_protocol_options \
UpstreamHttpProtocolOptions, common_http_protocol_options HttpProtocolOptions, http_protocol_options \
Http1ProtocolOptions, http2_protocol_options Http2ProtocolOptions, typed_extension_protocol_options map, \
dns_refresh_rate Duration, dns_failure_refresh_rate RefreshRate, respect_dns_ttl bool, dns_lookup_family enum, \
dns_resolvers Address*, use_tcp_for_dns_lookups bool, dns_resolution_config DnsResolutionConfig, \
typed_dns_resolver_config TypedExtensionConfig, wait_for_warm_on_init bool, outlier_detection OutlierDetection, \
cleanup_interval Duration, upstream_bind_config BindConfig, lb_subset_config LbSubsetConfig, ring_hash_lb_config \
RingHashLbConfig, maglev_lb_config MaglevLbConfig, original_dst_lb_config OriginalDstLbConfig, \
least_request_lb_config LeastRequestLbConfig, round_robin_lb_config RoundRobinLbConfig, common_lb_config \
CommonLbConfig, transport_socket TransportSocket, metadata Metadata, protocol_selection enum, \
upstream_connection_options UpstreamConnectionOptions, close_connections_on_host_health_failure bool, \
ignore_health_on_host_removal bool, filters Filter*, load_balancing_policy LoadBalancingPolicy, lrs_server \
ConfigSource, track_timeout_budgets bool, upstream_config TypedExtensionConfig, track_cluster_stats \
TrackClusterStats, preconnect_policy PreconnectPolicy, connection_pool_per_downstream_connection bool
envoy.config.endpoint.v3.ClusterLoadAssignment: cluster_name, endpoints LocalityLbEndpoints*, named_endpoints map, \
policy Policy
envoy.config.listener.v3.Listener: name, address Address, additional_addresses AdditionalAddress*, stat_prefix, \
filter_chains FilterChain*, filter_chain_matcher Matcher, use_original_dst bool, default_filter_chain FilterChain, \
per_connection_buffer_limit_bytes number, metadata Metadata, deprecated_v1 DeprecatedV1, drain_type enum, \
listener_filters ListenerFilter*, listener_filters_timeout Duration, continue_on_listener_filters_timeout bool, \
transparent bool, freebind bool, socket_options SocketOption*, tcp_fast_open_queue_length number, traffic_direction \
enum, udp_listener_config UdpListenerConfig, api_listener ApiListener, connection_balance_config \
ConnectionBalanceConfig, reuse_port bool, enable_reuse_port bool, access_log AccessLog*, tcp_backlog_size number, \
max_connections_to_accept_per_socket_event number, bind_to_port bool, internal_listener InternalListenerConfig, \
enable_mptcp bool, ignore_global_conn_limit bool
envoy.config.route.v3.RouteConfiguration: name, virtual_hosts VirtualHost*, vhds Vhds, internal_only_headers *, \
response_headers_to_add HeaderValueOption*, response_headers_to_remove *, request_headers_to_add HeaderValueOption*, \
request_headers_to_remove *, most_specific_header_mutations_wins bool, validate_clusters bool, \
max_direct_response_body_size_bytes number, cluster_specifier_plugins ClusterSpecifierPlugin*, \
request_mirror_policies RequestMirrorPolicy*, ignore_port_in_host_matching bool, \
ignore_path_parameters_in_path_matching bool, typed_per_filter_config map, metadata Metadata
google.protobuf.Duration: seconds number, nanos number
envoy.config.cluster.v3.CircuitBreakers: thresholds Thresholds*, per_host_thresholds Thresholds*
envoy.config.core.v3.HttpProtocolOptions: idle_timeout Duration, max_connection_duration Duration, max_headers_count \
number, max_stream_duration Duration, headers_with_underscores_action enum, max_requests_per_connection number
envoy.config.core.v3.Http2ProtocolOptions: hpack_table_size number, max_concurrent_streams number, \
initial_stream_window_size number, initial_connection_window_size number, allow_connect bool, allow_metadata bool, \
max_outbound_frames number, max_outbound_control_frames number, max_consecutive_inbound_frames_with_empty_payload \
number, max_inbound_priority_frames_per_stream number, max_inbound_window_update_frames_per_data_frame_sent number, \
stream_error_on_invalid_http_messaging bool, override_stream_error_on_invalid_http_message bool, \
custom_settings_parameters SettingsParameter*, connection_keepalive KeepaliveSettings, use_oghttp2_codec bool
envoy.config.cluster.v3.Cluster.RefreshRate: base_interval Duration, max_interval Duration
envoy.config.cluster.v3.OutlierDetection: consecutive_5xx number, interval Duration, base_ejection_time Duration, \
max_ejection_percent number, enforcing_consecutive_5xx number, enforcing_success_rate number, \
success_rate_minimum_hosts number, success_rate_request_volume number, success_rate_stdev_factor number, \
consecutive_gateway_failure number, enforcing_consecutive_gateway_failure number, split_external_local_origin_errors \
bool, consecutive_local_origin_failure number, enforcing_consecutive_local_origin_failure number, \
enforcing_local_origin_success_rate number, failure_percentage_threshold number, enforcing_failure_percentage number, \
enforcing_failure_percentage_local_origin number, failure_percentage_minimum_hosts number, \
failure_percentage_request_volume number, max_ejection_time Duration, max_ejection_time_jitter Duration, \
successful_active_health_check_uneject_host bool
envoy.config.cluster.v3.Cluster.RingHashLbConfig: minimum_ring_size number, hash_function enum, maximum_ring_size \
number
envoy.config.cluster.v3.Cluster.MaglevLbConfig: table_size number
envoy.config.cluster.v3.Cluster.LeastRequestLbConfig: choice_count number, active_request_bias RuntimeDouble, \
slow_start_config SlowStartConfig
envoy.config.cluster.v3.Cluster.RoundRobinLbConfig: slow_start_config SlowStartConfig
envoy.config.cluster.v3.Cluster.CommonLbConfig: healthy_panic_threshold Percent, zone_aware_lb_config \
ZoneAwareLbConfig, locality_weighted_lb_config LocalityWeightedLbConfig, update_merge_window Duration, \
ignore_new_hosts_until_first_hc bool, close_connections_on_host_set_change bool, consistent_hashing_lb_config \
ConsistentHashingLbConfig, override_host_status HealthStatusSet
envoy.config.cluster.v3.UpstreamConnectionOptions: tcp_keepalive TcpKeepalive, \
set_local_interface_name_on_upstream_connections bool
envoy.config.cluster.v3.Cluster.PreconnectPolicy: per_upstream_preconnect_ratio number, predictive_preconnect_ratio \
number
envoy.config.endpoint.v3.ClusterLoadAssignment.Policy: drop_overloads DropOverload*, overprovisioning_factor number, \
endpoint_stale_after Duration, weighted_priority_health bool
envoy.config.core.v3.RuntimeDouble: default_value number, runtime_key
envoy.config.cluster.v3.Cluster.SlowStartConfig: slow_start_window Duration, aggression RuntimeDouble, \
min_weight_percent Percent
envoy.type.v3.Percent: value number
envoy.config.cluster.v3.Cluster.CommonLbConfig.ZoneAwareLbConfig: routing_enabled Percent, min_cluster_size number, \
fail_traffic_on_panic bool
envoy.config.cluster.v3.Cluster.CommonLbConfig.ConsistentHashingLbConfig: use_hostname_for_hashing bool, \
hash_balance_factor number
envoy.config.core.v3.TcpKeepalive: keepalive_probes number, keepalive_time number, keepalive_interval number
"""


class MessageType(NamedTuple):
    """
    @ivar name: the full name.
    @ivar fields: names and types, in the order of the API.
    """

    name: str
    fields: Mapping[str, str]


@cache
def _messages() -> dict[str, MessageType]:
    messages = {}
    for line in _FIELDS.strip().splitlines():
        name, _, fields = line.partition(":")
        typed = [field.split() for field in fields.split(",")]
        messages[name.rpartition(".")[2]] = MessageType(name, {field: (of or ["string"])[0] for field, *of in typed})
    return messages


def message(name: str) -> MessageType | None:
    """A message by its short name; None if its fields are not listed here."""
    return _messages().get(name)
