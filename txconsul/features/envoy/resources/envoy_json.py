"""
Converts JSON from users to messages.

The table has the common fields. Any other field is encoded with Envoy's own definitions (L{EnvoyAPI}), and is in the
message as bytes, with C{#} before its name. So the result can be changed and encoded like any other message.

Source: the protobuf documentation, "ProtoJSON Format"; Envoy's API reference, v3.
"""

from __future__ import annotations

import json
import re
from base64 import b64encode, urlsafe_b64decode
from collections.abc import Sequence
from typing import Any

from txconsul.connect.proxies.envoy_protobuf import (
    ENUMS,
    INTEGERS,
    MESSAGES,
    NAMES,
    URLS,
    WRAPPERS,
    EnvoyField,
    Message,
    declare,
    encode,
)
from txconsul.connect.proxies.errors import BadSetting, parsed

#: The longest JSON of one setting. It is converted in one turn of the reactor.
JSON_CHARACTERS_MAX = 128 * 1024

#: The full name of a message, and the fields that lead from it to another one.
Place = tuple[str, ...]

_DURATION = re.compile(r"[0-9]{1,12}(\.[0-9]{1,9})?s")
_WHOLE_NUMBER = re.compile("-?[0-9]{1,20}")

# Fields that no builder sets, but that are common in users' JSON.
declare("""
enum CodecType: AUTO HTTP1 HTTP2
enum RoutingPriority: DEFAULT HIGH
enum ZipkinVersion: HTTP_JSON=1 HTTP_PROTO
Cluster: 5 per_connection_buffer_limit_bytes UInt32Value, 14 http2_protocol_options Http2ProtocolOptions,
    39 respect_dns_ttl bool
OutlierDetection: 6 enforcing_success_rate UInt32Value, 10 consecutive_gateway_failure UInt32Value,
    11 enforcing_consecutive_gateway_failure UInt32Value, 21 max_ejection_time Duration
OutlierDetection: 7 success_rate_minimum_hosts UInt32Value, 8 success_rate_request_volume UInt32Value,
    9 success_rate_stdev_factor UInt32Value, 12 split_external_local_origin_errors bool,
    13 consecutive_local_origin_failure UInt32Value, 14 enforcing_consecutive_local_origin_failure UInt32Value,
    15 enforcing_local_origin_success_rate UInt32Value, 16 failure_percentage_threshold UInt32Value,
    17 enforcing_failure_percentage UInt32Value, 18 enforcing_failure_percentage_local_origin UInt32Value,
    19 failure_percentage_minimum_hosts UInt32Value, 20 failure_percentage_request_volume UInt32Value,
    22 max_ejection_time_jitter Duration, 23 successful_active_health_check_uneject_host BoolValue
Thresholds: 1 priority RoutingPriority
Listener: 5 per_connection_buffer_limit_bytes UInt32Value, 28 stat_prefix
RetryPolicy: 3 per_try_timeout Duration
HttpConnectionManager: 1 codec_type CodecType, 7 tracing Tracing, 14 use_remote_address BoolValue,
    15 generate_request_id BoolValue, 24 stream_idle_timeout Duration, 28 request_timeout Duration
UpgradeConfig: 2 filters HttpFilter*
Tracing = envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager.Tracing:
    3 client_sampling Percent, 4 random_sampling Percent, 5 overall_sampling Percent, 6 verbose bool,
    7 max_path_tag_length UInt32Value, 8 custom_tags CustomTag*, 9 provider Tracer, 10 spawn_upstream_span BoolValue
CustomTag: 1 tag, 2 literal LiteralTag, 3 environment NamedTag, 4 request_header NamedTag
LiteralTag: 1 value
NamedTag: 1 name, 2 default_value
Tracer: 1 name, 3 typed_config Any
Zipkin = envoy.config.trace.v3.ZipkinConfig: 1 collector_cluster, 2 collector_endpoint, 3 trace_id_128bit bool,
    4 shared_span_context BoolValue, 5 collector_endpoint_version ZipkinVersion, 6 collector_hostname
""")


class EnvoyAPI:
    """
    Envoy's own definitions of its messages. An instance of this class itself has none, and says why.

    Both methods raise L{BadSetting}.
    """

    def __init__(self, why_missing: str = "") -> None:
        self._why_missing = why_missing

    def encode_field(self, place: Place, name: str, value: object) -> tuple[str, bytes]:
        """Encode a field from JSON. Return its name with underscores, and its bytes."""
        raise BadSetting(f"{describe((*place, name))}: {self._why_missing}")

    def patch_field(self, place: Place, data: bytes, path: Sequence[str], value: object) -> bytes:
        """Change an encoded field, which is the first of the path. The value is that of a patch; None removes."""
        raise BadSetting(f"{describe((*place, *path))}: {self._why_missing}")


