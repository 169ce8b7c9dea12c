"""
Peering: other clusters, with which services are shared.

Source: Consul's documentation of cluster peering and its HTTP API.
"""

from __future__ import annotations

from types import NoneType
from typing import TYPE_CHECKING

from msgspec.structs import replace
from twisted.internet.defer import Deferred

from txconsul.api.methods.acl import filters as acl_filters
from txconsul.basics.caching.entry import CachedType
from txconsul.connect.peering_token import check_peer_name, read_token
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import RowReply, Rows, Rule, read, server
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import InvalidRequest, invalid_as
from txconsul.language.go.time import pack_time
from txconsul.records.catalog.metadata_validation import check_service_metadata
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.command import Command
from txconsul.records.operator.metadata_keys import WITHDRAWALS_KEY
from txconsul.records.peer_stream import ExchangeSecretRequest
from txconsul.records.peering import (
    DELETING,
    Peering,
    PeeringEstablishRequest,
    PeeringGenerateTokenRequest,
    PeeringQuery,
    PeeringTrustBundle,
    PeeringWriteRequest,
    TrustBundleListByServiceRequest,
)
from txconsul.records.query import ITSELF, Context
from txconsul.state.db.watches import Key, metadata, table
from txconsul.state.mesh.exported_services import EXPORTED
from txconsul.state.schema.names import BUNDLES

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext
    from txconsul.state.store import Store

Peerings = ReadResponse[list[Peering]]


class PeeringDisabled(InvalidRequest):
    """C{peering.enabled} is false."""

    text = "peering must be enabled to use this endpoint"


def _validate_name_and_meta(name: str, meta: dict[str, str] | None) -> None:
    check_peer_name(name)
    with invalid_as("meta tags failed validation"):
        check_service_metadata("", meta)


@server("Peering.GenerateToken", PeeringGenerateTokenRequest, Rule.WRITE, reply=str)
def generate_token(
    server: ServerContext, request: PeeringGenerateTokenRequest, authorizer: Authorizer
) -> Deferred[str]:
    """Generate a peering token, with which another cluster becomes a peer."""
    if request.partition not in ("", "default"):
        raise InvalidRequest("Partitions are a Consul Enterprise feature")
    _validate_name_and_meta(request.peer_name, request.meta)
    authorizer.require("write", "peering")
    return server.peering.generate_token(request)


@server("Peering.Establish", PeeringEstablishRequest, Rule.WRITE, reply=NoneType)
async def establish(server: ServerContext, request: PeeringEstablishRequest, authorizer: Authorizer) -> None:
    """Establish a peering: this cluster dials the one that generated the peering token."""
    check_peer_name(request.peer_name)
    read_token(request.peering_token)
    _validate_name_and_meta(request.peer_name, request.meta)
    authorizer.require("write", "peering")
    await server.peering.establish(request)


@server("Peering.ExchangeSecret", ExchangeSecretRequest, Rule.WRITE, checks_token=False, reply=str)
async def exchange_secret(server: ServerContext, request: ExchangeSecretRequest, authorizer: Authorizer) -> str:
    """Exchange the one-time secret of a peering token for the stream's secret. It needs no ACL token."""
    return await server.peering.exchange_secret(request)


@server("Peering.Delete", PeeringQuery, Rule.WRITE, reply=NoneType)
async def delete(server: ServerContext, request: PeeringQuery, authorizer: Authorizer) -> None:
    """Mark a peering as deleted. The leader then removes its imported data."""
    authorizer.require("write", "peering")
    existing = server.store.peerings.by_name(request.name)
    if existing is None or existing.state == DELETING:
        return
    if existing.dials:
        await server.peering.prepare_withdrawal(existing)  # first, since the deletion erases the secret
    deleted = Peering(
        id=existing.id,
        name=request.name,
        state=DELETING,
        manual_server_addresses=existing.manual_server_addresses,
        peer_server_addresses=existing.peer_server_addresses,
        deleted_at=pack_time(server.leader.wall()),
    )
    await server.propose(Command.PEERING_WRITE, PeeringWriteRequest(peering=deleted))


@read(
    "Peering.Stored",
    PeeringQuery,
    lambda request: (table("peering"), metadata(WITHDRAWALS_KEY)) if request.with_withdrawals else (table("peering"),),
    absent=lambda peerings: not peerings,
    rule=Rule.AGENT,
)
def stored_peerings(store: Store, request: PeeringQuery, authorizer: Authorizer) -> tuple[int, list[Peering]]:
    """One peering or all, from the state and without the status of their streams; L{list_} adds that."""
    authorizer.require("read", "peering")
    if request.with_withdrawals:
        index, withdrawals = store.peerings.withdrawals()
        deleted = [replace(withdrawal.peering, state=DELETING) for withdrawal in withdrawals]
        return max(index, store.peerings.index), [*deleted, *store.peerings.all()]
    if not request.name:
        return store.peerings.index, store.peerings.all()
    existing = store.peerings.by_name(request.name)
    return store.peerings.index, [] if existing is None else [existing]


