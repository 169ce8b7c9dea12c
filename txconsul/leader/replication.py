"""
Replication from another datacenter. A blocking query returns everything when something changed there; the differences
are then written here.

A L{Replicator} copies records that all datacenters share, from the primary datacenter. They are proposed directly,
because the usual way would forward these writes to the primary datacenter.

Source: Consul's documentation of federated datacenters.
"""

from __future__ import annotations

import typing
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Hashable, Iterator, Sequence
from itertools import batched, chain, compress
from math import nan
from typing import NamedTuple

from msgspec.structs import replace
from twisted.application.service import Service
from twisted.internet.defer import CancelledError, Deferred, DeferredList
from twisted.internet.task import deferLater
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.basics.backoff import Backoff
from txconsul.basics.steps import Steps
from txconsul.door.long_reads import in_steps
from txconsul.door.method_registry import Method, call_method
from txconsul.door.read_responses import ReadResponse
from txconsul.door.server_context import ServerContext
from txconsul.errors import InvalidRequest, PermissionDenied, TooManyRequests, TxconsulError
from txconsul.language.duration import SECOND
from txconsul.metrics.jobs import Job
from txconsul.metrics.metrics import Gauge
from txconsul.records.acl.builtin_policies import ANONYMOUS_SECRET
from txconsul.records.base import Record
from txconsul.records.command import Command
from txconsul.records.operator.replication_sources import PendingDeletions
from txconsul.records.query import Context, QueryOptions, ReadRequest
from txconsul.remedies.tokens import REPLICATION_RULES
from txconsul.state.commands import encode_command
from txconsul.state.history.authors import OBJECT_COMMANDS, REPLICATION, with_author
from txconsul.system.scheduling.alarm import Alarm
from txconsul.system.scheduling.query_loop import Incomplete, follow

#: The longest pause between two rounds. It grows with the number of records that a round compares.
PAUSE_SECONDS = 1.0
PAUSE_SECONDS_PER_RECORD = 50e-6
#: While the primary is written quickly, up to so much is added, so that many changes share one round.
BUSY_PAUSE_SECONDS = 0.5
BUSY_PAUSE_SECONDS_PER_CHANGE = 0.02
#: The pauses after errors: short, so that the copies are equal soon after an outage.
RETRY = Backoff(1.0, 4.0)
#: How long a query waits for a change. It sees none if it was sent again to a restored cluster, with lower indexes.
WAIT_SECONDS = 40
#: The same while the token cannot read everything: a corrected policy wakes no query.
INCOMPLETE_WAIT_SECONDS = 5
#: So many of the records that would be deleted are named.
NAMES_MAX = 10
#: The pause for each command, so that other writes are not delayed.
COMMAND_SECONDS = 0.01
#: Commands are proposed together, and so share one sync, until there are so many of them or of their bytes.
GROUP_COMMANDS, GROUP_BYTES = 10, 1 << 14
#: Requests or commands that are in progress at the same time.
REQUESTS_AT_ONCE = 64
#: How often a request that a rate limit refuses is repeated, after a pause each. The lowest rate allows one in 10 s.
REPEATS_MAX = 12
#: Only lists of config entries are filtered. A token that may list the other types may read all of them.
_HIDDEN_ENTRIES = (
    "acl.tokens.replication may not read some of them, so these are missing or outdated here, deny intentions too."
    f" It needs the rules {REPLICATION_RULES}"
)
_NO_TOKEN = "acl.tokens.replication is not set"


#: A command and its record.
Change = tuple[Command, Record]
#: See L{Replicator}.
Report = Callable[[int, TxconsulError | None], object]


def consistent[T: ReadRequest](request: T) -> T:
    """
    Return a read with the consistency mode C{consistent}, which each read of a replication needs.

    A follower may be cut off, or may have just lost its disk. And a new leader of Consul responds to default reads
    while it still replays its log. Replication would delete whatever such a response lacks.
    """
    return replace(request, options=replace(request.options, allow_stale=False, require_consistent=True))


