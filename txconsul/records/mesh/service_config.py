"""
The settings from config entries for one service, its proxies, and their upstreams.

Source: Consul's types ServiceConfigRequest and ServiceConfigResponse.
"""

from __future__ import annotations

from typing import Annotated, Any

from txconsul.records.base import OMIT_JSON, Record
from txconsul.records.catalog.services import (
    AccessLogsConfig,
    EnvoyExtension,
    ExposeConfig,
    MeshGatewayConfig,
    TransparentProxyConfig,
)
from txconsul.records.config_entry.rate_limits import RateLimits
from txconsul.records.config_entry.service_defaults import DestinationConfig
from txconsul.records.mesh.virtual_ip import PeeredServiceName
from txconsul.records.query import QueryMeta, ReadRequest


class ServiceConfigRequest(ReadRequest, frozen=True):
    """
    Request the settings.

    @ivar name: the service; for a sidecar proxy, its destination service.
    @ivar mesh_gateway, mode: the values in the proxy's registration.
    @ivar upstream_service_names: the upstreams in its registration.
    """

    mesh_gateway: MeshGatewayConfig = MeshGatewayConfig()
    mode: str = ""
    name: str = ""
    upstream_service_names: tuple[PeeredServiceName, ...] | None = None


class OpaqueUpstreamConfig(Record, frozen=True):
    """The settings for an upstream; the name C{*} stands for all others."""

    config: dict[str, Any] | None = None
    upstream: PeeredServiceName = PeeredServiceName()


class ServiceConfigResponse(QueryMeta, frozen=True):
    """
    Settings for everything that a registration does not specify.

    @ivar proxy_config: for Envoy.
    """

    access_logs: AccessLogsConfig = AccessLogsConfig()
    destination: DestinationConfig = DestinationConfig()
    envoy_extensions: Annotated[tuple[EnvoyExtension, ...] | None, OMIT_JSON] = None
    expose: ExposeConfig = ExposeConfig()
    mesh_gateway: MeshGatewayConfig = MeshGatewayConfig()
    meta: Annotated[dict[str, str] | None, OMIT_JSON] = None
    mode: Annotated[str, OMIT_JSON] = ""
    mutual_tls_mode: Annotated[str, OMIT_JSON] = ""
    proxy_config: dict[str, Any] | None = None
    rate_limits: RateLimits = RateLimits()
    transparent_proxy: TransparentProxyConfig = TransparentProxyConfig()
    upstream_configs: tuple[OpaqueUpstreamConfig, ...] | None = None
