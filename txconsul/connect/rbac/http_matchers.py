"""
Envoy's matchers for HTTP requests, from intentions and routes.

Source: Consul's documentation of service routers and intentions; Envoy's API reference.
"""

from __future__ import annotations

from collections.abc import Sequence

from txconsul.records.config_entry.intentions import IntentionHTTPHeaderPermission, IntentionHTTPPermission
from txconsul.records.config_entry.router import ServiceRouteHTTPMatchHeader

_MATCH_TYPES = ("exact", "regex", "prefix", "suffix", "contains")


def string_matcher(condition: object) -> dict[str, object] | None:
    """The matcher for a string, from a record with alternative conditions; None if it has none."""
    for kind in _MATCH_TYPES:
        value = getattr(condition, kind, "")
        if value:
            fields: dict[str, object] = {"safe_regex": {"regex": value}} if kind == "regex" else {kind: value}
            if kind != "regex" and getattr(condition, "ignore_case", False):
                fields["ignore_case"] = True
            return fields
    return None


def path_matcher(condition: IntentionHTTPPermission) -> dict[str, object] | None:
    """Envoy's C{StringMatcher} for the path of an L7 permission; None if it has no condition on the path."""
    if condition.path_exact:
        return {"exact": condition.path_exact}
    if condition.path_prefix:
        return {"prefix": condition.path_prefix}
    return {"safe_regex": {"regex": condition.path_regex}} if condition.path_regex else None


def header_matcher(condition: IntentionHTTPHeaderPermission | ServiceRouteHTTPMatchHeader) -> dict[str, object]:
    """Envoy's C{HeaderMatcher}."""
    matcher = string_matcher(condition)
    fields: dict[str, object] = {"name": condition.name}
    fields |= {"present_match": True} if matcher is None else {"string_match": matcher}
    return {**fields, "invert_match": True} if condition.invert else fields


def method_matchers(methods: Sequence[str] | None) -> list[dict[str, object]]:
    """A C{HeaderMatcher} for the method; none if any method matches."""
    if not methods:
        return []
    return [{"name": ":method", "string_match": {"safe_regex": {"regex": "|".join(methods)}}}]
