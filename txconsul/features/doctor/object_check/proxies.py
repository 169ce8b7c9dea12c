"""
Builds the discovery chains, and Envoy's configuration for each proxy of the catalog.

This is the code that serves a connected Envoy. Only its sources differ: queries read the state once, other datacenters
never respond, and no certificate is signed.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from types import GeneratorType
from typing import Any, cast

from msgspec.structs import replace
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.task import Clock

from txconsul.agent.introspection.agent_self import ENVOY_VERSIONS
from txconsul.api.methods.mesh import discovery_chain
from txconsul.api.methods.mesh.central_config import merge_service
from txconsul.api.methods.mesh.envoy_customizations import Customizations, of_service, without_customizations
from txconsul.basics.steps import Steps
from txconsul.door.authorizer import ALLOW_ALL
from txconsul.door.method_registry import METHODS, Read
from txconsul.door.read_responses import ReadResponse
from txconsul.features.doctor.object_check import applied_settings
from txconsul.features.doctor.object_check.config_entries import mesh_write_advice, needs_mesh_write
from txconsul.features.doctor.object_check.kinds import CheckContext, ObjectKind, Problems, differs, fails, own_fault
from txconsul.features.envoy.proxies.proxy_registration import RegisteredProxy
from txconsul.features.envoy.proxies.proxy_sources import ProxySources
from txconsul.features.envoy.proxies.proxy_state import KINDS, ProxyState
from txconsul.features.envoy.proxies.queries import Queries, SharedWatches
from txconsul.features.envoy.resources.builders.addresses import is_ip
from txconsul.features.envoy.resources.builders.secrets import KEPT_BY_ENVOY
from txconsul.features.envoy.resources.output import Output, ProxyResources, SharedParts
from txconsul.records.catalog.services import NodeService
from txconsul.records.mesh.certificate_requests import IssuedCert
from txconsul.records.mesh.discovery_chain import DiscoveryChainRequest
from txconsul.records.operator.object_problems import ObjectProblem
from txconsul.records.query import ReadRequest
from txconsul.state.store import Store

_CHAIN_KINDS = ("service-router", "service-splitter", "service-resolver")
#: A log line about an extension that Consul would apply. One whose constraint on a version is not met is skipped there.
_LOST_EXTENSION = re.compile(r"extension \S+ is (not supported|skipped: (?!(Consul|Envoy)Version ))")
_CORRECT_PROXY = "Correct its registration, or the config entries that apply to it."


def _read(store: Store, method: str, request: ReadRequest) -> Steps[ReadResponse[Any]]:
    """Run a declared read with all permissions."""
    declared = METHODS[method]
    assert isinstance(declared, Read)
    result = declared.function(declared.source(store, request), request, ALLOW_ALL)
    _, value = (yield from result) if isinstance(result, GeneratorType) else result
    return ReadResponse(1, value)


class _Sources:
    """Stands for an agent's door, certificates and thread. What they are asked for waits until L{respond}."""

    def __init__(self, context: CheckContext) -> None:
        self._context = context
        self._waiting: list[tuple[Deferred[Any], Callable[[], Awaitable[object]]]] = []

    def call(self, method: str, request: ReadRequest, context: object) -> Deferred[Any]:
        """Respond to the first query for this datacenter's state, and to no other call."""
        is_local = request.datacenter in ("", self._context.datacenter)
        if request.options.min_query_index or not (is_local and isinstance(METHODS[method], Read)):
            return Deferred()
        return self._later(partial(self._context.run, _read(self._context.store, method, request)))

    def run(self, work: Callable[[], object]) -> Deferred[Any]:
        """Run work in the thread."""
        return self._later(partial(self._context.worker.run, work))

    def of_service(self, name: str, token: str, index: int, *rest: object) -> ReadResponse[IssuedCert] | Deferred[Any]:
        """Return the mark for a certificate that Envoy has already."""
        return Deferred() if index else ReadResponse(1, KEPT_BY_ENVOY)

    def of_mesh_gateway(self, token: str, index: int, seconds: float) -> ReadResponse[IssuedCert] | Deferred[Any]:
        """Return the same as L{of_service}."""
        return self.of_service("", token, index)

    def keep_for(self, *arguments: object) -> None:
        """Store nothing."""

    def _later(self, work: Callable[[], Awaitable[object]]) -> Deferred[Any]:
        result: Deferred[Any] = Deferred()
        self._waiting.append((result, work))
        return result

    async def respond(self) -> bool:
        """Run the work of all waiting requests, fire their Deferreds, and return whether there were any."""
        waiting, self._waiting = self._waiting, []
        for result, work in waiting:
            try:
                result.callback(await work())
            except CancelledError:
                raise
            except Exception as error:
                result.errback(error)
        return bool(waiting)


