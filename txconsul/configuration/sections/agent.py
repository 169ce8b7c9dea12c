"""
Sections about one agent: its ports, log, client interfaces and metrics.

Source: Consul's "Agent configuration file reference".
"""

import math
import re
from collections.abc import Mapping
from typing import Annotated

from txconsul.basics.sized_cache import CLIENT_BYTES, SERVER_BYTES
from txconsul.configuration.merged_values import MergedValues
from txconsul.configuration.setting_declaration import (
    Networks,
    Port,
    Rate,
    SecondOrMore,
    SecondsByName,
    Section,
    ShortlyNamedSeconds,
    Size,
    TimeoutSeconds,
    Type,
    computed_field,
    setting,
)
from txconsul.configuration.value_types import STRING, STRINGS, UINT32, BlockKind, BlockList
from txconsul.language.go.quote import quote
from txconsul.records.txn import DATA_BYTES, TXN_OPS, TXN_OPS_MAX

#: A summary of RPC calls that is left out unless a filter names it.
_RPC_SUMMARY = "rpc.server.call"


#: The seconds for an C{rpc_client_timeout} of 0 or less, with which Consul has no limit.
_LONG_CALL_SECONDS = 3600.0
#: The paths that the UI's graphs request.
_PROMETHEUS_PATHS = ("/api/v1/query", "/api/v1/query_range")
_Headers = Annotated[
    tuple[Mapping[str, str], ...], Type(BlockList(BlockKind({"name": STRING, "value": STRING})), MergedValues.strings)
]


class PortsSection(Section, frozen=True, kw_only=True):
    """C{ports}: -1 where nothing listens."""

    dns: Port = setting("Port for DNS.", "DNSPort", 8600, flag="dns-port")
    http: Port = setting("Port for HTTP.", "HTTPPort", 8500, flag="http-port")
    https: Port = setting("Port for HTTPS.", "HTTPSPort", -1, flag="https-port")
    server: Port = setting("Port for RPC between agents and servers.", "ServerPort", 8300, flag="server-port")
    grpc: Port = setting("Port for gRPC without TLS.", "GRPCPort", -1, dev=8502, flag="grpc-port")
    grpc_tls: Port = setting(
        "Port for gRPC with TLS.", "GRPCTLSPort", flag="grpc-tls-port", otherwise="`8503` on servers"
    )
    serf_lan: Port = setting("Port for the gossip of this datacenter.", "SerfPortLAN", 8301, flag="serf-lan-port")
    serf_wan: Port = setting("Port for the gossip between datacenters.", "SerfPortWAN", 8302, flag="serf-wan-port")
    proxy_min: Port = setting("", "", 20000, key="ports.proxy_min_port")
    proxy_max: Port = setting("", "", 20255, key="ports.proxy_max_port")
    sidecar_min: Port = setting(
        "First port for sidecar proxies.", "ConnectSidecarMinPort", 21000, key="ports.sidecar_min_port"
    )
    sidecar_max: Port = setting(
        "Last port for sidecar proxies.", "ConnectSidecarMaxPort", 21255, key="ports.sidecar_max_port"
    )
    expose_min: Port = setting("First port for exposed checks.", "ExposeMinPort", 21500, key="ports.expose_min_port")
    expose_max: Port = setting("Last port for exposed checks.", "ExposeMaxPort", 21755, key="ports.expose_max_port")


class LogSection(Section, frozen=True, kw_only=True):
    """C{log_*}."""

    level: str = setting(
        "Log level: trace, debug, info, warn or error.", "LogLevel", "INFO", dev="DEBUG", flag="log-level", reload=True
    )
    json: bool = setting("Write the log as JSON.", "LogJSON", flag="log-json")
    file: str = setting("File that the log is written to.", "LogFilePath", flag="log-file")
    rotate_duration: float = setting(
        "Rotate the log file after this time.", "LogRotateDuration", flag="log-rotate-duration", otherwise="`24h`"
    )
    rotate_bytes: int = setting(
        "Rotate the log file after this number of bytes.", "LogRotateBytes", flag="log-rotate-bytes"
    )
    rotate_max_files: int = setting(
        "Number of rotated log files to keep; 0 keeps all, a negative number none.",
        "LogRotateMaxFiles",
        flag="log-rotate-max-files",
    )
    syslog: bool = setting("Send the log to syslog as well.", "EnableSyslog", key="enable_syslog", flag="syslog")
    syslog_facility: str = setting(
        "Facility of the lines in syslog: `LOCAL0` to `LOCAL7`, `DAEMON`, `USER` and others.",
        "SyslogFacility",
        "LOCAL0",
        key="syslog_facility",
    )


