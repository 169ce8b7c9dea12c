"""What is compared of requests and responses: all but the differences that the manual lists."""

import json
from fnmatch import fnmatch
from typing import Any

from tests.mesh.comparison.callers import ComparedCaller
from tests.mesh.harness.messages import Response, header_map

#: The headers that may differ, as the manual names them.
REQUEST_HEADERS = ("connection", "keep-alive", "expect", "x-request-id", "x-envoy-*", "x-forwarded-client-cert")
RESPONSE_HEADERS = ("server", "connection", "transfer-encoding", "x-envoy-*")
#: The keys of a scope or an environment that only a native application has.
_NATIVE_KEYS = ("txconsul.caller", "wsgi.input_terminated")
#: The keys and headers whose values differ also between two servers of the same kind.
_VARYING = ("client", "server", "SERVER_NAME", "SERVER_PORT", "date", "x-id", "HTTP_X_ID", "sec-websocket-key")


def compared_request(caller: ComparedCaller, text: str | bytes) -> dict[str, Any]:
    """Return a scope or an environment from its JSON. A header of a scope has the key C{header NAME}."""
    values = json.loads((text if isinstance(text, str) else text.decode()).replace(caller.host, "HOST"))
    headers = _compared_headers(header_map(values.pop("headers", ())), REQUEST_HEADERS)
    listed = [*_NATIVE_KEYS, *(f"HTTP_{name.upper().replace('-', '_')}" for name in REQUEST_HEADERS)]
    return _without(values, *listed) | headers


def compared_response(response: Response) -> dict[str, Any]:
    """Return the status, the headers and the body."""
    return {"status": response.status, "body": response.body, **_compared_headers(response.headers, RESPONSE_HEADERS)}


def _compared_headers(headers: dict[str, str], listed: tuple[str, ...]) -> dict[str, str]:
    return {f"header {name}": value for name, value in _without(headers, *listed).items()}


def _without(values: dict[str, Any], *patterns: str) -> dict[str, Any]:
    """Remove the keys that match a pattern. Of a varying value, only the type is left."""
    return {
        key: type(value).__name__ if key in _VARYING else value
        for key, value in values.items()
        if not any(fnmatch(key, pattern) for pattern in patterns)
    }


def differences(native: object, envoy: object, place: str) -> list[str]:
    """Return a line for each value that differs, at any depth of dictionaries."""
    if isinstance(native, dict) and isinstance(envoy, dict):
        keys = native | envoy
        return [line for key in keys for line in differences(native.get(key), envoy.get(key), f"{place}, {key}")]
    return [] if native == envoy else [f"{place}: {native!r:.200} natively, but {envoy!r:.200} behind Envoy"]
