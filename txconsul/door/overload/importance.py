"""Which requests may use the reserves of rate limits and of the bounds for overload."""

from __future__ import annotations

from txconsul.acl.shared_rate import MAINTENANCE, ORDINARY, RENEWAL
from txconsul.door.door_context import DoorContext
from txconsul.door.method_registry import as_server
from txconsul.records.health import SERF_HEALTH
from txconsul.records.query import Context, Relayed

#: The source of the requests of this agent's anti-entropy.
ANTI_ENTROPY = "anti-entropy"
#: Without these, sessions end, or an agent cannot check tokens or renew certificates.
_IMPORTANCE = {
    "Session.Renew": RENEWAL,
    "ACL.TokenRead": MAINTENANCE,
    "ACL.CachedToken": MAINTENANCE,
    "ACL.PolicyResolve": MAINTENANCE,
    "ACL.RoleResolve": MAINTENANCE,
    "ConnectCA.Roots": MAINTENANCE,
}
_ANTI_ENTROPY_METHODS = frozenset(
    {"Catalog.Register", "Catalog.Deregister", "Catalog.NodeServices", "Catalog.NodeServiceList"}
    | {"Health.NodeChecks", "Health.ReportStatus"}
)


def importance_of(agent: DoorContext, method: str, request: object, context: Context) -> float:
    """Return how important a request is for the cluster; see L{txconsul.acl.shared_rate}."""
    if method not in _ANTI_ENTROPY_METHODS:
        return _IMPORTANCE.get(method, ORDINARY)
    server = as_server(agent)
    if type(context) is Relayed and server is not None:
        # RPC does not mark anti-entropy. Its requests are about nodes with an agent, which have this check.
        is_anti_entropy = server.store.catalog.check(getattr(request, "node", ""), SERF_HEALTH) is not None
    else:
        is_anti_entropy = context.source == ANTI_ENTROPY
    return MAINTENANCE if is_anti_entropy else ORDINARY
