"""
Collect the data for a proxy's configuration: its certificate, its intentions, and the instances of its upstreams.

Only the roots, the proxy's certificate, its intentions and the C{mesh} entry are required. Any other query without a
result costs what depends on it, such as one upstream, so that it cannot hold back a change of the intentions.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Sequence
from functools import partial
from typing import Any, TypeVar

from msgspec.structs import asdict, replace
from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater

from txconsul.agent.mesh.blocking_watch import BlockingWatch, Query
from txconsul.agent.mesh.proxy_sources import ProxySources
from txconsul.connect.sni import internal_server_name
from txconsul.door.authorizer import Authorizer
from txconsul.door.long_reads import Steps
from txconsul.door.method_registry import Method, ReadResponse, call_method
from txconsul.endpoints.catalog import reads
from txconsul.endpoints.mesh import ca, config_entries, discovery_chain, federation, gateways
from txconsul.endpoints.mesh.central_config import merge_proxy, resolve_service_config, service_config_request
from txconsul.endpoints.mesh.intentions import match as match_intentions
from txconsul.endpoints.peering import PeeringDisabled, trust_bundles
from txconsul.errors import PermissionDenied, TxconsulError, Unavailable
from txconsul.language.duration import SECOND
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.catalog.requests import DCSpecificRequest, ServiceSpecificRequest
from txconsul.records.catalog.services import NodeService, Upstream
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.config_entry.ingress_gateway import (
    ANY_SERVICE,
    IngressGatewayConfigEntry,
    IngressListener,
    IngressService,
    IngressServiceConfig,
)
from txconsul.records.config_entry.mesh import MeshConfigEntry
from txconsul.records.config_entry.requests import ConfigEntryQuery
from txconsul.records.config_entry.resolver import ServiceResolverConfigEntry, ServiceResolverSubset
from txconsul.records.mesh.certificate_requests import IndexedCARoots, IssuedCert
from txconsul.records.mesh.discovery_chain import CompiledDiscoveryChain, DiscoveryChainRequest, DiscoveryTarget
from txconsul.records.mesh.gateway_service import GatewayService
from txconsul.records.mesh.intentions import Intention, IntentionMatchEntry, IntentionQueryMatch, IntentionQueryRequest
from txconsul.records.mesh.service_config import ServiceConfigRequest, ServiceConfigResponse
from txconsul.records.peering import PeerTrust
from txconsul.records.query import Context, QueryOptions
from txconsul.xds.config_snapshot import ConfigSnapshot, IngressPort, LinkedService, PeeredService, UpstreamTarget
from txconsul.xds.proxy_config import upstream_settings
from txconsul.xds.resources import is_served
from txconsul.xds.unsupported_listeners import asks_for_tls

T = TypeVar("T")
Entry = TypeVar("Entry", bound=ConfigEntry)
Request = TypeVar(
    "Request",
    ConfigEntryQuery,
    DCSpecificRequest,
    DiscoveryChainRequest,
    IntentionQueryRequest,
    ServiceConfigRequest,
    ServiceSpecificRequest,
)

#: Maximum duration of one blocking query, in seconds.
_WAIT_SECONDS = 600
#: The start of a server's error for an unknown method.
_UNKNOWN = "rpc: can't find"


class ProxyState:
    """
    The data of one proxy. Each query is repeated as a blocking query, for as long as its result is used.

    @ivar was_pending: whether a query had neither a result nor an error when the latest snapshot used it.
    """

    def __init__(self, token: str, sources: ProxySources, changed: Callable[[], object]) -> None:
        """
        @param token: for the queries.
        @param changed: called when a result has changed, or a query has failed.
        """
        self.was_pending = False
        self._token = token
        self._context = Context(token=token, source="proxy")
        self._sources = sources
        self._changed = changed
        self._authorizer: Authorizer
        self._watches: dict[Hashable, BlockingWatch[Any]] = {}
        #: The queries that the latest snapshot used, with their names for the log.
        self._used: dict[Hashable, str] = {}
        #: The latest result of the query for the central configuration, by the service's name.
        self._defaults: dict[str, ServiceConfigResponse] = {}
        self._kinds: dict[str, Callable[[ConfigSnapshot], Steps[ConfigSnapshot]]] = {
            "connect-proxy": self._sidecar_snapshot,
            "ingress-gateway": self._ingress_snapshot,
            "mesh-gateway": self._mesh_gateway_snapshot,
            "terminating-gateway": self._terminating_snapshot,
        }

    def serves(self, kind: str) -> bool:
        """Whether xDS can configure services of this kind."""
        return kind in self._kinds

    def snapshot(self, service: NodeService, authorizer: Authorizer, *, merge: bool) -> Steps[ConfigSnapshot | None]:
        """
        Return the data for a registration, and start the queries for it; None while required data is missing.

        @param authorizer: the present permissions of the token.
        @param merge: whether config entries must be merged into the registration.
        @raise PermissionDenied: the token may not read required data.
        """
        self._used, self._authorizer, self.was_pending = {}, authorizer, False
        required = self._required_snapshot(service)
        merged = self._merge_defaults(service) if merge else service
        if required is None:
            return None
        yield None
        required = replace(required, service=merged or service, lacks_defaults=merged is None)
        snapshot = yield from self._kinds[service.kind](required)
        for key in self._watches.keys() - self._used.keys():
            self._watches.pop(key).stop()
            yield None
        return snapshot

    def failures(self) -> dict[str, str]:
        """The errors of the queries for the latest snapshot, by the names of the queries."""
        watches = {name: self._watches[key] for key, name in self._used.items()}
        return {name: str(watch.error) for name, watch in watches.items() if watch.error is not None}

    def stop_waiting(self) -> None:
        """Count the pending queries as failed. They continue."""
        for key in self._used:
            if self._watches[key].is_pending:
                self._watches[key].error = Unavailable("no response yet")

    def stop_in_steps(self) -> Steps[None]:
        """Stop all queries."""
        self._used = {}
        while self._watches:
            self._watches.popitem()[1].stop()
            yield None

    def _result(self, name: str, query: Query[T], request: Hashable = None) -> T | None:
        """
        Return the result of a query, which is started if needed; None if there is none.

        @param request: tells apart the queries with one name.
        """
        key = name, request
        self._used[key] = name
        watch = self._watches.get(key)
        if watch is None:
            watch = self._watches[key] = BlockingWatch(query, self._changed, self._sources.clock)
        self.was_pending |= watch.is_pending
        value: T | None = watch.value
        return value

    def _reader(
        self, method: Method[Request, ReadResponse[T]], request: Request
    ) -> Callable[[int], Deferred[ReadResponse[T]]]:
        """Return a function that sends a blocking query with a minimum index."""
        return partial(self._read, method, request)

    def _read(
        self, method: Method[Request, ReadResponse[T]], request: Request, index: int
    ) -> Deferred[ReadResponse[T]]:
        options = QueryOptions(
            use_cache=True, min_query_index=index, max_query_time=_WAIT_SECONDS * SECOND, filter=request.options.filter
        )
        return call_method(self._sources.door.call, method, replace(request, options=options), self._context)

    # ---- kinds of proxies ----

    def _required_snapshot(self, service: NodeService) -> ConfigSnapshot | None:
        """Return a snapshot with only the required data."""
        name = service_name_of(service)
        roots, mesh = self._ca_roots(), self._entry(MeshConfigEntry, "mesh")
        leaf = self._leaf_certificate(name) if service.kind in ("connect-proxy", "ingress-gateway") else IssuedCert()
        intentions = self._intentions(name) if service.kind == "connect-proxy" else [[]]
        for key in self._used:
            error = self._watches[key].error
            if isinstance(error, PermissionDenied):
                raise error
        if roots is None or mesh is None or leaf is None or intentions is None:
            return None
        return ConfigSnapshot(
            service=service,
            roots=roots,
            default_allow=self._sources.default_allow,
            datacenter=self._sources.datacenter,
            leaf=leaf,
            mesh=mesh,
            intentions=tuple(intentions[0]),
        )

    def _merge_defaults(self, service: NodeService) -> NodeService | None:
        """
        Return a registration with its central configuration; None while that is unknown.

        The agent merges its registrations too, but with their own tokens, which may have been deleted since.
        """
        request = replace(
            service_config_request(service.service, service.kind, service.proxy), datacenter=self._sources.datacenter
        )
        query = self._reader(resolve_service_config, request)
        defaults = self._result(f"the defaults of {request.name}", query, request) or self._defaults.get(request.name)
        if defaults is None:
            return None
        self._defaults = {request.name: defaults}  # other upstreams need a new query, which must not close a listener
        return replace(service, proxy=merge_proxy(service.proxy, defaults))

    def _sidecar_snapshot(self, required: ConfigSnapshot) -> Steps[ConfigSnapshot]:
        proxy = required.service.proxy
        upstreams = [
            upstream if upstream.mesh_gateway.mode else replace(upstream, mesh_gateway=proxy.mesh_gateway)
            for upstream in proxy.upstreams or ()
            if is_served(upstream)
        ]
        reached = yield from _without_none(
            self._upstream_target(upstream) for upstream in upstreams if not upstream.destination_peer
        )
        peered = yield from _without_none(
            self._peered_service(upstream) for upstream in upstreams if upstream.destination_peer
        )
        return replace(required, reached=reached, peers=self._peers(), peered=peered)

    def _ingress_snapshot(self, required: ConfigSnapshot) -> Steps[ConfigSnapshot]:
        service = required.service
        entry = self._entry(IngressGatewayConfigEntry, service.service) or IngressGatewayConfigEntry()
        ports = []
        for listener in entry.listeners or ():
            ports.append((yield from self._ingress_port(service, entry, listener)))
        reached = tuple([reached for port in ports for _, reached in port.services])
        return replace(required, entrances=tuple(ports), reached=reached)

    def _terminating_snapshot(self, required: ConfigSnapshot) -> Steps[ConfigSnapshot]:
        links = self._gateway_services(required.service)
        # The agent keeps a certificate until it expires, also if the token has lost its permission.
        allowed_links = [link for link in links if self._authorizer.may("write", "service", link.service.name)]
        refused = {link.service.name for link in links} - {link.service.name for link in allowed_links}
        linked = yield from _without_none(map(self._linked_service, allowed_links))
        return replace(required, linked=linked, refused=tuple(sorted(refused)))

    def _mesh_gateway_snapshot(self, required: ConfigSnapshot) -> Steps[ConfigSnapshot]:
        here = self._sources.datacenter
        names = self._result("the list of services", self._reader(reads.services, DCSpecificRequest(datacenter=here)))
        request = ConfigEntryQuery(datacenter=here, kind=ServiceResolverConfigEntry.KIND)
        resolvers = self._result("the list of resolvers", self._reader(config_entries.list_, request))
        subsets = {resolver.name: resolver.subsets or {} for resolver in resolvers or ()}
        instances_by_name = {}
        for name in sorted(names or ()):
            for subset, subset_config in {"": ServiceResolverSubset(), **subsets.get(name, {})}.items():
                if instances := self._service_instances(name, subset_config, here):
                    instances_by_name[internal_server_name(required.roots.trust_domain, here, name, subset)] = instances
                yield None
        return replace(required, behind=instances_by_name, gateways=self._gateways(), peers=self._peers())

    # ---- parts ----

    def _leaf_certificate(self, name: str) -> IssuedCert | None:
        leaves, token = self._sources.leaves, self._token
        return self._result(f"the certificate of {name}", lambda i: leaves.of_service(name, token, i, _WAIT_SECONDS))

    def _ca_roots(self) -> IndexedCARoots | None:
        request = DCSpecificRequest(datacenter=self._sources.datacenter)
        return self._result("the CA's roots", self._reader(ca.roots, request))

    def _intentions(self, name: str) -> list[list[Intention]] | None:
        """Return the intentions with this destination, as the only item of a list."""
        match = IntentionQueryMatch(entries=(IntentionMatchEntry(name=name),), type="destination")
        request = IntentionQueryRequest(datacenter=self._sources.datacenter, match=match)
        return self._result(f"the intentions of {name}", self._reader(match_intentions, request))

    def _entry(self, type_: type[Entry], name: str) -> Entry | None:
        """Return a config entry; an empty one if it does not exist, and None while that is unknown."""
        kind = type_.KIND
        request = ConfigEntryQuery(datacenter=self._sources.datacenter, kind=kind, name=name)

        async def query(index: int) -> ReadResponse[tuple[Entry | None]]:
            response: ReadResponse = await self._read(config_entries.get, request, index)
            return replace(response, value=(response.value,))

        result = self._result(f"the {kind} entry {name}", query)
        return None if result is None else result[0] or type_()

    def _peers(self) -> tuple[PeerTrust, ...]:
        """
        Return all cluster peers. There are none if peering is disabled, or if the server is Consul's, which does not
        support this query.
        """
        request, clock = DCSpecificRequest(datacenter=self._sources.datacenter), self._sources.clock
        is_unsupported = False

        async def query(index: int) -> ReadResponse[list[PeerTrust]]:
            nonlocal is_unsupported
            if is_unsupported:  # Consul's servers log an error for each such request
                await deferLater(clock, _WAIT_SECONDS)
            try:
                return await self._read(trust_bundles, request, index)
            except TxconsulError as error:
                if _UNKNOWN in str(error) or PeeringDisabled.text in str(error):
                    is_unsupported = True
                    return ReadResponse(0, [])
                raise

        return tuple(self._result("the cluster peers", query) or ())

    def _peered_service(self, upstream: Upstream) -> PeeredService:
        """Return the instances and the trust bundle for an upstream in a peered cluster."""
        name, peer_name = upstream.destination_name, upstream.destination_peer
        request = ServiceSpecificRequest(
            datacenter=self._sources.datacenter, service_name=name, peer_name=peer_name, connect=True
        )
        query = self._reader(reads.health_service_nodes, request)
        instances = self._result(f"the instances of {name} of the peer {peer_name}", query, request)
        trust = next((peer for peer in self._peers() if peer.name.lower() == peer_name.lower()), PeerTrust())
        return PeeredService(upstream=upstream, instances=instances or (), trust=trust)

    def _gateways(self) -> dict[str, list[CheckServiceNode]]:
        """Return the mesh gateways of all datacenters, by datacenter."""
        request = DCSpecificRequest(datacenter=self._sources.datacenter)
        return self._result("the mesh gateways", self._reader(federation.mesh_gateways, request)) or {}

    def _gateway_services(self, gateway: NodeService) -> list[GatewayService]:
        request = ServiceSpecificRequest(datacenter=self._sources.datacenter, service_name=gateway.service)
        query = self._reader(gateways.gateway_services, request)
        return self._result(f"the services of {gateway.service}", query) or []

    def _discovery_chain(self, upstream: Upstream) -> CompiledDiscoveryChain | None:
        datacenter, config = self._sources.datacenter, upstream_settings(upstream.config)
        request = DiscoveryChainRequest(
            datacenter=datacenter,
            name=upstream.destination_name,
            evaluate_in_datacenter=upstream.datacenter or datacenter,
            override_protocol=config.protocol,
            override_connect_timeout=config.connect_timeout,
            override_mesh_gateway=upstream.mesh_gateway,
        )
        query = self._reader(discovery_chain.get, request)
        result = self._result(f"the discovery chain of {upstream.destination_name}", query, request)
        return None if result is None else result[0]

    def _upstream_target(self, upstream: Upstream) -> UpstreamTarget | None:
        """Return an upstream; None without its discovery chain. Targets whose instances are unknown have none."""
        chain = self._discovery_chain(upstream)
        if chain is None:
            return None
        peered: dict[str, PeeredService] = {}
        instances: dict[str, Sequence[CheckServiceNode]] = {}
        for id, target in (chain.targets or {}).items():
            if target.peer:
                peered[id] = self._peered_service(
                    Upstream(destination_name=target.service, destination_peer=target.peer)
                )
                # A service that the peer does not export has no metadata, and cannot be verified.
                instances[id] = peered[id].instances if peered[id].meta else ()
            else:
                instances[id] = self._target_instances(target)
        return UpstreamTarget(upstream=upstream, chain=chain, instances=instances, peered=peered)

    def _target_instances(self, target: DiscoveryTarget) -> Sequence[CheckServiceNode]:
        """Return the instances themselves, or the gateways to another datacenter."""
        here, mode = self._sources.datacenter, target.mesh_gateway.mode
        if target.datacenter == here or mode not in ("local", "remote"):
            return self._service_instances(target.service, target.subset, target.datacenter)
        return self._gateways().get(here if mode == "local" else target.datacenter, ())

    def _service_instances(
        self, name: str, subset: ServiceResolverSubset, datacenter: str, *, connect: bool = True
    ) -> Sequence[CheckServiceNode]:
        request = ServiceSpecificRequest(
            datacenter=datacenter,
            service_name=name,
            connect=connect,
            must_be_passing=subset.only_passing,
            options=QueryOptions(filter=subset.filter),
        )
        query = self._reader(reads.health_service_nodes, request)
        return self._result(f"the instances of {name} in {datacenter}", query, request) or ()

    def _ingress_port(
        self, gateway: NodeService, entry: IngressGatewayConfigEntry, listener: IngressListener
    ) -> Steps[IngressPort]:
        """Return the services behind one listener of an ingress gateway."""
        services = listener.services or ()
        if any(service.name == ANY_SERVICE for service in services):
            all_names = [link.service.name for link in self._gateway_services(gateway) if link.port == listener.port]
            named = {service.name: service for service in services}
            services = tuple([named.get(name) or replace(named[ANY_SERVICE], name=name) for name in all_names])
        targets = []
        for service in services:
            limits = _limits(service, entry.defaults or IngressServiceConfig())
            reached = self._upstream_target(
                Upstream(destination_name=service.name, local_bind_port=listener.port, config=limits)
            )
            if reached is not None:
                targets.append((service, reached))
            yield None
        return IngressPort(listener=listener, services=tuple(targets), is_secure=asks_for_tls(entry.tls, listener))

    def _linked_service(self, link: GatewayService) -> LinkedService | None:
        """Return one service behind a terminating gateway; None without the data that protects it."""
        name, here = link.service.name, self._sources.datacenter
        leaf, intentions = self._leaf_certificate(name), self._intentions(name)
        chain, resolver = (
            self._discovery_chain(Upstream(destination_name=name)),
            self._entry(ServiceResolverConfigEntry, name),
        )
        if leaf is None or intentions is None or chain is None or resolver is None:
            return None
        subsets = {"": ServiceResolverSubset(), **(resolver.subsets or {})}
        return LinkedService(
            link=link,
            leaf=leaf,
            intentions=tuple(intentions[0]),
            protocol=chain.protocol,
            resolver=resolver,
            instances={
                key: self._service_instances(name, subset, here, connect=False) for key, subset in subsets.items()
            },
        )


def service_name_of(proxy: NodeService) -> str:
    """Return the service that a proxy stands for: the destination of a sidecar, or the gateway itself."""
    return proxy.proxy.destination_service_name if proxy.kind == "connect-proxy" else proxy.service


def _without_none(results: Iterable[T | None]) -> Steps[tuple[T, ...]]:
    available = []
    for result in results:
        if result is not None:
            available.append(result)
        yield None
    return tuple(available)


def _limits(service: IngressService, defaults: IngressServiceConfig) -> dict[str, object]:
    """Convert the limits to the format of an upstream's configuration."""
    names = ("max_connections", "max_pending_requests", "max_concurrent_requests")
    limits = {name: getattr(service, name) or getattr(defaults, name) or None for name in names}
    health_check = service.passive_health_check or defaults.passive_health_check
    return {"limits": limits, "passive_health_check": None if health_check is None else asdict(health_check)}
