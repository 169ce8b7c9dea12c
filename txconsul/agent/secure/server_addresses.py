"""Confirms the addresses of other servers over TLS, because any member of the pool can forge gossip about them."""

from __future__ import annotations

from twisted.application.service import Service
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime

from txconsul.api.methods.operator import status
from txconsul.api.rpc.methods import CALLED
from txconsul.door.server_parts import RaftAccess
from txconsul.leader.secure.admission import Identify, address_problem
from txconsul.metrics.jobs import NoJob
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.raft.status import ServerIdentity
from txconsul.rpc.dialer import Dialer, Peer
from txconsul.rpc.one_shot_call import one_shot_call
from txconsul.rpc.server_port_protocols import FirstByte
from txconsul.system.throttled_log import ThrottledLog

#: Seconds within which a server must say who it is.
RESPONSE_SECONDS = 4.0
#: Seconds before an address that was not confirmed is tried again.
RETRY_SECONDS = 1.0


def identify(dialer: Dialer, clock: IReactorTime, datacenter: str, address: str) -> Deferred[ServerIdentity]:
    """
    Ask the server at an address for its identity, on a new connection. TLS verifies that the server belongs to
    C{datacenter}.
    """
    method, request = CALLED[status.identity.name], DCSpecificRequest(datacenter=datacenter)
    peer, body = Peer(address, address, datacenter), method.request.encode(request, "")
    call = one_shot_call(dialer, clock, peer, method.wire_name, body, RESPONSE_SECONDS, FirstByte.RPC)
    return call.addCallback(method.reply.decode, request)


class ConfirmedAddresses(Service):
    """
    Keeps the addresses at which Raft reaches servers that have moved, after confirming each address over TLS.

    This needs no Raft state and no leader: all servers may have moved at once.
    """

    jobs = NoJob("a server that cannot be reached is unhealthy, which the doctor reports")

    def __init__(self, identify: Identify, consensus: RaftAccess, clock: IReactorTime) -> None:
        """Begin with no confirmed addresses. C{identify} asks the server at an address who it is."""
        self._identify = identify
        self._consensus = consensus
        self._clock = clock
        self._warnings = ThrottledLog(clock)
        self._confirmed: dict[str, str] = {}
        #: By server ID: when the next question may be asked.
        self._next_at: dict[str, float] = {}

    def address_for_raft(self, id: str, gossiped: str) -> str:
        """
        Return the address at which Raft should reach the server C{id} if that server has moved, and otherwise an empty
        string.

        @param gossiped: the server's address in gossip. Gossip can be forged, so a new address is returned only after a
            TLS connection in the background has confirmed it.
        """
        servers = self._consensus.configuration.servers
        if not gossiped or any(server.id == id and server.address == gossiped for server in servers):
            self._confirmed.pop(id, None)
        elif self._confirmed.get(id) != gossiped and self._clock.seconds() >= self._next_at.get(id, 0.0):
            self._forget_others({server.id for server in servers})
            self._next_at[id] = self._clock.seconds() + RESPONSE_SECONDS + RETRY_SECONDS
            Deferred.fromCoroutine(self._confirm(id, gossiped))
        # With an empty string, Raft uses the address in its configuration.
        return self._confirmed.get(id, "")

    def _forget_others(self, members: set[str]) -> None:
        """Forget the servers that have left Raft, unless they were asked just now."""
        for id in [id for id, due in self._next_at.items() if due <= self._clock.seconds() and id not in members]:
            del self._next_at[id]
            self._confirmed.pop(id, None)

    async def _confirm(self, id: str, address: str) -> None:
        problem = await address_problem(self._identify, id, address)
        self._next_at[id] = self._clock.seconds() + RETRY_SECONDS
        if not problem:
            self._confirmed[id] = address
        elif self.running:
            self._warnings.warn(id, "Raft does not use the new address of server id={id}: {why}", id=id, why=problem)
