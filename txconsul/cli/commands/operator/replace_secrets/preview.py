"""Finds what prevents a replacement, and what it would stop on purpose. It changes nothing."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

from txconsul.cli.api_client import APIClient, ApiError, StatusError
from txconsul.cli.command_call import Call, Failed
from txconsul.cli.commands.acl.old_tokens import Status, read_status
from txconsul.cli.commands.operator.replace_secrets.wording import first_names, listed
from txconsul.errors import is_unknown_method
from txconsul.records.secure.replacement import REPLACEMENT_RELEASE
from txconsul.serf.server_members import release_of

_USERS = "all that uses these tokens: services, proxies, Vault's secrets engine, scripts that save snapshots"
_ALWAYS = (
    "logins that give acl:write, until you write their auth method again",
    "all invitations",
    "recovery tokens of set-agent-token, and a replication token that was set by hand in a secondary datacenter",
    "agent and dns tokens of set-agent-token: agents return to those of their configuration, or else of the cluster",
    "a restore of any earlier snapshot onto new servers, also of a scheduled one: agents will not accept those servers",
)


def preview(call: Call, client: APIClient) -> tuple[Status, list[str]]:
    """
    Return the status of the primary datacenter, and a phrase for each thing that a replacement stops.

    @raise Failed: the cluster would refuse the replacement.
    """
    try:
        primary = read_status(client)
        if primary["Datacenter"] != primary["PrimaryDatacenter"]:
            primary = read_status(client, primary["PrimaryDatacenter"])
    except ApiError as error:
        raise _refusal([*_upgrades(client, error)] or [str(error)]) from None
    statuses, obstacles = [primary], list[str]()
    for name in primary["OtherDatacenters"] or ():
        try:
            statuses.append(read_status(client, name))
        except ApiError as error:
            if is_unknown_method(error):
                obstacles.append(f"the leader of {name} runs Consul or an earlier release: upgrade its servers")
            else:
                call.print_error(f"Warning: {name} deletes its tokens with acl:write when it responds again: {error}")
    if obstacles := [line for status in statuses for line in status["Obstacles"] or ()] + obstacles:
        raise _refusal(obstacles)
    tokens = [f"the token {one} of {status['Datacenter']}" for status in statuses for one in status["Writers"] or ()]
    others = [f"in {status['Datacenter']}, {one}" for status in statuses for one in status["Losses"] or ()]
    return primary, ["your token", *tokens, _USERS, *others, *_ALWAYS]


def _refusal(reasons: list[str]) -> Failed:
    return Failed(listed("Nothing was changed, because:", dict.fromkeys(reasons)))


def _upgrades(client: APIClient, error: ApiError) -> Iterator[str]:
    """Yield what must be upgraded, if an error shows that the agent or a server does not know the request."""
    lacks_route = isinstance(error, StatusError) and error.status == 404
    if not lacks_route and not is_unknown_method(error):
        return
    if lacks_route:
        yield "this agent runs Consul or an earlier release: upgrade it, or run the command at another one"
    if servers := _older_servers(client):
        yield f"these servers run Consul or an earlier release, so upgrade or remove them: {first_names(servers)}"
    elif not lacks_route:
        yield "the leader of this datacenter or of the primary runs Consul or an earlier release: upgrade all servers"


def _older_servers(client: APIClient) -> list[str]:
    """Return the servers that are too old: those of all datacenters at a server, and else those of the agent's."""
    for params in ({"wan": "1"}, {}):
        with suppress(ApiError):
            members = client.call("GET", "/v1/agent/members", params).objects()
            if servers := [member for member in members if member["Tags"].get("role") == "consul"]:
                older = (one for one in servers if release_of(one["Tags"].get("build", "")) < REPLACEMENT_RELEASE)
                return sorted(server["Name"] for server in older)
    return []
