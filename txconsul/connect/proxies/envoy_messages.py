"""
The messages of Envoy's API that the shared builders use. A feature declares further messages and fields in its own
module, with L{txconsul.connect.proxies.envoy_protobuf.declare}, which also describes the format.

Source: Envoy's API reference, v3.
"""

TABLE = """
enum DiscoveryType: STATIC STRICT_DNS LOGICAL_DNS EDS ORIGINAL_DST
enum LbPolicy: ROUND_ROBIN LEAST_REQUEST RING_HASH RANDOM MAGLEV=5 CLUSTER_PROVIDED
enum ApiVersion: AUTO V2 V3
enum HealthStatus: UNKNOWN HEALTHY UNHEALTHY
enum TrafficDirection: UNSPECIFIED INBOUND OUTBOUND
enum Action: ALLOW DENY
enum SanType: SAN_TYPE_UNSPECIFIED EMAIL DNS URI IP_ADDRESS
enum LookupFamily: AUTO V4_ONLY V6_ONLY V4_PREFERRED ALL
enum AppendAction: APPEND_IF_EXISTS_OR_ADD ADD_IF_ABSENT OVERWRITE_IF_EXISTS_OR_ADD
enum TlsVersion: TLS_AUTO TLSv1_0 TLSv1_1 TLSv1_2 TLSv1_3
enum EscapedSlashes: IMPLEMENTATION_SPECIFIC_DEFAULT KEEP_UNCHANGED REJECT_REQUEST UNESCAPE_AND_REDIRECT
    UNESCAPE_AND_FORWARD
enum Underscores: ALLOW REJECT_REQUEST DROP_HEADER
enum ClientCertDetails: SANITIZE FORWARD_ONLY APPEND_FORWARD SANITIZE_SET ALWAYS_FORWARD_ONLY

Percent: 1 value double
DeltaDiscoveryRequest = envoy.service.discovery.v3.DeltaDiscoveryRequest: 1 node Node, 2 type_url,
    3 resource_names_subscribe *, 4 resource_names_unsubscribe *, 5 initial_resource_versions map, 6 response_nonce,
    7 error_detail Status
DeltaDiscoveryResponse = envoy.service.discovery.v3.DeltaDiscoveryResponse: 1 system_version_info,
    2 resources Resource*, 4 type_url, 5 nonce, 6 removed_resources *
Resource: 1 version, 2 resource Any, 3 name
Status: 1 code int32, 2 message
Node: 1 id, 2 cluster, 3 metadata Struct

Address: 1 socket_address SocketAddress, 2 pipe Pipe
AdditionalAddress: 1 address Address
SocketAddress: 2 address, 3 port_value uint32
Pipe: 1 path, 2 mode uint32
ConfigSource: 3 ads Ads, 4 initial_fetch_timeout Duration, 6 resource_api_version ApiVersion
Ads
DataSource: 1 filename, 3 inline_string
TransportSocket: 1 name, 3 typed_config Any
HeaderValueOption: 1 header HeaderValue, 3 append_action AppendAction
HeaderValue: 1 key, 2 value

Cluster = envoy.config.cluster.v3.Cluster: 1 name, 2 type DiscoveryType, 3 eds_cluster_config EdsClusterConfig,
    4 connect_timeout Duration, 6 lb_policy LbPolicy, 10 circuit_breakers CircuitBreakers, 16 dns_refresh_rate Duration,
    17 dns_lookup_family LookupFamily, 19 outlier_detection OutlierDetection, 23 ring_hash_lb_config RingHashLbConfig,
    24 transport_socket TransportSocket, 27 common_lb_config CommonLbConfig, 28 alt_stat_name,
    30 upstream_connection_options UpstreamConnectionOptions, 33 load_assignment ClusterLoadAssignment,
    36 typed_extension_protocol_options map Any, 37 least_request_lb_config LeastRequestLbConfig,
    38 cluster_type CustomClusterType
UpstreamConnectionOptions: 1 tcp_keepalive TcpKeepalive
TcpKeepalive: 1 keepalive_probes UInt32Value, 2 keepalive_time UInt32Value, 3 keepalive_interval UInt32Value
EdsClusterConfig: 1 eds_config ConfigSource, 2 service_name
CommonLbConfig: 1 healthy_panic_threshold Percent
CustomClusterType: 1 name, 2 typed_config Any
AggregateCluster = envoy.extensions.clusters.aggregate.v3.ClusterConfig: 1 clusters *
RingHashLbConfig: 1 minimum_ring_size UInt64Value, 4 maximum_ring_size UInt64Value
LeastRequestLbConfig: 1 choice_count UInt32Value
CircuitBreakers: 1 thresholds Thresholds*
Thresholds: 2 max_connections UInt32Value, 3 max_pending_requests UInt32Value, 4 max_requests UInt32Value,
    5 max_retries UInt32Value
OutlierDetection: 1 consecutive_5xx UInt32Value, 2 interval Duration, 3 base_ejection_time Duration,
    4 max_ejection_percent UInt32Value, 5 enforcing_consecutive_5xx UInt32Value,
    10 consecutive_gateway_failure UInt32Value, 11 enforcing_consecutive_gateway_failure UInt32Value
HttpProtocolOptions = envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
    1 common_http_protocol_options HttpOptions, 3 explicit_http_config ExplicitHttpConfig
ExplicitHttpConfig: 1 http_protocol_options Http1ProtocolOptions, 2 http2_protocol_options Http2ProtocolOptions
Http1ProtocolOptions
Http2ProtocolOptions

ClusterLoadAssignment = envoy.config.endpoint.v3.ClusterLoadAssignment: 1 cluster_name, 2 endpoints LocalityLbEndpoints*
LocalityLbEndpoints: 2 lb_endpoints LbEndpoint*
LbEndpoint: 1 endpoint Endpoint, 2 health_status HealthStatus, 4 load_balancing_weight UInt32Value
Endpoint: 1 address Address, 4 additional_addresses AdditionalAddress*

Listener = envoy.config.listener.v3.Listener: 1 name, 2 address Address, 3 filter_chains FilterChain*,
    6 metadata Metadata, 9 listener_filters ListenerFilter*, 16 traffic_direction TrafficDirection,
    20 connection_balance_config ConnectionBalanceConfig, 25 default_filter_chain FilterChain,
    33 additional_addresses AdditionalAddress*
ConnectionBalanceConfig: 1 exact_balance ExactBalance
ExactBalance
FilterChain: 1 filter_chain_match FilterChainMatch, 3 filters Filter*, 5 metadata Metadata,
    6 transport_socket TransportSocket, 9 transport_socket_connect_timeout Duration
Metadata: 1 filter_metadata map Struct
FilterChainMatch: 11 server_names *
Filter: 1 name, 4 typed_config Any
ListenerFilter: 1 name, 3 typed_config Any
TlsInspector = envoy.extensions.filters.listener.tls_inspector.v3.TlsInspector
SniCluster = envoy.extensions.filters.network.sni_cluster.v3.SniCluster
TcpProxy = envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy: 1 stat_prefix, 2 cluster, 8 idle_timeout Duration
ConnectionLimit = envoy.extensions.filters.network.connection_limit.v3.ConnectionLimit: 1 stat_prefix,
    2 max_connections UInt64Value

HttpConnectionManager = envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager:
    2 stat_prefix, 3 rds Rds, 4 route_config RouteConfiguration, 5 http_filters HttpFilter*,
    9 http2_protocol_options Http2ProtocolOptions, 16 forward_client_cert_details ClientCertDetails,
    17 set_current_client_cert_details CertDetails, 23 upgrade_configs UpgradeConfig*,
    29 max_request_headers_kb UInt32Value, 30 normalize_path BoolValue, 33 merge_slashes bool,
    35 common_http_protocol_options HttpOptions, 45 path_with_escaped_slashes_action EscapedSlashes
HttpFilter: 1 name, 4 typed_config Any
FilterConfig = envoy.config.core.v3.TypedExtensionConfig: 1 name, 2 typed_config Any
HttpOptions: 3 max_connection_duration Duration, 5 headers_with_underscores_action Underscores
Rds: 1 config_source ConfigSource, 2 route_config_name
CertDetails: 1 subject BoolValue, 3 cert bool, 4 dns bool, 5 uri bool, 6 chain bool
UpgradeConfig: 1 upgrade_type
Router = envoy.extensions.filters.http.router.v3.Router
GrpcStats = envoy.extensions.filters.http.grpc_stats.v3.FilterConfig: 3 stats_for_all_methods BoolValue
GrpcBridge = envoy.extensions.filters.http.grpc_http1_bridge.v3.Config
HeaderToMetadata = envoy.extensions.filters.http.header_to_metadata.v3.Config: 1 request_rules HeaderToMetadataRule*
HeaderToMetadataRule: 1 header, 2 on_header_present MetadataPair
MetadataPair: 1 metadata_namespace, 2 key, 6 regex_value_rewrite RegexMatchAndSubstitute
RegexMatchAndSubstitute: 1 pattern RegexMatcher, 2 substitution

RouteConfiguration = envoy.config.route.v3.RouteConfiguration: 1 name, 2 virtual_hosts VirtualHost*,
    5 response_headers_to_remove *, 7 validate_clusters BoolValue, 8 request_headers_to_remove *,
    14 ignore_port_in_host_matching bool
VirtualHost: 1 name, 2 domains *, 3 routes Route*, 7 request_headers_to_add HeaderValueOption*,
    10 response_headers_to_add HeaderValueOption*, 11 response_headers_to_remove *, 13 request_headers_to_remove *
Route: 1 match RouteMatch, 2 route RouteAction, 9 request_headers_to_add HeaderValueOption*,
    10 response_headers_to_add HeaderValueOption*, 11 response_headers_to_remove *, 12 request_headers_to_remove *
RouteMatch: 1 prefix, 2 path, 4 case_sensitive BoolValue, 6 headers HeaderMatcher*,
    7 query_parameters QueryParameterMatcher*, 10 safe_regex RegexMatcher
RouteAction: 1 cluster, 3 weighted_clusters WeightedCluster, 5 prefix_rewrite, 7 auto_host_rewrite BoolValue,
    8 timeout Duration, 9 retry_policy RetryPolicy, 15 hash_policy HashPolicy*, 24 idle_timeout Duration
WeightedCluster: 1 clusters ClusterWeight*
ClusterWeight: 1 name, 2 weight UInt32Value, 4 request_headers_to_add HeaderValueOption*,
    5 response_headers_to_add HeaderValueOption*, 6 response_headers_to_remove *, 9 request_headers_to_remove *
RetryPolicy: 1 retry_on, 2 num_retries UInt32Value, 5 retry_host_predicate RetryHostPredicate*,
    6 host_selection_retry_max_attempts int64, 7 retriable_status_codes uint32*
RetryHostPredicate: 1 name, 3 typed_config Any
PreviousHosts = envoy.extensions.retry.host.previous_hosts.v3.PreviousHostsPredicate
HashPolicy: 1 header HashHeader, 2 cookie HashCookie, 3 connection_properties HashConnection, 4 terminal bool,
    5 query_parameter HashParameter
HashHeader: 1 header_name
HashCookie: 1 name, 2 ttl Duration, 3 path
HashConnection: 1 source_ip bool
HashParameter: 1 name
HeaderMatcher: 1 name, 7 present_match bool, 8 invert_match bool, 13 string_match StringMatcher
QueryParameterMatcher: 1 name, 5 string_match StringMatcher, 6 present_match bool
StringMatcher: 1 exact, 2 prefix, 3 suffix, 5 safe_regex RegexMatcher, 6 ignore_case bool, 7 contains
RegexMatcher: 2 regex
PathMatcher: 1 path StringMatcher

UpstreamTlsContext = envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext:
    1 common_tls_context CommonTlsContext, 2 sni
DownstreamTlsContext = envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext:
    1 common_tls_context CommonTlsContext, 2 require_client_certificate BoolValue
CommonTlsContext: 1 tls_params TlsParameters, 2 tls_certificates TlsCertificate*,
    3 validation_context ValidationContext, 4 alpn_protocols *, 6 tls_certificate_sds_secret_configs SdsSecretConfig*,
    7 validation_context_sds_secret_config SdsSecretConfig, 8 combined_validation_context CombinedValidationContext
CombinedValidationContext: 1 default_validation_context ValidationContext,
    2 validation_context_sds_secret_config SdsSecretConfig
SdsSecretConfig: 1 name, 2 sds_config ConfigSource
Secret = envoy.extensions.transport_sockets.tls.v3.Secret: 1 name, 2 tls_certificate TlsCertificate,
    4 validation_context ValidationContext
TlsParameters: 1 tls_minimum_protocol_version TlsVersion, 2 tls_maximum_protocol_version TlsVersion, 3 cipher_suites *,
    4 ecdh_curves *
TlsCertificate: 1 certificate_chain DataSource, 2 private_key DataSource
ValidationContext: 1 trusted_ca DataSource, 12 custom_validator_config Validator,
    15 match_typed_subject_alt_names SanMatcher*
Validator: 1 name, 2 typed_config Any
SpiffeValidator = envoy.extensions.transport_sockets.tls.v3.SPIFFECertValidatorConfig: 1 trust_domains TrustDomain*
TrustDomain: 1 name, 2 trust_bundle DataSource
SanMatcher: 1 san_type SanType, 2 matcher StringMatcher

NetworkRBAC = envoy.extensions.filters.network.rbac.v3.RBAC: 1 rules Rules, 3 stat_prefix
HttpRBAC = envoy.extensions.filters.http.rbac.v3.RBAC: 1 rules Rules
Rules: 1 action Action, 2 policies map Policy
Policy: 1 permissions Permission*, 2 principals Principal*
Permission: 1 and_rules Permissions, 2 or_rules Permissions, 3 any bool, 4 header HeaderMatcher, 8 not_rule Permission,
    10 url_path PathMatcher
Permissions: 1 rules Permission*
Principal: 1 and_ids Principals, 2 or_ids Principals, 3 any bool, 4 authenticated Authenticated,
    6 header HeaderMatcher, 8 not_id Principal, 9 url_path PathMatcher
Principals: 1 ids Principal*
Authenticated: 2 principal_name StringMatcher
"""