def call_datacenter[T: ReadRequest, Result](
    server: ServerContext, method: Method[T, Result], request: T, token: str = ""
) -> Deferred[Result]:
    """Send a L{consistent} read to the datacenter that it names, by default with the replication token."""
    return call_method(server.ask, method, consistent(request), Context(token=token or server.acl.replication_token()))


class RoundToken:
    """
    The token that L{call_datacenter} uses at the start of a round. It may be replaced or deleted during the query.

    @ivar is_anonymous: the source takes it for the anonymous token, whose lists do not say whether something is hidden.
    """

    def __init__(self, server: ServerContext, token: str = "") -> None:
        self._present = lambda: token or server.acl.replication_token()
        self._secret = self._present()
        stored = server.store.tables.acl.tokens.rows.get(self._secret)
        self._is_local = stored is not None and stored.local
        self.is_anonymous = self._is_local or self._secret in ("", ANONYMOUS_SECRET)

    def is_replaced(self) -> bool:
        """Return whether requests have another token now. Its permissions say nothing about an earlier list."""
        return self._present() != self._secret

    def explain(self, omission: str) -> str:
        """Add the cause to the description of what a local token may not read."""
        return (
            f"the token is local, so other datacenters treat it as anonymous: {omission}"
            if self._is_local
            else omission
        )


async def may_read[T: ReadRequest](
    server: ServerContext, method: Method[T, object], requests: Sequence[T], token: str = ""
) -> list[bool]:
    """Return for each request whether it was permitted; see L{read_each}."""
    return [response is not None for response in await read_each(server, method, requests, token)]


async def read_each[T: ReadRequest, Result](
    server: ServerContext, method: Method[T, Result], requests: Sequence[T], token: str = ""
) -> list[Result | None]:
    """
    Send up to L{REQUESTS_AT_ONCE} requests to another datacenter. Those that its rate limit refuses are repeated one
    by one, since the next round would send all of them again, and be refused at the same place.

    @return: the responses, with None for each request that was not permitted.
    @raise TooManyRequests: one of them is still refused after L{REPEATS_MAX} pauses.
    """

    async def read(request: T, repeats: int) -> Result | None:
        while True:
            try:
                return await call_datacenter(server, method, request, token)
            except PermissionDenied:
                return None
            except TooManyRequests:
                if not repeats:
                    raise
            repeats -= 1
            await deferLater(server.clock, PAUSE_SECONDS)

    results = await DeferredList([Deferred.fromCoroutine(read(one, 0)) for one in requests], consumeErrors=True)
    for _, result in results:
        if isinstance(result, Failure) and not result.check(TooManyRequests):
            result.raiseException()
    return [
        await read(request, REPEATS_MAX) if isinstance(result, Failure) else result
        for request, (_, result) in zip(requests, results, strict=True)
    ]


class ReplicationPaused(TxconsulError):
    """The source is not the known cluster, and to follow it would lose data."""


class ReplicationLoss(NamedTuple):
    """
    How many records of users a replication would delete or overwrite.

    @ivar error: why the source's records cannot be listed. Then all count as lost.
    """

    subject: str
    records: int
    error: str = ""


class ReplicationSource:
    """
    The datacenter from which something is copied. This base class accepts any cluster, and stores nothing; see
    L{txconsul.leader.replication_sources.VerifiedSource}.

    @ivar problem: why replication is paused; empty if it is not.
    """

    problem = ""

    async def before_query(self, min_index: int) -> int:
        """
        Verify the cluster before a query is sent to its leader.

        @return: the argument of L{before_applying}.
        """
        return 0

    async def before_applying(self, version: int) -> None:
        """Verify that all responses since L{before_query} were from the known cluster."""

    def shared_until(self) -> int:
        """Return the field C{shared_until} of the source's stored identity."""
        return 0

    async def store_shared_until(self, time: int) -> None:
        """Raise that field, since the source has a token that was created at this time."""

    def started(self, job: Job) -> None:
        """A new leader starts a replication: give its job the time of the last success."""

    def succeeded(self, job: Job) -> None:
        """A round has made the copies equal."""

    def failed(self, job: Job) -> None:
        """A round has failed."""


