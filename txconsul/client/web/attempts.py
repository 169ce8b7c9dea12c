"""Which instance gets an HTTP request, and whether another one gets it after a failure. It needs no HTTP library."""

from __future__ import annotations

import weakref
from collections.abc import Callable, MutableMapping
from concurrent.futures import Future
from typing import TYPE_CHECKING, Any, NamedTuple

from txconsul.client import Client, Instance
from txconsul.client.web.instance_lists import Address, InstanceList, InstanceLists, InstanceQuery
from txconsul.errors import Unavailable
from txconsul.language.dns_names import ParsedName, parse
from txconsul.language.host_port import PORT_MAX

if TYPE_CHECKING:
    from txconsul.client.mesh.ssl_contexts import MeshDestination
    from txconsul.client.web.mesh_lists import MeshLists

#: Attempts for one request.
ATTEMPTS = 3
#: Services that are watched at a time. Each watch needs a connection, and an agent accepts 200 from one address.
WATCHES_MAX = 32

#: The methods without an effect (RFC 9110, 9.2.1). A repeated PUT or DELETE could undo a write of another caller.
_SAFE_METHODS = frozenset({"GET", "HEAD", "OPTIONS", "TRACE"})
_DEFAULT_PORTS = {"http": 80, "https": 443}


class RequestOutline(NamedTuple):
    """
    What the choice of instances needs to know about a request.

    @ivar host: that of its URL, in ASCII.
    @ivar is_streamed: whether its body can be read only once.
    """

    method: str
    scheme: str
    host: str
    port: int | None
    is_streamed: bool


def service_of(request: RequestOutline, domain: str) -> ParsedName | None:
    """Return the service that a request names. None for other hosts, also for nodes, prepared queries and peers."""
    host, suffix = request.host.lower().removesuffix("."), f".{domain}"
    if request.scheme not in _DEFAULT_PORTS or not host.endswith(suffix):
        return None
    name = parse(tuple(host.removesuffix(suffix).encode().split(b".")), for_srv=False)
    return name if name is not None and name.kind == "service" and name.name and not name.peer else None


def check_address(address: Address) -> None:
    """Refuse an address that the catalog accepts, but a socket does not. @raise ValueError: it is one."""
    address[0].encode("idna")
    if not 0 < address[1] <= PORT_MAX:
        raise ValueError(f"invalid port {address[1]}")


class ServiceFinder:
    """Finds the instances for the requests of one transport or adapter. Threads can share it."""

    def __init__(
        self,
        *,
        source: str | None,
        routing: bool | None,
        make_client: Callable[[], Client],
        domain: str,
        attempts: int,
        watches_max: int,
    ) -> None:
        """Check the arguments, which L{ConsulTransport<txconsul.client.web.httpx.ConsulTransport>} describes."""
        for argument, value in (("attempts", attempts), ("watches_max", watches_max)):
            if value < 1:
                raise ValueError(f"{argument} must be at least 1, not {value}")
        if source == "":
            raise ValueError("source must be the name of a service")
        if routing and source is None:
            raise ValueError("routing needs source, since it applies only in the mesh")
        self._source = source
        self._domain = domain.strip(".").lower()
        self._attempts = attempts
        self.lists: InstanceLists | MeshLists
        if source is None:
            self.lists = InstanceLists(make_client, watches_max)
        else:
            from txconsul.client.web import mesh_lists  # it loads Twisted

            self.lists = mesh_lists.MeshLists(make_client, source, routing=routing)
        weakref.finalize(self, self.lists.close, wait=False).atexit = False

    def attempts(self, request: RequestOutline) -> Attempts | None:
        """
        Return the attempts for a request, or None if it names no service and is sent as it is.

        @raise Unavailable: a caller in the mesh has used another name of the domain, which would leave the mesh.
        """
        name = service_of(request, self._domain)
        if name is not None:
            instances = self.lists.get(InstanceQuery(name.name, name.tag, name.datacenter))
            return Attempts(request, name, instances, self._attempts)
        if self._source and request.host.lower().rstrip(".").endswith(f".{self._domain}"):
            raise Unavailable(f"{request.host} is not the name of a service in the mesh")
        return None