@read(
    "Peering.TrustBundleRead",
    PeeringQuery,
    lambda request: (table(BUNDLES),),
    absent=lambda bundle: bundle is None,
    cached_as=CachedType("peer-trust-bundle"),
    reply=RowReply("Bundle", PeeringTrustBundle),
)
def trust_bundle(store: Store, request: PeeringQuery, authorizer: Authorizer) -> tuple[int, PeeringTrustBundle | None]:
    """The trust bundle of one peer, with which proxies verify its services; None if it has sent none."""
    if not authorizer.for_imported().may("read", "service"):
        authorizer.require("write", "service", "any service")
    return store.tables.index(BUNDLES) or 1, store.peerings.trust_bundle(request.name)


def _chain_keys_with_peers(store: Store, request: TrustBundleListByServiceRequest) -> list[Key]:
    """Every sidecar has this query. Without peers, config entries do not wake it."""
    from txconsul.state.mesh.exported_chains import reaching_keys  # loaded by servers at their start

    return reaching_keys(store, request.service_name) if store.tables.trust_bundles.rows else []


@read(
    "Peering.TrustBundleListByService",
    TrustBundleListByServiceRequest,
    lambda request: (table(BUNDLES),),
    watch_state=_chain_keys_with_peers,
    cached_as=CachedType("trust-bundles"),
    reply=Rows("Bundles", PeeringTrustBundle),
)
def trust_bundles_of_service(
    store: Store, request: TrustBundleListByServiceRequest, authorizer: Authorizer
) -> tuple[int, list[PeeringTrustBundle]]:
    """Return the trust bundles of the peers that can reach a service, for its proxies. A mesh gateway gets all."""
    from txconsul.state.mesh.exported_chains import peers_reaching  # loaded by servers at their start

    authorizer.require("write", "service", request.service_name)
    if not request.service_name:
        raise InvalidRequest("missing service name")
    index = store.tables.index(BUNDLES) or 1
    bundles = [bundle for _, bundle in sorted(store.tables.trust_bundles.rows.items())]
    if request.kind == "mesh-gateway" or not bundles:
        return index, bundles
    peers = peers_reaching(store, request.service_name)
    return max(index, store.config_entries.index), [bundle for bundle in bundles if bundle.peer_name in peers]


def _export_keys_with_peers(store: Store, request: DCSpecificRequest) -> tuple[Key, ...]:
    return (table("config-entries"), table("service-virtual-ips"), *EXPORTED) if store.tables.peerings.rows else ()


@read(
    "Internal.ExportedPeeredServices",
    DCSpecificRequest,
    lambda request: (table("peering"),),
    watch_state=_export_keys_with_peers,
    cached_as=CachedType("exported-peered-services"),
)
def exported_chains(
    store: Store, request: DCSpecificRequest, authorizer: Authorizer
) -> tuple[int, dict[str, list[str]]]:
    """Return the names of the mesh services that are exported to each peer, for mesh gateways."""
    from txconsul.state.mesh.exported_chains import exported_to, is_in_mesh  # loaded by servers at their start

    peerings, services_by_peer = store.peerings.all(), {}
    for peering in peerings:
        names = [name for name in exported_to(store, peering.name) if is_in_mesh(store, name)]
        if peering.is_active and (readable := authorizer.filter_readable(names, acl_filters.service_name)):
            services_by_peer[peering.name] = readable
    indexes = (store.config_entries.index, store.catalog.services_index()) if peerings else ()
    return max([store.peerings.index, *indexes]), services_by_peer


@server(
    "Peering.List",
    PeeringQuery,
    Rule.WRITE,
    changes=False,
    cached_as=CachedType("peers"),
    reply=Rows("Peerings", Peering),
)
def list_(server: ServerContext, request: PeeringQuery, authorizer: Authorizer) -> Peerings | Deferred[Peerings]:
    """Return one peering or all, with the status of their streams. A change of status wakes no blocking query."""
    authorizer.require("read", "peering")
    context = ITSELF if authorizer.decision is None else Context(token=authorizer.secret)  # it may change meanwhile
    response: Peerings | Deferred[Peerings] = server.ask(stored_peerings.name, request, context)
    if isinstance(response, Deferred):
        return response.addCallback(_with_stream_status, server)
    return _with_stream_status(response, server)


def _with_stream_status(response: Peerings, server: ServerContext) -> Peerings:
    return replace(response, value=[server.peering.with_stream_status(peering) for peering in response.value])
