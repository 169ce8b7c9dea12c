"""
Converts intentions to Envoy's role based access control (RBAC).

Envoy only receives the exceptions from the default: the sources to deny if the default is to allow, and those to allow
if it is to deny. A source only counts if no intention with a higher precedence matches the same service.

Source: Consul's documentation of intentions; Envoy's documentation of role based access control.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence

from txconsul.connect.envoy_validation import permissions_problem
from txconsul.connect.spiffe import escape_name
from txconsul.records.config_entry.intentions import IntentionPermission
from txconsul.records.mesh.intentions import Intention
from txconsul.xds.http_matchers import matched_header, matched_methods, matched_path

_EVERYBODY = "*"


def rules(
    intentions: Sequence[Intention],
    trust: str,
    *,
    default_allow: bool,
    is_http: bool,
    peers: Mapping[str, str] | None = None,
) -> dict[str, object]:
    """
    Envoy's C{RBAC}.

    @param intentions: those that may match, by precedence.
    @param trust: the mesh's trust domain.
    @param is_http: whether requests can be inspected. If not, intentions with permissions allow nothing.
    @param peers: the trust domains of the peers whose services may connect, by the peers' names.
    """
    domains = {"": trust, **(peers or {})}
    wanted = "deny" if default_allow else "allow"
    spoken_of: dict[str, dict[str, None]] = {peer: {} for peer in domains}
    plain: list[object] = []
    policies: dict[str, object] = {}
    for intention in intentions:
        name, peer = intention.source_name, intention.source_peer
        seen = spoken_of.get(peer, {_EVERYBODY: None})
        if name in seen or _EVERYBODY in seen:
            continue
        principal = _principal(name, [] if name != _EVERYBODY else [*seen], domains[peer])
        seen[name] = None
        about = [permission for permission in intention.permissions or () if permission is not None]
        is_unusable = bool(why_denied(intention))
        if not about or not is_http or is_unusable:
            action = "deny" if about or is_unusable else intention.action
            if action == wanted:
                plain.append(principal)
            continue
        permissions = _requests(about, wanted)
        if permissions:
            number = len(policies)
            policies[f"consul-intentions-layer7-{number}"] = {"permissions": permissions, "principals": [principal]}
    if plain:
        policies["consul-intentions-layer4"] = {"permissions": [{"any": True}], "principals": plain}
    return {"action": wanted.upper(), "policies": policies}


def why_denied(intention: Intention) -> str:
    """Why Envoy cannot apply an intention, so that its source is denied entirely; empty if it can."""
    permissions = [permission for permission in intention.permissions or () if permission is not None]
    if intention.jwt is not None or any(permission.jwt for permission in permissions):
        return "JWT is not supported"
    return permissions_problem(permissions)


def _principal(name: str, others: Sequence[str], trust: str) -> dict[str, object]:
    """Matches a service's certificate, except for some other services."""
    identity, exceptions = _named(name, trust), [{"not_id": _named(other, trust)} for other in others]
    return {"and_ids": {"ids": [identity, *exceptions]}} if exceptions else identity


def _named(name: str, trust: str) -> dict[str, object]:
    service = "[^/]+" if name == _EVERYBODY else re.escape(escape_name(name))
    regex = f"^spiffe://{re.escape(trust)}/ns/default/dc/[^/]+/svc/{service}$"
    return {"authenticated": {"principal_name": {"safe_regex": {"regex": regex}}}}


def _requests(permissions: Sequence[IntentionPermission], wanted: str) -> list[dict[str, object]]:
    """The requests for which the first matching permission has the wanted action."""
    matchers, exceptions = [], list[dict[str, object]]()
    for permission in permissions:
        matching = _request(permission)
        if permission.action == wanted:
            matchers.append(_all_of([matching, *exceptions]))
        exceptions.append({"not_rule": matching})
    return matchers


def _request(permission: IntentionPermission) -> dict[str, object]:
    http = permission.http
    if http is None:
        return {"any": True}
    parts: list[dict[str, object]] = []
    path = matched_path(http)
    if path:
        parts.append({"url_path": {"path": path}})
    parts += [{"header": matched_header(header)} for header in http.header or () if header is not None]
    parts += [{"header": method} for method in matched_methods(http.methods)]
    return _all_of(parts)


def _all_of(parts: list[dict[str, object]]) -> dict[str, object]:
    if len(parts) < 2:
        return parts[0] if parts else {"any": True}
    return {"and_rules": {"rules": parts}}
