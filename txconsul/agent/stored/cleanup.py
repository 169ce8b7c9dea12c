"""
Ends the callers that are no longer needed, and deletes the kept keys whose changes the agent does not follow.

Both happen only while the datacenter has a leader, so that nothing is deleted in an outage. A server without a leader
responds to the check of the cluster, but it signs no certificate, and its keys may be older than the stored ones.
"""

from __future__ import annotations

from math import inf

from twisted.application.service import Service
from twisted.internet.defer import Deferred, maybeDeferred
from twisted.internet.interfaces import IReactorTime

from txconsul.agent.stored.callers import StoredCaller
from txconsul.agent.stored.cluster_check import RETRY_SECONDS
from txconsul.agent.stored.items import StoredItems
from txconsul.agent.stored.kept_keys import KeptKeys
from txconsul.agent.stored.owners import ItemOwners
from txconsul.api.methods.catalog import reads
from txconsul.door.door_context import Ask
from txconsul.metrics.jobs import NoJob
from txconsul.records.catalog.requests import NodeSpecificRequest
from txconsul.records.query import Context
from txconsul.system.scheduling.alarm import Alarm
from txconsul.system.scheduling.timers import cancel

#: Seconds after the first contact with a leader within which the callers of earlier runs must return. The agent knows
#: only the hashes of their tokens, so it could never find out that one of them is deleted.
RETURN_SECONDS = 30.0
#: Seconds after which the request to the leader counts as failed.
_RESPONSE_SECONDS = 10.0


class Cleanup(Service):
    """Contacts the leader after a check of the cluster, but only if there is something to delete."""

    jobs = NoJob("a failure means that no server responds, which other jobs report")

    def __init__(
        self, stored: StoredItems, owners: ItemOwners, keys: KeptKeys, ask: Ask, datacenter: str, clock: IReactorTime
    ) -> None:
        """Subscribe to all events after which a caller or a kept read may have ended."""
        self._stored = stored
        self._owners = owners
        self._callers = callers = owners.callers
        self._keys = keys
        self._ask = ask
        self._datacenter = datacenter
        self._clock = clock
        self._return_until = inf
        self._asking: Deferred[object] | None = None
        self._alarm = Alarm(clock, self._request_check)
        callers.on_idle = self._on_idle
        callers.on_removed = stored.delete_ownerless_soon
        keys.on_unfollowed = self._request_check
        stored.listen_for_removals(self._on_services_removed)
        stored.on_checked.listen(self._on_checked)
        stored.when_loaded().addCallback(lambda _: callers.await_earlier(stored.owners()))

    def stopService(self) -> None:
        """Stop contacting the leader."""
        super().stopService()
        cancel(self._asking)
        self._alarm.cancel()

    def _request_check(self) -> None:
        self._stored.ask_server()

    def _on_idle(self, caller: StoredCaller) -> None:
        if self._is_over(caller):
            self._request_check()

    def _on_services_removed(self) -> None:
        if self._ended_callers():
            self._request_check()

    def _is_over(self, caller: StoredCaller) -> bool:
        if caller.users:
            return False
        is_deregistered = caller.was_registered and not self._owners.of_name(caller.name)
        is_old = self._clock.seconds() - caller.idle_since > self._stored.limits.max_age
        return not caller.name or is_deregistered or is_old or caller.token in self._owners.former_tokens

    def _ended_callers(self) -> list[str]:
        late = self._callers.awaited if self._clock.seconds() >= self._return_until else ()
        return [*late, *(caller.id for caller in self._callers if self._is_over(caller))]

    def _on_checked(self) -> None:
        if self._asking is None and (self._callers.awaited or self._ended_callers() or self._keys.unfollowed()):
            # Only the leader responds to this small read. A follower would still name a leader that has just failed.
            request = NodeSpecificRequest(datacenter=self._datacenter)
            self._asking = maybeDeferred(self._ask, reads.node_checks.name, request, Context())
            self._asking.addTimeout(_RESPONSE_SECONDS, self._clock).addCallbacks(self._clean, self._on_no_leader)

    def _on_no_leader(self, _: object) -> None:
        self._asking = None
        if self.running:
            self._alarm.start(RETRY_SECONDS)

    def _clean(self, _: object) -> None:
        self._asking = None
        self._return_until = min(self._return_until, self._clock.seconds() + RETURN_SECONDS)
        self._keys.delete_unfollowed()
        self._callers.remove(self._ended_callers())
        if self._callers.awaited:
            self._alarm.set(self._return_until)
