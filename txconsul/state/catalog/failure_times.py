"""
Since when each check that is not passing has had its status.

This is no part of the replicated state: no command reads it, and no snapshot has it. The times are those that the
leader wrote into the log entries. So servers agree on them, also one that applies an entry late, or again after a
restart. Of a check that was failing in a snapshot, it is only known that it has been since the first entry after it.

A leader's clock may be wrong, so those times are only shown. Deregistrations use this server's monotonic clock.
Their time starts again when a check gets another definition, or a node that is pinged another address.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf

from txconsul.records.catalog.external_checks import PROBE_ID
from txconsul.records.health import PASSING
from txconsul.state.catalog.check_history import CheckHistory
from txconsul.state.catalog.external_nodes import has_agent
from txconsul.state.catalog.lost_services import Loss, Removal, update_losses
from txconsul.state.db import watches
from txconsul.state.schema.tables import Pair, Tables

#: A Unix time in ns, and whether the real time may be earlier.
Since = tuple[int, bool]

#: Rows of the index table that most commands set to their index.
_BUSY = ("checks", "coordinates", "kvs", "nodes", "services", "sessions")


class FailureTimes:
    """
    The times of the checks of one store.

    @ivar first_entry: the time of the first entry that it has applied; None before that.
    @ivar losses: see L{update_losses}.
    """

    def __init__(self, tables: Tables, history: CheckHistory) -> None:
        """@param history: gets each change of a check's status."""
        self._tables = tables
        self._history = history
        self._times: dict[Pair, Since] = {}
        self.first_entry: Since | None = None
        self.losses: dict[str, Loss] = {}
        #: The same moments on the monotonic clock: when this server has applied the entries, or a later new target.
        self._applied: dict[Pair, float] = {}
        self._first_applied = inf
        #: The instances that the present batch has removed before their large nodes.
        self._parts: list[Removal] = []

    def note_removal_with_node(self, index: int, node: str, id: str) -> None:
        """Note that an entry is about to remove an instance, as a part of the removal of a large node."""
        tables, name = self._tables, node.lower()
        if (instance := tables.services.rows.get((name, id.lower()))) is not None and has_agent(tables, name):
            self._parts.append(Removal(index, tables.nodes.rows[name].node, instance))

    def note(self, index: int, time_of: Callable[[int], Since], now: float) -> None:
        """
        Note the changes of a batch of entries, while the journal has them.

        @param index: of its last entry.
        @param time_of: returns the time of the log entry with an index.
        @param now: the time of the monotonic clock.
        """
        tables = self._tables
        checks, indexes, nodes = tables.checks, tables.indexes, tables.nodes
        if self.first_entry is None:  # after a restart, one batch may have the entries of days
            written = (after for table, key, _, after in tables.journal if table is indexes and key in _BUSY)
            self.first_entry = time_of(next(filter(None, written), index))[0], True
            self._first_applied = now
            tables.note(watches.table("checks"))  # cached responses lack this time
        session_index = 0  # a check that follows a session keeps its own index
        losses, services, affects_losses = self.losses, tables.services, bool(self._parts)
        for table, key, before, after in tables.journal:
            if table is checks:
                if after is None:
                    self._times.pop(key, None)
                    self._applied.pop(key, None)
                    self._history.remove(key)
                elif (PASSING if before is None else before.status) != after.status:
                    since = time_of(max(after.modify_index, session_index))
                    if after.status == PASSING:
                        self._times.pop(key, None)
                        self._applied.pop(key, None)
                    else:
                        self._times[key], self._applied[key] = since, now
                    if before is not None:
                        self._history.add(key, after, since[0])
                elif after.status != PASSING and before.definition != after.definition:
                    self._applied[key] = now
            elif table is indexes and key == "sessions":
                session_index = after
            elif table is nodes and before is not None:
                probe = key, PROBE_ID.lower()
                if after is None:
                    affects_losses = True
                elif before.address != after.address and probe in checks.rows:
                    self._applied[probe] = now
            elif losses and table is services and after is not None and after.service.lower() in losses:
                affects_losses = True
        if affects_losses or (losses and next(reversed(losses.values())).has_expired(time_of(index)[0])):
            self.losses = update_losses(losses, self._parts, tables, index, time_of)
            self._parts.clear()

    def since(self, check: Pair) -> Since | None:
        """When a failing check got its status; None if that is not known."""
        return self._times.get(check, self.first_entry)

    def observed_seconds(self, check: Pair, now: float) -> float:
        """Return for how long this server has seen a failing check with its status and target. C{now} is monotonic."""
        return max(now - self._applied.get(check, self._first_applied), 0.0)
