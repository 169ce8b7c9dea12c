"""
The part of Envoy's configuration API that proxies of the mesh need, as protobuf messages.

They are built from plain values with Envoy's field names, like the JSON in its documentation:

>>> encode_message("Cluster", name="local_app", type="STATIC")[:11]
b'\\n\\tlocal_app'

Source: Envoy's API reference, v3.
"""

from __future__ import annotations

from typing import Any

from txconsul.codec.gomsgpack import BadMessage
from txconsul.codec.protobuf import build_message, declare_messages, parse_message
from txconsul.errors import BadRequest

_MESSAGES = declare_messages(
    "envoy",
    """
enum DiscoveryType: STATIC STRICT_DNS LOGICAL_DNS EDS
enum LbPolicy: ROUND_ROBIN LEAST_REQUEST RING_HASH RANDOM NONE MAGLEV CLUSTER_PROVIDED
enum ApiVersion: AUTO V2 V3
enum HealthStatus: UNKNOWN HEALTHY UNHEALTHY
enum TrafficDirection: UNSPECIFIED INBOUND OUTBOUND
enum Action: ALLOW DENY
enum SanType: ANY_TYPE EMAIL DNS URI IP_ADDRESS
enum LookupFamily: BEST V4_ONLY V6_ONLY
enum AppendAction: APPEND_IF_EXISTS_OR_ADD ADD_IF_ABSENT OVERWRITE_IF_EXISTS_OR_ADD
enum TlsVersion: TLS_AUTO TLSv1_0 TLSv1_1 TLSv1_2 TLSv1_3
enum EscapedSlashes: IMPLEMENTATION_SPECIFIC_DEFAULT KEEP_UNCHANGED REJECT_REQUEST UNESCAPE_AND_REDIRECT \
UNESCAPE_AND_FORWARD
enum Underscores: ALLOW_HEADER REJECT_HEADER DROP_HEADER
enum ClientCertDetails: SANITIZE FORWARD_ONLY APPEND_FORWARD
BoolValue: 1 value bool
UInt32Value: 1 value uint32
UInt64Value: 1 value uint64
Percent: 1 value double
DeltaDiscoveryRequest: 1 node Node, 2 type_url, 3 resource_names_subscribe *, 4 resource_names_unsubscribe *, \
5 initial_resource_versions map, 6 response_nonce, 7 error_detail Status
DeltaDiscoveryResponse: 1 system_version_info, 2 resources Resource*, 4 type_url, 5 nonce, 6 removed_resources *
Resource: 1 version, 2 resource Any, 3 name
Status: 1 code int32, 2 message
Node: 1 id, 2 cluster, 3 metadata Struct
Address: 1 socket_address SocketAddress, 2 pipe Pipe
SocketAddress: 2 address, 3 port_value uint32?
Pipe: 1 path, 2 mode uint32
ConfigSource: 3 ads Ads, 6 resource_api_version ApiVersion
Ads
DataSource: 1 filename ?, 3 inline_string ?
TransportSocket: 1 name, 3 typed_config Any
HeaderValueOption: 1 header HeaderValue, 3 append_action AppendAction
HeaderValue: 1 key, 2 value
Cluster: 1 name, 2 type DiscoveryType?, 3 eds_cluster_config EdsClusterConfig, 4 connect_timeout Duration, \
6 lb_policy LbPolicy, 10 circuit_breakers CircuitBreakers, 16 dns_refresh_rate Duration, \
17 dns_lookup_family LookupFamily, 19 outlier_detection OutlierDetection, \
23 ring_hash_lb_config RingHashLbConfig, 24 transport_socket TransportSocket, 27 common_lb_config CommonLbConfig, \
28 alt_stat_name, 33 load_assignment ClusterLoadAssignment, 36 typed_extension_protocol_options map Any, \
37 least_request_lb_config LeastRequestLbConfig, 38 cluster_type CustomClusterType
EdsClusterConfig: 1 eds_config ConfigSource, 2 service_name
CommonLbConfig: 1 healthy_panic_threshold Percent
CustomClusterType: 1 name, 2 typed_config Any
AggregateCluster: 1 clusters *
RingHashLbConfig: 1 minimum_ring_size UInt64Value, 4 maximum_ring_size UInt64Value
LeastRequestLbConfig: 1 choice_count UInt32Value
CircuitBreakers: 1 thresholds Thresholds*
Thresholds: 2 max_connections UInt32Value, 3 max_pending_requests UInt32Value, 4 max_requests UInt32Value
OutlierDetection: 1 consecutive_5xx UInt32Value, 2 interval Duration, 3 base_ejection_time Duration, \
4 max_ejection_percent UInt32Value, 5 enforcing_consecutive_5xx UInt32Value
HttpProtocolOptions: 3 explicit_http_config ExplicitHttpConfig
ExplicitHttpConfig: 2 http2_protocol_options Http2ProtocolOptions
Http2ProtocolOptions
ClusterLoadAssignment: 1 cluster_name, 2 endpoints LocalityLbEndpoints*
EncodedAssignment: 1 cluster_name, 2 endpoints bytes*
LocalityLbEndpoints: 2 lb_endpoints LbEndpoint*
LbEndpoint: 1 endpoint Endpoint, 2 health_status HealthStatus, 4 load_balancing_weight UInt32Value
Endpoint: 1 address Address
Listener: 1 name, 2 address Address, 3 filter_chains FilterChain*, 9 listener_filters ListenerFilter*, \
16 traffic_direction TrafficDirection
FilterChain: 1 filter_chain_match FilterChainMatch, 3 filters Filter*, 6 transport_socket TransportSocket
FilterChainMatch: 11 server_names *
Filter: 1 name, 4 typed_config Any
ListenerFilter: 1 name, 3 typed_config Any
TlsInspector
SniCluster
TcpProxy: 1 stat_prefix, 2 cluster ?
ConnectionLimit: 1 stat_prefix, 2 max_connections UInt64Value
HttpConnectionManager: 2 stat_prefix, 3 rds Rds, 4 route_config RouteConfiguration, 5 http_filters Filter*, \
16 forward_client_cert_details ClientCertDetails, 17 set_current_client_cert_details CertDetails, \
23 upgrade_configs UpgradeConfig*, 30 normalize_path BoolValue, 33 merge_slashes bool, \
35 common_http_protocol_options HttpOptions, 45 path_with_escaped_slashes_action EscapedSlashes
HttpOptions: 5 headers_with_underscores_action Underscores
Rds: 1 config_source ConfigSource, 2 route_config_name
CertDetails: 1 subject BoolValue, 3 cert bool, 4 dns bool, 5 uri bool, 6 chain bool
UpgradeConfig: 1 upgrade_type
Router
GrpcStats: 3 stats_for_all_methods BoolValue
GrpcBridge
RouteConfiguration: 1 name, 2 virtual_hosts VirtualHost*, 7 validate_clusters BoolValue
VirtualHost: 1 name, 2 domains *, 3 routes Route*, 7 request_headers_to_add HeaderValueOption*, \
10 response_headers_to_add HeaderValueOption*, 11 response_headers_to_remove *, 13 request_headers_to_remove *
Route: 1 match RouteMatch, 2 route RouteAction, 9 request_headers_to_add HeaderValueOption*, \
10 response_headers_to_add HeaderValueOption*, 11 response_headers_to_remove *, 12 request_headers_to_remove *
RouteMatch: 1 prefix ?, 2 path ?, 4 case_sensitive BoolValue, 6 headers HeaderMatcher*, \
7 query_parameters QueryParameterMatcher*, 10 safe_regex RegexMatcher
RouteAction: 1 cluster ?, 3 weighted_clusters WeightedCluster, 5 prefix_rewrite, 7 auto_host_rewrite BoolValue, \
8 timeout Duration, 9 retry_policy RetryPolicy, 15 hash_policy HashPolicy*, 24 idle_timeout Duration
WeightedCluster: 1 clusters ClusterWeight*
ClusterWeight: 1 name, 2 weight UInt32Value, 4 request_headers_to_add HeaderValueOption*, \
5 response_headers_to_add HeaderValueOption*, 6 response_headers_to_remove *, 9 request_headers_to_remove *
RetryPolicy: 1 retry_on, 2 num_retries UInt32Value, 7 retriable_status_codes uint32*
HashPolicy: 1 header HashHeader, 2 cookie HashCookie, 3 connection_properties HashConnection, 4 terminal bool, \
5 query_parameter HashParameter
HashHeader: 1 header_name
HashCookie: 1 name, 2 ttl Duration, 3 path
HashConnection: 1 source_ip bool
HashParameter: 1 name
HeaderMatcher: 1 name, 7 present_match bool?, 8 invert_match bool, 13 string_match StringMatcher
QueryParameterMatcher: 1 name, 5 string_match StringMatcher, 6 present_match bool?
StringMatcher: 1 exact ?, 2 prefix ?, 3 suffix ?, 5 safe_regex RegexMatcher, 6 ignore_case bool, 7 contains ?
RegexMatcher: 2 regex
PathMatcher: 1 path StringMatcher
UpstreamTlsContext: 1 common_tls_context CommonTlsContext, 2 sni
DownstreamTlsContext: 1 common_tls_context CommonTlsContext, 2 require_client_certificate BoolValue
CommonTlsContext: 1 tls_params TlsParameters, 2 tls_certificates TlsCertificate*, \
3 validation_context ValidationContext, 4 alpn_protocols *
TlsParameters: 1 tls_minimum_protocol_version TlsVersion, 2 tls_maximum_protocol_version TlsVersion, \
3 cipher_suites *
TlsCertificate: 1 certificate_chain DataSource, 2 private_key DataSource
ValidationContext: 1 trusted_ca DataSource, 12 custom_validator_config Validator, \
15 match_typed_subject_alt_names SanMatcher*
Validator: 1 name, 2 typed_config Any
SpiffeValidator: 1 trust_domains TrustDomain*
TrustDomain: 1 name, 2 trust_bundle DataSource
SanMatcher: 1 san_type SanType, 2 matcher StringMatcher
NetworkRBAC: 1 rules Rules, 3 stat_prefix
HttpRBAC: 1 rules Rules
Rules: 1 action Action, 2 policies map Policy
Policy: 1 permissions Permission*, 2 principals Principal*
Permission: 1 and_rules Permissions, 2 or_rules Permissions, 3 any bool?, 4 header HeaderMatcher, \
8 not_rule Permission, 10 url_path PathMatcher
Permissions: 1 rules Permission*
Principal: 1 and_ids Principals, 2 or_ids Principals, 3 any bool?, 4 authenticated Authenticated, 8 not_id Principal
Principals: 1 ids Principal*
Authenticated: 2 principal_name StringMatcher
""",
)

