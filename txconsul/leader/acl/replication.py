"""
ACL replication: a secondary datacenter copies the primary's policies and roles, and its tokens if configured.

A blocking query lists the items that have changed in the primary, or all of them if it cannot tell. Items that differ
are then read by their ids, and written or deleted here.

Source: Consul's documentation of ACL replication.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from dataclasses import replace as replace_kind
from functools import partial
from itertools import batched
from math import inf
from operator import attrgetter
from typing import Any

from msgspec.structs import replace
from twisted.application.service import MultiService
from twisted.internet.defer import Deferred

from txconsul.api.methods.acl import objects
from txconsul.api.methods.acl import tokens as token_methods
from txconsul.api.methods.acl.changes import list_changes
from txconsul.api.methods.acl.deletion_notes import noting_requests
from txconsul.api.methods.acl.tokens import INITIAL_DESCRIPTION
from txconsul.basics.steps import Steps
from txconsul.door.long_reads import in_steps, sort_rows
from txconsul.door.read_responses import ReadResponse
from txconsul.door.server_context import ServerContext
from txconsul.errors import TxconsulError, is_unknown_method
from txconsul.language.duration import SECOND
from txconsul.language.go.time import pack_time, unpack_time
from txconsul.leader.cluster_identity import ClusterIdentity, own_identity
from txconsul.leader.replication import ReplicationPaused, ReplicationSource
from txconsul.leader.replication_reads import call_datacenter
from txconsul.leader.replicator import Change, Replicator, Report
from txconsul.metrics.metrics import Gauge
from txconsul.records.acl import objects as acl
from txconsul.records.acl.builtin_policies import ANONYMOUS, BUILTIN_POLICIES, MANAGEMENT
from txconsul.records.acl.requests import (
    HIDDEN,
    ACLChanges,
    ACLChangesRequest,
    ACLPolicyBatchGetRequest,
    ACLPolicyListRequest,
    ACLReplicationStatus,
    ACLRoleBatchGetRequest,
    ACLRoleListRequest,
    ACLTokenBatchGetRequest,
    ACLTokenListRequest,
    ChangePosition,
)
from txconsul.records.base import Record
from txconsul.records.command import Command
from txconsul.records.query import QueryOptions
from txconsul.records.raft.log import NO_TIME
from txconsul.records.secrets import same_secret
from txconsul.state.commands import encode_command
from txconsul.state.db.recent_changes import CHANGES_MAX
from txconsul.state.db.uuid_keys import digits
from txconsul.state.store import Store

#: Items read or written at once.
BATCH = 512
#: A larger batch is divided into commands of about this size. Followers refuse a huge entry.
COMMAND_BYTES = 1 << 20
#: Seconds for which a primary is not asked for changes after it lacked that method. Consul logs each such call.
MISSING_METHOD_SECONDS = 3600.0
#: Compared in both roles and tokens.
_SHARED_FIELDS = ("hash", "description", "service_identities", "node_identities", "templated_policies")
_POLICY_FIELDS = attrgetter("hash", "name", "description", "datacenters")
_ROLE_FIELDS = attrgetter("name", *_SHARED_FIELDS)
_TOKEN_FIELDS = attrgetter("auth_method", *_SHARED_FIELDS)


@dataclass(frozen=True)
class _Kind[Item: acl.ACLPolicy | acl.ACLRole | acl.ACLToken]:
    """
    How policies, roles or tokens are replicated.

    @ivar index_field: the field of the replication status with their index.
    @ivar key: returns the ID of an item.
    @ivar list_remote: lists all items of the primary datacenter; C{read_remote} reads whole items there, by their IDs.
    @ivar local: returns the items of this datacenter; C{find}: one of them by its ID, as it is stored.
    @ivar is_same: C{(ours, listed) -> bool}. Equal hashes are not enough: they are of the fields joined without
        separators, and lack a token's secret and expiration time.
    """

    name: str
    index_field: str
    key: Callable[[Item], str]
    list_remote: Callable[[ServerContext, QueryOptions], Awaitable[ReadResponse[Sequence[Item]]]]
    read_remote: Callable[[ServerContext, tuple[str, ...], QueryOptions], Awaitable[Sequence[Item]]]
    write: tuple[Command, Callable[[tuple[Item, ...]], Record]]
    delete: tuple[Command, Callable[[tuple[str, ...]], Record]]
    local: Callable[[Store], Iterable[Item]]
    find: Callable[[Store, str], Item | None]
    is_same: Callable[[Item, Item], bool]


def _same_policy(ours: acl.ACLPolicy, listed: acl.ACLPolicy) -> bool:
    """The list has no rules; if the other fields are equal, the hash stands for them."""
    return _same_values(_POLICY_FIELDS(ours), _POLICY_FIELDS(listed))


def _same_role(ours: acl.ACLRole, listed: acl.ACLRole) -> bool:
    return _same_values(_ROLE_FIELDS(ours), _ROLE_FIELDS(listed)) and _has_links(ours.policies, listed.policies)


def _same_token(ours: acl.ACLToken, listed: acl.ACLToken) -> bool:
    return (
        _same_values(_TOKEN_FIELDS(ours), _TOKEN_FIELDS(listed))
        and (listed.secret_id == HIDDEN or same_secret(ours.secret_id, listed.secret_id))
        and (ours.expiration_time or NO_TIME) == (listed.expiration_time or NO_TIME)
        # This time identifies a federation, so a datacenter that joins one must not keep its own.
        and (ours.accessor_id != ANONYMOUS or unpack_time(ours.create_time) == unpack_time(listed.create_time))
        and _has_links(ours.policies, listed.policies)
        and _has_links(ours.roles, listed.roles)
    )


def _same_values(ours: tuple[object, ...], listed: tuple[object, ...]) -> bool:
    """An empty value equals None."""
    return ours == listed or [value or None for value in ours] == [value or None for value in listed]


def _has_links(ours: Sequence[acl.ACLLink] | None, listed: Sequence[acl.ACLLink] | None) -> bool:
    """Lists and reads leave out links to deleted objects. A restored snapshot may bring them back."""
    return not listed or listed == ours or {link.id for link in listed} <= {link.id for link in ours or ()}


async def _read_policies(server: ServerContext, ids: tuple[str, ...], options: QueryOptions) -> list[acl.ACLPolicy]:
    request = ACLPolicyBatchGetRequest(datacenter=server.primary, policy_ids=ids, options=options)
    return [*(await call_datacenter(server, objects.read_policies, request)).value]


async def _read_roles(server: ServerContext, ids: tuple[str, ...], options: QueryOptions) -> list[acl.ACLRole]:
    request = ACLRoleBatchGetRequest(datacenter=server.primary, role_ids=ids, options=options)
    return [*(await call_datacenter(server, objects.read_roles, request)).value]


async def _read_tokens(server: ServerContext, ids: tuple[str, ...], options: QueryOptions) -> list[acl.ACLToken]:
    request = ACLTokenBatchGetRequest(datacenter=server.primary, accessor_ids=ids, options=options)
    response = (await call_datacenter(server, token_methods.tokens, request)).value
    if response.redacted:
        raise TxconsulError("failed to retrieve unredacted tokens - replication token in use does not grant acl:write")
    return [*(response.tokens or ())]


_POLICIES = _Kind[acl.ACLPolicy](
    "policies",
    "replicated_index",
    attrgetter("id"),
    lambda server, options: call_datacenter(
        server, objects.POLICY_METHODS.read_all, ACLPolicyListRequest(datacenter=server.primary, options=options)
    ),
    _read_policies,
    (Command.ACL_POLICY_SET, lambda rows: acl.ACLPolicyBatchSetRequest(policies=rows)),
    (Command.ACL_POLICY_DELETE, lambda ids: acl.ACLPolicyBatchDeleteRequest(policy_ids=ids)),
    lambda store: store.tables.acl.policies.rows.values(),
    lambda store, id: store.tables.acl.policies.rows.get(digits(id)),
    _same_policy,
)
_ROLES = _Kind[acl.ACLRole](
    "roles",
    "replicated_role_index",
    attrgetter("id"),
    lambda server, options: call_datacenter(
        server, objects.ROLE_METHODS.read_all, ACLRoleListRequest(datacenter=server.primary, options=options)
    ),
    _read_roles,
    (Command.ACL_ROLE_SET, lambda rows: acl.ACLRoleBatchSetRequest(roles=rows, allow_missing_links=True)),
    (Command.ACL_ROLE_DELETE, lambda ids: acl.ACLRoleBatchDeleteRequest(role_ids=ids)),
    lambda store: store.tables.acl.roles.rows.values(),
    lambda store, id: store.tables.acl.roles.rows.get(digits(id)),
    _same_role,
)
_TOKENS = _Kind[acl.ACLToken](
    "tokens",
    "replicated_token_index",
    attrgetter("accessor_id"),
    lambda server, options: call_datacenter(
        server,
        token_methods.list_tokens,
        ACLTokenListRequest(datacenter=server.primary, include_global=True, options=options),
    ),
    _read_tokens,
    (
        Command.ACL_TOKEN_SET,
        lambda rows: acl.ACLTokenBatchSetRequest(tokens=rows, allow_missing_links=True, from_replication=True),
    ),
    (Command.ACL_TOKEN_DELETE, lambda ids: acl.ACLTokenBatchDeleteRequest(token_ids=ids)),
    lambda store: store.tables.acl.global_tokens(),
    lambda store, id: store.tables.acl.global_token(id),
    _same_token,
)


def _is_automatic_token(token: acl.ACLToken) -> bool:
    if token.roles or token.service_identities or token.node_identities or token.templated_policies:
        return False
    policies = [link.id for link in token.policies or ()]
    if token.accessor_id == ANONYMOUS:
        return not policies
    return token.description == INITIAL_DESCRIPTION and policies == [MANAGEMENT]


def count_tokens_of_users(store: Store) -> Steps[int]:
    """Count the global and local tokens, except those that a new cluster creates by itself."""
    count = 0
    for tokens in in_steps([*store.tables.acl.tokens.rows.values()]):
        count += sum(not _is_automatic_token(token) for token in tokens)
        yield
    return count


class _ReplicatedACLs[Item: acl.ACLPolicy | acl.ACLRole | acl.ACLToken]:
    """
    See L{ReplicatedType<txconsul.leader.replicator.ReplicatedType>}. The lists contain hashes; the items are read by
    their ids.
    """

    needs_token = True

    def __init__(self, server: ServerContext, kind: _Kind[Item], subject: str) -> None:
        self.name = f"ACL {subject}"
        self.metric = f"acl-{kind.name}"
        self.list_remote = partial(kind.list_remote, server)
        self.key = kind.key
        self.is_same = kind.is_same
        self._server = server
        self._kind = kind

    def label(self, record: Item) -> str:
        """The name, or the accessor ID of a token."""
        return record.accessor_id if isinstance(record, acl.ACLToken) else record.name

    def is_automatic(self, record: Item) -> bool:
        """Return whether an item is a built-in policy, or one of the first tokens as a new cluster makes it."""
        if not isinstance(record, acl.ACLToken):
            return isinstance(record, acl.ACLPolicy) and record.id in BUILTIN_POLICIES
        return _is_automatic_token(record)

    def local_index(self) -> int:
        """Return the index of their table."""
        return self._server.store.tables.index(f"acl-{self._kind.name}")

    def present(self) -> list[Item]:
        """The items of this datacenter."""
        return [*self._kind.local(self._server.store)]

    async def readable(self, records: Sequence[Item]) -> list[bool]:
        """A token that may list items may read all of them."""
        return [True] * len(records)

    async def changes(self, gone: Sequence[Item], changed: Sequence[Item]) -> list[Change]:
        """Return the commands that delete and write these items, for up to C{BATCH} items each."""
        changes = [self._delete_command(map(self.key, items)) for items in _batches(gone)]
        #: The items whose present names no longer matter when the next command is applied.
        replaced = {self.key(item) for item in gone}
        if self._kind.name == _TOKENS.name:  # RemainingTokens relies on this order, if a copy is interrupted
            changed = await self._server.slices.run(sort_rows([*changed], attrgetter("create_time")))
        # the anonymous token and the management policy show that the first replication is complete
        for listed in _batches(sorted(changed, key=lambda item: self.key(item) in (ANONYMOUS, MANAGEMENT))):
            items = await self._read(listed)
            if self._kind.name != _TOKENS.name:
                items = [*self._rename_conflicts(items, replaced), *items]
                replaced.update(map(self.key, items))
            elif outdated := self._with_other_secrets(items):
                changes.append(self._delete_command(outdated))
            command_count = len(encode_command(*self._set_command(items))) // COMMAND_BYTES + 1
            changes += map(self._set_command, _batches(items, max(1, len(items) // command_count)))
        return await self._notes(gone) + changes  # notes first: the next leader repeats only what is not deleted

    async def _notes(self, gone: Sequence[Item]) -> list[Change]:
        """Return the commands that note deleted tokens in a secured cluster. A restore after a promotion needs them."""
        if self._server.secure is None or not gone:
            return []
        tokens = (item for item in gone if isinstance(item, acl.ACLToken))
        requests = await self._server.slices.run(noting_requests(self._server, tokens))
        return [(Command.SYSTEM_METADATA, request) for request in requests]

    async def recovery(self, refused: Sequence[Change]) -> list[Change]:
        """One command for each item, so that an invalid one does not hold back the others of its batch."""
        writes = [request for command, request in refused if command is self._kind.write[0]]
        if len(writes) < len(refused):
            return []
        return [self._set_command([item]) for request in writes for item in getattr(request, self._kind.name)]

    def _set_command(self, items: Sequence[Item]) -> Change:
        command, request = self._kind.write
        return command, request(tuple(items))

    def _delete_command(self, ids: Iterable[str]) -> Change:
        command, request = self._kind.delete
        return command, request(tuple(ids))

    async def _read(self, listed: Sequence[Item]) -> list[Item]:
        """Read whole items from the leader, which has listed them."""
        return [*await self._kind.read_remote(self._server, tuple(map(self.key, listed)), QueryOptions())]

    def _rename_conflicts(self, items: Sequence[Any], replaced: set[str]) -> list[Any]:
        """
        Return the local policies or roles that have the names of these items, with temporary names. Names are unique,
        and the primary may have exchanged them. The renamed ones differ from the primary's, and are written again.
        """
        stored = self._server.store.acl_policies
        by_name = stored.policy_by_name if self._kind.name == _POLICIES.name else stored.role_by_name
        namesakes = [(item, by_name(item.name)[1]) for item in items]
        return [
            replace(namesake, name=f"renamed-{self._server.leader.new_id()}")
            for item, namesake in namesakes
            if namesake is not None and namesake.id != item.id and namesake.id not in replaced
        ]

    def _with_other_secrets(self, tokens: Sequence[Item]) -> list[str]:
        """Return the accessor IDs of tokens stored here with another secret. A stored secret cannot be changed."""
        stored = self._server.store.acl_tokens
        pairs = [(token, stored.of(token.accessor_id)[1]) for token in tokens if isinstance(token, acl.ACLToken)]
        return [
            ours.accessor_id
            for token, ours in pairs
            if ours is not None and not same_secret(ours.secret_id, token.secret_id)
        ]


def _batches[Item: acl.ACLPolicy | acl.ACLRole | acl.ACLToken](
    items: Sequence[Item], size: int = 0
) -> list[Sequence[Item]]:
    return list(batched(items, size or BATCH, strict=False))


class _ACLReplicator[Item: acl.ACLPolicy | acl.ACLRole | acl.ACLToken](Replicator[Item]):
    """
    Compares only the items that have changed since the last round, in either datacenter.

    It compares all of them in its first round, after an error, and whenever one side does not know its changes.
    """

    def __init__(
        self, server: ServerContext, kind: _Kind[Item], source: ReplicationSource, report: Report, subject: str = ""
    ) -> None:
        """@param subject: for messages; by default the name of the kind."""
        super().__init__(server, _ReplicatedACLs(server, kind, subject or kind.name), source, report)
        self._kind = kind
        #: Up to which the changes were compared: the primary's, and this server's.
        self._their_position: ChangePosition | None = None
        self._our_position: ChangePosition | None = None
        #: The IDs that differed in the last round. Their read may have returned nothing, so they are compared again.
        self._differing: list[str] = []
        self._is_missing_until = -inf

    async def _list(self, options: QueryOptions) -> tuple[ReadResponse[Sequence[Item]], Sequence[Item]]:
        kind, store = self._kind, self._server.store
        response = await self._list_changes(options)
        self._their_position = None if response is None else response.value.position
        if response is None:
            return await super()._list(options)
        if not response.value.is_complete:
            return await super()._list(QueryOptions())
        present = [item for id in response.value.ids if (item := kind.find(store, id)) is not None]
        return response.with_value(getattr(response.value, kind.name)), present

    async def _list_changes(self, options: QueryOptions) -> ReadResponse[ACLChanges] | None:
        """Ask the primary for its changes; None if it runs Consul."""
        server = self._server
        if server.clock.seconds() < self._is_missing_until:
            return None
        history = server.store.tables.acl.changes[self._kind.name]
        ours, self._our_position = history.since(self._our_position), history.position(server.leader.new_id)
        request = ACLChangesRequest(datacenter=server.primary, kind=self._kind.name)
        if self.index and ours is not None and len(ids := {*ours, *self._differing}) <= CHANGES_MAX:
            request = replace(request, after=self._their_position, ids=tuple(sorted(ids)), options=options)
        try:
            return await call_datacenter(server, list_changes, request)
        except TxconsulError as error:
            if not is_unknown_method(error, list_changes.name):
                raise
        self._is_missing_until = server.clock.seconds() + MISSING_METHOD_SECONDS
        return None

    def _differences(self, listed: Sequence[Item], present: Sequence[Item]) -> Steps[tuple[list[Item], list[Item]]]:
        unlisted, changed = yield from super()._differences(listed, present)
        self._differing = [*map(self._kind.key, changed[: CHANGES_MAX + 1])]
        return unlisted, changed


def has_remaining_tokens(server: ServerContext) -> bool:
    """Return whether a secondary has global tokens without replicating them, as a former primary does."""
    tokens = server.store.tables.acl.tokens.rows
    return not server.acl.replicates_tokens and any(not token.local for token in tokens.values())


def newest_replicated_token(server: ServerContext, primary: ClusterIdentity) -> int:
    """Return when the newest global token was created, if this datacenter has a full copy of the primary's; else 0."""
    is_copy = (
        server.acl.replicates_tokens and not primary.shared_until and own_identity(server.store).acls == primary.acls
    )
    times = [token.create_time for token in server.store.tables.acl.global_tokens()] if is_copy else []
    return unpack_time(max(times)) if times else 0  # their bytes are in the order of the times


