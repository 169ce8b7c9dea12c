"""What intentions decide about a caller whose requests are not known, and what a change does to it. This is pure."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from txconsul.features.calls.catalog import is_service
from txconsul.records.config_entry.intentions import ServiceIntentionsConfigEntry, SourceIntention
from txconsul.records.mesh.call_constants import DENIED, DEPENDS
from txconsul.records.mesh.intentions import ANY


class CallerVerdict(NamedTuple):
    """
    What happens to the requests of one caller.

    @ivar conditions: the permissions and the required JWTs that decide first.
    @ivar allows: whether the other requests are allowed.
    """

    conditions: tuple[object, ...]
    allows: bool


ALLOWS_ALL, DENIES_ALL = CallerVerdict((), True), CallerVerdict((), False)


class IndexedEntry:
    """A C{service-intentions} entry, with its sources by name and peer."""

    def __init__(self, entry: ServiceIntentionsConfigEntry | None) -> None:
        self.entry = entry = entry or ServiceIntentionsConfigEntry()
        self.sources = {(one.name, one.peer): one for one in reversed(entry.sources or ()) if one}


class DestinationRules(NamedTuple):
    """The entry of a destination, and the entry for all destinations."""

    own: IndexedEntry
    wildcard: IndexedEntry

    def deciding(self, source: str, peer: str) -> tuple[str, ...]:
        """Return the source and the destination of a caller's first intention; nothing if it has none."""
        return next(((one.name, entry.name) for entry, one in self._matching(source, peer)), ())

    def verdict(self, source: str, peer: str, *, default_allows: bool) -> CallerVerdict:
        """Return what happens to a caller, by the rules of L{txconsul.connect.rbac.policies}."""
        conditions: list[object] = []
        allows, may_allow = default_allows, False
        for entry, one in self._matching(source, peer):
            permissions = [permission for permission in one.permissions or () if permission]
            if one.action != "deny" and entry.jwt and entry.jwt.providers:
                conditions.append(entry.jwt)
            if not permissions:
                allows = one.action == "allow"
                break
            conditions += permissions
            may_allow |= any(permission.action == "allow" for permission in permissions)
            if not (default_allows and permissions[-1].action == "allow"):
                break
        return CallerVerdict(tuple(conditions), allows) if allows or may_allow else DENIES_ALL

    def _matching(self, source: str, peer: str) -> Iterator[tuple[ServiceIntentionsConfigEntry, SourceIntention]]:
        for indexed in self if is_service(source) else ():
            for name in (source, ANY):
                if (one := indexed.sources.get((name, peer))) is not None:
                    yield indexed.entry, one


def effect_of(before: CallerVerdict, after: CallerVerdict) -> str:
    """Return L{DENIED} or L{DEPENDS} if a change may deny a request that was allowed; otherwise nothing."""
    if before == DENIES_ALL or after == ALLOWS_ALL:
        return ""
    if after == DENIES_ALL:
        return DENIED
    return "" if after.conditions == before.conditions and after.allows >= before.allows else DEPENDS
