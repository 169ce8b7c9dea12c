"""
Converts intentions to Envoy's role based access control (RBAC).

Envoy only receives the exceptions from the default: the sources to deny if the default is to allow, and those to allow
if it is to deny. A source only counts if no intention with a higher precedence matches the same service.

A request that matches no permission gets the default. But if the last permission allows and so does the default, the
caller's next intention judges that request, and so on. Consul leaves it to the default too. Such requests are further
principals of that next intention, so its denies appear only once, however many sources come before it. A plain deny
directly after a caller's first intention has nothing to repeat, so those requests get a policy of their own.

Envoy drains a service's connections when the bytes of its rules change. So the rules for the same decisions must keep
their form from one release to the next.

A token (JWT) only ever restricts: it never selects an intention or a permission, and a request that lacks a required
one is denied, whatever the default is.

Source: Consul's documentation of intentions; Envoy's documentation of role based access control.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cache, partial
from itertools import takewhile
from typing import Any

from msgspec.structs import replace

from txconsul.connect.ca.spiffe import escape_name
from txconsul.connect.envoy_regex import PROGRAM_SIZE_MAX
from txconsul.connect.envoy_validation import permissions_problem
from txconsul.connect.proxies.envoy_protobuf import Message
from txconsul.connect.proxies.errors import BadSetting
from txconsul.connect.rbac.forwarded_callers import forwarded_caller, unknown_callers
from txconsul.connect.rbac.jwt_requirements import PRINCIPAL, claims_problem, providers_of, token_condition
from txconsul.connect.rbac.permission_matchers import (
    as_principal,
    other_requests,
    permissions_of,
    request_matchers,
)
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
    passed_on = _passed_on(intentions, domains, forwarded) if default_allow and is_http else {}
    denied_next = _denied_next(intentions, domains, forwarded) if default_allow and is_http else {}
    for position, intention in enumerate(intentions):
        name, peer = intention.source_name, intention.source_peer
        seen = seen_by_peer.get(peer, {_EVERYBODY: None})
        principals = passed_on.get(position, [])
        if name not in seen and _EVERYBODY not in seen:
            others = [*seen] if name == _EVERYBODY else []
            principals = [_principal(name, others, domains[peer], forwarded.get(peer)), *principals]
            seen[name] = None
        if not principals:
            continue
        http_permissions = permissions_of(intention)
        is_unusable = bool(denial_reason(intention, is_http=is_http))
        if not is_unusable and (token := token_condition(intention.jwt, issuers, PRINCIPAL)):
            if default_allow:
                layer4_principals += [_all_of(principal, {"not_id": token}) for principal in principals]
            else:
                principals = [_all_of(principal, token) for principal in principals]
        if not http_permissions or not is_http or is_unusable:
            action = "deny" if http_permissions or is_unusable else intention.action
            if action == exception_action:
                layer4_principals += principals
        elif permissions := request_matchers(http_permissions, exception_action, issuers):
            number = len(policies)
            policies[f"consul-intentions-layer7-{number}"] = {"permissions": permissions, "principals": principals}
        if position in denied_next:
            policy = {"permissions": [other_requests(intention)], "principals": denied_next[position]}
            policies[f"consul-intentions-layer7-{len(policies)}"] = policy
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


def passes_on(intention: Intention) -> bool:
    """Whether the caller's next intention judges the requests that match no permission, if the default allows."""
    return [one.action for one in permissions_of(intention)[-1:]] == ["allow"] and not denial_reason(intention)


def judging[T](
    matching: Sequence[T], *, default_allows: bool, passes: Callable[[Any], bool] = passes_on
) -> Sequence[T]:
    """
    Return the intentions that may judge a caller's requests: its first, and the next after each one that passes on.

    @param matching: all intentions that match the caller and the destination, by precedence.
    @param passes: for a list of something else than L{Intention}s: calls L{passes_on} for one of its items.
    """
    passed = [*takewhile(passes, matching[:-1])] if default_allows else []
    return matching[: len(passed) + 1]


def later_restrictions(intentions: Sequence[Intention]) -> Iterator[Intention]:
    """Yield each intention that can deny requests which an earlier one passes on, once for each such caller."""
    for _, _, _, position in _steps(intentions):
        later = intentions[position]
        if "deny" in (later.action, *(one.action for one in permissions_of(later))) or providers_of(later):
            yield later


def allows_tcp(intention: Intention) -> bool:
    """Whether an intention allows connections without HTTP. With permissions or a JWT, it does not."""
    return not permissions_of(intention) and not _is_restriction(intention)


def without_requirements(intention: Intention, *, keeps_permissions: bool) -> Intention:
    """
    Return an intention that requires no JWT. It allows at least all that the original allows.

    @param keeps_permissions: if False, a source with permissions may send any request.
    """
    if denial_reason(intention):
        return replace(intention, action="deny", permissions=None, jwt=None)
    permissions = [replace(permission, jwt=None) for permission in permissions_of(intention)]
    if permissions and not keeps_permissions:
        return replace(intention, action="allow", permissions=None, jwt=None)
    return replace(intention, permissions=tuple(permissions), jwt=None)


def denial_reason(intention: Intention, *, is_http: bool = True) -> str:
    """Why Envoy cannot apply an intention, so that its source is denied entirely; empty if it can."""
    providers = providers_of(intention)
    if providers and not is_http:
        return "it requires a JWT, but the service's protocol is not http, http2 or grpc"
    return claims_problem(providers) or permissions_problem(permissions_of(intention))


