"""
Internal: the upstreams of transparent proxies, which follow from intentions.

Every such proxy has these blocking queries. Unless its service may reach everything, they are woken only by the
intentions that have it, or the wildcard, as source. No instance or check wakes them, only a new or removed name.

Source: Consul's documentation of transparent proxy. Departure: an imported service is listed only with its peer.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from msgspec.structs import replace

from txconsul.basics.caching.entry import CachedType
from txconsul.door import long_reads
from txconsul.door.authorizer import Authorizer, TokenAuthorizer
from txconsul.door.method_registry import Rows, read
from txconsul.errors import InvalidRequest
from txconsul.records.catalog.services import SERVERS_SERVICE
from txconsul.records.mesh.implicit_upstreams import IntentionUpstreamsRequest, PartitionSpecificRequest
from txconsul.records.mesh.intentions import ANY
from txconsul.records.mesh.virtual_ip import PeeredServiceName, ServiceName
from txconsul.state.db.watches import Key, config_entries, instances, mesh_instances, table, virtual_ip
from txconsul.state.schema.gateway_kinds import TERMINATING
from txconsul.state.schema.upstream_names import DESTINATIONS, IMPORTED, SERVICES, NameList, decisions_for

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext
    from txconsul.state.store import Store

#: Names that are looked at in one step.
_STEP_NAMES = 1000


def _with_default_policy(request: IntentionUpstreamsRequest, server: ServerContext) -> IntentionUpstreamsRequest:
    """The server that responds decides what holds without an intention."""
    policy = server.agent.intention_policy
    allow = policy == "allow" if policy else server.acl_default_allow
    return request if request.default_allow == allow else replace(request, default_allow=allow)


def _policy(store: Store, request: IntentionUpstreamsRequest) -> tuple[dict[str, bool], bool]:
    """Whether the service may reach those that its intentions name, by their names; and whether it may reach others."""
    decisions = store.tables.upstream_names.decisions.of(request.service_name)
    return decisions, decisions.pop(ANY, request.default_allow)


def _watch_keys(request: IntentionUpstreamsRequest) -> tuple[Key, ...]:
    return decisions_for(request.service_name), decisions_for(ANY), DESTINATIONS


def _service_watch_keys(store: Store, request: IntentionUpstreamsRequest) -> list[Key]:
    """A destination that gets instances becomes a service, too."""
    decisions, allows_others = _policy(store, request)
    names = store.tables.upstream_names
    if allows_others:
        keys = [key(name) for name in names.services.repeated() for key in (virtual_ip, instances, mesh_instances)]
        return [SERVICES, table("config-entries"), config_entries(TERMINATING), *keys] if keys else [SERVICES]
    return [instances(name) for name in decisions if names.destinations.has(name)]


def _index(store: Store) -> int:
    return store.tables.index("config-entries", "service-virtual-ips", "kind_service_names.typical")


def _allowed(
    store: Store,
    request: IntentionUpstreamsRequest,
    authorizer: Authorizer,
    names: NameList[ServiceName],
    belongs: Callable[[str], bool],
) -> long_reads.Rows[list[ServiceName]]:
    """
    Return the index, and the names that the request's service may connect to and the token may read.

    @param names: the candidates if the service may reach those that its intentions do not name.
    @param belongs: otherwise: whether the destination of an intention is a candidate.
    """
    if not request.service_name:
        raise InvalidRequest("Must provide a service name")
    index = _index(store)
    decisions, allows_others = _policy(store, request)
    candidates = (
        names.all() if allows_others else [ServiceName(name=name) for name in sorted(filter(belongs, decisions))]
    )
    denied = {name.lower() for name, allowed in decisions.items() if not allowed}
    denied |= {request.service_name.lower(), SERVERS_SERVICE, ANY}
    # Spellings of one name share a virtual address. Only its owner is listed, so that no other gets its connections.
    owners = {name: store.virtual_ips.owner(name) for name in names.repeated()} if allows_others else {}
    if owners:
        index = max(index, store.tables.index("services"))
    allowed: list[ServiceName] = []
    for start in range(0, len(candidates), _STEP_NAMES):
        if start:
            yield
        allowed += [
            row
            for row in candidates[start : start + _STEP_NAMES]
            if (key := row.name.lower()) not in denied and owners.get(key) in (None, row.name)
        ]
    if authorizer.reads_every("service"):
        return index, allowed
    return index, (yield from long_reads.filter_readable(authorizer, allowed, _may_read))


def _may_read(authorizer: Authorizer, service: ServiceName) -> bool:
    return authorizer.may("read", "service", service.name)


@read(
    "Internal.IntentionUpstreams",
    IntentionUpstreamsRequest,
    _watch_keys,
    watch_state=_service_watch_keys,
    redirect=_with_default_policy,
    cached_as=CachedType("intention-upstreams"),
    reply=Rows("Services", ServiceName),
)
def intention_upstreams(
    store: Store, request: IntentionUpstreamsRequest, authorizer: Authorizer
) -> long_reads.Rows[list[ServiceName]]:
    """The services of this cluster to which intentions let a service connect, sorted."""
    tables = store.tables
    names = tables.upstream_names

    def is_service(name: str) -> bool:
        return not names.destinations.has(name) or ("typical", name.lower()) in tables.services_by_kind_and_name

    return _allowed(store, request, authorizer, names.services, is_service)


@read(
    "Internal.IntentionUpstreamsDestination",
    IntentionUpstreamsRequest,
    _watch_keys,
    redirect=_with_default_policy,
    cached_as=CachedType("intention-upstreams-destination"),
    reply=Rows("Services", ServiceName),
)
def intention_destinations(
    store: Store, request: IntentionUpstreamsRequest, authorizer: Authorizer
) -> long_reads.Rows[list[ServiceName]]:
    """The destinations outside the mesh to which intentions let a service connect, sorted."""
    destinations = store.tables.upstream_names.destinations
    return _allowed(store, request, authorizer, destinations, destinations.has)


@read(
    "Internal.PeeredUpstreams",
    PartitionSpecificRequest,
    lambda request: (IMPORTED,),
    cached_as=CachedType("peered-upstreams"),
    reply=Rows("Services", PeeredServiceName),
)
def peered_upstreams(
    store: Store, request: PartitionSpecificRequest, authorizer: Authorizer
) -> tuple[int, list[PeeredServiceName]]:
    """The services in the mesh that cluster peers export to this cluster. Their own intentions decide there."""
    if isinstance(authorizer, TokenAuthorizer) and not authorizer.decision.writes_service:
        raise authorizer.refusal("write", "service", "any service")
    return store.tables.index("service-virtual-ips"), store.tables.upstream_names.imported.all()
