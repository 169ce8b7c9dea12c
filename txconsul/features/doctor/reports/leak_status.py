"""Reports a replacement of a secured cluster's secrets that has not closed the leak, as a failing job of the leader."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from txconsul.leader.state_watcher import StateWatcher
from txconsul.metrics.jobs import Job
from txconsul.records.acl.builtin_policies import ANONYMOUS
from txconsul.records.acl.objects import ACLToken
from txconsul.records.secure.cluster import StoredReplacement
from txconsul.remedies.leaks import replace_old_tokens, replace_secrets_again
from txconsul.state.db.watches import table
from txconsul.state.replacement import is_late_copy, last_replacement
from txconsul.state.secure import CLUSTER_WATCH

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext

#: The seconds after which the servers should be done with a replacement, and between two checks until then.
OVERDUE_SECONDS, _CHECK_SECONDS = 900.0, 60.0


class LeakStatus(StateWatcher):
    """Has a job that fails until this datacenter's last replacement is finished. It runs only at the leader."""

    name = "leak-status"

    def __init__(self, server: ServerContext, now: Callable[[], float]) -> None:
        """Prepare the job. C{now} returns the time of day, in seconds since 1970."""
        super().__init__(server.store, server.clock)
        self._server, self._now = server, now
        self._job = Job("secret_replacement", server.clock.seconds)
        #: The secret of an old token. While it exists, no search for another one is needed.
        self._old_secret = ""

    @property
    def jobs(self) -> list[Job]:
        """Return the job, unless the secrets were never replaced."""
        return [self._job] if last_replacement(self._store).number else []

    def _check(self) -> None:
        replacement, keys = last_replacement(self._store), [CLUSTER_WATCH]
        if replacement.phase:
            self._check_in(_CHECK_SECONDS)
        if replacement.was_contested:
            self._fail("a token got acl:write while it began, and may have read the new one", replace_secrets_again())
        elif replacement.phase and self._now() > replacement.began + OVERDUE_SECONDS:
            self._fail(f"the servers are still {replacement.phase} the agents' tokens", "")
        elif not replacement.phase and self._has_old_token(replacement):
            keys.append(table("acl-tokens"))
            self._fail("tokens from before it still work", replace_old_tokens(self._server.status.datacenter))
        else:
            self._job.idle()
        self._unwatch()
        self._watch_keys(*keys)

    def _fail(self, cause: str, advice: str) -> None:
        self._job.failed(cause, lasting=True)
        self._job.advice = advice

    def _has_old_token(self, replacement: StoredReplacement) -> bool:
        """Return whether this datacenter owns a token from before the replacement."""
        if not replacement.index:
            return False
        tokens, is_primary = self._store.tables.acl.tokens.rows, not self._server.primary

        def is_old(token: ACLToken) -> bool:
            if not (is_primary or token.local):
                return False
            if token.create_index > replacement.index and not is_late_copy(self._store, token):
                return False
            is_exempt = token.accessor_id in (ANONYMOUS, replacement.management_accessor)
            return not is_exempt and token.secret_id != replacement.former_dns_token

        if (known := tokens.get(self._old_secret)) is None or not is_old(known):
            self._old_secret = next((token.secret_id for token in tokens.values() if is_old(token)), "")
        return bool(self._old_secret)
