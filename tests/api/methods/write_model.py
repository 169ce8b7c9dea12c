"""
A model of write permissions. It looks only at the rows before and after a request, and shares no code with the product.
"""

from collections.abc import Iterator
from typing import Any, NamedTuple

from msgspec.structs import replace

#: A resource and a name, which is empty for cluster-wide resources.
Permission = tuple[str, str]
#: Rows by table and key.
State = dict[tuple[str, Any], Any]

#: No token has it.
NEVER = ("never", "")
#: Tables that only reflect the others.
DERIVED = {"index", "tombstones", "free-virtual-ips"}
#: By the beginning of a table's name.
CLUSTER_WIDE = {
    "acl-": "acl",
    "system-metadata": "acl",
    "peering": "peering",
    "autopilot-config": "operator",
    "federation-states": "operator",
    "connect-ca-": "operator",
}
ENTRY_RESOURCES = {"service-defaults": "service", "service-resolver": "service", "service-intentions": "intention"}


class Caller(NamedTuple):
    """A request with its token, which may write exactly C{permissions}."""

    method: str
    request: Any
    secret: str
    permissions: frozenset[Permission]


def violations(caller: Caller, before: State, after: State) -> Iterator[str]:
    """The changes that the caller has no permission for."""
    for place in changed(before, after):
        table, key = place
        if _follows(caller, table, key, before, after) or _reported(caller, table, key, before, after):
            continue
        needed = set()
        for state in (before, after):
            if place in state and not (state is before and _deregistered(caller, table, key, before, after)):
                needed |= _needed(table, key, state)
        if table.startswith("agent-"):  # anti-entropy writes the catalog's row with this ID in any letter case
            for other in before:
                if other[0] == table and other[1].lower() == key.lower():
                    needed |= _needed(*other, before)
        if not needed <= caller.permissions:
            missing = sorted(needed - caller.permissions)
            yield f"{table} {key!r} needs {missing}: {before.get(place)} -> {after.get(place)}"


def changed(before: State, after: State) -> list[tuple[str, Any]]:
    """The tables and keys of the rows that differ."""
    return [place for place in {**before, **after} if place[0] not in DERIVED and before.get(place) != after.get(place)]


def _needed(table: str, key: Any, state: State) -> set[Permission]:
    """The permissions for one row."""
    row = state[table, key]
    match table:
        case "nodes":
            return {("node", row.node)}
        case "coordinates":
            return {("node", state["nodes", key[0]].node)}
        case "services" | "agent-services":
            proxied = {("service", row.proxy.destination_service_name)} if row.kind == "connect-proxy" else set()
            return {("service", row.service), *proxied}
        case "checks" if row.service_id:
            return {("service", state["services", (key[0], row.service_id.lower())].service)}
        case "checks":
            return {("node", state["nodes", key[0]].node)}
        case "agent-checks":
            return {
                ("service", state["agent-services", row.service_id].service) if row.service_id else ("node", row.node)
            }
        case "sessions":
            return {("session", row.node)}
        case "kvs":
            return {("key", key.decode())}
        case "prepared-queries":  # exception: a query without a name
            return {("query", row.name)} if row.name else set()
        case "config-entries":
            return {(ENTRY_RESOURCES[row.KIND], row.name) if row.KIND in ENTRY_RESOURCES else ("mesh", "")}
        case "service-virtual-ips":
            return {("mesh", "")}
    return {(resource, "") for start, resource in CLUSTER_WIDE.items() if table.startswith(start)} or {NEVER}


def _deregistered(caller: Caller, table: str, key: Any, before: State, after: State) -> bool:
    """Exception: C{node:write} deregisters the node's services and checks, one by one or with the node."""
    if table not in ("services", "checks") or not _needed("nodes", key[0], before) <= caller.permissions:
        return False
    return caller.method == "Catalog.Deregister" or _may_have_lost_node(caller, key[0], after)


def _reported(caller: Caller, table: str, key: Any, before: State, after: State) -> bool:
    """Exception: C{node:write} sets the result of the node's checks. Each write gives a check its service's name."""
    old, new = before.get((table, key)), after.get((table, key))
    if caller.method != "Health.ReportStatus" or table != "checks" or old is None or new is None:
        return False
    result = {name: getattr(new, name) for name in ("status", "output", "modify_index", "service_name", "service_tags")}
    return replace(old, **result) == new and _needed("nodes", key[0], before) <= caller.permissions


def _may_have_lost_node(caller: Caller, node: str, after: State) -> bool:
    """Whether a node was deleted. A transaction with several operations on nodes can create it again."""
    operations = caller.request.ops if caller.method == "Txn.Apply" else ()
    return ("nodes", node) not in after or sum(op.node is not None for op in operations) > 1


def _follows(caller: Caller, table: str, key: Any, before: State, after: State) -> bool:
    """The exceptions in which a row changes because another one does, or because its secret was shown."""
    old, new = before.get((table, key)), after.get((table, key))

    def has_ended(session: str) -> bool:
        return ("sessions", session) in before and ("sessions", session) not in after

    match table:
        case "sessions" if new is None:  # it ends with its node or one of its checks
            node = old.node.lower()
            checks = [("checks", (node, id.lower())) for id in old.node_checks or ()]
            if _needed("nodes", node, before) <= caller.permissions and _may_have_lost_node(caller, node, after):
                return True
            is_named = caller.method == "Session.Apply" and caller.request.session.id.lower() == key.lower()
            return not is_named and any(
                _needed(*check, before) <= caller.permissions
                or check not in after
                or _reported(caller, *check, before, after)
                or (before[check] != after[check] and _follows(caller, *check, before, after))
                for check in checks
            )
        case "kvs" if old is not None:
            return has_ended(old.session) and (new is None or new.value == old.value)
        case "prepared-queries" if new is None:
            return has_ended(old.session)
        case "checks" if old is not None and new is not None and old.type == "session":
            return new.output.startswith("Session '") and (old.service_id, old.name) == (new.service_id, new.name)
        case "service-virtual-ips":  # assigned and released with the services and config entries
            return caller.method != "Internal.AssignManualServiceVIPs"
        case "acl-tokens" if old is None:
            return caller.method == "ACL.Login" and bool(new.auth_method)
        case "acl-tokens" if new is None:
            return caller.method == "ACL.Logout" and old.secret_id == caller.secret
    return False
