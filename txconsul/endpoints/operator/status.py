"""
Status: the leader, and the members of the Raft group.

Source: Consul's documentation of the status HTTP API.
"""

from __future__ import annotations

from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import server
from txconsul.door.server_context import ServerContext
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.raft.status import RaftStats


@server("Status.Leader", DCSpecificRequest, checks_token=False, reply=str)
def leader(server: ServerContext, request: DCSpecificRequest, authorizer: Authorizer) -> str:
    """The leader's address; empty while there is none."""
    return server.consensus.leader_address


@server("Status.Peers", DCSpecificRequest, checks_token=False)
def peers(server: ServerContext, request: DCSpecificRequest, authorizer: Authorizer) -> list[str]:
    """The addresses of all servers of the group."""
    return [member.address for member in server.consensus.configuration.servers]


@server("Status.Ping", DCSpecificRequest, checks_token=False)
def ping(server: ServerContext, request: DCSpecificRequest, authorizer: Authorizer) -> None:
    """Do nothing: other agents call this to check that the server responds."""


@server("Status.RaftStats", DCSpecificRequest, checks_token=False)
def raft_stats(server: ServerContext, request: DCSpecificRequest, authorizer: Authorizer) -> RaftStats:
    """The last log index and term of this server, for autopilot. During its start, it has no contact and no log."""
    stats = server.consensus.stats()
    if not stats:
        return RaftStats(last_contact="never", last_index=0, last_term=0)
    return RaftStats(
        last_contact=stats["last_contact"],
        last_index=int(stats["last_log_index"]),
        last_term=int(stats["last_log_term"]),
    )
