"""
Writes that a secondary datacenter forwards to the primary. The response waits until the change is replicated back, so
that the client can use it here at once.

The server that sends the write to the primary waits for its own state. The leader's is at least as new.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace
from twisted.internet.defer import Deferred, TimeoutError

from txconsul.api.methods.acl import login, object_writes, oidc, tokens
from txconsul.api.methods.mesh import config_entries, intentions
from txconsul.door.method_registry import call_method
from txconsul.door.token_resolver import has_replicated_policies, primary_tokens_in_use
from txconsul.errors import TxconsulError
from txconsul.records.acl.objects import ACLPolicy, ACLRole, ACLToken
from txconsul.records.config_entry.api_gateway import BoundAPIGatewayConfigEntry
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.exported_services import ExportedServicesConfigEntry
from txconsul.records.config_entry.intentions import ServiceIntentionsConfigEntry
from txconsul.records.config_entry.requests import ConfigEntryQuery
from txconsul.records.query import Context
from txconsul.state.db.watches import table

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext

#: The longest wait of a response for the replication. The write has succeeded in any case.
WAIT_SECONDS = 2.0

_ACL_TABLES = ("acl-tokens", "acl-policies", "acl-roles")
#: Exported services belong to the primary datacenter only, and each leader computes the bound API gateways itself.
NOT_REPLICATED = frozenset({ExportedServicesConfigEntry.KIND, BoundAPIGatewayConfigEntry.KIND})


def wait_for_replication(server: ServerContext, method: str, result: Any, request: Any, token: str) -> Deferred[Any]:
    """Return the result of one of L{REPLICATED_WRITES} when this server has the change, or after L{WAIT_SECONDS}."""

    async def wait() -> Any:
        waiting = Deferred.fromCoroutine(REPLICATED_WRITES[method](server, request, result, token))
        with suppress(TimeoutError, TxconsulError):
            await waiting.addTimeout(WAIT_SECONDS, server.clock)
        return result

    return Deferred.fromCoroutine(wait())


async def _until(server: ServerContext, tables: tuple[str, ...], has_arrived: Callable[[], bool]) -> None:
    while not (has_arrived() or server.closing):
        await server.next_change([*map(table, tables)])


# ---- ACLs ----


def _is_stored(written: ACLToken | ACLRole | ACLPolicy, stored: ACLToken | ACLRole | ACLPolicy | None) -> bool:
    return stored is not None and stored.hash == written.hash


def _has_links(server: ServerContext, holder: ACLToken | ACLRole) -> bool:
    """Whether the policies and roles of a token or role are here. Each type is replicated on its own."""
    acl = server.store.acl_policies
    roles = [acl.role(link.id)[1] for link in holder.roles or ()] if isinstance(holder, ACLToken) else []
    return None not in roles and all(acl.policy(link.id)[1] is not None for link in holder.policies or ())


async def _until_token(server: ServerContext, accessor: str, has_arrived: Callable[[], bool]) -> None:
    cache = primary_tokens_in_use(server)
    await (_until(server, _ACL_TABLES, has_arrived) if cache is None else cache.token_changed(accessor))


async def _token_set(server: ServerContext, request: object, written: ACLToken, token: str) -> None:
    def has_arrived() -> bool:
        return _is_stored(written, server.store.acl_tokens.of(written.accessor_id)[1]) and _has_links(server, written)

    if not written.local:
        await _until_token(server, written.accessor_id, has_arrived)


async def _token_deleted(server: ServerContext, request: Any, result: object, token: str) -> None:
    await _until_token(server, request.token_id, lambda: server.store.acl_tokens.of(request.token_id)[1] is None)


async def _logged_out(server: ServerContext, request: object, result: object, token: str) -> None:
    accessor = server.token_resolver.accessor_of(token) if server.token_resolver else ""
    await _until_token(server, accessor or "", lambda: server.store.acl_tokens.with_secret(token)[1] is None)


async def _until_policies(server: ServerContext, has_arrived: Callable[[], bool]) -> None:
    """Without a replication token, policies and roles are not replicated. They are then requested for each token."""
    if has_replicated_policies(server.store):
        await _until(server, _ACL_TABLES, has_arrived)


async def _policy_set(server: ServerContext, request: object, written: ACLPolicy, token: str) -> None:
    await _until_policies(server, lambda: _is_stored(written, server.store.acl_policies.policy(written.id)[1]))


async def _policy_deleted(server: ServerContext, request: Any, result: object, token: str) -> None:
    await _until_policies(server, lambda: server.store.acl_policies.policy(request.policy_id)[1] is None)


async def _role_set(server: ServerContext, request: object, written: ACLRole, token: str) -> None:
    def has_arrived() -> bool:
        return _is_stored(written, server.store.acl_policies.role(written.id)[1]) and _has_links(server, written)

    await _until_policies(server, has_arrived)


async def _role_deleted(server: ServerContext, request: Any, result: object, token: str) -> None:
    await _until_policies(server, lambda: server.store.acl_policies.role(request.role_id)[1] is None)


# ---- config entries ----


def is_same_entry(ours: ConfigEntry, theirs: ConfigEntry) -> bool:
    """Compare everything but the indexes and the status, which each datacenter has for itself."""
    local: dict[str, object] = {"create_index": ours.create_index, "modify_index": ours.modify_index}
    if hasattr(ours, "status"):
        local["status"] = ours.status
    return replace(theirs, **local) == ours


async def _until_entry(server: ServerContext, kind: str, name: str, token: str) -> None:
    """Wait until the local config entry equals the primary's, which is fetched since the primary completes entries."""
    query = ConfigEntryQuery(datacenter=server.primary, kind=kind, name=name)
    primary_entry = (await call_method(server.ask, config_entries.get, query, Context(token=token))).value

    def has_arrived() -> bool:
        ours = server.store.config_entries.get(kind, name)
        return ours is primary_entry if ours is None or primary_entry is None else is_same_entry(ours, primary_entry)

    await _until(server, ("config-entries",), has_arrived)


async def _entry_changed(server: ServerContext, request: Any, result: object, token: str) -> None:
    if request.entry.KIND not in NOT_REPLICATED:
        await _until_entry(server, request.entry.KIND, request.entry.normalize().entry_name, token)


async def _intention_changed(server: ServerContext, request: Any, result: object, token: str) -> None:
    intention = request.intention
    if intention is not None and not intention.destination_name:  # it was deleted by its ID
        intention = server.store.intentions.with_id(intention.id)
    if intention is not None:
        await _until_entry(server, ServiceIntentionsConfigEntry.KIND, intention.destination_name, token)


#: By method: C{(server, request, result, token)} waits until the change is in this server's state.
REPLICATED_WRITES: dict[str, Callable[[ServerContext, Any, Any, str], Coroutine[Any, Any, None]]] = {
    tokens.set_token.name: _token_set,
    tokens.clone_token.name: _token_set,
    login.login.name: _token_set,
    oidc.callback.name: _token_set,
    tokens.delete_token.name: _token_deleted,
    login.logout.name: _logged_out,
    object_writes.set_policy.name: _policy_set,
    "ACL.PolicyDelete": _policy_deleted,
    object_writes.set_role.name: _role_set,
    "ACL.RoleDelete": _role_deleted,
    config_entries.apply.name: _entry_changed,
    config_entries.delete.name: _entry_changed,
    intentions.apply.name: _intention_changed,
}
