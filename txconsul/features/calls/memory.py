"""What one leader has in memory about the calls in the mesh. This compares reports with the catalog."""

from __future__ import annotations

from math import inf

from txconsul.basics.steps import Steps
from txconsul.door.server_context import ServerContext, Term
from txconsul.features.calls.catalog import (
    allowed_sources,
    callers_of,
    chain_entries,
    has_transparent_proxy,
    mesh_names,
    peers_by_domain,
    serves,
    setting_problem,
)
from txconsul.features.calls.changes import ChangedDestinations
from txconsul.features.calls.destination import KEEP_SECONDS, STORE_SECONDS, DestinationRecord, RecordEvent, RowCount
from txconsul.features.calls.instances import LOST_SECONDS, InstanceEvent, InstanceReports, InstanceState
from txconsul.features.calls.listing import DestinationReview, GapReason
from txconsul.features.calls.mesh_history import MeshHistory
from txconsul.features.calls.room import is_full, make_room
from txconsul.features.calls.routes import NameRoutes, find_routes
from txconsul.features.calls.storage import CallStorage
from txconsul.language.duration import SECOND
from txconsul.records.catalog.services import NodeService
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.mesh.call_constants import REPORT_SECONDS, GapCode
from txconsul.records.mesh.calls import CallReport

#: Seconds without a report after which an instance is a gap.
SILENT_SECONDS = 2.5 * REPORT_SECONDS

#: The node and the ID of an instance, in lower case.
type _InstanceKey = tuple[str, str]


