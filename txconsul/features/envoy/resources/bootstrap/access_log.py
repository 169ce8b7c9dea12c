"""
The access log of Envoy's admin interface.

Source: Consul's documentation of access logs, for the default format.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from txconsul.connect.proxies.errors import BadSetting
from txconsul.features.envoy.resources.bootstrap.options import Message, typed_config

#: Fields of the default format whose values are Envoy's variables of the same names.
_VARIABLES = (
    *("start_time", "duration", "protocol", "route_name", "requested_server_name", "bytes_received", "bytes_sent"),
    *("response_code", "response_code_details", "response_flags", "connection_termination_details"),
    *("downstream_local_address", "downstream_remote_address"),
    *("upstream_cluster", "upstream_host", "upstream_local_address", "upstream_transport_failure_reason"),
)
#: Fields whose values are headers of the request.
_HEADERS = {
    "authority": ":AUTHORITY",
    "method": ":METHOD",
    "path": "X-ENVOY-ORIGINAL-PATH?:PATH",
    "request_id": "X-REQUEST-ID",
    "user_agent": "USER-AGENT",
    "x_forwarded_for": "X-FORWARDED-FOR",
}
#: The JSON format of all access logs that have no format of their own.
DEFAULT_FORMAT = {
    **{name: f"%{name.upper()}%" for name in _VARIABLES},
    **{name: f"%REQ({header})%" for name, header in _HEADERS.items()},
    "upstream_service_time": "%RESP(X-ENVOY-UPSTREAM-SERVICE-TIME)%",
}

_FILE = "envoy.extensions.access_loggers.file.v3.FileAccessLog"
_SINKS = {
    "file": _FILE,
    "stdout": "envoy.extensions.access_loggers.stream.v3.StdoutAccessLog",
    "stderr": "envoy.extensions.access_loggers.stream.v3.StderrAccessLog",
}


def admin_access_logs(logs: Mapping[str, Any]) -> list[Message]:
    """
    The loggers that the proxy's C{AccessLogs} ask for.

    @param logs: as JSON.
    @raise BadSetting: they are invalid.
    """
    if not logs.get("Enabled"):
        return []
    sink = logs.get("Type") or "stdout"
    if sink not in _SINKS:
        raise BadSetting(f"AccessLogs.Type: {sink} is not one of {', '.join(_SINKS)}")
    log_format: Message = {"json_format": DEFAULT_FORMAT}
    if logs.get("JSONFormat"):
        try:
            log_format = {"json_format": json.loads(logs["JSONFormat"])}
        except (ValueError, RecursionError) as error:
            raise BadSetting(f"AccessLogs.JSONFormat: invalid JSON: {error}") from None
    elif text := logs.get("TextFormat"):
        log_format = {"text_format_source": {"inline_string": text.removesuffix("\n") + "\n"}}
    path = {"path": logs.get("Path", "")} if sink == "file" else {}
    config = typed_config(_SINKS[sink], log_format=log_format, **path)
    return [{"name": "Consul Listener Filter Log", "typed_config": config}]


def file_access_logs(path: str) -> list[Message]:
    """A logger with Envoy's own format; none without a path."""
    return [{"name": "envoy.access_loggers.file", "typed_config": typed_config(_FILE, path=path)}] if path else []
