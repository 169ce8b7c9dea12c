"""Finds out why the servers do not accept this agent."""

from __future__ import annotations

from collections.abc import Iterable

from twisted.internet.defer import gatherResults

from txconsul.agent.pools.pools import Pools
from txconsul.gossip.protocol import is_key_error
from txconsul.records.operator.client_problems import REFUSED_CERTIFICATE, WRONG_GOSSIP_KEY
from txconsul.serf.messages import MemberStatus
from txconsul.serf.server_members import server_of

#: Seconds for the response to a ping.
PING_SECONDS = 1.0
#: The most servers that are pinged.
_SERVERS_MAX = 5


def obstacle_in(errors: Iterable[str]) -> str:
    """The code for the errors of connections to other agents; empty if they are about neither keys nor TLS."""
    found = {
        WRONG_GOSSIP_KEY if is_key_error(error) else REFUSED_CERTIFICATE if "tls: " in error else "" for error in errors
    }
    return max(found, default="")


async def find_obstacle(pools: Pools) -> str:
    """
    If gossip has no living server, ping those that have failed, and the addresses that have refused a join.

    @return: the code that their errors show, or empty.
    """
    pool = pools.lan
    if not pools.is_lost():
        return ""
    members = {member.address: member for member in pool.core.members}
    failed = [member for member in members.values() if member.status is MemberStatus.FAILED and server_of(member)]
    targets = [(member.address, member.name) for member in failed]
    targets += [(address, "") for address in reversed(pool.refused_by) if address not in members]
    pings = [pool.ping(address, name, PING_SECONDS) for address, name in targets[:_SERVERS_MAX]]
    return obstacle_in(await gatherResults(pings))
