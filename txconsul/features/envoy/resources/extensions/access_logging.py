"""
The extension C{otel-access-logging}: a log record for each request or connection, sent to an OpenTelemetry collector.

Source: Consul's documentation of the extension; Envoy's API reference.
"""

from __future__ import annotations

import json
from collections.abc import Mapping

from txconsul.connect.proxies.envoy_protobuf import INTEGERS, Message, Prebuilt, declare, prebuilt, typed
from txconsul.connect.proxies.errors import BadSetting, parsed
from txconsul.features.envoy.resources.call_log import has_call_log, without_periodic_entries
from txconsul.features.envoy.resources.called_clusters import ACCESS_LOG
from txconsul.features.envoy.resources.extensions.called_services import (
    CalledServices,
    optional_duration,
    retry_intervals,
)
from txconsul.features.envoy.resources.resource import OptionalLog
from txconsul.features.envoy.resources.resource_changes import (
    HTTP_MANAGER,
    INBOUND,
    TCP_PROXY,
    Extension,
    config_of,
    with_config,
)
from txconsul.language.go.quote import quote
from txconsul.records.config_entry.envoy.arguments import AccessLogging, LogRetries

declare("""
OtelAccessLog = envoy.extensions.access_loggers.open_telemetry.v3.OpenTelemetryAccessLogConfig:
    1 common_config GrpcAccessLog, 2 body OtelValue, 3 attributes OtelPairs, 4 resource_attributes OtelPairs
GrpcAccessLog: 1 log_name, 2 grpc_service GrpcService, 3 buffer_flush_interval Duration,
    4 buffer_size_bytes UInt32Value, 5 filter_state_objects_to_log *, 6 transport_api_version ApiVersion,
    7 grpc_stream_retry_policy CoreRetryPolicy
OtelPairs: 1 values OtelPair*
OtelPair: 1 key, 2 value OtelValue
OtelValue: 1 string_value, 2 bool_value bool, 3 int_value int64, 4 double_value double
""")

#: The most characters of a log's name in a finding of the doctor.
_NAME_CHARACTERS_MAX = 64


class AddedAccessLog(Extension, frozen=True):
    """Adds an access log to the chains of one direction."""

    direction: str
    log: Prebuilt
    log_name: str
    is_required: bool

    def access_log(self) -> tuple[OptionalLog, bool]:
        title = f"the log {quote(self.log_name[:_NAME_CHARACTERS_MAX])} of the extension {self.name}"
        return OptionalLog(title, self.log.data), self.is_required

    def change_chain(self, direction: str, chain: Message) -> Message | None:
        if direction != self.direction:
            return chain
        config = config_of(chain, HTTP_MANAGER) or config_of(chain, TCP_PROXY)
        log = without_periodic_entries(self.log) if config and has_call_log(config) else self.log
        return config and with_config(chain, {**config, "access_log": [*(config.get("access_log") or ()), log]})


def otel_access_logging(
    name: str, arguments: AccessLogging, services: CalledServices, *, is_required: bool
) -> Extension:
    """Read the arguments."""
    config, direction = arguments.config, arguments.listener_type or INBOUND
    assert config.grpc_service is not None
    common = {
        "log_name": config.log_name or direction,
        "grpc_service": services.grpc_service(config.grpc_service, ACCESS_LOG),
        "buffer_flush_interval": optional_duration(config.buffer_flush_interval),
        "buffer_size_bytes": config.buffer_size_bytes,
        "filter_state_objects_to_log": config.filter_state_objects_to_log,
        "transport_api_version": "V3",
        "grpc_stream_retry_policy": config.retry_policy and _retry_policy(config.retry_policy),
    }
    log = typed(
        "OtelAccessLog",
        common_config=common,
        body=None if config.body is None else _value(_as_text(config.body)),
        attributes=_pairs({key: _as_text(value) for key, value in (config.attributes or {}).items()}),
        resource_attributes=_pairs(config.resource_attributes or {}),
    )
    message = prebuilt("AccessLog", {"name": "envoy.access_loggers.open_telemetry", "typed_config": log})
    return AddedAccessLog(
        name=name, direction=direction, log=message, log_name=config.log_name or direction, is_required=is_required
    )


def _retry_policy(policy: LogRetries) -> Message:
    back_off = policy.retry_back_off
    intervals = back_off and retry_intervals(
        optional_duration(back_off.base_interval) or "1s", optional_duration(back_off.max_interval) or "30s"
    )
    return {"retry_back_off": intervals, "num_retries": policy.num_retries}


def _pairs(values: Mapping[str, object]) -> Message:
    return {"values": [{"key": key, "value": _value(values[key])} for key in sorted(values)]}


def _as_text(value: object) -> object:
    """Return a number, a boolean or null as text, since Envoy accepts nothing else in the body and the attributes."""
    if isinstance(value, float) and value.is_integer():
        value = int(value)
    if isinstance(value, bool | int | float):
        return json.dumps(value)
    return "" if value is None else value


def _value(value: object) -> Message | None:
    if value is None:
        return None
    if isinstance(value, bool):
        return {"bool_value": value}
    if isinstance(value, str):
        return {"string_value": value}
    if isinstance(value, int) and value in INTEGERS["int64"]:
        return {"int_value": value}
    if isinstance(value, int | float):
        return {"double_value": parsed(float, value)}
    raise BadSetting(f"{value!r:.60} is no string, number or boolean")
