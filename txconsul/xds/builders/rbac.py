"""
Converts intentions to Envoy's role based access control (RBAC).

Envoy only receives the exceptions from the default: the sources to deny if the default is to allow, and those to allow
if it is to deny. A source only counts if no intention with a higher precedence matches the same service.

Source: Consul's documentation of intentions; Envoy's documentation of role based access control.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from functools import partial

from txconsul.connect.envoy_validation import permissions_problem
from txconsul.connect.spiffe import escape_name
from txconsul.records.config_entry.intentions import IntentionPermission
from txconsul.records.mesh.intentions import Intention
from txconsul.xds.builders.forwarded_callers import forwarded_caller, unknown_callers
from txconsul.xds.builders.http_matchers import header_matcher, method_matchers, path_matcher
from txconsul.xds.envoy_protobuf import Message

_EVERYBODY = "*"
#: Returns the principal of a peer's service behind a mesh gateway; of any service for None.
_Forwarded = Callable[[str | None], Message]


def rbac_rules(
    intentions: Sequence[Intention],
    trust: str,
    *,
    default_allow: bool,
    is_http: bool,
    peers: Mapping[str, str] | None = None,
    datacenter: str = "",
) -> dict[str, object]:
    """
    Envoy's C{RBAC}.

    @param intentions: those that may match, by precedence.
    @param trust: the mesh's trust domain.
    @param is_http: whether requests can be inspected. If not, intentions with permissions allow nothing.
    @param peers: the trust domains of the peers whose services may connect, by the peers' names.
    @param datacenter: whose mesh gateways forward their requests.
    """
    domains = {"": trust, **(peers or {})}
    forwarded = {peer: partial(forwarded_caller, trust, datacenter, domains[peer]) for peer in peers or () if is_http}
    exception_action = "deny" if default_allow else "allow"
    seen_by_peer: dict[str, dict[str, None]] = {peer: {} for peer in domains}
    layer4_principals: list[object] = []
    policies: dict[str, object] = {}
    for intention in intentions:
        name, peer = intention.source_name, intention.source_peer
        seen = seen_by_peer.get(peer, {_EVERYBODY: None})
        if name in seen or _EVERYBODY in seen:
            continue
        principal = _principal(name, [] if name != _EVERYBODY else [*seen], domains[peer], forwarded.get(peer))
        seen[name] = None
        http_permissions = [permission for permission in intention.permissions or () if permission is not None]
        is_unusable = bool(denial_reason(intention))
        if not http_permissions or not is_http or is_unusable:
            action = "deny" if http_permissions or is_unusable else intention.action
            if action == exception_action:
                layer4_principals.append(principal)
            continue
        permissions = _request_matchers(http_permissions, exception_action)
        if permissions:
            number = len(policies)
            policies[f"consul-intentions-layer7-{number}"] = {"permissions": permissions, "principals": [principal]}
    if default_allow and any(_is_restriction(one) for one in intentions if peers or one.source_peer):
        # A gateway's certificate matches no intention, so it would hide a caller that is denied.
        layer4_principals.append(unknown_callers(trust, [caller(None) for caller in forwarded.values()]))
    if layer4_principals:
        policies["consul-intentions-layer4"] = {"permissions": [{"any": True}], "principals": layer4_principals}
    return {"action": exception_action.upper(), "policies": policies}


def denial_reason(intention: Intention) -> str:
    """Why Envoy cannot apply an intention, so that its source is denied entirely; empty if it can."""
    permissions = [permission for permission in intention.permissions or () if permission is not None]
    if intention.jwt is not None or any(permission.jwt for permission in permissions):
        return "JWT is not supported"
    return permissions_problem(permissions)


def _is_restriction(intention: Intention) -> bool:
    return intention.action != "allow" or bool(denial_reason(intention))


def _principal(name: str, others: Sequence[str], trust: str, forwarded: _Forwarded | None) -> dict[str, object]:
    """Matches a service, except for some other services."""
    identity = _service_principal(name, trust, forwarded)
    exceptions = [{"not_id": _service_principal(other, trust, forwarded)} for other in others]
    return {"and_ids": {"ids": [identity, *exceptions]}} if exceptions else identity


def _service_principal(name: str, trust: str, forwarded: _Forwarded | None) -> dict[str, object]:
    service = "[^/]+" if name == _EVERYBODY else re.escape(escape_name(name))
    regex = f"^spiffe://{re.escape(trust)}/ns/default/dc/[^/]+/svc/{service}$"
    certificate: Message = {"authenticated": {"principal_name": {"safe_regex": {"regex": regex}}}}
    if forwarded is None:
        return certificate
    return {"or_ids": {"ids": [certificate, forwarded(None if name == _EVERYBODY else name)]}}


def _request_matchers(permissions: Sequence[IntentionPermission], exception_action: str) -> list[dict[str, object]]:
    """The requests for which the first matching permission has the wanted action."""
    matchers, exceptions = [], list[dict[str, object]]()
    for permission in permissions:
        matching = _request_matcher(permission)
        if permission.action == exception_action:
            matchers.append(_all_of([matching, *exceptions]))
        exceptions.append({"not_rule": matching})
    return matchers


def _request_matcher(permission: IntentionPermission) -> dict[str, object]:
    http = permission.http
    if http is None:
        return {"any": True}
    parts: list[dict[str, object]] = []
    path = path_matcher(http)
    if path:
        parts.append({"url_path": {"path": path}})
    parts += [{"header": header_matcher(header)} for header in http.header or () if header is not None]
    parts += [{"header": method} for method in method_matchers(http.methods)]
    return _all_of(parts)


def _all_of(parts: list[dict[str, object]]) -> dict[str, object]:
    if len(parts) < 2:
        return parts[0] if parts else {"any": True}
    return {"and_rules": {"rules": parts}}
