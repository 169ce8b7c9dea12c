"""Which instance gets a request of httpx, and whether another one gets it after a failure."""

from __future__ import annotations

from typing import TYPE_CHECKING

import httpx

from txconsul.client import Instance
from txconsul.client.web.instance_lists import Address, InstanceList
from txconsul.dns.query_names import ParsedName, parse

if TYPE_CHECKING:
    from txconsul.client.mesh.ssl_contexts import MeshDestination

#: The methods without an effect (RFC 9110, 9.2.1). A repeated PUT or DELETE could undo a write of another caller.
_SAFE_METHODS = frozenset({"GET", "HEAD", "OPTIONS", "TRACE"})
_NOT_CONNECTED = (httpx.ConnectError, httpx.ConnectTimeout)
_CONNECTION_LOST = (httpx.ReadError, httpx.WriteError, httpx.RemoteProtocolError)


class NoHealthyInstance(httpx.ConnectError):
    """The service has no healthy instance, or none is known; the message has the cause. Nothing was sent."""


def service_of(url: httpx.URL, domain: str) -> ParsedName | None:
    """The service that a URL names. None for other hosts, also for nodes, prepared queries and services of peers."""
    host, suffix = url.raw_host.lower().removesuffix(b"."), f".{domain}".encode()
    if url.scheme not in ("http", "https") or not host.endswith(suffix):
        return None
    name = parse(tuple(host.removesuffix(suffix).split(b".")), for_srv=False)
    return name if name is not None and name.kind == "service" and name.name and not name.peer else None


def tls_name(request: httpx.Request) -> str:
    """The name that the certificate of an instance must have; empty without TLS."""
    if request.url.scheme != "https":
        return ""
    return request.extensions.get("sni_hostname") or request.url.raw_host.decode().removesuffix(".")


class Attempts:
    """
    The attempts to send one request.

    @ivar destination: what the other side must prove to be, in the mesh. L{first} sets it.
    """

    def __init__(self, request: httpx.Request, name: ParsedName, instances: InstanceList, limit: int) -> None:
        self._request = request
        self._name = name
        self._instances = instances
        self._limit = limit
        self.destination: MeshDestination | None = None
        self._tried: list[Address] = []

    def first(self) -> httpx.Request:
        """
        @return: the request for an instance.
        @raise NoHealthyInstance: there is none.
        """
        result, name = self._instances.result, self._name
        if (address := self._choose(repeats=False)) is not None:
            self.destination = self._instances.destination
            return self._request_for(address)
        wanted = {"tag": name.tag, "port": name.port, "dc": name.datacenter}
        service = f"service {name.name!r}" + "".join(f" {key}={value}" for key, value in wanted.items() if value)
        cause = f"cannot be looked up: {result}" if isinstance(result, str) else "has no healthy instance"
        raise NoHealthyInstance(f"{service} {cause}", request=self._request)

    def after(self, error: httpx.TransportError) -> httpx.Request:
        """
        @return: the request for the next attempt.
        @raise httpx.TransportError: the same error, if no other attempt is safe or left.
        """
        if isinstance(error, _NOT_CONNECTED + _CONNECTION_LOST):
            self._instances.failed.add(self._tried[-1])
        is_lost = isinstance(error, _CONNECTION_LOST) and self._can_be_repeated()
        is_safe = is_lost or isinstance(error, _NOT_CONNECTED)  # then nothing was sent, and the body was not read
        if is_safe and len(self._tried) < self._limit and (address := self._choose(repeats=is_lost)) is not None:
            return self._request_for(address)
        error.add_note("instances tried: " + ", ".join(f"{host} port {port}" for host, port in self._tried))
        raise error

    def _can_be_repeated(self) -> bool:
        return self._request.method in _SAFE_METHODS and isinstance(self._request.stream, httpx.ByteStream)

    def _choose(self, *, repeats: bool) -> Address | None:
        """
        Return an address that was not tried, and if possible one without a recent failure.

        @param repeats: if all were tried, return one of them. It may have other workers.
        """
        failed, worse = self._instances.failed.present(), []
        for instance in self._instances.candidates():
            address = instance.address, self._port(instance)
            if address[1] and address not in self._tried and address not in failed:
                return address
            if address[1] and (repeats or address not in self._tried):
                worse.append(address)
        return min(worse, key=lambda address: (address in self._tried, address in failed), default=None)

    def _port(self, instance: Instance) -> int:
        """The port of the URL comes first, as with DNS. 0 if the instance lacks the named port."""
        url, port = self._request.url, instance.port
        if self._name.port:
            port = next((number for name, number in instance.ports.items() if name.lower() == self._name.port), 0)
            if not port:
                return 0
        return url.port or port or (443 if url.scheme == "https" else 80)

    def _request_for(self, address: Address) -> httpx.Request:
        request, (host, port) = self._request, address
        self._tried.append(address)
        name = tls_name(request)
        return httpx.Request(
            request.method,
            request.url.copy_with(scheme="https" if self.destination else request.url.scheme, host=host, port=port),
            headers=request.headers,  # with the Host of the original URL
            stream=request.stream,
            extensions={**request.extensions, "sni_hostname": name} if name else request.extensions,
        )
