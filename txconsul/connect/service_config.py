"""
Merges the config entries for a service into the settings of its proxies and gateways.

Source: Consul's documentation of proxy defaults and service defaults.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from txconsul.connect.chain_config_entries import DEFAULTS, PROXY_DEFAULTS, Read
from txconsul.records.base import Record
from txconsul.records.catalog.services import MeshGatewayConfig
from txconsul.records.codec.json import to_json
from txconsul.records.config_entry.base import as_kind
from txconsul.records.config_entry.proxy_defaults import ProxyConfigEntry
from txconsul.records.config_entry.service_defaults import ServiceConfigEntry, UpstreamConfig, UpstreamConfiguration
from txconsul.records.mesh.service_config import OpaqueUpstreamConfig, ServiceConfigRequest, ServiceConfigResponse
from txconsul.records.mesh.virtual_ip import PeeredServiceName, ServiceName

#: The upstream that represents all others.
ANY_UPSTREAM = PeeredServiceName(service_name=ServiceName(name="*"))

#: The fields of service defaults that are copied to the proxy configuration, and their names there.
_COPIED = (
    "protocol",
    "balance_inbound_connections",
    "max_inbound_connections",
    "local_connect_timeout_ms",
    "local_request_timeout_ms",
    "max_request_headers_kb",
)
#: The fields of an upstream's configuration, which keep their names.
_UPSTREAM_FIELDS = (
    "envoy_listener_json",
    "envoy_cluster_json",
    "protocol",
    "connect_timeout_ms",
    "mesh_gateway",
    "limits",
    "passive_health_check",
    "balance_outbound_connections",
)
_NO_GATEWAY = MeshGatewayConfig()


def resolve(request: ServiceConfigRequest, read: Read) -> ServiceConfigResponse:
    """
    Merge the C{proxy-defaults} and C{service-defaults} that apply to a service and to its upstreams.

    @param read: C{(kind, name) -> entry}; it is called for every entry that affects the result.
    """
    proxy_defaults = as_kind(read(*PROXY_DEFAULTS), ProxyConfigEntry)
    own = as_kind(read(DEFAULTS, request.name), ServiceConfigEntry)
    common = ServiceConfigResponse() if proxy_defaults is None else _from_proxy_defaults(proxy_defaults)
    resolved = common if own is None else _add_service_defaults(common, own)
    if not request.upstream_service_names and "transparent" not in (request.mode, resolved.mode):
        return resolved
    upstreams = [*_upstream_configs(request, resolved, proxy_defaults, own, read)]
    return replace(resolved, upstream_configs=tuple(upstreams) or None)


def _from_proxy_defaults(defaults: ProxyConfigEntry) -> ServiceConfigResponse:
    return ServiceConfigResponse(
        access_logs=defaults.access_logs,
        envoy_extensions=defaults.envoy_extensions,
        expose=defaults.expose,
        mesh_gateway=defaults.mesh_gateway,
        mode=defaults.mode,
        mutual_tls_mode=defaults.mutual_tls_mode,
        proxy_config=defaults.config,
        transparent_proxy=defaults.transparent_proxy,
    )


def _add_service_defaults(common: ServiceConfigResponse, own: ServiceConfigEntry) -> ServiceConfigResponse:
    """Return the settings from C{proxy-defaults} (C{common}) merged with the C{service-defaults} entry C{own}."""
    expose, transparent = common.expose, common.transparent_proxy
    copied = {name: value for name in _COPIED if (value := getattr(own, name))}
    return replace(
        common,
        destination=own.destination or common.destination,
        envoy_extensions=(*(common.envoy_extensions or ()), *(own.envoy_extensions or ())) or None,
        expose=replace(expose, checks=expose.checks or own.expose.checks, paths=own.expose.paths or expose.paths),
        mesh_gateway=own.mesh_gateway if own.mesh_gateway.mode else common.mesh_gateway,
        meta=own.meta,
        mode=own.mode or common.mode,
        mutual_tls_mode=own.mutual_tls_mode or common.mutual_tls_mode,
        proxy_config={**(common.proxy_config or {}), **copied} or common.proxy_config,
        rate_limits=own.rate_limits or common.rate_limits,
        transparent_proxy=replace(
            transparent,
            dialed_directly=transparent.dialed_directly or own.transparent_proxy.dialed_directly,
            outbound_listener_port=own.transparent_proxy.outbound_listener_port or transparent.outbound_listener_port,
        ),
    )


def _upstream_configs(
    request: ServiceConfigRequest,
    response: ServiceConfigResponse,
    proxy_defaults: ProxyConfigEntry | None,
    own: ServiceConfigEntry | None,
    read: Read,
) -> Iterator[OpaqueUpstreamConfig]:
    """Yield the merged settings of each upstream in the request or the config entries, after the default for all."""
    configured = (None if own is None else own.upstream_config) or UpstreamConfiguration()
    proxy_defaults = proxy_defaults or ProxyConfigEntry()
    overrides = {
        PeeredServiceName(peer=override.peer, service_name=ServiceName(name=override.name)): override
        for override in configured.overrides or ()
        if override is not None and override.name
    }
    defaults = {} if configured.defaults is None else _upstream_config_map(configured.defaults, response.mesh_gateway)
    inherited_gateway = {"mesh_gateway": _to_config_map(response.mesh_gateway)} if response.mesh_gateway.mode else {}
    requested_gateway = {"mesh_gateway": _to_config_map(request.mesh_gateway)} if request.mesh_gateway.mode else {}
    opaque = {name: value for name, value in (proxy_defaults.config or {}).items() if name == "mesh_gateway"}
    common = {**opaque, **inherited_gateway, **defaults, **requested_gateway}
    if common or configured.defaults is not None:
        yield OpaqueUpstreamConfig(upstream=ANY_UPSTREAM, config=common)
    upstreams = dict.fromkeys([*(request.upstream_service_names or ()), *overrides])
    # as in Consul, the local service's entry also applies to an imported service with the same name, if it is read
    # anyway
    here = {request.name, *(upstream.service_name.name for upstream in upstreams if not upstream.peer)}
    for upstream in upstreams:
        name = upstream.service_name.name
        service_defaults = as_kind(read(DEFAULTS, name), ServiceConfigEntry) if name in here else None
        override = overrides.get(upstream)
        config = {
            **_protocol_config(proxy_defaults.protocol.lower()),
            **common,
            **_protocol_config("" if service_defaults is None else service_defaults.protocol),
            **inherited_gateway,
            **defaults,
            **requested_gateway,
            **({} if override is None else _upstream_config_map(override, _NO_GATEWAY)),
        }
        if config:
            yield OpaqueUpstreamConfig(upstream=upstream, config=config)


def _protocol_config(name: str) -> dict[str, str]:
    return {"protocol": name} if name else {}


def _upstream_config_map(upstream: UpstreamConfig, gateway: MeshGatewayConfig) -> dict[str, object]:
    """
    The settings of an upstream that are set, as the opaque map of a proxy's registration.

    @param gateway: the default if no mode is set.
    """
    values = {name: getattr(upstream, name) for name in _UPSTREAM_FIELDS}
    if not upstream.mesh_gateway.mode:
        values["mesh_gateway"] = gateway
    return {name: _to_config_map(value) for name, value in values.items() if value and value != _NO_GATEWAY}


def _to_config_map(value: object) -> object:
    """Convert a record to the form of the proxy's configuration map."""
    return to_json(type(value))(value) if isinstance(value, Record) else value
