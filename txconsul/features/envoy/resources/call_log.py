"""
Makes Envoy tell its agent who calls, by the gRPC access log service.

A listener's log has an entry for each closed connection, also after a refused handshake. The log of a filter chain has
one every 30 seconds for each connection or request that stays open. It has no entry for each request: a script counts
requests by caller, and marks a few of them for the log.

Source: Envoy's documentation of access logs and of its Lua filter.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from txconsul.connect.proxies.envoy_protobuf import Message, Prebuilt, declare, delimited, encode, prebuilt, typed
from txconsul.features.envoy.resources.bootstrap.options import AGENT_CLUSTER
from txconsul.records.mesh.call_constants import SEEN_SECONDS

declare("""
TcpGrpcAccessLog = envoy.extensions.access_loggers.grpc.v3.TcpGrpcAccessLogConfig: 1 common_config GrpcAccessLog
GrpcAccessLog: 1 log_name, 2 grpc_service GrpcService, 5 filter_state_objects_to_log *,
    6 transport_api_version ApiVersion
SetConnectionState = envoy.extensions.filters.network.set_filter_state.v3.Config:
    2 on_downstream_tls_handshake ConnectionState*
LogFormat: 5 text_format_source DataSource
ConnectionState: 1 object_key, 2 format_string LogFormat, 6 factory_key
GrpcService: 1 envoy_grpc EnvoyGrpc
EnvoyGrpc: 1 cluster_name
AccessLogFilter: 7 or_filter OrFilter, 12 metadata_filter MetadataFilter, 13 log_type_filter LogTypeFilter
OrFilter: 2 filters AccessLogFilter*
MetadataFilter: 1 matcher MetadataMatcher, 2 match_if_key_not_found BoolValue
LogTypeFilter: 1 types AccessLogType*, 2 exclude bool
enum AccessLogType: NotSet TcpPeriodic=2 DownstreamPeriodic=5
TcpProxy: 17 access_log_options TcpLogOptions
HttpConnectionManager: 56 access_log_options HttpLogOptions
TcpLogOptions: 1 access_log_flush_interval Duration
HttpLogOptions: 1 access_log_flush_interval Duration
Lua = envoy.extensions.filters.http.lua.v3.Lua: 3 default_source_code DataSource, 4 stat_prefix
""")

#: The name of the log and of the filter that counts callers, and the namespace of that filter's metadata.
COUNTER = "txconsul.calls"
#: The name of the filter that notes the end of a TLS handshake, and the key of that note.
HANDSHAKE = "txconsul.handshake"
#: The versions of Envoy that can have the log, and those that can have that filter.
WITH_LOG, WITH_HANDSHAKES = ">= 1.36", ">= 1.39"
#: What an Envoy must have been built with. Otherwise it would reject the listener.
EXTENSIONS = (b"envoy.access_loggers.tcp_grpc", b"envoy.filters.http.lua", b"envoy.filters.network.set_filter_state")

#: Each of Envoy's threads has its own tables, with at most 10,000 callers. A request is marked if the unreported ones
#: are a tenth of all, or if the last mark is old. The count of denied requests is negative. A mesh gateway names a
#: peer's caller in a header, in which the peer chooses the quoted values.
_SCRIPT = rf"""
local allowed, denied, size = {{}}, {{}}, 0
function envoy_on_request(request)
  local info = request:streamInfo()
  local tls, metadata = info:downstreamSslConnection(), info:dynamicMetadata()
  local caller = tls and tls:uriSanPeerCertificate()[1]
  if not caller then return end
  if caller:find("/gateway/mesh/dc/", 1, true) then
    local header = (request:headers():get("x-forwarded-client-cert") or ""):gsub("\\.", ""):gsub('"[^"]*"', "")
    caller = header:match("^[^,]*;URI=([^;,]+)") or caller
    metadata:set("{COUNTER}", "caller", caller)
  end
  if size >= 10000 then allowed, denied, size = {{}}, {{}}, 0 end
  local rows = allowed
  for key, result in pairs(metadata:get("envoy.filters.http.rbac") or {{}}) do
    if result == "denied" and key:find("_result$") then rows = denied end
  end
  local row, now = rows[caller], os.time()
  if not row then
    row, size = {{all = 0, new = 0, at = 0}}, size + 1
    rows[caller] = row
  end
  row.all, row.new = row.all + 1, row.new + 1
  if row.new * 10 >= row.all or math.abs(now - row.at) >= {SEEN_SECONDS} then
    metadata:set("{COUNTER}", "count", rows == denied and -row.new or row.new)
    row.new, row.at = 0, now
  end
