"""
Virtual addresses of services in the mesh.

Source: Consul's documentation of transparent proxy; Consul's types ServiceVirtualIP and FreeVirtualIP.
"""

from __future__ import annotations

import msgspec

from txconsul.records.base import Record, Uint


class ServiceName(Record, frozen=True):
    """A service by name."""

    name: str = ""


class PeeredServiceName(Record, frozen=True):
    """A service, and the peer from which it was imported; empty for this cluster."""

    peer: str = ""
    service_name: ServiceName = ServiceName()


class ServiceVirtualIP(Record, frozen=True):
    """
    The virtual address of a service.

    @ivar ip: 16 bytes: the offset from the first virtual address.
    @ivar manual_ips: addresses assigned by an operator.
    """

    create_index: Uint = 0
    ip: bytes | None = None
    manual_ips: tuple[str, ...] | None = None
    modify_index: Uint = 0
    service: PeeredServiceName = PeeredServiceName()


class FreeVirtualIP(Record, frozen=True):
    """
    An address that can be assigned.

    @ivar is_counter: whether it is not a released address, but the highest one assigned so far.
    """

    ip: bytes | None = None
    is_counter: bool = False


class AssignServiceManualVIPsRequest(Record, frozen=True):
    """
    Assign an operator's virtual addresses to a service, replacing its previous ones.

    @ivar manual_vips: IPv4 addresses.
    """

    datacenter: str = ""
    manual_vips: tuple[str, ...] | None = msgspec.field(name="ManualVIPs", default=None)
    node_meta_filters: dict[str, str] | None = None
    peer_name: str = ""
    service: str = ""


class AssignServiceManualVIPsResponse(Record, frozen=True):
    """
    @ivar found: whether the service has an automatic virtual address, which is required.
    @ivar unassigned_from: the services that have lost some of these addresses.
    """

    found: bool = False
    unassigned_from: tuple[PeeredServiceName, ...] | None = None
