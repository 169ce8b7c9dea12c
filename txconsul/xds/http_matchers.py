"""
Envoy's matchers for HTTP requests, from intentions and routes.

Source: Consul's documentation of service routers and intentions; Envoy's API reference.
"""

from __future__ import annotations

from collections.abc import Sequence

from txconsul.records.config_entry.intentions import IntentionHTTPHeaderPermission, IntentionHTTPPermission
from txconsul.records.config_entry.router import (
    ServiceRouteHTTPMatchHeader,
)

_WAYS = ("exact", "regex", "prefix", "suffix", "contains")


def matched_text(wanted: object) -> dict[str, object] | None:
    """The matcher for a string, from a record with alternative conditions; None if it has none."""
    for way in _WAYS:
        value = getattr(wanted, way, "")
        if value:
            fields: dict[str, object] = {"safe_regex": {"regex": value}} if way == "regex" else {way: value}
            if way != "regex" and getattr(wanted, "ignore_case", False):
                fields["ignore_case"] = True
            return fields
    return None


def matched_path(wanted: IntentionHTTPPermission) -> dict[str, object] | None:
    """The matcher for a path, likewise."""
    if wanted.path_exact:
        return {"exact": wanted.path_exact}
    if wanted.path_prefix:
        return {"prefix": wanted.path_prefix}
    return {"safe_regex": {"regex": wanted.path_regex}} if wanted.path_regex else None


def matched_header(wanted: IntentionHTTPHeaderPermission | ServiceRouteHTTPMatchHeader) -> dict[str, object]:
    """Envoy's C{HeaderMatcher}."""
    text = matched_text(wanted)
    fields: dict[str, object] = {"name": wanted.name}
    fields |= {"present_match": True} if text is None else {"string_match": text}
    return {**fields, "invert_match": True} if wanted.invert else fields


def matched_methods(methods: Sequence[str] | None) -> list[dict[str, object]]:
    """A C{HeaderMatcher} for the method; none if any method matches."""
    if not methods:
        return []
    return [{"name": ":method", "string_match": {"safe_regex": {"regex": "|".join(methods)}}}]