class ReplicatedType[Item](typing.Protocol):
    """
    One replicated type of records.

    @ivar name: for messages.
    @ivar metric: for metrics.
    @ivar needs_token: whether to wait until there is a replication token.
    """

    name: str
    metric: str
    needs_token: bool

    def list_remote(self, options: QueryOptions) -> Awaitable[ReadResponse[Sequence[Item]]]:
        """List the records of the primary datacenter."""

    def key(self, record: Item, /) -> Hashable:
        """The key of a record."""

    def label(self, record: Item, /) -> str:
        """The name of a record for operators. It is no secret."""

    def present(self) -> Sequence[Item]:
        """The records of this datacenter."""

    def local_index(self) -> int:
        """Return the index of the last change in this datacenter that a user may have made."""

    def is_same(self, ours: Item, theirs: Item, /) -> bool:
        """Whether two records are equal."""

    def is_automatic(self, record: Item, /) -> bool:
        """Return whether a new cluster creates such a record by itself, so that no user's work is in it."""

    async def readable(self, records: Sequence[Item]) -> list[bool]:
        """For each of up to L{REQUESTS_AT_ONCE} records, whether the primary's list would have it if it existed."""

    async def changes(self, gone: Sequence[Item], changed: Sequence[Item]) -> Sequence[Change]:
        """
        The commands that make this datacenter's records equal.

        @param gone: local records that no longer exist in the primary datacenter.
        @param changed: listed records of the primary that differ here or are missing.
        """

    async def recovery(self, refused: Sequence[Change]) -> Sequence[Change]:
        """Other commands with the result of those that are refused in any order; none if there are no others."""


