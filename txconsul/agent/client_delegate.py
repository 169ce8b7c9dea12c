"""
A client agent: it has no state, and sends requests to servers.

The rules that place every request send those that do not concern the agent itself to a server.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from twisted.internet.defer import Deferred

from txconsul.agent.environment import Environment
from txconsul.agent.listeners.rate_limiters import RateLimiters
from txconsul.agent.pools.pools import Pools
from txconsul.agent.reloadable import Part, at_once
from txconsul.agent.routing.routing import Routing
from txconsul.agent.tokens.deleted_tokens import DeletedTokens
from txconsul.agent.tokens.remote_token_resolver import RemoteTokenResolver
from txconsul.agent.tokens.shared_tokens import SharedTokens
from txconsul.agent.tokens.stored_tokens import StoredTokens
from txconsul.api.methods.all_methods import METHODS
from txconsul.basics.sized_cache import Budget
from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.door.dispatcher import Door
from txconsul.door.door_context import AgentStatus, DoorContext, RequestForwarder
from txconsul.gossip.pool import GossipPool
from txconsul.interfaces import INetwork
from txconsul.metrics.metrics import Gauge, Metrics
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.query import Context
from txconsul.serf.coordinate import ORIGIN
from txconsul.serf.outputs import Event, MemberEvent
from txconsul.serf.server_members import server_of
from txconsul.system.scheduling.timers import ReportingMultiService


class ClientDelegate(ReportingMultiService):
    """
    The L{Delegate<txconsul.agent.delegate.Delegate>} of a client agent.

    @ivar departing: None. A client has no Raft configuration to leave.
    """

    departing = None

    def __init__(
        self,
        configuration: AgentConfiguration,
        network: INetwork,
        environment: Environment,
        *,
        pools: Pools,
        routing: Routing,
        query_forwarder: RequestForwarder,
        metrics: Metrics,
        budget: Budget,
        is_proxy_token: Callable[[str], bool],
        stored_tokens: StoredTokens | None,
    ) -> None:
        super().__init__()
        self._pools = pools
        self._datacenter = configuration.datacenter
        self._acl = "enabled" if configuration.acl.enabled else "disabled"
        self.ready: Deferred[None] = Deferred()

        self.context = DoorContext(
            status=AgentStatus(configuration.datacenter, False, False, False, False),
            ask=self._call_door,
            clock=network.clock,
            rng=environment.fork_random(),
            default_query_time=configuration.default_query_time,
            max_query_time=configuration.max_query_time,
            hold_timeout=configuration.performance.rpc_hold_timeout,
            own_name=configuration.node_name,
            initial_position=None if configuration.disable_coordinates else ORIGIN,
            metrics=metrics,
            budget=budget,
            forwarder=routing.forwarder,
            query_forwarder=query_forwarder,
            other_datacenters=routing.other_datacenters,
            token_resolver=RemoteTokenResolver(
                self._call_door,
                configuration.acl,
                configuration.datacenter,
                configuration.node_name,
                network.clock.seconds,
                environment.wall_ns,
                metrics=metrics,
                budget=budget,
                is_proxy_token=is_proxy_token,
                stored=stored_tokens,
                shared=SharedTokens(routing.forwarder, routing.router.locals, configuration.node_name, network.clock),
                clock=network.clock,
            )
            if configuration.acl.enabled
            else None,
            acl_default_allow=configuration.acl.default_policy == "allow",
        )
        if stored_tokens is not None and isinstance(resolver := self.context.token_resolver, RemoteTokenResolver):
            deleted = DeletedTokens(stored_tokens, resolver.renew_stored, self._call_door, self._datacenter)
            self.context.on_forwarded_error = deleted.on_error
            deleted.setServiceParent(self)
        self.door = Door(self.context, METHODS)
        self.rate_limiters = RateLimiters(configuration, self.door, network.clock.seconds, metrics)

    def _call_door(self, method: str, request: object, context: Context) -> object:
        """Call the door, for the parts that are made before it."""
        return self.door.call(method, request, context)

    def startService(self) -> None:
        """Requests that come while the agent joins wait until it has found a server, like those without a leader."""
        super().startService()
        self.context.searching_until = self.context.clock.seconds() + self.context.hold_timeout

    def on_event(self, pool: GossipPool, event: Event) -> None:
        if isinstance(event, MemberEvent) and not self.ready.called and self._count_servers():
            self.ready.callback(None)
            self.door.leader_changed()

    def _count_servers(self) -> int:
        servers = (server_of(member) for member in self._pools.lan.core.members.servers())
        return sum(server is not None and server.datacenter == self._datacenter for server in servers)

    def register(self, registration: RegisterRequest) -> None:
        """Do nothing: the leader registers the node when it joins, and anti-entropy updates it."""

    def reloadable(self) -> list[Part]:
        return [at_once(self.rate_limiters.change)]

    def gauges(self) -> Iterator[Gauge]:
        yield Gauge("rpc.queries_blocking", self.context.blocking)

    async def hand_over(self) -> None:
        """Do nothing: a client has no leadership to transfer."""

    def hurry(self) -> None:
        """Do nothing: a client hands nothing over."""

    async def finish(self) -> None:
        """Do nothing: other agents send no requests to a client."""

    def stats(self) -> dict[str, dict[str, str]]:
        return {"consul": {"acl": self._acl, "known_servers": str(self._count_servers()), "server": "false"}}
