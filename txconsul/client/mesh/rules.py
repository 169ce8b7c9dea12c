"""
Decides about the callers of a service, by the rules that Envoy gets for the same intentions. This does no I/O.

L{txconsul.connect.rbac.policies} makes the rules of each intention, and says which one passes a request on to
the next.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from functools import cache, cached_property
from typing import Any
from urllib.parse import unquote_to_bytes

from txconsul.client.mesh.request_matchers import JudgedRequest, Matcher, any_matcher
from txconsul.connect.ca.spiffe import DEFAULT, ServiceID
from txconsul.connect.rbac.jwt_requirements import providers_of
from txconsul.connect.rbac.permission_matchers import other_requests
from txconsul.connect.rbac.policies import judging, rbac_rules
from txconsul.connect.rbac.restricted_paths import HAS_DOT_SEGMENT
from txconsul.errors import InvalidRequest
from txconsul.language.regexp.syntax import BadRegexp
from txconsul.records.codec.json import from_json
from txconsul.records.mesh.intentions import Intention

#: The most callers whose verdicts are kept.
CALLERS_MAX = 4096
#: The wildcard for all services.
_ANY = "*"
#: Two reasons for which a request is denied whatever its permissions say. The second continues with an error.
HIDDEN_DOT_SEGMENT, CANNOT_APPLY = "its path has a hidden dot segment", "its intention cannot be applied"
#: The errors of patterns that only Envoy supports, or that take too long.
PATTERN_ERRORS = InvalidRequest, BadRegexp


class IntentionRules:
    """The intentions of one service at one time. A verdict costs the same however many other callers they name."""

    def __init__(self, service: str, intentions: Sequence[Mapping[str, Any]], default_allow: bool | None) -> None:
        """
        Index the intentions by their sources.

        @param intentions: as JSON, by precedence.
        @param default_allow: None if the agent does not tell it. Only L{jwt_denial} works then.
        """
        self.service = service
        self.default_allow = default_allow
        self._by_source: dict[str, list[tuple[int, Mapping[str, Any]]]] = {}
        for position, intention in enumerate(intentions):
            if not intention.get("SourcePeer"):  # the certificates of peers are refused before
                self._by_source.setdefault(intention["SourceName"], []).append((position, intention))
        self._has_permissions = any(intention.get("Permissions") for intention in intentions)
        for_this_service = (intention for intention in intentions if intention.get("DestinationName") == service)
        #: Intentions without IDs were written as a config entry, which is best changed as a whole.
        self._has_config_entry = not all(intention.get("ID") for intention in for_this_service)
        self._denials: dict[ServiceID, str] = {}
        self._checkers: dict[ServiceID, tuple[_RequestChecker, _RequestChecker] | None] = {}

    def about(self, caller: ServiceID) -> list[Intention]:
        """Return the intentions whose source is a caller or the wildcard, by precedence."""
        names = {caller.service, _ANY} if caller.namespace == DEFAULT else ()
        places = sorted((one for name in names for one in self._by_source.get(name, ())), key=lambda one: one[0])
        return [from_json(Intention, intention) for _, intention in places]

    def denial(self, caller: ServiceID) -> str:
        """Return why a verified service of this trust domain may not connect; empty if it may."""
        denial = self._denials.get(caller)
        if denial is None:
            if len(self._denials) >= CALLERS_MAX:
                self._denials.clear()
            denial = self._denials[caller] = self._decide(caller)
        return denial

    def _decide(self, caller: ServiceID) -> str:
        if caller.partition.lower() != DEFAULT:
            return f"it is of the partition {caller.partition!r}"
        assert self.default_allow is not None
        is_allowed = (
            bool(_exceptions(self.about(caller), caller, self.default_allow, is_http=False)) != self.default_allow
        )
        return "" if is_allowed else self.jwt_denial(caller) or self.explain(caller)

    def request_denial(self, caller: ServiceID, request: JudgedRequest, *, is_normalized: bool) -> str:
        """
        Return why a verified service of this trust domain may not send a request; empty if it may.

        Unlike Envoy, this also judges the path as the application may see it.

        @param is_normalized: whether dot segments were resolved, so that hidden ones are denied.
        """
        if caller not in self._checkers:
            if len(self._checkers) >= CALLERS_MAX:
                self._checkers.clear()
            self._checkers[caller] = self._request_checkers(caller)
        try:
            if is_normalized and self.hides_dot_segment(request):
                return HIDDEN_DOT_SEGMENT
            if (checkers := self._checkers[caller]) is None:
                return self.denial(caller)
            as_sent, as_decoded = checkers
            if not as_sent.allows(request):
                return "its intentions do not allow the request"
            if not all(map(as_decoded.allows, _as_applications_see(request))):
                return "its intentions do not allow the decoded path"
        except PATTERN_ERRORS as error:
            return f"{CANNOT_APPLY}: {error}"
        return ""

    def sidecar_allows(self, caller: ServiceID, request: JudgedRequest) -> bool:
        """
        Return whether Envoy's rules allow a request that has no JWT. See also L{hides_dot_segment}.

        @raise InvalidRequest, BadRegexp: the verdict depends on a pattern that cannot be matched here.
        """
        return self._checker(caller, for_decoded_path=False).allows(request)

    def hides_dot_segment(self, request: JudgedRequest) -> bool:
        """Return whether a normalized request is denied to all callers, because its path could evade permissions."""
        return self._has_permissions and b".." in request.path and _has_dot_segment()(request)

    def _request_checkers(self, caller: ServiceID) -> tuple[_RequestChecker, _RequestChecker] | None:
        """Return the checkers of a path as it is sent and decoded; None if all requests have the same verdict."""
        has_permissions = any(intention.permissions for intention in self.about(caller)[:1])
        if not has_permissions or self.jwt_denial(caller) or caller.partition.lower() != DEFAULT:
            return None
        return self._checker(caller, for_decoded_path=False), self._checker(caller, for_decoded_path=True)

    def _checker(self, caller: ServiceID, *, for_decoded_path: bool) -> _RequestChecker:
        assert self.default_allow is not None
        return _RequestChecker(self.about(caller), caller, self.default_allow, for_decoded_path)

    def jwt_denial(self, caller: ServiceID) -> str:
        """Return a reason if the intention for a caller requires a JSON web token; otherwise nothing."""
        if any(map(providers_of, self.about(caller)[:1])):
            return "its intention asks for a token (JWT), which only Envoy can check"
        return ""

    def explain(self, caller: ServiceID) -> str:
        """Return which intention denies a caller's connections or is missing, and what to do about it."""
        first = next(iter(self.about(caller)), None)
        if first is None:
            return f"no intention allows it. {self._how_to_allow(caller, '')}"
        pair = f"{first.source_name} => {first.destination_name}"
        if first.permissions:
            return f"the L7 intention {pair} has permissions, which need a check of each request"
        flag = "-replace " if pair == f"{caller.service} => {self.service}" else ""
        return f"the intention {pair} denies it. {self._how_to_allow(caller, flag)}"

    def _how_to_allow(self, caller: ServiceID, flag: str) -> str:
        if self._has_config_entry:
            return (
                f"To allow it, set the action allow for the source {caller.service} in the service-intentions entry"
                f" {self.service}, with txconsul config read and txconsul config write"
            )
        return f"To allow it, run: txconsul intention create {flag}{shlex.join([caller.service, self.service])}"


