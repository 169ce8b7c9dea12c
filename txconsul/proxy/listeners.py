"""
The listeners of a proxy.

Source: Consul's documentation of the built-in proxy, and of C{/v1/agent/connect/authorize}.
"""

from __future__ import annotations

from contextlib import suppress
from math import inf
from random import Random
from typing import Any, NamedTuple

from twisted.internet.interfaces import IProtocolFactory
from twisted.internet.protocol import Factory

from txconsul.codec.apipath import api_path
from txconsul.connect.spiffe import ServiceID
from txconsul.errors import PermissionDenied, Unavailable
from txconsul.language.ip_addresses import LOOPBACK_IPV4, LOOPBACK_IPV6
from txconsul.net.dialing import CannotDial, DialTarget, TLSOptions, dial
from txconsul.net.throttled_log import ThrottledLog
from txconsul.net.tls.contexts import wrap
from txconsul.proxy.connection_requirements import CACHED
from txconsul.proxy.identity import MeshIdentity, peer_identity
from txconsul.proxy.local_agent import ProxyAgent
from txconsul.proxy.metrics import Traffic
from txconsul.proxy.relay import AcceptedRelay, AcceptedTLSRelay, RelayProtocol
from txconsul.proxy.settings import Public, UpstreamPort
from txconsul.xds.unsupported_listeners import INBOUND, OUTBOUND

#: Seconds after which the cached result of a prepared query is used, if the servers have not responded.
QUERY_SECONDS = 1.0
#: The least seconds between two updates of its result in the agent cache.
REFRESH_SECONDS = 10.0


async def _connect(agent: ProxyAgent, target: DialTarget, seconds: float) -> RelayProtocol:
    relay: RelayProtocol = await dial(agent.network, target, Factory.forProtocol(RelayProtocol), seconds)
    return relay


def _check_direction(identity: MeshIdentity, direction: str, upstream: str = "") -> None:
    """@raise PermissionDenied: the proxy does not support a requirement for connections in this direction."""
    reason = identity.requirements.refusal_reason(direction, upstream)
    if reason:
        raise PermissionDenied(f"{direction.lower()} connections are refused: {reason}")


class InboundForwarder:
    """Forwards connections from the mesh to the program, if the intentions allow them."""

    def __init__(
        self, agent: ProxyAgent, identity: MeshIdentity, traffic: Traffic, service: str, public: Public
    ) -> None:
        self._agent = agent
        self._traffic = traffic
        self._identity = identity
        self._service = service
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
        return wrap(self._identity.incoming, inner, clock)

    async def _connect_onward(self, transport: object) -> RelayProtocol:
        client, serial = peer_identity(transport)
        body = {"Target": self._service, "ClientCertURI": str(client), "ClientCertSerial": serial}
        response = await self._agent.request("POST", "/v1/agent/connect/authorize", body=body)
        if not response["Authorized"]:
            raise PermissionDenied(f"{client} may not come in: {response['Reason']}")
        if self._identity.requirements.requires_jwt(client):
            raise PermissionDenied(
                f"{client} may not come in: its intention asks for a token (JWT), which the built-in proxy cannot check"
            )
        _check_direction(self._identity, INBOUND)
        limit = self._public.connections_max
        if limit and len(self._forwarded) >= limit:
            raise Unavailable(f"{client} may not come in: {limit} connections are open (max_inbound_connections)")
        self._forwarded.add(transport)
        host, port = self._public.program
        if host == LOOPBACK_IPV6:  # the default with a dual stack, but many programs only use IPv4
            with suppress(CannotDial):
                return await _connect(self._agent, DialTarget(host, port), self._public.local_seconds)
            host = LOOPBACK_IPV4
        return await _connect(self._agent, DialTarget(host, port), self._public.local_seconds)


class UpstreamInstance(NamedTuple):
    """
    An instance of a service.

    @ivar identity: the one that its certificate must have.
    """

    host: str
    port: int
    identity: ServiceID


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
        _check_direction(self._identity, OUTBOUND, self._upstream.name)
        instances = await self._healthy_instances()
        if not instances:
            raise Unavailable("no healthy instances found")
        instance = self._rng.choice(instances)
        secure = TLSOptions(self._identity.outgoing, server_name=None)
        relay = await _connect(self._agent, DialTarget(instance.host, instance.port, secure), self._upstream.seconds)
        client, _ = peer_identity(relay.transport)
        if client.path().lower() != instance.identity.path().lower():  # the TLS handshake has verified the trust domain
            relay.transport.abortConnection()
            raise PermissionDenied(
                f"{client} answers at {instance.host}:{instance.port} instead of {instance.identity.path()}"
            )
        return relay

    async def _healthy_instances(self) -> list[UpstreamInstance]:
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
            return [*filter(None, map(_parse_instance, response["Nodes"] or ()))]
        path = api_path("/v1/health/connect", upstream.name)
        response = await self._agent.request("GET", path, {**params, **CACHED, "passing": "1"})
        return [*filter(None, map(_parse_instance, response or ()))]

    def _refresh_cached(self, path: str, params: dict[str, str]) -> None:
        """
        Let the agent cache the result of the prepared query for this proxy's token, for an outage. By itself, the agent
        does that only for a registered proxy, and for only one token. No connection waits for this request.
        """
        now = self._agent.network.clock.seconds()
        if now >= self._refresh_at:
            self._refresh_at = now + REFRESH_SECONDS
            self._agent.request("GET", path, {**params, **CACHED}).addErrback(lambda reason: reason.trap(Unavailable))


def _parse_instance(row: Any) -> UpstreamInstance | None:
    """Convert a row of the health API; None for a gateway, which does not represent a single service."""
    node, service = row["Node"], row["Service"]
    native = (service.get("Connect") or {}).get("Native")
    name = service["Service"] if native else (service.get("Proxy") or {}).get("DestinationServiceName")
    if not name:
        return None
    return UpstreamInstance(
        service["Address"] or node["Address"], service["Port"], ServiceID("", node["Datacenter"], name)
    )
