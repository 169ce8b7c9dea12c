"""Remedies that add an agent to a cluster, remove one, or move one to another cluster."""

from __future__ import annotations

from collections.abc import Sequence

from txconsul.remedies.data_directory import AgentFacts, start_empty
from txconsul.remedies.wording import RemedySteps, manual, with_name

_WITHOUT_BOOTSTRAP = "with neither bootstrap nor bootstrap_expect = 1"


def removal_command(name: str = "NAME", *, is_secured: bool) -> str:
    """
    Return the command line that removes a lost agent. In a secured cluster, C{force-leave} would leave its credentials
    valid. The name is quoted for a shell, because each member of the gossip pool chooses its own name.

    >>> removal_command("a; b", is_secured=False), removal_command("-wan", is_secured=True)
    ("txconsul force-leave 'a; b'", 'txconsul operator remove-agent -- -wan')
    """
    return with_name("txconsul operator remove-agent" if is_secured else "txconsul force-leave", name)


def remove_former_server(name: str, asked: str, *, is_secured: bool) -> RemedySteps:
    """
    Return the steps for a failed server that the present servers have never known, as after a restore on new servers.

    @param asked: the agent that remembers it. The servers would refuse C{force-leave} for an unknown name.
    """
    command = removal_command(name, is_secured=is_secured)
    return RemedySteps(
        f"The present servers do not know {name}, so it may have data that they lack. Check their data before you "
        f"delete its directory, and see {manual('troubleshooting.md', 'Two clusters in one datacenter')} before you "
        f"start it. If it is no longer needed{'' if is_secured else f', run at {asked}'}: {command}",
        (command,),
    )


def remove_peer(address: str, *, is_secured: bool) -> RemedySteps:
    """Return the steps for a server that is in the Raft group, but not in the gossip pool. Its name is unknown."""
    command = f"txconsul operator raft remove-peer -address={address}"
    text = f"Start it. If it will not come back, the leader removes it, or you can: {command}"
    if is_secured:
        text += f". Its credentials stay valid until you also run '{removal_command(is_secured=True)}'."
    return RemedySteps(text, (command,))


def remove_running_server() -> str:
    """Return the step that removes a server which runs. Unlike a mere stop, it makes the quorum smaller first."""
    return 'To remove a running server, run "txconsul leave" there'


def replace_lost_zone(names: Sequence[str], *, is_secured: bool) -> RemedySteps:
    """Return the steps for a redundancy zone whose servers, C{names}, have all failed."""
    commands = tuple([removal_command(name, is_secured=is_secured) for name in names])
    start = f"Start a server in this zone. {add_server(is_secured=is_secured)}"
    return RemedySteps(f"{start} If the zone is no longer used: {'; '.join(commands)}", commands)


def add_server(*, is_secured: bool) -> str:
    """Return what a new server needs, so that it joins the cluster and founds none of its own."""
    if is_secured:
        return "A new server needs an invitation from txconsul invite create -server, and must start without -secure."
    return f"A new server needs retry_join, and must start {_WITHOUT_BOOTSTRAP}."


def form_cluster(*, is_secured: bool) -> str:
    """Return the steps for servers that know no voter. They may be new ones that are cut off from their cluster."""
    if is_secured:
        return (
            "Start the other servers: the leader adds an invited server to its Raft group. If they run, ask one of "
            "them. If this server has its node-id or raft/ from another one, put back the right files."
        )
    return (
        "If the cluster exists already, start its servers, and check retry_join and the network to them. Only for a "
        "new, empty cluster: set bootstrap_expect to the number of servers, start as many, and check retry_join."
    )


def regain_quorum() -> str:
    """
    Return the steps for servers without a majority. An agent in the smaller part of a split network sees the same, and
    a recovery there would lose writes.
    """
    return (
        "Start the missing servers. If they run, ask one of them: the network may be split, and they may have a "
        f"leader. Only if their data is lost, see {manual('troubleshooting.md', 'Most servers are lost')}."
    )


def end_second_bootstrap(name: str, other: str) -> str:
    """Return the steps for two servers that are both in bootstrap mode."""
    return f"Start {name} or {other} {_WITHOUT_BOOTSTRAP}, and with retry_join"


def merge_clusters(*, is_secured: bool | None = None) -> str:
    """
    Return the steps for servers of one datacenter that form several clusters.

    @param is_secured: None if that is unknown.
    """
    expect = "" if is_secured else "Leave out a higher bootstrap_expect too, or they may found a cluster together. "
    return (
        "Only if the clusters were meant to be one: choose the one whose data you keep, and stop all servers of the "
        f"other one. Then do this for each of those. {start_empty(AgentFacts(is_secured=is_secured))} "
        f"{expect}See {manual('troubleshooting.md', 'Two clusters in one datacenter')}."
    )


def move_agent(*, is_secured: bool) -> str:
    """
    Return the steps that move an agent to another cluster.

    @param is_secured: it has an invitation of that cluster. Otherwise, its log names an address there.
    """
    if is_secured:
        return (
            f"To move it, run '{removal_command(is_secured=True)}' in its present cluster. Then stop it, move its data "
            "directory to a safe place, and start it with that invitation, and without -secure."
        )
    return (
        "To move a client agent at once, run 'txconsul join' there with that address. Move a server only if its own "
        f"cluster can do without it, and the other one has a leader: {start_empty(AgentFacts(is_secured=False))}"
    )


def separate_from_former_servers(*, is_server: bool) -> str:
    """Return the steps for an agent that has changed its cluster, and remembers the earlier servers as failed."""
    forget = "txconsul force-leave -prune NAME"
    if is_server:
        return f"Both clusters can keep their data. Run '{forget}' here for each such failed server."
    return (
        "The servers need no change. To move this agent back, run 'txconsul leave' here, let its retry_join lead only "
        "to its former cluster, and start it without -rejoin. Joining it while it runs would merge the gossip pools. "
        f"If it should stay, run '{forget}' here for each of its former servers."
    )


def rename_datacenter(name: str) -> str:
    """
    Return the steps for several clusters in the WAN pool that have the datacenter name C{name}.

    While the pool has a renamed server under its former name too, that server forwards requests for C{name} to itself.
    """
    forget = with_name("txconsul force-leave -wan -prune", f"NODE.{name}")
    return (
        f"Stop the servers of the cluster that should not be {name}, and keep their data. When 'txconsul members -wan' "
        f"at a running server shows them as failed, run '{forget}' there for each. If it is another site, give all its "
        "agents another name in the setting datacenter before you start them again. With verify_server_hostname, its "
        "servers also need certificates for that name."
    )


def find_missing_agent(name: str, *, is_secured: bool) -> RemedySteps:
    """Return the steps for agents that have not joined since a start of the servers, a restore, or their admission."""
    command = removal_command(name, is_secured=is_secured)
    return RemedySteps(
        "Check that each such agent runs, and reaches the servers' ports. If the servers have new addresses, set "
        f"retry_join there to one of them, and restart it. If it will not come back: {command}",
        (command,),
    )


def replace_copied_agent(*, is_secured: bool) -> str:
    """Return the steps for an agent that runs on a copy of another agent's data directory."""
    steps = "Stop the copy, move its data directory away, and start it with a name of its own"
    if not is_secured:
        return f"{steps}, and without the original's node_id. If it is a server, start it {_WITHOUT_BOOTSTRAP}."
    return (
        f"{steps} and a new invitation, and without -secure. Both have the same key. So if others may have the copy, "
        f"first run '{removal_command(is_secured=True)}' for the original, which then needs the same steps."
    )
