"""
The metrics of catalog requests that Consul's agents count.

All but the errors are derived from the request's timer.

Source: Consul's "Agent telemetry reference", C{client.api.*} and C{client.rpc.error.*}.
"""

from __future__ import annotations

from txconsul.metrics.instruments import Counter, Sample
from txconsul.metrics.metrics import Metrics

#: Paths, their method, and the last part of the metrics' names.
COUNTED = {
    b"/v1/catalog/connect/": ("GET", "catalog_connect_service_nodes"),
    b"/v1/catalog/datacenters": ("GET", "catalog_datacenters"),
    b"/v1/catalog/deregister": ("PUT", "catalog_deregister"),
    b"/v1/catalog/gateway-services/": ("GET", "catalog_gateway_services"),
    b"/v1/catalog/node-services/": ("GET", "catalog_node_service_list"),
    b"/v1/catalog/node/": ("GET", "catalog_node_services"),
    b"/v1/catalog/nodes": ("GET", "catalog_nodes"),
    b"/v1/catalog/register": ("PUT", "catalog_register"),
    b"/v1/catalog/service/": ("GET", "catalog_service_nodes"),
    b"/v1/catalog/services": ("GET", "catalog_services"),
}


def count_requests(metrics: Metrics, node: str, name: str, timer: Sample) -> Counter:
    """
    Count the requests that C{timer} measures.

    @return: the counter of failed requests, which the caller increments.
    """
    errors = metrics.counter(f"client.rpc.error.{name}", node=node)

    def request_count() -> int:
        return timer.total + timer.count

    if name == "catalog_service_nodes":  # Consul has a second name for these errors only
        metrics.counted(f"client.api.error.{name}", lambda: errors.total + errors.count, node=node)
    metrics.counted(f"client.api.{name}", request_count, node=node)
    metrics.counted(f"client.api.success.{name}", lambda: request_count() - errors.total - errors.count, node=node)
    return errors
