"""
Limits the sources that a TCP service denies by name while it allows all others.

Envoy compiles these names into expressions for the TLS handshake, which takes time and memory for each character. The
limit applies only to writes: proxies get all names of a stored entry.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from txconsul.connect.ca.spiffe import escape_name
from txconsul.door.authorizer import Authorizer
from txconsul.door.leader_context import LeaderContext
from txconsul.errors import BadRequest
from txconsul.language.go.quote import quote
from txconsul.records.config_entry.base import HTTP_LIKE
from txconsul.records.config_entry.intentions import SourceIntention
from txconsul.records.mesh.intentions import ANY

if TYPE_CHECKING:
    from txconsul.state.store import Store

#: The most characters in all such names of one destination, as they are escaped in a SPIFFE ID.
DENIED_LENGTH_MAX = 20_000

type _Sources = Iterable[SourceIntention | None] | None


def require_room_for_denials(
    store: Store, destination: str, sources: _Sources, authorizer: Authorizer, leader: LeaderContext
) -> None:
    """
    Refuse new sources of a destination if they add denied names, and these then exceed L{DENIED_LENGTH_MAX}.

    @param sources: all that its entry will have.
    """
    default_allow = leader.intention_policy == "allow" if leader.intention_policy else authorizer.default
    later = () if destination == ANY else stored_sources(store, ANY)
    denied = _exceptions(sources, later, default_allow=default_allow)
    length = sum(len(escape_name(name)) for _, name in denied)
    if length <= DENIED_LENGTH_MAX:
        return
    stored = {(one.peer, one.name) for one in stored_sources(store, destination) if one.action == "deny"}
    if denied <= stored or (destination != ANY and store.tables.gateways.protocol(destination) in HTTP_LIKE):
        return
    raise BadRequest(
        f"The names of the sources that {quote(destination)} denies would have {length} characters as they are"
        f' escaped in a URI, but the limit is {DENIED_LENGTH_MAX}. Deny the source "*" instead, and list the allowed'
        " sources"
    )


def stored_sources(store: Store, destination: str) -> list[SourceIntention]:
    """Return the sources in the entry of a destination."""
    entry = store.intentions.entry(destination)
    return [] if entry is None else [*filter(None, entry.sources or ())]


def _exceptions(sources: _Sources, later: Iterable[SourceIntention], *, default_allow: bool) -> set[tuple[str, str]]:
    """
    Return the peer and the name of each denied source that a wildcard or the default would otherwise allow.

    @param later: the sources with a lower precedence.
    """
    own = [*filter(None, sources or ())]
    allows_others = {one.peer: one.action == "allow" for one in (*later, *own) if one.name == ANY}
    return {(one.peer, one.name) for one in own if one.action == "deny" and allows_others.get(one.peer, default_allow)}