class _RequestChecker:
    """
    Judges the requests of one caller by its first intention, and by the later ones that get them.

    Matchers are made when a request needs them. So a pattern that cannot be matched here denies no request that the
    other intentions allow in any case.
    """

    def __init__(
        self, intentions: Sequence[Intention], caller: ServiceID, default_allow: bool, for_decoded_path: bool
    ) -> None:
        self._first, self._caller = intentions[:1], caller
        self._default_allow, self._for_decoded_path = default_allow, for_decoded_path
        later = judging(intentions, default_allows=default_allow)[1:]
        self._next = _RequestChecker(later, caller, default_allow, for_decoded_path) if later else None

    def allows(self, request: JudgedRequest) -> bool:
        """Return whether a request without a JWT is allowed. It may raise one of L{PATTERN_ERRORS}."""
        if self._is_exception(request):
            return not self._default_allow
        if self._next is None:
            return self._default_allow
        try:
            is_passed_on = self._is_passed_on(request)
        except PATTERN_ERRORS:
            if self._next.allows(request):
                return True
            raise
        return not is_passed_on or self._next.allows(request)

    @cached_property
    def _is_exception(self) -> Matcher:
        permissions = _exceptions(self._first, self._caller, self._default_allow, is_http=True)
        return any_matcher(permissions, for_decoded_path=self._for_decoded_path)

    @cached_property
    def _is_passed_on(self) -> Matcher:
        return any_matcher([other_requests(self._first[0])], for_decoded_path=self._for_decoded_path)


def _exceptions(intentions: Sequence[Intention], caller: ServiceID, default_allow: bool, *, is_http: bool) -> list[Any]:
    """Return the permissions of Envoy's policies that match a caller: its exceptions from the default policy."""
    rules: Any = rbac_rules(intentions, caller.host, default_allow=default_allow, is_http=is_http)
    return [
        permission
        for policy in rules["policies"].values()
        if any(_is_principal(principal, str(caller)) for principal in policy["principals"])
        for permission in policy["permissions"]
    ]


def _as_applications_see(request: JudgedRequest) -> Iterator[JudgedRequest]:
    """Yield a request with its path decoded. If that has several leading slashes, also with one, as Flask routes it."""
    decoded = request._replace(path=unquote_to_bytes(request.path)) if b"%" in request.path else request
    yield decoded
    if decoded.path.startswith(b"//"):
        yield decoded._replace(path=b"/" + decoded.path.lstrip(b"/"))


@cache
def _has_dot_segment() -> Matcher:
    return any_matcher([HAS_DOT_SEGMENT])


def _is_principal(principal: Mapping[str, Any], uri: str) -> bool:
    """Return whether one of Envoy's principals matches a certificate. An unknown kind of principal is an error."""
    ((kind, value),) = principal.items()
    match kind:
        case "any":
            return True
        case "authenticated":
            return re.fullmatch(value["principal_name"]["safe_regex"]["regex"], uri) is not None
        case "and_ids":
            return all(_is_principal(member, uri) for member in value["ids"])
        case "not_id":
            return not _is_principal(value, uri)
    raise ValueError(f"the principal {kind!r} is not supported")
