"""
Find out whether the servers accept a stored certificate of the agent.

The question has a connection of its own. Gossip may need that certificate too, so the agent may know no server.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from enum import Enum, auto

from twisted.internet.interfaces import IReactorTime

from txconsul.api.methods.mesh import ca
from txconsul.api.rpc.methods import CALLED
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import CallLost, RemoteError, ServerUnreachable, TxconsulError, is_tls_error
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.mesh.certificate_requests import IndexedCARoots
from txconsul.records.query import QueryOptions
from txconsul.rpc.dialer import Dialer, Peer
from txconsul.rpc.one_shot_call import one_shot_call
from txconsul.rpc.server_port_protocols import FirstByte

#: Timeout in seconds for one server. A server without a leader responds only after its C{rpc_hold_timeout}.
RESPONSE_SECONDS = 10.0


class Acceptance(Enum):
    """What the servers say to a certificate."""

    ACCEPTED = auto()
    OTHER_CLUSTER = auto()
    #: TLS works, but the server has no leader. If it is of another cluster, the usual renewal follows.
    NO_ROOTS = auto()
    #: TLS fails, on one side or the other. A server that has just started may not know the roots yet.
    REFUSED = auto()
    NO_RESPONSE = auto()


class AcceptanceCheck:
    """Asks servers for their roots, with the agent's certificate."""

    def __init__(self, datacenter: str, dialer: Dialer, clock: IReactorTime) -> None:
        self._datacenter = datacenter
        self._dialer = dialer
        self._clock = clock

    async def run(self, addresses: Iterable[str], trust_domain: str, is_needed: Callable[[], bool]) -> Acceptance:
        """
        Ask one server after the other, until one accepts the certificate.

        @param trust_domain: the trust domain of the cluster that has issued the certificate.
        @param is_needed: is called before each attempt; if it returns False, the attempts end.
        """
        results = set()
        for address in addresses:
            if not is_needed():
                break
            results.add(await self._ask(address, trust_domain))
            if results & {Acceptance.ACCEPTED, Acceptance.NO_ROOTS}:
                break
        return next((result for result in Acceptance if result in results), Acceptance.NO_RESPONSE)

    async def _ask(self, address: str, trust_domain: str) -> Acceptance:
        row, peer = CALLED[ca.roots.name], Peer(address, address, self._datacenter)
        request = DCSpecificRequest(datacenter=self._datacenter, options=QueryOptions(allow_stale=True))
        body = row.request.encode(request, "")
        try:
            reply = await one_shot_call(
                self._dialer, self._clock, peer, row.wire_name, body, RESPONSE_SECONDS, FirstByte.RPC
            )
            roots: ReadResponse[IndexedCARoots] = row.reply.decode(reply, request)
        except RemoteError:
            return Acceptance.NO_ROOTS
        except TxconsulError as error:
            is_refusal = isinstance(error, CallLost) or (isinstance(error, ServerUnreachable) and is_tls_error(error))
            return Acceptance.REFUSED if is_refusal else Acceptance.NO_RESPONSE
        return Acceptance.ACCEPTED if roots.value.trust_domain == trust_domain else Acceptance.OTHER_CLUSTER