class Replication(Service, ABC):
    """
    While leading: copy something from another datacenter whenever it changes there. Subclasses define what.

    A new token may read more than the old one, so it ends a waiting query or a pause, and everything is compared again.
    A round that is writing finishes first.

    @ivar index: the replicated index of the other datacenter; 0 if unknown.
    @ivar omission: what the last round had to leave out, and why; empty for nothing.
    @ivar backoff: the pauses after errors.
    @ivar datacenter: the name of the C{source}.
    """

    _log = Logger("txconsul.leader")
    omission = ""
    backoff = RETRY

    def __init__(
        self, server: ServerContext, subject: str, datacenter: str, source: ReplicationSource, job: Job
    ) -> None:
        """@param subject: what is copied, for messages; no other replication has this name."""
        self.name = f"replication of {subject}"
        self.index = 0
        self._server = server
        self.subject = subject
        self.datacenter = datacenter
        self.source = source
        self._copying: Deferred[None] | None = None
        self._job = job
        self.jobs = [job]
        self._problem = ""
        self._first_token = ""  # of the running loop
        self._is_writing = False
        self._token_alarm = Alarm(server.clock, self._use_new_token)
        server.acl.listen_to_tokens(self._notice_new_token)

    def startService(self) -> None:
        """Leadership was gained."""
        super().startService()
        self._problem = ""
        self.source.started(self._job)
        self._start_loop()

    def stopService(self) -> None:
        """Leadership was lost: the next leader compares everything."""
        super().stopService()
        self._stop_loop()

    def _start_loop(self) -> None:
        self._first_token, self._is_writing = self._token(), False
        self._copying = follow(
            self._update, self._server.clock, self.backoff, job=self._job, failed=self._on_error, interval=self.pause
        )

    def _stop_loop(self) -> None:
        copying, self._copying, self.index = self._copying, None, 0
        if copying is not None:
            copying.cancel()
        self._token_alarm.cancel()

    def _token(self) -> str:
        """Return the secret for requests to the source; empty for none."""
        return self._server.acl.replication_token()

    def _notice_new_token(self) -> None:
        if self.running and self._token() != self._first_token:
            self._token_alarm.set(self._server.clock.seconds())

    def _use_new_token(self) -> None:
        if self._is_writing:  # the end of the round sets the alarm again
            return
        self._stop_loop()
        if self._problem:  # it counts until a round succeeds
            self._job.failed(self._problem, lasting=True)
        self._start_loop()

    def is_ready(self) -> bool:
        """Whether a round can run, for example because there is a token."""
        return True

    @abstractmethod
    def pause(self) -> float:
        """Seconds between two rounds, however often something changes."""

    @abstractmethod
    async def pending_deletions(self) -> PendingDeletions:
        """Compare now, without changing anything."""

    @abstractmethod
    async def loss(self, diverged_at: int | None) -> ReplicationLoss:
        """
        Count what a round would now delete or overwrite, except what a new cluster creates by itself.

        @param diverged_at: the source lacks a primary's writes after this local index. If there were any, a record
            that only the source has counts too, since it may have been deleted.
        """

    @abstractmethod
    async def copy(self, min_index: int) -> int:
        """
        Wait until the other datacenter's index is above C{min_index} (0: do not wait), then copy the differences.

        @return: the new index.
        """

    def report(self, error: TxconsulError | None) -> None:
        """A round has ended: C{index} is new, or there was an error."""

    def _query_options(self, min_index: int) -> QueryOptions:
        """Return the options of the query that waits for a change."""
        seconds = INCOMPLETE_WAIT_SECONDS if self.omission else WAIT_SECONDS
        return QueryOptions(min_query_index=min_index, max_query_time=seconds * SECOND)

    async def _verify_response(self, version: int, min_index: int, index: int, has_changes: bool) -> None:
        """
        Verify the source, unless its response changes nothing and gives no reason for doubt. Call this before the
        changes are written: from now on, a new token lets the round finish.
        """
        self._is_writing = has_changes
        if has_changes or index < min_index or self.source.problem:
            await self.source.before_applying(version)

    async def _update(self, index: int) -> int | Incomplete:
        if not self.is_ready():
            self._warn(_NO_TOKEN)
            self._job.failed(_NO_TOKEN, lasting=True)
            await Deferred()  # a new token starts another loop
        # Without a token, the source does not say whether its lists hide something.
        lacks_token = self._server.token_resolver is not None and not self._token()
        try:
            index = await self.copy(index)
        finally:
            self._is_writing = False
            self._notice_new_token()
        problem = self.omission or (_NO_TOKEN if lacks_token else "")
        if self.running:
            self.index = index
            self._warn(problem)
            if not problem:
                self.source.succeeded(self._job)
            self.report(None)
        return Incomplete(index, problem) if problem else index

    def _on_error(self, error: TxconsulError) -> None:
        self.index = 0
        self.source.failed(self._job)
        self._warn(str(error))
        self.report(error)

    def _warn(self, problem: str) -> None:
        """Log a problem when it starts, and its end."""
        if problem == self._problem:
            return
        facts = {"name": self.subject, "datacenter": self.datacenter}
        if problem:
            self._log.warn("Cannot replicate {name} from datacenter={datacenter}: {error}", error=problem, **facts)
        else:
            self._log.info("Replication of {name} from datacenter={datacenter} works now", **facts)
        self._problem = problem


