"""
The listeners of a proxy.

Source: Consul's documentation of the built-in proxy, and of C{/v1/agent/connect/authorize}.
"""

from __future__ import annotations

from contextlib import suppress
from math import inf
from random import Random

from twisted.internet.interfaces import IProtocolFactory
from twisted.internet.protocol import Factory

from txconsul.client.mesh.connection_requirements import CACHED
from txconsul.client.mesh.dialing import dial_instance
from txconsul.client.mesh.identity import MeshIdentity
from txconsul.client.mesh.instances import instances_in
from txconsul.client.mesh.local_agent import ProxyAgent
from txconsul.client.services import Instance
from txconsul.codec.apipath import api_path
from txconsul.errors import Unavailable
from txconsul.language.ip_addresses import LOOPBACK_IPV4, LOOPBACK_IPV6
from txconsul.net.dialing import CannotDial, DialTarget, dial, factory_for
from txconsul.net.throttled_log import ThrottledLog
from txconsul.net.tls.contexts import wrap
from txconsul.proxy.metrics import Traffic
from txconsul.proxy.relay import AcceptedRelay, AcceptedTLSRelay, RelayProtocol
from txconsul.proxy.settings import Public, UpstreamPort
from txconsul.xds.unsupported_listeners import OUTBOUND

#: Seconds after which the cached result of a prepared query is used, if the servers have not responded.
QUERY_SECONDS = 1.0
#: The least seconds between two updates of its result in the agent cache.
REFRESH_SECONDS = 10.0


async def _connect(agent: ProxyAgent, target: DialTarget, seconds: float) -> RelayProtocol:
    relay: RelayProtocol = await dial(agent.network, target, Factory.forProtocol(RelayProtocol), seconds)
    return relay


class InboundForwarder:
    """Forwards connections from the mesh to the program, if the intentions allow them."""

    def __init__(self, agent: ProxyAgent, identity: MeshIdentity, traffic: Traffic, public: Public) -> None:
        self._agent = agent
        self._traffic = traffic
        self._identity = identity
        self._public = public
        self._forwarded: set[object] = set()

    def factory(self) -> IProtocolFactory:
        """Create the protocol factory for the port."""
        clock, seconds = self._agent.network.clock, self._public.handshake_seconds
        log = ThrottledLog(clock, "txconsul.proxy")
        inner = Factory.forProtocol(
            lambda: AcceptedTLSRelay(  # type: ignore[arg-type]
                "inbound",
                self._traffic,
                self._connect_onward,
                log,
                lambda end: clock.callLater(seconds, end),
                self._forwarded.discard,
            )
        )
        inner.noisy = False
        assert self._identity.incoming is not None
        return wrap(self._identity.incoming, inner, clock)

    async def _connect_onward(self, transport: object) -> RelayProtocol:
        await self._identity.authorize(transport, self._forwarded, self._public.connections_max)
        host, port = self._public.program
        if host == LOOPBACK_IPV6:  # the default with a dual stack, but many programs only use IPv4
            with suppress(CannotDial):
                return await _connect(self._agent, DialTarget(host, port), self._public.local_seconds)
            host = LOOPBACK_IPV4
        return await _connect(self._agent, DialTarget(host, port), self._public.local_seconds)


class OutboundForwarder:
    """Forwards the program's connections to a healthy instance of an upstream."""

    def __init__(
        self, agent: ProxyAgent, identity: MeshIdentity, traffic: Traffic, upstream: UpstreamPort, rng: Random
    ) -> None:
        self._agent = agent
        self._traffic = traffic
        self._identity = identity
        self._upstream = upstream
        self._rng = rng
        self._refresh_at = -inf

    def factory(self) -> IProtocolFactory:
        """Create the protocol factory for the port."""
        name = f"upstream {self._upstream}"
        log = ThrottledLog(self._agent.network.clock, "txconsul.proxy")
        factory = Factory.forProtocol(lambda: AcceptedRelay(name, self._traffic, self._connect_onward, log))  # type: ignore[arg-type]
        factory.noisy = False
        return factory

    async def _connect_onward(self, transport: object) -> RelayProtocol:
        self._identity.check_direction(OUTBOUND, self._upstream.name)
        instances = await self._healthy_instances()
        if not instances:
            raise Unavailable("no healthy instances found")
        instance, relay = self._rng.choice(instances), RelayProtocol()
        factory = factory_for(lambda: relay)
        await dial_instance(self._agent.network, self._identity, instance, factory, self._upstream.seconds)
        return relay

    async def _healthy_instances(self) -> list[Instance]:
        """Read the healthy instances of the upstream from the agent."""
        upstream = self._upstream
        params = {"dc": upstream.datacenter} if upstream.datacenter else {}
        if upstream.is_query:
            path, params = api_path("/v1/query", upstream.name, "execute"), {**params, "connect": "true"}
            try:
                response = await self._agent.request("GET", path, {**params, "stale": ""}, seconds=QUERY_SECONDS)
            except Unavailable:  # only now, since agents do not keep cached results of prepared queries current
                response = await self._agent.request("GET", path, {**params, **CACHED})
            else:
                self._refresh_cached(path, params)
            return instances_in(response["Nodes"])
        path = api_path("/v1/health/connect", upstream.name)
        response = await self._agent.request("GET", path, {**params, **CACHED, "passing": "1"})
        return instances_in(response)

    def _refresh_cached(self, path: str, params: dict[str, str]) -> None:
        """
        Let the agent cache the result of the prepared query for this proxy's token, for an outage. By itself, the agent
        does that only for a registered proxy, and for only one token. No connection waits for this request.
        """
        now = self._agent.network.clock.seconds()
        if now >= self._refresh_at:
            self._refresh_at = now + REFRESH_SECONDS
            self._agent.request("GET", path, {**params, **CACHED}).addErrback(lambda reason: reason.trap(Unavailable))
