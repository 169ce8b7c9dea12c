"""How Envoy evaluates RBAC rules, by its documentation."""

import re
from typing import Any

from txconsul.connect.ca.spiffe import ServiceID

TRUST = "1.consul"
#: Headers, and as C{token} the provider that has verified one.
Request = dict[str, str]


def lets_in(found: dict[str, Any], source: str, request: Request) -> bool:
    """Return whether a request is allowed. @param source: a SPIFFE ID, or the name of a service."""
    uri = source if source.startswith("spiffe:") else str(ServiceID(TRUST, "dc2", source))
    matches = any(
        any(_permitted(one, request) for one in policy["permissions"])
        and any(_is(one, uri, request) for one in policy["principals"])
        for policy in found.get("policies", {}).values()
    )
    return matches is (found["action"] == "ALLOW")


def shakes_hands(ids: list[Any] | None, uri: str) -> bool:
    """Return whether a certificate is accepted."""
    return not ids or any(_matches(matcher, uri) for matcher in ids)


def _is(principal: dict[str, Any], uri: str, request: Request) -> bool:
    ((kind, value),) = principal.items()
    if kind == "and_ids":
        return all(_is(one, uri, request) for one in value["ids"])
    if kind == "or_ids":
        return any(_is(one, uri, request) for one in value["ids"])
    if kind in ("any", "metadata", "header", "url_path"):
        return _permitted(principal, request)
    if kind == "not_id":
        return not _is(value, uri, request)
    return _matches(value["principal_name"], uri)


def _permitted(permission: dict[str, Any], request: Request) -> bool:
    ((kind, value),) = permission.items()
    if kind == "and_rules":
        return all(_permitted(one, request) for one in value["rules"])
    if kind == "or_rules":
        return any(_permitted(one, request) for one in value["rules"])
    if kind == "metadata":
        return bool(value["path"][0]["key"] == f"jwt_payload_{request.get('token')}")
    if kind == "not_rule":
        return not _permitted(value, request)
    if kind == "url_path":
        return _matches(value["path"], request[":path"])
    if kind == "header":
        there = request.get(value["name"])
        if there is None:
            return bool(value.get("invert_match") and value.get("present_match"))
        is_meant = bool(value.get("present_match")) or _matches(value["string_match"], there)
        return is_meant is not value.get("invert_match", False)
    return bool(value)


def _matches(matcher: dict[str, Any], text: str) -> bool:
    if "safe_regex" in matcher:
        return re.fullmatch(matcher["safe_regex"]["regex"].replace(r"\C", "(?s:.)"), text) is not None
    if "prefix" in matcher:
        return text.startswith(matcher["prefix"])
    return bool(text == matcher["exact"])
