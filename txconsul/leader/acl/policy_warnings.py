"""
Logs stored policies that cannot be read, or have a restriction without effect. New ones are refused, but Consul and
earlier releases accept some, so they arrive with old data, snapshots and replication.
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
        problems = await self._server.agent.parse_in_thread(lambda: [*map(self._first_problem, policies)])
        for policy, (effect, cause) in zip(policies, problems, strict=True):
            if cause:
                self._log.warn("{effect} policy={name}: {cause}", effect=effect, name=quote(policy.name), cause=cause)
        self._checked = index
        self._check_in(PAUSE_SECONDS)

    def _first_problem(self, policy: ACLPolicy) -> tuple[str, str]:
        """Return the effect of a problem, and its cause, which is empty if there is none."""
        try:
            restrictions = ignored_restrictions(policy.rules, read_stored(policy.rules), default=self._default)
            return "An ACL policy may allow too much, since a restriction is ignored", next(restrictions, "")
        except InvalidRequest as error:
            return "An ACL policy cannot be read, so its tokens are denied everything", str(error)