class Replicator[Item](Replication):
    """While leading: copy records of one type from the primary datacenter."""

    def __init__(
        self,
        server: ServerContext,
        replicated_type: ReplicatedType[Item],
        source: ReplicationSource,
        report: Report = lambda index, error: None,
    ) -> None:
        """@param report: called after every round with its index, or with an error."""
        job = Job("replication", server.clock.seconds, replicated_type.name)
        super().__init__(server, replicated_type.name, server.primary, source, job)
        self._type = replicated_type
        self._report = report
        self._records = 0
        self._busy_pause = 0.0
        server.metrics.gauges(self._gauges)

    def _gauges(self) -> Iterator[Gauge]:
        runs, metric = bool(self.running), f"leader.replication.{self._type.metric}"
        yield Gauge(f"{metric}.status", int(self.index > 0 and not self._problem) if runs else nan)
        yield Gauge(f"{metric}.index", self.index if runs else nan)

    def is_ready(self) -> bool:
        return bool(self._token()) or not self._type.needs_token

    def report(self, error: TxconsulError | None) -> None:
        self._report(self.index, error)

    def pause(self) -> float:
        return min(PAUSE_SECONDS, COMMAND_SECONDS + self._records * PAUSE_SECONDS_PER_RECORD + self._busy_pause)

    def _adjust_pause(self, changes: int, waited: float) -> None:
        """
        Lengthen the pause after a round with several changes, and after each early one without any: the primary's
        local tokens end the query, for example. A plain limit of rounds would slow down a client that writes through
        this datacenter, since each of its writes waits for a round.

        @param waited: the seconds that the query took.
        """
        if changes:
            seconds = (changes - 1) * BUSY_PAUSE_SECONDS_PER_CHANGE
        elif waited < BUSY_PAUSE_SECONDS:
            seconds = max(2 * self._busy_pause, BUSY_PAUSE_SECONDS_PER_CHANGE)
        else:
            seconds = 0.0
        self._busy_pause = min(seconds, BUSY_PAUSE_SECONDS)

    async def pending_deletions(self) -> PendingDeletions:
        response = await self._type.list_remote(QueryOptions())
        present, slices = self._type.present(), self._server.slices
        gone, changed = await slices.run(self._differences(response.value, present))
        keys = await slices.run(self._keys_of_users(present))
        overwritten = [record for record in changed if self._type.key(record) in keys]
        return PendingDeletions(
            subject=self.subject,
            stored=len(present),
            deleted=len(gone),
            names=tuple(map(self._type.label, gone[:NAMES_MAX])),
            overwritten=tuple(map(self._type.label, overwritten[:NAMES_MAX])),
        )

    async def loss(self, diverged_at: int | None) -> ReplicationLoss:
        replicated_type, slices = self._type, self._server.slices
        keys = await slices.run(self._keys_of_users(replicated_type.present()))
        may_have_deleted = diverged_at is not None and replicated_type.local_index() > diverged_at
        if not keys and not may_have_deleted:
            return ReplicationLoss(self.subject, 0)
        try:
            listed = (await replicated_type.list_remote(QueryOptions())).value
        except TxconsulError as error:
            return ReplicationLoss(self.subject, len(keys) or 1, str(error))
        gone, changed = await slices.run(self._differences(listed, replicated_type.present()))
        if may_have_deleted:
            keys |= await slices.run(self._keys_of_users(changed))
        return ReplicationLoss(self.subject, len(keys.intersection(map(replicated_type.key, chain(gone, changed)))))

    def _keys_of_users(self, present: Sequence[Item]) -> Steps[set[Hashable]]:
        """Return the keys of the records that no new cluster has."""
        keys: set[Hashable] = set()
        for records in in_steps(present):
            keys.update(self._type.key(record) for record in records if not self._type.is_automatic(record))
            yield
        return keys

    async def copy(self, min_index: int) -> int:
        server, replicated_type = self._server, self._type
        started_at, token = server.clock.seconds(), RoundToken(server)
        try:
            version = await self.source.before_query(min_index)
            response, present = await self._list(self._query_options(min_index))
        except ReplicationPaused:
            raise
        except TxconsulError as error:
            raise TxconsulError(f"failed to retrieve remote {replicated_type.name}: {error}") from None
        self._records = len(response.value)
        unlisted, changed = await server.slices.run(self._differences(response.value, present))
        gone = await self._without_unreadable(unlisted) if response.hidden or token.is_anonymous else unlisted
        if gone and token.is_replaced():
            self.index = 0
            return await self.copy(0)
        self._adjust_pause(len(gone) + len(changed), server.clock.seconds() - started_at)
        self.omission = token.explain(_HIDDEN_ENTRIES) if response.hidden or len(gone) < len(unlisted) else ""
        changes = await replicated_type.changes(gone, changed)
        await self._verify_response(version, min_index, response.index, bool(changes))
        await self._carry_out(changes)
        return int(response.index)

    async def _list(self, options: QueryOptions) -> tuple[ReadResponse[Sequence[Item]], Sequence[Item]]:
        """Return the records to compare: those of the primary datacenter, and those of this one."""
        return await self._type.list_remote(options), self._type.present()

    def _differences(self, listed: Sequence[Item], present: Sequence[Item]) -> Steps[tuple[list[Item], list[Item]]]:
        """
        Compare whole records. Their indexes are not enough: a restored snapshot brings back old records.

        @return: the local records that are not listed, and the listed ones that differ here or are missing.
        """
        replicated_type, changed = self._type, []
        local: dict[Hashable, Item] = {}
        for records in in_steps(present):
            local |= {replicated_type.key(record): record for record in records}
            yield
        for records in in_steps(listed):
            for theirs in records:
                ours = local.pop(replicated_type.key(theirs), None)
                if ours is None or not replicated_type.is_same(ours, theirs):
                    changed.append(theirs)
            yield
        return [*local.values()], changed

    async def _without_unreadable(self, unlisted: list[Item]) -> list[Item]:
        """Leave out the records that the token cannot read, since they may still exist."""
        deleted: list[Item] = []
        for records in batched(unlisted, REQUESTS_AT_ONCE, strict=False):
            deleted += compress(records, await self._type.readable(records))
        return deleted

    async def _carry_out(self, changes: Sequence[Change]) -> None:
        """
        Write changes in their order. A refused change is tried again after the others, because it may depend on them.

        @raise InvalidRequest: the remaining changes are refused in any order.
        """
        while changes:
            refused: list[Change] = []
            for group in _groups(changes):
                self._server.term.check()  # a round is cancelled before the next term begins
                proposed = [self._server.consensus.propose(data, record) for (_, record), data in group]
                results = await DeferredList(proposed, consumeErrors=True)
                for (change, _), (_, result) in zip(group, results, strict=True):
                    if isinstance(result, Failure):
                        if not isinstance(result.value, InvalidRequest):
                            result.raiseException()
                        refused.append(change)
                        reason = result.value
                await deferLater(self._server.clock, COMMAND_SECONDS * len(group))
            if len(refused) == len(changes):
                await self._recover(refused, reason)
                return
            changes = refused

    async def _recover(self, refused: Sequence[Change], reason: InvalidRequest) -> None:
        """Propose the commands of the recovery without pauses, so that its intermediate states are short."""
        changes = await self._type.recovery(refused)
        if not changes:
            raise reason
        failures: list[Failure] = []
        for batch in batched(changes, REQUESTS_AT_ONCE, strict=False):
            proposed = [self._server.term.propose(*change, REPLICATION) for change in batch]
            results = await DeferredList(proposed, consumeErrors=True)
            failures += [result for _, result in results if isinstance(result, Failure)]
            if not self.running:
                raise CancelledError()
        if failures:
            failures[0].raiseException()


def _groups(changes: Sequence[Change]) -> Iterator[list[tuple[Change, bytes]]]:
    """Encode changes, one group at a time."""
    group: list[tuple[Change, bytes]] = []
    for change in changes:
        data = encode_command(*change)
        group.append((change, with_author(data, REPLICATION) if change[0] in OBJECT_COMMANDS else data))
        if len(group) == GROUP_COMMANDS or sum([len(data) for _, data in group]) >= GROUP_BYTES:
            yield group
            group = []
    if group:
        yield group
