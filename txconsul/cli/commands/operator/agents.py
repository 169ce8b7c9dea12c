"""C{txconsul operator list-agents}, C{remove-agent} and C{rotate-authority}."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from time import sleep
from typing import Any

from txconsul.cli.api_client import APIClient
from txconsul.cli.command_call import FORMAT_FLAG, Call, Failed, command
from txconsul.cli.http_flags import CLIENT_FLAGS, SERVER_FLAGS, SERVER_WRITE_FLAGS
from txconsul.cli.tables import table
from txconsul.language.go.flags import BOOL, Flag
from txconsul.records.codec.apipath import api_path
from txconsul.remedies.invitations import delete_open_invitation, replace_known_secrets

_STATUS_PATH = "/v1/operator/authority"
#: Seconds between two requests for the progress, and the most requests.
_PAUSE, _ATTEMPTS = 0.25, 1200
#: The most errors in a row while the command waits, as during an election.
_ERRORS_MAX = 4
#: How often it asks whether the other datacenters have confirmed a change.
_CONFIRMATION_ATTEMPTS = 20

_OPEN_INVITATION = "Warning: that machine can return with its invitation, which is still open ({Used} of {Uses} used)."


@command(
    FORMAT_FLAG,
    *CLIENT_FLAGS,
    *SERVER_FLAGS,
    arguments=0,
)
def list_agents(call: Call) -> None:
    """
    Usage: txconsul operator list-agents [options]

      Lists the agents that a secured datacenter has admitted. An agent that has
      failed or left keeps its name and its tokens until "txconsul operator
      remove-agent". One is "unseen" if it has not joined since its admission, a
      start of the servers, or a restore. The token needs acl:read.
    """
    as_json = call.wants_json()
    agents = call.client().call("GET", "/v1/operator/agents", error_prefix="Error listing the agents").objects()
    if as_json:
        call.print_json(agents)
        return
    fields = ("Name", "Role", "Status", "NodeID", "CreateTime")
    rows = [tuple(str(agent.get(name)) for name in fields) for agent in agents]
    call.print(table([("Node", "Role", "Status", "ID", "Admitted"), *rows]))


@command(*CLIENT_FLAGS, *SERVER_WRITE_FLAGS, arguments=1)
def remove_agent(call: Call) -> None:
    """
    Usage: txconsul operator remove-agent [options] NAME

      Shuts an agent out of a secured cluster, whether it runs or not. Its tokens
      and its certificate stop working, it leaves the catalog, and its name is free
      for a new invitation. The token needs acl:write.

      A server also leaves Raft; that is refused if the others would have no
      quorum. It knew the key of the agents' CA, so its datacenter gets a new
      root, the earlier roots are distrusted, and open invitations are deleted.

      The output says what else that machine knew, and how to replace it. A client
      agent's invitation stays valid if it has uses left, and the output names it.
    """
    if not call.rest or not call.rest[0]:
        raise Failed('Must specify the name of a node, as "txconsul operator list-agents" shows it')
    client = call.client()
    contacted_agent, path = _asked_agent(client), api_path("/v1/operator/agent", call.rest[0])
    agent = client.call("DELETE", path, error_prefix="Error removing the agent").fields()
    name, datacenter, is_server = agent.get("Name"), str(agent.get("Datacenter")), agent.get("Role") == "server"
    subject = f"{'server' if is_server else 'client agent'} {name} from datacenter {datacenter}"

    def is_done(status: Mapping[str, Any]) -> bool:
        return name not in (status.get("Removing") or ()) and not (is_server and status.get("Distrusting"))

    try:
        if contacted_agent == (name, datacenter):
            raise Failed("it is the removed one")
        status = _wait(client, datacenter, is_done)
    except Failed as error:
        call.print(f"Began to remove the {subject}. The servers finish that by themselves.")
        call.print_error(f"This agent cannot show the progress: {error}")
        call.print_error('Run "txconsul operator list-agents" at another agent.')
    else:
        call.print(f"Removed the {subject}. Its tokens and its certificate no longer work.")
        if is_server:
            _warn_of_unconfirmed(call, client, status)
    if is_server and agent.get("WasShutOut"):
        call.print(
            "A restore or an earlier removal had already shut it out, and ended the roots and invitations that it"
            " knew. The present ones stay valid."
        )
    elif is_server:
        call.print(
            "It knew the key of the agents' CA. So there is a new root, the earlier roots are distrusted, and"
            " open invitations are deleted.\nHTTPS clients with a copy of secure/ca.pem need the new file."
        )
    call.print(replace_known_secrets(datacenter, is_server=is_server))
    invitations: Any = agent.get("OpenInvitations")
    for invitation in invitations or ():
        call.print(_OPEN_INVITATION.format(**invitation))
        call.print(delete_open_invitation(invitation["Datacenter"], invitation["ID"]))


def _asked_agent(client: APIClient) -> tuple[str, str] | None:
    """The node name and the datacenter of the agent that gets the requests; None if the token may not read them."""
    try:
        config: Any = client.call("GET", "/v1/agent/self").fields().get("Config") or {}
    except Failed:
        return None
    return config.get("NodeName"), config.get("Datacenter")


@command(
    Flag("distrust", BOOL, "Distrust the earlier roots within seconds, and delete all open invitations."),
    *CLIENT_FLAGS,
    *SERVER_WRITE_FLAGS,
    arguments=0,
)
def rotate_authority(call: Call) -> None:
    """
    Usage: txconsul operator rotate-authority [options]

      Gives the agents of a secured cluster a new root and new certificates, in all
      datacenters or in that of -datacenter. No request fails. The token needs
      acl:write. The mesh has another CA: see "txconsul connect ca".

      The earlier root stays trusted for 30 days. If its key may be known to others,
      for example from a snapshot, use -distrust.
    """
    client, distrusts = call.client(), call.flags["distrust"]
    failed = []
    for datacenter in [call.flags["datacenter"]] if call.flags["datacenter"] else _datacenters(client):
        params = {"dc": datacenter, **({"distrust": ""} if distrusts else {})}
        error_prefix = f"Error rotating the CA of {datacenter}"
        try:
            status: Any = client.call("PUT", f"{_STATUS_PATH}/rotate", params, error_prefix=error_prefix).fields()
            if distrusts:
                status = _wait(client, datacenter, lambda status: not status.get("Distrusting"))
        except Failed as error:
            call.print_error(str(error))
            failed.append(datacenter)
            continue
        *earlier, active = status["Roots"]
        trust = (
            f"The earlier root is trusted until {earlier[-1]['TrustedUntil']}." if earlier else "No other is trusted."
        )
        call.print(f"Datacenter {datacenter} has the new root {active['Fingerprint'][:16]}. {trust}")
        if distrusts:
            _warn_of_unconfirmed(call, client, status)
    if failed:
        raise Failed(f"Repeat the command with -datacenter for: {', '.join(failed)}")
    call.print(
        "Agents get new certificates by themselves. HTTPS clients with a copy of secure/ca.pem need the new file."
    )


def _datacenters(client: APIClient) -> list[str]:
    """All datacenters, also those that gossip no longer has."""
    status: Any = client.call("GET", _STATUS_PATH, error_prefix="Error rotating the CA").fields()
    return [status["Datacenter"], *(status.get("OtherDatacenters") or ())]


def _wait(
    client: APIClient, datacenter: str, is_done: Callable[[Mapping[str, Any]], bool], attempts: int = _ATTEMPTS
) -> Mapping[str, Any]:
    """
    Request the status of a datacenter's authority until a condition holds, and return it.

    @raise Failed: that takes too long, or the requests keep failing.
    """
    errors = 0
    for _ in range(attempts):
        try:
            status = client.call("GET", _STATUS_PATH, {"dc": datacenter}).fields()
        except Failed:
            if (errors := errors + 1) >= _ERRORS_MAX:
                raise
        else:
            errors = 0
            if is_done(status):
                return status
        sleep(_PAUSE)
    raise Failed(f'The leader of {datacenter} has not finished yet. "txconsul doctor" shows why.')


def _warn_of_unconfirmed(call: Call, client: APIClient, status: Mapping[str, Any]) -> None:
    """Wait briefly for other datacenters to confirm that they distrust the old roots, and warn of any that do not."""
    late = [*(status.get("UnconfirmedDatacenters") or ())]

    def is_confirmed(status: Mapping[str, Any]) -> bool:
        late[:] = status.get("UnconfirmedDatacenters") or ()
        return not late

    try:
        if late:
            _wait(client, status["Datacenter"], is_confirmed, _CONFIRMATION_ATTEMPTS)
    except Failed:
        call.print_error(
            f"Warning: these datacenters have not confirmed the distrust: {', '.join(late)}."
            " They accept the earlier roots until they can be reached again."
        )