class CallMemory:
    """
    The records of one leadership. A stored one is loaded when it is first needed.

    @ivar records: by the destinations' names in lower case.
    @ivar routes: as of the last L{review_routes}.
    @ivar reviewed: the destinations that may have to be stored, since they were reviewed.
    @ivar is_needed: whether the next leader needs all this. Where nothing has ever reported, it does not.
    """

    def __init__(self, server: ServerContext, storage: CallStorage) -> None:
        self._server = server
        self._storage = storage
        self._clock_offset = server.leader.wall() / SECOND - server.leader.now
        self._took_over = self.now()
        self._kept_until = storage.kept_until()
        self._all_rows = RowCount()
        #: When each node has last reported, by its name in lower case.
        self._nodes: dict[str, float] = {}
        #: Whether the times in the entries that are not loaded yet are wrong.
        self._is_outdated = False
        self._chain_entries: dict[tuple[str, str], ConfigEntry] | None = None
        self.records: dict[str, DestinationRecord] = {}
        self.routes: dict[str, NameRoutes] = {}
        self.reviewed = set[str]()
        self.changed = ChangedDestinations()
        stored = storage.history()
        self.history = stored or MeshHistory()
        self.is_needed = stored is not None
        is_recent = abs(self._took_over - self.history.stored_at) <= STORE_SECONDS
        if not is_recent or self.history.has_older_servers or storage.has_older_servers():
            self.history.begin_anew(self._took_over)

    # ---- the time ----

    def now(self) -> float:
        """Return the time of day. It does not jump between two calls of L{notice_clock_change}."""
        return self._server.leader.now + self._clock_offset

    def notice_clock_change(self) -> None:
        """Follow the time of day. If the clock was set, all records begin anew, since they would seem older."""
        before = self._clock_offset
        self._clock_offset = self._server.leader.wall() / SECOND - self._server.leader.now
        if abs(self._clock_offset - before) <= LOST_SECONDS:
            return
        self._took_over = now = self.now()
        self._is_outdated = True
        self._nodes = {}
        self.history.begin_anew(now)
        for record in self.records.values():
            record.handle(RecordEvent.CALL_MISSED, now)
            record.instances = {}
            record.allowed_since = {}

    def _watched_until(self, record: DestinationRecord) -> float:
        """Return the time up to which earlier leaders have counted what a record's instances have missed."""
        return max(self._kept_until, record.since)

    # ---- records ----

    def names(self) -> Steps[set[str]]:
        """Return the destinations that have a record, or get one in their next review."""
        names = self._storage.names() | self.records.keys() | self.changed.names
        yield
        return names | (yield from mesh_names(self._server.store))

    def _record(self, name: str) -> DestinationRecord:
        """Return the record of a destination, which may have to be loaded or created."""
        if (record := self.records.get(name)) is None:
            record = self.records[name] = DestinationRecord(self._all_rows)
            if self._storage.has(name):
                self.is_needed = True
                self._storage.load(name, record, self._took_over)
                is_stale = record.is_complete and self._took_over - self._watched_until(record) > STORE_SECONDS
                if self._is_outdated or is_stale:
                    record.handle(RecordEvent.CALL_MISSED, self.now())
        return record

    def note_restore(self) -> None:
        """Note that a snapshot has replaced the entries. What is in memory is newer, and must be written again."""
        self._is_outdated = True
        self.is_needed |= self._storage.history() is not None
        self.history.stored_at = 0
        for record in self.records.values():
            record.rewrite_at = -inf

    def merge_restored(self) -> Steps[None]:
        """Add the snapshot's callers to the records in memory."""
        for name, record in [*self.records.items()]:
            yield
            self.is_needed |= self._storage.has(name)
            self._storage.merge(name, record, self._took_over)
            record.rewrite_at = -inf
            record.is_urgent = True

    # ---- reports ----

    def take(self, term: Term, report: CallReport) -> Steps[tuple[set[tuple[str, str]], set[str]]]:
        """Record a report. Return the unknown instances with their destinations, and the names of the other ones."""
        node = report.node.lower()
        now = self.now()
        unknown = set[tuple[str, str]]()
        names = set[str]()
        for watched in filter(None, report.watched or ()):
            yield
            term.check()
            if (found := self._reporter(node, watched.instance, watched.destination, now)) is None:
                unknown.add((watched.instance, watched.destination))
                continue
            record, instance = found
            if instance.reported_at == -inf and self._has_gone_back(record, report, now):
                record.handle(RecordEvent.CALL_MISSED, now)
                self.history.begin_anew(now)
            had_watched = instance.has_watched
            instance.denies = report.denies
            record.hear(instance, watched, now)
            if instance.has_watched and not (had_watched or record.is_complete):
                self.changed.add([watched.destination])  # so that the record of a short job begins before it ends
            names.add(watched.destination)
        if names or node in self._nodes:
            self._nodes[node] = now
        peers = peers_by_domain(self._server.store) if report.calls else {}
        for call in filter(None, report.calls or ()):
            yield
            if is_full(self._all_rows):
                yield from make_room(self.records, self._all_rows, now)
            term.check()
            if (found := self._reporter(node, call.instance, call.destination, now)) is None:
                unknown.add((call.instance, call.destination))
                continue
            last = int(now - call.age if 0 <= call.age <= KEEP_SECONDS else now)
            for caller in callers_of(call.caller_uri, call.allowed, peers):
                found[0].add(caller, max(call.count, 0), last, now)
            names.add(call.destination)
        self.is_needed |= bool(names)
        return unknown, names

    def _has_gone_back(self, record: DestinationRecord, report: CallReport, now: float) -> bool:
        """Return whether the servers' data is older than what a leader has confirmed to an agent."""
        confirmed_at = now - report.confirmed_age if report.confirmed_age else 0.0
        return record.is_complete and self._watched_until(record) + LOST_SECONDS < confirmed_at < self._took_over

    def _reporter(self, node: str, id: str, name: str, now: float) -> tuple[DestinationRecord, InstanceReports] | None:
        """Return a record and one of its instances, which may have left the catalog a few minutes ago."""
        key = node, id.lower()
        store = self._server.store
        if (record := self.records.get(name)) is not None and key in record.instances:
            return record, record.instances[key]
        if (service := store.catalog.service(*key)) is None or not serves(store, service, name):
            return None
        record = self._record(name)
        return record, self._instance(record, key, service, now)

    def _instance(
        self, record: DestinationRecord, key: _InstanceKey, service: NodeService, now: float
    ) -> InstanceReports:
        if (instance := record.instances.get(key)) is None:
            is_old = service.create_index <= self._server.leader.first_index
            is_inherited = is_old and record.is_complete and record.since <= self._took_over
            counted_until = min(self._watched_until(record), now) if is_inherited else now
            instance = record.instances[key] = InstanceReports(counted_until, now)
        return instance

    # ---- reviews ----

    def review(self, name: str, *, wants_gaps: bool = True) -> Steps[DestinationReview]:
        """
        Compare a destination's record with the catalog, count the time that it misses, and return its gaps.

        @param wants_gaps: if not, the instances of a destination are skipped while none of them reports.
        """
        store = self._server.store
        now = self.now()
        has_instance = store.tables.can_reach(name)
        is_changed = name in self.changed.names
        if not (has_instance or is_changed or name in self.records or self._storage.has(name)):
            return DestinationReview(None)
        review = DestinationReview(record := self._record(name))
        self.reviewed.add(name)
        if is_changed:
            self.changed.names.remove(name)
            record.handle(RecordEvent.HAS_INSTANCE, now)
        record.handle(RecordEvent.HAS_INSTANCE if has_instance else RecordEvent.HAS_NO_INSTANCE, now)
        if (is_changed or not wants_gaps) and (yield from has_transparent_proxy(store, name)):
            self.history.note_transparent(now)
        if wants_gaps or record.instances or record.is_complete:
            yield from self._review_instances(name, record, review)
        else:
            review.instances = store.tables.services_by_mesh_name.count(name)
        if now < record.full_until:
            review.gaps[GapReason(GapCode.FULL)] = []
        if record.is_complete:
            record.note_allows(allowed_sources(store, name), now)
        return review

    def _review_instances(self, name: str, record: DestinationRecord, review: DestinationReview) -> Steps[None]:
        store = self._server.store
        keys = store.tables.mesh_keys(name)
        record.note_catalog(keys, self.now())
        is_followed = bool(record.instances) or record.is_complete
        is_watched = is_blind = False
        for key in keys:
            yield
            now = self.now()
            if (service := store.catalog.service(*key)) is None:
                continue
            instance = self._instance(record, key, service, now) if is_followed else InstanceReports(now, now)
            instance.listed_at = now
            review.instances += 1
            review.default_denies.add(instance.denies)
            if (reason := self._problem(key[0], service, instance, now)) is None:
                is_watched = True
                continue
            review.gaps.setdefault(reason, []).append((store.tables.nodes.rows[key[0]].node, service.id))
            event = self._event(key, reason)
            is_blind |= event is InstanceEvent.HEALTHY
            if event is InstanceEvent.HEALTHY and self._may_report_late(instance, now):
                instance.await_report(now)
            else:
                record.miss(instance, event, now)
        if is_watched and not is_blind:
            record.handle(RecordEvent.ALL_REPORT, self.now())

    def _event(self, key: _InstanceKey, reason: GapReason) -> InstanceEvent:
        """Return what a review finds of an instance that does not report."""
        if reason.code is GapCode.AGENT_FAILED:
            return InstanceEvent.AGENT_FAILED
        checks = self._server.store.catalog.instance(key).checks or ()
        return InstanceEvent.UNHEALTHY if any(one.status == "critical" for one in checks) else InstanceEvent.HEALTHY

    def _may_report_late(self, instance: InstanceReports, now: float) -> bool:
        return instance.reported_at == -inf and now - self._took_over < SILENT_SECONDS

    def _problem(self, node: str, service: NodeService, instance: InstanceReports, now: float) -> GapReason | None:
        """Return why the calls of an instance are not known now; None if they are."""
        agent = self._server.store.catalog.check(node, "serfHealth")
        if agent is not None and agent.status == "critical":
            return GapReason(GapCode.AGENT_FAILED)
        is_recent = now - instance.reported_at <= SILENT_SECONDS
        if is_recent and instance.reported_at >= self._nodes.get(node, 0.0):
            return GapReason(GapCode.MISSES_CALLS, instance.problem) if instance.problem else None
        if agent is None:
            return GapReason(GapCode.NO_AGENT)
        if code := setting_problem(self._server.store, service):
            return GapReason(code)
        if is_recent:
            return GapReason(GapCode.AGENT_LOST)
        return GapReason(GapCode.NEW_LEADER if self._may_report_late(instance, now) else GapCode.NO_REPORT)

    def review_changed(self) -> Steps[int]:
        """Review the destinations that have changed, and return the number of their instances."""
        instances = 0
        for name in sorted(self.changed.names):
            yield
            instances += (yield from self.review(name, wants_gaps=False)).instances
        return instances

    def review_all(self) -> Steps[None]:
        """Review all destinations, and forget what is too old."""
        has_older_servers = self._storage.has_older_servers()
        self.history.note_servers(has_older=has_older_servers)
        for name in (yield from self.names()):
            yield
            if record := (yield from self.review(name, wants_gaps=False)).record:
                record.forget_old(self.now())
                record.is_changed |= has_older_servers and record.is_divided
        oldest = self.now() - SILENT_SECONDS
        self._nodes = {node: time for node, time in self._nodes.items() if time >= oldest}

    def review_routes(self) -> Steps[None]:
        """Compile the chains if their entries have changed, and note which of them lead elsewhere now."""
        if (entries := chain_entries(self._server.store)) != self._chain_entries:
            self.routes = yield from find_routes(entries)
            self._chain_entries = entries
            self.history.note_chains({name: one.digest for name, one in self.routes.items() if one.digest}, self.now())

    def has_counted_all(self) -> Steps[bool]:
        """Return whether there are complete records, and the time of each of their instances is accounted for."""
        complete = [record for record in self.records.values() if record.is_complete]
        for record in complete:
            yield
            awaited = (one for one in record.instances.values() if one.state is InstanceState.AWAITED)
            if any(self._may_report_late(instance, self.now()) for instance in awaited):
                return False
        return bool(complete)
