"""
Status: the leader, and the members of the Raft group.

Source: Consul's documentation of the status HTTP API.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from twisted.internet.defer import Deferred

from txconsul.door.agent_context import require_part
from txconsul.door.authorizer import Authorizer
from txconsul.door.door_context import DoorContext
from txconsul.door.method_registry import Rule, server
from txconsul.errors import InvalidRequest, NotReadyForConsistentReads
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.operator.link_measurements import LARGE_BYTES, EchoMessage
from txconsul.records.operator.probes import CommittedEntry
from txconsul.records.raft.status import LoadReport, LoadRequest, RaftStats, ReadIndex, ReadIndexRequest, ServerIdentity

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext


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


@server("Status.Echo", EchoMessage, checks_token=False, reply=str)
def echo(server: ServerContext, request: EchoMessage, authorizer: Authorizer) -> str:
    """Return the request's text, so that the doctor sees whether large messages pass in both directions."""
    if len(request.text) > LARGE_BYTES:
        raise InvalidRequest(f"the text has more than {LARGE_BYTES} characters")
    return request.text


@server("Status.Identity", DCSpecificRequest, checks_token=False, reply=ServerIdentity)
def identity(server: ServerContext, request: DCSpecificRequest, authorizer: Authorizer) -> ServerIdentity:
    """Which server this is. The servers of a secured cluster ask for that, since any member can forge gossip."""
    return server.identity()


@server("Status.RaftStats", DCSpecificRequest, checks_token=False)
def raft_stats(server: ServerContext, request: DCSpecificRequest, authorizer: Authorizer) -> RaftStats:
    """
    Return this server's last log index and term, for autopilot. A starting server reports no contact and no log. A
    healthy server reports no contact while a leader would wrongly promote it.
    """
    stats = server.consensus.stats()
    if not stats:
        return RaftStats(last_contact="never", last_index=0, last_term=0, is_starting=True)
    return RaftStats(
        last_contact="never" if server.risks_promotion() else stats["last_contact"],
        last_index=int(stats["last_log_index"]),
        last_term=int(stats["last_log_term"]),
        leader_id=server.consensus.leader_id,
        group_id=server.consensus.group_id,
        servers=tuple([member.id for member in server.consensus.configuration.servers]),
        is_frozen=server.consensus.is_frozen(),
        missing_in_gossip=server.autopilot.missing_in_gossip(),
    )


@server("Status.Load", LoadRequest, checks_token=False, reply=LoadReport)
def load(server: ServerContext, request: LoadRequest, authorizer: Authorizer) -> Deferred[LoadReport]:
    """Return whether this server, or the one that it forwards to, is busy. All callers share the measurements."""
    return server.load.measure(request.destination).addCallback(
        lambda is_busy: LoadReport(is_busy=is_busy, shortage=server.load.shortage)
    )


@server("Status.Commit", DCSpecificRequest, checks_token=False, reply=CommittedEntry)
def commit(server: ServerContext, request: DCSpecificRequest, authorizer: Authorizer) -> Deferred[CommittedEntry]:
    """
    Show that this leader commits entries, for the probes of its followers. This changes no state, and all callers
    share at most one barrier each second.
    """
    return require_part(server.agent.examiner, "The agent is still starting").probe_commit()


@server("Status.ReadIndex", ReadIndexRequest, checks_token=False, reply=ReadIndex)
def read_index(
    server: ServerContext, request: ReadIndexRequest, authorizer: Authorizer
) -> ReadIndex | Deferred[ReadIndex]:
    """
    Return the index up to which a follower must apply the log before it reads, once the leader could serve the read
    itself. This call is never forwarded or held: after an error, the follower forwards its reads.
    """
    consensus, term = server.consensus, server.consensus.term

    def applied_entry(_: object = None) -> ReadIndex:
        if not server.status.is_leader or consensus.term != term or consensus.is_restoring:
            raise NotReadyForConsistentReads()
        return ReadIndex(index=consensus.applied_index, term=term)

    verification = consensus.verify() if request.consistent or not consensus.has_newest_state() else None
    return applied_entry() if verification is None else verification.addCallback(applied_entry)


@server("Agent.RPCMethods", DCSpecificRequest, Rule.AGENT)
def may_list_methods(server: DoorContext, request: DCSpecificRequest, authorizer: Authorizer) -> None:
    """Check the permission for the names of the RPC methods, which only the layer above knows."""
    authorizer.require("read", "operator")
