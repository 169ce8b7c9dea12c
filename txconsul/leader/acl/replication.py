"""
ACL replication: a secondary datacenter copies the primary's policies and roles, and its tokens if configured.

A blocking query returns the primary's list when something changed. Items that differ are then read by their ids, and
written or deleted here.

Source: Consul's documentation of ACL replication.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from operator import attrgetter
from typing import TYPE_CHECKING, Any, NamedTuple

from msgspec.structs import replace
from twisted.application.service import MultiService
from twisted.internet.defer import Deferred

from txconsul.errors import TxconsulError
from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time, unpack_time
from txconsul.leader.replication import Change, Replicator, ask_datacenter
from txconsul.records.acl import objects as acl
from txconsul.records.acl.requests import (
    HIDDEN,
    ACLPolicyBatchGetRequest,
    ACLPolicyListRequest,
    ACLReplicationStatus,
    ACLRoleBatchGetRequest,
    ACLRoleListRequest,
    ACLTokenBatchGetRequest,
    ACLTokenListRequest,
)
from txconsul.records.command import Command
from txconsul.records.query import QueryOptions
from txconsul.records.raft.log import NO_TIME
from txconsul.records.secrets import same_secret

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext
    from txconsul.state.store import Store

#: Items read or written at once.
BATCH = 512
#: Compared in both roles and tokens.
_SHARED_FIELDS = ("hash", "description", "service_identities", "node_identities", "templated_policies")


class _Kind(NamedTuple):
    """
    One kind of replicated items.

    @ivar index_field: the field of the replication status with its index.
    @ivar listed: C{(datacenter, options) -> request} for all; C{read}: C{(datacenter, ids, options) -> request}.
    @ivar items: extracts the items from the response to that.
    @ivar id: the attribute that identifies an item.
    @ivar is_same: C{(ours, listed) -> bool}. Equal hashes are not enough: they are of the fields joined without
        separators, and lack a token's secret and expiration time.
    @ivar rows: the attribute of the request of C{write} with the items.
    """

    name: str
    index_field: str
    id: str
    list_method: str
    listed: Callable[[str, QueryOptions], Any]
    read_method: str
    read: Callable[[str, tuple[str, ...], QueryOptions], Any]
    items: Callable[[Any], Iterable[Any]]
    write: tuple[Command, Callable[[tuple[Any, ...]], Any]]
    delete: tuple[Command, Callable[[tuple[str, ...]], Any]]
    here: Callable[[Store], Iterable[Any]]
    is_same: Callable[[Any, Any], bool]
    rows: str


def _same_policy(ours: acl.ACLPolicy, listed: acl.ACLPolicy) -> bool:
    """The list has no rules; if the other fields are equal, the hash stands for them."""
    return _same_fields(ours, listed, "hash", "name", "description", "datacenters")


def _same_role(ours: acl.ACLRole, listed: acl.ACLRole) -> bool:
    return _same_fields(ours, listed, "name", *_SHARED_FIELDS) and _has_links(ours.policies, listed.policies)


def _same_token(ours: acl.ACLToken, listed: acl.ACLToken) -> bool:
    return (
        _same_fields(ours, listed, "auth_method", *_SHARED_FIELDS)
        and (listed.secret_id == HIDDEN or same_secret(ours.secret_id, listed.secret_id))
        and (ours.expiration_time or NO_TIME) == (listed.expiration_time or NO_TIME)
        and _has_links(ours.policies, listed.policies)
        and _has_links(ours.roles, listed.roles)
    )


def _same_fields(ours: Any, listed: Any, *names: str) -> bool:
    return all((getattr(ours, name) or None) == (getattr(listed, name) or None) for name in names)


def _has_links(ours: Sequence[acl.ACLLink] | None, listed: Sequence[acl.ACLLink] | None) -> bool:
    """Lists and reads leave out links to deleted objects. A restored snapshot may bring them back."""
    return {link.id for link in listed or ()} <= {link.id for link in ours or ()}


_POLICIES = _Kind(
    "policies",
    "replicated_index",
    "id",
    "ACL.PolicyList",
    lambda where, options: ACLPolicyListRequest(datacenter=where, options=options),
    "ACL.PolicyBatchRead",
    lambda where, ids, options: ACLPolicyBatchGetRequest(datacenter=where, policy_ids=ids, options=options),
    list,
    (Command.ACL_POLICY_SET, lambda rows: acl.ACLPolicyBatchSetRequest(policies=rows)),
    (Command.ACL_POLICY_DELETE, lambda ids: acl.ACLPolicyBatchDeleteRequest(policy_ids=ids)),
    lambda store: store.tables.acl.policies.rows.values(),
    _same_policy,
    "policies",
)
_ROLES = _Kind(
    "roles",
    "replicated_role_index",
    "id",
    "ACL.RoleList",
    lambda where, options: ACLRoleListRequest(datacenter=where, options=options),
    "ACL.RoleBatchRead",
    lambda where, ids, options: ACLRoleBatchGetRequest(datacenter=where, role_ids=ids, options=options),
    list,
    (Command.ACL_ROLE_SET, lambda rows: acl.ACLRoleBatchSetRequest(roles=rows, allow_missing_links=True)),
    (Command.ACL_ROLE_DELETE, lambda ids: acl.ACLRoleBatchDeleteRequest(role_ids=ids)),
    lambda store: store.tables.acl.roles.rows.values(),
    _same_role,
    "roles",
)


def _whole(response: Any) -> Iterable[Any]:
    """Return the tokens, with their secrets."""
    if response.redacted:
        raise TxconsulError("failed to retrieve unredacted tokens - replication token in use does not grant acl:write")
    return response.tokens or ()


_TOKENS = _Kind(
    "tokens",
    "replicated_token_index",
    "accessor_id",
    "ACL.TokenList",
    lambda where, options: ACLTokenListRequest(datacenter=where, include_global=True, options=options),
    "ACL.TokenBatchRead",
    lambda where, ids, options: ACLTokenBatchGetRequest(datacenter=where, accessor_ids=ids, options=options),
    _whole,
    (
        Command.ACL_TOKEN_SET,
        lambda rows: acl.ACLTokenBatchSetRequest(tokens=rows, allow_missing_links=True, from_replication=True),
    ),
    (Command.ACL_TOKEN_DELETE, lambda ids: acl.ACLTokenBatchDeleteRequest(token_ids=ids)),
    lambda store: [token for token in store.tables.acl.tokens.rows.values() if not token.local],
    _same_token,
    "tokens",
)


class _Copied:
    """
    See L{ReplicatedType<txconsul.leader.replication.ReplicatedType>}. The lists contain hashes; the items are read by
    their ids.
    """

    needs_token = True

    def __init__(self, server: ServerContext, kind: _Kind) -> None:
        self.name = f"ACL {kind.name}"
        self.metric = f"acl-{kind.name}"
        self.method = kind.list_method
        self.request = kind.listed
        self.key = attrgetter(kind.id)
        self.is_same = kind.is_same
        self._server = server
        self._kind = kind

    def present(self) -> list[Any]:
        """The items of this datacenter."""
        return [*self._kind.here(self._server.store)]

    async def readable(self, records: Sequence[Any]) -> list[bool]:
        """A token that may list items may read all of them."""
        return [True] * len(records)

    async def changes(self, gone: Sequence[Any], changed: Sequence[Any]) -> list[Change]:
        """Commands for up to C{BATCH} items each."""
        changes = [self._deletion(items) for items in _batches(gone)]
        #: The items whose present names no longer matter when the next command is applied.
        replaced = {self.key(item) for item in gone}
        for listed in _batches(changed):
            items = await self._read(listed)
            if self._kind is not _TOKENS:
                items = [*self._renamed_namesakes(items, replaced), *items]
                replaced.update(map(self.key, items))
            elif outdated := self._with_other_secrets(items):
                changes.append(self._deletion(outdated))
            if items:
                changes.append(self._write(items))
        return changes

    async def recovery(self, refused: Sequence[Change]) -> list[Change]:
        """One command for each item, so that an invalid one does not hold back the others of its batch."""
        writes = [request for command, request in refused if command is self._kind.write[0]]
        if len(writes) < len(refused):
            return []
        return [self._write([item]) for request in writes for item in getattr(request, self._kind.rows)]

    def _write(self, items: Sequence[Any]) -> Change:
        command, request = self._kind.write
        return command, request(tuple(items))

    def _deletion(self, items: Sequence[Any]) -> Change:
        command, request = self._kind.delete
        return command, request(tuple(map(self.key, items)))

    async def _read(self, listed: Sequence[Any]) -> list[Any]:
        """Read whole items: from any server, or from the leader if that server is behind the one that listed them."""
        kind, ids = self._kind, tuple(map(self.key, listed))
        for allow_stale in (True, False):
            request = kind.read(self._server.primary, ids, QueryOptions(allow_stale=allow_stale))
            items = [*kind.items((await ask_datacenter(self._server, kind.read_method, request)).value)]
            indexes = {self.key(item): item.modify_index for item in items}
            if all(indexes.get(self.key(item), -1) >= item.modify_index for item in listed):
                break
        return items

    def _renamed_namesakes(self, items: Sequence[Any], replaced: set[str]) -> list[Any]:
        """
        Names are unique, and the primary may have exchanged them. So the policies or roles that have the names of these
        here get temporary names first. They differ from the primary's anyway, and are written again.
        """
        stored = self._server.store.acl_policies
        by_name = stored.policy_by_name if self._kind is _POLICIES else stored.role_by_name
        namesakes = [(item, by_name(item.name)[1]) for item in items]
        return [
            replace(namesake, name=f"renamed-{self._server.leader.new_id()}")
            for item, namesake in namesakes
            if namesake is not None and namesake.id != item.id and namesake.id not in replaced
        ]

    def _with_other_secrets(self, tokens: Sequence[acl.ACLToken]) -> list[acl.ACLToken]:
        """The tokens that were created again with the same accessor ID. A stored token cannot change its secret."""
        pairs = [(token, self._server.store.acl_tokens.of(token.accessor_id)[1]) for token in tokens]
        return [ours for token, ours in pairs if ours is not None and not same_secret(ours.secret_id, token.secret_id)]


def _batches(items: Sequence[Any]) -> list[Sequence[Any]]:
    return [items[start : start + BATCH] for start in range(0, len(items), BATCH)]


class ACLReplication(MultiService):
    """
    While leading in a secondary datacenter: copy the primary's ACL objects.

    @ivar status: the replication status.
    """

    def __init__(self, server: ServerContext, wall: Callable[[], bytes]) -> None:
        """@param wall: the time of day, as Go's 15 bytes."""
        super().__init__()
        self._server = server
        self._wall = wall
        for kind in (_POLICIES, _ROLES, _TOKENS) if server.acl.replicates_tokens else (_POLICIES, _ROLES):
            Replicator(server, _Copied(server, kind), partial(self._replicated, kind)).setServiceParent(self)
        self.status = ACLReplicationStatus()
        server.acl.replication = lambda: self.status

    def startService(self) -> None:
        """Leadership was gained."""
        self.status = replace(
            self.status,
            enabled=True,
            running=True,
            source_datacenter=self._server.primary,
            replication_type="tokens" if self._server.acl.replicates_tokens else "policies",
        )
        super().startService()

    def stopService(self) -> Deferred[Any]:
        """Leadership was lost."""
        self.status = replace(self.status, running=False)
        stopped: Deferred[Any] = super().stopService()
        return stopped

    def _replicated(self, kind: _Kind, index: int, error: TxconsulError | None) -> None:
        # rounded to seconds
        now = pack_time(round(unpack_time(self._wall()) / SECOND) * SECOND)
        if error is None:
            self.status = replace(self.status, last_success=now, **{kind.index_field: index})
        else:
            self.status = replace(self.status, last_error=now, last_error_message=str(error))
