"""A client endpoint that connects to a service of the mesh, without a proxy."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace
from twisted.internet.interfaces import IProtocol, IProtocolFactory

from txconsul.client.client import Client
from txconsul.client.endpoint import TIMEOUT, ServiceEndpoint, parse_arguments
from txconsul.client.mesh.dialing import dial_instance
from txconsul.client.mesh.instances import MeshInstances
from txconsul.client.mesh.source import SourceIdentity
from txconsul.client.reads import Consistency, ReadOptions
from txconsul.client.services import Instance
from txconsul.net.interfaces import IReactor
from txconsul.net.reactor import ReactorNetwork

#: Seconds for which connections share one read of the cache. A server accepts for longer after its deregistration.
REUSE_SECONDS = 0.25


class MeshClientEndpoint(ServiceEndpoint):
    """
    Connects with mutual TLS to a native instance or a sidecar, and to the next one if that fails. The protocol is made
    only after the other side has proved to be this service of this trust domain.
    """

    def __init__(
        self,
        client: Client,
        service: str,
        *,
        source: str,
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
        @param consistency: by default C{cached}, which works without servers; with C{max_age}, C{stale}.
        """
        if not service or not source:
            raise ValueError("a client in the mesh needs a service and its own name, as in mesh:db:source=web")
        super().__init__(client, service, tag=tag, datacenter=datacenter, near=near, timeout=timeout)
        consistency = consistency or ("cached" if max_age is None else "stale")
        options = ReadOptions(consistency, max_age, datacenter, has_cache=True)
        self._instances = MeshInstances(client._connection, service, options, tag=tag, near=near)
        self._source = SourceIdentity(client._connection, source)
        self._reuse_seconds = REUSE_SECONDS if consistency == "cached" else 0.0
        self._found: list[Instance] = []
        self._found_at = 0.0

    async def _find_instances(self) -> list[Instance]:
        await self._source.refresh()
        self._source.require(self._service)
        now = self._client._connection.seconds()
        if not self._found or not 0 <= now - self._found_at < self._reuse_seconds:
            self._found, self._found_at = await self._instances.healthy(), now
        return list(self._found)

    async def _dial(self, instance: Instance, factory: IProtocolFactory) -> IProtocol:
        expected = replace(instance, service=self._service)  # the catalog ignores the case of names, but ACLs do not
        return await dial_instance(self._client.network, self._source, expected, factory, self._timeout)


def of_description(
    reactor: IReactor, service: str = "", *args: Any, source: str = "", **kwargs: Any
) -> MeshClientEndpoint:
    """Return the endpoint for C{mesh:SERVICE:source=NAME}, which also takes the arguments of C{consul:}."""
    client = Client(network=ReactorNetwork(reactor), idle_max=0)
    return MeshClientEndpoint(client, service, source=source, **parse_arguments(*args, **kwargs))