class ProxyBuilder:
    """
    Builds one proxy after the other. They share their queries, and instances that differ only in their ID are built
    once.
    """

    def __init__(self, context: CheckContext) -> None:
        """Begin without queries."""
        self._sources = _Sources(context)
        part, unused = cast("Any", self._sources), cast("Any", None)
        sources = ProxySources(
            local=unused,
            leaves=part,
            door=part,
            datacenter=context.datacenter,
            default_allow=False,  # or else each transparent proxy would have every service as an upstream
            clock=Clock(),  # which stands still, so that no query is repeated
            authorizer=unused,
            exposed_checks=unused,
            address="127.0.0.1",
            worker=part,
            is_server=True,
        )
        self._queries = Queries("", "", SharedWatches(sources), lambda: None)
        self._parts = SharedParts()
        self._last: Output | None = None
        self._results: dict[str, Problems] = {}

    def kind(self) -> ObjectKind[NodeService]:
        """Return the kind whose objects are the proxies."""
        return ObjectKind("proxy", _proxies, self._check, _CORRECT_PROXY)

    def stop(self) -> Steps[None]:
        """End the queries."""
        return self._queries.stop_in_steps()

    async def _check(self, context: CheckContext, service: NodeService) -> Problems:
        key = repr(_without_instance(service))
        if key not in self._results:
            self._results[key] = [*await self._build(context, service), *_differences(context, service)]
        return self._results[key]

    async def _build(self, context: CheckContext, service: NodeService) -> Problems:
        queries = self._queries
        state, registration = ProxyState(queries, ENVOY_VERSIONS[0], ""), RegisteredProxy(service, needs_defaults=True)
        while True:  # a response may lead to further queries
            queries.begin(ALLOW_ALL)
            snapshot = await context.run(state.snapshot(registration))
            if not await self._sources.respond():
                break
        problems = [
            fails(f"The query for {name} fails: {error}", _CORRECT_PROXY) for name, error in queries.failures().items()
        ]
        if snapshot is not None:
            output = self._last = Output(snapshot.proxy.options, self._parts, self._last)
            await context.run(snapshot.configure(output))
            problems += _problems_in_log(output.finish())
        return problems


def _problems_in_log(built: ProxyResources) -> Iterator[ObjectProblem]:
    """Yield what the agent of a proxy would log, except the settings that have no effect in Consul either."""
    for detail in built.closed:
        yield fails(f"Envoy cannot listen on {detail}", _CORRECT_PROXY)
    for detail in built.problems:
        yield (differs if " is ignored" in detail else fails)(f"It has an invalid value: {detail}", _CORRECT_PROXY)
    for detail in built.missing:
        if _LOST_EXTENSION.search(detail):
            yield fails(f"A setting has no effect: {detail}", _CORRECT_PROXY)
    for subject, error in built.faults.items():
        yield own_fault(subject, error)


def _proxies(context: CheckContext) -> Iterator[tuple[str, NodeService]]:
    """Yield the proxies. Without a certificate authority there is no mesh, and no proxy gets a configuration."""
    if context.store.tables.ca_roots.rows:
        for (node, _), service in [*context.store.tables.services.rows.items()]:
            if service.kind in KINDS:
                yield f"{node}/{service.id}", service


def _without_instance(service: NodeService) -> tuple[object, ...]:
    """Return the fields that decide whether a proxy has problems. Its ports count only if they are unusual."""
    proxy = service.proxy
    taken_ports = {0, *[upstream.local_bind_port for upstream in proxy.upstreams or ()]}
    taken_ports.update(path.listener_port for path in proxy.expose.paths or ())
    is_ordinary = service.port not in taken_ports and 0 < service.port < 65536 and 0 <= proxy.local_service_port < 65536
    if is_ordinary:
        proxy = replace(proxy, local_service_port=min(proxy.local_service_port, 1))
    address = "" if is_ip(service.address) else service.address
    proxy = replace(proxy, destination_service_id="")
    return service.kind, service.service, is_ordinary or service.port, address, service.socket_path, proxy


def _differences(context: CheckContext, service: NodeService) -> Problems:
    own = of_service(service)
    if any(own):  # an agent registers a proxy with the values of config entries, which need no permission there
        inherited = of_service(merge_service(without_customizations(service), context.store.config_entries.get))
        extensions = [one for one in own.extensions if one.name not in {other.name for other in inherited.extensions}]
        own = Customizations(extensions, [one for one in own.settings if one not in inherited.settings])
    problems = [*needs_mesh_write(context, own), *_overriding_spellings(service)]
    problems += applied_settings.of_sidecar(merge_service(service, context.store.config_entries.get))
    if context.uses_acls and service.kind == "mesh-gateway" and service.service != "mesh-gateway":
        cause = "A token needs mesh:write to register a new mesh gateway that is not named mesh-gateway."
        problems.append(differs(cause, mesh_write_advice("its token")))
    return problems


def _overriding_spellings(service: NodeService) -> Iterator[ObjectProblem]:
    """
    Yield a difference for each own setting that Consul ignores. Its agents add the keys of config entries beside those
    in another letter case, and use the key in lower case.
    """
    configs = [service.proxy.config, *[upstream.config for upstream in service.proxy.upstreams or ()]]
    keys = {key for one in filter(None, configs) for key, value in one.items() if one.get(key.lower(), value) != value}
    for key in sorted(keys):
        cause = f"Its own setting {key} overrides {key.lower()} of a config entry. Consul uses the latter."
        yield differs(cause, "To keep the value of the config entry, remove the proxy's own.")


def _chains(context: CheckContext) -> list[tuple[str, str]]:
    names = {entry.entry_name for kind in _CHAIN_KINDS for entry in context.store.config_entries.list(kind)}
    return [(name, name) for name in sorted(names)]


async def _check_chain(context: CheckContext, name: str) -> Problems:
    request = DiscoveryChainRequest(datacenter=context.datacenter, name=name, evaluate_in_datacenter=context.datacenter)
    response = await context.run(_read(context.store, discovery_chain.get.name, request))
    return [*applied_settings.of_chain(response.value[0])]


DISCOVERY_CHAINS = ObjectKind(
    "discovery chain",
    _chains,
    _check_chain,
    "No proxy reaches this service. Correct its router, splitter or resolver with 'config write'.",
)
