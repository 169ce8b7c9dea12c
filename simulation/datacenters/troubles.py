"""
What is wrong in a simulated federation, and when. The rules use it to decide what a request could expect.

A trouble of the network lasts to the end of the simulation, since TCP and gossip need time after its end.
"""

from enum import Enum, auto
from math import inf

from simulation.datacenters.federation import DATACENTERS, SimulatedFederation
from simulation.members import datacenter_of, missing_members
from txconsul.testing.memory_agent import MemoryAgent

#: A request counts as undisturbed if it starts this long after the end of a trouble.
SETTLE_SECONDS = 1.0


class Trouble(Enum):
    """A kind of trouble. Its subject is a datacenter, a server, or the two datacenters of a link."""

    #: An agent of the datacenter is down or cut off from the others, or there is no leader that all follow.
    UNHEALTHY = auto()
    #: The datacenter has no working leader.
    LEADERLESS = auto()
    #: The state of the datacenter is being replaced.
    REPLACED = auto()
    #: The state of the datacenter is that of a new cluster.
    EMPTY = auto()
    #: The server is down, is silent, has moved, or has not caught up.
    IMPAIRED = auto()
    #: The server is silent, or has moved.
    UNREACHABLE = auto()
    #: The link drops everything, at least in one direction.
    CUT = auto()
    #: A server at one end has restarted, and has not yet heard of the datacenter at the other.
    UNJOINED = auto()
    #: The link is slow, and may lose packets.
    SLOW = auto()


class Troubles:
    """
    The record of troubles. Each question has the argument C{since}, the start of a request, and is about the time from
    then until now.

    @ivar changes: how many faults have started or ended.
    """

    def __init__(self, federation: SimulatedFederation) -> None:
        self.changes = 0
        self._federation = federation
        self._clock = federation.clock
        #: When each trouble was last present.
        self._last: dict[tuple[Trouble, frozenset[str]], float] = {}
        self._terms: dict[str, int] = {}

    # ---- recording ----

    def begin(self, trouble: Trouble, *subject: str) -> None:
        """Record a trouble that lasts until L{end}, or to the end of the simulation."""
        self.changes += 1
        self._last[trouble, frozenset(subject)] = inf

    def end(self, trouble: Trouble, *subject: str) -> None:
        """Record the end of a trouble."""
        self.changes += 1
        self._last[trouble, frozenset(subject)] = self._clock.now

    def _note(self, trouble: Trouble, *subject: str) -> None:
        key = trouble, frozenset(subject)
        self._last[key] = max(self._last.get(key, -inf), self._clock.now)

    def observe(self) -> None:
        """Record the troubles that the agents have at this moment."""
        for dc in DATACENTERS:
            leader = self._federation.cluster.leader(dc)
            term = leader.agent.server.consensus.term if leader is not None and leader.agent is not None else 0
            is_led = term == self._terms.get(dc, term) and leader is not None
            self._terms[dc] = term
            behind = [server for server in self._federation.servers[dc] if not _follows(server, leader)]
            for server in behind:
                self._note(Trouble.IMPAIRED, server.name)
            if not is_led:
                self._note(Trouble.LEADERLESS, dc)
            agents = self._federation.agents[dc]
            if not is_led or behind or any(missing_members(agent, agents) for agent in agents):
                self._note(Trouble.UNHEALTHY, dc)
            for server in self._federation.servers[dc]:
                for other in _unknown_datacenters(server) if server.runs > 1 else ():
                    self._note(Trouble.UNJOINED, dc, other)

    # ---- questions ----

    def had(self, since: float, trouble: Trouble, *subject: str) -> bool:
        """Whether a trouble was present."""
        return self._last.get((trouble, frozenset(subject)), -inf) > since - SETTLE_SECONDS

    def is_healthy(self, since: float, dc: str) -> bool:
        """Whether a datacenter was healthy in itself."""
        return not (self.had(since, Trouble.UNHEALTHY, dc) or self.had(since, Trouble.REPLACED, dc))

    def impaired(self, since: float, dc: str) -> list[MemoryAgent]:
        """The servers of a datacenter that did not work for others."""
        troubles = Trouble.IMPAIRED, Trouble.UNREACHABLE
        return [s for s in self._federation.servers[dc] if any(self.had(since, kind, s.name) for kind in troubles)]

    def is_available(self, since: float, dc: str) -> bool:
        """Whether a datacenter had a leader and a server that works, and at most one server that does not."""
        if self.had(since, Trouble.LEADERLESS, dc) or self.had(since, Trouble.REPLACED, dc):
            return False
        return len(self.impaired(since, dc)) < min(2, len(self._federation.servers[dc]))

    def has_link(self, since: float, dc: str, other: str) -> bool:
        """Whether two datacenters knew of each other, and packets passed between them."""
        return not (self.had(since, Trouble.CUT, dc, other) or self.had(since, Trouble.UNJOINED, dc, other))

    def is_connected(self, since: float, dc: str, other: str) -> bool:
        """Whether two datacenters were healthy, and all their servers reached each other, if only slowly."""
        if not self.has_link(since, dc, other):
            return False
        return all(self.is_healthy(since, each) and not self.impaired(since, each) for each in (dc, other))

    def is_undisturbed(self, since: float, dc: str, other: str) -> bool:
        """Whether two datacenters were connected by a good link."""
        return self.is_connected(since, dc, other) and not self.had(since, Trouble.SLOW, dc, other)

    def primary_of(self, dc: str) -> str:
        """The datacenter that the first server of a datacenter names as the primary."""
        return str(self._federation.servers[dc][0].configuration["primary_datacenter"])

    def resolves_tokens(self, since: float, dc: str) -> bool:
        """Whether a datacenter could resolve a token without waiting."""
        if self._federation.stores_tokens(dc):
            return True
        primaries = {str(server.configuration["primary_datacenter"]) for server in self._federation.servers[dc]}
        return all(self.is_undisturbed(since, dc, primary) for primary in primaries)  # two during a promotion

    def can_send(self, since: float, agent: MemoryAgent) -> bool:
        """Whether an agent's own datacenter was no obstacle for its requests to others."""
        dc = datacenter_of(agent)
        impaired = self.impaired(since, dc)
        is_obstacle = agent in impaired if agent.is_server else bool(impaired)
        return not is_obstacle and self.is_healthy(since, dc) and self.resolves_tokens(since, dc)


def _unknown_datacenters(server: MemoryAgent) -> list[str]:
    pool = server.agent.pools.wan if server.agent is not None else None
    if pool is None or not pool.running:
        return []
    known = {member.tags.get("dc") for member in pool.core.members}
    return [dc for dc in DATACENTERS if dc not in known]


def _follows(server: MemoryAgent, leader: MemoryAgent | None) -> bool:
    if server.agent is None or leader is None:
        return False
    consensus = server.agent.server.consensus
    return consensus.leader_id == leader.node_id and consensus.core.has_caught_up()
