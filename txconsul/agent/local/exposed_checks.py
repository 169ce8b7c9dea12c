"""
Route checks through a proxy's listener. A proxy can open a separate port for each HTTP and gRPC check of its service,
so that the service itself only accepts connections from the proxy.

This module does no I/O.

Source: Consul's documentation of C{expose.checks} in proxy registrations, and of C{expose_min_port}.
"""

from __future__ import annotations

from urllib.parse import urlsplit, urlunsplit

import msgspec

from txconsul.errors import InvalidRequest
from txconsul.records.catalog.services import CheckType, NodeService
from txconsul.records.health import HealthCheck


def _bracket_ipv6(address: str) -> str:
    return f"[{address}]" if ":" in address and not address.startswith("[") else address


def through_http(url: str, address: str, port: int) -> str:
    """
    Return the URL of the same page through a listener. A string that is not a URL is unchanged.

    >>> through_http("http://web:80/health?deep", "10.0.0.1", 21500)
    'http://10.0.0.1:21500/health?deep'
    """
    try:
        parts = urlsplit(url)
    except ValueError:
        return url
    if parts.scheme not in ("http", "https") or not parts.netloc:
        return url
    user, at, _ = parts.netloc.rpartition("@")
    return urlunsplit(parts._replace(netloc=f"{user}{at}{_bracket_ipv6(address)}:{port}"))


def through_grpc(target: str, address: str, port: int) -> str:
    """
    Return the address of the same gRPC service through a listener.

    >>> through_grpc("web:80/pay", "fd00::1", 21500)
    '[fd00::1]:21500/pay'
    """
    _, slash, service = target.partition("/")
    return f"{_bracket_ipv6(address)}:{port}{slash}{service}"


def destination_of(proxy: NodeService) -> tuple[str, str]:
    """Return the ID and the name of the service behind a proxy."""
    return proxy.proxy.destination_service_id, proxy.proxy.destination_service_name


class ExposedChecks:
    """
    A proxy gets the checks of the service that has both its destination's ID and name. Its token was only authorized
    for the name.

    @param low: the first port for checks; C{high}: the last one.
    """

    def __init__(self, low: int, high: int) -> None:
        self._range = range(low, high + 1)
        #: The id and address of each proxy that exposes checks, by the id and name of its service.
        self._proxies: dict[tuple[str, str], tuple[str, str]] = {}
        #: The assigned ports, by the id of the check.
        self._ports: dict[str, int] = {}

    def put(self, proxy: NodeService) -> bool:
        """
        Record a registered service, if it is a proxy that exposes checks.

        @return: whether this changes the route of another service's checks.
        """
        if proxy.kind != "connect-proxy" or not proxy.proxy.destination_service_id or not proxy.proxy.expose.checks:
            return self.drop(proxy)
        id_and_address = (proxy.id, proxy.address)
        changed = self._proxies.get(destination_of(proxy)) != id_and_address
        self._proxies[destination_of(proxy)] = id_and_address
        return changed

    def drop(self, proxy: NodeService) -> bool:
        """
        Forget a proxy that exposes checks.

        @return: as L{put}.
        """
        exposing = self._proxies.get(destination_of(proxy))
        if exposing is None or exposing[0] != proxy.id:
            return False
        del self._proxies[destination_of(proxy)]
        return True

    def forget(self, check_id: str) -> None:
        """Release the port of a removed check."""
        self._ports.pop(check_id, None)

    def route(self, check: HealthCheck, definition: CheckType) -> tuple[CheckType, int]:
        """
        Return a definition with the address that the check uses, and the port; 0 for a check without a proxy.

        @raise InvalidRequest: there is no free port.
        """
        http, grpc, port = "", "", 0
        proxy = self._proxies.get((check.service_id, check.service_name))
        if proxy is not None and (definition.http or definition.grpc) and definition.interval > 0:
            port = self._assign_port(check.check_id)
            if definition.http:
                http = through_http(definition.http, proxy[1], port)
            else:
                grpc = through_grpc(definition.grpc, proxy[1], port)
        else:
            self.forget(check.check_id)
        return msgspec.structs.replace(definition, proxy_http=http, proxy_grpc=grpc), port

    def _assign_port(self, check_id: str) -> int:
        if check_id not in self._ports:
            taken = set(self._ports.values())
            port = next((number for number in self._range if number not in taken), 0)
            if not port:
                raise InvalidRequest(f"no ports available to expose '{check_id}'")
            self._ports[check_id] = port
        return self._ports[check_id]
