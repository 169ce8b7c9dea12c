"""
The services of gateways, as the catalog returns them.

Source: Consul's documentation of C{/v1/catalog/gateway-services}; Consul's type GatewayService.
"""

from __future__ import annotations

from typing import Annotated

from txconsul.records.base import OMIT_JSON, Record, Uint
from txconsul.records.mesh.virtual_ip import ServiceName


class GatewayService(Record, frozen=True):
    """
    A service of a gateway, at one of the gateway's ports.

    @ivar from_wildcard: whether it is included by a wildcard, not by name.
    @ivar service_kind: C{service} if it has instances, C{destination} if it has only a config entry with a destination,
        or empty.
    """

    auto_host_rewrite: Annotated[bool, OMIT_JSON] = False
    ca_file: Annotated[str, OMIT_JSON] = ""
    cert_file: Annotated[str, OMIT_JSON] = ""
    create_index: Uint = 0
    from_wildcard: Annotated[bool, OMIT_JSON] = False
    gateway: ServiceName = ServiceName()
    gateway_kind: str = ""
    hosts: Annotated[tuple[str, ...] | None, OMIT_JSON] = None
    key_file: Annotated[str, OMIT_JSON] = ""
    modify_index: Uint = 0
    port: Annotated[int, OMIT_JSON] = 0
    protocol: Annotated[str, OMIT_JSON] = ""
    sni: Annotated[str, OMIT_JSON] = ""
    service: ServiceName = ServiceName()
    service_kind: Annotated[str, OMIT_JSON] = ""