class Attempts:
    """
    The attempts to send one request.

    @ivar ready: is done when the instances are known. Wait for it before L{first}.
    @ivar destination: what the other side must prove to be, in the mesh. L{first} sets it.
    """

    def __init__(self, request: RequestOutline, name: ParsedName, instances: InstanceList, limit: int) -> None:
        self._request = request
        self._name = name
        self._instances = instances
        self._limit = limit
        self.ready: Future[None] = instances.ready
        self.destination: MeshDestination | None = None
        self._tried: list[Address] = []

    @property
    def scheme(self) -> str:
        """Return the scheme with which the instances are called. The mesh always has TLS."""
        return "https" if self.destination else self._request.scheme

    @property
    def tls_name(self) -> str:
        """Return the name that a certificate must have outside the mesh; empty without TLS."""
        return self._request.host.removesuffix(".") if self._request.scheme == "https" else ""

    def add_headers(self, headers: MutableMapping[str, Any]) -> None:
        """Tell an instance in the mesh the scheme of the URL, as the caller's sidecar would."""
        if self.destination:
            headers.setdefault("X-Forwarded-Proto", self._request.scheme)

    def first(self) -> Address:
        """
        Return the address for the first attempt.

        @raise Unavailable: there is no healthy instance, or none is known.
        """
        result, name = self._instances.result, self._name
        if (address := self._choose(repeats=False)) is not None:
            self.destination = self._instances.destination
            self._tried.append(address)
            return address
        filters = {"tag": name.tag, "port": name.port, "dc": name.datacenter}
        service = f"service {name.name!r}" + "".join(f" {key}={value}" for key, value in filters.items() if value)
        if isinstance(result, str):
            raise Unavailable(f"{service} cannot be looked up: {result}")
        raise Unavailable(f"{service} has no healthy instance{self._instances.acl_hint}")

    def after(self, error: Exception, *, is_unsent: bool, is_lost: bool) -> Address:
        """
        Return the address for the next attempt.

        @param is_unsent: there was no connection or no handshake, so the body was not read.
        @param is_lost: the connection ended before the headers of the response.
        @raise Exception: the same error, if no other attempt is safe or left.
        """
        if is_unsent or is_lost:
            self._instances.failed.add(self._tried[-1])
        repeats = is_lost and self._request.method in _SAFE_METHODS and not self._request.is_streamed
        if (is_unsent or repeats) and len(self._tried) < self._limit and (address := self._choose(repeats=repeats)):
            self._tried.append(address)
            return address
        error.add_note("instances tried: " + ", ".join(f"{host} port {port}" for host, port in self._tried))
        raise error

    def _choose(self, *, repeats: bool) -> Address | None:
        """
        Return an address that was not tried, and if possible one without a recent failure.

        @param repeats: if all were tried, return one of them. It may have other workers.
        """
        recently_failed, fallbacks = self._instances.failed.present(), []
        for instance in self._instances.candidates():
            address = instance.address, self._port(instance)
            if address[1] and address not in self._tried and address not in recently_failed:
                return address
            if address[1] and (repeats or address not in self._tried):
                fallbacks.append(address)
        return min(fallbacks, key=lambda address: (address in self._tried, address in recently_failed), default=None)

    def _port(self, instance: Instance) -> int:
        """Return the port of the URL, as with DNS, or else that of the instance. 0 if it lacks the named port."""
        url_port, scheme_port, port = self._request.port, _DEFAULT_PORTS[self._request.scheme], instance.port
        if self._name.port:
            port = next((number for name, number in instance.ports.items() if name.lower() == self._name.port), 0)
            if not port:
                return 0
        return url_port if url_port and url_port != scheme_port else port or scheme_port
