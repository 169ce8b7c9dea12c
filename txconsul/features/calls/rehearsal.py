"""Makes one page of a rehearsal, or of the calls that may need each name. L{conditions} has the rules."""

from __future__ import annotations

from msgspec.structs import replace

from txconsul.basics.steps import Steps
from txconsul.door.authorizer import Authorizer
from txconsul.features.calls import conditions, listing
from txconsul.features.calls.catalog import peers_by_export
from txconsul.features.calls.conditions import CallerLoss, CallPeriod, NameQuestion
from txconsul.features.calls.destination import CallerKey, CallerRow
from txconsul.features.calls.listing import (
    CallEvidence,
    DestinationReview,
    is_shown,
    observed_call,
    observed_destination,
    packed,
)
from txconsul.features.calls.routes import NameRoutes, crossings_of
from txconsul.features.calls.verdicts import ALLOWS_ALL, DestinationRules, IndexedEntry, RuleChange
from txconsul.records.mesh.call_constants import PERIOD_SECONDS
from txconsul.records.mesh.calls import (
    CallRehearsal,
    ObservedCall,
    ObservedCalls,
    ObservedCallsRequest,
    ObservedDestination,
)
from txconsul.records.mesh.intentions import ANY

_NO_ROUTES = NameRoutes()


class RehearsalPage:
    """Collects one page, for what a token may read."""

    def __init__(self, evidence: CallEvidence, request: ObservedCallsRequest, authorizer: Authorizer) -> None:
        self._evidence = evidence
        self._request = request
        self._authorizer = authorizer
        self._rehearsal = request.rehearsal or CallRehearsal()
        self._changed = {entry.name.lower(): entry for entry in self._rehearsal.entries or ()}
        self._seconds = request.period or PERIOD_SECONDS
        self._period = CallPeriod(evidence.now - self._seconds, bool(request.period))
        self._wildcard = self._versions(ANY)
        self._exports = peers_by_export(evidence.store)
        self._reviews: dict[str, DestinationReview] = {}
        self._calls: list[ObservedCall] = []
        self._destinations: list[ObservedDestination] = []
        self._is_hidden = False
        self._older = 0

    def make(self) -> Steps[ObservedCalls]:
        """Return the page."""
        evidence = self._evidence
        request = self._request
        names = named = {request.destination.lower()} - {"", ANY} or self._changed.keys() - {ANY}
        if request.destination in ("", ANY) and (not named or ANY in self._changed or self._rehearsal.default_policy):
            recorded = yield from evidence.names()
            names = named | recorded | evidence.routes.keys()
            if not request.after:
                yield from self._add_all_others(has_records=bool(recorded))
        last = ""
        for name in sorted(name for name in names if name > request.after):
            yield
            if len(self._calls) + len(self._destinations) >= listing.PAGE_ROWS:
                break
            last = name
            yield from self._add(name, is_named=name in named)
        else:
            last = ""
        return ObservedCalls(
            calls=tuple(self._calls),
            destinations=tuple(self._destinations),
            now=packed(evidence.now),
            hidden=self._is_hidden,
            next=last,
            period=self._seconds,
            crossings=crossings_of(evidence.routes),
            older=self._older,
        )

    def _add(self, name: str, *, is_named: bool) -> Steps[None]:
        """Add the calls that may need a name, and how far they are known."""
        change = self._change(name)
        question = yield from self._question(name, change)
        yield from self._add_calls(question, change.after)
        if not (yield from self._is_at_stake(question)):
            return
        if not conditions.is_readable(question, self._authorizer):
            self._is_hidden = True
            return
        found = self._destination(question)
        if is_named or found.instances or found.since or found.gaps:
            self._destinations.append(found)

    def _add_all_others(self, *, has_records: bool) -> Steps[None]:
        """Add the record of all names that have none. It is known for how long they have had no instance."""
        question = yield from self._question(ANY, self._change(ANY))
        if (yield from self._is_at_stake(question)):
            since = conditions.known_since(question) if has_records else None
            self._destinations.append(replace(self._destination(question), since=packed(since) if since else None))

    # ---- questions ----

    def _versions(self, name: str) -> tuple[IndexedEntry, IndexedEntry]:
        """Return the intentions of a name before and after the change."""
        before = IndexedEntry(self._evidence.store.intentions.entry(name))
        return before, IndexedEntry(self._changed[name]) if name in self._changed else before

    def _change(self, name: str) -> RuleChange:
        before, after = map(DestinationRules, self._versions(name), self._wildcard, strict=True)
        return RuleChange(before, after, self._rehearsal.default_policy)

    def _question(self, name: str, change: RuleChange) -> Steps[NameQuestion]:
        routes = self._evidence.routes.get(name, _NO_ROUTES)
        is_rehearsal = self._request.rehearsal is not None
        question = NameQuestion(
            name=name,
            evidence=self._evidence,
            period=self._period,
            change=change if is_rehearsal else None,
            routes=routes,
            partners=routes.partners(),
            reviews={},
            harms_peers=is_rehearsal and name != ANY and (yield from self._harms_peers(name, routes, change)),
        )
        for place in question.places():
            yield
            if place not in self._reviews:
                is_others = place == ANY
                self._reviews[place] = (
                    DestinationReview(None) if is_others else (yield from self._evidence.review(place))
                )
            question.reviews[place] = self._reviews[place]
        return question

    def _harms_peers(self, name: str, routes: NameRoutes, change: RuleChange) -> Steps[bool]:
        for peer in {peer for exported in (name, ANY, *routes.sources) for peer in self._exports.get(exported, ())}:
            if (yield from change.is_stricter(peer)):
                return True
        return False

    def _is_at_stake(self, question: NameQuestion) -> Steps[bool]:
        """Return whether the conditions apply to a name. A change that is known to allow only more needs no record."""
        if question.change is None or not self._authorizer.may("read", "intention", question.name):
            return True
        return question.harms_peers or (yield from question.change.is_stricter())

    # ---- answers ----

    def _add_calls(self, question: NameQuestion, rules: DestinationRules) -> Steps[None]:
        """Add one call for each caller that loses anything at a name. @param rules: those of the name afterwards."""
        listed = set[tuple[str, str, str]]()
        older = set[tuple[str, str, str]]()
        for place, review in question.reviews.items():
            if review.record is None:
                continue
            rows = review.record.rows.copy()
            present = self._change(place).before if review.record.size.denied else None
            may_read = all(self._authorizer.may("read", "intention", one) for one in (question.name, place))
            for caller in sorted(rows, key=lambda caller: (not caller.is_allowed, caller)):
                yield
                if caller[:3] in listed or not is_shown(caller, self._request, self._authorizer, may_read=may_read):
                    continue
                if question.change and present and _stays_denied(caller, present, question.defaults_at(place)):
                    continue
                if (loss := conditions.loss_of(question, place, caller)) is None:
                    continue
                if self._period.leaves_out(rows[caller]):
                    older.add(caller[:3])
                else:
                    listed.add(caller[:3])
                    self._calls.append(self._call(question.name, place, caller, rows[caller], rules, loss))
        self._older += len(older - listed)

    def _call(
        self, name: str, place: str, caller: CallerKey, row: CallerRow, rules: DestinationRules, loss: CallerLoss
    ) -> ObservedCall:
        call = replace(observed_call(name, caller, row, rules), effect=loss.effect)
        if (route := loss.route) is None:
            return call
        may_read = route.chain in (name, place) or self._authorizer.may("read", "service", route.chain)
        return replace(call, arrived_at=place, route=route.chain if may_read else "", route_kind=route.kind.value)

    def _destination(self, question: NameQuestion) -> ObservedDestination:
        """Return the record of a name as one record of all places where its calls may arrive."""
        reviews = question.reviews.values()
        whole = DestinationReview(None, sum(review.instances for review in reviews), conditions.gaps_of(question))
        since = conditions.known_since(question) if any(review.since for review in reviews) else None
        return replace(
            observed_destination(question.name, whole, self._evidence.now, self._authorizer),
            since=packed(since) if since else None,
            unwatched_seconds=int(sum(review.record.unwatched for review in reviews if review.record)),
            old_allows=() if question.change else conditions.old_allows(question),
        )


def _stays_denied(caller: CallerKey, rules: DestinationRules, defaults: set[bool]) -> bool:
    """Return whether a row is of denied calls, and its caller has not been allowed since."""
    verdicts = (rules.verdict(caller.source, caller.peer, default_allows=allows) for allows in defaults)
    return not caller.is_allowed and ALLOWS_ALL not in verdicts