def _host_names(values: MergedValues, key: str) -> tuple[str, ...]:
    """Return a setting's host names. Record as errors those that no C{Host} header can match."""
    names = tuple(values.strings(key))
    for name in names:
        is_valid = re.fullmatch(r"(\*\.)?([\w-]+\.)*[\w-]+\.?", name, re.ASCII)
        expected = "a name such as consul.example.com or *.example.com, without a scheme or port"
        values.add_error_if(not is_valid, key, f"{key}: expected {expected}, got {quote(name)}")
    return names


class HTTP(Section, frozen=True, kw_only=True):
    """C{http_config}."""

    block_endpoints: tuple[str, ...] = setting("Path prefixes that are blocked with status 403.", "HTTPBlockEndpoints")
    allow_write_from: Networks = setting(
        "Networks (CIDR) that may send HTTP write requests; empty: all.",
        "AllowWriteHTTPFrom",
        key="http_config.allow_write_http_from",
        flag="allow-write-http-from",
    )
    allowed_hosts: Annotated[tuple[str, ...], Type(STRINGS, _host_names)] = setting(
        "Public names by which a [browser](http.md#browsers) may reach a loopback address, such as `*.example.com`."
    )
    response_headers: Mapping[str, str] = setting("Headers that are added to every response.", "HTTPResponseHeaders")
    use_cache: bool = setting("Serve requests with `?cached` from the agent's cache.", "HTTPUseCache", True)
    max_header_bytes: int = setting(
        "Maximum size of a request's headers, in bytes; 0: the HTTP server's own limit.", "HTTPMaxHeaderBytes"
    )
    disable_http2: bool = setting("Offer only HTTP/1.1 on the HTTPS port, and no [HTTP/2](http.md#http2).")
    read_header_timeout: SecondOrMore = setting("Timeout for reading the headers of a request.", default="30s")
    read_timeout: TimeoutSeconds = setting("Timeout for reading a whole request.", otherwise="no limit")
    write_timeout: TimeoutSeconds = setting(
        "Timeout for writing a response; must exceed the wait time of blocking queries.", otherwise="no limit"
    )
    idle_timeout: TimeoutSeconds = setting("Time after which an idle connection is closed.", otherwise="no limit")


class CacheLimits(Section, frozen=True, kw_only=True):
    """C{cache}."""

    max_bytes: Size = setting(
        "Memory for all [caches](internals/caching.md) of the agent, in bytes; 0 switches them off.",
        otherwise="74 MiB; for a server 128 MiB, and 3 KB for each service instance",
        reload=True,
    )
    grows_with_catalog: bool = computed_field("")
    entry_fetch_rate: Rate = setting(
        "Maximum number of fetches per second for one cache entry.",
        "Cache.EntryFetchRate",
        otherwise="no limit",
        reload=True,
    )
    entry_fetch_max_burst: int = setting(
        "Burst size for `entry_fetch_rate`.", "Cache.EntryFetchMaxBurst", 2, reload=True
    )
    persist: bool = setting(
        "A client agent stores certificates, keys and cached responses in its data directory, for a restart without"
        " servers. `false` deletes them.",
        default=True,
    )
    persist_max_age: SecondOrMore = setting(
        "How long a stored item is used after a server has last confirmed it.", default="72h"
    )

    @staticmethod
    def derive_fields(values: MergedValues) -> dict[str, object]:
        is_server = values.flag("server")
        return {
            "entry_fetch_rate": values.rate("cache.entry_fetch_rate") or math.inf,
            "max_bytes": values.number("cache.max_bytes", SERVER_BYTES if is_server else CLIENT_BYTES),
            "grows_with_catalog": is_server and values.get("cache.max_bytes") is None,
        }