_TYPES = {
    "AggregateCluster": "extensions.clusters.aggregate.v3.ClusterConfig",
    "Cluster": "config.cluster.v3.Cluster",
    "ClusterLoadAssignment": "config.endpoint.v3.ClusterLoadAssignment",
    "ConnectionLimit": "extensions.filters.network.connection_limit.v3.ConnectionLimit",
    "DownstreamTlsContext": "extensions.transport_sockets.tls.v3.DownstreamTlsContext",
    "GrpcBridge": "extensions.filters.http.grpc_http1_bridge.v3.Config",
    "GrpcStats": "extensions.filters.http.grpc_stats.v3.FilterConfig",
    "HttpConnectionManager": "extensions.filters.network.http_connection_manager.v3.HttpConnectionManager",
    "HttpProtocolOptions": "extensions.upstreams.http.v3.HttpProtocolOptions",
    "HttpRBAC": "extensions.filters.http.rbac.v3.RBAC",
    "Listener": "config.listener.v3.Listener",
    "NetworkRBAC": "extensions.filters.network.rbac.v3.RBAC",
    "RouteConfiguration": "config.route.v3.RouteConfiguration",
    "Router": "extensions.filters.http.router.v3.Router",
    "SniCluster": "extensions.filters.network.sni_cluster.v3.SniCluster",
    "SpiffeValidator": "extensions.transport_sockets.tls.v3.SPIFFECertValidatorConfig",
    "TcpProxy": "extensions.filters.network.tcp_proxy.v3.TcpProxy",
    "TlsInspector": "extensions.filters.listener.tls_inspector.v3.TlsInspector",
    "UpstreamTlsContext": "extensions.transport_sockets.tls.v3.UpstreamTlsContext",
}


def _url(name: str) -> str:
    return f"type.googleapis.com/envoy.{_TYPES[name]}"


#: The type URLs of the resources.
CLUSTER, ENDPOINT, LISTENER, ROUTE = map(_url, ("Cluster", "ClusterLoadAssignment", "Listener", "RouteConfiguration"))


def encode_message(message: str, **fields: object) -> bytes:
    """
    Encode one of Envoy's protobuf messages, by its name and fields.

    @raise ValueError: an unknown field, or a value of the wrong type.
    """
    data: bytes = build_message(_MESSAGES[message], **fields).SerializeToString(deterministic=True)
    return data


def pack_any(message: str, **fields: object) -> dict[str, object]:
    """A message as C{google.protobuf.Any}."""
    return {"type_url": _url(message), "value": encode_message(message, **fields)}


def read(message: str, data: bytes) -> Any:
    """
    Decode one of Envoy's protobuf messages, by its name.

    @raise BadRequest: it is malformed.
    """
    try:
        return parse_message(_MESSAGES[message], data)
    except BadMessage as error:
        raise BadRequest(str(error)) from None
