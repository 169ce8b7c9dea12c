"""Where simulated agents belong, and what they know of each other."""

from collections.abc import Iterable
from socket import inet_aton

from txconsul.serf.messages import MemberStatus
from txconsul.swim.messages import MemberState
from txconsul.testing.memory_agent import MemoryAgent


def datacenter_of(agent: MemoryAgent) -> str:
    """The datacenter of an agent."""
    return str(agent.configuration["datacenter"])


def suspected_members(agent: MemoryAgent, expected: Iterable[MemoryAgent]) -> list[str]:
    """The names of the expected agents that an agent suspects in one of its pools. They still count as alive."""
    pools = () if agent.agent is None else (agent.agent.pools.lan, agent.agent.pools.wan)
    members = [member for pool in pools if pool is not None and pool.running for member in pool.core.swim.members]
    suspected = {member.name.partition(".")[0] for member in members if member.state is MemberState.SUSPECT}
    return [other.name for other in expected if other.name in suspected]


def missing_members(agent: MemoryAgent, expected: Iterable[MemoryAgent], *, wan: bool = False) -> list[str]:
    """The names of the expected agents that an agent's pool does not have as alive, at their present address."""
    pool = None if agent.agent is None else agent.agent.pools.wan if wan else agent.agent.pools.lan
    members = pool.core.members if pool is not None and pool.running else ()
    alive = {
        (member.name.partition(".")[0], member.addr[-4:]) for member in members if member.status is MemberStatus.ALIVE
    }
    return [other.name for other in expected if (other.name, inet_aton(other.address)) not in alive]
