"""Which requests may use the reserves of rate limits and of the bounds for overload."""

from __future__ import annotations

from txconsul.acl.shared_rate import MAINTENANCE, ORDINARY, RENEWAL
from txconsul.door.door_context import DoorContext
from txconsul.door.method_registry import as_server
from txconsul.records.health import SERF_HEALTH
from txconsul.records.query import Context, Relayed
from txconsul.records.txn import TxnRequest

#: The source of the requests of this agent's anti-entropy.
ANTI_ENTROPY = "anti-entropy"
#: Without these, sessions end, or an agent cannot check tokens, renew certificates or keep its external checks.
_IMPORTANCE = {
    "Session.Renew": RENEWAL,
    "ACL.TokenRead": MAINTENANCE,
    "ACL.CachedToken": MAINTENANCE,
    "ACL.PolicyResolve": MAINTENANCE,
    "ACL.RoleResolve": MAINTENANCE,
    "ConnectCA.Roots": MAINTENANCE,
    "Health.ShareChecks": MAINTENANCE,
}
_ANTI_ENTROPY_METHODS = frozenset(
    {"Catalog.Register", "Catalog.Deregister", "Catalog.NodeServices", "Catalog.NodeServiceList"}
    | {"Health.NodeChecks", "Health.ReportStatus"}
)


def importance_of(agent: DoorContext, method: str, request: object, context: Context) -> float:
    """Return how important a request is for the cluster; see L{txconsul.acl.shared_rate}."""
    if type(request) is TxnRequest:
        return MAINTENANCE if request.checker and _has_assigned_results(agent, request) else ORDINARY
    if method not in _ANTI_ENTROPY_METHODS:
        return _IMPORTANCE.get(method, ORDINARY)
    server = as_server(agent)
    if type(context) is Relayed and server is not None:
        # RPC does not mark anti-entropy. Its requests are about nodes with an agent, which have this check.
        is_anti_entropy = server.store.catalog.check(getattr(request, "node", ""), SERF_HEALTH) is not None
    else:
        is_anti_entropy = context.source == ANTI_ENTROPY
    return MAINTENANCE if is_anti_entropy else ORDINARY


def _has_assigned_results(agent: DoorContext, request: TxnRequest) -> bool:
    """Return whether a transaction keeps to the share of its sender. Other agents leave that to the leader."""
    server = as_server(agent)
    if server is None or not server.status.is_leader:
        return True
    assignments = server.check_assignments
    return assignments is not None and assignments.are_results(request.checker, request.ops or ())