class LimitsSection(Section, frozen=True, kw_only=True):
    """C{limits}. A rate is infinite where it is not limited."""

    http_max_conns_per_client: int = setting(
        "Maximum number of HTTP connections from one client address.", "HTTPMaxConnsPerClient", 200, reload=True
    )
    https_handshake_timeout: float = setting(
        "Timeout for the TLS handshake of an HTTPS client.", "HTTPSHandshakeTimeout", "5s"
    )
    kv_max_value_size: Size = setting("Maximum size of a KV value, in bytes.", "KVMaxValueSize", DATA_BYTES)
    txn_max_req_len: Size = setting("Maximum size of a transaction, in bytes.", "TxnMaxReqLen", DATA_BYTES)
    txn_max_ops: int = setting(
        f"Maximum number of operations in a [transaction](http.md#limits), at most {TXN_OPS_MAX:,}.", default=TXN_OPS
    )
    http_max_request_body_size: Size = setting(
        "Maximum size of a request's body, in bytes, except for KV values, transactions and snapshots.",
        otherwise="[8 MiB](http.md#large-bodies)",
    )
    grpc_max_conns_per_client: int = setting(
        "Maximum number of connections from one client address to the gRPC ports; 0: no limit.",
        default=1000,
        reload=True,
    )
    rpc_client_timeout: float = setting(
        "Timeout for an agent's RPC call to a server.", "RPCClientTimeout", "60s", reload=True
    )
    rpc_handshake_timeout: TimeoutSeconds = setting(
        "Timeout for the first bytes of a new RPC connection.", "RPCHandshakeTimeout", "5s"
    )
    rpc_max_burst: int = setting("Burst size for `rpc_rate`.", "RPCMaxBurst", 1000, reload=True)
    rpc_max_conns_per_client: int = setting(
        "Maximum number of RPC connections from one client address.", "RPCMaxConnsPerClient", 100, reload=True
    )
    rpc_rate: Rate = setting(
        "Maximum number of RPC calls per second of this agent; -1: no limit.", "RPCRateLimit", -1.0, reload=True
    )
    request_mode: str = setting(
        "What a server does above its request rates: disabled, permissive (log) or enforcing (refuse).",
        "RequestLimitsMode",
        "disabled",
        key="limits.request_limits.mode",
        reload=True,
    )
    request_read_rate: Rate = setting(
        "Maximum number of reads per second of a server; -1: no limit.",
        "RequestLimitsReadRate",
        -1.0,
        key="limits.request_limits.read_rate",
        reload=True,
    )
    request_write_rate: Rate = setting(
        "Maximum number of writes per second of a server; -1: no limit.",
        "RequestLimitsWriteRate",
        -1.0,
        key="limits.request_limits.write_rate",
        reload=True,
    )
    token_read_rate: Rate = setting(
        "Maximum number of reads per second of one token at a server; -1: no limit.",
        default=-1.0,
        key="limits.request_limits.token_read_rate",
        reload=True,
    )
    token_write_rate: Rate = setting(
        "Maximum number of writes per second of one token at a server; -1: no limit.",
        default=-1.0,
        key="limits.request_limits.token_write_rate",
        reload=True,
    )
    uses_limit_entries: bool = setting(
        "Whether a server applies the config entries `rate-limit` and `control-plane-request-limit`.",
        default=True,
        key="limits.request_limits.use_config_entries",
        reload=True,
    )

    @staticmethod
    def derive_fields(values: MergedValues) -> dict[str, object]:
        key = "limits.txn_max_ops"
        values.add_error_if(not 0 < values.number(key) <= TXN_OPS_MAX, key, f"{key} must be from 1 to {TXN_OPS_MAX}")
        key = "limits.request_limits.mode"
        mode = values.string(key)
        values.add_error_if(
            mode not in ("disabled", "enforcing", "permissive"), key, f"{key}: invalid mode: {quote(mode)}"
        )
        timeout = values.duration("limits.rpc_client_timeout")
        return {"request_mode": mode, "rpc_client_timeout": timeout if timeout > 0 else _LONG_CALL_SECONDS}


