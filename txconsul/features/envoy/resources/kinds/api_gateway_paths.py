"""
Combines the path of an API gateway's match with that of a route of the service's router.

Envoy chooses one route for a request, and a route has one path and one rewrite. So the router's path, which applies
after the gateway's rewrite, is translated to the path that the client sends. A second condition on the path is one on
the header C{:path}, which includes the query.

A gateway leaves out these routes of a service's router:

  - A route with C{PathRegex}, if the rule has a C{URLRewrite} or a C{regex} path.
  - A route with C{PathPrefix} and C{PrefixRewrite}, if the rule has a C{regex} path and no C{URLRewrite}.
  - A route that matches on a header that the rule changes.

Source: Envoy's API reference of C{RouteMatch} and C{RouteAction}.
"""

from __future__ import annotations

from typing import NamedTuple

from txconsul.connect.proxies.envoy_protobuf import Message
from txconsul.connect.proxies.errors import BadSetting
from txconsul.features.envoy.resources.builders.path_normalization import adds_slash

PREFIX, EXACT, REGEX = "prefix", "path", "safe_regex"


class NotCombinable(BadSetting):
    """No route of Envoy has the effect of both routes."""


class PathRule(NamedTuple):
    """
    What a route does with the path.

    @ivar kind: the field of Envoy's C{RouteMatch}.
    @ivar rewrite: replaces a prefix; for the other kinds, the whole path. Empty to keep the path.
    @ivar header: Envoy's C{StringMatcher} for C{:path}, which must match too.
    """

    kind: str
    value: str
    rewrite: str = ""
    ignores_case: bool = False
    header: Message | None = None

    @classmethod
    def of(cls, match: Message, rewrite: str) -> PathRule:
        """Read Envoy's C{RouteMatch}."""
        kind = next(kind for kind in (PREFIX, EXACT, REGEX) if kind in match)
        value = match[kind]["regex"] if kind == REGEX else match[kind]
        return cls(kind, value, rewrite, match.get("case_sensitive") is False)

    def match_fields(self) -> Message:
        """The fields of Envoy's C{RouteMatch}."""
        return {
            self.kind: {"regex": self.value} if self.kind == REGEX else self.value,
            "case_sensitive": False if self.ignores_case else None,
            "headers": [{"name": ":path", "string_match": self.header}] if self.header else [],
        }


def combine_paths(gateway: PathRule, router: PathRule) -> list[PathRule]:
    """
    The rules for the paths that both match, with both rewrites.

    @raise NotCombinable: that would need to change or evaluate a regular expression.
    """
    if router.kind == PREFIX and adds_slash(router.value, router.rewrite):
        return [*_combine_slash(gateway, router._replace(value=f"{router.value}/")), *_combine_slash(gateway, router)]
    return _combine_slash(gateway, router)


def _combine_slash(gateway: PathRule, router: PathRule) -> list[PathRule]:
    """Combine them so that the gateway's rewrite does not double a slash."""
    if gateway.kind == PREFIX and adds_slash(gateway.value, gateway.rewrite):
        with_slash = gateway._replace(value=f"{gateway.value}/")
        others = [rule for rule in _combine(gateway, router) if not rule.value.startswith(with_slash.value)]
        return [*_combine(with_slash, router), *others]
    return _combine(gateway, router)


def _combine(gateway: PathRule, router: PathRule) -> list[PathRule]:
    if router[:3] == (PREFIX, "/", ""):
        return [gateway]
    if not gateway.rewrite and gateway.kind != REGEX:
        return _restrict(router, gateway)
    if router.kind == REGEX:
        raise NotCombinable("PathRegex cannot follow a rewrite or a regular expression")
    if gateway.rewrite:
        return _after_rewrite(gateway, router)
    if router.rewrite and router.kind == PREFIX:
        raise NotCombinable("PrefixRewrite cannot follow a regular expression")
    return _restrict(gateway._replace(rewrite=router.rewrite), router)


def _after_rewrite(gateway: PathRule, router: PathRule) -> list[PathRule]:
    new, wanted = gateway.rewrite, router.value
    fold = str.lower if router.ignores_case else str
    is_whole_path = gateway.kind != PREFIX
    if fold(new).startswith(fold(wanted)) and (router.kind == PREFIX or (is_whole_path and len(new) == len(wanted))):
        return [gateway._replace(rewrite=router.rewrite + new[len(wanted) :] if router.rewrite else new)]
    if is_whole_path or not fold(wanted).startswith(fold(new)):
        return []
    rest = wanted[len(new) :]
    return _restrict(router._replace(value=gateway.value + rest, rewrite=router.rewrite or new + rest), gateway)


def _restrict(rule: PathRule, by: PathRule) -> list[PathRule]:
    """A rule, only for the paths that match another one, which is no regular expression."""
    matchers = [{"prefix": by.value}] if by.kind == PREFIX else [{"exact": by.value}, {"prefix": f"{by.value}?"}]
    return [rule._replace(header={**matcher, "ignore_case": by.ignores_case or None}) for matcher in matchers]
