"""Finds out why the servers do not accept this agent, or cannot reach it."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import islice

from twisted.internet.defer import gatherResults
from twisted.internet.task import deferLater

from txconsul.agent.pools.pools import Pools
from txconsul.errors import is_tls_error
from txconsul.gossip.pool import GossipPool
from txconsul.gossip.protocol import is_key_error
from txconsul.records.operator.client_problems import REFUSED_CERTIFICATE, WRONG_ADDRESS, WRONG_GOSSIP_KEY
from txconsul.serf.messages import MemberStatus
from txconsul.serf.server_members import server_of
from txconsul.swim.members import Address

#: Seconds for the response to a ping.
PING_SECONDS = 1.0
#: Seconds by which the response to a packet may come after that over a stream.
_PACKET_SECONDS = 0.3
#: The most members that are pinged.
_SERVERS_MAX = 5


def obstacle_in(errors: Iterable[str]) -> str:
    """
    Search the texts of connection errors for a wrong gossip key or a refused certificate, and return the doctor's code
    for that problem.

    Return an empty string if the texts show neither problem.
    """
    found = {
        WRONG_GOSSIP_KEY if is_key_error(error) else REFUSED_CERTIFICATE if is_tls_error(error) else ""
        for error in errors
    }
    return max(found, default="")


async def find_obstacle(pools: Pools) -> str:
    """
    Find out what keeps this agent out of the cluster: a wrong gossip key, a refused certificate or a wrong advertised
    address.

    @return: the doctor's code for that problem, or an empty string if none is found.
    """
    pool = pools.lan
    if not pools.is_lost():
        return WRONG_ADDRESS if await _has_wrong_address(pool) else ""
    # Gossip has no living server. Ping the failed servers and the addresses that have refused a join: their errors may
    # show a wrong gossip key or a refused certificate.
    members = {member.address: member for member in pool.core.members}
    failed = [member for member in members.values() if member.status is MemberStatus.FAILED and server_of(member)]
    targets = [(member.address, member.name) for member in failed]
    targets += [(address, "") for address in reversed(pool.refused_by) if address not in members]
    pings = [pool.ping(address, name, PING_SECONDS) for address, name in targets[:_SERVERS_MAX]]
    return obstacle_in(await gatherResults(pings, consumeErrors=True))


async def _has_wrong_address(pool: GossipPool) -> bool:
    """
    Return whether other members respond over a stream, but none by a packet, and this agent is not at its advertised
    address. Replies to packets go there. Not finding itself there proves nothing alone: a NAT may not loop back.
    """
    core = pool.core
    if not core.swim.unanswered or core.is_leaving:
        return False
    living = (member for member in core.members if member.status is MemberStatus.ALIVE and member.name != core.name)
    members, responded = list(islice(living, _SERVERS_MAX)), set[Address]()
    pool.do(lambda node, now: node.ping_members(members, now + PING_SECONDS + _PACKET_SECONDS, responded, now))
    targets = [(core.swim.me.address, core.name), *[(member.address, member.name) for member in members]]
    own, *others = await gatherResults([pool.locate(*target, PING_SECONDS) for target in targets], consumeErrors=True)
    if own is not None or not any(others):
        return False
    await deferLater(pool.clock, _PACKET_SECONDS)
    return not responded
