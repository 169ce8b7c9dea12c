"""
The agent's services and checks, and which of them the catalog may not have yet.

This module does no I/O: callers pass the time, and read the outputs. L{txconsul.agent.local.antientropy} finds the
differences from the catalog.

Source: Consul's documentation of anti-entropy and of checks.
"""

from __future__ import annotations

from collections.abc import Callable, ItemsView, Iterable, Iterator, MutableMapping, ValuesView
from contextlib import contextmanager
from functools import partial
from heapq import heappop, heappush
from itertools import count
from random import Random

import msgspec

from txconsul.records.alias_output import alias_depth, alias_path
from txconsul.records.catalog.services import NodeService
from txconsul.records.health import CRITICAL, PASSING, HealthCheck

#: The key for watches on everything; C{""} is the node and its own checks.
EVERYTHING = "*\0"
#: The prefix of tagged addresses that the servers add: virtual IPs.
SERVERS_ADDRESSES = "consul-"


class _Entry(msgspec.Struct, eq=False, kw_only=True):
    """A service or a check. It tells its L{LocalEntries} when it is out of sync, so that these need not search."""

    _in_sync: bool = False
    _on_out_of_sync: Callable[[], object] | None = None

    @property
    def in_sync(self) -> bool:
        """Whether the catalog has it in this form, as far as is known."""
        return self._in_sync

    @in_sync.setter
    def in_sync(self, value: bool) -> None:
        self._in_sync = value
        if not value and self._on_out_of_sync is not None:
            self._on_out_of_sync()


class LocalService(_Entry):
    """
    A service of this agent.

    @ivar configured: it is from a file, not from the HTTP API.
    @ivar deleted: it was removed here, but not yet from the catalog.
    @ivar only_in_catalog: it is deleted because a comparison found it in the catalog, and not here.
    @ivar withdrawn: it was removed from the catalog, because it fails and its token may not report that.
    @ivar has_new_tags: its tags were registered, and win over the catalog's until it has them.
    @ivar stored_token: the default token at its registration, if the HTTP API has registered it without a token.
    """

    service: NodeService
    token: str = ""
    configured: bool = False
    deleted: bool = False
    only_in_catalog: bool = False
    withdrawn: bool = False
    has_new_tags: bool = False
    stored_token: str = ""


class LocalCheck(_Entry):
    """
    A check of this agent; C{configured}, C{deleted} and C{only_in_catalog} are as for a service.

    @ivar critical_since: when its time to deregistration started; None unless a result has shown a failure.
    @ivar deferred_until: the time when a new output is sent to the catalog, if only the output has changed; None if the
        catalog has it.
    @ivar registered: the check as it was registered, which is sent to the catalog first; None after that.
    @ivar has_result: its status is not the initial one any more.
    @ivar awaits_result: its initial status was denied, so its first result is sent even if the status is the same.
    @ivar uses_owners_token: its own token could not report a failure. It is sent with that of its service, or with the
        agent's if it belongs to the node.
    @ivar inherited_output: the output that it has kept from an earlier definition.
    @ivar stored_token: as for a service.
    """

    check: HealthCheck
    token: str = ""
    configured: bool = False
    deleted: bool = False
    critical_since: float | None = None
    deferred_until: float | None = None
    registered: HealthCheck | None = None
    only_in_catalog: bool = False
    has_result: bool = False
    awaits_result: bool = False
    uses_owners_token: bool = False
    inherited_output: str = ""
    stored_token: str = ""


def with_servers_addresses(service: NodeService, known: NodeService) -> NodeService:
    """Return the service with the addresses that the servers have assigned to it, which C{known} has."""
    addresses = service.tagged_addresses or {}
    assigned = {
        name: address
        for name, address in (known.tagged_addresses or {}).items()
        if name.startswith(SERVERS_ADDRESSES) and addresses.get(name) != address
    }
    return msgspec.structs.replace(service, tagged_addresses={**addresses, **assigned}) if assigned else service


