"""Two callers whose sidecars keep their connections to three services, and the changes that these must outlive."""

import json
import socket
from collections.abc import Callable, Iterator
from functools import partial
from itertools import count
from typing import Any, NamedTuple

from tests.mesh.harness import Application, Cluster, Response
from tests.mesh.harness.client import LongRequest
from tests.mesh.jwt_issuer import ISSUER, Issuer, requiring

CALLERS = ("shop", "web")
#: The protocols by the services' names. A terminating gateway represents the last one.
SERVICES = {"api": "http", "rpc": "http2", "outside": "http"}
#: Labelling the statistics of new clusters would take most of each Envoy's time.
_PROXY = {"Config": {"envoy_stats_config_json": '{"use_all_default_tags": false}'}}
_ALLOW = {"Action": "allow"}


class Change(NamedTuple):
    """
    One kind of change.

    @ivar denied: the caller whose requests it denies, also on open connections.
    @ivar text: what the configuration of an Envoy contains only after the change.
    """

    name: str
    make: Callable[[], object]
    undo: Callable[[], object]
    denied: str = ""
    text: str = ""


class PooledCallers:
    """The callers and the services. No Envoy ever ends a connection that it drains."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.issuer = Issuer()
        self._limits = count(7001)
        self.set_defaults()
        self.set_intentions()
        cluster.external_service("outside")
        cluster.write(Kind="terminating-gateway", Name="terminating-gateway", Services=[{"Name": "outside"}])
        called = [cluster.service(name, proxy=_PROXY, envoy=False) for name in ("api", "rpc")]
        called.append(cluster.gateway("terminating-gateway", Proxy=_PROXY, envoy=False))
        self._callers = {name: cluster.service(name, upstreams=SERVICES, proxy=_PROXY, envoy=False) for name in CALLERS}
        for proxy in (*called, *self._callers.values()):
            proxy.start_envoy(drains=False, wait=False)
        self._called = [proxy.envoy for proxy in called]

    def set_defaults(self, **fields: Any) -> None:
        """Write the C{service-defaults} of all services."""
        for name, protocol in SERVICES.items():
            self.cluster.write(Kind="service-defaults", Name=name, Protocol=protocol, **fields)

    def set_intentions(self, web: dict[str, Any] = _ALLOW, **fields: Any) -> None:
        """Write the intentions of all services. C{shop} is always allowed."""
        for name in SERVICES:
            sources = [{"Name": "shop", **_ALLOW}, {"Name": "web", **web}]
            self.cluster.write(Kind="service-intentions", Name=name, Sources=sources, **fields)

    def statuses(self) -> dict[tuple[str, str], int]:
        """Send a request with a valid token from each caller to each service."""
        return {
            (caller, name): address.get("/", self.issuer.bearer()).status
            for caller, service in self._callers.items()
            for name, address in service.upstreams.items()
        }

    def open_streams(self) -> list[LongRequest]:
        """Start a long request from C{shop} to each service."""
        return [*map(LongRequest, self._callers["shop"].upstreams.values())]

    def reconnect(self, caller: str) -> None:
        """Let a caller's sidecar replace its connections, by a change of its clusters."""
        limit = next(self._limits)
        defaults = {"Defaults": {"Limits": {"MaxPendingRequests": limit}}}
        self.cluster.write(Kind="service-defaults", Name=caller, UpstreamConfig=defaults)
        self._callers[caller].envoy.wait_for_config(f'"max_pending_requests": {limit}')
        assert {*self.statuses().values()} <= {200, 403}

    def has_text(self, text: str) -> bool | None:
        """Return whether any Envoy's current listeners, routes or clusters have a text; None while one is warming."""
        configs = []
        for envoy in self.cluster.envoys:
            listeners = envoy.config("dynamic_listeners")
            if any("warming_state" in listener for listener in listeners):
                return None
            configs += [listener.get("active_state") for listener in listeners]
            configs += [envoy.config(kind) for kind in ("dynamic_route_configs", "dynamic_active_clusters")]
        return text in json.dumps(configs)

    def connections(self) -> int:
        """Return the number of open connections from the callers."""
        pattern = r"^listener\.[\d._]+\.downstream_cx_active$"
        return sum(sum(envoy.stats(pattern).values()) for envoy in self._called)


def changes(mesh: PooledCallers) -> Iterator[Change]:
    """Yield each kind of change. The last ones meet connections of several old filter chains."""
    cluster, intend, defaults = mesh.cluster, mesh.set_intentions, mesh.set_defaults
    deny = {"Action": "deny"}
    yield Change("an intention", partial(intend, deny), intend, "web")
    other_path = {"Permissions": [{"Action": "allow", "HTTP": {"PathPrefix": "/other"}}]}
    # The gateway's old chain does not normalize paths, so only a plain deny reaches it.
    yield Change("a permission", partial(_permit_at_sidecars, mesh, other_path), intend, "web")

    keys = cluster.application("keys")
    keys.respond = lambda request: Response(body=mesh.issuer.key_set)
    remote = {"Remote": {"URI": f"http://{keys.address}/", "CacheDuration": "1s"}}
    cluster.write(Kind="jwt-provider", Name="login", Issuer=ISSUER, JSONWebKeySet=remote)
    yield Change("a JWT", partial(intend, **requiring("login")), intend, text="jwt_authn")
    yield Change("a JWT and a deny", partial(intend, deny, **requiring("login")), intend, "web", text="jwt_authn")

    authorizer = Application("authorizer", listener=socket.create_server(("127.0.0.1", 0)))
    cluster.applications.append(authorizer)
    config = {"HttpService": {"Target": {"URI": str(authorizer.address), "Timeout": "60s"}}}
    extensions = [{"Name": "builtin/ext-authz", "Arguments": {"Config": config}}]
    yield Change("an extension", partial(defaults, EnvoyExtensions=extensions), defaults, text="http.ext_authz")

    routes = [{"Match": {"HTTP": {"PathPrefix": "/"}}, "Destination": {"NumRetries": 3, "RetryOnConnectFailure": True}}]
    route = partial(cluster.write, Kind="service-router", Name="api", Routes=routes)
    yield Change("a route", route, partial(cluster.delete, "service-router", "api"), text="num_retries")
    yield Change("a limit", partial(defaults, MaxInboundConnections=99), defaults, text="connection_limit")
    yield Change("a timeout", partial(defaults, LocalRequestTimeoutMs=987_000), defaults, text='"987s"')
    yield Change("an intention again", partial(intend, deny), intend, "web")


def _permit_at_sidecars(mesh: PooledCallers, web: dict[str, Any]) -> None:
    for name in SERVICES:
        sources = [{"Name": "shop", **_ALLOW}, {"Name": "web", **({"Action": "deny"} if name == "outside" else web)}]
        mesh.cluster.write(Kind="service-intentions", Name=name, Sources=sources)
