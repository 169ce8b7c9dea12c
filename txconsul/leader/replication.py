"""
Replication from another datacenter. A blocking query returns everything when something changed there; the differences
are then written here.

Source: Consul's documentation of federated datacenters.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from typing import NamedTuple

from twisted.application.service import Service
from twisted.internet.defer import Deferred
from twisted.logger import Logger

from txconsul.basics.backoff import Backoff
from txconsul.door.server_context import ServerContext
from txconsul.errors import TxconsulError
from txconsul.language.duration import SECOND
from txconsul.metrics.jobs import Job
from txconsul.records.operator.replication_sources import PendingDeletions
from txconsul.records.query import QueryOptions
from txconsul.state.replacement import last_replacement
from txconsul.system.scheduling.alarm import Alarm
from txconsul.system.scheduling.query_loop import Incomplete, follow

#: The pauses after errors: short, so that the copies are equal soon after an outage.
RETRY = Backoff(1.0, 4.0)
#: How long a query waits for a change. It sees none if it was sent again to a restored cluster, with lower indexes.
WAIT_SECONDS = 40
#: The same while the token cannot read everything: a corrected policy wakes no query.
INCOMPLETE_WAIT_SECONDS = 5
_NO_TOKEN = "acl.tokens.replication is not set"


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
        self._first_secrets = "", 0  # of the running loop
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
        self._first_secrets, self._is_writing = self._secrets(), False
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

    def _secrets(self) -> tuple[str, int]:
        """Return the token, and the number of the last replacement of all secrets, which has deleted copies here."""
        return self._token(), last_replacement(self._server.store).number

    def _notice_new_token(self) -> None:
        if self.running and self._secrets() != self._first_secrets:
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