def _is_version_of(ours: acl.ACLToken | None, theirs: acl.ACLToken) -> bool:
    """Return whether two tokens with one accessor ID were created as one."""
    return ours is not None and unpack_time(ours.create_time) == unpack_time(theirs.create_time)


async def _read_remaining(server: ServerContext, ids: tuple[str, ...], options: QueryOptions) -> list[acl.ACLToken]:
    """Read new versions of stored tokens. Their secrets are here, so C{acl:read} is enough."""
    request = ACLTokenBatchGetRequest(datacenter=server.primary, accessor_ids=ids, options=options)
    tokens = (await call_datacenter(server, token_methods.tokens, request)).value.tokens or ()
    pairs = [(server.store.tables.acl.global_token(token.accessor_id), token) for token in tokens]
    return [replace(theirs, secret_id=ours.secret_id) for ours, theirs in pairs if ours and _follows(ours, theirs)]


def _follows(ours: acl.ACLToken | None, theirs: acl.ACLToken) -> bool:
    """Return whether a remaining token is updated from a listed one. The anonymous one is: it cannot be deleted."""
    return _is_version_of(ours, theirs) or (ours is not None and ours.accessor_id == ANONYMOUS)


class RemainingTokens(_ACLReplicator[acl.ACLToken]):
    """
    While leading without token replication: change and delete the global tokens that are stored here as the primary
    does, since a promotion makes them valid again. No token is added.

    Those that the primary never had may be the last copies, and stay as they are. Replication copies the oldest
    tokens first. So if the primary has had one of them, it has had all that are older.
    """

    def __init__(self, server: ServerContext, source: ReplicationSource) -> None:
        kind = replace_kind(_TOKENS, read_remote=_read_remaining)
        super().__init__(server, kind, source, lambda index, error: None, "tokens that remain here")
        self._shared_until = 0

    def _gauges(self) -> Iterator[Gauge]:
        return super()._gauges() if self.running else iter(())

    def startService(self) -> None:
        if has_remaining_tokens(self._server):
            self._job.reset()
            super().startService()
        self.jobs = [self._job] if self.running else []

    async def _list(self, options: QueryOptions) -> tuple[ReadResponse[Sequence[acl.ACLToken]], Sequence[acl.ACLToken]]:
        if self._shared_until != self.source.shared_until():  # another promotion has changed it
            self.index, options = 0, QueryOptions()
        response, present = await super()._list(options)
        await self.source.store_shared_until(await self._server.slices.run(self._newest_shared(response.value)))
        self._shared_until = self.source.shared_until()
        return response, present

    def _newest_shared(self, listed: Sequence[acl.ACLToken]) -> Steps[int]:
        newest, find = 0, self._server.store.tables.acl.global_token
        for tokens in in_steps(listed):
            shared = [token for token in tokens if _is_version_of(find(token.accessor_id), token)]
            newest = max([newest, *[unpack_time(token.create_time) for token in shared]])
            yield
        return newest

    def _differences(
        self, listed: Sequence[acl.ACLToken], present: Sequence[acl.ACLToken]
    ) -> Steps[tuple[list[acl.ACLToken], list[acl.ACLToken]]]:
        shared: dict[str, acl.ACLToken] = {}
        versions: list[acl.ACLToken] = []
        for tokens in in_steps(present if self._shared_until else ()):  # old tokens of Consul have no time
            shared |= {one.accessor_id: one for one in tokens if unpack_time(one.create_time) <= self._shared_until}
            yield
        for tokens in in_steps(listed):
            versions += [token for token in tokens if _follows(shared.get(token.accessor_id), token)]
            yield
        return (yield from super()._differences(versions, [*shared.values()]))


