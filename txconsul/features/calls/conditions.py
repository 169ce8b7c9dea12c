"""
The conditions under which the record may say that nobody needs an intention. This is pure.

"Nobody" is a conclusion. It holds for a name only if each of these can be shown; anything else is a gap.

  1. Only intentions or the default policy change.
  2. Each datacenter responds, with a release that knows this list, and all agree on the routes between them.
  3. Each service at which the name's calls may arrive is in this mesh, and the token may read it.
  4. Each of them has a complete record for the period, or has had no instance in it.
  5. Their proxies understand each call.
  6. The chains that lead there have not changed in the period.
  7. No peer to which the name is exported loses anything.
  8. No recorded caller loses what it may need.
  9. For an unused allow: the allow itself is as old as the period.

No single leader can see the first two, so the commands and the web UI add their gaps. The others follow here.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from txconsul.door.authorizer import Authorizer
from txconsul.features.calls.destination import KEEP_SECONDS, CallerKey, CallerRow
from txconsul.features.calls.listing import CallEvidence, DestinationReview, GapReason
from txconsul.features.calls.routes import NameRoutes, RouteReason
from txconsul.features.calls.verdicts import EITHER, RuleChange
from txconsul.records.mesh.call_constants import DEPENDS, REPORT_SECONDS, SEEN_SECONDS, GapCode, RouteKind
from txconsul.records.mesh.intentions import ANY


class CallPeriod(NamedTuple):
    """
    The time for which all calls must be known.

    @ivar start: the record must reach back to then.
    @ivar is_named: whether the request has named it, so that earlier calls do not count.
    """

    start: float
    is_named: bool

    def leaves_out(self, row: CallerRow) -> bool:
        """Return whether the calls of a row do not count. An active caller may be some seconds ahead of its row."""
        return self.is_named and max(row.last, row.not_after) < self.start - SEEN_SECONDS - REPORT_SECONDS


@dataclass
class NameQuestion:
    """
    The question whether anybody needs the intentions of one name.

    @ivar change: what a rehearsal does to them; None if the question is about all that a caller needs.
    @ivar partners: the services with which the name shares a split or a failover, each with the gateway that alone
        uses that, or with the wildcard.
    @ivar reviews: of each of its L{places}.
    @ivar harms_peers: whether the change is stricter for a peer that can reach it.
    """

    name: str
    evidence: CallEvidence
    period: CallPeriod
    change: RuleChange | None
    routes: NameRoutes
    partners: Mapping[tuple[str, str], RouteReason]
    reviews: dict[str, DestinationReview]
    harms_peers: bool

    @property
    def may_be_asked_for(self) -> bool:
        """Whether a caller may need an allow to get its route. One with its own list of upstreams needs none."""
        return self.routes.crosses or self.evidence.history.has_had_transparent(self.evidence.now)

    def places(self) -> list[str]:
        """Return the services whose callers may need the name, beginning with itself."""
        targets = self.routes.targets if self.may_be_asked_for else set()
        partners = {service for service, _ in self.partners}
        return [self.name, *sorted((partners | targets) - {self.name})]

    def defaults_at(self, place: str) -> set[bool]:
        """Return whether the agents of a service allow by default."""
        said = self.reviews[place].default_denies or {None}
        return {self.evidence.allows if denies is None else not denies for denies in said}


def gaps_of(question: NameQuestion) -> dict[GapReason, list[tuple[str, str]]]:
    """Return why the calls that may need a name are not all known, each with the instances that it concerns."""
    gaps = _instances_report(question)
    for condition in _stays_in_mesh, _records_cover_period, _chains_are_unchanged, _peers_lose_nothing:
        gaps |= {GapReason(code): [] for code in condition(question)}
    return gaps


# ---- 3. Each service at which the calls may arrive is in this mesh, and the token may read it ----


def _stays_in_mesh(question: NameQuestion) -> Iterator[GapCode]:
    routes = question.routes
    if routes.is_invalid:
        yield GapCode.INVALID_CHAIN
    if routes.has_outside_partner or (routes.has_outside_target and question.may_be_asked_for):
        yield GapCode.LEAVES_MESH


def is_readable(question: NameQuestion, authorizer: Authorizer) -> bool:
    """Return whether a token may know all calls that may need a name."""
    return all(authorizer.may("read", "intention", place) for place in question.reviews)


# ---- 4. Each of them has a complete record for the period, or has had no instance in it ----


def known_since(question: NameQuestion) -> float | None:
    """Return the time from which the callers of all places are known; None if those of one are not."""
    history = question.evidence.history
    times = [history.since, question.evidence.now - KEEP_SECONDS]
    for review in question.reviews.values():
        if review.record is not None and not review.since:
            return None
        times.append(review.since or history.traced_since)
    return max(times)


def _records_cover_period(question: NameQuestion) -> Iterator[GapCode]:
    period = question.period
    for review in question.reviews.values():
        if review.record is not None and not review.since and not review.gaps:
            yield GapCode.NOT_BEGUN
        if review.has_ended and (review.since > period.start or not period.is_named):
            yield GapCode.ENDED_SILENT
    if (since := known_since(question)) is not None and since > period.start:
        yield GapCode.TOO_SHORT


# ---- 5. Their proxies understand each call ----


def _instances_report(question: NameQuestion) -> dict[GapReason, list[tuple[str, str]]]:
    """Return the instances that are silent, or whose agents say that they miss calls."""
    gaps: dict[GapReason, list[tuple[str, str]]] = {}
    for review in question.reviews.values():
        for reason, instances in review.gaps.items():
            gaps.setdefault(reason, []).extend(instances)
    return gaps


# ---- 6. The chains that lead there have not changed in the period ----


def _chains_are_unchanged(question: NameQuestion) -> Iterator[GapCode]:
    history = question.evidence.history
    if any(history.changed_at(name) > question.period.start for name in (question.name, *question.routes.sources)):
        yield GapCode.REROUTED


# ---- 7. No peer to which the name is exported loses anything ----


def _peers_lose_nothing(question: NameQuestion) -> Iterator[GapCode]:
    if question.harms_peers:
        yield GapCode.EXPORTED


# ---- 8. No recorded caller loses what it may need ----


class CallerLoss(NamedTuple):
    """What a change does to a caller. @ivar route: why it may need the name; None if it has called that itself."""

    effect: str
    route: RouteReason | None


def loss_of(question: NameQuestion, place: str, caller: CallerKey) -> CallerLoss | None:
    """
    Return what a caller of some place loses at the name; None if it loses nothing.

    Without a change, each need counts as a loss, and has no effect.
    """
    name = question.name
    change = question.change
    routes = question.routes
    if place == name:  # its allow where it has arrived
        if change is None:
            return CallerLoss("", None)
        if effect := change.effect(caller.source, caller.peer, question.defaults_at(name)):
            return CallerLoss(effect, None)
    route = question.partners.get((place, ANY)) or question.partners.get((place, caller.source.lower()))
    if route:  # an allow where its next call may arrive
        defaults = EITHER if routes.crosses else question.defaults_at(name)
        if change is None or change.effect(caller.source, caller.peer, defaults):
            return CallerLoss(DEPENDS if change else "", route)
    if (place == name or place in routes.targets) and _may_be_transparent(question, caller):  # an allow for its route
        defaults = {question.evidence.allows} if caller.datacenter == question.evidence.datacenter else EITHER
        if change is None or change.ends_route(caller.source, defaults):
            return CallerLoss(DEPENDS if change else "", RouteReason(RouteKind.TRANSPARENT, name))
    return None


def _may_be_transparent(question: NameQuestion, caller: CallerKey) -> bool:
    """Return whether a caller may have a transparent proxy. Such a proxy leaves its datacenter only by a chain."""
    evidence = question.evidence
    if caller.datacenter == evidence.datacenter:
        return not caller.peer and evidence.history.has_had_transparent(evidence.now)
    return not caller.peer and question.routes.crosses


# ---- 9. An unused allow is as old as the period ----


def old_allows(question: NameQuestion) -> tuple[str, ...]:
    """Return the sources that have had an allow for the name in the whole period."""
    record = question.reviews[question.name].record
    if record is None or not record.is_complete:
        return ()
    return tuple(source for source, time in record.allowed_since.items() if time <= question.period.start)
