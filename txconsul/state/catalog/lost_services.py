"""
The services whose last instance was removed together with the node of an agent, such as a dead server.

Like L{txconsul.state.catalog.failure_times}, this is no part of the replicated state, and has the times of log entries.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import NamedTuple

from txconsul.language.duration import SECOND
from txconsul.records.catalog.services import NodeService
from txconsul.records.health import SERF_HEALTH
from txconsul.state.catalog.registrations import NODE_EXTINCTION
from txconsul.state.db import watches
from txconsul.state.schema.tables import Tables

#: For how long a loss is remembered, and the most losses. The oldest are dropped.
KEPT_SECONDS, LOSSES_MAX = 3600, 1000


class Loss(NamedTuple):
    """@ivar time: a Unix time in ns."""

    time: int
    service: str
    node: str

    def has_expired(self, now: int) -> bool:
        """Whether it is no longer remembered at a Unix time in ns."""
        return now - self.time > KEPT_SECONDS * SECOND


class Removal(NamedTuple):
    """An instance that the log entry with this index has removed, since the node of its agent was removed."""

    entry: int
    node: str
    instance: NodeService


def update_losses(
    losses: dict[str, Loss],
    parts: list[Removal],
    tables: Tables,
    index: int,
    time_of: Callable[[int], tuple[int, bool]],
) -> dict[str, Loss]:
    """
    Return the losses after a batch of entries, by the service's name in lower case, the newest first.

    @param losses: those before the batch, whose changes are still in the journal.
    @param parts: what the batch has removed of large nodes, by a command for each instance.
    @param index: of the batch's last entry.
    """
    now = time_of(index)[0]
    removals = sorted([*_removals_in_journal(tables, index), *parts], key=lambda removal: -removal.entry)
    new = [
        (instance.service.lower(), Loss(time_of(entry)[0], instance.service, node))
        for entry, node, instance in removals
        if instance.kind != "connect-proxy"
    ]
    updated: dict[str, Loss] = {}
    for name, loss in [*new, *losses.items()]:
        if not loss.has_expired(now) and name not in tables.services_by_name and len(updated) < LOSSES_MAX:
            updated.setdefault(name, loss)
    if updated != losses:
        tables.note(watches.table("services"))  # for cached responses
    return updated


def _removals_in_journal(tables: Tables, index: int) -> Iterator[Removal]:
    """Yield the instances that one command has removed together with an agent's node, the newest first."""
    removed: dict[str, str] = {}  # the nodes that the present command has removed
    with_agent: set[str] = set()
    # Backwards, since a command removes the instances, then the checks, then the node, and then sets its index.
    for table, key, before, after in reversed(tables.journal):
        if table is tables.indexes:
            if key in ("nodes", NODE_EXTINCTION) and after < index:
                index, removed, with_agent = after, {}, set()
        elif after is not None:
            continue
        elif table is tables.nodes:
            removed[key] = before.node
        elif table is tables.checks and key[0] in removed and before.check_id == SERF_HEALTH:
            with_agent.add(key[0])
        elif table is tables.services and key[0] in with_agent:
            yield Removal(index, removed[key[0]], before)