class ACLReplication(MultiService):
    """
    While leading in a secondary datacenter: copy the primary's ACL objects.

    @ivar status: the replication status.
    """

    def __init__(self, server: ServerContext, source: ReplicationSource, wall: Callable[[], bytes]) -> None:
        """@param wall: the time of day, as Go's 15 bytes."""
        super().__init__()
        self._source = source
        self._server = server
        self._wall = wall
        self._replicate(_POLICIES)
        self._replicate(_ROLES)
        if server.acl.replicates_tokens:
            self._replicate(_TOKENS)
        self.status = ACLReplicationStatus()
        self.jobs = [job for replicator in self for job in replicator.jobs]

    def _replicate[Item: acl.ACLPolicy | acl.ACLRole | acl.ACLToken](self, kind: _Kind[Item]) -> None:
        report = partial(self._update_status, kind.index_field)
        _ACLReplicator(self._server, kind, self._source, report).setServiceParent(self)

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

    def stopService(self) -> Deferred[object]:
        """Leadership was lost."""
        self.status = replace(self.status, running=False)
        stopped: Deferred[object] = super().stopService()
        return stopped

    def _update_status(self, index_field: str, index: int, error: TxconsulError | None) -> None:
        # rounded to seconds
        now = pack_time(round(unpack_time(self._wall()) / SECOND) * SECOND)
        if error is None:
            self.status = replace(self.status, last_success=now, **{index_field: index})
        elif isinstance(error, ReplicationPaused):  # its message is only shown while it lasts
            self.status = replace(self.status, last_error=now)
        else:
            self.status = replace(self.status, last_error=now, last_error_message=str(error))
