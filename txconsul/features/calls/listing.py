"""Makes one page of the observed calls, or of those that a change would cut off, for what a token may read."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from txconsul.basics.steps import Steps
from txconsul.door.authorizer import Authorizer
from txconsul.features.calls.catalog import is_service, mesh_names
from txconsul.features.calls.destination import KEEP_SECONDS, CallerKey, CallerRow, DestinationRecord
from txconsul.features.calls.verdicts import ALLOWS_ALL, DestinationRules, IndexedEntry, effect_of
from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time
from txconsul.records.mesh.call_constants import DENIED, DEPENDS, NO_INSTANCE
from txconsul.records.mesh.calls import (
    CallRehearsal,
    ObservedCall,
    ObservedCalls,
    ObservedCallsRequest,
    ObservedDestination,
)
from txconsul.records.mesh.intentions import ANY
from txconsul.state.store import Store

#: A page ends with the destination that reaches so many rows.
PAGE_ROWS = 5000
#: The most instances that one gap names, and the most gaps of a destination.
NAMED_MAX, GAPS_MAX = 5, 20


@dataclass
class DestinationReview:
    """
    The present state of a destination.

    @ivar gaps: the node and the ID of each instance that does not report, by reason.
    @ivar default_denies: whether the agents of its instances deny by default; None stands for those that have not said.
    """

    record: DestinationRecord | None
    instances: int = 0
    gaps: dict[str, list[tuple[str, str]]] = field(default_factory=dict)
    default_denies: set[bool | None] = field(default_factory=set)

    @property
    def since(self) -> int:
        """From then on its callers are known; 0 if they are not."""
        return (self.record.since or self.record.empty_since) if self.record else 0


def list_calls(
    store: Store,
    recorded_names: Callable[[], set[str]],
    review: Callable[[str], Steps[DestinationReview]],
    now: float,
    request: ObservedCallsRequest,
    authorizer: Authorizer,
    allows: bool,
) -> Steps[ObservedCalls]:
    """Return one page. @param allows: whether the default policy allows, for the agents that have not said it."""
    rehearsal = request.rehearsal or CallRehearsal()
    page = _Page(store, request, authorizer, allows)
    names = named = {request.destination.lower()} - {"", ANY} or page.changed.keys() - {ANY}
    if request.destination in ("", ANY) and (not named or ANY in page.changed or rehearsal.default_policy):
        names = named | recorded_names() | (yield from mesh_names(store))
        yield
    destinations, is_hidden, last = list[ObservedDestination](), False, ""
    for name in sorted(name for name in names if name > request.after):
        yield
        if len(page.calls) + len(destinations) >= PAGE_ROWS:
            break
        may_read, last = authorizer.may("read", "intention", name), name
        found = yield from review(name)
        yield from page.add_calls(name, found, may_read)
        is_hidden |= not may_read
        if name in named and found.record and found.record.empty_since:
            found.gaps[NO_INSTANCE] = []
        if may_read and (name in named or found.instances or found.since):
            destinations.append(_destination(name, found, now, authorizer))
    else:
        last = ""
    return ObservedCalls(
        calls=tuple(page.calls), destinations=tuple(destinations), now=_time(now), hidden=is_hidden, next=last
    )


class _Page:
    """Collects the calls of a page. @ivar changed: the entries of a rehearsal, by their names in lower case."""

    def __init__(self, store: Store, request: ObservedCallsRequest, authorizer: Authorizer, allows: bool) -> None:
        self._intentions, self._request, self._authorizer, self._allows = store.intentions, request, authorizer, allows
        self._rehearsal = rehearsal = request.rehearsal
        self.changed = {entry.name.lower(): entry for entry in (rehearsal and rehearsal.entries) or ()}
        self.calls: list[ObservedCall] = []
        self._wildcard_before = IndexedEntry(store.intentions.entry(ANY))
        self._wildcard_after = IndexedEntry(self.changed[ANY]) if ANY in self.changed else self._wildcard_before

    def add_calls(self, name: str, review: DestinationReview, may_read: bool) -> Steps[None]:
        """Add the rows of a destination. @param may_read: whether the token may read all its intentions."""
        if review.record is None or not (rows := review.record.rows.copy()):
            return
        own = IndexedEntry(self._intentions.entry(name))
        before = DestinationRules(own, self._wildcard_before)
        after = DestinationRules(
            IndexedEntry(self.changed[name]) if name in self.changed else own, self._wildcard_after
        )
        defaults = {self._allows if denies is None else not denies for denies in review.default_denies or [None]}
        for caller in sorted(rows):
            yield
            if self._request.source not in ("", caller.source) or not (may_read or self._may_read_source(caller)):
                continue
            effect = ""
            if self._rehearsal is not None:
                if not caller.is_allowed and caller._replace(is_allowed=True) in rows:
                    continue
                if not (effect := self._effect(caller, before, after, defaults, self._rehearsal.default_policy)):
                    continue
            self.calls.append(_call(name, caller, rows[caller], after.deciding(caller.source, caller.peer), effect))

    def _may_read_source(self, caller: CallerKey) -> bool:
        is_local_service = not caller.peer and is_service(caller.source)
        return is_local_service and self._authorizer.may("read", "intention", caller.source)

    @staticmethod
    def _effect(
        caller: CallerKey, before: DestinationRules, after: DestinationRules, defaults: set[bool], new_default: str
    ) -> str:
        """Return the worst effect at any instance. A caller that was only denied counts if it is now allowed."""
        effects = set()
        for allows in defaults:
            old = before.verdict(caller.source, caller.peer, default_allows=allows)
            if caller.is_allowed or old == ALLOWS_ALL:
                will_allow = new_default == "allow" if new_default else allows
                effects.add(effect_of(old, after.verdict(caller.source, caller.peer, default_allows=will_allow)))
        return next((effect for effect in (DENIED, DEPENDS) if effect in effects), "")


def _call(name: str, caller: CallerKey, row: CallerRow, intention: tuple[str, ...], effect: str) -> ObservedCall:
    return ObservedCall(
        source=caller.source,
        source_peer=caller.peer,
        source_datacenter=caller.datacenter,
        destination=name,
        allowed=caller.is_allowed,
        count=max(row.count, 1),  # Envoy counts a request at its end
        last_seen=_time(row.last),
        not_after=_time(row.not_after) if row.not_after > row.last else None,
        intention=intention,
        effect=effect,
    )


def _destination(name: str, review: DestinationReview, now: float, authorizer: Authorizer) -> ObservedDestination:
    record, gaps = review.record, dict([*review.gaps.items()][:GAPS_MAX])
    return ObservedDestination(
        name=name,
        instances=review.instances,
        since=_time(max(review.since, now - KEEP_SECONDS)) if review.since else None,
        unwatched_seconds=int(record.unwatched) if record else 0,
        gaps=tuple(_gap(reason, instances, authorizer) for reason, instances in gaps.items()),
        gap_counts={reason: len(instances) or review.instances for reason, instances in gaps.items()} or None,
    )


def _gap(reason: str, instances: list[tuple[str, str]], authorizer: Authorizer) -> str:
    """Return a gap in words. It names only nodes that the token may read."""
    names = [f"{id} on {node}" for node, id in instances[:NAMED_MAX] if authorizer.may("read", "node", node)]
    if others := len(instances) - len(names):
        names.append(f"{others} {'more' if names else 'instance' if others == 1 else 'instances'}")
    return f"{', '.join(names)}: {reason}" if names else reason


def _time(seconds: float) -> bytes:
    return pack_time(int(seconds) * SECOND)
