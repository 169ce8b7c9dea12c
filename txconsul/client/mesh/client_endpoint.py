"""A client endpoint that connects to a service of the mesh, without a proxy."""

from __future__ import annotations

from collections.abc import Iterator
from functools import cached_property, partial
from random import Random
from typing import Any

from twisted.internet.interfaces import IProtocol, IProtocolFactory

from txconsul.client.client import Client
from txconsul.client.endpoint import TIMEOUT, Dial, ServiceEndpoint, parse_arguments
from txconsul.client.mesh.credentials import MeshCredentials, MeshIdentity
from txconsul.client.mesh.descriptions import client_on, parse_flag
from txconsul.client.mesh.dialing import dial_instance
from txconsul.client.mesh.instances import InstanceGroup
from txconsul.client.mesh.polling import read_instances
from txconsul.client.mesh.subscriber import PlaneView, Subscriber
from txconsul.client.mesh.upstream import Destination, MeshUpstream, Targets, behind_gateway
from txconsul.client.mesh.upstream_connections import CallerConnections
from txconsul.client.reads import Consistency, ReadOptions
from txconsul.client.services import Instance
from txconsul.system.reactor_types import IReactor


class MeshClientEndpoint(ServiceEndpoint):
    """
    Connects with mutual TLS to a native instance or a sidecar, and to the next one if that fails. The protocol is made
    only after the other side has proved to be the expected service of this trust domain.
    """

    def __init__(
        self,
        client: Client,
        service: str,
        *,
        source: str,
        routing: bool | None = None,
        tag: str = "",
        datacenter: str = "",
        near: str = "",
        timeout: float = TIMEOUT,
        consistency: Consistency | None = None,
        max_age: float | None = None,
    ) -> None:
        """
        The other arguments are those of L{ServiceEndpoint}.

        @param source: the caller's own service, whose certificate is presented.
        @param routing: False ignores the service's resolver and splitter. True chooses instances as Envoy does, even if
            the service has neither.
        @param consistency: by default C{cached}: the agent sends each change. With any other, each connection reads the
            instances. With C{max_age}, the default is C{stale}.
        """
        if not service or not source:
            raise ValueError("a client in the mesh needs a service and its own name, as in mesh:db:source=web")
        super().__init__(client, service, tag=tag, datacenter=datacenter, near=near, timeout=timeout)
        consistency = consistency or ("cached" if max_age is None else "stale")
        self._options = ReadOptions(consistency, max_age, has_cache=True)
        self._is_cached = consistency == "cached"
        datacenter = datacenter or client._connection.datacenter
        self._upstream = MeshUpstream(service, Random(), tag=tag, datacenter=datacenter, near=near, routing=routing)
        self._source = MeshIdentity(source)
        self._subscriber = Subscriber(client._connection)

    @cached_property
    def _connections(self) -> CallerConnections:
        """The open connections. Their clock is known only when an event loop runs."""
        return CallerConnections(self._client._connection, self._source, self._client.network.clock)

    async def _find_instances(self) -> tuple[Iterator[Instance], Dial]:
        subscriber, upstream = self._subscriber, self._upstream
        credentials, targets = await subscriber.result(self._prepare)
        if self._is_cached and not (subscriber.plane.absence and subscriber.connection.has_failover):
            destination = await subscriber.result(lambda view: upstream.destination(view, targets))
        else:
            destination = await self._client._call(self._read_destination(targets))
        return upstream.instances(destination), partial(self._dial_as, credentials)

    def _prepare(self, view: PlaneView) -> tuple[MeshCredentials, Targets]:
        self._upstream.subscribe(view, with_instances=self._is_cached)
        return self._upstream.credentials(view, self._source), self._upstream.choose_targets(view)

    async def _read_destination(self, targets: Targets) -> Destination:
        """In the client's runtime: read the first target that has a healthy instance."""
        errors = []
        for target in targets.keys:
            group = InstanceGroup(await read_instances(self._subscriber.connection, target, self._options))
            if targets.can_use(group):
                return Destination(target.name, group, targets.is_weighted)
            if group.has_gateway:
                errors.append(behind_gateway(target.name))
        if errors:
            raise errors[0]
        return Destination(self._service, InstanceGroup(()))

    async def _dial_as(self, credentials: MeshCredentials, instance: Instance, factory: IProtocolFactory) -> IProtocol:
        network = self._client.network
        protocol = await dial_instance(network, self._connections, credentials, instance, factory, self._timeout)
        self._upstream.warn_of_ignored_entries(self._subscriber.view())
        return protocol


def of_description(
    reactor: IReactor, service: str = "", *args: Any, source: str = "", routing: str | None = None, **kwargs: Any
) -> MeshClientEndpoint:
    """Return the endpoint for C{mesh:SERVICE:source=NAME}. It takes C{routing}, and the arguments of C{consul:}."""
    arguments = parse_arguments(*args, **kwargs)
    is_routed = None if routing is None else parse_flag("routing", routing)
    return MeshClientEndpoint(client_on(reactor), service, source=source, routing=is_routed, **arguments)