NOT_INSTALLED = EnvoyAPI("it is misspelled, or the agent needs the library xds-protos for it")
LOADING = EnvoyAPI("the library xds-protos is not loaded yet")


class Undeclared(Exception):
    """The table lacks this value of an enum, or this type of a typed config."""


def describe(place: Place) -> str:
    """The name of a field, for errors."""
    return ".".join((place[0].rpartition(".")[2], *place[1:]))


def place_of(message: str) -> Place:
    """The place of a message that has a full name in the table."""
    return (URLS[message].partition("/")[2],)


def parse_json(api: EnvoyAPI, message: str, text: object) -> Message:
    """
    Convert the value of a setting.

    @param message: its name in the table.
    @raise BadSetting: it is invalid, or it needs definitions that C{api} lacks.
    """
    if not isinstance(text, str):
        raise BadSetting("expected a string with JSON")
    if len(text) > JSON_CHARACTERS_MAX:
        raise BadSetting(f"it is longer than {JSON_CHARACTERS_MAX} characters")
    try:
        fields = parsed(json.loads, text)
        if not isinstance(fields, dict) or fields.pop("@type", None) != URLS[message]:
            raise BadSetting(f'expected a JSON object with "@type": "{URLS[message]}"')
        result = _read_message(api, message, place_of(message), fields)
        encode(message, result)  # checks the ranges
    except RecursionError as error:
        raise BadSetting(str(error)) from None
    return result


def _read_message(api: EnvoyAPI, message: str, place: Place, fields: object) -> Message:
    if not isinstance(fields, dict):
        raise BadSetting(f"{describe(place)}: expected an object")
    declared, result = MESSAGES[message], dict[str, Any]()
    for given, value in fields.items():
        name = given if given in declared else next((name for name in declared if _camel_case(name) == given), None)
        try:
            if name is None:
                raise Undeclared
            converted = None if value is None else read_field(api, declared[name], (*place, name), value)
        except Undeclared:
            name, converted = api.encode_field(place, given, value)
            name = f"#{name}"
        if name in result:
            raise BadSetting(f"{describe((*place, given))} is given twice")
        result[name] = converted
    return {name: value for name, value in result.items() if value is not None}


def _camel_case(name: str) -> str:
    first, *others = name.split("_")
    return first + "".join([word[0].upper() + word[1:] for word in others])


def read_field(api: EnvoyAPI, field: EnvoyField, place: Place, value: object) -> object:
    """Convert the value of a declared field. Raises L{BadSetting} or L{Undeclared}."""
    if field.is_list and isinstance(value, list):
        return [_read_value(api, field.type, place, item) for item in value]
    if field.is_map and isinstance(value, dict):
        return {key: _read_value(api, field.type, (*place, "value"), item) for key, item in value.items()}
    if field.is_list or field.is_map:
        raise BadSetting(f"{describe(place)}: expected {'a list' if field.is_list else 'an object'}")
    return _read_value(api, field.type, place, value)


def _read_value(api: EnvoyAPI, kind: str, place: Place, value: Any) -> object:
    kind = WRAPPERS.get(kind, kind)
    if kind in MESSAGES:
        return _read_message(api, kind, place, value)
    if kind in ENUMS:
        names = [name for name, number in ENUMS[kind].items() if value in (name, number) and type(value) is not bool]
        if not names:
            raise Undeclared
        return names[0]
    if kind == "Any" and isinstance(value, dict):
        message = NAMES.get(str(value.get("@type")))
        if message is None:
            raise Undeclared
        fields = {name: item for name, item in value.items() if name != "@type"}
        return {"@type": URLS[message], **_read_message(api, message, place_of(message), fields)}
    converted = _read_scalar(kind, value)
    if converted is None:
        raise BadSetting(f"{describe(place)}: {value!r:.60} is no {kind}")
    return converted


def _read_scalar(kind: str, value: Any) -> object:
    """Return None if the value does not have this type."""
    if kind in ("bool", "string", "Struct"):
        return value if type(value) is {"bool": bool, "string": str, "Struct": dict}[kind] else None
    if kind in INTEGERS:
        is_whole = _WHOLE_NUMBER.fullmatch(str(value)) or (type(value) is float and value.is_integer())
        return int(value) if is_whole else None
    if kind == "double" and type(value) in (int, float, str):
        return parsed(float, value)
    if kind == "Duration" and isinstance(value, str) and _DURATION.fullmatch(value):
        return value
    if kind == "bytes" and isinstance(value, str):
        return b64encode(parsed(urlsafe_b64decode, value)).decode()
    return None