class LocalEntries[E: (LocalService, LocalCheck)](MutableMapping[str, E]):
    """Entries by their ID, with indexes so that no request has to search all of them."""

    def __init__(self, owner_of: Callable[[E], str]) -> None:
        """@param owner_of: returns the ID of the service that an entry belongs to."""
        self._owner_of: Callable[[E], str] = owner_of
        self._entries: dict[str, E] = {}
        self._by_lower_id: dict[str, dict[str, E]] = {}
        self._by_owner: dict[str, dict[str, E]] = {}
        #: The IDs of all entries that are out of sync or deleted, and of some that no longer are.
        self._changed_ids: set[str] = set()
        #: Numbers that rise in the order of the entries.
        self._positions: dict[str, int] = {}
        self._counter = count()

    def __getitem__(self, id: str) -> E:
        return self._entries[id]

    def __iter__(self) -> Iterator[str]:
        return iter(self._entries)

    def __len__(self) -> int:
        return len(self._entries)

    def __setitem__(self, id: str, entry: E) -> None:
        before = self._entries.get(id)
        if before is not None and self._owner_of(before) != self._owner_of(entry):
            _discard(self._by_owner, self._owner_of(before), id)
        self._entries[id] = entry
        self._by_lower_id.setdefault(id.lower(), {})[id] = entry
        self._by_owner.setdefault(self._owner_of(entry), {})[id] = entry
        self._positions.setdefault(id, next(self._counter))
        self._changed_ids.add(id)
        entry._on_out_of_sync = partial(self._changed_ids.add, id)

    def __delitem__(self, id: str) -> None:
        _discard(self._by_owner, self._owner_of(self._entries.pop(id)), id)
        _discard(self._by_lower_id, id.lower(), id)
        del self._positions[id]
        self._changed_ids.discard(id)

    # These are much faster than the inherited ones, and a full comparison calls them for every entry.

    def get(self, id: str) -> E | None:  # type: ignore[override]
        """Return an entry, or None."""
        return self._entries.get(id)

    def items(self) -> ItemsView[str, E]:
        """Return the IDs with their entries."""
        return self._entries.items()

    def values(self) -> ValuesView[E]:
        """Return the entries."""
        return self._entries.values()

    def unsynced(self, also: Iterable[str] = ()) -> dict[str, E]:
        """Return the entries that are out of sync or deleted, and those with the given IDs, in their order."""
        entries = self._entries
        ids = {id for id in self._changed_ids if id in entries and (entries[id].deleted or not entries[id].in_sync)}
        self._changed_ids.clear()
        self._changed_ids |= ids
        ids.update([id for id in also if id in entries])
        return {id: entries[id] for id in sorted(ids, key=self._positions.__getitem__)}

    def in_any_case(self, id: str) -> Iterable[E]:
        """Return the entries whose ID is this one in any letter case."""
        return self._by_lower_id.get(id.lower(), {}).values()

    def owned_by(self, service_id: str) -> Iterable[E]:
        """Return the entries that belong to a service."""
        return self._by_owner.get(service_id, {}).values()


def _discard[E: (LocalService, LocalCheck)](index: dict[str, dict[str, E]], key: str, id: str) -> None:
    del index[key][id]
    if not index[key]:
        del index[key]


