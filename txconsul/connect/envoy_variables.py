"""
Finds the texts whose variables (command operators) could reveal a proxy's environment, files or secrets.

Envoy expands variables in the values of headers and in the formats of access logs. Each release has more of them, so
only the listed ones are harmless, and only in their plain form.

Source: Envoy's documentation of the substitution formatter.
"""

from __future__ import annotations

import json
import re

_ADDRESSES = [
    f"{side}_{part}"
    for side in (
        *("DOWNSTREAM_DIRECT_LOCAL", "DOWNSTREAM_DIRECT_REMOTE", "DOWNSTREAM_LOCAL", "DOWNSTREAM_REMOTE"),
        *("UPSTREAM_LOCAL", "UPSTREAM_REMOTE"),
    )
    for part in ("ADDRESS", "ADDRESS_WITHOUT_PORT", "PORT")
]
_CERTIFICATES = [
    f"{side}_{part}"
    for side in ("DOWNSTREAM_LOCAL", "DOWNSTREAM_PEER", "UPSTREAM_LOCAL", "UPSTREAM_PEER")
    for part in (
        *("CERT", "CERT_V_END", "CERT_V_START", "DNS_SAN", "FINGERPRINT_1", "FINGERPRINT_256", "IP_SAN", "ISSUER"),
        *("SERIAL", "SUBJECT", "URI_SAN"),
    )
]
_CONNECTIONS = [
    f"{side}_{part}"
    for side in ("DOWNSTREAM", "UPSTREAM")
    for part in (
        *("HEADER_BYTES_RECEIVED", "HEADER_BYTES_SENT", "TLS_CIPHER", "TLS_VERSION", "TRANSPORT_FAILURE_REASON"),
        *("WIRE_BYTES_RECEIVED", "WIRE_BYTES_SENT"),
    )
]
_REQUESTS = """
ACCESS_LOG_TYPE BYTES_RECEIVED BYTES_SENT COMMON_DURATION CONNECTION_ID CONNECTION_TERMINATION_DETAILS DURATION
EMIT_TIME EMIT_TIME_LOCAL FILTER_CHAIN_NAME GRPC_STATUS GRPC_STATUS_NUMBER HOSTNAME LOCAL_REPLY_BODY PATH PROTOCOL
QUERY_PARAM REQ REQUESTED_SERVER_NAME REQUEST_DURATION REQUEST_HEADER REQUEST_HEADERS_BYTES REQUEST_TX_DURATION
REQ_WITHOUT_QUERY RESP RESPONSE_CODE RESPONSE_CODE_DETAILS RESPONSE_DURATION RESPONSE_FLAGS RESPONSE_FLAGS_LONG
RESPONSE_HEADER RESPONSE_HEADERS_BYTES RESPONSE_TRAILER RESPONSE_TRAILERS_BYTES RESPONSE_TX_DURATION ROUNDTRIP_DURATION
ROUTE_NAME START_TIME START_TIME_LOCAL STREAM_ID TRACE_ID TRAILER UNIQUE_ID UPSTREAM_CLUSTER UPSTREAM_CLUSTER_RAW
UPSTREAM_CONNECTION_ID UPSTREAM_HOST UPSTREAM_HOST_NAME UPSTREAM_PROTOCOL UPSTREAM_REQUEST_ATTEMPT_COUNT
VIRTUAL_CLUSTER_NAME
"""
#: The variables that only describe a request, its connections, or the name of the machine.
HARMLESS = frozenset([*_ADDRESSES, *_CERTIFICATES, *_CONNECTIONS, *_REQUESTS.split()])

#: An escaped percent sign, a variable with its name, or any other percent sign.
_PERCENT = re.compile(r"%%|%([A-Z0-9_]+)(?:\([^()\r\n]*\))?(?::[0-9]+)?%|%")
#: In a header, Envoy first decodes the arguments of these variables as JSON, even after C{%%}. That can make others.
_DECODED = "_METADATA("
#: Longer JSON is not parsed. No access log uses it.
_JSON_LENGTH_MAX = 16_384


def is_harmless(text: str) -> bool:
    """
    Whether a text has only harmless variables.

    >>> is_harmless("100%% %REQ(x-id):8%"), is_harmless("%ENVIRONMENT(HOME)%")
    (True, False)
    """
    if "%" not in text:
        return True
    return _DECODED not in text and all(match[0] == "%%" or match[1] in HARMLESS for match in _PERCENT.finditer(text))


def is_harmless_json(text: str) -> bool:
    """Whether all strings in JSON are harmless. Invalid JSON is not, if another parser could find a variable in it."""
    if "%" not in text and "\\" not in text:
        return True
    if len(text) > _JSON_LENGTH_MAX:
        return False
    try:
        values = [json.loads(text, object_pairs_hook=lambda pairs: [part for pair in pairs for part in pair])]
    except RecursionError, ValueError:
        return False
    while values:
        value = values.pop()
        if isinstance(value, list):
            values += value
        elif isinstance(value, str) and not is_harmless(value):
            return False
    return True
