"""
Logs stored policies with a restriction that has no effect. New ones are refused, but Consul and earlier releases accept
them, so they arrive with old data, snapshots and replication.
"""

from __future__ import annotations

from twisted.internet.defer import Deferred

from txconsul.acl.ignored_restrictions import ignored_restrictions
from txconsul.acl.rules import read_stored
from txconsul.door.server_context import ServerContext
from txconsul.errors import InvalidRequest
from txconsul.language.go.quote import quote
from txconsul.leader.state_watcher import StateWatcher
from txconsul.metrics.jobs import NoJob
from txconsul.records.acl.objects import ACLPolicy
from txconsul.state.db.watches import table

#: Seconds between two passes over the policies.
PAUSE_SECONDS = 1.0


class PolicyWarnings(StateWatcher):
    """While leading: check each policy once, and again when it changes."""

    name = "acl-policy-warnings"
    jobs = NoJob("it only logs")

    def __init__(self, server: ServerContext, *, default: bool) -> None:
        """@param default: whether a request is allowed if no rule applies."""
        super().__init__(server.store, server.clock)
        self._server = server
        self._default = default
        #: The policies up to this index are checked.
        self._checked = 0

    def startService(self) -> None:
        """Leadership was gained, or a snapshot was restored."""
        self._checked = 0
        super().startService()

    def _check(self) -> None:
        index, policies = self._store.acl_policies.policies()
        changed = [policy for policy in policies if policy.modify_index > self._checked]
        if changed:
            Deferred.fromCoroutine(self._warn(changed, index)).addErrback(self._try_again, "Cannot check ACL policies")
        else:
            self._watch_keys(table("acl-policies"))

    async def _warn(self, policies: list[ACLPolicy], index: int) -> None:
        restrictions = await self._server.agent.parse_in_thread(lambda: [*map(self._first_restriction, policies)])
        for policy, restriction in zip(policies, restrictions, strict=True):
            if restriction:
                self._log.warn(
                    "An ACL policy may allow too much, since a restriction is ignored policy={name}: {restriction}",
                    name=quote(policy.name),
                    restriction=restriction,
                )
        self._checked = index
        self._check_in(PAUSE_SECONDS)

    def _first_restriction(self, policy: ACLPolicy) -> str:
        try:
            return next(ignored_restrictions(policy.rules, read_stored(policy.rules), default=self._default), "")
        except InvalidRequest:
            return ""  # its tokens are refused with this error
