"""
Copies records that all datacenters share, from the primary datacenter.

They are proposed directly, because the usual way would forward these writes to the primary datacenter.
"""

from __future__ import annotations

import typing
from collections.abc import Awaitable, Callable, Hashable, Iterator, Sequence
from itertools import batched, chain, compress
from math import nan

from twisted.internet.defer import CancelledError, DeferredList
from twisted.internet.task import deferLater
from twisted.python.failure import Failure

from txconsul.basics.steps import Steps
from txconsul.door.long_reads import in_steps
from txconsul.door.read_responses import ReadResponse
from txconsul.door.server_context import ServerContext
from txconsul.errors import InvalidRequest, TxconsulError
from txconsul.leader.replication import Replication, ReplicationLoss, ReplicationPaused, ReplicationSource
from txconsul.leader.replication_reads import REQUESTS_AT_ONCE, RoundToken
from txconsul.metrics.jobs import Job
from txconsul.metrics.metrics import Gauge
from txconsul.records.base import Record
from txconsul.records.command import Command
from txconsul.records.operator.replication_sources import PendingDeletions
from txconsul.records.query import QueryOptions
from txconsul.remedies.tokens import REPLICATION_RULES
from txconsul.state.commands import encode_command
from txconsul.state.history.authors import OBJECT_COMMANDS, REPLICATION, with_author

#: The longest pause between two rounds. It grows with the number of records that a round compares.
PAUSE_SECONDS = 1.0
PAUSE_SECONDS_PER_RECORD = 50e-6
#: While the primary is written quickly, up to so much is added, so that many changes share one round.
BUSY_PAUSE_SECONDS = 0.5
BUSY_PAUSE_SECONDS_PER_CHANGE = 0.02
#: So many of the records that would be deleted are named.
NAMES_MAX = 10
#: The pause for each command, so that other writes are not delayed.
COMMAND_SECONDS = 0.01
#: Commands are proposed together, and so share one sync, until there are so many of them or of their bytes.
GROUP_COMMANDS, GROUP_BYTES = 10, 1 << 14
#: Only lists of config entries are filtered. A token that may list the other types may read all of them.
_HIDDEN_ENTRIES = (
    "acl.tokens.replication may not read some of them, so these are missing or outdated here, deny intentions too."
    f" It needs the rules {REPLICATION_RULES}"
)

#: A command and its record.
Change = tuple[Command, Record]
#: See L{Replicator}.
Report = Callable[[int, TxconsulError | None], object]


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
