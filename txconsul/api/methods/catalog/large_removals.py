"""
Splits the removal of thousands of rows into ordinary commands.

A log entry is applied in one turn, so that no read sees half of it. One that deregisters a node with 10,000 sessions
would stall every server. So the leader first removes such rows with a command for each, and then proposes the entry.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from txconsul.records.base import Record
from txconsul.records.catalog.nodes import DeregisterRequest, RegisterRequest
from txconsul.records.command import Command
from txconsul.records.health import CRITICAL
from txconsul.records.kv.sessions import Session, SessionRequest

if TYPE_CHECKING:
    from txconsul.state.schema.tables import Pair, Tables
    from txconsul.state.store import Store

#: The most services, checks and sessions that one entry removes. Each takes 12 to 25 us.
ROWS_MAX = 400
#: Commands that are proposed together. Other writes come between two batches.
BATCH_COMMANDS = 100

Commands = list[tuple[Command, Record]]


def rows_of_node(tables: Tables, node: str) -> int:
    """Count the sessions, services and checks of a node. Its name is in lower case."""
    indexes = (tables.sessions_by_node, tables.services_by_node, tables.checks_by_node)
    return sum([index.count(node) for index in indexes])


def before_deregistration(store: Store, request: DeregisterRequest) -> Commands:
    """Return the next commands that remove a part of a large deregistration's rows; none once it is small enough."""
    tables, node = store.tables, request.node.lower()
    if request.service_id:
        return _end_sessions_of_checks(tables, tables.checks_by_instance.keys((node, request.service_id.lower())))
    if request.check_id:
        return _end_sessions_of_checks(tables, [(node, request.check_id.lower())])
    if rows_of_node(tables, node) <= ROWS_MAX:
        return []
    # Sessions go first, since one check may end them all. Checks go last, or a failing service would seem healthy.
    if node in tables.sessions_by_node:
        return _destroy_session_commands(tables.sessions_by_node.unsorted_keys(node))
    part = partial(DeregisterRequest, datacenter=request.datacenter, node=request.node, with_node=True)
    if node in tables.services_by_node:
        services = [tables.services.rows[key] for key in tables.services_by_node.unsorted_keys(node)[:BATCH_COMMANDS]]
        return [(Command.DEREGISTER, part(service_id=service.id)) for service in services]
    checks = [tables.checks.rows[key] for key in tables.checks_by_node.unsorted_keys(node)[:BATCH_COMMANDS]]
    return [(Command.DEREGISTER, part(check_id=check.check_id)) for check in checks]


def before_registration(store: Store, request: RegisterRequest) -> Commands:
    """
    The next commands that destroy sessions which the critical checks of a registration would end. A registration that
    may be refused when it is applied is never split, because its sessions must then stay.
    """
    tables, name = store.tables, request.node.lower()
    if name not in tables.sessions_by_node or request.service is not None:
        return []
    node = tables.nodes.rows.get(name)
    checks = request.checks or ()
    if node is None or not (request.skip_node_update or request.id == node.id):
        return []
    if not all(check.check_id for check in checks):
        return []
    failing = [check for check in checks if check.status in ("", CRITICAL)]
    return _end_sessions_of_checks(tables, [(name, check.check_id.lower()) for check in failing])


def _end_sessions_of_checks(tables: Tables, checks: list[Pair]) -> Commands:
    index = tables.sessions_by_check
    if sum(map(index.count, checks)) <= ROWS_MAX:
        return []
    return _destroy_session_commands(index.unsorted_keys(max(checks, key=index.count)))


def _destroy_session_commands(session_ids: list[str]) -> Commands:
    return [
        (Command.SESSION, SessionRequest(op="destroy", session=Session(id=id))) for id in session_ids[:BATCH_COMMANDS]
    ]
