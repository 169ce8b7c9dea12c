"""C{txconsul operator raft}."""

from __future__ import annotations

lazy from pathlib import Path

from txconsul.cli.api_client import ApiError
from txconsul.cli.arguments import Arguments
from txconsul.cli.command_call import FORMAT_FLAG, Call, Failed, command
from txconsul.cli.commands.operator.raft_peers import peers_table
from txconsul.cli.go_error_messages import go_quoted
from txconsul.cli.http_flags import CLIENT_FLAGS, SERVER_FLAGS, SERVER_WRITE_FLAGS
from txconsul.errors import TxconsulError
from txconsul.language.go.flags import BOOL, KEY_VALUES, STRING, UINT, Flag
from txconsul.remedies.data_directory import choose_newest_data, continue_alone
lazy from txconsul.cli.commands.operator.raft_recovery import recover_directory, save_directory
lazy from txconsul.configuration.own_files import SECURED_AGENT_FILE
lazy from txconsul.system.owners import explain_denial
lazy from txconsul.system.paths import exists


@command(FORMAT_FLAG, *CLIENT_FLAGS, *SERVER_FLAGS)
def list_peers(call: Call) -> None:
    """
    Usage: txconsul operator raft list-peers [options]

      Lists the servers that replicate the state: the leader, the voters, and how
      far each is behind the leader. Without a leader, use -stale.
    """
    client = call.client("Error initializing client: ")
    error_prefix = "Error getting peers: Failed to retrieve raft configuration"
    configuration = client.call("GET", "/v1/operator/raft/configuration", error_prefix=error_prefix).fields()
    if call.wants_json():
        call.print_json(configuration)
    else:
        call.print(peers_table(configuration))


@command(
    Flag("address", STRING, "Address of the server, IP:port."),
    Flag("id", STRING, "ID of the server."),
    *CLIENT_FLAGS,
    *SERVER_WRITE_FLAGS,
)
def remove_peer(call: Call) -> None:
    """
    Usage: txconsul operator raft remove-peer [options]

      Removes a server from the Raft configuration, by its address or its ID, if it
      is lost for good. Autopilot adds a server again that is still a member of the
      cluster: use 'txconsul force-leave' for it.
    """
    client = call.client("Error initializing client: ")
    params = {name: call.flags[name] for name in ("address", "id") if call.flags[name]}
    if not params:
        raise Failed("Error removing peer: an address or id is required for the peer to remove")
    if len(params) > 1:
        raise Failed("Error removing peer: cannot give both an address and id")
    client.call("DELETE", "/v1/operator/raft/peer", params, error_prefix="Error removing peer")
    ((name, value),) = params.items()
    call.print(f"Removed peer with {name} {go_quoted(value)}")


_FAILED = "Error transfering leadership: Failed to transfer leadership"


@command(Flag("id", STRING, "ID of the new leader."), *CLIENT_FLAGS, *SERVER_WRITE_FLAGS)
def transfer_leader(call: Call) -> None:
    """
    Usage: txconsul operator raft transfer-leader [options]

      Transfers the leadership to the server with the given ID, or to one that is
      up to date. Writes wait for a moment, and none is lost.
    """
    client = call.client("Error initializing client: ")
    id = call.flags["id"]
    try:
        response = client.call("POST", "/v1/operator/raft/transfer-leader", {"id": id} if id else {}).fields()
    except ApiError as error:
        raise Failed(f"{_FAILED} {error}") from None
    if not response.get("Success"):
        raise Failed(_FAILED)
    call.print("Success")


@command(
    Flag("address", STRING, "With -alone: the new address of the server, IP:port, if it has changed."),
    Flag("alone", BOOL, "Make this server the only one at its next start, with all its data."),
    Flag("backend-option", KEY_VALUES, "One of the server's raft_logstore.options, as key=value. May be repeated."),
    Flag("before", UINT, "With -save: leave out the log entry with this `index`, and all later ones."),
    Flag("data-dir", STRING, "Data directory of an agent that does not run."),
    Flag("save", STRING, "Write the server's data to this snapshot `file`, without changing that data."),
    arguments=Arguments(0, tolerates=lambda words: words == ["true"]),
)
def recover(call: Call) -> None:
    """
    Usage: txconsul operator raft recover [options]

      Recovers a cluster that has lost more than half of its servers for good, and
      therefore cannot elect a leader. Stop the agents of the other servers. Then
      show on each machine how new the server's data is:

          $ txconsul operator raft recover -data-dir=/var/lib/txconsul

      Choose the server with the newest data, run this, and start its agent:

          $ txconsul operator raft recover -data-dir=/var/lib/txconsul -alone

      Then add the other servers with empty data directories, as its output says.
      With bootstrap or -secure, they would found a second cluster.

      If a log entry stops the servers at each start, save the data before that
      entry, and restore the file in a new cluster. Later writes are lost:

          $ txconsul operator raft recover -data-dir=DIR -save=FILE -before=1234
    """
    path = call.required_flag("data-dir", "Must specify -data-dir")
    if call.flags["address"] and not call.flags["alone"]:
        raise Failed("-address needs -alone")
    target = call.required_flag("save", "-save needs a file name") if "save" in call.flags.given else ""
    if target and call.flags["alone"]:
        raise Failed("-save cannot be combined with -alone")
    if "before" in call.flags.given and not (target and call.flags["before"] > 1):
        raise Failed("-before needs -save, and an index above 1")
    backend_options = call.flags["backend-option"]
    try:
        if target:
            save_directory(call, Path(path).absolute(), backend_options, Path(target).absolute())
            return
        recover_directory(call, Path(path).absolute(), backend_options)
        is_secured = exists(Path(path, SECURED_AGENT_FILE))
    except PermissionError as error:
        raise Failed(explain_denial(error.filename or path)) from None
    except (TxconsulError, OSError) as error:
        raise Failed(str(error)) from None
    text = f"Nothing was changed. {choose_newest_data()}"
    if call.flags["alone"]:
        text = continue_alone(str(Path(path, "raft", "peers.json")), is_secured=is_secured)
    call.print(text.replace(". ", ".\n"))
