"""
The leader's record of the calls in the mesh.

The leader has it in memory. Each destination also has an entry in the system metadata, which every release and Consul
can store. A report is confirmed only when these entries have its callers, with times that are at most six hours old.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from itertools import batched
from math import inf

import msgspec
from twisted.application.service import Service
from twisted.internet.defer import Deferred, DeferredLock, FirstError, gatherResults
from twisted.internet.task import deferLater
from twisted.logger import Logger

from txconsul.basics.steps import Steps
from txconsul.door.authorizer import Authorizer
from txconsul.door.server_context import ServerContext, Term
from txconsul.errors import TxconsulError
from txconsul.features.calls.catalog import callers_of, peers_by_domain, serves, setting_problem
from txconsul.features.calls.changes import ChangedDestinations
from txconsul.features.calls.destination import (
    KEEP_SECONDS,
    LOST_SECONDS,
    STORE_SECONDS,
    DestinationRecord,
    InstanceReports,
    RowCount,
    StoredCalls,
)
from txconsul.features.calls.listing import DestinationReview, list_calls
from txconsul.language.duration import SECOND
from txconsul.metrics.jobs import NoJob
from txconsul.records.catalog.services import NodeService
from txconsul.records.command import Command
from txconsul.records.mesh.call_constants import REPORT_SECONDS
from txconsul.records.mesh.calls import CallReceipt, CallReport, ObservedCalls, ObservedCallsRequest, WatchedInstance
from txconsul.records.operator.autopilot import metadata_request
from txconsul.system.scheduling.timers import cancel, in_background

#: The prefix of the destinations' keys, and the key of the time until which a leader has kept all of them.
KEYS, KEPT_KEY = "txconsul-calls/", "txconsul-calls-kept"
#: Seconds between two writes of that time.
KEPT_SECONDS = 300
#: Seconds without a report after which an instance is a gap.
SILENT_SECONDS = 2.5 * REPORT_SECONDS
#: The entry of a destination without instances and callers is deleted after so many seconds.
UNUSED_SECONDS = 86400
#: The pause after the review of changed destinations, in seconds, and what each of their instances adds to it.
_PAUSE_SECONDS, _PAUSE_PER_INSTANCE = 0.5, 0.0005
_PROBLEM_CHARACTERS_MAX, _WRITES_AT_ONCE = 200, 8
_FAILED = "the agent has failed"


class CallRecord(Service):
    """While this server leads: takes reports, answers queries, and reviews the destinations."""

    jobs = NoJob("`intention observed` says how far the record reaches")
    _log = Logger("txconsul.leader")

    def __init__(self, server: ServerContext) -> None:
        self._server = server
        self._leadership: tuple[float, int] | None = None
        self._reviewing: Deferred[None] | None = None
        self._following: Deferred[None] | None = None
        self._forget()

    def _forget(self) -> None:
        self._destinations: dict[str, DestinationRecord] = {}
        self._all_rows = RowCount()
        self._locks: dict[str, DeferredLock] = {}
        #: When each node has last reported, by its name in lower case.
        self._nodes: dict[str, float] = {}
        self._took_over = self._kept_until = self._kept_at = self._clock_offset = 0.0
        #: Whether the times in the entries that are not loaded yet are wrong.
        self._is_outdated = False

    def startService(self) -> None:
        """Begin to lead, or go on after a restore. What is in memory is then newer than the snapshot."""
        super().startService()
        server = self._server
        leadership = server.leader.since, server.consensus.term
        is_restored, self._leadership = self._leadership == leadership, leadership
        if not is_restored:
            self._forget()
            self._took_over = self._kept_at = server.leader.wall() / SECOND
            self._clock_offset = self._took_over - server.leader.now
            entry = server.store.tables.metadata.rows.get(KEPT_KEY)
            self._kept_until = int(entry.value) if entry and entry.value.isdecimal() else 0
        self._is_outdated = is_restored
        self._reviewing = in_background(self._keep_reviewing(is_restored), self._log, "Cannot keep the record of calls")
        self._following = in_background(self._review_changes(), self._log, "Cannot keep the record of calls")

    def stopService(self) -> None:
        """Stop the reviews. The memory is released unless this is only a restore."""
        super().stopService()
        cancel(self._reviewing)
        cancel(self._following)
        if not self._server.status.is_leader:
            self._forget()

    def now(self) -> float:
        """Return the time of day. If the clock was set, all records begin anew, since they would seem older."""
        now = self._server.leader.wall() / SECOND
        offset, self._clock_offset = self._clock_offset, now - self._server.leader.now
        if abs(self._clock_offset - offset) > LOST_SECONDS:
            self._is_outdated, self._took_over, self._kept_at, self._nodes = True, now, now, {}
            for record in self._destinations.values():
                record.begin_anew()
                record.instances = {}
        return now

    # ---- entries ----

    def names(self) -> set[str]:
        """Return the destinations that have a record."""
        keys = self._server.store.tables.metadata.rows
        return {key.removeprefix(KEYS) for key in keys if key.startswith(KEYS)} | self._destinations.keys()

    def _find(self, name: str) -> DestinationRecord | None:
        """Return the record of a destination, which may have to be loaded; None if it has none."""
        if (record := self._destinations.get(name)) is None and (stored := self._stored(name)) is not None:
            record = self._create(name)
            record.load(stored, self._took_over)
            record.since, record.unwatched, record.empty_since = stored.since, stored.unwatched, stored.empty_since
            if self._is_outdated or self._took_over - self._watched_until(record) > STORE_SECONDS:
                record.begin_anew()
        return record

    def _create(self, name: str) -> DestinationRecord:
        record = self._destinations[name] = DestinationRecord(self._all_rows, self.now())
        return record

    def _stored(self, name: str) -> StoredCalls | None:
        if (entry := self._server.store.tables.metadata.rows.get(KEYS + name)) is None:
            return None
        try:
            return msgspec.json.decode(entry.value, type=StoredCalls)
        except msgspec.DecodeError:
            return StoredCalls()

    def _watched_until(self, record: DestinationRecord) -> float:
        """Return the time up to which earlier leaders have counted what a record's instances have missed."""
        return max(self._kept_until, record.since)

    async def _store_each(self, term: Term, names: Iterable[str], due: float = -inf) -> None:
        """Write the entries that are urgent, or due by some time. A few of them share one sync of the disks."""
        for some in batched(names, _WRITES_AT_ONCE, strict=False):
            writes = [Deferred.fromCoroutine(self._store(term, name, due)) for name in some]
            try:
                await gatherResults(writes, consumeErrors=True)
            except FirstError as first:
                first.subFailure.raiseException()

    async def _store(self, term: Term, name: str, due: float) -> None:
        """Write a destination's entry if it needs that. Wait for a write of it that is under way."""
        record = self._destinations.get(name)
        if record is None or not (record.is_urgent or record.store_at <= due or name in self._locks):
            return
        lock = self._locks.setdefault(name, DeferredLock())
        try:
            async with lock:  # the reports that wait here share the next write
                if record.is_urgent or record.store_at <= due:
                    try:
                        await _write(term, "upsert", KEYS + name, msgspec.json.encode(record.to_store()).decode())
                    except BaseException:
                        record.is_urgent = True
                        raise
        finally:
            if not lock.locked:
                self._locks.pop(name, None)

    # ---- reports ----

    async def take(self, report: CallReport) -> CallReceipt:
        """Record an agent's report."""
        (term := self._server.term).check()
        unknown, names = await self._server.slices.run(self._record_report(term, report))
        await self._store_each(term, names)
        term.check()
        return CallReceipt(unknown=tuple(WatchedInstance(instance=id, destination=name) for id, name in unknown))

    def _record_report(self, term: Term, report: CallReport) -> Steps[tuple[set[tuple[str, str]], set[str]]]:
        """Return the unknown instances with their destinations, and the names of the changed records."""
        node, now, unknown, names = report.node.lower(), self.now(), set[tuple[str, str]](), set[str]()
        confirmed_at = now - report.confirmed_age if report.confirmed_age else 0.0
        for watched in filter(None, report.watched or ()):
            yield
            term.check()
            if (found := self._reporter(node, watched.instance, watched.destination, now)) is None:
                unknown.add((watched.instance, watched.destination))
                continue
            record, instance = found
            is_first = instance.reported_at == -inf
            if is_first and self._watched_until(record) + LOST_SECONDS < confirmed_at < self._took_over:
                record.begin_anew()  # the servers' data is older than what a leader has confirmed
            instance.problem, instance.denies = watched.problem[:_PROBLEM_CHARACTERS_MAX], report.denies
            record.hear(instance, watched, now)
            names.add(watched.destination)
        if names or node in self._nodes:
            self._nodes[node] = now
        peers = peers_by_domain(self._server.store) if report.calls else {}
        for call in filter(None, report.calls or ()):
            yield
            term.check()
            if (found := self._reporter(node, call.instance, call.destination, now)) is None:
                unknown.add((call.instance, call.destination))
                continue
            last = int(now - call.age if 0 <= call.age <= KEEP_SECONDS else now)
            for caller in callers_of(call.caller_uri, call.allowed, peers):
                found[0].add(caller, max(call.count, 0), last, now)
            names.add(call.destination)
        return unknown, names

    def _reporter(self, node: str, id: str, name: str, now: float) -> tuple[DestinationRecord, InstanceReports] | None:
        """Return a record and one of its instances, which may have left the catalog a few minutes ago."""
        key, store, record = (node, id.lower()), self._server.store, self._destinations.get(name)
        if record is not None and key in record.instances:
            return record, record.instances[key]
        if (service := store.catalog.service(*key)) is None or not serves(store, service, name):
            return None
        record = self._find(name) or self._create(name)
        return record, self._instance(record, key, service, now)

    def _instance(
        self, record: DestinationRecord, key: tuple[str, str], service: NodeService, now: float
    ) -> InstanceReports:
        if (instance := record.instances.get(key)) is None:
            is_inherited = (
                service.create_index <= self._server.leader.first_index and 0 < record.since <= self._took_over
            )
            counted_until = min(self._watched_until(record), now) if is_inherited else now
            instance = record.instances[key] = InstanceReports(counted_until, now)
        return instance

    # ---- queries and reviews ----

    async def page(self, request: ObservedCallsRequest, authorizer: Authorizer, allows: bool) -> ObservedCalls:
        """Return one page of calls. @param allows: whether this server's default policy for intentions allows."""
        (term := self._server.term).check()
        steps = list_calls(self._server.store, self.names, self.review, self.now(), request, authorizer, allows)
        page = await self._server.slices.run(steps)
        term.check()
        if begun := [one.name for one in page.destinations if (record := self._find(one.name)) and record.is_urgent]:
            in_background(self._store_begun(term, begun), self._log, "Cannot keep the record of calls")
        return page

    async def _store_begun(self, term: Term, names: list[str]) -> None:
        """Store the beginnings that a query has shown, so that the next leader has them too."""
        with suppress(TxconsulError):
            await self._store_each(term, names)

    def review(self, name: str) -> Steps[DestinationReview]:
        """Compare a destination's record with the catalog, count the time that it misses, and return its gaps."""
        store, now = self._server.store, self.now()
        record = self._find(name)
        review = DestinationReview(record)
        is_watched, is_blind = False, False
        keys = store.tables.mesh_keys(name)
        if record is not None:
            record.note_catalog(keys, now)
        for key in keys:
            yield
            if (service := store.catalog.service(*key)) is None:
                continue
            instance = self._instance(record, key, service, now) if record else InstanceReports(now, now)
            instance.listed_at = now
            problem = self._problem(key[0], service, instance, now)
            review.instances += 1
            review.default_denies.add(instance.denies if instance.reported_at > -inf else None)
            if not problem:
                is_watched = True
                continue
            review.gaps.setdefault(problem, []).append((store.tables.nodes.rows[key[0]].node, service.id))
            if record is not None:
                is_healthy = not any(check.status == "critical" for check in store.catalog.instance(key).checks or ())
                is_blind |= is_healthy
                if is_healthy and self._may_report_late(instance, now):
                    record.await_report(instance, now)
                else:
                    record.miss(instance, now, is_healthy=is_healthy, has_failed=problem == _FAILED)
        if record is not None:
            if now < record.full_until:
                review.gaps["the record has no room for more callers"] = []
            if is_watched and not is_blind:
                record.begin(now)
        return review

    def _may_report_late(self, instance: InstanceReports, now: float) -> bool:
        return instance.reported_at == -inf and now - self._took_over < SILENT_SECONDS

    def _problem(self, node: str, service: NodeService, instance: InstanceReports, now: float) -> str:
        """Return why the calls of an instance are not known now; empty if they are."""
        agent = self._server.store.catalog.check(node, "serfHealth")
        if agent is not None and agent.status == "critical":
            return _FAILED
        is_recent = now - instance.reported_at <= SILENT_SECONDS
        if is_recent and instance.reported_at >= self._nodes.get(node, 0.0):
            return instance.problem
        if agent is None:
            return "there is no agent, as with consul-dataplane"
        if problem := setting_problem(self._server.store, service):
            return problem
        if is_recent:
            return "the proxy or program has lost its agent"
        if self._may_report_late(instance, now):
            return "the leader is new, and has had no report yet"
        return "no report arrives; the proxy, program or agent is stopped or too old, or the agent lacks node:write"

    async def _keep_reviewing(self, is_restored: bool) -> None:
        server = self._server
        if is_restored:
            await server.slices.run(self._merge_restored())
        while True:
            await server.slices.run(self._review_all())
            with suppress(TxconsulError):  # the next round tries again
                await self._store_all(server.term)
            await deferLater(server.clock, REPORT_SECONDS)

    async def _review_changes(self) -> None:
        """Review each destination soon after it has changed, since an instance may live for less than a minute."""
        server, changed = self._server, ChangedDestinations()
        server.store.caches.append(changed)
        try:
            while True:
                await changed.wait()
                await deferLater(server.clock, 0)  # the store has not finished the write yet
                instances = await server.slices.run(self._review_changed(changed.take()))
                await deferLater(server.clock, _PAUSE_SECONDS + instances * _PAUSE_PER_INSTANCE)
        finally:
            server.store.caches.remove(changed)

    def _review_changed(self, names: set[str]) -> Steps[int]:
        """Review those of some destinations that have a record, and return the number of their instances."""
        instances = 0
        for name in sorted(names):
            yield
            if self._find(name) is not None:
                instances += (yield from self.review(name)).instances
        return instances

    def _merge_restored(self) -> Steps[None]:
        """Add the snapshot's callers to the records in memory, which must then be written again."""
        for name, record in [*self._destinations.items()]:
            yield
            record.load(self._stored(name) or StoredCalls(), self._took_over)
            record.is_urgent = True

    def _review_all(self) -> Steps[None]:
        for name in self.names():
            yield
            review, now = (yield from self.review(name)), self.now()
            if (record := review.record) is not None:
                record.forget_old(now)
                if review.instances or record.rows or now - record.empty_since < KEEP_SECONDS:
                    record.used_at = now
        oldest = self.now() - SILENT_SECONDS
        self._nodes = {node: time for node, time in self._nodes.items() if time >= oldest}

    async def _store_all(self, term: Term) -> None:
        now = self.now()
        due = await self._server.slices.run(self._due(now))
        for name in due:
            if not (record := self._destinations[name]).rows and now - record.used_at > UNUSED_SECONDS:
                del self._destinations[name]
                await _write(term, "delete", KEYS + name)
        await self._store_each(term, due, now)
        # By now, each instance has reported to this leader, or its time is counted.
        if now - self._kept_at >= KEPT_SECONDS and any(record.since for record in self._destinations.values()):
            await _write(term, "upsert", KEPT_KEY, str(int(now)))
            self._kept_at = now

    def _due(self, now: float) -> Steps[list[str]]:
        due = []
        for name, record in [*self._destinations.items()]:
            yield
            if record.is_urgent or record.store_at <= now or now - record.used_at > UNUSED_SECONDS:
                due.append(name)
        return due


def _write(term: Term, op: str, key: str, value: str = "") -> Deferred[object]:
    return term.propose(Command.SYSTEM_METADATA, metadata_request(op, key, value))
