"""
Converts the intentions of a TCP service to the SPIFFE IDs that its TLS handshake accepts.

Envoy's network filter for RBAC decides only when the caller sends data. Until then, a denied caller would get what the
service sends first. The IDs are in the same filter chain as that filter, so both change together, and a changed filter
chain resumes no earlier TLS session.

Source: Envoy's API reference of C{CertificateValidationContext}; RE2's syntax.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence

from txconsul.connect.spiffe import escape_name
from txconsul.records.mesh.intentions import ANY, Intention
from txconsul.xds.builders.rbac import allows_tcp, denies_gateways
from txconsul.xds.envoy_protobuf import Message

#: The most characters in the names of all exceptions from an allowed wildcard or default. Each costs an expression.
DENIED_LENGTH_MAX = 500
#: Matches no ID. Without any matcher, Envoy would accept all.
_NOBODY: Message = {"exact": "nobody"}


def allowed_ids(
    intentions: Sequence[Intention], domains: Mapping[str, str], *, default_allow: bool
) -> tuple[list[Message] | None, list[str]]:
    """
    Return Envoy's C{StringMatcher}s for the IDs, or None for all; and the denied sources that they accept nevertheless.

    @param intentions: those that may match, by precedence.
    @param domains: the trust domains by the names of the peers. The name of this cluster is empty.
    """
    decisions = _decisions(intentions, domains)
    has_denial = not all(all(sources.values()) for sources in decisions.values())
    if default_allow and not has_denial and not denies_gateways(intentions, has_peers=len(domains) > 1):
        return None, []
    patterns: list[str] = []
    denied_but_accepted: list[str] = []
    length = 0
    for peer, sources in decisions.items():
        start = f"^spiffe://{re.escape(domains[peer])}/"
        allows_others = sources.pop(ANY, default_allow)
        exceptions = {escape_name(name): name for name, allows in sources.items() if allows != allows_others}
        if allows_others:
            denied = []
            for escaped in sorted(exceptions):
                length += len(escaped)
                if length <= DENIED_LENGTH_MAX:
                    denied.append(escaped)
                else:
                    denied_but_accepted.append(exceptions[escaped])
            service_patterns = _other_names(denied)
        else:
            service_patterns = [*map(re.escape, sorted(exceptions))]
        patterns += [f"{start}ns/default/dc/[^/]+/svc/{service}$" for service in service_patterns]
        if allows_others and default_allow:  # no intention matches agents, or other partitions and namespaces of a peer
            others = ["ap", *(f"ns/{name}" for name in _other_names(["default"]))] if peer else ["agent"]
            patterns += [f"{start}{other}/.*$" for other in others]
    return [{"safe_regex": {"regex": pattern}} for pattern in patterns] or [_NOBODY], denied_but_accepted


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


def _other_names(names: Collection[str]) -> list[str]:
    """
    Regular expressions that together match all names but these. RE2 has no negation, and Envoy limits the size of an
    expression, so there is one for each place at which a name can differ from them.

    >>> _other_names(["db"])
    ['[^/d][^/]*', 'd(?:[^/b][^/]*)?', 'db[^/][^/]*']
    """
    next_letters: dict[str, set[str]] = {"": set()}
    for name in names:
        for length in range(len(name) + 1):
            next_letters.setdefault(name[:length], set()).update(name[length : length + 1])
    patterns = []
    for start, letters in next_letters.items():
        rest = f"[^/{re.escape(''.join(sorted(letters)))}][^/]*"
        patterns.append(re.escape(start) + (rest if not start or start in names else f"(?:{rest})?"))
    return patterns
