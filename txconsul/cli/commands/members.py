"""C{txconsul members}, C{join} and C{force-leave}: the members of the gossip pool."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

from txconsul.cli.api_client import APIClient, ApiError
from txconsul.cli.arguments import ADDRESSES, Arguments
from txconsul.cli.command_call import FORMAT_FLAG, Call, Failed, command, failing
from txconsul.cli.command_table import SHOW_HELP
from txconsul.cli.http_flags import CLIENT_FLAGS, PARTITION_FLAG
from txconsul.cli.tables import table
from txconsul.errors import TxconsulError
from txconsul.language.go.flags import BOOL, STRING, Flag
from txconsul.language.host_port import join_address
from txconsul.language.ip_addresses import parse_ip
from txconsul.records.codec.apipath import api_path
lazy from txconsul.language.regexp.matching import Allowance, Pattern

_ALL_SEGMENTS = "_all"
_ANY = ".*"
_NONE_FOUND = 2
#: Serf's statuses, by number.
_STATUSES = ("none", "alive", "leaving", "left", "failed")
_DEFAULT = "default"
#: The tag C{role}, and the type that is shown for it.
_TYPES = {"consul": "server", "node": "client"}
#: The tag of a server with C{dial_out} in the WAN pool.
_DIAL_OUT_TAG = "ft_do"
_ONE_NODE = "A single node name must be specified to force leave.\n"
_NOT_PERMITTED = "The token may not see any member. It needs the permission node:read."


class _Member(NamedTuple):
    """
    A member of the gossip pool, as the table shows it, and with its C{fields} from the API.

    @ivar dials_out: it or another server of its datacenter has the setting C{dial_out}.
    """

    name: str
    address: str
    status: str
    tags: dict[str, str]
    fields: Mapping[str, object]
    dials_out: bool = False


@command(
    Flag("detailed", BOOL, "Show all tags of each member."),
    Flag("filter", STRING, "Filter expression."),
    FORMAT_FLAG,
    Flag(
        "segment", STRING, "Only members of this segment. Only Consul Enterprise has segments.", default=_ALL_SEGMENTS
    ),
    Flag("status", STRING, "Only members whose status this regular expression matches.", default=_ANY),
    Flag("wan", BOOL, "List the members of the WAN pool: the servers of all datacenters."),
    *CLIENT_FLAGS,
    PARTITION_FLAG,
)
def members(call: Call) -> int | None:
    """
    Usage: txconsul members [options]

      Lists the members of the agent's gossip pool with their status: servers
      first, then clients, by name.

          $ txconsul members
          $ txconsul members -status="left|failed"

      With -wan, the column Link appears if a datacenter only dials out.
      Exit status 2 means that no member matches.
    """
    as_json = call.wants_json()
    client = call.client()
    member_list = sorted(_fetch_members(call, client), key=_sort_key)
    if as_json:
        call.print_json([member.fields for member in member_list], implied=["detailed"])
    if not member_list:
        if call.flags["status"] == _ANY and not call.flags["filter"]:  # the agent itself is always a member
            call.print_error(_why_no_members(call, client))
        return _NONE_FOUND
    if as_json:
        return None
    detailed = call.flags["detailed"]
    header = ["Node", "Address", "Status"]
    header += ["Tags"] if detailed else ["Type", "Build", "Protocol", "DC", "Partition", "Segment"]
    rows = [_table_row(member, detailed) for member in member_list]
    if not detailed and any(member.dials_out for member in member_list):  # otherwise the table is Consul's
        header.append("Link")
        for row, member in zip(rows, member_list, strict=True):
            row.append("dials-out" if member.dials_out else "open")
    call.print(table([header, *rows]))
    return None


def _why_no_members(call: Call, client: APIClient) -> str:
    if cause := client.hidden_by_outage():
        client.has_hidden_results = False  # the error replaces the warning
        return f"Error: {cause}."
    return _why_no_wan_members(call) if call.flags["wan"] else _NOT_PERMITTED


def _why_no_wan_members(call: Call) -> str:
    """Ask the agent whether it is in the WAN pool, and return why it lists no member of it."""
    try:
        agent: Any = call.client().call("GET", "/v1/agent/self").fields()
    except ApiError:
        return "Only servers are in the WAN pool. If this agent is one, the token needs the permission node:read."
    if not agent.get("Config", {}).get("Server"):
        return "This is a client agent, and only servers are in the WAN pool. Ask a server: -http-addr"
    if "serf_wan" not in agent.get("Stats", {}):
        return "This server is not in the WAN pool: its ports.serf_wan is -1."
    return _NOT_PERMITTED


def _fetch_members(call: Call, client: APIClient) -> list[_Member]:
    """The members with the status that the flags ask for."""
    status = call.flags["status"]
    pattern = None
    if status != _ANY:
        with failing("Failed to compile status regexp", TxconsulError):
            pattern = Pattern(status, Allowance())
    segment = call.flags["segment"]
    params = {"segment": segment, **({"wan": "1"} if call.flags["wan"] else {})}
    if call.flags["filter"]:
        params["filter"] = call.flags["filter"]
    members = [
        _Member(str(row.get("Name", "")), _address(row), _status(row), _tags(row.get("Tags"), segment), row)
        for row in client.call("GET", "/v1/agent/members", params, error_prefix="Error retrieving members").objects()
    ]
    closed = {one.tags.get("dc") for one in members if _DIAL_OUT_TAG in one.tags and one.status != "left"}
    members = [member._replace(dials_out=member.tags.get("dc") in closed) for member in members]
    return [member for member in members if pattern is None or pattern.search(member.status)]


def _tags(value: object, segment: str) -> dict[str, str]:
    """A member's tags, with defaults for partition and segment."""
    tags = {str(name): str(item) for name, item in value.items()} if isinstance(value, dict) else {}
    tags["ap"] = tags.get("ap") or _DEFAULT
    if tags["ap"].lower() != _DEFAULT:
        tags["segment"] = ""
    elif segment == _ALL_SEGMENTS and tags.get("role") == "consul":
        tags["segment"] = "<all>"
    else:
        tags["segment"] = tags.get("segment") or "<default>"
    return tags


