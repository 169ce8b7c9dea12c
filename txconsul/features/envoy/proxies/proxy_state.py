"""
Collect the data for a proxy's configuration: what all kinds need, and then that of its kind.

Only the roots, the C{mesh} entry and a certificate are required; that may be the one that Envoy has already. Any other
query without a result costs what depends on it, such as one upstream, so that it cannot hold back a change of the
intentions.

Rarer failures have these effects:

  - While C{proxy-defaults} and C{service-defaults} are unknown, only upstreams listen. After a restart of the agent,
    Envoy first keeps its configuration for ten seconds.
  - A listener with an invalid port or socket mode stays closed.
  - If two listeners of a sidecar have one port and a common address, the HTTP API refuses the registration. One from a
    file or an earlier release is accepted. If the addresses are equal, the upstream or path stays closed.
  - If Envoy rejects a resource, the others are updated. A rejected listener with intentions is closed.
"""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace

from txconsul.api.methods.mesh import ca
from txconsul.api.methods.mesh.central_config import merge_proxy, resolve_service_config, service_config_request
from txconsul.basics.steps import Steps
from txconsul.errors import InvalidRequest
from txconsul.features.envoy.proxies.envoy_api import envoy_api_for
from txconsul.features.envoy.proxies.kinds import (
    api_gateway,
    ingress_gateway,
    mesh_gateway,
    sidecar,
    terminating_gateway,
)
from txconsul.features.envoy.proxies.proxy_registration import RegisteredProxy
from txconsul.features.envoy.proxies.queries import Queries
from txconsul.features.envoy.proxies.service_queries import config_entry
from txconsul.features.envoy.resources.builders.locality import first_locality
from txconsul.features.envoy.resources.config_snapshot import ConfigSnapshot, Proxy, make_proxy
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.config_entry.mesh import MeshConfigEntry
from txconsul.records.mesh.service_config import ServiceConfigResponse

#: The function that collects the data of each kind of proxy. It returns None while required data is missing.
KINDS: dict[str, Callable[[Queries, Proxy], Steps[ConfigSnapshot | None]]] = {
    "api-gateway": api_gateway.collect,
    "connect-proxy": sidecar.collect,
    "ingress-gateway": ingress_gateway.collect,
    "mesh-gateway": mesh_gateway.collect,
    "terminating-gateway": terminating_gateway.collect,
}


class ProxyState:
    """The data of one proxy."""

    def __init__(self, queries: Queries, envoy_version: str, admin: str) -> None:
        """
        Begin without data for a proxy.

        @param admin: the address of Envoy's admin interface. Like the version, it is empty if Envoy names none.
        """
        self._queries = queries
        self._envoy_version = envoy_version
        self._admin = admin
        #: The latest result of the query for the central configuration, by the service's name.
        self._defaults: dict[str, ServiceConfigResponse] = {}

    def snapshot(self, registration: RegisteredProxy) -> Steps[ConfigSnapshot | None]:
        """
        Return the data for a registration, and start the queries for it; None while required data is missing.

        @raise InvalidRequest: it is no proxy.
        @raise PermissionDenied: the token may not read required data.
        """
        service, queries = registration.service, self._queries
        if service.kind not in KINDS:
            raise InvalidRequest(f"{service.kind or 'an ordinary service'} cannot be configured by xDS")
        queries.set_locality(first_locality(service.locality, registration.node_locality))
        defaults = None
        if registration.needs_defaults:
            # Other upstreams need a new query, which must not close a listener.
            name = service_name_of(service)
            defaults = queries.cached(_central_config, None, service) or self._defaults.get(name)
            self._defaults = {} if defaults is None else {name: defaults}
        proxy = queries.cached(_proxy, None, registration, defaults, self._envoy_version, self._admin)
        return None if proxy is None else (yield from KINDS[service.kind](queries, proxy))


def _central_config(queries: Queries, service: NodeService) -> ServiceConfigResponse | None:
    """Read a proxy's defaults. The agent's own merge uses the registration's token, which may have been deleted."""
    request = replace(
        service_config_request(service.service, service.kind, service.proxy), datacenter=queries.datacenter
    )
    return queries.read(f"the defaults of {request.name}", resolve_service_config, request)


def _proxy(
    queries: Queries,
    registration: RegisteredProxy,
    defaults: ServiceConfigResponse | None,
    envoy_version: str,
    admin: str,
) -> Proxy | None:
    roots = queries.read("the CA's roots", ca.roots, DCSpecificRequest(datacenter=queries.datacenter), required=True)
    mesh = config_entry(queries, MeshConfigEntry, "mesh", required=True)
    if roots is None or mesh is None:
        return None
    service = registration.service
    if defaults is not None:
        service = replace(service, proxy=merge_proxy(service.proxy, defaults))
    lacks_defaults = registration.needs_defaults and defaults is None
    default_allow, api = queries.sources.default_allow, envoy_api_for(queries, service)
    proxy = make_proxy(
        service,
        roots,
        mesh,
        queries.datacenter,
        default_allow,
        admin,
        lacks_defaults,
        api,
        envoy_version,
        queries.sources.dual_stack,
    )
    if defaults is not None:
        proxy = replace(proxy, rate_limits=defaults.rate_limits.instance_level)
    return replace(proxy, check_paths=registration.check_paths, agent_address=queries.sources.address)


def service_name_of(proxy: NodeService) -> str:
    """Return the service that a proxy stands for: the destination of a sidecar, or the gateway itself."""
    return proxy.proxy.destination_service_name if proxy.kind == "connect-proxy" else proxy.service
