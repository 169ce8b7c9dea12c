"""Remedies that give up or replace a whole data directory."""

from __future__ import annotations

from typing import NamedTuple

from txconsul.remedies.wording import manual, with_name

_MOST_ARE_LOST = manual("troubleshooting.md", "Most servers are lost")
_RESTORE_SECURED = manual("backups.md", "Secured clusters")


class AgentFacts(NamedTuple):
    """
    What decides the steps for one agent. None means unknown: the steps then cover both cases.

    @ivar name: its node name; empty if that is unknown.
    @ivar bootstraps: it elects itself if it has no data, as with C{bootstrap} or C{bootstrap_expect = 1}.
    """

    name: str = ""
    is_server: bool = True
    is_secured: bool | None = None
    bootstraps: bool | None = None
    has_gossip_key: bool | None = None


#: A server of which nothing else is known.
ANY_SERVER = AgentFacts()


def start_empty(agent: AgentFacts = ANY_SERVER) -> str:
    """
    Return the steps by which an agent joins a cluster with an empty data directory, and founds none of its own.

    They are sentences about "it". The caller first names the agent, and says that the cluster must have a leader.
    """
    remove = with_name("txconsul operator remove-agent", agent.name or "NAME")
    invite = "txconsul invite create -server" if agent.is_server else "txconsul invite create"
    secured = (
        f"run '{remove}' at a running server of its datacenter, if it is known there, and after that '{invite}'. Start"
        " it with that invitation in -invitation-file"
    ) + (", and without -secure, which founds a second cluster." if agent.is_server else ".")
    plain = "start it with a retry_join that names a running server of the cluster"
    if agent.is_server and agent.bootstraps is not False:
        plain += ", and with neither bootstrap nor bootstrap_expect = 1, which would found a second, empty cluster"
    if agent.has_gossip_key is not False:
        condition = "It" if agent.has_gossip_key else "If gossip is encrypted, it"
        plain += f". {condition} needs the present gossip key in encrypt"
    steps = {True: secured, False: f"{plain}.", None: f"{plain}. In a secured cluster, instead {secured}"}
    return (
        f"Stop it, and move its data directory to a safe place. Then {steps[agent.is_secured]} Tokens and services that"
        " it got through its HTTP API must be set again."
    )


def replace_unusable_data(agent: AgentFacts) -> str:
    """Return the steps for an agent that cannot start with its data, if the right files cannot be put back."""
    if not agent.is_server:
        return f"Without the right files, this agent needs an empty data directory. {start_empty(agent)}"
    setting = "as it is configured now" if agent.bootstraps else "with bootstrap_expect = 1"
    restore = f"start it {setting}, and use 'txconsul snapshot restore'"
    return (
        "Do not delete the data directory: it may have the only copy of some data. If the other servers have a leader,"
        f" this server can get their data. {start_empty(agent)} If they cannot elect one, see {_MOST_ARE_LOST}. If this"
        " is the only server, move the directory away too; then put back a copy of the whole directory, or"
        f" {f'restore a snapshot as in {_RESTORE_SECURED}' if agent.is_secured else restore}."
    )


def return_after_absence(agent: AgentFacts, path: str) -> str:
    """Return the steps for a server that was away for too long. The file C{path} says when it last ran."""
    return (
        f"To start with this server's data, raise that setting or delete only the file {path}. If the other servers"
        f" have a leader and all data, let it get their data instead. {start_empty(agent)}"
    )


def choose_newest_data() -> str:
    """Return the steps by which an operator chooses the server that continues alone."""
    return (
        "Go on only if half or more of the voters are lost for good: servers that are only cut off may have a leader"
        " and newer writes. Run this command on each remaining server, and compare the newest entries. Choose the"
        " server with the highest term. If several servers have that term, choose the one with the highest index. Run"
        " this command there again, with -alone. A write that only the lost servers had is lost."
    )


def continue_alone(peers_file: str, *, is_secured: bool) -> str:
    """Return the steps after C{recover -alone} has written C{peers_file}."""
    order = " Each removal deletes all open invitations, so remove all these servers first." if is_secured else ""
    return (
        f"If the other servers are only cut off, delete {peers_file} now, or this server founds a second cluster."
        " Otherwise start this server's agent, and wait until it leads. It keeps all its data, and is the only voter."
        " Then add each other server, old or new, as follows: servers that keep their old data could elect a leader"
        f" among themselves. {start_empty(AgentFacts(is_secured=is_secured))}{order} Each server gets the data from the"
        " leader, and can vote after about 10 seconds. 'txconsul operator raft list-peers' shows which servers vote."
        f" See also {_MOST_ARE_LOST}."
    )


def outlast_failed_entry() -> str:
    """Return the advice for servers that a log entry stops at each start."""
    return (
        "Keep the data directories of all servers. Start them with a corrected release, which loses nothing. If you"
        f" cannot wait, follow {manual('troubleshooting.md', 'A log entry stops the servers')}: 'txconsul operator raft"
        " recover -save' saves the data, but without the writes from that entry on."
    )


def regain_raft_data(protection: str = "the file 'protection' in its data directory", *, is_secured: bool) -> str:
    """Return the steps for a server that has started without its Raft data, and has not founded a cluster."""
    found = (
        f"move that directory away and follow {_RESTORE_SECURED}"
        if is_secured
        else f"stop this server, delete {protection}, and start it with bootstrap_expect = 1. When it leads, restore a"
        " snapshot"
    )
    return (
        "Start the other servers, or repair the network to them: their leader sends the data. A new cluster beside"
        " theirs would be a second one. Only if they are gone for good, put back a copy of the data directory, or"
        f" {found}."
    )


def refill_new_cluster(protection: str = "the file 'protection' in its data directory") -> str:
    """Return the steps for a server that has lost its Raft data, and has founded an empty cluster."""
    return (
        "Use 'txconsul snapshot restore', or stop all servers and put back copies of their data directories. To keep"
        f" the new, empty cluster instead, delete {protection}, and run 'txconsul reload' there."
    )


def keep_vanished_data() -> str:
    """Return the steps for a running agent whose files were deleted, replaced or given to another user."""
    return (
        "If the files are there, give them back to the agent's user (chown, chmod). Otherwise, if it is a server, first"
        " save the data with 'txconsul snapshot save FILE'. If the files were only moved within their file system, stop"
        " the agent, and move them back together with any new ones. If not, follow"
        f" {manual('troubleshooting.md', 'The data directory disappears')}: a server that is just restarted may lose"
        " the only data, or found a second cluster."
    )


def use_late_disk() -> str:
    """Return the steps for an agent whose disk was mounted after its start."""
    return (
        "If it is a server, first save its present data with 'txconsul snapshot save FILE'. Then restart the agent, and"
        " make its unit wait for the mount. If the wrong disk was mounted, unmount that instead."
    )
