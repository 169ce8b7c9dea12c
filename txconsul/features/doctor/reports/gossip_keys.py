"""Finds the members that lack a gossip key, and those that have failed because they have another one."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from itertools import islice
from math import inf

from twisted.internet.defer import Deferred, gatherResults, succeed

from txconsul.agent.pools.pools import Pools
from txconsul.agent.timed_calls import within
from txconsul.basics.steps import Steps
from txconsul.door.server_context import ServerContext
from txconsul.errors import CallTimedOut
from txconsul.features.doctor.reports.own_obstacle import PING_SECONDS, obstacle_in
from txconsul.features.doctor.reports.problem_groups import ProblemGroups
from txconsul.gossip.pool import GossipPool
from txconsul.language.duration import SECOND
from txconsul.net.shared_results import SharedResults
from txconsul.records.operator.client_problems import (
    FETCHED_KEYS,
    MISSING_GOSSIP_KEY,
    ClientProblem,
)
from txconsul.serf.keyring_queries import KeyResults
from txconsul.serf.keyring_tag import RING_TAG
from txconsul.serf.members import Member
from txconsul.serf.messages import MemberStatus
from txconsul.serf.outputs import Event, EventKind, MemberEvent, RingChanged
from txconsul.serf.server_members import server_of

#: The least seconds between two queries for the keys, and the most responses a second on average.
QUERY_SECONDS, RESPONSE_RATE = 5.0, 100.0
#: If all members had the same keys, and none has joined and no key has changed, the next query waits so much longer.
UNCHANGED_FACTOR = 6
#: A diagnosis waits for so many seconds for a query.
WAIT_SECONDS = 1.0
#: In a secured cluster, a member has so many seconds to fetch new keys, and more for each member of the pool.
FETCH_SECONDS, FETCH_SECONDS_PER_MEMBER = 20.0, 0.05
#: The most failed members that are pinged, and the seconds for which the result is used.
PINGED_MAX, PINGED_SECONDS = 20, 10.0
_NAMES_PER_STEP = 200


class KeyComparison:
    """
    Compares the gossip keys of one pool's members, while this server is the leader.

    In a secured cluster, each member shows a digest of its keys in a gossip tag. In other clusters, the members are
    asked with Serf's query for keys, which Consul's agents support too. The query is sent only for a diagnosis, and
    several diagnoses share one query.
    """

    def __init__(self, context: ServerContext, pools: Pools, pool: GossipPool, wall_ns: Callable[[], int]) -> None:
        """Prepare to compare the keys of the members of C{pool}, and subscribe to gossip events."""
        self._context = context
        self._pool = pool
        self._name = "LAN" if pool is pools.lan else "WAN"
        self._wall_ns = wall_ns
        self._clock = context.clock
        #: From the last query: the members that lack a key, and the number of responses. None if it is outdated.
        self._result: tuple[list[str], int] | None = None
        self._asked_at = self._changed_at = self._joined_at = -inf
        self._queries: SharedResults[None] = SharedResults(self._clock, lambda _: 0.0, inf)
        self._is_asking = False
        #: In a secured cluster: this server's tag, and since when other members have had another one.
        self._ring = ""
        self._behind: dict[str, float] = {}
        pools.listen(self._on_event)

    def _on_event(self, pool: GossipPool, event: Event) -> None:
        if pool is not self._pool:
            return
        if isinstance(event, RingChanged):
            self._result, self._changed_at = None, self._clock.seconds()
        elif isinstance(event, MemberEvent):
            if event.kind is EventKind.JOIN:
                self._joined_at = self._clock.seconds()
            keys_digest, previous_digest = pool.tags.get(RING_TAG, ""), self._ring
            self._ring = keys_digest
            if keys_digest:
                self._compare_tags([event.member] if keys_digest == previous_digest else pool.core.members)

    def _compare_tags(self, members: Iterable[Member]) -> None:
        now = self._clock.seconds()
        for member in members:
            if member.status is MemberStatus.ALIVE and member.tags.get(RING_TAG) != self._ring:
                self._behind.setdefault(member.name, now)
            else:
                self._behind.pop(member.name, None)

    def add_to(self, groups: ProblemGroups) -> Deferred[bool]:
        """
        Compare the gossip keys of a pool's members, and add a problem to C{groups} for each member that lacks one of
        the keys.

        @return: a Deferred of whether the keys were compared. It is False if gossip is not encrypted, or this server is
            not the leader.
        """
        if self._pool.node is None or self._pool.keyring is None or not self._context.status.is_leader:
            return succeed(False)
        return Deferred.fromCoroutine(self._compare(groups))

    async def _compare(self, groups: ProblemGroups) -> bool:
        if self._ring:
            if self._name == "WAN" and self._context.primary:  # only the primary datacenter knows the newest keys
                return False
            member_count = len(self._pool.core.members)
            overdue_before = self._clock.seconds() - FETCH_SECONDS - FETCH_SECONDS_PER_MEMBER * member_count
            result = [name for name, since in self._behind.items() if since < overdue_before], member_count
        else:
            if self._is_asking or self._is_query_due():
                pending_query = within(WAIT_SECONDS, self._clock, self._queries.get(None, self._ask))
                await pending_query.addErrback(lambda reason: reason.trap(CallTimedOut))
            if self._result is None:
                return False
            result = self._result
        await self._context.slices.run(self._add(groups, *result))
        return True

    def _is_query_due(self) -> bool:
        pause = max(QUERY_SECONDS, len(self._pool.core.members) / RESPONSE_RATE)
        if self._result is not None and not self._result[0] and self._joined_at < self._asked_at:
            pause *= UNCHANGED_FACTOR
        return self._clock.seconds() >= self._asked_at + pause

    def _ask(self) -> Deferred[None]:
        """Ask all members for their gossip keys. Ignore a lack of keys just after a change, which may arrive late."""
        asked_at = self._asked_at = self._clock.seconds()
        self._is_asking = True

        def on_results(results: KeyResults) -> None:
            members_lacking_keys = results.lacking_keys()
            self._is_asking = False
            if self._changed_at < asked_at - (QUERY_SECONDS if members_lacking_keys else 0):
                self._result = members_lacking_keys, results.responses

        return self._pool.change_keys("list").addCallback(on_results)

    def _add(self, groups: ProblemGroups, names: list[str], compared: int) -> Steps[None]:
        problem = ClientProblem(
            code=MISSING_GOSSIP_KEY, name=self._name + (FETCHED_KEYS if self._ring else ""), figure=compared
        )
        wall_clock_offset = self._wall_ns() / SECOND - self._clock.seconds()
        for number, name in enumerate(names, 1):
            member = self._pool.core.members.get(name)
            if member is not None and member.status is MemberStatus.ALIVE:
                since = round(self._behind[name] + wall_clock_offset) if name in self._behind else 0
                groups.add(name, problem, since, is_server=server_of(member) is not None)
            if number % _NAMES_PER_STEP == 0:
                yield


class PingedMembers:
    """
    Finds out why members have failed, by pinging the most recently failed members over TCP.

    A member that runs with another gossip key or with a refused certificate still responds, with an error. This server
    opens the connection, so no other host can forge the result.
    """

    def __init__(self, pool: GossipPool) -> None:
        """Prepare to ping members of C{pool}. Each result will be reused for L{PINGED_SECONDS}."""
        self._pool = pool
        self._pings: SharedResults[str] = SharedResults(pool.clock, lambda _: PINGED_SECONDS, 2 * PING_SECONDS)

    def add_to(self, groups: ProblemGroups, servers: Iterable[str]) -> Deferred[list[None]]:
        """
        Ping failed gossip members, and add a problem to C{groups} for each member whose ping fails because of a wrong
        gossip key or a refused certificate.

        @param servers: the names of failed servers, which are pinged too.
        """
        members = self._pool.core.members

        def add(error: str, member: Member) -> None:
            if code := obstacle_in([error]):
                groups.add(member.name, ClientProblem(code=code), is_server=server_of(member) is not None)

        def ping(member: Member) -> Deferred[None]:
            send = partial(self._pool.ping, member.address, member.name, PING_SECONDS)
            return self._pings.get(member.name, send).addCallback(add, member)

        # Gossip shows a failed server as left once autopilot has removed it, so members.failed may lack it.
        names = dict.fromkeys([*servers, *islice(reversed(members.failed), PINGED_MAX)])
        failed = map(members.get, islice(names, PINGED_MAX))
        return gatherResults([ping(member) for member in failed if member is not None], consumeErrors=True)
