"""
Keeps a peer's CA from issuing certificates that count as those of another cluster.

Envoy verifies a certificate with the roots for the trust domain of its first URI. But it applies intentions to all its
URIs and DNS names, and repeats them in C{x-forwarded-client-cert}.

Source: Envoy's documentation of the SPIFFE certificate validator and of role based access control.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from txconsul.connect.proxies.envoy_protobuf import Message, typed


def ambiguity_filters(own: str, peers: Iterable[str]) -> list[Message]:
    """
    Return the network filter that closes connections whose certificates name two trust domains; none without peers.

    @param own: the trust domain of this cluster; C{peers}: those of the peers that may connect.
    """
    domains = [_has_name(prefix=f"spiffe://{domain}/") for domain in sorted({own, *peers})]
    if len(domains) < 2:
        return []
    principals = [*_any_two(domains), _has_name(contains="URI=spiffe://")]  # the header would show it as another URI
    rules = {"action": "DENY", "policies": {"ambiguous": {"permissions": [{"any": True}], "principals": principals}}}
    name = "ambiguous_certificates"  # not that of the intentions' filter, next to which extensions insert theirs
    return [{"name": name, "typed_config": typed("NetworkRBAC", rules=rules, stat_prefix=name)}]


def _has_name(**matcher: str) -> Message:
    return {"authenticated": {"principal_name": matcher}}


def _any_two(principals: Sequence[Message]) -> Iterator[Message]:
    """Yield principals of which one matches if two of these do. They are far smaller than a list of all pairs."""
    if middle := len(principals) // 2:
        halves = principals[:middle], principals[middle:]
        yield {"and_ids": {"ids": [{"or_ids": {"ids": half}} for half in halves]}}
        for half in halves:
            yield from _any_two(half)
