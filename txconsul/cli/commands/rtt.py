"""C{txconsul rtt}: estimate the round trip time between two nodes."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from txconsul.cli.api_client import APIClient
from txconsul.cli.arguments import Arguments
from txconsul.cli.command_call import FORMAT_FLAG, Call, Failed, command, failing
from txconsul.cli.command_table import SHOW_HELP
from txconsul.cli.go_error_messages import go_quoted
from txconsul.cli.http_flags import CLIENT_FLAGS
from txconsul.errors import TxconsulError
from txconsul.language.duration import MILLISECOND
from txconsul.language.go.flags import BOOL, Flag
from txconsul.records.catalog.coordinates import Coordinate, Position
from txconsul.records.codec import json
from txconsul.serf.coordinate import closest_segment, distance, have_same_dimensions

_USAGE = "One or two node names must be specified\n"


@command(
    Flag("wan", BOOL, "Compare servers of all datacenters instead of nodes of one."),
    FORMAT_FLAG,
    *CLIENT_FLAGS,
    arguments=Arguments(2, too_many=_USAGE, status=SHOW_HELP),
)
def run(call: Call) -> int | None:
    """
    Usage: txconsul rtt [options] node1 [node2]

      Estimates the round trip time between two nodes from their network
      coordinates, without a new measurement. The second node is by default that of
      the agent.

          $ txconsul rtt web-1 web-2

      With -wan the nodes are servers of any datacenters, named NODE.DATACENTER.
      Coordinates of the WAN and those of a datacenter cannot be compared.
    """
    nodes = list(call.rest)
    if not nodes:
        call.print_error(_USAGE)
        return SHOW_HELP
    client = call.client()
    wan = call.flags["wan"]
    if len(nodes) == 1:
        nodes.append(_agent_node_name(client, wan))
    pair = _server_positions(client, nodes) if wan else _node_positions(client, nodes)
    positions: list[Position] = []
    for name, position in zip(nodes, pair, strict=True):
        if position is None:
            raise Failed(f"Could not find a coordinate for node {go_quoted(name)}")
        positions.append(position)
    first, second = positions
    if not have_same_dimensions(first, second):
        raise Failed(f"The coordinates of {nodes[0]} and {nodes[1]} have different numbers of dimensions")
    if call.wants_json():
        call.print_json({"Source": nodes[0], "Destination": nodes[1], "RTT": distance(first, second), "WAN": wan})
        return None
    call.print(
        f"Estimated {nodes[0]} <-> {nodes[1]} rtt: {distance(first, second) / MILLISECOND:.3f} ms"
        f" (using {'WAN' if wan else 'LAN'} coordinates)"
    )
    return None


def _agent_node_name(client: APIClient, wan: bool) -> str:
    config = client.call("GET", "/v1/agent/self", error_prefix="Unable to look up agent info").fields().get("Config")
    if not isinstance(config, dict):
        raise Failed("Unable to look up agent info: it has no Config")
    name = str(config.get("NodeName", ""))
    return f"{name}.{config.get('Datacenter', '')}" if wan else name


def _node_positions(client: APIClient, nodes: list[str]) -> tuple[Position | None, Position | None]:
    """The coordinates of two nodes in the same segment."""
    by_segment: tuple[dict[str, Position], dict[str, Position]] = ({}, {})
    for entry in _decode_coordinates(_fetch_coordinates(client, "/v1/coordinate/nodes")):
        for name, positions in zip(nodes, by_segment, strict=True):
            if entry.node.lower() == name.lower() and entry.coord is not None:
                positions[entry.segment] = entry.coord
    return closest_segment(*by_segment)


def _server_positions(client: APIClient, nodes: list[str]) -> tuple[Position | None, Position | None]:
    """The coordinates of two servers in the same area."""
    names = [tuple(name.split(".")) for name in nodes]
    if any(len(parts) != 2 for parts in names):
        raise Failed("Node names must be specified as <node name>.<datacenter> with -wan")
    areas: dict[str, dict[tuple[str, str], Position]] = {}
    for row in _fetch_coordinates(client, "/v1/coordinate/datacenters"):
        datacenter, area = str(row.get("Datacenter", "")), areas.setdefault(str(row.get("AreaID", "")), {})
        for entry in _decode_coordinates(row.get("Coordinates") or []):
            if entry.coord is not None:
                area[entry.node.lower(), datacenter] = entry.coord
    for area in areas.values():
        first, second = (area.get((name.lower(), datacenter)) for name, datacenter in names)
        if first is not None and second is not None:
            return first, second
    return None, None


def _fetch_coordinates(client: APIClient, path: str) -> list[dict[str, Any]]:
    return client.call("GET", path, error_prefix="Error getting coordinates").objects()


def _decode_coordinates(entries: Iterable[object]) -> list[Coordinate]:
    with failing("Error getting coordinates", TxconsulError, TypeError):
        return [json.from_json(Coordinate, entry) for entry in entries]