class TelemetrySection(Section, frozen=True, kw_only=True):
    """
    C{telemetry}.

    @ivar allowed_prefixes: of C{prefix_filter}, without their sign; likewise C{blocked_prefixes}.
    """

    metrics_prefix: str = setting("Prefix of all metrics.", "MetricsPrefix", "consul")
    disable_hostname: bool = setting("Leave the host name out of the names of gauges.", "DisableHostname")
    filter_default: bool = setting(
        "Keep metrics that `prefix_filter` does not match.", "FilterDefault", True, reload=True
    )
    allowed_prefixes: tuple[str, ...] = computed_field("AllowedPrefixes")
    blocked_prefixes: tuple[str, ...] = computed_field("BlockedPrefixes")
    prometheus_retention_time: ShortlyNamedSeconds = setting(
        "Time after which unused labels expire. Enables the Prometheus format, unless it is 0.",
        "PrometheusOpts.Expiration",
    )
    statsd_address: str = setting("Address of a statsd server to send metrics to.", "StatsdAddr")
    statsite_address: str = setting("Address of a statsite server to send metrics to.", "StatsiteAddr")
    dogstatsd_addr: str = setting("Address of a DogStatsD server to send metrics to.", "DogstatsdAddr")
    dogstatsd_tags: tuple[str, ...] = setting("Tags of all metrics for DogStatsD.", "DogstatsdTags")
    sinks: tuple[str, ...] = setting("[Plugins](metrics.md#other-sinks) to send metrics to: `NAME key=value ...`.")
    retry_failed_connection: bool = setting(
        "Start even if a metrics server cannot be reached, and retry later.", "RetryFailedConfiguration", True
    )
    enable_host_metrics: bool = setting("Also report the host's CPU, memory and disk usage.", "EnableHostMetrics")
    certificate_enabled: bool = setting(
        "Report the expiry of certificates in the metrics and the log.",
        "CertificateEnabled",
        True,
        key="telemetry.certificate.enabled",
    )
    certificate_critical_days: int = setting(
        "Days before the agent's certificate expires, from which errors are logged.",
        "CertificateCriticalThresholdDays",
        7,
        key="telemetry.certificate.critical_threshold_days",
    )
    certificate_warning_days: int = setting(
        "Days before the agent's certificate expires, from which warnings are logged.",
        "CertificateWarningThresholdDays",
        30,
        key="telemetry.certificate.warning_threshold_days",
    )
    certificate_info_days: int = setting(
        "Days before the agent's certificate expires, from which the log mentions it.",
        "CertificateInfoThresholdDays",
        90,
        key="telemetry.certificate.info_threshold_days",
    )

    @staticmethod
    def derive_fields(values: MergedValues) -> dict[str, object]:
        allowed: list[str] = []
        blocked: list[str] = []
        for rule in values.strings("telemetry.prefix_filter"):
            if not rule:
                values.warnings.append("Cannot have empty filter rule in prefix_filter")
            elif rule[0] not in "+-":
                values.warnings.append(f"Filter rule must begin with either '+' or '-': {quote(rule)}")
            else:
                (allowed if rule[0] == "+" else blocked).append(rule[1:])
        summary = f"{values.string('telemetry.metrics_prefix')}.{_RPC_SUMMARY}"
        if summary not in allowed and summary not in blocked:
            blocked.append(summary)
        return {"allowed_prefixes": tuple(allowed), "blocked_prefixes": tuple(blocked)}


class SOA(Section, frozen=True, kw_only=True):
    """C{dns_config.soa}, in whole seconds."""

    refresh: int = 3600
    retry: int = 600
    expire: int = 86400
    min_ttl: int = 0


_SOA = Annotated[SOA, Type(BlockKind(dict.fromkeys(SOA.__struct_fields__, UINT32), whole=True))]


