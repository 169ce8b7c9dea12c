"""
Health.ReportStatus: an agent reports the result of a check whose token no longer works. Consul has no such method.

C{node:write} is enough, so nothing is created, and only the status and the output of a check change.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from txconsul.api.methods.acl.write_permissions import WritePermissions
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import NoCommit, write
from txconsul.errors import InvalidRequest
from txconsul.records.catalog.check_status import NO_SUCH_CHECK, OUTDATED, WRITTEN, CheckStatusRequest
from txconsul.records.command import Command
from txconsul.records.health import CRITICAL, MAINTENANCE_IDS, PASSING, SERF_HEALTH, WARNING, HealthCheck
from txconsul.records.txn import TxnRequest, TxnResponse
from txconsul.state.catalog.outdated_checks import update_request
from txconsul.state.schema.names import SESSION_CHECK

if TYPE_CHECKING:
    from txconsul.door.leader_context import LeaderContext
    from txconsul.state.store import Store


def _outcome(request: TxnRequest, response: TxnResponse, leader: LeaderContext) -> str:
    """Return the outcome without the written check, which the token may have no permission to read."""
    return OUTDATED if response.errors else WRITTEN


@write("Health.ReportStatus", CheckStatusRequest, Command.TXN, after=_outcome, reply=str)
def report_status(
    store: Store, request: CheckStatusRequest, authorizer: Authorizer, leader: LeaderContext
) -> TxnRequest | NoCommit:
    """
    Set the status and output of a check that the catalog has.

    The command compares the check's index, so it does not undo a pending write that replaces or deletes the check.
    """
    WritePermissions(store, leader.pending, authorizer).require_node(request.node)
    if request.status not in (PASSING, WARNING, CRITICAL):
        raise InvalidRequest("Status must be passing, warning or critical")
    check = store.catalog.check(request.node, request.check_id)
    if check is None or not _has_results(check) or not _is_same_instance(store, request, check):
        return NoCommit(NO_SUCH_CHECK)
    return update_request([replace(check, status=request.status, output=request.output)])


def _has_results(check: HealthCheck) -> bool:
    """Return whether an agent runs the check. Gossip, sessions and maintenance mode decide the status of the others."""
    return (
        check.check_id != SERF_HEALTH and check.type != SESSION_CHECK and not check.check_id.startswith(MAINTENANCE_IDS)
    )


def _is_same_instance(store: Store, request: CheckStatusRequest, check: HealthCheck) -> bool:
    """Return whether the result is about the catalog's instance. A moved one must not pass at its old address."""
    service = store.catalog.service(check.node, check.service_id) if check.service_id else None
    stored = ("", "", "", 0) if service is None else (service.id, service.service, service.address, service.port)
    return stored == (request.service_id, request.service_name, request.service_address, request.service_port)