class LocalState:
    """
    @param output_interval: maximum seconds before a check's new output is sent (Consul's C{check_update_interval}); 0
        for immediately.
    @ivar discard_output: store no output of checks. A failing alias keeps the names of those that it follows.
    @ivar services: by id, including those that still have to be removed from the catalog; likewise C{checks}.
    @ivar node_in_sync: the catalog has the node's own addresses and metadata.
    @ivar on_service_added: called after the registration of a service; C{on_service_removed}: after its removal.
    @ivar on_tags_synced: called when the catalog has got the new tags of a service.
    @ivar initial_statuses: of the checks that may keep the catalog's status until their first result, by id.
    """

    def __init__(self, output_interval: float, discard_output: bool, rng: Random) -> None:
        self._output_interval = output_interval
        self.discard_output = discard_output
        self._rng = rng
        self._watchers: dict[str, set[Callable[[], object]]] = {}
        self._listeners: list[Callable[[str], object]] = []
        self._deferred_ids: dict[str, None] | None = None
        self.services: LocalEntries[LocalService] = LocalEntries(lambda entry: "")
        self.checks: LocalEntries[LocalCheck] = LocalEntries(lambda entry: entry.check.service_id)
        self.node_in_sync = False
        self.on_service_added: Callable[[str], object] = lambda id: None
        self.on_tags_synced: Callable[[str], object] = lambda id: None
        self.on_service_removed: Callable[[NodeService], object] = lambda service: None
        self._sends_at_once = False
        #: A heap of each check's C{deferred_until} with its ID. Some no longer apply.
        self._output_times: list[tuple[float, str]] = []
        self.initial_statuses: dict[str, str] = {}
        self._on_status_kept: Callable[[str], object] = lambda id: None

    def listen(self, listener: Callable[[str], object]) -> None:
        """Call a function with the ID of each service that is added, replaced or removed."""
        self._listeners.append(listener)

    # ---- reading ----

    def service(self, id: str) -> NodeService | None:
        """Return a service of this agent, or None."""
        entry = self.services.get(id)
        return None if entry is None or entry.deleted else entry.service

    def check(self, id: str) -> HealthCheck | None:
        """Return a check of this agent, or None."""
        entry = self.checks.get(id)
        return None if entry is None or entry.deleted else entry.check

    def current_services(self) -> dict[str, NodeService]:
        """Return all services of this agent, by id."""
        return {id: entry.service for id, entry in self.services.items() if not entry.deleted}

    def current_checks(self) -> dict[str, HealthCheck]:
        """Return all checks of this agent, by id."""
        return {id: entry.check for id, entry in self.checks.items() if not entry.deleted}

    def checks_of(self, service_id: str) -> Iterator[HealthCheck]:
        """Yield the checks of one service; those of the node if the id is empty."""
        return (entry.check for entry in self.checks.owned_by(service_id) if not entry.deleted)

    def has_failed(self, id: str) -> bool:
        """Return whether a check is critical by a failure that counts towards deregistration, or by maintenance."""
        entry = self.checks[id]
        return entry.critical_since is not None or entry.check.type == "maintenance"

    # ---- changing ----

    def add_service(
        self,
        service: NodeService,
        token: str = "",
        configured: bool = False,
        *,
        has_new_tags: bool = False,
        stored_token: str = "",
    ) -> None:
        """Add or replace a service. An identical one is not sent to the catalog again."""
        before = self.services.get(service.id)
        entry = self.services[service.id] = LocalService(
            service, token, configured, has_new_tags=has_new_tags, stored_token=stored_token
        )
        if before is not None and not before.deleted and before.token == token:
            # Programs such as Nomad repeat registrations, without the addresses from the servers.
            same = with_servers_addresses(service, before.service)
            if before.service == same:
                entry.service, entry.in_sync = same, before.in_sync
        if before is not None and before.withdrawn:
            entry.withdrawn, entry.in_sync = True, False
        self.on_service_added(service.id)
        for listener in self._listeners:
            listener(service.id)
        self._notify(service.id)

    def tags_synced(self, entry: LocalService) -> None:
        """Note that the catalog has the tags of a service. From now on, others may override them."""
        if entry.has_new_tags and self.services.get(entry.service.id) is entry:
            entry.has_new_tags = False
            self.on_tags_synced(entry.service.id)

    def remove_service(self, id: str) -> None:
        """Remove a service, but not its checks."""
        entry = self.services.get(id)
        if entry is not None and not entry.deleted:
            entry.deleted, entry.in_sync = True, False
            for listener in self._listeners:
                listener(id)
            self._notify(id)
            self.on_service_removed(entry.service)

    def add_check(self, check: HealthCheck, token: str = "", configured: bool = False, stored_token: str = "") -> None:
        """Add or replace a check. An identical one is not sent to the catalog again."""
        if self.discard_output and check.output:
            check = msgspec.structs.replace(check, output="")
        before = self.checks.get(check.check_id)
        entry = self.checks[check.check_id] = LocalCheck(check, token, configured, stored_token=stored_token)
        if before is not None and not before.deleted and before.token == token and before.check == check:
            entry.in_sync, entry.deferred_until = before.in_sync, before.deferred_until
            entry.has_result, entry.awaits_result = before.has_result, before.awaits_result
            entry.uses_owners_token = before.uses_owners_token
        if before is not None and not before.deleted:
            entry.inherited_output = before.inherited_output
            entry.critical_since = before.critical_since if check.status == CRITICAL else None
        # An alias of a local service has its result immediately.
        is_starting = check.check_id in self.initial_statuses
        if self._sends_at_once and not entry.in_sync and check.type != "alias" and not is_starting:
            entry.registered = check
        if before is not None and before.check.service_id != check.service_id:
            self._notify(before.check.service_id)
        self._notify(check.service_id)

    def clear_critical_time(self, id: str) -> None:
        """Stop a check's time to deregistration. Its next failure starts it anew."""
        entry = self.checks[id]
        if entry.critical_since is not None:
            entry.critical_since = None
            self._notify(entry.check.service_id)

    def check_started(self, id: str) -> None:
        """Note that a check runs with a new definition, so its present output does not explain its next failure."""
        entry = self.checks[id]
        entry.inherited_output = entry.check.output
        if entry.deferred_until is not None:
            entry.in_sync, entry.deferred_until = False, None
            self._notify(entry.check.service_id)

    def remove_check(self, id: str) -> None:
        """Remove a check."""
        self.initial_statuses.pop(id, None)
        entry = self.checks.get(id)
        if entry is not None and not entry.deleted:
            entry.deleted, entry.in_sync, entry.deferred_until = True, False, None
            self._notify(entry.check.service_id)

    def update_check(self, id: str, status: str, output: str, now: float, counts: bool = True) -> None:
        """
        Set the state of a check. If only the output has changed, it is sent to the catalog later, which saves writes.
        The first explanation of a failure does not wait. Neither does a change of L{alias_depth}, by which a cycle of
        aliases recovers.

        @param counts: whether a critical status counts towards deregistration.
        """
        entry = self.checks.get(id)
        if entry is None or entry.deleted:
            return
        if self.discard_output:
            output = alias_path(output) if entry.check.type == "alias" else ""
        has_failed = counts and status == CRITICAL
        if has_failed != (entry.critical_since is not None):
            entry.critical_since = now if has_failed else None
            if entry.check.status == status:  # aliases follow this change too
                self._notify(entry.check.service_id)
        if entry.registered is not None and entry.in_sync:
            entry.registered = None
        entry.has_result = True
        self.initial_statuses.pop(id, None)
        if entry.awaits_result:
            entry.awaits_result = entry.in_sync = False
            self._notify(entry.check.service_id)
        self._set_result(entry, status, output, now)

    def _set_result(self, entry: LocalCheck, status: str, output: str, now: float) -> None:
        check = entry.check
        if check.status == status and check.output == output:
            return
        entry.check = msgspec.structs.replace(check, status=status, output=output)
        is_unexplained = entry.deferred_until is None and check.output in ("", entry.inherited_output)
        if (
            check.status == status
            and self._output_interval > 0
            and (status == PASSING or (not is_unexplained and alias_depth(output) == alias_depth(check.output)))
        ):
            if entry.deferred_until is None and entry.in_sync:
                interval = self._output_interval
                self._defer_output(entry, now + interval / 2 + self._rng.random() * interval)
            self._notify(check.service_id)
            return
        entry.in_sync, entry.deferred_until = False, None
        self._notify(check.service_id)

    # ---- the start of the agent ----

    def expect_first_results(self, ids: Iterable[str], on_status_kept: Callable[[str], object]) -> None:
        """Let these checks keep the catalog's status. No check is sent in a state that a result has replaced."""
        self.initial_statuses = {id: self.checks[id].check.status for id in ids}
        self._on_status_kept = on_status_kept
        for entry in self.checks.values():
            entry.registered = None

    def keep_status(self, in_catalog: HealthCheck) -> None:
        """Give a check of L{initial_statuses} the catalog's status and output. That does not count as a result."""
        entry = self.checks[in_catalog.check_id]
        output = "" if self.discard_output else in_catalog.output
        if (entry.check.status, entry.check.output) == (in_catalog.status, output):
            return
        entry.check = msgspec.structs.replace(entry.check, status=in_catalog.status, output=output)
        entry.inherited_output = output
        self._notify(entry.check.service_id)
        self._on_status_kept(in_catalog.check_id)

    def use_initial_statuses(self, now: float) -> None:
        """Give the checks that still have no result their initial status."""
        statuses, self.initial_statuses = self.initial_statuses, {}
        with self.at_once():
            for id, status in statuses.items():
                entry = self.checks[id]
                if entry.check.status != status:
                    self._set_result(entry, status, "", now)

    # ---- synchronization ----

    def set_sending(self, at_once: bool) -> None:
        """
        Set whether changes are sent to the catalog immediately. If so, a check is first sent in its registered state,
        even if its first result is already known. Consul does the same, since results wait while the catalog is
        updated.
        """
        self._sends_at_once = at_once
        if not at_once:
            for entry in self.checks.values():
                entry.registered = None

    def check_synced(self, entry: LocalCheck, sent: HealthCheck, now: float) -> None:
        """The catalog has received a check in this state. Later changes still have to be sent."""
        if entry.deleted:
            return
        latest, entry.check = entry.check, sent
        entry.in_sync, entry.deferred_until = True, None
        self._set_result(entry, latest.status, latest.output, now)

    # ---- time ----

    def _defer_output(self, entry: LocalCheck, until: float) -> None:
        entry.deferred_until = until
        heappush(self._output_times, (until, entry.check.check_id))
        if len(self._output_times) > 2 * len(self.checks):
            self._output_times = sorted({item for item in self._output_times if self._is_deferred(*item)})

    def _is_deferred(self, until: float, id: str) -> bool:
        entry = self.checks.get(id)
        return entry is not None and entry.deferred_until == until

    def next_deadline(self) -> float | None:
        """Return the time when the next delayed output must be sent, or None."""
        times = self._output_times
        while times and not self._is_deferred(*times[0]):
            heappop(times)
        return times[0][0] if times else None

    def wake(self, now: float) -> None:
        """Mark the checks whose delayed output is due as out of sync."""
        while (due := self.next_deadline()) is not None and due <= now:
            entry = self.checks[heappop(self._output_times)[1]]
            entry.deferred_until, entry.in_sync = None, False

    # ---- watching ----

    def watch(self, service_id: str, callback: Callable[[], object]) -> Callable[[], None]:
        """
        Call C{callback} for every change of a service and its checks; of the node's checks with C{""}, of everything
        with L{EVERYTHING}.

        @return: a function that ends the watch.
        """
        self._watchers.setdefault(service_id, set()).add(callback)

        def stop() -> None:
            watching = self._watchers.get(service_id)
            if watching is not None:
                watching.discard(callback)
                if not watching:
                    del self._watchers[service_id]

        return stop

    def wake_watchers(self) -> None:
        """Wake all watches, for example when the agent stops."""
        for callbacks in list(self._watchers.values()):
            for callback in list(callbacks):
                callback()

    @contextmanager
    def at_once(self) -> Iterator[None]:
        """Combine several changes, such as those of a reload, to one for watches."""
        if self._deferred_ids is not None:
            yield
            return
        self._deferred_ids = {}
        try:
            yield
        finally:
            service_ids, self._deferred_ids = self._deferred_ids, None
            for service_id in service_ids:
                self._notify(service_id)

    def _notify(self, service_id: str) -> None:
        if self._deferred_ids is not None:
            self._deferred_ids[service_id] = None
            return
        with self.at_once():  # or each alias would call the next one, until the stack is full
            for callback in (*self._watchers.get(service_id, ()), *self._watchers.get(EVERYTHING, ())):
                callback()
