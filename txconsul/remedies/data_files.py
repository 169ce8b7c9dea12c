"""Remedies that put back, correct or delete single files of a data directory."""

from __future__ import annotations

from txconsul.remedies.wording import manual

_PROTECTION = "the file 'protection' in its data directory"


def confirm_change(protection: str = _PROTECTION) -> str:
    """Return the steps that end a warning about less protection than before."""
    return f"If you have meant this, delete {protection} and run 'txconsul reload' there."


def put_back_protection() -> str:
    """Return the steps for an agent whose ACLs, TLS or gossip encryption are weaker than before."""
    return "If a file is missing, empty or from another machine, put back the right one, and restart the agent."


def put_back_authority() -> str:
    """Return the steps for an agent that trusts none of its earlier CAs."""
    return "If ca_file or ca_path is from another cluster, put back the right one, and reload the agent."


def put_back_management_token() -> str:
    """Return the steps for a server with another initial management token. Each new leader stores its own again."""
    return "If its file is from another cluster, put back the right one, restart the agent, and then delete that token."


def run_as_server_again() -> str:
    """Return the steps for a client agent that runs on a server's data directory."""
    return "Set server = true, and restart the agent."


def register_again() -> str:
    """Return the steps for a registration whose file is damaged."""
    return "Register the service or check again. If it is not needed any more, delete the file, and restart the agent."


def put_back_own_id() -> str:
    """Return the steps for a server whose Raft group lacks its ID."""
    return (
        "If the server is new or was removed, it waits until a leader adds it. Otherwise its file node-id, its setting"
        " node_id or its folder raft/ is that of another server: stop it, and put back the right one."
    )


def correct_node_id(node_id: str, progress: str) -> str:
    """Return the steps for a server whose C{node_id} is not the one in the file C{progress}."""
    return f"Write the right ID into node-id; or, if {node_id} is right, delete only {progress}"


def put_back_raft_files(progress: str) -> str:
    """Return the steps for Raft data that is older than the file C{progress} says, or from elsewhere."""
    return (
        "Put back the right files. If that file is the wrong one, or a single server is to go on with the data as it"
        f" is, delete only {progress}"
    )


def remove_copied_snapshot() -> str:
    """Return the step for a snapshot that does not belong to the server's other files."""
    return (
        "If the snapshot was copied here, move it out of the data directory; 'txconsul snapshot restore' loads the data"
        " of another cluster"
    )


def repair_late_disk(group_id: str, progress: str, *, is_vote_renamed: bool) -> str:
    """Return the steps for a disk that release 0.12.0 wrote to after a late mount. The arguments are paths."""
    first = "rename the file back to vote" if is_vote_renamed else "keep the snapshot"
    return (
        f"{first}, and delete {group_id} and {progress}. With an outdated copy, that loses acknowledged writes;"
        f" {manual('troubleshooting.md', 'A disk is mounted late')} tells the two apart"
    )


def bring_back_log(copy: str) -> str:
    """Return the steps that bring back the Raft data in C{copy}, which a start has set aside."""
    return f"stop the server, move raft/ and raft-progress out of the data directory, and rename {copy} to raft"


def settle_set_aside_log(copy: str = "that folder") -> str:
    """Return the steps for a running server that has set its log aside in the folder C{copy}."""
    return (
        "If the server had stopped while it received or restored that snapshot, or if it has a leader among other"
        f" servers, delete that folder. Otherwise, if the snapshot was copied there by mistake, {bring_back_log(copy)}."
    )


def delete_format_file() -> str:
    """Return the step for a damaged file C{format}."""
    return "If no newer txconsul has used this directory, delete only this file"


def write_peers_file() -> str:
    """Return the text of C{raft/peers.info}, which says how several servers continue after the loss of a majority."""
    return """\
A file peers.json in this directory defines the members of the Raft group at the server's next start. Use it only if
half or more of the voters are lost for good. Servers that are only cut off may have a leader, and this file would then
make a second cluster.

First stop every server of the group. Then copy the same file to each server that remains. It is a list with the id,
address and suffrage of every remaining server:

  [
    {"id": "adf4238a-882b-9ddc-4a9d-5b6758e4159e", "address": "10.1.0.1:8300", "non_voter": false},
    {"id": "8b6dda82-3103-11e7-93ae-92361f002671", "address": "10.1.0.2:8300", "non_voter": false}
  ]

The id is in the file node-id of the server's data directory. "non_voter" is optional. After the recovery, all log
entries of a server count as committed, even those that no other server had. The file is deleted after use.

'txconsul operator raft recover' writes the file for a single server, to which the others are then added as new ones.
This avoids errors by files that differ.
"""
