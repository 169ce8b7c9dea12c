"""Remedies that move, replace or delete the files of a data directory."""

from __future__ import annotations

from typing import NamedTuple

from txconsul.remedies.wording import with_name


class AgentFacts(NamedTuple):
    """
    What decides the steps for one agent. None means unknown: the step is then worded with a condition.

    @ivar name: its node name; empty if that is unknown.
    @ivar bootstraps: it elects itself if it has no data, as with C{bootstrap} or C{bootstrap_expect = 1}.
    @ivar has_encrypt: it has the setting C{encrypt}, which applies again in an empty directory.
    """

    name: str = ""
    is_server: bool = True
    is_secured: bool | None = None
    bootstraps: bool | None = None
    has_encrypt: bool | None = None


#: A server of which nothing else is known.
ANY_SERVER = AgentFacts()


def start_empty(agent: AgentFacts = ANY_SERVER) -> str:
    """
    Return the steps by which an agent joins a cluster with an empty data directory, and founds none of its own.

    They are sentences about "it". The caller first names the agent, and says that the cluster must have a leader.
    """
    move = "Stop it, and move its data directory to a safe place."
    remove = with_name("txconsul operator remove-agent", agent.name or "NAME")
    invite = "txconsul invite create -server" if agent.is_server else "txconsul invite create"
    secured = (
        f"at a running server of its datacenter, run '{remove}' if it is known there, and then '{invite}'. Start it"
        " with that invitation in -invitation-file"
    ) + (", and without -secure, which founds a second cluster." if agent.is_server else ".")
    plain = "start it with a retry_join that names a running server"
    if agent.is_server and agent.bootstraps is not False:
        plain += ", and with neither bootstrap nor bootstrap_expect = 1, which found a second, empty cluster"
    if agent.has_encrypt is not False:
        plain += ". If the gossip key was ever changed, it needs the present one in encrypt"
    if agent.is_secured is None:
        return f"{move} Then {plain}. In a secured cluster, do this instead: {secured}"
    return f"{move} Then, {secured}" if agent.is_secured else f"{move} Then {plain}."
