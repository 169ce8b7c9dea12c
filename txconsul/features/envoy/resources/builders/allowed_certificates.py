"""
Converts the intentions of a TCP service to the SPIFFE IDs that its TLS handshake accepts.

Envoy's network filter for RBAC decides only when the caller sends data. Until then, a denied caller would get what the
service sends first. The IDs are in the same filter chain as that filter, so both change together, and a changed filter
chain resumes no earlier TLS session.

Source: Envoy's API reference of C{CertificateValidationContext}; RE2's syntax.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cache
from itertools import groupby
from operator import itemgetter

from txconsul.connect.ca.spiffe import escape_name
from txconsul.connect.proxies.envoy_protobuf import Message
from txconsul.connect.rbac.policies import allows_tcp, denies_gateways
from txconsul.records.mesh.intentions import ANY, Intention

#: The most characters of names in one expression. RE2 matches large expressions by a slower method.
_EXPRESSION_LENGTH_MAX = 1000
#: The most characters by which a denied name is told from others. Each one nests its expression deeper.
COMPARED_LENGTH_MAX = 256
#: Matches no ID. Without any matcher, Envoy would accept all.
_NOBODY: Message = {"exact": "nobody"}


def allowed_ids(
    intentions: Sequence[Intention], domains: Mapping[str, str], *, default_allow: bool
) -> list[Message] | None:
    """
    Return Envoy's C{StringMatcher}s for the IDs, or None for all.

    @param intentions: those that may match, by precedence.
    @param domains: the trust domains by the names of the peers. The name of this cluster is empty.
    """
    decisions = _decisions(intentions, domains)
    has_denial = not all(all(sources.values()) for sources in decisions.values())
    if default_allow and not has_denial and not denies_gateways(intentions, has_peers=len(domains) > 1):
        return None
    patterns: list[str] = []
    for peer, sources in decisions.items():
        start = f"^spiffe://{re.escape(domains[peer])}/"
        allows_others = sources.pop(ANY, default_allow)
        exceptions = sorted(escape_name(name) for name, allows in sources.items() if allows != allows_others)
        service_patterns = _other_names(exceptions) if allows_others else map(re.escape, exceptions)
        patterns += [f"{start}ns/default/dc/[^/]+/svc/{service}$" for service in service_patterns]
        if allows_others and default_allow:  # no intention matches agents, or other partitions and namespaces of a peer
            others = ["ap", *(f"ns/{name}" for name in _other_names(["default"]))] if peer else ["agent"]
            patterns += [f"{start}{other}/.*$" for other in others]
    return [{"safe_regex": {"regex": pattern}} for pattern in patterns] or [_NOBODY]


def allows_any(intentions: Sequence[Intention], peer: str, *, default_allow: bool) -> bool:
    """Return whether any service of a peer may connect."""
    sources = _decisions(intentions, [peer])[peer]
    return any(sources.values()) or (default_allow and ANY not in sources)


def _decisions(intentions: Sequence[Intention], peers: Iterable[str]) -> dict[str, dict[str, bool]]:
    """Return for each peer whether the sources that intentions name may connect."""
    decisions: dict[str, dict[str, bool]] = {peer: {} for peer in peers}
    for intention in intentions:
        sources = decisions.get(intention.source_peer)
        if sources is not None and ANY not in sources:
            sources.setdefault(intention.source_name, allows_tcp(intention))
    return decisions


def _other_names(names: Sequence[str], start: str = "") -> Iterator[str]:
    """
    Yield regular expressions that together match all names but some. RE2 has no negation, so they list each place at
    which a name can differ from those.

    >>> [*_other_names(["db"])]
    ['(?:[^/d]|d(?:$|[^/b]|b[^/]))[^/]*']

    @param names: sorted, and all beginning with C{start}. Only other names with that start are matched.
    """
    if len(start) == COMPARED_LENGTH_MAX:  # the handshake also refuses other names with such a long start
        return
    is_small = sum(min(len(name), COMPARED_LENGTH_MAX) - len(start) for name in names) <= _EXPRESSION_LENGTH_MAX
    yield f"{re.escape(start)}{_difference(names, len(start), COMPARED_LENGTH_MAX if is_small else 0)}[^/]*"
    if not is_small:
        for letter, group in _by_letter(names, len(start)).items():
            yield from _other_names(group, start + letter)


def _difference(names: Sequence[str], place: int, end: int) -> str:
    """
    Return an expression that matches a name from a place to where it first differs from some names.

    @param names: sorted, and equal before that place.
    @param end: differences from this place on are left out, except at the first place.
    """
    if len(names) == 1 and 0 < place <= len(names[0]) < end:  # most letters take this way, which is much faster
        rest = names[0][place:]
        return f"{''.join(map(_difference_at, rest))}[^/]{')' * len(rest)}"
    groups = _by_letter(names, place)
    choices = ["$"] if place and len(names[0]) > place else []
    choices.append(f"[^/{re.escape(''.join(groups))}]")
    if place + 1 < end:
        for letter, group in groups.items():
            choices.append(re.escape(letter) + _difference(group, place + 1, end))
    return f"(?:{'|'.join(choices)})"


@cache
def _difference_at(letter: str) -> str:
    """Return the start of an expression for a name that ends here, lacks a letter, or has it and differs later."""
    return f"(?:$|[^/{re.escape(letter)}]|{re.escape(letter)}"


def _by_letter(names: Sequence[str], place: int) -> dict[str, list[str]]:
    """Group sorted names by their letter at a place. Shorter names are left out."""
    longer = [name for name in names if len(name) > place]
    return {letter: [*group] for letter, group in groupby(longer, itemgetter(place))}
