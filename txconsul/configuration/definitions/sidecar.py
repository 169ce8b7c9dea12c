"""
Create the registration of a sidecar proxy from the C{sidecar_service} of a service's registration.

Source: Consul's documentation of sidecar service registration.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Iterator, Sequence

import msgspec

from txconsul.errors import Exhausted, InvalidRequest
from txconsul.language.ip_addresses import LOOPBACK_IPV4, LOOPBACK_IPV6
from txconsul.records.catalog.proxy_config import settings
from txconsul.records.catalog.services import (
    CheckType,
    ConnectProxyConfig,
    NodeService,
    ServiceConnect,
    ServiceDefinition,
    Upstream,
    with_default_port,
)
from txconsul.records.copying import FieldsOf, copier

SUFFIX = "-sidecar-proxy"
#: The name of the default check of a sidecar's port.
LISTENING_CHECK = "Connect Sidecar Listening"
_NO_CHECK = CheckType()
_NO_CONNECT = ServiceConnect()
_service_of = copier(
    NodeService, FieldsOf(ServiceDefinition, without="name check checks token"), given="id service proxy connect"
)


def checks_of(definition: ServiceDefinition) -> tuple[CheckType, ...]:
    """Return the checks of a definition: C{check}, then C{checks}."""
    single = () if definition.check == _NO_CHECK else (definition.check,)
    return (*single, *(definition.checks or ()))


def ids_of(service_id: str, checks: Sequence[CheckType]) -> list[str]:
    """Return the IDs of a service's checks. By default, they are named after it, and numbered if there are several."""
    return [
        check.check_id or f"service:{service_id}" + (f":{number}" if len(checks) > 1 else "")
        for number, check in enumerate(checks, 1)
    ]


def with_sidecars(id: str, find: Callable[[str], NodeService | None]) -> Iterator[NodeService]:
    """
    Yield a service, and the sidecar that was registered with it.

    @param find: returns a service by its ID.
    """
    service = find(id)
    while service is not None:
        yield service
        sidecar = find(f"{service.id}{SUFFIX}")
        service = sidecar if sidecar is not None and sidecar.locally_registered_as_sidecar else None


def as_service(definition: ServiceDefinition) -> NodeService:
    """Return the service of a definition. Without an id, its name is the id."""
    proxy = definition.proxy or ConnectProxyConfig()
    if proxy.upstreams:
        proxy = msgspec.structs.replace(
            proxy, upstreams=tuple([_with_default_type(upstream) for upstream in proxy.upstreams])
        )
    connect = msgspec.structs.replace(definition.connect, sidecar_service=None) if definition.connect else _NO_CONNECT
    name = definition.name
    return with_default_port(
        _service_of(definition, id=definition.id or name, service=name, proxy=proxy, connect=connect)
    )


def _with_default_type(upstream: Upstream) -> Upstream:
    return upstream if upstream.destination_type else msgspec.structs.replace(upstream, destination_type="service")


def sidecar_of(service: NodeService, definition: ServiceDefinition) -> NodeService:
    """Build the sidecar proxy of a service from the sidecar's definition, with defaults taken from the service."""
    sidecar = as_service(definition)
    proxy = sidecar.proxy
    defaults: dict[str, object] = {}
    if not proxy.local_service_socket_path and not (proxy.local_service_address and proxy.local_service_port > 0):
        if service.socket_path:
            defaults["local_service_socket_path"] = service.socket_path
        else:
            defaults["local_service_address"] = proxy.local_service_address or LOOPBACK_IPV4
            defaults["local_service_port"] = proxy.local_service_port if proxy.local_service_port > 0 else service.port
    return msgspec.structs.replace(
        sidecar,
        id=f"{service.id}{SUFFIX}",
        service=sidecar.service or f"{service.service}{SUFFIX}",
        kind=sidecar.kind or "connect-proxy",
        address=sidecar.address or service.address,
        meta=sidecar.meta or service.meta,
        tags=sidecar.tags or service.tags,
        locality=sidecar.locality or service.locality,
        locally_registered_as_sidecar=True,
        proxy=msgspec.structs.replace(
            proxy,
            destination_service_name=proxy.destination_service_name or service.service,
            destination_service_id=proxy.destination_service_id or service.id,
            **defaults,
        ),
    )


def free_port(low: int, high: int, used: Container[int]) -> int:
    """
    Return the first free port of a range.

    @raise InvalidRequest: there is none, or the range is empty.
    """
    if low < 1 or high < 1:
        raise InvalidRequest("no port provided for sidecar_service and auto-assignment disabled in config")
    for port in range(low, high + 1):
        if port not in used:
            return port
    raise Exhausted(f"no port provided for sidecar_service and none left in the configured range [{low}, {high}]")


def checks_or_defaults(
    sidecar: NodeService, configured: Iterable[CheckType], deregister_after: int = 0, dual_stack: bool = False
) -> tuple[CheckType, ...]:
    """
    Return a sidecar's configured checks; without any, a TCP check of its port and an alias check of its service.

    @param deregister_after: nanoseconds after which these remove a critical sidecar; 0 for never.
    """
    checks = tuple(configured)
    if checks:
        return checks
    bind_address = str(settings(sidecar.proxy.config).get("bind_address") or "::")
    host = sidecar.address or (LOOPBACK_IPV6 if dual_stack and ":" in bind_address else LOOPBACK_IPV4)
    alias_check = CheckType(
        name=f"Connect Sidecar Aliasing {sidecar.proxy.destination_service_id}",
        alias_service=sidecar.proxy.destination_service_id,
        deregister_critical_service_after=deregister_after,
    )
    if not sidecar.port:
        return (alias_check,)
    address = f"[{host}]" if ":" in host else host
    tcp_check = CheckType(
        name=LISTENING_CHECK,
        tcp=f"{address}:{sidecar.port}",
        interval=10_000_000_000,
        deregister_critical_service_after=deregister_after,
    )
    return (tcp_check, alias_check)
