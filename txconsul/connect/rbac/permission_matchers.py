"""
Converts the permissions of one intention to matchers of Envoy's role based access control.

A permission denies its path, or requires a token for it, in all spellings of its slashes. It allows only the literal
path.

Source: Consul's documentation of intentions; Envoy's API reference of C{Permission} and C{Principal}.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from txconsul.connect.proxies.envoy_protobuf import Message, prebuilt
from txconsul.connect.rbac.http_matchers import header_matcher, method_matchers, path_matcher
from txconsul.connect.rbac.jwt_requirements import PERMISSION, token_condition
from txconsul.connect.rbac.restricted_paths import restricted_path
from txconsul.records.config_entry.intentions import IntentionHTTPHeaderPermission, IntentionPermission
from txconsul.records.mesh.intentions import Intention


def permissions_of(intention: Intention) -> list[IntentionPermission]:
    """Return the permissions of an intention, without those that are null."""
    return [permission for permission in intention.permissions or () if permission is not None]


def request_matchers(
    permissions: Sequence[IntentionPermission], exception_action: str, issuers: Mapping[str, str]
) -> list[dict[str, object]]:
    """Return matchers of requests whose first matching permission has C{exception_action}. A missing JWT denies."""
    matchers, earlier_exclusions = [], list[dict[str, object]]()
    for permission in permissions:
        is_allow = permission.action == "allow"
        token = token_condition(permission.jwt, issuers, PERMISSION) if is_allow else None
        spellings = restricted_path(permission.http) if token is not None or not is_allow else None
        restricted = _request_matcher(permission, spellings)
        matching = _request_matcher(permission) if is_allow and spellings else restricted
        if token is not None and exception_action == "deny":
            matchers.append(_all_of([restricted, *earlier_exclusions, {"not_rule": token}]))
        elif token is not None:
            matchers.append(_all_of([matching, *earlier_exclusions, token]))
            if spellings:  # with the token, later permissions decide about the other spellings
                matching = _all_of([restricted, {"not_rule": token}])
        elif permission.action == exception_action:
            matchers.append(_all_of([matching, *earlier_exclusions]))
            continue  # later matchers have the same effect, so they need not exclude these requests
        earlier_exclusions.append(prebuilt("Permission", {"not_rule": matching}))
    return matchers


def other_requests(intention: Intention) -> Message:
    """Return a matcher of the requests that match no permission which allows."""
    return _all_of([{"not_rule": _request_matcher(one)} for one in permissions_of(intention) if one.action == "allow"])


def as_principal(matcher: Message) -> Message:
    """Return a C{Principal} that matches the same requests as a C{Permission}."""
    ((kind, value),) = matcher.items()
    match kind:
        case "and_rules":
            return {"and_ids": {"ids": [*map(as_principal, value["rules"])]}}
        case "not_rule":
            return {"not_id": as_principal(value)}
    return {kind: value}


def _request_matcher(permission: IntentionPermission, path: Message | None = None) -> dict[str, object]:
    """Return the matcher of a permission's conditions. A C{path} replaces the literal matcher of its own."""
    http = permission.http
    if http is None:
        return {"any": True}
    parts: list[dict[str, object]] = []
    path = path or path_matcher(http)
    if path:
        parts.append({"url_path": {"path": path}})
    parts += [_header_rule(header, permission.action) for header in http.header or () if header is not None]
    parts += [{"header": method} for method in method_matchers(http.methods)]
    return _all_of(parts)


def _header_rule(header: IntentionHTTPHeaderPermission, action: str) -> dict[str, object]:
    """Envoy's inverted comparison does not match a missing header. A caller must not evade a denial by omitting it."""
    if header.invert and action == "deny":
        return {"not_rule": {"header": header_matcher(replace(header, invert=False))}}
    return {"header": header_matcher(header)}


def _all_of(parts: list[dict[str, object]]) -> dict[str, object]:
    if len(parts) < 2:
        return parts[0] if parts else {"any": True}
    return {"and_rules": {"rules": parts}}
