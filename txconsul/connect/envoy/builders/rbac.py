"""
Converts intentions to Envoy's role based access control (RBAC).

Envoy only receives the exceptions from the default: the sources to deny if the default is to allow, and those to allow
if it is to deny. A source only counts if no intention with a higher precedence matches the same service.

A request that matches no permission gets the default. But if the last permission allows, and the caller's next
intention is a plain deny, that request is denied. Consul leaves it to the default too.

A token (JWT) only ever restricts: it never selects an intention or a permission, and a request that lacks a required
one is denied, whatever the default is.

A permission denies its path, or requires a token for it, in all spellings of its slashes. It allows only the literal
path.

Source: Consul's documentation of intentions; Envoy's documentation of role based access control.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from functools import partial

from msgspec.structs import replace

from txconsul.connect.ca.spiffe import escape_name
from txconsul.connect.envoy.builders.forwarded_callers import forwarded_caller, unknown_callers
from txconsul.connect.envoy.builders.http_matchers import header_matcher, method_matchers, path_matcher
from txconsul.connect.envoy.builders.jwt_requirements import (
    PERMISSION,
    PRINCIPAL,
    claims_problem,
    providers_of,
    token_condition,
)
from txconsul.connect.envoy.builders.restricted_paths import restricted_path
from txconsul.connect.envoy.envoy_protobuf import Message, prebuilt
from txconsul.connect.envoy.errors import BadSetting
from txconsul.connect.envoy_regex import PROGRAM_SIZE_MAX
from txconsul.connect.envoy_validation import permissions_problem
from txconsul.records.config_entry.intentions import IntentionHTTPHeaderPermission, IntentionPermission
from txconsul.records.mesh.intentions import Intention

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
    issuers: Mapping[str, str] = {},
) -> dict[str, object]:
    """
    Envoy's C{RBAC}.

    @param intentions: those that may match, by precedence.
    @param trust: the mesh's trust domain.
    @param is_http: whether requests can be inspected. If not, intentions with permissions allow nothing.
    @param peers: the trust domains of the peers whose services may connect, by the peers' names.
    @param datacenter: whose mesh gateways forward their requests.
    @param issuers: those of the JWT providers that verify tokens, by the providers' names.
    """
    domains = {"": trust, **(peers or {})}
    forwarded = {peer: partial(forwarded_caller, trust, datacenter, domains[peer]) for peer in peers or () if is_http}
    exception_action = "deny" if default_allow else "allow"
    seen_by_peer: dict[str, dict[str, None]] = {peer: {} for peer in domains}
    layer4_principals: list[object] = []
    policies: dict[str, object] = {}
    positions = _positions(intentions)
    for position, intention in enumerate(intentions):
        name, peer = intention.source_name, intention.source_peer
        seen = seen_by_peer.get(peer, {_EVERYBODY: None})
        if name in seen or _EVERYBODY in seen:
            continue
        principal = _principal(name, [] if name != _EVERYBODY else [*seen], domains[peer], forwarded.get(peer))
        seen[name] = None
        http_permissions = [permission for permission in intention.permissions or () if permission is not None]
        is_unusable = bool(denial_reason(intention, is_http=is_http))
        if not is_unusable and (token := token_condition(intention.jwt, issuers, PRINCIPAL)):
            if default_allow:
                layer4_principals.append({"and_ids": {"ids": [principal, {"not_id": token}]}})
            else:
                principal = {"and_ids": {"ids": [principal, token]}}
        if not http_permissions or not is_http or is_unusable:
            action = "deny" if http_permissions or is_unusable else intention.action
            if action == exception_action:
                layer4_principals.append(principal)
            continue
        *permissions, unmatched = _request_matchers(http_permissions, exception_action, issuers)
        if permissions:
            number = len(policies)
            policies[f"consul-intentions-layer7-{number}"] = {"permissions": permissions, "principals": [principal]}
        if default_allow and http_permissions[-1].action == "allow":
            denied = _denied_next(intentions, position, positions[peer])
            if callers := [_principal(*one, domains[peer], forwarded.get(peer)) for one in denied]:
                number = len(policies)
                policies[f"consul-intentions-layer7-{number}"] = {"permissions": [unmatched], "principals": callers}
    if default_allow and denies_gateways(intentions, has_peers=bool(peers)):
        layer4_principals.append(unknown_callers(trust, [caller(None) for caller in forwarded.values()]))
    if layer4_principals:
        policies["consul-intentions-layer4"] = {"permissions": [{"any": True}], "principals": layer4_principals}
    return {"action": exception_action.upper(), "policies": policies}


def denying_other_domains(rules: Message, trust_domains: Sequence[str]) -> Message:
    """Return rules with the action C{DENY} that also deny each certificate from outside these trust domains."""
    known = [{"authenticated": {"principal_name": {"prefix": f"spiffe://{domain}/"}}} for domain in trust_domains]
    policy = {"permissions": [{"any": True}], "principals": [{"not_id": {"or_ids": {"ids": known}}}]}
    return {**rules, "policies": {**rules["policies"], "other-trust-domains": policy}}


def denies_gateways(intentions: Sequence[Intention], *, has_peers: bool) -> bool:
    """Whether a mesh gateway could hide a caller that is denied. Its own certificate matches no intention."""
    return any(_is_restriction(one) for one in intentions if has_peers or one.source_peer)


def allows_tcp(intention: Intention) -> bool:
    """Whether an intention allows connections without HTTP. With permissions or a JWT, it does not."""
    return all(permission is None for permission in intention.permissions or ()) and not _is_restriction(intention)


def without_requirements(intention: Intention, *, keeps_permissions: bool) -> Intention:
    """
    Return an intention that requires no JWT. It allows at least all that the original allows.

    @param keeps_permissions: if False, a source with permissions may send any request.
    """
    if denial_reason(intention):
        return replace(intention, action="deny", permissions=None, jwt=None)
    permissions = [replace(permission, jwt=None) for permission in intention.permissions or () if permission]
    if permissions and not keeps_permissions:
        return replace(intention, action="allow", permissions=None, jwt=None)
    return replace(intention, permissions=tuple(permissions), jwt=None)


def denial_reason(intention: Intention, *, is_http: bool = True) -> str:
    """Why Envoy cannot apply an intention, so that its source is denied entirely; empty if it can."""
    permissions = [permission for permission in intention.permissions or () if permission is not None]
    providers = providers_of(intention)
    if providers and not is_http:
        return "it requires a JWT, but the service's protocol is not http, http2 or grpc"
    return claims_problem(providers) or permissions_problem(permissions)


def _is_restriction(intention: Intention) -> bool:
    return intention.action != "allow" or bool(providers_of(intention) or denial_reason(intention))


def _positions(intentions: Sequence[Intention]) -> dict[str, dict[str, list[int]]]:
    """Return the positions of the intentions, by the peer and the name of their source."""
    positions: dict[str, dict[str, list[int]]] = {}
    for position, intention in enumerate(intentions):
        positions.setdefault(intention.source_peer, {}).setdefault(intention.source_name, []).append(position)
    return positions


def _denied_next(
    intentions: Sequence[Intention], position: int, positions: Mapping[str, Sequence[int]]
) -> list[tuple[str, list[str]]]:
    """
    Return the callers for which the intention at a position is the first, and a plain deny the second.

    The callers of a wildcard can differ in that: C{web => *} may come between C{* => db} and C{* => *}.

    @param positions: of the intentions with the same peer, by their sources.
    @return: the name of each source, with the names that it does not stand for.
    """

    def is_denied(caller: str) -> bool:
        matching = sorted({*positions.get(caller, ()), *positions.get(_EVERYBODY, ())})
        return matching[0] == position and len(matching) > 1 and intentions[matching[1]].action == "deny"

    source = intentions[position].source_name
    if source != _EVERYBODY:
        return [(source, [])] if is_denied(source) else []
    if is_denied(_EVERYBODY):
        return [(_EVERYBODY, [name for name in positions if not is_denied(name)])]
    return [(name, []) for name in positions if is_denied(name)]


def _principal(name: str, others: Sequence[str], trust: str, forwarded: _Forwarded | None) -> dict[str, object]:
    """Matches a service, except for some other services."""
    identity = _service_principal(name, trust, forwarded)
    exceptions = [{"not_id": _service_principal(other, trust, forwarded)} for other in others]
    return {"and_ids": {"ids": [identity, *exceptions]}} if exceptions else identity


def _service_principal(name: str, trust: str, forwarded: _Forwarded | None) -> dict[str, object]:
    service = "[^/]+" if name == _EVERYBODY else re.escape(escape_name(name))
    if len(service) > PROGRAM_SIZE_MAX:  # Envoy would reject the listener, which other services may share
        raise BadSetting("the name of an intention's source is too long")
    regex = f"^spiffe://{re.escape(trust)}/ns/default/dc/[^/]+/svc/{service}$"
    certificate: Message = {"authenticated": {"principal_name": {"safe_regex": {"regex": regex}}}}
    if forwarded is None:
        return certificate
    return {"or_ids": {"ids": [certificate, forwarded(None if name == _EVERYBODY else name)]}}


def _request_matchers(
    permissions: Sequence[IntentionPermission], exception_action: str, issuers: Mapping[str, str]
) -> list[dict[str, object]]:
    """
    Return matchers of requests whose first matching permission has C{exception_action}. A missing JWT denies.

    One more matcher follows, for the requests that match no permission. It may overlap the others.
    """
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
    return [*matchers, _all_of(earlier_exclusions)]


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