class DNS(Section, frozen=True, kw_only=True):
    """C{dns_config} and C{recursors}."""

    allow_stale: bool = setting("Let any server answer DNS queries, not only the leader.", "DNSAllowStale", True)
    max_stale: float = setting("Maximum staleness of an answer from a follower.", "DNSMaxStale", "87600h")
    a_record_limit: int = setting("Maximum number of A or AAAA records in an answer; 0: all.", "DNSARecordLimit", 0)
    use_weights: bool = setting("Choose the A and AAAA records of a service by the `Weights` of its instances.")
    udp_answer_limit: int = setting("Maximum number of records in an answer over UDP.", "DNSUDPAnswerLimit", 3)
    disable_compression: bool = setting("Do not compress names in answers.", "DNSDisableCompression")
    enable_truncate: bool = setting("Set the TC bit in answers from which records are left out.", "DNSEnableTruncate")
    only_passing: bool = setting("Leave out services with a check in the warning state.", "DNSOnlyPassing")
    node_ttl: float = setting("Time to live of answers about nodes.", "DNSNodeTTL")
    service_ttl: SecondsByName = setting(
        "Time to live of answers about services, by name; `web*` stands for a prefix, `*` for all others.",
        "DNSServiceTTL",
    )
    node_meta_txt: bool = setting(
        "Add a node's metadata as TXT records.",
        "DNSNodeMetaTXT",
        True,
        key="dns_config.enable_additional_node_meta_txt",
    )
    recursor_strategy: str = setting(
        "Query the recursors in `sequential` or `random` order.", "DNSRecursorStrategy", otherwise="`sequential`"
    )
    recursor_timeout: ShortlyNamedSeconds = setting("Timeout for a query to a recursor.", "DNSRecursorTimeout", "2s")
    recursors: tuple[str, ...] = setting(
        "Addresses of DNS servers for all other names.", "DNSRecursors", key="recursors", flag="recursor"
    )
    use_cache: bool = setting("Answer DNS queries from the agent's cache.", "DNSUseCache")
    cache_max_age: float = setting("Maximum age of a cached answer.", "DNSCacheMaxAge")
    soa: _SOA = setting(
        "Values of the SOA record, in seconds: `refresh`, `retry`, `expire`, `min_ttl`.",
        otherwise="3600, 600, 86400, 0",
    )

    @staticmethod
    def derive_fields(values: MergedValues) -> dict[str, object]:
        key = "dns_config.recursor_strategy"
        strategy = values.string(key) or "sequential"
        values.add_error_if(
            strategy not in ("sequential", "random"), key, f"{key}: invalid strategy: {quote(strategy)}"
        )
        duration_parser = MergedValues({}, {})  # errors were collected already
        ttls = values.mapping("dns_config.service_ttl").items()
        return {
            "recursor_strategy": strategy,
            "service_ttl": {name: duration_parser.seconds(text, "", "") for name, text in ttls},
            "soa": SOA(**values.mapping("dns_config.soa")),
        }


class UI(Section, frozen=True, kw_only=True):
    """C{ui_config}."""

    enabled: bool = setting(
        "Serve the web interface. Under `twist`, that is the default if HTTP and HTTPS have only loopback addresses.",
        "Enabled",
        dev=True,
        flag="ui",
    )
    dir: str = setting("Directory with a web interface of your own.", "Dir", flag="ui-dir")
    content_path: str = setting("Path of the web interface.", "ContentPath", otherwise="`/ui/`", flag="ui-content-path")

    dashboard_url_templates: Mapping[str, str] = setting(
        "The URL `service` is linked from a service's page. It may contain `{{Service.Name}}` and `{{Datacenter}}`.",
        "DashboardURLTemplates",
    )
    metrics_provider: str = setting("`prometheus` shows graphs of each service.", "MetricsProvider")
    metrics_url: str = setting(
        "URL of the metrics server that the web interface queries.",
        "MetricsProxy.BaseURL",
        key="ui_config.metrics_proxy.base_url",
    )
    metrics_paths: tuple[str, ...] = setting(
        "Paths on the metrics server that the web interface may request.",
        "MetricsProxy.PathAllowlist",
        key="ui_config.metrics_proxy.path_allowlist",
        otherwise="those of Prometheus's queries",
    )
    metrics_headers: _Headers = setting("Headers for the metrics server.", key="ui_config.metrics_proxy.add_headers")

    @property
    def is_served(self) -> bool:
        """Whether the agent serves a web interface: its own, or that of a directory."""
        return self.enabled or bool(self.dir)

    @staticmethod
    def derive_fields(values: MergedValues) -> dict[str, object]:
        path = values.string("ui_config.content_path")
        fields: dict[str, object] = {"content_path": f"/{path.strip('/')}/" if path else "/ui/"}
        if values.string("ui_config.metrics_provider") == "prometheus":
            fields["metrics_paths"] = values.strings("ui_config.metrics_proxy.path_allowlist") or _PROMETHEUS_PATHS
        return fields


class UnixSockets(Section, frozen=True, kw_only=True):
    """C{unix_sockets}; empty where nothing is to be changed."""

    user: str = setting("Name or ID of the sockets' owner.", "User")
    group: str = setting("Name or ID of the sockets' group.", "Group")
    mode: str = setting("Permissions of the sockets, octal. Without it, the umask decides.", "Mode")
