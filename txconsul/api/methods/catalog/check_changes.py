"""Health.Changes: the last changes of checks, and the flapping ones. Consul has no such method."""

from __future__ import annotations

from typing import TYPE_CHECKING

from txconsul.api.methods.acl import filters
from txconsul.api.methods.catalog.failing import require_limit
from txconsul.basics.steps import Steps
from txconsul.door import long_reads
from txconsul.door.authorizer import Authorizer
from txconsul.door.long_reads import in_steps
from txconsul.door.method_registry import Rule, server
from txconsul.language.go.time import pack_time
from txconsul.records.catalog.check_changes import ChangedCheck, ChangedChecks, StatusChange
from txconsul.records.catalog.failing import HISTORY_ROWS_MAX, FailingRequest

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext
    from txconsul.records.health import HealthCheck
    from txconsul.state.catalog.check_history import StatusAt
    from txconsul.state.schema.tables import Pair
    from txconsul.state.store import Store

    #: Whether a check is flapping, its changes, and the check.
    _Row = tuple[bool, tuple[StatusAt, ...], HealthCheck]


@server("Health.Changes", FailingRequest, Rule.READ, reply=ChangedChecks)
async def check_changes(server: ServerContext, request: FailingRequest, authorizer: Authorizer) -> ChangedChecks:
    """The checks of a service or node that have changed. Without either, the checks that are flapping."""
    require_limit(request.limit)
    return await server.slices.run(changed_checks(server.store, request, authorizer, server.leader.wall()))


def changed_checks(store: Store, request: FailingRequest, authorizer: Authorizer, now: int) -> Steps[ChangedChecks]:
    """Return the changed or flapping checks for L{check_changes}. @param now: a Unix time in ns."""
    history, checks, first_entry = store.check_history, store.tables.checks.rows, store.failure_times.first_entry
    if request.service or request.node:
        keys = yield from _checks_of(store, request.service.lower(), request.node.lower())
    else:
        keys = history.flapping(now)
    rows: list[_Row] = []
    for batch in in_steps(keys):
        for key in batch:
            changes, check = history.changes.get(key), checks.get(key)
            if changes and check and filters.check(authorizer, check):
                rows.append((history.is_flapping(key, now), changes, check))
        yield
    rows = yield from long_reads.sort_rows(rows, lambda row: (not row[0], -row[1][0][0]))
    return ChangedChecks(
        checks=tuple((yield from long_reads.map_rows(_record, rows[: min(request.limit, HISTORY_ROWS_MAX)]))),
        total=len(rows),
        since=pack_time(first_entry[0]) if first_entry else None,
    )


def _checks_of(store: Store, service: str, node: str) -> Steps[list[Pair]]:
    """Return the keys of the checks of a service and its proxies, of a node, or of a service on a node."""
    tables = store.tables
    if not service:
        return tables.checks_by_node.unsorted_keys(node)
    instances = tables.services_by_name.unsorted_keys(service) + tables.services_by_mesh_name.unsorted_keys(service)
    check_keys: dict[Pair, None] = {}
    for batch in in_steps(instances):
        for instance in batch:
            if node in ("", instance[0]):
                check_keys |= dict.fromkeys(tables.checks_by_instance.unsorted_keys(instance))
        yield
    return list(check_keys)


def _record(row: _Row) -> ChangedCheck:
    flapping, changes, check = row
    return ChangedCheck(
        node=check.node,
        check_id=check.check_id,
        name=check.name,
        service_id=check.service_id,
        service_name=check.service_name,
        status=check.status,
        flapping=flapping,
        changes=tuple([StatusChange(time=pack_time(at), status=status, output=text) for at, status, text in changes]),
    )
