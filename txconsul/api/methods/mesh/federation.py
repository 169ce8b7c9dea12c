"""
FederationState: the mesh gateways of each datacenter.

The leaders of all datacenters write them to the primary one.

Source: Consul's documentation of WAN federation through mesh gateways.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from txconsul.api.methods.acl import filters as acl_filters
from txconsul.basics.caching.entry import CachedType
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import Rule, read, write
from txconsul.errors import InvalidRequest
from txconsul.language.go.time import pack_time
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.command import Command
from txconsul.records.mesh.federation import FederationState, FederationStateOf, FederationStateRequest
from txconsul.records.raft.log import NO_TIME
from txconsul.state.db.watches import table

if TYPE_CHECKING:
    from txconsul.door.leader_context import LeaderContext
    from txconsul.state.store import Store

_STATES = table("federation-states")


@write("FederationState.Apply", FederationStateRequest, Command.FEDERATION_STATE, rule=Rule.PRIMARY, reply=bool)
def apply(
    store: Store, request: FederationStateRequest, authorizer: Authorizer, leader: LeaderContext
) -> FederationStateRequest:
    """Write or delete the federation state of a datacenter: its mesh gateways."""
    authorizer.require("write", "operator")
    state = request.state
    if state is None or not state.datacenter:
        raise InvalidRequest("invalid request: missing federation state datacenter")
    if request.op not in ("upsert", "delete"):
        raise InvalidRequest(f"Invalid federation state operation: {request.op}")
    if request.op == "upsert" and state.updated_at == NO_TIME:
        state = replace(state, updated_at=pack_time(leader.wall()))
    return replace(request, state=state, token="")


@read("FederationState.Get", FederationStateOf, lambda request: (_STATES,), absent=lambda state: state is None)
def get(store: Store, request: FederationStateOf, authorizer: Authorizer) -> tuple[int, FederationState | None]:
    """The federation state of one datacenter; None if it is unknown."""
    authorizer.require("read", "operator")
    return _states_index(store), store.tables.federation_states.rows.get(request.name.lower())


@read("FederationState.List", DCSpecificRequest, lambda request: (_STATES,))
def list_(store: Store, request: DCSpecificRequest, authorizer: Authorizer) -> tuple[int, list[FederationState]]:
    """The federation states of all datacenters."""
    authorizer.require("read", "operator")
    return _states_index(store), _sorted_states(store)


@read(
    "FederationState.ListMeshGateways",
    DCSpecificRequest,
    lambda request: (_STATES,),
    cached_as=CachedType("federation-state-list-mesh-gateways"),
)
def mesh_gateways(
    store: Store, request: DCSpecificRequest, authorizer: Authorizer
) -> tuple[int, dict[str, list[CheckServiceNode]]]:
    """The mesh gateways of all datacenters that have any."""
    by_datacenter = {
        state.datacenter: authorizer.filter_readable([*state.mesh_gateways], acl_filters.instance)
        for state in _sorted_states(store)
        if state.mesh_gateways
    }
    return _states_index(store), by_datacenter


def _states_index(store: Store) -> int:
    return store.tables.index("federation-states")


def _sorted_states(store: Store) -> list[FederationState]:
    return [state for _, state in sorted(store.tables.federation_states.rows.items())]
