"""
Compares the states of a datacenter's servers at one index.

The leader commits a log entry that changes nothing. Each server freezes its state when it applies that entry, and
computes the digests when the leader asks for them. So a replay of the log computes none.
"""

from __future__ import annotations

from twisted.application.service import Service
from twisted.internet.defer import Deferred, DeferredList
from twisted.internet.task import deferLater

from txconsul.agent.timed_calls import error_message, within
from txconsul.api.methods.operator.cluster import state_digests
from txconsul.api.rpc.forwarder import Forwarder
from txconsul.basics.steps import Steps
from txconsul.door.server_context import ServerContext
from txconsul.errors import InvalidRequest, Unavailable
from txconsul.leader.takeover import Servers
from txconsul.metrics.jobs import NoJob
from txconsul.records.command import IGNORABLE, Command
from txconsul.records.operator.state_comparison import (
    StateComparison,
    StateDigests,
    StateDigestsRequest,
    UncomparedServer,
)
from txconsul.serf.messages import MemberStatus
from txconsul.state.digests import Digests, differences, digest_tables
from txconsul.system.scheduling.alarm import Alarm

#: Seconds in which a server must reach the index and compute its digests. A forwarded request may take 60.
DIGEST_SECONDS = 50.0
#: Seconds between two checks whether this server has reached the index.
_POLL_SECONDS = 0.05


class StateComparer(Service):
    """Computes this server's digests, and on the leader compares those of all servers."""

    jobs = NoJob("it works only on request")

    def __init__(self, server: ServerContext, lan_servers: Servers, forwarder: Forwarder | None) -> None:
        self._server = server
        self._lan_servers = lan_servers
        self._forwarder = forwarder
        self._is_comparing = False
        #: The frozen state by its index, until its digests are requested. There is at most one.
        self._frozen: dict[int, Steps[Digests]] = {}
        self._expiry = Alarm(server.clock, self._frozen.clear)

    def stopService(self) -> None:
        """Drop the frozen state."""
        super().stopService()
        self._expiry.cancel()
        self._frozen.clear()

    def freeze(self, index: int, salt: bytes) -> None:
        """Keep the present state, because the log entry of a comparison is being applied."""
        if self.running:
            self._frozen.clear()
            self._frozen[index] = digest_tables(self._server.store, salt)
            self._expiry.set(self._server.clock.seconds() + DIGEST_SECONDS)

    def digests(self, index: int) -> Deferred[StateDigests]:
        """Compute the digests of this server's state at the index of a comparison. This works once for each index."""
        return within(DIGEST_SECONDS, self._server.clock, Deferred.fromCoroutine(self._compute(index)))

    async def _compute(self, index: int) -> StateDigests:
        while self.running and self._server.consensus.applied_index < index:
            await deferLater(self._server.clock, _POLL_SECONDS)
        if index not in self._frozen:
            raise Unavailable(f"it does not have the state at index {index}, as after loading a snapshot")
        return StateDigests(tables=await self._server.slices.queue(self._frozen.pop(index)))

    async def compare(self, token: str) -> StateComparison:
        """
        Compare the states of all servers of the Raft group, as its leader.

        @param token: the caller's, which the other servers check too.
        @raise InvalidRequest: another comparison is running.
        """
        if self._is_comparing:
            raise InvalidRequest("Another comparison of the servers' states is running. Try again when it has ended")
        self._is_comparing = True
        try:
            entry = bytes([Command.COMPARE_STATES | IGNORABLE]) + self._server.leader.new_id().encode()
            return await self._compare_at(await self._server.consensus.propose(entry, None), token)
        finally:
            self._is_comparing = False

    async def _compare_at(self, index: int, token: str) -> StateComparison:
        members = self._server.consensus.configuration.servers
        requests = [Deferred.fromCoroutine(self._request(member.id, index, token)) for member in members]
        digests_by_server: dict[str, Digests] = {}
        uncompared: list[UncomparedServer] = []
        for member, (_, result) in zip(members, await DeferredList(requests, consumeErrors=True), strict=True):
            name = self._server.node_name(member.id) or member.address
            if isinstance(result, StateDigests):
                digests_by_server[name] = result.tables or {}
            else:
                uncompared.append(UncomparedServer(server=name, reason=error_message(result, member.address)))
        return StateComparison(
            index=index,
            compared=tuple(sorted(digests_by_server)),
            not_compared=tuple(uncompared),
            differences=tuple(differences(digests_by_server)),
        )

    async def _request(self, id: str, index: int, token: str) -> StateDigests:
        """Return the digests of a server. Another release may store equal data in another form, so it is not asked."""
        server = self._server
        if id == server.identity().id:
            return await self.digests(index)
        other = next((one for one in self._lan_servers() if one.id == id and one.status is MemberStatus.ALIVE), None)
        if other is None or self._forwarder is None:
            raise Unavailable("it is not alive")
        if other.release not in (one.release for one in self._lan_servers() if one.id == server.identity().id):
            raise Unavailable("it runs Consul, or another release of txconsul than the leader")
        request = StateDigestsRequest(datacenter=other.datacenter, index=index)
        response: Deferred[StateDigests] = self._forwarder.ask(other, state_digests.name, request, token)
        return await within(DIGEST_SECONDS, server.clock, response)
