"""
Deletes expired ACL tokens.

Source: Consul's documentation of token expiration.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import islice

from twisted.python.failure import Failure

from txconsul.door.server_context import INTERRUPTIONS, ServerContext
from txconsul.errors import error_text
from txconsul.language.duration import SECOND
from txconsul.language.go.time import unpack_time
from txconsul.leader.state_watcher import StateWatcher
from txconsul.metrics.jobs import Job
from txconsul.records.acl.objects import ACLTokenBatchDeleteRequest
from txconsul.records.command import Command
from txconsul.state.db.watches import table

#: Tokens deleted by one command.
BATCH = 4096
#: The longest time between two checks, in seconds, because the time of day may jump.
CHECK_SECONDS = 60.0
#: How much later than its expiration a token may be deleted, in seconds.
LATE_SECONDS = 0.1
#: Seconds between two commands.
PAUSE_SECONDS = 1.0


class ACLExpiry(StateWatcher):
    """While leading: delete tokens when they expire."""

    name = "acl-expiry"

    def __init__(self, server: ServerContext, *, with_global: bool, wall: Callable[[], bytes]) -> None:
        """
        @param with_global: whether to delete global tokens too, which is the primary datacenter's duty.
        @param wall: the time of day, as Go's 15 bytes.
        """
        super().__init__(server.store, server.clock)
        self._server = server
        self._localities = (True, False) if with_global else (True,)
        self._wall = wall
        self._job = Job("token_expiry", server.clock.seconds)
        self.jobs = [self._job]

    def _check(self) -> None:
        """Delete expired tokens, then wait for the next expiration or for a change of the tokens."""
        self._unwatch()
        acl, now = self._store.tables.acl, self._wall()
        for local in self._localities:
            expired = [*islice(acl.expiring.before(now, local=local), BATCH)]
            if expired:
                self._delete(tuple([acl.tokens.rows[secret].accessor_id for secret in expired]))
                return
        self._job.idle()
        next_expirations = [acl.expiring.first(local=local) for local in self._localities]
        left = [unpack_time(now[:1] + end + now[13:]) - unpack_time(now) for end in next_expirations if end is not None]
        if left:
            self._check_in(min(CHECK_SECONDS, max(LATE_SECONDS, min(left) / SECOND)))
        self._watch_keys(table("acl-tokens"))

    def _delete(self, accessors: tuple[str, ...]) -> None:
        self._log.info("Deleting expired tokens: {number}", number=len(accessors))
        request = ACLTokenBatchDeleteRequest(token_ids=accessors)
        done = self._job.track(self._server.term.propose(Command.ACL_TOKEN_DELETE, request))
        done.addErrback(self._log_failure).addCallback(lambda _: self._check_in(PAUSE_SECONDS))

    def _log_failure(self, reason: Failure) -> None:
        if not reason.check(*INTERRUPTIONS):
            self._log.error("Cannot delete expired tokens: {error}", error=error_text(reason))
