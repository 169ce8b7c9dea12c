"""
Route checks through a proxy's listener. A proxy can open a separate port for each HTTP and gRPC check of its service,
so that the service itself only accepts connections from the proxy.

This module does no I/O.

Source: Consul's documentation of C{expose.checks} in proxy registrations, and of C{expose_min_port}.
"""

from __future__ import annotations

from collections.abc import Callable, Container
from itertools import chain
from urllib.parse import quote, urlsplit, urlunsplit

import msgspec

from txconsul.agent.local.persistence import DefinitionFiles
from txconsul.connect.proxy_listeners import listeners_of
from txconsul.errors import InvalidRequest
from txconsul.records.catalog.services import CheckType, ExposePath, NodeService
from txconsul.records.health import HealthCheck

_GRPC_PATH = "/grpc.health.v1.Health/Check"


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


def _checked_path(definition: CheckType) -> ExposePath | None:
    """Return the path and port that a check requests; None unless it uses HTTP or gRPC without TLS."""
    if definition.interval <= 0 or not (definition.http or (definition.grpc and not definition.grpc_use_tls)):
        return None
    try:
        url = urlsplit(definition.http or f"http://{definition.grpc}")
        port = url.port or 80
        path = quote(url.path or "/", safe="/%:@!$&'()*+,;=[]") if definition.http else _GRPC_PATH
    except ValueError:
        return None
    if url.scheme != "http" or not url.netloc:
        return None
    protocol = "http" if definition.http else "http2"
    return ExposePath(path=path, local_path_port=port, protocol=protocol, parsed_from_check=True)


def destination_of(proxy: NodeService) -> tuple[str, str]:
    """Return the ID and the name of the service behind a proxy."""
    return proxy.proxy.destination_service_id, proxy.proxy.destination_service_name


class ExposedChecks:
    """
    A proxy gets the checks of the service that has both its destination's ID and name. Its token was only authorized
    for the name. The ports are stored, because the proxies keep listening on them while the agent restarts.

    @param low: the first port for checks; C{high}: the last one.
    """

    def __init__(self, low: int, high: int, files: DefinitionFiles) -> None:
        self._files = files
        self._range = range(low, high + 1)
        #: The id, address and other ports of each proxy that exposes checks, by the id and name of its service.
        self._proxies: dict[tuple[str, str], tuple[str, str, frozenset[int]]] = {}
        #: The assigned ports, by the id of the check.
        self._ports: dict[str, int] = {}
        #: Those from before the restart, until their checks get a proxy again.
        self._earlier: dict[str, int] = {}
        #: The id of the proxy of each of these checks; and the listeners of each proxy, by the id of the check.
        self._proxy_ids: dict[str, str] = {}
        self._paths: dict[str, dict[str, ExposePath]] = {}
        self._watchers: dict[str, list[Callable[[], object]]] = {}

    def restore(self) -> None:
        """Read the ports from before the restart."""
        self._earlier = self._files.exposed_ports()

    def forget_others(self, check_ids: Container[str]) -> None:
        """Release the ports of the checks that did not return after the restart."""
        for id in [id for id in self._earlier if id not in check_ids]:
            self.forget(id)

    def paths(self, proxy_id: str) -> tuple[ExposePath, ...]:
        """Return the listeners that a proxy needs for checks."""
        return tuple(self._paths.get(proxy_id, {}).values())

    def watch(self, proxy_id: str, changed: Callable[[], object]) -> Callable[[], None]:
        """
        Call back at each change of L{paths}.

        @return: a function that cancels the watch.
        """
        watchers = self._watchers.setdefault(proxy_id, [])
        watchers.append(changed)

        def cancel() -> None:
            watchers.remove(changed)
            if not watchers:
                del self._watchers[proxy_id]

        return cancel

    def put(self, proxy: NodeService) -> bool:
        """
        Record a registered service, if it is a proxy that exposes checks.

        @return: whether this changes the route of another service's checks.
        """
        if proxy.kind != "connect-proxy" or not proxy.proxy.destination_service_id or not proxy.proxy.expose.checks:
            return self.drop(proxy)
        exposing = (proxy.id, proxy.address, frozenset(listener.port for listener in listeners_of(proxy)))
        changed = self._proxies.get(destination_of(proxy)) != exposing
        self._proxies[destination_of(proxy)] = exposing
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
        if self._ports.pop(check_id, 0) or self._earlier.pop(check_id, 0):
            self._files.store_exposed_port(check_id, 0)
        self._remove_path(check_id)

    def route(self, check: HealthCheck, definition: CheckType) -> tuple[CheckType, int]:
        """
        Return the definition with the address of the proxy that exposes the check, and the proxy's port; 0 if none.

        @raise InvalidRequest: there is no free port.
        """
        proxy_url, proxy_grpc_target, port = "", "", 0
        proxy = self._proxies.get((check.service_id, check.service_name))
        if proxy is not None and (path := _checked_path(definition)):
            port, address = self._assign_port(check.check_id, proxy[2]), proxy[1] or "127.0.0.1"
            self._put_path(check.check_id, proxy[0], msgspec.structs.replace(path, listener_port=port))
            if definition.http:
                proxy_url = through_http(definition.http, address, port)
            else:
                proxy_grpc_target = through_grpc(definition.grpc, address, port)
        elif check.check_id in self._ports:
            self.forget(check.check_id)
        return msgspec.structs.replace(definition, proxy_http=proxy_url, proxy_grpc=proxy_grpc_target), port

    def _put_path(self, check_id: str, proxy_id: str, path: ExposePath) -> None:
        if self._paths.get(proxy_id, {}).get(check_id) != path:
            self._remove_path(check_id)
            self._proxy_ids[check_id] = proxy_id
            self._paths.setdefault(proxy_id, {})[check_id] = path
            self._notify(proxy_id)

    def _remove_path(self, check_id: str) -> None:
        if (proxy_id := self._proxy_ids.pop(check_id, None)) is not None:
            del self._paths[proxy_id][check_id]
            if not self._paths[proxy_id]:
                del self._paths[proxy_id]
            self._notify(proxy_id)

    def _notify(self, proxy_id: str) -> None:
        for changed in [*self._watchers.get(proxy_id, ())]:
            changed()

    def _assign_port(self, check_id: str, proxy_ports: frozenset[int]) -> int:
        if check_id not in self._ports or self._ports[check_id] in proxy_ports:
            taken = {*self._ports.values(), *proxy_ports}
            earlier = self._earlier.pop(check_id, 0)
            reserved = set(self._earlier.values())
            candidates = chain([earlier], (number for number in self._range if number not in reserved), self._range)
            port = next((number for number in candidates if number in self._range and number not in taken), 0)
            if not port:
                raise InvalidRequest(f"no ports available to expose '{check_id}'")
            self._ports[check_id] = port
            if port != earlier:
                self._files.store_exposed_port(check_id, port)
        return self._ports[check_id]
