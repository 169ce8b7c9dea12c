"""
The listeners of a proxy.

Source: Consul's documentation of the built-in proxy, and of C{/v1/agent/connect/authorize}.
"""

from __future__ import annotations

from random import Random
from typing import Any, NamedTuple

from twisted.internet.interfaces import IProtocolFactory
from twisted.internet.protocol import Factory

from txconsul.codec.apipath import api_path
from txconsul.connect.spiffe import ServiceID
from txconsul.errors import PermissionDenied, Unavailable
from txconsul.net.dialing import Target, TLSOptions, dial
from txconsul.net.tls.contexts import wrap
from txconsul.proxy.agent_client import AgentClient
from txconsul.proxy.identity import MeshIdentity, stranger
from txconsul.proxy.metrics import Traffic
from txconsul.proxy.relay import AcceptedRelay, AcceptedTLSRelay, RelayProtocol
from txconsul.proxy.settings import Public, Upstream
from txconsul.xds.unsupported_listeners import INBOUND, OUTBOUND


async def _connect(agent: AgentClient, target: Target, seconds: float) -> RelayProtocol:
    side: RelayProtocol = await dial(agent.network, target, Factory.forProtocol(RelayProtocol), seconds)
    return side


def _check_direction(identity: MeshIdentity, direction: str) -> None:
    """@raise PermissionDenied: the proxy does not support a requirement for connections in this direction."""
    why = identity.requirements.why_refused(direction)
    if why:
        raise PermissionDenied(f"no {direction.lower()} connection is let through: {why}")


class Inbound:
    """Forwards connections from the mesh to the program, if the intentions allow them."""

    def __init__(
        self, agent: AgentClient, identity: MeshIdentity, traffic: Traffic, service: str, public: Public
    ) -> None:
        self._agent = agent
        self._traffic = traffic
        self._identity = identity
        self._service = service
        self._public = public
        self._led_on: set[object] = set()

    def factory(self) -> IProtocolFactory:
        """Create the protocol factory for the port."""
        clock, seconds = self._agent.network.clock, self._public.handshake_seconds
        inner = Factory.forProtocol(
            lambda: AcceptedTLSRelay(  # type: ignore[arg-type]
                "inbound", self._traffic, self._reach, lambda end: clock.callLater(seconds, end), self._led_on.discard
            )
        )
        inner.noisy = False
        return wrap(self._identity.incoming, inner, clock)

    async def _reach(self, transport: object) -> RelayProtocol:
        client, number = stranger(transport)
        body = {"Target": self._service, "ClientCertURI": str(client), "ClientCertSerial": number}
        response = await self._agent.ask("POST", "/v1/agent/connect/authorize", body=body)
        if not response["Authorized"]:
            raise PermissionDenied(f"{client} may not come in: {response['Reason']}")
        if self._identity.requirements.wants_token(client):
            raise PermissionDenied(
                f"{client} may not come in: its intention asks for a token (JWT), which the built-in proxy cannot check"
            )
        _check_direction(self._identity, INBOUND)
        most = self._public.connections_max
        if most and len(self._led_on) >= most:
            raise Unavailable(f"{client} may not come in: {most} connections are open (max_inbound_connections)")
        self._led_on.add(transport)
        return await _connect(self._agent, Target(*self._public.program), self._public.local_seconds)


class Instance(NamedTuple):
    """
    An instance of a service.

    @ivar who: its required identity.
    """

    host: str
    port: int
    who: ServiceID


class Outbound:
    """Forwards the program's connections to a healthy instance of an upstream."""

    def __init__(
        self, agent: AgentClient, identity: MeshIdentity, traffic: Traffic, upstream: Upstream, rng: Random
    ) -> None:
        self._agent = agent
        self._traffic = traffic
        self._identity = identity
        self._upstream = upstream
        self._rng = rng

    def factory(self) -> IProtocolFactory:
        """Create the protocol factory for the port."""
        name = f"upstream {self._upstream}"
        factory = Factory.forProtocol(lambda: AcceptedRelay(name, self._traffic, self._reach))  # type: ignore[arg-type]
        factory.noisy = False
        return factory

    async def _reach(self, transport: object) -> RelayProtocol:
        _check_direction(self._identity, OUTBOUND)
        instances = await self._instances()
        if not instances:
            raise Unavailable("no healthy instances found")
        instance = self._rng.choice(instances)
        secure = TLSOptions(self._identity.outgoing, server_name=None)
        side = await _connect(self._agent, Target(instance.host, instance.port, secure), self._upstream.seconds)
        client, _ = stranger(side.transport)
        if client.path().lower() != instance.who.path().lower():  # the TLS handshake has verified the trust domain
            side.transport.abortConnection()
            raise PermissionDenied(
                f"{client} answers at {instance.host}:{instance.port} instead of {instance.who.path()}"
            )
        return side

    async def _instances(self) -> list[Instance]:
        """The healthy instances."""
        upstream = self._upstream
        params = {"stale": "", **({"dc": upstream.datacenter} if upstream.datacenter else {})}
        if upstream.is_query:
            response = await self._agent.ask(
                "GET", api_path("/v1/query", upstream.name, "execute"), {**params, "connect": "true"}
            )
            return [*filter(None, map(_instance, response["Nodes"] or ()))]
        response = await self._agent.ask(
            "GET", api_path("/v1/health/connect", upstream.name), {**params, "passing": "1"}
        )
        return [*filter(None, map(_instance, response or ()))]


def _instance(row: Any) -> Instance | None:
    """Convert a row; None for a gateway, which does not represent a single service."""
    node, service = row["Node"], row["Service"]
    native = (service.get("Connect") or {}).get("Native")
    name = service["Service"] if native else (service.get("Proxy") or {}).get("DestinationServiceName")
    if not name:
        return None
    return Instance(service["Address"] or node["Address"], service["Port"], ServiceID("", node["Datacenter"], name))
