"""
Counts of registered objects, for operators.

Source: Consul's documentation of C{/v1/operator/usage}.
"""

from __future__ import annotations

from txconsul.records.base import Record
from txconsul.records.query import ReadRequest


class OperatorUsageRequest(ReadRequest, frozen=True):
    """
    Count the registered objects.

    @ivar global_: in all datacenters.
    @ivar token: for requests to the other datacenters.
    """

    global_: bool = False
    token: str = ""


class ServiceUsage(Record, frozen=True):
    """
    The numbers of registered objects in one datacenter.

    @ivar billable_service_instances: those that are neither Consul's own nor proxies or gateways.
    @ivar connect_service_instances: by their class in the mesh.
    """

    services: int = 0
    service_instances: int = 0
    connect_service_instances: dict[str, int] | None = None
    billable_service_instances: int = 0
    nodes: int = 0
