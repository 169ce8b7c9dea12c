"""C{txconsul catalog}."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from txconsul.cli.api_client import APIClient, Params
from txconsul.cli.command_call import FORMAT_FLAG, Call, Failed, command, failing
from txconsul.cli.go_error_messages import to_bytes
from txconsul.cli.http_flags import CLIENT_FLAGS, HTTP_FLAGS, PARTITION_FLAG, SERVER_FLAGS
from txconsul.cli.input_data import load_text
from txconsul.cli.tables import align, table
from txconsul.language.go.flags import BOOL, KEY_VALUES, STRING, Flag
from txconsul.records.codec.apipath import api_path


def _node_meta(call: Call) -> Params:
    """The query parameter of the flag C{-node-meta}."""
    pairs = call.flags["node-meta"]
    return {"node-meta": [f"{key}:{value}" for key, value in pairs.items()]} if pairs else {}


@command(FORMAT_FLAG, *CLIENT_FLAGS, *SERVER_FLAGS, arguments=0)
def datacenters(call: Call) -> None:
    """
    Usage: txconsul catalog datacenters [options]

      Lists the datacenters, the nearest first.
    """
    client = call.client()
    names = client.call("GET", "/v1/catalog/datacenters", error_prefix="Error listing datacenters").json()
    if call.wants_json():
        call.print_json(names or [])
        return
    for name in names if isinstance(names, list) else ():
        call.print(str(name))


@command(
    Flag("detailed", BOOL, "Show whole IDs, tagged addresses and metadata too."),
    Flag("filter", STRING, "Filter expression; @ and the name of a file with it, or - for standard input."),
    FORMAT_FLAG,
    Flag("near", STRING, "Sort by the round trip time from this node; _agent stands for the node of the agent."),
    Flag("node-meta", KEY_VALUES, "Only nodes with this metadata, `key=value`. May be repeated."),
    Flag("service", STRING, "Only nodes that run the service with this `name`."),
    *CLIENT_FLAGS,
    *SERVER_FLAGS,
    PARTITION_FLAG,
    arguments=0,
)
def nodes(call: Call) -> None:
    """
    Usage: txconsul catalog nodes [options]

      Lists the nodes of a datacenter, by default the agent's own.

          $ txconsul catalog nodes

      With whole IDs, tagged addresses and metadata:

          $ txconsul catalog nodes -detailed

      Only those that run a service, or that have some metadata; the nearest first:

          $ txconsul catalog nodes -service=web
          $ txconsul catalog nodes -node-meta=rack=r2
          $ txconsul catalog nodes -near=_agent
    """
    client = call.client()
    params = dict(_node_meta(call))
    if call.flags["near"]:
        params["near"] = call.flags["near"]
    if call.flags["filter"]:
        params["filter"] = _load_filter(call)
    service = call.flags["service"]
    node_list = _nodes_of_service(client, service, params) if service else _all_nodes(client, params)
    if not node_list:
        call.print_error("No nodes match the given query - try expanding your search.")
    if call.wants_json():
        call.print_json(node_list, implied=["detailed"])
    elif node_list:
        detailed = call.flags["detailed"]
        header = ["Node", "ID", "Address", "DC", *(["TaggedAddresses", "Meta"] if detailed else [])]
        call.print(table([header, *(_node_row(node, detailed) for node in node_list)]))


def _load_filter(call: Call) -> str:
    with failing("Could not process filter argument", Failed):
        return load_text(call.flags["filter"], call.stdin)


def _all_nodes(client: APIClient, params: Params) -> Sequence[Mapping[str, object]]:
    return client.call("GET", "/v1/catalog/nodes", params, error_prefix="Error listing nodes").objects()


def _nodes_of_service(client: APIClient, service: str, params: Params) -> Sequence[Mapping[str, object]]:
    path, error_prefix = api_path("/v1/catalog/service", service), "Error listing nodes for service"
    return client.call("GET", path, params, error_prefix=error_prefix).objects()


def _node_row(node: Mapping[str, object], detailed: bool) -> list[str]:
    id = str(node.get("ID") or "")
    row = [str(node.get("Node", "")), id, str(node.get("Address", "")), str(node.get("Datacenter", ""))]
    if detailed:
        meta = node.get("NodeMeta", node.get("Meta"))  # an instance of a service calls it NodeMeta
        return [*row, _format_pairs(node.get("TaggedAddresses")), _format_pairs(meta)]
    dash = id.find("-")
    row[1] = id[:dash] if dash > 0 else id
    return row


def _format_pairs(value: object) -> str:
    return ", ".join(f"{key}={item}" for key, item in sorted(value.items())) if isinstance(value, dict) else ""


@command(
    FORMAT_FLAG,
    Flag("node", STRING, "Only services of the node with this `id or name`."),
    Flag("node-meta", KEY_VALUES, "Only services of nodes with this metadata, `key=value`. May be repeated."),
    Flag("tags", BOOL, "Show the tags beside each service, separated by commas."),
    *HTTP_FLAGS,
    arguments=0,
)
def services(call: Call) -> None:
    """
    Usage: txconsul catalog services [options]

      Lists the services of a datacenter, by default the agent's own.

          $ txconsul catalog services

      With the tags of their instances:

          $ txconsul catalog services -tags

      Only those on one node, or on nodes with some metadata:

          $ txconsul catalog services -node=n1
          $ txconsul catalog services -node-meta=rack=r2
    """
    client, params, node = call.client(), _node_meta(call), call.flags["node"]
    tags_by_service = _services_of_node(client, node, params) if node else _all_services(client, params)
    if not tags_by_service:
        call.print_error("No services match the given query - try expanding your search.")
    names = sorted(tags_by_service)
    if call.wants_json():
        call.print_json({name: sorted(set(tags_by_service[name])) for name in names} if call.flags["tags"] else names)
    elif not call.flags["tags"]:
        for name in names:
            call.print(name)
    elif names:
        lines = (f"{name}\t{','.join(sorted(tags_by_service[name]))}" for name in names)
        call.print(align(to_bytes("\n".join(lines) + "\n")).strip())


def _all_services(client: APIClient, params: Params) -> dict[str, list[str]]:
    tags_by_service = client.call("GET", "/v1/catalog/services", params, error_prefix="Error listing services").fields()
    return {name: list(tags or ()) for name, tags in tags_by_service.items()}


def _services_of_node(client: APIClient, node: str, params: Params) -> dict[str, list[str]]:
    path = api_path("/v1/catalog/node", node)
    node_services = client.call("GET", path, params, error_prefix="Error listing services for node").fields()
    services: dict[str, list[str]] = {}
    instances = node_services.get("Services")
    for instance in instances.values() if isinstance(instances, dict) else ():
        services.setdefault(str(instance.get("Service", "")), []).extend(instance.get("Tags") or ())
    return services
