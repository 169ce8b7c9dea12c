"""Let a client agent with certificate files accept the agents whose certificates the servers have issued."""

from __future__ import annotations

from functools import partial

from twisted.application.service import Service
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from txconsul.agent.certificates.internal_tls import InternalTLS
from txconsul.agent.pools.pools import Pools
from txconsul.agent.pools.tags import AUTO_ENCRYPT_TAG
from txconsul.api.methods.mesh import ca
from txconsul.basics.backoff import Backoff
from txconsul.door.method_registry import call_method
from txconsul.gossip.pool import GossipPool
from txconsul.interfaces import ICaller
from txconsul.language.duration import SECOND
from txconsul.metrics.jobs import Job
from txconsul.net.tls.certificates import certificates
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.query import Context, QueryOptions
from txconsul.serf.messages import MemberStatus
from txconsul.serf.outputs import Event, EventKind, MemberEvent
from txconsul.system.scheduling.query_loop import follow
from txconsul.system.scheduling.timers import cancel

#: Seconds between two queries. Until the first response, gossip with some agents fails, so it is short.
PAUSE_SECONDS = 1.0
#: How long a query waits for a change, in seconds.
WAIT_SECONDS = 300


class MeshRoots(Service):
    """
    Watches the roots of the service mesh CA while a server has C{auto_encrypt.allow_tls} or
    C{auto_config.authorization}. Without them, the CA still signs certificates of agents, but they must not be
    accepted.
    """

    _log = Logger("txconsul.agent")

    def __init__(self, tls: InternalTLS, pools: Pools, door: ICaller, datacenter: str, clock: IReactorTime) -> None:
        self._tls = tls
        self._door = door
        self._datacenter = datacenter
        self._clock = clock
        self._allowing: set[str] = set()
        self._watching: Deferred[None] | None = None
        self._index = 0
        self._job = Job("mesh_roots", clock.seconds)
        pools.listen(self._on_event)

    @property
    def jobs(self) -> list[Job]:
        """Its job, while it watches."""
        return [self._job] if self._allowing else []

    def stopService(self) -> None:
        """Stop watching."""
        super().stopService()
        cancel(self._watching)

    def _on_event(self, pool: GossipPool, event: Event) -> None:
        if not isinstance(event, MemberEvent) or event.kind not in (EventKind.JOIN, EventKind.UPDATE):
            return
        member, was_allowed = event.member, bool(self._allowing)
        if member.tags.get("role") != "consul" or not self.running:
            return
        # Servers that are gone count until another server is seen, so that gossip continues without any server.
        self._allowing = {name for name in self._allowing if name != member.name and _is_alive(pool, name)}
        if AUTO_ENCRYPT_TAG in member.tags:
            self._allowing.add(member.name)
        if self._allowing and not was_allowed:
            self._watch()
        elif was_allowed and not self._allowing:
            cancel(self._watching)
            self._tls.trust_agents(())

    def _watch(self) -> None:
        if self._tls.outgoing(self._datacenter) is None:
            self._log.error(
                "Cannot gossip with agents that use auto_encrypt or auto_config: set tls.internal_rpc.verify_outgoing, "
                "so that their CA can be fetched securely"
            )
            self._job.failed("tls.internal_rpc.verify_outgoing is not set", lasting=True)
            return
        self._index = 0
        self._watching = follow(
            self._update,
            self._clock,
            Backoff(PAUSE_SECONDS, PAUSE_SECONDS),
            job=self._job,
            warn=partial(self._log.debug, "Cannot get the CA's roots: {error}"),
            interval=lambda: PAUSE_SECONDS,
        )

    async def _update(self, index: int) -> int:
        options = QueryOptions(allow_stale=True, min_query_index=index, max_query_time=WAIT_SECONDS * SECOND)
        request = DCSpecificRequest(datacenter=self._datacenter, options=options)
        response = await call_method(self._door.call, ca.roots, request, Context())
        if response.index != self._index:
            pems = [root.root_cert.encode() for root in response.value.roots]
            self._tls.trust_agents([certificate for pem in pems for certificate in certificates(pem)])
            self._index = response.index
        return response.index


def _is_alive(pool: GossipPool, name: str) -> bool:
    member = pool.core.members.get(name)
    return member is not None and member.status is MemberStatus.ALIVE
