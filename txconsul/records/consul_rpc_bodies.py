"""
Bodies of Consul's RPC requests, where they differ from the internal requests.

Source: Consul's types DatacentersRequest, ServiceSpecificRequest, ServiceDumpRequest, IntentionQueryRequest and
AssignServiceManualVIPsRequest.
"""

from __future__ import annotations

import msgspec

from txconsul.records.base import Record
from txconsul.records.catalog.nodes import Node
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.query import DEFAULT, NOWHERE, QueryOptions, QuerySource, ReadRequest

#: Values of C{health_filter_type}.
INCLUDE_ALL, EXCLUDE_CRITICAL, ONLY_PASSING = range(3)


class EmptyBody(Record, frozen=True):
    """An empty body."""


class DatacentersBody(Record, frozen=True):
    """Request the names of all datacenters."""

    options: QueryOptions = DEFAULT


class ServiceSpecificBody(DCSpecificRequest, frozen=True):
    """
    Request the instances of a service.

    @ivar service_address: return the instances with this address instead of those with one name.
    @ivar service_tag: the only tag, from Consul before 1.3.
    @ivar tag_filter: whether to filter by tags.
    @ivar sameness_group: of the Enterprise edition.
    """

    connect: bool = False
    health_filter_type: int = 0
    ingress: bool = False
    merge_central_config: bool = False
    sameness_group: str = ""
    service_address: str = ""
    service_kind: str = ""
    service_name: str = ""
    service_tag: str = ""
    service_tags: tuple[str, ...] | None = None
    tag_filter: bool = False


class ServiceDumpBody(ReadRequest, frozen=True):
    """
    Request the instances of all services, or of those exported to a peer.

    @ivar use_service_kind: whether to return only instances of C{service_kind}.
    @ivar nodes_only: whether to leave out gateways and imported services.
    """

    nodes_only: bool = False
    peer_name: str = ""
    service_kind: str = ""
    source: QuerySource = NOWHERE
    use_service_kind: bool = False


class AssignServiceManualVIPsBody(DCSpecificRequest, frozen=True):
    """Assign an operator's virtual addresses to a service."""

    manual_vips: tuple[str, ...] | None = msgspec.field(name="ManualVIPs", default=None)
    service: str = ""


class UsageBody(DCSpecificRequest, frozen=True):
    """
    Request the numbers of registered objects.

    @ivar global_: in all datacenters.
    """

    global_: bool = False
    token: str = ""


class NodeServiceList(Record, frozen=True):
    """A node and a list of its services."""

    node: Node | None = None
    services: tuple[NodeService, ...] | None = None
