"""
Intention: which services may connect to which, one pair at a time.

They are written in the primary datacenter, whichever a request names, and read in any.

Source: Consul's documentation of the intentions HTTP API and of C{/v1/agent/connect/authorize}.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from msgspec.structs import replace
from twisted.internet.defer import Deferred

from txconsul.api.methods.acl.write_permissions import WritePermissions
from txconsul.api.methods.mesh.denied_names import require_room_for_denials, stored_sources
from txconsul.api.methods.new_capitals import refuse_new_capitals
from txconsul.basics.caching.entry import CachedType
from txconsul.basics.steps import Steps
from txconsul.connect.ca.spiffe import DEFAULT, BadSpiffeID, ServiceID, parse_spiffe_id
from txconsul.door import long_reads
from txconsul.door.authorizer import Authorizer
from txconsul.door.door_context import DoorContext
from txconsul.door.method_registry import NoCommit, Rule, call_method, read, server, write
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import BadRequest, InvalidRequest, NotFound, NotYetWritten, PermissionDenied, several
from txconsul.language.go.quote import quote
from txconsul.language.go.time import pack_time
from txconsul.records.command import Command
from txconsul.records.config_entry.base import check_meta
from txconsul.records.config_entry.intentions import (
    IntentionJWTRequirement,
    ServiceIntentionsConfigEntry,
    SourceIntention,
)
from txconsul.records.config_entry.requests import ConfigEntryRequest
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
    precedence_order,
)
from txconsul.records.mesh.virtual_ip import ServiceName
from txconsul.records.query import Context, QueryOptions
from txconsul.state.db.watches import Key, config_entries, config_entry

if TYPE_CHECKING:
    from txconsul.door.leader_context import LeaderContext
    from txconsul.door.server_context import ServerContext
    from txconsul.state.store import Store

KIND = ServiceIntentionsConfigEntry.KIND
#: The source in the context of the read that authorizes a connection.
AUTHORIZE_SOURCE = "authorize"
#: A request is refused if its names have matched more intentions than this, and further names follow.
MATCHES_MAX = 50_000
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
    intention = request.intention or Intention()
    if intention.source_peer:
        raise InvalidRequest("SourcePeer field is not supported on this endpoint. Use config entries instead")
    if not store.intentions.in_entries:
        if Command.INTENTION not in store.tables.preserved:
            raise NotYetWritten("Intentions cannot be written before the first leader has set the cluster up")
        raise InvalidRequest("Intentions are read only while being upgraded to config entries")
    if request.mutation is not None:
        raise InvalidRequest("Mutation field is internal only and must not be set via RPC")
    return _prepare(store, request, authorizer, leader)


def _prepare(
    store: Store, request: IntentionRequest, authorizer: Authorizer, leader: LeaderContext
) -> Steps[IntentionRequest | NoCommit]:
    permissions = WritePermissions(store, leader.pending, authorizer)
    op, intention = _keeping_metadata(store, request.op, request.intention or Intention(), permissions)
    change: IntentionMutation | None
    match op:
        case "create":
            change = _mutation_for_create(intention, permissions, leader)
        case "update":
            change = _mutation_for_update(store, intention, permissions, leader)
        case "upsert":
            change = yield from _mutation_for_upsert(store, intention, permissions)
        case "delete":
            change = _mutation_for_delete(store, intention, permissions)
        case unknown:
            raise InvalidRequest(f"Invalid Intention operation: {unknown}")
    if change is None:
        return NoCommit("")
    if op != "delete":
        permissions.require_new_entry_name(ServiceIntentionsConfigEntry, intention.destination_name)
        if store.intentions.entry(intention.destination_name) is None:
            refuse_new_capitals(intention.destination_name)
        _require_stored_jwt(store, intention)
    _require_local_source(store, change, leader)
    if change.value is not None and change.value.action == "deny":
        destination = intention.destination_name
        others = [one for one in stored_sources(store, destination) if not change.id or one.legacy_id != change.id]
        require_room_for_denials(store, destination, [*others, change.value], authorizer, leader)
    return IntentionRequest(datacenter=request.datacenter, op=op, mutation=change)


def _require_stored_jwt(store: Store, intention: Intention) -> None:
    """
    Refuse a JWT requirement that the write would drop. It belongs to the destination's entry, which keeps its own.

    The stored requirement is accepted, so that a client can write back an intention that it has read.
    """
    entry, wanted = store.intentions.entry(intention.destination_name), _jwt_providers(intention.jwt)
    if wanted and wanted != _jwt_providers(entry.jwt if entry else None):
        raise BadRequest(
            "JWT cannot be set or changed on this endpoint, since it applies to all sources."
            f" Write it in the service-intentions config entry {quote(intention.destination_name)}"
        )


def _jwt_providers(jwt: IntentionJWTRequirement | None) -> set[tuple[str, frozenset[object]]]:
    """Return the name and the required claims of each provider, in a form that does not depend on their order."""
    return {
        (provider.name, frozenset((claim.path or (), claim.value) for claim in provider.verify_claims or () if claim))
        for provider in filter(None, jwt.providers or () if jwt else ())
    }


def _peers_of_sources(entry: ServiceIntentionsConfigEntry, name: str) -> list[str]:
    return [source.peer for source in filter(None, entry.sources or ()) if source.name == name]


def _require_local_source(store: Store, change: IntentionMutation, leader: LeaderContext) -> None:
    """
    Refuse a write by name that would change a peer's source.

    Consul and txconsul apply it to the first source with that name. That must stay so, or their states would differ.

    @raise NotYetWritten: a proposal may put a peer's source first.
    """
    entry, name = store.intentions.entry(change.destination.name), change.source.name
    peers, destination = [] if entry is None else _peers_of_sources(entry, name), change.destination.name.lower()
    for command in leader.unapplied() or ():
        match command:
            case ConfigEntryRequest(entry=ServiceIntentionsConfigEntry() as new):
                if new.name.lower() == destination and any(_peers_of_sources(new, name)):
                    raise NotYetWritten()
            case IntentionRequest(op="delete", mutation=IntentionMutation() as earlier):
                if any(peers) and (earlier.destination.name.lower(), earlier.source.name) == (destination, name):
                    raise NotYetWritten()
    if entry is not None and peers and peers[0]:
        raise BadRequest(
            f"The first source named {quote(name)} belongs to the peer {quote(peers[0])}, and would be changed."
            f" Edit the service-intentions config entry {quote(entry.name)} instead, with config read and config write"
        )


def _keeping_metadata(
    store: Store, op: str, intention: Intention, permissions: WritePermissions
) -> tuple[str, Intention]:
    """
    Turn a write by name into one by ID, if intentions of its destination have metadata.

    Only entries whose sources all have IDs can store it. Every release of Consul and txconsul applies such a write.

    @raise BadRequest: the intention has permissions, which such an entry cannot store.
    """
    entry = store.intentions.entry(intention.destination_name) if op in ("upsert", "delete") else None
    if entry is None or intention.id:
        return op, intention
    sources = {source.name: source for source in entry.sources or () if source is not None}
    own = sources.pop(intention.source_name, None)
    own_meta = own.legacy_meta if op == "upsert" and own is not None else None
    # Permissions that are sent without the intention's own metadata replace it.
    keeps_own = bool(own_meta) and (not intention.permissions or intention.meta == own_meta)
    if not (keeps_own or any(source.legacy_meta for source in sources.values())):
        return op, intention
    if op == "delete":
        return op, replace(intention, id=own.legacy_id if own else "")
    _require_write(intention, permissions)
    if intention.permissions:
        raise BadRequest(
            f"Intentions for {quote(entry.name)} have their own metadata, which cannot be stored beside permissions."
            " Write them all as one service-intentions entry, which has a Meta for all"
        )
    if own is None:
        return "create", intention
    return "update", replace(intention, id=own.legacy_id, meta=intention.meta or own.legacy_meta)


def _require_write(intention: Intention, permissions: WritePermissions) -> None:
    """@raise PermissionDenied: without details, as in Consul."""
    if not intention.destination_name:
        raise PermissionDenied()
    try:
        permissions.require_config_entry(ServiceIntentionsConfigEntry, intention.destination_name)
    except PermissionDenied:
        raise PermissionDenied() from None


def _mutation_for_create(
    intention: Intention, permissions: WritePermissions, leader: LeaderContext
) -> IntentionMutation:
    _require_write(intention, permissions)
    if intention.id:
        raise InvalidRequest("ID must be empty when creating a new intention")
    intention = replace(intention, id=leader.new_id())
    return IntentionMutation(
        destination=ServiceName(name=intention.destination_name), value=_legacy_source(intention, leader)
    )


def _mutation_for_update(
    store: Store, intention: Intention, permissions: WritePermissions, leader: LeaderContext
) -> IntentionMutation:
    existing = store.intentions.with_id(intention.id)
    if existing is None:
        raise InvalidRequest(f"Cannot modify non-existent intention: '{intention.id}'")
    _require_write(existing, permissions)
    if existing.destination_name != intention.destination_name:
        raise InvalidRequest("Cannot modify Destination partition/namespace/name for an intention once it exists.")
    return IntentionMutation(id=intention.id, value=_legacy_source(intention, leader))


def _mutation_for_upsert(store: Store, intention: Intention, permissions: WritePermissions) -> Steps[IntentionMutation]:
    from txconsul.connect.envoy_validation import validate_permissions  # loaded by servers at their start

    if intention.id:
        raise InvalidRequest("ID must not be specified")
    _require_write(intention, permissions)
    if intention.meta:
        existing = store.intentions.entry(intention.destination_name)
        if existing is None:
            raise InvalidRequest("Meta must not be specified")
        if existing.meta != intention.meta:
            raise InvalidRequest("Meta must not be specified, or should be unchanged during an update.")
    if intention.permissions:
        yield from validate_permissions(intention.permissions)
        _require_write(intention, permissions)  # the stored entry may have changed between the steps
    source = replace(_to_source_intention(intention), permissions=intention.permissions)
    return IntentionMutation(
        destination=ServiceName(name=intention.destination_name), source=ServiceName(name=source.name), value=source
    )


def _mutation_for_delete(store: Store, intention: Intention, permissions: WritePermissions) -> IntentionMutation | None:
    """Authorize the deletion of an intention, and return its mutation; None if there is nothing to delete."""
    if intention.id:
        existing = store.intentions.with_id(intention.id)
        if existing is None:
            raise InvalidRequest(f"Cannot delete non-existent intention: '{intention.id}'")
        _require_write(existing, permissions)
        return IntentionMutation(id=intention.id)
    _require_write(intention, permissions)
    if store.intentions.of(intention.source_name, intention.destination_name) is None:
        return None
    return IntentionMutation(
        destination=ServiceName(name=intention.destination_name), source=ServiceName(name=intention.source_name)
    )


def _to_source_intention(intention: Intention) -> SourceIntention:
    return SourceIntention(
        action=intention.action,
        description=intention.description,
        name=intention.source_name,
        type=intention.source_type,
    )


def _legacy_source(intention: Intention, leader: LeaderContext) -> SourceIntention:
    """
    Validate an intention that is written by ID, and convert it to a source of its config entry.

    @raise InvalidRequest: it is not valid; the message has all errors.
    """
    intention = replace(intention, source_type=intention.source_type or _CONSUL)
    problems = _validation_errors(intention)
    if problems:
        raise InvalidRequest(several(problems))
    now = pack_time(leader.wall())
    return replace(
        _to_source_intention(intention),
        legacy_id=intention.id,
        legacy_meta=intention.meta or {},
        legacy_create_time=now,
        legacy_update_time=now,
    )


def _validation_errors(intention: Intention) -> list[str]:
    problems = []
    for field, name in (("SourceName", intention.source_name), ("DestinationName", intention.destination_name)):
        if not name:
            problems.append(f"{field} must be set")
        elif name != ANY and ANY in name:
            problems.append(f"{field}: wildcard character '*' cannot be used with partial values")
    if len(intention.description.encode("utf-8", "surrogateescape")) > _DESCRIPTION_BYTES_MAX:
        problems.append(f"Description exceeds maximum length {_DESCRIPTION_BYTES_MAX}")
    problems += check_meta(intention.meta)
    if intention.action not in ("allow", "deny"):
        problems.append("Action must be set to 'allow' or 'deny'")
    if intention.permissions:
        problems.append("Permissions must not be set when using the legacy APIs")
    if intention.source_type != _CONSUL:
        problems.append("SourceType must be set to 'consul'")
    return problems


# ---- reading ----


def readable_intentions(intentions: Iterable[Intention], authorizer: Authorizer) -> list[Intention]:
    """The intentions of which the token may read the source or the destination."""
    return authorizer.filter_readable([*intentions], _may_read)


def _may_read(authorizer: Authorizer, intention: Intention) -> bool:
    may_read_source = not intention.source_peer and authorizer.may("read", "intention", intention.source_name)
    return may_read_source or authorizer.may("read", "intention", intention.destination_name)


def _require_default_namespace(field: str, namespace: str) -> None:
    if namespace.lower() not in ("", DEFAULT_NAMESPACE):
        raise InvalidRequest(f"Invalid {field} {quote(namespace)}: {_ENTERPRISE}")


def _intention_watch_key(request: IntentionQueryRequest) -> Key:
    exact = request.exact
    return config_entries(KIND) if exact is None or request.intention_id else config_entry(KIND, exact.destination_name)


@read("Intention.Get", IntentionQueryRequest, lambda request: (_intention_watch_key(request),))
def get(store: Store, request: IntentionQueryRequest, authorizer: Authorizer) -> tuple[int, list[Intention]]:
    """One intention, by its ID or by its source and destination, in a list."""
    intention, exact = None, request.exact
    if request.intention_id:
        intention = store.intentions.with_id(request.intention_id)
    elif exact is not None:
        _require_default_namespace("SourceNS", exact.source_ns)
        _require_default_namespace("DestinationNS", exact.destination_ns)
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
    if not readable_intentions([intention], authorizer):
        raise PermissionDenied()
    return store.config_entries.index, [intention]


@read("Intention.List", IntentionListRequest, lambda request: (config_entries(KIND),))
def list_(store: Store, request: IntentionListRequest, authorizer: Authorizer) -> long_reads.Rows[list[Intention]]:
    """All intentions, by precedence."""
    index, row_filter = store.config_entries.index, long_reads.filter_of(request, Intention)
    intentions = yield from long_reads.gather(store.intentions.old() if request.legacy else store.intentions.each())
    visible = yield from long_reads.filter_readable(authorizer, intentions, _may_read)
    return index, (
        yield from long_reads.sort_rows((yield from long_reads.apply_filter(row_filter, visible)), precedence_order)
    )


def _match_watch_keys(request: IntentionQueryRequest) -> list[Key]:
    match = request.match or IntentionQueryMatch()
    if match.type != "destination":
        return [config_entries(KIND)]
    return [config_entry(KIND, name) for name in (ANY, *(entry.name for entry in match.entries or ()))]


@read(
    "Intention.Match",
    IntentionQueryRequest,
    _match_watch_keys,
    absent=lambda matches: not any(matches),
    cached_as=CachedType("intention-match"),
)
def match(
    store: Store, request: IntentionQueryRequest, authorizer: Authorizer
) -> long_reads.Rows[list[list[Intention]]]:
    """The intentions for each of some services, as source or as destination, by precedence."""
    query = request.match or IntentionQueryMatch()
    entries = query.entries or ()
    for entry in entries:
        _require_default_namespace("match entry namespace", entry.namespace)
        if entry.name:
            authorizer.require("read", "intention", entry.name)
    if query.type not in ("source", "destination"):
        raise InvalidRequest(f"invalid intention match type: {query.type}")
    intentions_for = store.intentions.for_source if query.type == "source" else store.intentions.for_destination
    index, count, matches = store.config_entries.index, 0, list[list[Intention]]()
    for entry in entries:
        if count > MATCHES_MAX:
            raise BadRequest(f"The names match more than {MATCHES_MAX} intentions. Ask for fewer names at once")
        if matches:
            yield
        matching = intentions_for(entry.name)
        count += len(matching)
        matches.append(matching if entry.name else readable_intentions(matching, authorizer))
    return index, matches


def allows_by_default(server: DoorContext, authorizer: Authorizer) -> bool:
    """Return whether a service may connect to another if no intention applies."""
    policy = server.agent.intention_policy
    return policy == "allow" if policy else authorizer.default


@server("Intention.Check", IntentionQueryRequest, Rule.READ, reply=IntentionQueryCheckResponse, reads_state=True)
def check(server: ServerContext, request: IntentionQueryRequest, authorizer: Authorizer) -> IntentionQueryCheckResponse:
    """
    Whether one service may connect to another. An intention with L7 permissions counts as a denial, since there is no
    request to match. Without an intention, this server's C{default_intention_policy} decides.
    """
    pair = request.check
    if pair is None:
        raise InvalidRequest("Check must be specified on args")
    _require_default_namespace("source namespace", pair.source_ns)
    _require_default_namespace("destination namespace", pair.destination_ns)
    if pair.source_type != _CONSUL:
        raise InvalidRequest(f"unsupported SourceType: {quote(pair.source_type)}")
    if pair.destination_name:
        authorizer.require("read", "service", pair.destination_name)
    default = allows_by_default(server, authorizer)
    decision = server.store.intentions.decision(pair.source_name, pair.destination_name, default)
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
    match_request = IntentionQueryRequest(
        datacenter=server.status.datacenter,
        match=IntentionQueryMatch(entries=(IntentionMatchEntry(name=request.target),), type="destination"),
        options=QueryOptions(use_cache=True),
    )
    ask = server.ask if server.agent.cache is None else server.agent.cache.call
    matching = call_method(ask, match, match_request, Context(token=request.token, source=AUTHORIZE_SOURCE))
    return matching.addCallback(_decide_connection, id, server, authorizer).addCallback(_note_call, request, server)


def _note_call(
    response: ReadResponse[ConnectAuthorization], request: ConnectAuthorizeRequest, server: DoorContext
) -> ReadResponse[ConnectAuthorization]:
    server.agent.call_authorized(request.target, request.client_cert_uri, response.value.authorized)
    return response


def _decide_connection(
    response: ReadResponse[list[list[Intention]]], source: ServiceID, server: DoorContext, authorizer: Authorizer
) -> ReadResponse[ConnectAuthorization]:
    # intentions are for the default namespace: a service with this name in another one does not match
    matches = response.value[0] if source.namespace == DEFAULT else ()
    names = (source.service, ANY)
    match = next((row for row in matches if row.source_name in names and not row.source_peer), None)
    if match is None:
        authorization = ConnectAuthorization(
            authorized=allows_by_default(server, authorizer),
            reason="Default intention policy"
            if server.agent.intention_policy
            else "Default behavior configured by ACLs",
        )
    else:
        layer = 7 if match.permissions else 4
        allowed = match.action == "allow" and not match.permissions
        authorization = ConnectAuthorization(authorized=allowed, reason=f"Matched L{layer} intention: {match}")
    return response.with_value(authorization)
