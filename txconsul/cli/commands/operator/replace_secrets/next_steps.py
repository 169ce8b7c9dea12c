"""
Lists what a replacement leaves to the operator.

What a leaked token has admitted has a key too, and so has got the new secrets. Only the operator can tell it apart.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from txconsul.cli.api_client import APIClient, Params, StatusError
from txconsul.cli.commands.acl.object_requests import AUTH_METHOD, TOKEN
from txconsul.cli.commands.acl.old_tokens import GRANTS, Status, old_tokens
from txconsul.cli.commands.operator.replace_secrets.wording import first_names
from txconsul.records.acl.builtin_policies import ANONYMOUS
from txconsul.records.codec.apipath import api_path
from txconsul.records.secure.cluster import SERVER
from txconsul.remedies.leaks import drop_agent_token
from txconsul.remedies.mesh import LOCK_OUT

FIRST = (
    "Now, in each datacenter: txconsul snapshot save FILE",
    "Replace the copies of secure/ca.pem. They still work, but trust a leaked root.",
    "Put the new token into the first server's management.token.",
    "If an agent's data directory has leaked, remove that agent and run this again: its key gets the new secrets.",
)
LAST = (
    "Then, when 'txconsul acl token replace -delete' has ended with status 0:",
    "  Review the changes of all authors since the leak, in each datacenter: txconsul history -since=TIME",
    "  An old token may have set an agent's tokens, such as default. At each agent, set your own again, and remove the"
    f" others: {drop_agent_token('TYPE')}",
    "  Replace the secrets in keys and config entries.",
    "  txconsul operator rotate-gossip-key",
    f"  {LOCK_OUT}",
    "  Again, in each datacenter: txconsul snapshot save FILE",
)


def in_datacenter(client: APIClient, status: Status) -> Iterator[str]:
    """Yield what the operator must check or replace in one datacenter. @raise ApiError: that cannot be read."""
    for line in (*_admitted(client, status), *_access(client, status), *_outside_secrets(client, status)):
        yield f"{status['Datacenter']}: {line}"


def _admitted(client: APIClient, status: Status) -> Iterator[str]:
    agents = client.call("GET", "/v1/operator/agents", {"dc": status["Datacenter"]}).objects()
    clients = sorted((one for one in agents if one["Role"] != SERVER), key=lambda one: one["CreateTime"], reverse=True)
    servers = [agent["Name"] for agent in agents if agent["Role"] == SERVER]
    datacenters = status["OtherDatacenters"] if status["Datacenter"] == status["PrimaryDatacenter"] else ()
    for title, names in (
        ("datacenters", ", ".join(datacenters or ())),
        ("servers", ", ".join(servers)),
        ("newest client agents", first_names([f"{agent['Name']} ({agent['CreateTime']})" for agent in clients])),
        ("agents with the name of a removed one", ", ".join(status["Readmitted"] or ())),
    ):
        if names:
            yield f"if one of these {title} is not yours, remove it and run this again: {names}"


def _access(client: APIClient, status: Status) -> Iterator[str]:
    name = status["Datacenter"]
    if name == status["PrimaryDatacenter"]:
        anonymous = client.call("GET", api_path(TOKEN.path, ANONYMOUS), {"dc": name}).fields()
        if any(anonymous.get(field) for field in GRANTS):
            yield f"check what the anonymous token may do: txconsul acl token read -expanded -accessor-id={ANONYMOUS}"
    if methods := ", ".join(method["Name"] for method in AUTH_METHOD.list_all(client, dc=name)):
        yield (
            "check the keys and binding rules of these auth methods. Write those again that are as you made them, and"
            f" delete the others, which also ends their tokens: {methods}"
        )
    if older := ", ".join(status["Older"] or ()):
        yield (
            f"at each agent of an earlier release, run {drop_agent_token('recovery')}, the same for agent and dns,"
            f" and then txconsul reload: {older}"
        )
    if count := len(old_tokens(TOKEN.list_all(client, dc=name), status)):
        tokens = "1 older token still works" if count == 1 else f"{count} older tokens still work"
        yield f"{tokens}: txconsul acl token replace -datacenter={name}"


def _outside_secrets(client: APIClient, status: Status) -> Iterator[str]:
    """Yield the secrets in a snapshot that other systems accept. They go on working, and only those can end them."""
    there, when = {"dc": status["Datacenter"]}, "when no old token is left"
    if names := ", ".join(peering["Name"] for peering in _read_if_enabled(client, "/v1/peerings", there) or ()):
        yield f"{when}, delete these peerings, and establish your own again: {names}"
    authority = _read_if_enabled(client, "/v1/connect/ca/configuration", there) or {}
    if (provider := authority.get("Provider")) not in (None, "", "consul"):
        yield (
            f"{when}, revoke the credentials of the mesh's CA provider {provider}. Set new ones, and a root with"
            " another key, by txconsul connect ca set-config. Then run connect ca distrust in place of replace-key."
        )


def _read_if_enabled(client: APIClient, path: str, params: Params) -> Any:
    """Return the JSON at a path; None if the servers have its feature turned off."""
    try:
        return client.call("GET", path, params).json()
    except StatusError as error:
        if "must be enabled" not in str(error):
            raise
        return None