def _status(member: Mapping[str, object]) -> str:
    number = member.get("Status")
    return _STATUSES[number] if isinstance(number, int) and 0 <= number < len(_STATUSES) else "none"


def _sort_key(member: _Member) -> tuple[bool, bool, str, str, str]:
    tags = member.tags
    is_server, is_default = tags.get("role") == "consul", tags["ap"] == _DEFAULT
    return not is_server, not is_default, tags["segment"], tags["ap"], member.name


def _table_row(member: _Member, detailed: bool) -> list[str]:
    tags = member.tags
    row = [member.name, member.address, member.status]
    if detailed:
        return [*row, ",".join(f"{name}={value}" for name, value in sorted(tags.items()))]
    kind = _TYPES.get(tags.get("role", ""))
    if kind is None:
        return [*row, "unknown", "", "", "", "", ""]
    build = tags.get("build", "").partition(":")[0] if tags.get("build") else "< 0.3"
    return [*row, kind, build, tags.get("vsn", ""), tags.get("dc", ""), tags["ap"], tags["segment"]]


def _address(member: Mapping[str, object]) -> str:
    host = parse_ip(str(member.get("Addr", ""))) or ""  # as Go shows an invalid address
    return join_address(host, member.get("Port", 0))


@command(
    Flag("wan", BOOL, "Join the WAN pool: the servers of all datacenters."),
    *CLIENT_FLAGS,
    PARTITION_FLAG,
    arguments=ADDRESSES,
)
def join(call: Call) -> int | None:
    """
    Usage: txconsul join [options] address ...

      Joins the agent to the cluster of the agents at these addresses. One address
      is enough; the agent learns of all other members from it.

          $ txconsul join 10.0.0.5 10.0.0.6:8301

      With -wan a server joins servers of other datacenters, at their port for
      gossip over the WAN (serf_wan).
    """
    if not call.rest:
        call.print_error("At least one address to join must be specified.\n")
        return SHOW_HELP
    client, params = call.client(), {"wan": "1"} if call.flags["wan"] else {}
    joined = 0
    for address in call.rest:
        try:
            client.call("PUT", api_path("/v1/agent/join", address), params)
        except ApiError as error:
            call.print_error(f"Error joining address '{address}': {error}")
        else:
            joined += 1
    if not joined:
        raise Failed("Failed to join any nodes.")
    call.print(f"Successfully joined cluster by contacting {joined} nodes.")
    return None


@command(
    Flag("prune", BOOL, "Remove the node from the list of members at once."),
    Flag("wan", BOOL, "Only in the WAN pool, where names are NODE.DATACENTER."),
    *CLIENT_FLAGS,
    PARTITION_FLAG,
    arguments=Arguments(1, too_many=_ONE_NODE, status=SHOW_HELP),
)
def force_leave(call: Call) -> int | None:
    """
    Usage: txconsul force-leave [options] name

      Marks a failed node as left, for nodes that do not come back. Otherwise the
      members try to reach it for 72 hours. A node that still runs joins again.
      In a secured cluster, use 'txconsul operator remove-agent' for a lost
      machine. That also ends its certificate and token.

          $ txconsul force-leave -prune web-7
    """
    if not call.rest:
        call.print_error(_ONE_NODE)
        return SHOW_HELP
    params = {name: "1" for name in ("prune", "wan") if call.flags[name]}
    call.client().call(
        "PUT", api_path("/v1/agent/force-leave", call.rest[0]), params, error_prefix="Error force leaving"
    )
    return None