end
"""
#: It comes after the rules of the intentions, and before the filter that refuses requests.
COUNTING_FILTER = prebuilt(
    "HttpFilter",
    {
        "name": COUNTER,
        "typed_config": typed("Lua", default_source_code={"inline_string": _SCRIPT}, stat_prefix="calls"),
    },
)
_NOTE = {
    "object_key": HANDSHAKE,
    "factory_key": "envoy.string",
    "format_string": {"text_format_source": {"inline_string": "complete"}},
}
_HANDSHAKE_FILTER = {
    "name": HANDSHAKE,
    "typed_config": typed("SetConnectionState", on_downstream_tls_handshake=[_NOTE]),
}

_PERIODIC = ["TcpPeriodic", "DownstreamPeriodic"]
_NOT_PERIODIC = {"log_type_filter": {"types": _PERIODIC, "exclude": True}}
_MARK = {"filter": COUNTER, "path": [{"key": "count"}], "value": {"present_match": True}}
_IS_MARKED = {"metadata_filter": {"matcher": _MARK, "match_if_key_not_found": False}}
_PERIODIC_OR_MARKED = {"or_filter": {"filters": [{"log_type_filter": {"types": _PERIODIC}}, _IS_MARKED]}}


class CallLog(NamedTuple):
    """
    The log by which a proxy reports its callers. All logs with one key share their streams to the agent.

    @ivar key: proves to the agent which proxy this is.
    @ivar notes_handshakes: whether its Envoy is one of L{WITH_HANDSHAKES}.
    """

    key: str
    notes_handshakes: bool

    def access_log(self, log_filter: Message | None = None) -> Message:
        """Return Envoy's C{AccessLog}."""
        common = {
            "log_name": self.key,
            "grpc_service": {"envoy_grpc": {"cluster_name": AGENT_CLUSTER}},
            "transport_api_version": "V3",
            "filter_state_objects_to_log": [HANDSHAKE],
        }
        return {"name": COUNTER, "filter": log_filter, "typed_config": typed("TcpGrpcAccessLog", common_config=common)}

    def added_to(self, filters: Sequence[Message], *, is_http: bool) -> list[Message]:
        """Return a chain's network filters with this log. The last is a TCP proxy or an HTTP connection manager."""
        *others, proxy = filters
        config = proxy["typed_config"]
        logs = [*map(without_periodic_entries, config["access_log"]), self.access_log(_PERIODIC_OR_MARKED)]
        options = {"access_log_flush_interval": f"{SEEN_SECONDS}s"}
        logging = {**proxy, "typed_config": {**config, "access_log": logs, "access_log_options": options}}
        return [*([_HANDSHAKE_FILTER] if self.notes_handshakes and not is_http else []), *others, logging]


def has_call_log(config: Message) -> bool:
    """Return whether a TCP proxy or an HTTP connection manager has the log."""
    return any(log.get("name") == COUNTER for log in config.get("access_log") or ())


def without_periodic_entries(log: Message) -> Message:
    """
    Return a user's log with a filter, since the interval applies to all logs of a chain.

    Its encoding still begins with that of the original, by which a log that Envoy rejects is found and removed.
    """
    encoded = encode("AccessLog", log) + delimited(2, encode("AccessLogFilter", _NOT_PERIODIC))
    return Prebuilt({**log, "filter": _NOT_PERIODIC}, encoded)
