"""
Intention: which services may connect to which, one pair at a time.

They are written in the primary datacenter, whichever a request names, and read in any.

Source: Consul's documentation of the intentions HTTP API and of C{/v1/agent/connect/authorize}.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace
from twisted.internet.defer import Deferred

from txconsul.caching.entry import CachedType
from txconsul.connect.envoy_validation import validate_permissions
from txconsul.connect.spiffe import DEFAULT, BadSpiffeID, ServiceID, parse_spiffe_id
from txconsul.door import long_reads
from txconsul.door.authorizer import Authorizer
from txconsul.door.door_context import DoorContext
from txconsul.door.leader_context import LeaderContext
from txconsul.door.long_reads import Steps
from txconsul.door.method_registry import NoCommit, ReadResponse, Rule, call_method, read, server, write
from txconsul.door.server_context import ServerContext
from txconsul.endpoints.acl.write_permissions import WritePermissions
from txconsul.errors import BadRequest, InvalidRequest, NotFound, PermissionDenied, several
from txconsul.language.go.quote import quote
from txconsul.language.go.time import pack_time
from txconsul.records.command import Command
from txconsul.records.config_entry.base import check_meta
from txconsul.records.config_entry.intentions import ServiceIntentionsConfigEntry, SourceIntention
from txconsul.records.mesh.intentions import (
    ANY,
    DEFAULT_NAMESPACE,
    ConnectAuthorization,
    ConnectAuthorizeRequest,
    Intention,
    IntentionListRequest,
    IntentionMatchEntry,
    IntentionMutation,
    IntentionQueryCheckResponse,
    IntentionQueryMatch,
    IntentionQueryRequest,
    IntentionRequest,
)
from txconsul.records.mesh.virtual_ip import ServiceName
from txconsul.records.query import Context, QueryOptions
from txconsul.state.db.watches import Key, config_entries, config_entry
from txconsul.state.mesh.intentions import KIND, precedence_order
from txconsul.state.store import Store

_CONSUL = "consul"
_DESCRIPTION_BYTES_MAX = 512
_ENTERPRISE = "Namespaces is a Consul Enterprise feature"


class IntentionNotFound(NotFound):
    """There is no intention for these names, or with this ID."""

    text = "Intention not found"


# ---- writing ----


def _intention_id(request: IntentionRequest, result: object, leader: LeaderContext) -> str:
    """The ID of an intention that is written by ID."""
    change = request.mutation
    assert change is not None
    return change.id or (change.value.legacy_id if change.value is not None else "")


@write(
    "Intention.Apply",
    IntentionRequest,
    Command.INTENTION,
    after=_intention_id,
    rule=Rule.PRIMARY,
    timer="intention.apply",
    reply=str,
)
def apply(
    store: Store, request: IntentionRequest, authorizer: Authorizer, leader: LeaderContext
) -> Steps[IntentionRequest | NoCommit]:
    """Create, change or delete an intention; returns the ID of one that is written by ID."""
    wanted = request.intention or Intention()
    if wanted.source_peer:
        raise InvalidRequest("SourcePeer field is not supported on this endpoint. Use config entries instead")
    if not store.intentions.in_entries:
        raise InvalidRequest("Intentions are read only while being upgraded to config entries")
    if request.mutation is not None:
        raise InvalidRequest("Mutation field is internal only and must not be set via RPC")
    permissions = WritePermissions(store, leader.pending, authorizer)
    change: IntentionMutation | None
    match request.op:
        case "create":
            change = _create_mutation(wanted, permissions, leader)
        case "update":
            change = _update_mutation(store, wanted, permissions, leader)
        case "upsert":
            change = yield from _upsert_mutation(store, wanted, permissions)
        case "delete":
            change = _delete_mutation(store, wanted, permissions)
        case unknown:
            raise InvalidRequest(f"Invalid Intention operation: {unknown}")
    if change is None:
        return NoCommit("")
    return IntentionRequest(datacenter=request.datacenter, op=request.op, mutation=change)


def _require_write(wanted: Intention, permissions: WritePermissions) -> None:
    """@raise PermissionDenied: without details, as in Consul."""
    if not wanted.destination_name:
        raise PermissionDenied()
    try:
        permissions.require_config_entry(ServiceIntentionsConfigEntry, wanted.destination_name)
    except PermissionDenied:
        raise PermissionDenied() from None


def _create_mutation(wanted: Intention, permissions: WritePermissions, leader: LeaderContext) -> IntentionMutation:
    _require_write(wanted, permissions)
    if wanted.id:
        raise InvalidRequest("ID must be empty when creating a new intention")
    wanted = replace(wanted, id=leader.new_id())
    return IntentionMutation(destination=ServiceName(name=wanted.destination_name), value=_with_id(wanted, leader))


def _update_mutation(
    store: Store, wanted: Intention, permissions: WritePermissions, leader: LeaderContext
) -> IntentionMutation:
    present = store.intentions.with_id(wanted.id)
    if present is None:
        raise InvalidRequest(f"Cannot modify non-existent intention: '{wanted.id}'")
    _require_write(present, permissions)
    if present.destination_name != wanted.destination_name:
        raise InvalidRequest("Cannot modify Destination partition/namespace/name for an intention once it exists.")
    return IntentionMutation(id=wanted.id, value=_with_id(wanted, leader))


def _upsert_mutation(store: Store, wanted: Intention, permissions: WritePermissions) -> Steps[IntentionMutation]:
    if wanted.id:
        raise InvalidRequest("ID must not be specified")
    _require_write(wanted, permissions)
    if wanted.meta:
        present = store.intentions.entry(wanted.destination_name)
        if present is None:
            raise InvalidRequest("Meta must not be specified")
        if present.meta != wanted.meta:
            raise InvalidRequest("Meta must not be specified, or should be unchanged during an update.")
    if wanted.permissions:
        yield from validate_permissions(wanted.permissions)
        _require_write(wanted, permissions)  # the stored entry may have changed between the steps
    source = replace(_source(wanted), permissions=wanted.permissions)
    return IntentionMutation(
        destination=ServiceName(name=wanted.destination_name), source=ServiceName(name=source.name), value=source
    )


def _delete_mutation(store: Store, wanted: Intention, permissions: WritePermissions) -> IntentionMutation | None:
    """@return: None if there is nothing to delete."""
    if wanted.id:
        present = store.intentions.with_id(wanted.id)
        if present is None:
            raise InvalidRequest(f"Cannot delete non-existent intention: '{wanted.id}'")
        _require_write(present, permissions)
        return IntentionMutation(id=wanted.id)
    _require_write(wanted, permissions)
    if store.intentions.of(wanted.source_name, wanted.destination_name) is None:
        return None
    return IntentionMutation(
        destination=ServiceName(name=wanted.destination_name), source=ServiceName(name=wanted.source_name)
    )


def _source(wanted: Intention) -> SourceIntention:
    return SourceIntention(
        action=wanted.action, description=wanted.description, name=wanted.source_name, type=wanted.source_type
    )


def _with_id(wanted: Intention, leader: LeaderContext) -> SourceIntention:
    """
    The intention of a request by ID.

    @raise InvalidRequest: it is not valid; the text has all errors.
    """
    wanted = replace(wanted, source_type=wanted.source_type or _CONSUL)
    problems = _problems(wanted)
    if problems:
        raise InvalidRequest(several(problems))
    now = pack_time(leader.wall())
    return replace(
        _source(wanted),
        legacy_id=wanted.id,
        legacy_meta=wanted.meta or {},
        legacy_create_time=now,
        legacy_update_time=now,
    )


def _problems(wanted: Intention) -> list[str]:
    problems = []
    for field, name in (("SourceName", wanted.source_name), ("DestinationName", wanted.destination_name)):
        if not name:
            problems.append(f"{field} must be set")
        elif name != ANY and ANY in name:
            problems.append(f"{field}: wildcard character '*' cannot be used with partial values")
    if len(wanted.description.encode("utf-8", "surrogateescape")) > _DESCRIPTION_BYTES_MAX:
        problems.append(f"Description exceeds maximum length {_DESCRIPTION_BYTES_MAX}")
    problems += check_meta(wanted.meta)
    if wanted.action not in ("allow", "deny"):
        problems.append("Action must be set to 'allow' or 'deny'")
    if wanted.permissions:
        problems.append("Permissions must not be set when using the legacy APIs")
    if wanted.source_type != _CONSUL:
        problems.append("SourceType must be set to 'consul'")
    return problems


# ---- reading ----


def seen_intentions(found: Iterable[Intention], authorizer: Authorizer) -> list[Intention]:
    """The intentions of which the token may read the source or the destination."""
    return authorizer.permitted([*found], _may_see)


def _may_see(authorizer: Authorizer, intention: Intention) -> bool:
    return any(authorizer.may("read", "intention", name) for name in _sides(intention))


def _sides(intention: Intention) -> tuple[str, ...]:
    return (
        (intention.destination_name,) if intention.source_peer else (intention.source_name, intention.destination_name)
    )


def _require_default(what: str, namespace: str) -> None:
    if namespace.lower() not in ("", DEFAULT_NAMESPACE):
        raise InvalidRequest(f"Invalid {what} {quote(namespace)}: {_ENTERPRISE}")


def _of_one(request: IntentionQueryRequest) -> Key:
    exact = request.exact
    return config_entries(KIND) if exact is None else config_entry(KIND, exact.destination_name)


@read("Intention.Get", IntentionQueryRequest, lambda request: (_of_one(request),))
def get(store: Store, request: IntentionQueryRequest, authorizer: Authorizer) -> tuple[int, list[Intention]]:
    """One intention, in a list."""
    intention, exact = None, request.exact
    if request.intention_id:
        intention = store.intentions.with_id(request.intention_id)
    elif exact is not None:
        _require_default("SourceNS", exact.source_ns)
        _require_default("DestinationNS", exact.destination_ns)
        missing = [
            f"{field} is missing"
            for field, name in (("SourceName", exact.source_name), ("DestinationName", exact.destination_name))
            if not name
        ]
        if missing:
            raise InvalidRequest(several(missing))
        intention = store.intentions.of(exact.source_name, exact.destination_name, exact.source_peer)
    if intention is None:
        raise IntentionNotFound()
    if not seen_intentions([intention], authorizer):
        raise PermissionDenied()
    return store.config_entries.index, [intention]


@read("Intention.List", IntentionListRequest, lambda request: (config_entries(KIND),))
def list_(store: Store, request: IntentionListRequest, authorizer: Authorizer) -> long_reads.Rows[list[Intention]]:
    """All intentions, by precedence."""
    index, chosen = store.config_entries.index, long_reads.filter_of(request, Intention)
    intentions = yield from long_reads.gather(() if request.legacy else store.intentions.each())
    visible = yield from long_reads.permitted(authorizer, intentions, _may_see)
    return index, (yield from long_reads.ordered((yield from long_reads.choose(chosen, visible)), precedence_order))


def _of_matches(request: IntentionQueryRequest) -> list[Key]:
    match = request.match or IntentionQueryMatch()
    if match.type != "destination":
        return [config_entries(KIND)]
    return [config_entry(KIND, name) for name in (ANY, *(entry.name for entry in match.entries or ()))]


@read(
    "Intention.Match",
    IntentionQueryRequest,
    _of_matches,
    absent=lambda found: not any(found),
    cached_as=CachedType("intention-match"),
)
def match(store: Store, request: IntentionQueryRequest, authorizer: Authorizer) -> tuple[int, list[list[Intention]]]:
    """The intentions for each of some services, as source or as destination, by precedence."""
    wanted = request.match or IntentionQueryMatch()
    entries = wanted.entries or ()
    for entry in entries:
        _require_default("match entry namespace", entry.namespace)
        if entry.name:
            authorizer.require("read", "intention", entry.name)
    if wanted.type not in ("source", "destination"):
        raise InvalidRequest(f"invalid intention match type: {wanted.type}")
    about = store.intentions.about_source if wanted.type == "source" else store.intentions.about_destination
    return store.config_entries.index, [about(entry.name) for entry in entries]


@server("Intention.Check", IntentionQueryRequest, Rule.READ, reply=IntentionQueryCheckResponse)
def check(server: ServerContext, request: IntentionQueryRequest, authorizer: Authorizer) -> IntentionQueryCheckResponse:
    """
    Whether one service may connect to another. An intention with L7 permissions counts as a denial, since there is no
    request to match. As in Consul, the agents' C{default_intention_policy} does not count here: each may have its own.
    """
    pair = request.check
    if pair is None:
        raise InvalidRequest("Check must be specified on args")
    _require_default("source namespace", pair.source_ns)
    _require_default("destination namespace", pair.destination_ns)
    if pair.source_type != _CONSUL:
        raise InvalidRequest(f"unsupported SourceType: {quote(pair.source_type)}")
    if pair.destination_name:
        authorizer.require("read", "service", pair.destination_name)
    decision = server.store.intentions.decision(pair.source_name, pair.destination_name, authorizer.default)
    return IntentionQueryCheckResponse(allowed=decision.allowed)


@server("Agent.ConnectAuthorize", ConnectAuthorizeRequest, Rule.AGENT)
def authorize(
    server: DoorContext, request: ConnectAuthorizeRequest, authorizer: Authorizer
) -> Deferred[ReadResponse[ConnectAuthorization]]:
    """
    Whether the owner of a certificate may connect to a service of this agent. This uses the agent's cached intentions,
    so that the response comes fast, and also while no server can be reached.
    """
    if not request.target:
        raise BadRequest("Target service must be specified")
    try:
        id = parse_spiffe_id(request.client_cert_uri)
    except BadSpiffeID:
        raise BadRequest("ClientCertURI not a valid Connect identifier") from None
    if not isinstance(id, ServiceID):
        raise BadRequest("ClientCertURI not a valid Service identifier")
    authorizer.require("write", "service", request.target)
    if id.partition.lower() != DEFAULT:
        raise BadRequest(f"Mismatched partitions: {quote(id.partition.lower())} != {quote(DEFAULT)}")
    wanted = IntentionQueryRequest(
        datacenter=server.status.datacenter,
        match=IntentionQueryMatch(entries=(IntentionMatchEntry(name=request.target),), type="destination"),
        options=QueryOptions(use_cache=True),
    )
    ask = server.ask if server.agent.cache is None else server.agent.cache.call
    matching = call_method(ask, match, wanted, Context(token=request.token))
    return matching.addCallback(_decide_connection, id, server, authorizer)


def _decide_connection(
    response: ReadResponse[list[list[Intention]]], source: ServiceID, server: DoorContext, authorizer: Authorizer
) -> ReadResponse[ConnectAuthorization]:
    # intentions are for the default namespace: a service with this name in another one does not match
    matches = response.value[0] if source.namespace == DEFAULT else ()
    match = next(
        (
            intention
            for intention in matches
            if intention.source_name in (source.service, ANY) and not intention.source_peer
        ),
        None,
    )
    if match is None:
        policy = server.agent.intention_policy
        verdict = ConnectAuthorization(
            authorized=policy == "allow" if policy else authorizer.default,
            reason="Default intention policy" if policy else "Default behavior configured by ACLs",
        )
    else:
        layer = 7 if match.permissions else 4
        allowed = match.action == "allow" and not match.permissions
        verdict = ConnectAuthorization(authorized=allowed, reason=f"Matched L{layer} intention: {match}")
    return response.with_value(verdict)
