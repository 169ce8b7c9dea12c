"""Where Envoy gets endpoints, routes and secrets: on the stream that it has already."""

from __future__ import annotations

from txconsul.connect.proxies.envoy_protobuf import Message, duration


def config_source(fetch_timeout: int | None = None) -> Message:
    """
    Envoy's C{ConfigSource}.

    @param fetch_timeout: in ns; None for Envoy's default.
    """
    timeout = None if fetch_timeout is None else duration(fetch_timeout)
    return {"ads": {}, "initial_fetch_timeout": timeout, "resource_api_version": "V3"}
