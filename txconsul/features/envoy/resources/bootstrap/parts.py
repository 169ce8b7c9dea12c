"""
The optional parts of a bootstrap configuration, from the proxy's C{Config}. The default document and a template use
the same.

Source: Consul's documentation of Envoy's bootstrap configuration, "Advanced bootstrap options".
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from typing import NamedTuple

from txconsul.connect.proxies.errors import BadSetting
from txconsul.features.envoy.resources.bootstrap.access_log import admin_access_logs
from txconsul.features.envoy.resources.bootstrap.admin_pages import page_resources
from txconsul.features.envoy.resources.bootstrap.metrics import labels, sinks
from txconsul.features.envoy.resources.bootstrap.options import BootstrapOptions, Message
from txconsul.language.duration import SECOND, parse_duration
from txconsul.records.weak_decode import read_value

#: The flush intervals that Envoy accepts, in ns.
_FLUSH_INTERVALS = range(SECOND // 1000, 300 * SECOND)
_UNSUPPORTED = ("envoy_telemetry_collector_bind_socket_dir", "envoy_hcp_metrics_bind_socket_dir")


class Parts(NamedTuple):
    """
    @ivar clusters: without that of the agent.
    @ivar flush_interval: as Envoy writes durations; empty for its default.
    """

    clusters: list[Message]
    listeners: list[Message]
    secrets: list[Message]
    stats_sinks: list[Message]
    stats_config: Message
    flush_interval: str
    tracing: Message | None
    admin_access_logs: list[Message]


def read_parts(options: BootstrapOptions, warn: Callable[[str], object]) -> Parts:
    """
    @param warn: called for each setting that is ignored.
    @raise BadSetting: a setting has invalid JSON.
    """
    config = options.config
    for name in filter(config.get, _UNSUPPORTED):
        warn(f"{name}: the telemetry collector is not supported. The setting is ignored")
    pages = page_resources(options)
    clusters = _messages(config, "envoy_extra_static_clusters_json")
    own_names = [cluster.get("name") for cluster in clusters]
    return Parts(
        clusters + [cluster for cluster in pages.clusters if cluster["name"] not in own_names],
        _messages(config, "envoy_extra_static_listeners_json") + pages.listeners,
        pages.secrets,
        sinks(options.addresses) + _messages(config, "envoy_extra_stats_sinks_json"),
        _stats_config(options, warn),
        _flush_interval(config.get("envoy_stats_flush_interval"), warn),
        _message(config, "envoy_tracing_json"),
        admin_access_logs(options.access_logs),
    )


def text_setting(config: Mapping[str, object], name: str) -> str:
    """A setting that must be a string; empty if it is not set."""
    text = config.get(name) or ""
    if not isinstance(text, str):
        raise BadSetting(f"{name}: expected a string")
    return text


def _messages(config: Mapping[str, object], name: str) -> list[Message]:
    """A setting with JSON objects, separated by commas."""
    text = text_setting(config, name)
    try:
        messages: list[Message] = json.loads(f"[{text}]")
    except json.JSONDecodeError as error:
        raise BadSetting(f"{name}: invalid JSON in line {error.lineno}: {error.msg}") from None
    except (ValueError, RecursionError) as error:
        raise BadSetting(f"{name}: invalid JSON: {error}") from None
    if not all(isinstance(message, dict) for message in messages):
        raise BadSetting(f"{name}: expected JSON objects, without brackets around them")
    return messages


def _message(config: Mapping[str, object], name: str) -> Message | None:
    """A setting with one JSON object."""
    messages = _messages(config, name)
    if len(messages) > 1:
        raise BadSetting(f"{name}: expected one JSON object")
    return messages[0] if messages else None


def _stats_config(options: BootstrapOptions, warn: Callable[[str], object]) -> Message:
    tags = options.config.get("envoy_stats_tags")
    own = [_tag(tag) for tag in (tags if isinstance(tags, list) else [tags]) if tag]
    replacement = _message(options.config, "envoy_stats_config_json")
    if replacement is not None:
        if own:
            warn("envoy_stats_tags: envoy_stats_config_json replaces all labels. The setting is ignored")
        return replacement
    source = {"service": options.service, "namespace": "default", "partition": "default"}
    known = {f"consul.source.{name}": value for name, value in {**source, "datacenter": options.datacenter}.items()}
    deprecated = not options.omit_deprecated_tags
    return {"stats_tags": labels(own, {"local_cluster": options.service, **known}, deprecated=deprecated)}


def _tag(value: object) -> str:
    return read_value(str, value) if isinstance(value, int | float) else str(value)


def _flush_interval(value: object, warn: Callable[[str], object]) -> str:
    if not value:
        return ""
    try:
        interval = parse_duration(str(value))
    except ValueError:
        interval = 0
    if interval not in _FLUSH_INTERVALS:
        warn(f"envoy_stats_flush_interval: {value} is not a duration from 1ms to below 5m. The setting is ignored")
        return ""
    return f"{interval // SECOND}.{interval % SECOND:09}".rstrip("0").removesuffix(".") + "s"
