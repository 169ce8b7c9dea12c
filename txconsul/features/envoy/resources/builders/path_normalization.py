"""
Keeps a request within the path by which it was routed or authorized.

Envoy resolves C{..}, also with encoded dots and with backslashes. It keeps encoded slashes, which many APIs need in
names. But a service may resolve C{..%2F} or C{..;} itself, so such requests are denied.

Source: Envoy's documentation of path normalization, and of configuring it as an edge proxy; RFC 3986, 5.2.4.
"""

from __future__ import annotations

from txconsul.connect.proxies.envoy_protobuf import Message, declare, typed
from txconsul.connect.rbac.restricted_paths import HAS_DOT_SEGMENT
from txconsul.features.envoy.resources.output import Output
from txconsul.records.config_entry.mesh import RequestNormalizationMeshConfig

declare("HttpRBAC: 6 rules_stat_prefix")


def mesh_normalization(out: Output) -> RequestNormalizationMeshConfig:
    """The rules of the C{mesh} entry for incoming requests."""
    return out.options.mesh.request_normalization or RequestNormalizationMeshConfig()


def normalizes_paths(rules: RequestNormalizationMeshConfig | None) -> bool:
    """Return whether Envoy resolves C{..} in paths with these rules."""
    return rules is not None and not rules.insecure_disable_path_normalization


def dot_segment_filter(principal: Message) -> Message:
    """
    Return the HTTP filter that denies a path with a C{..} that Envoy has not resolved. Its name differs from that of
    the intentions' filter, next to which extensions insert theirs.

    @param principal: matches the requests to which the filter applies.
    """
    policy = {"permissions": [HAS_DOT_SEGMENT], "principals": [principal]}
    rules = {"action": "DENY", "policies": {"dot-segments": policy}}
    return {"name": "dot_segments", "typed_config": typed("HttpRBAC", rules=rules, rules_stat_prefix="dot_segments_")}


def adds_slash(prefix: str, rewrite: str) -> bool:
    """Whether a rewrite ends with a slash that its prefix lacks. Replacing C{/api} by C{/} would give C{//users}."""
    return rewrite.endswith("/") and not prefix.endswith("/")


def with_single_slash(route: Message) -> list[Message]:
    """Envoy's C{Route}. If its rewrite would double a slash, one whose prefix includes that slash comes first."""
    match = route["match"]
    if "prefix" in match and adds_slash(match["prefix"], route["route"].get("prefix_rewrite", "")):
        return [{**route, "match": {**match, "prefix": f"{match['prefix']}/"}}, route]
    return [route]


def confined(route: Message) -> Message:
    """
    Return a C{Route} that does not match requests in whose path its rewrite would create a C{..} segment. For example,
    replacing C{/public} by C{/files/} turns C{/public../admin} into C{/files/../admin}.
    """
    match = route["match"]
    prefix, rewrite = match.get("prefix"), route.get("route", {}).get("prefix_rewrite") or ""
    if prefix is None or not adds_slash(prefix, rewrite):
        return route
    exclusions = [
        {"name": ":path", "string_match": {"prefix": prefix + dots, "ignore_case": True}, "invert_match": True}
        for dots in ("..", ".%2e", "%2e")
    ]
    return {**route, "match": {**match, "headers": [*match.get("headers", ()), *exclusions]}}
