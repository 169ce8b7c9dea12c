"""
Coordinate: the network coordinates of nodes.

Updates are not written one by one: the leader collects them, and writes a batch every few seconds
(L{txconsul.leader.catalog.coordinates}).

Source: Consul's documentation of the coordinate HTTP API.
"""

from __future__ import annotations

from types import NoneType
from typing import TYPE_CHECKING

import msgspec

from txconsul.api.methods.acl import filters as acl_filters
from txconsul.api.methods.acl.write_permissions import WritePermissions
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import Rows, Rule, read, server
from txconsul.errors import TxconsulError
from txconsul.records.catalog.coordinates import Coordinate, CoordinateUpdateRequest, DatacenterMap
from txconsul.records.catalog.requests import DCSpecificRequest, NodeSpecificRequest
from txconsul.serf.coordinate import have_same_dimensions
from txconsul.state.db.watches import coordinate as coordinate_key
from txconsul.state.db.watches import table

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext
    from txconsul.state.store import Store


@server("Coordinate.Update", CoordinateUpdateRequest, Rule.WRITE, reply=NoneType)
def update(server: ServerContext, request: CoordinateUpdateRequest, authorizer: Authorizer) -> None:
    """
    Update the coordinate of a node.

    @raise TxconsulError: it is not valid, or has another number of dimensions than ours.
    """
    if request.coord is None or not request.coord.is_sound:
        raise TxconsulError("invalid coordinate")
    if server.position is None:
        raise TxconsulError("Coordinates are disabled")
    if not have_same_dimensions(server.position, request.coord):
        raise TxconsulError("incompatible coordinate")
    WritePermissions(server.store, server.leader.pending, authorizer).require_node(request.node)
    server.leader.positions.take(Coordinate(coord=request.coord, node=request.node, segment=request.segment))
    if server.agent.examiner is not None:
        server.agent.examiner.on_coordinate(request.node)


@server("Coordinate.ListDatacenters", DCSpecificRequest, checks_token=False)
def datacenters(server: ServerContext, request: DCSpecificRequest, authorizer: Authorizer) -> list[DatacenterMap]:
    """The coordinates of the servers of each datacenter, as far as they are known."""
    return [] if server.agent.pools is None or server.position is None else server.agent.pools.server_coordinates()


@read(
    "Coordinate.ListNodes",
    DCSpecificRequest,
    lambda request: (table("coordinates"),),
    reply=Rows("Coordinates", Coordinate, True),
)
def nodes(store: Store, request: DCSpecificRequest, authorizer: Authorizer) -> tuple[int, list[Coordinate]]:
    """The network coordinates of all nodes that have any."""
    index, coordinates = store.coordinates.all()
    return index, authorizer.filter_readable(coordinates, acl_filters.node)


@read(
    "Coordinate.Node",
    NodeSpecificRequest,
    lambda request: (coordinate_key(request.node),),
    reply=Rows("Coordinates", Coordinate, True),
)
def node(store: Store, request: NodeSpecificRequest, authorizer: Authorizer) -> tuple[int, list[Coordinate]]:
    """The network coordinates of one node, one for each segment that it is in, under the requested name."""
    authorizer.require("read", "node", request.node)
    index, coordinates = store.coordinates.of_node(request.node)
    return index, [msgspec.structs.replace(entry, node=request.node) for entry in coordinates]
