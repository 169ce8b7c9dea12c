"""
Finds agents that run twice, as when a data directory was copied with the image of a machine.

A copy has the name of a member at another address, or its node ID with another name. But so has an agent that was moved
or renamed. So a server remembers these claims, and asks all their addresses for each diagnosis.
"""

from __future__ import annotations

from functools import partial
from math import inf

from twisted.internet.defer import Deferred, gatherResults

from txconsul.features.doctor.reports.own_obstacle import PING_SECONDS
from txconsul.features.doctor.reports.problem_groups import ProblemGroups
from txconsul.gossip.pool import GossipPool
from txconsul.gossip.protocol import host_of
from txconsul.language.host_port import join_address
from txconsul.net.shared_results import SharedResults
from txconsul.records.operator.client_problems import DUPLICATE_AGENT, ClientProblem
from txconsul.serf.members import Member
from txconsul.serf.messages import MemberStatus
from txconsul.serf.server_members import server_of
from txconsul.swim.members import Address
from txconsul.swim.outputs import NameConflict

#: The most members with claims, and the most claims for each. The oldest is dropped.
MEMBERS_MAX, CLAIMS_MAX = 20, 4
#: The least seconds between two announcements. Each waits a moment, since the agent may not know the servers yet.
ANNOUNCE_SECONDS, DELAY_SECONDS = 5.0, 0.5
#: The seconds for which the responses are used.
RESULT_SECONDS = 2.0

#: An address, and the name of the agent there.
_Claim = tuple[Address, str]


class CopyAnnouncer:
    """
    Reports a name conflict: when another agent uses this agent's node name, it sends this agent's address to that agent
    and to the servers.

    Gossip members ignore a second address for a name, and do not pass it on. So in a large pool, the servers would
    otherwise not hear of the conflict.
    """

    def __init__(self, pool: GossipPool) -> None:
        """Subscribe to the name conflicts of a gossip pool."""
        self._pool = pool
        self._announced_at = -inf
        pool.on_conflict.listen(self._on_conflict)

    def _on_conflict(self, conflict: NameConflict) -> None:
        now = self._pool.clock.seconds()
        if conflict.other.name == self._pool.core.name and now >= self._announced_at + ANNOUNCE_SECONDS:
            self._announced_at = now
            announce = partial(self._announce, conflict.other.address)
            self._pool.do(lambda node, _: node.swim.alarms.set(now + DELAY_SECONDS, announce))

    def _announce(self, other: Address, now: float) -> None:
        core = self._pool.core
        if not core.is_leaving:
            servers = [server.address for server in core.members.servers() if server.name != core.name]
            core.swim.announce_to(dict.fromkeys([other, *servers]))


class CopyFinder:
    """Finds agents that run twice, from the conflicting names and node IDs that a server sees in its LAN pool."""

    def __init__(self, pool: GossipPool) -> None:
        """Begin with no suspected copies, and subscribe to the name conflicts of a gossip pool."""
        self._pool = pool
        #: By the name of the member that may have a copy.
        self._claims: dict[str, dict[_Claim, None]] = {}
        #: By node ID: the first living member that had it.
        self._names: dict[str, str] = {}
        self._results: SharedResults[list[str]] = SharedResults(pool.clock, lambda _: RESULT_SECONDS, 2 * PING_SECONDS)
        pool.on_conflict.listen(lambda seen: self._add_claim(seen.other.name, (seen.other.address, seen.other.name)))

    def on_member(self, member: Member, is_present: bool) -> None:
        """
        Track which gossip member has which node ID, to notice when two members have the same ID.

        Call this whenever a member has joined, changed or gone. L{add_to} later checks whether both members really run.
        """
        if not (id := member.tags.get("id")):
            return
        first_with_id = self._pool.core.members.get(self._names.get(id, ""))
        if first_with_id is not None and first_with_id.name != member.name and first_with_id.tags.get("id") == id:
            if is_present:
                self._add_claim(first_with_id.name, (member.address, member.name))
        elif is_present:
            self._names[id] = member.name
        else:
            self._names.pop(id, None)

    def _add_claim(self, name: str, claim: _Claim) -> None:
        claims = self._claims[name] = self._claims.pop(name, {})
        claims[claim] = claims.pop(claim, None)
        if len(claims) > CLAIMS_MAX:
            del claims[next(iter(claims))]
        if len(self._claims) > MEMBERS_MAX:
            del self._claims[next(iter(self._claims))]

    def add_to(self, groups: ProblemGroups) -> Deferred[list[None]]:
        """
        Add a problem to C{groups} for each duplicated agent, which means that several running agents have the same node
        name or node ID.
        """

        def add(addresses: list[str], name: str) -> None:
            if len(addresses) > 1:
                member = self._pool.core.members.get(name)
                is_server = member is not None and server_of(member) is not None
                groups.add(name, ClientProblem(code=DUPLICATE_AGENT), is_server=is_server, addresses=addresses)

        # Ping the addresses that have used another member's name or node ID, and see whether several respond.
        found = [self._results.get(name, partial(self._ask, name)).addCallback(add, name) for name in [*self._claims]]
        return gatherResults(found, consumeErrors=True)

    def _ask(self, name: str) -> Deferred[list[str]]:
        """Ping the member C{name} and its suspected copies, and return one address for each agent that responds."""
        member = self._pool.core.members.get(name)
        member_claims = [] if member is None else [(member.address, name)]
        self._claims[name] = {claim: None for claim in self._claims[name] if not self._has_own_id(claim, member)}
        pinged_claims = [*dict.fromkeys([*member_claims, *self._claims[name]])]

        def on_responses(located: list[Address | None]) -> list[str]:
            claims = self._claims.get(name, {})
            for claim, address in zip(pinged_claims, located, strict=True):
                if claim in member_claims or (address is None and not self._is_living(claim)):
                    claims.pop(claim, None)
            if not claims:
                self._claims.pop(name, None)
            return sorted(join_address(host_of(addr), port) for addr, port in set(filter(None, located)))

        pings = [self._pool.locate(*claim, PING_SECONDS) for claim in pinged_claims]
        return gatherResults(pings, consumeErrors=True).addCallback(on_responses)

    def _has_own_id(self, claim: _Claim, member: Member | None) -> bool:
        """Whether a claim is of another member that no longer has the node ID of C{member}."""
        other = self._pool.core.members.get(claim[1])
        return member is not None and other is not None and other.tags.get("id") != member.tags.get("id")

    def _is_living(self, claim: _Claim) -> bool:
        """Whether a claim is of a living member. That does not join again after a quick restart."""
        member = self._pool.core.members.get(claim[1])
        return member is not None and member.address == claim[0] and member.status is MemberStatus.ALIVE
