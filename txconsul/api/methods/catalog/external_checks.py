"""Health.ShareChecks and Health.NotRun: the checks of nodes without an agent. Consul has no such methods."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from msgspec.structs import replace
from twisted.internet import defer

from txconsul.api.methods.acl import filters
from txconsul.api.methods.catalog.failing import require_limit
from txconsul.basics.steps import Steps
from txconsul.door.authorizer import Authorizer
from txconsul.door.long_reads import in_steps
from txconsul.door.method_registry import Rule, call_method, server
from txconsul.errors import InvalidRequest, TxconsulError
from txconsul.records.catalog.external_checks import (
    EXTERNAL_NODE,
    LEASE_SECONDS,
    ShareReply,
    ShareRequest,
    external_type,
    has_flag,
    why_unsupported,
)
from txconsul.records.catalog.failing import FailingRequest
from txconsul.records.command import Command
from txconsul.records.health import MAINTENANCE_IDS
from txconsul.records.operator.checks_not_run import CheckNotRun, ChecksNotRun
from txconsul.records.query import DEFAULT, Context
from txconsul.state.catalog.external_nodes import checks_of_node, has_agent, is_esm_registered, is_esm_running

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext
    from txconsul.records.catalog.nodes import Node
    from txconsul.records.health import HealthCheck
    from txconsul.state.schema.tables import Pair, Tables

#: For how many seconds a stale read waits for the leader.
LEADER_SECONDS = 1.0


@server("Health.ShareChecks", ShareRequest, Rule.WRITE, reply=ShareReply)
async def share_checks(server: ServerContext, request: ShareRequest, authorizer: Authorizer) -> ShareReply:
    """
    Renew an agent's share of the checks, and return its changes. It has only checks that the token may write.

    This also removes the checks of pings that were switched off. They are in no share, since older agents would
    report them as refused.
    """
    authorizer.require("write", "node", request.node)
    if not has_agent(server.store.tables, request.node.lower()):
        raise InvalidRequest("the agent's node is not in the catalog yet")
    if server.check_assignments is None:
        new = await server.new_check_assignments()
        server.check_assignments = server.check_assignments or new
    assignments, now = server.check_assignments, server.leader.now
    assignments.take(request, authorizer.may, authorizer.decision, now)
    await server.slices.run(assignments.update(server.store, now))
    reply = assignments.reply(server.store, request.node, server.leader.now)
    if removals := assignments.probe_removals(server.store.tables, request.node):
        # The reply does not wait for the disk. A removal that fails is repeated with a later request.
        assignments.is_removing = True
        proposals = [server.term.propose(Command.TXN, removal) for removal in removals]
        ended = defer.DeferredList(proposals, consumeErrors=True)
        ended.addCallback(lambda _: setattr(assignments, "is_removing", False))
    return reply


@server("Health.NotRun", FailingRequest, Rule.READ, reply=ChecksNotRun)
async def not_run(server: ServerContext, request: FailingRequest, authorizer: Authorizer) -> ChecksNotRun:
    """The checks that nothing runs: all, or those of a node or service. Only the leader knows who runs a check."""
    require_limit(request.limit)
    if request.options.allow_stale and server.status.leader_known and not server.status.is_leader:
        context = Context(token=authorizer.secret, source="checks not run")
        asking = call_method(server.ask, not_run, replace(request, options=DEFAULT), context)
        with suppress(TxconsulError, defer.TimeoutError):  # then the list lacks what only the leader knows
            return await asking.addTimeout(LEADER_SECONDS, server.clock)
    return await server.slices.run(checks_not_run(server, request, authorizer))


def checks_not_run(
    server: ServerContext, request: FailingRequest, authorizer: Authorizer, only_faults: bool = False
) -> Steps[ChecksNotRun]:
    """Return the readable checks that nothing runs, each with the reason, for L{not_run}."""
    if server.check_assignments is not None and server.status.is_leader:
        yield from server.check_assignments.update(server.store, server.leader.now)
    tables, service, reasons = server.store.tables, request.service.lower(), _Reasons(server)
    listed_checks: list[CheckNotRun] = []
    total = 0
    for names in in_steps(_node_names(tables, request.node.lower(), service)):
        for name in names:
            node = tables.nodes.rows.get(name)
            if node is None or (only_faults and not has_flag(node, EXTERNAL_NODE)) or has_agent(tables, name):
                continue
            for key, check in checks_of_node(tables, name, node).items():
                reason, is_fault = reasons.of(key, node, check)
                is_wanted = (is_fault or not only_faults) and (
                    not service or check.service_name.lower() in ("", service)
                )
                if reason and is_wanted and filters.check(authorizer, check):
                    total += 1
                    if total <= request.limit:
                        listed_checks.append(_record(check, reason, is_fault))
                yield
        yield
    return ChecksNotRun(checks=tuple(sorted(listed_checks, key=lambda row: (row.node, row.check_id))), total=total)


def _node_names(tables: Tables, node: str, service: str) -> list[str]:
    if service and not node:
        return [*dict.fromkeys(name for name, _ in tables.services_by_name.unsorted_keys(service))]
    return [node] if node else [*tables.nodes.rows]


class _Reasons:
    """Finds out why nothing runs a check of a node without an agent."""

    def __init__(self, server: ServerContext) -> None:
        tables, leader = server.store.tables, server.leader
        self._assignments = server.check_assignments
        self._has_esm, self._esm_runs = is_esm_registered(tables), is_esm_running(tables)
        #: Agents may still run the checks up to this index for the leader before.
        self._unknown_index = leader.first_index if leader.now < leader.since + LEASE_SECONDS else 0
        self._status = server.status

    def of(self, key: Pair, node: Node, check: HealthCheck) -> tuple[str, bool]:
        """Return why nothing runs a check (empty if there is nothing to report), and whether that is a fault."""
        kind, is_external = external_type(node, check), has_flag(node, EXTERNAL_NODE)
        if not kind:  # programs such as consul-k8s write the status of such checks themselves
            is_check = not check.definition.session_name and not check.check_id.startswith(MAINTENANCE_IDS)
            return "it has no definition" if is_external and is_check else "", False
        if why_unsupported(kind):
            return why_unsupported(kind), is_external and not self._esm_runs
        if self._esm_runs:  # it can select nodes by other metadata
            return "", False
        if not is_external:
            return f'its node has no agent, and lacks the metadata {EXTERNAL_NODE} = "true"', False
        if self._has_esm:
            return "consul-esm is registered, but all its instances are critical", True
        if not self._status.leader_known:
            return "this server reaches no leader, which assigns the checks", True
        if not self._status.is_leader or (check.create_index or node.create_index) <= self._unknown_index:
            return "", False
        if self._assignments is None or not self._assignments.has_agents:
            return "no agent with external_checks.enabled is in contact with the leader", True
        reason = self._assignments.why_not_run(key)
        return reason, bool(reason)


def _record(check: HealthCheck, reason: str, is_fault: bool) -> CheckNotRun:
    return CheckNotRun(
        node=check.node,
        check_id=check.check_id,
        service_id=check.service_id,
        service_name=check.service_name,
        status=check.status,
        reason=reason,
        is_fault=is_fault,
    )