def _is_restriction(intention: Intention) -> bool:
    return intention.action != "allow" or bool(providers_of(intention) or denial_reason(intention))


def _positions(intentions: Sequence[Intention]) -> dict[str, dict[str, list[int]]]:
    """Return the positions of the intentions, by the peer and the name of their source."""
    positions: dict[str, dict[str, list[int]]] = {}
    for position, intention in enumerate(intentions):
        positions.setdefault(intention.source_peer, {}).setdefault(intention.source_name, []).append(position)
    return positions


def _steps(intentions: Sequence[Intention]) -> Iterator[tuple[str, str, list[int], int]]:
    """
    Yield each way on which requests come to a later intention.

    @return: the caller's peer and name, the positions of the intentions that it passes, and that of the later one. The
        name C{*} stands for the callers that no intention names.
    """
    goes_on = cache(lambda position: passes_on(intentions[position]))
    for peer, positions in _positions(intentions).items():
        for name in positions:
            matching = sorted({*positions[name], *positions.get(_EVERYBODY, ())})
            for count in range(1, len(judging(matching, default_allows=True, passes=goes_on))):
                yield peer, name, matching[:count], matching[count]


def _is_denied_next(passed: Sequence[int], later: Intention) -> bool:
    """Whether a step leads from a caller's first intention to a plain deny."""
    return len(passed) == 1 and later.action == "deny"


def _denied_next(
    intentions: Sequence[Intention], domains: Mapping[str, str], forwarded: Mapping[str, _Forwarded]
) -> dict[int, list[Message]]:
    """Return the callers whose second intention is a plain deny, by the position of the first, which passes on."""
    callers: dict[tuple[str, int], dict[str, None]] = {}
    for peer, name, passed, position in _steps(intentions):
        if peer in domains and _is_denied_next(passed, intentions[position]):
            callers.setdefault((peer, passed[0]), {})[name] = None
    sources, principals = _positions(intentions), {}
    for (peer, first), names in callers.items():
        principal = partial(_principal, trust=domains[peer], forwarded=forwarded.get(peer))
        if _EVERYBODY in names:
            principals[first] = [principal(_EVERYBODY, [name for name in sources[peer] if name not in names])]
        else:
            principals[first] = [principal(name, []) for name in names]
    return principals


def _passed_on(
    intentions: Sequence[Intention], domains: Mapping[str, str], forwarded: Mapping[str, _Forwarded]
) -> dict[int, list[Message]]:
    """
    Return principals for the requests that earlier intentions pass on, by the position of the one that gets them.

    The callers of a wildcard can differ in their next intention: C{web => *} comes between C{* => db} and C{* => *}.
    Callers that pass the same wildcards and then get equal intentions share a principal, so that the paths of those
    wildcards are not repeated. The requests of L{_denied_next} are left out.
    """
    unmatched = cache(lambda position: as_principal(other_requests(intentions[position])))
    sources = _positions(intentions)
    first_equal: dict[object, int] = {}
    groups: dict[tuple[int, tuple[int, ...]], list[Message]] = {}
    for peer, name, passed, position in _steps(intentions):
        if peer not in domains or _is_denied_next(passed, intentions[position]):
            continue
        others = [other for other in sources[peer] if other != _EVERYBODY] if name == _EVERYBODY else []
        caller = _principal(name, others, domains[peer], forwarded.get(peer))
        wildcards = tuple(one for one in passed if intentions[one].source_name == _EVERYBODY)
        own_paths = [unmatched(one) for one in passed if one not in wildcards]
        later = intentions[position]
        receiver = first_equal.setdefault((later.action, later.permissions, later.jwt), position)
        groups.setdefault((receiver, wildcards), []).append(_all_of(caller, *own_paths))
    principals: dict[int, list[Message]] = {}
    for (receiver, wildcards), callers in groups.items():
        group = _all_of(*map(unmatched, wildcards), {"or_ids": {"ids": callers}})
        principals.setdefault(receiver, []).append(group)
    return principals


def _all_of(*principals: Message) -> Message:
    return {"and_ids": {"ids": [*principals]}} if len(principals) > 1 else principals[0]


def _principal(name: str, others: Sequence[str], trust: str, forwarded: _Forwarded | None) -> Message:
    """Matches a service, except for some other services."""
    identity = _service_principal(name, trust, forwarded)
    exceptions = [{"not_id": _service_principal(other, trust, forwarded)} for other in others]
    return _all_of(identity, *exceptions)


def _service_principal(name: str, trust: str, forwarded: _Forwarded | None) -> dict[str, object]:
    service = "[^/]+" if name == _EVERYBODY else re.escape(escape_name(name))
    if len(service) > PROGRAM_SIZE_MAX:  # Envoy would reject the listener, which other services may share
        raise BadSetting("the name of an intention's source is too long")
    regex = f"^spiffe://{re.escape(trust)}/ns/default/dc/[^/]+/svc/{service}$"
    certificate: Message = {"authenticated": {"principal_name": {"safe_regex": {"regex": regex}}}}
    if forwarded is None:
        return certificate
    return {"or_ids": {"ids": [certificate, forwarded(None if name == _EVERYBODY else name)]}}
