"""
Finds the mesh gateways of datacenters for proxies.

There are two sources. A datacenter's catalog needs no primary datacenter. Its federation state passes through the
primary, but also arrives while the catalog cannot be read, for example because the only way to it is a new gateway.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any, NamedTuple

from twisted.internet.task import deferLater

from txconsul.agent.cache.stored_entries import as_response
from txconsul.api.methods import ui
from txconsul.api.methods.catalog import reads
from txconsul.api.methods.mesh import federation
from txconsul.door.method_registry import Method
from txconsul.door.read_responses import ReadResponse
from txconsul.features.envoy.proxies.queries import Queries, SharedWatch
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.consul_rpc_bodies import ServiceDumpBody

#: Seconds between two reads of the list of datacenters, which has no blocking query.
POLL_SECONDS = 10


class _Listing(NamedTuple):
    """The mesh gateways in a catalog, with the index of the response."""

    gateways: tuple[CheckServiceNode, ...]
    raft_index: int


#: An empty response in which ACLs may have hidden gateways.
_HIDDEN = _Listing((), -1)


def is_relayed(queries: Queries, datacenter: str) -> bool:
    """Return whether proxies reach a datacenter only through servers, or whether that is still unknown."""
    reachable = queries.sources.reachable
    if reachable is None or datacenter == queries.datacenter:
        return False
    return queries.result(f"the way to {datacenter}", partial(reachable.is_relayed, datacenter)) is not False


def mesh_gateways(queries: Queries, datacenter: str) -> tuple[CheckServiceNode, ...] | None:
    """Return the mesh gateways of a datacenter; None while they are unknown. No server relays to a mesh gateway."""
    if is_relayed(queries, datacenter):
        return ()
    catalog, states = _watch_catalog(queries, datacenter), _watch_states(queries)
    state_gateways = tuple((states.value or {}).get(datacenter, ()))
    if catalog.value is None or catalog.value is _HIDDEN:
        is_known = state_gateways or (states.value is not None and catalog.version)
        return state_gateways if is_known else None
    if datacenter == queries.datacenter:
        return catalog.value.gateways
    # Without the primary the states do not change, so a failed read must not bring back a replaced gateway.
    may_have_missed_change = catalog.error is not None and states.changed_at > catalog.changed_at
    # Only the response's index shows a removal; those of its remaining gateways do not.
    is_behind = any(_modify_index(gateway) > catalog.value.raft_index for gateway in state_gateways)
    return state_gateways if may_have_missed_change or is_behind else catalog.value.gateways


def remote_mesh_gateways(queries: Queries) -> dict[str, Sequence[CheckServiceNode]]:
    """
    Return the mesh gateways of all other known datacenters.

    One without gateways is listed too. Its only gateway may run on while it is missing from the catalog, as during a
    restart of its agent, and Envoy would close the connections of a route that is removed.
    """
    states = _watch_states(queries).value or {}
    others = sorted({*states, *_datacenters(queries)} - {queries.datacenter})
    return {name: mesh_gateways(queries, name) or () for name in others}


def lacks_mesh_gateways(queries: Queries, datacenter: str) -> bool:
    """Return whether neither source has a mesh gateway. The catalog is read only if the federation state has none."""
    states = _watch_states(queries).value
    return states is not None and not states.get(datacenter) and mesh_gateways(queries, datacenter) == ()


def _modify_index(gateway: CheckServiceNode) -> int:
    parts = (gateway.node, gateway.service, *(gateway.checks or ()))
    return max((part.modify_index for part in parts if part is not None), default=0)


def _watch_states(queries: Queries) -> SharedWatch[dict[str, list[CheckServiceNode]]]:
    request = DCSpecificRequest(datacenter=queries.datacenter)
    return queries.watch("the federation states", queries.blocking(federation.mesh_gateways, request))


def _watch_catalog(queries: Queries, datacenter: str) -> SharedWatch[_Listing]:
    """
    Follow the mesh gateways in a datacenter's catalog.

    A local token is anonymous in other datacenters, and not all servers tell it that rows are hidden. So with ACLs,
    an empty response from there counts only if the token has seen the last gateway go.
    """
    request = ServiceDumpBody(
        datacenter=datacenter, service_kind="mesh-gateway", use_service_kind=True, nodes_only=True
    )
    send = queries.blocking(ui.service_dump, request)
    is_own = datacenter == queries.datacenter
    trusts_empty = is_own or not queries.sources.uses_tokens
    last = _HIDDEN

    async def query(index: int) -> ReadResponse[_Listing]:
        nonlocal last
        response = await send(index)
        gateways = response.value.nodes or ()
        lost_access = response.hidden or (last.gateways and response.index == last.raft_index)
        is_removal = last is not _HIDDEN and not lost_access
        last = _Listing(gateways, response.index) if gateways or trusts_empty or is_removal else _HIDDEN
        return ReadResponse(response.index, last, cached=response.cached)

    return queries.watch(f"the mesh gateways of {datacenter}", query, is_awaited=is_own)


def _datacenters(queries: Queries) -> frozenset[str]:
    """Return the datacenters in the WAN pool. One may get its first gateway while the primary is away."""
    method: Method[DCSpecificRequest, Any] = reads.datacenters  # only the agent cache adds an index to its result
    send = queries.blocking(method, DCSpecificRequest(datacenter=queries.datacenter))
    clock = queries.sources.clock

    async def poll(count: int) -> ReadResponse[frozenset[str]]:
        if count:
            await deferLater(clock, POLL_SECONDS)
        response: ReadResponse = as_response(await send(0))
        return ReadResponse(count + 1, frozenset(response.value))

    return queries.result("the list of datacenters", poll) or frozenset()
