"""A door with a service mesh behind it."""

from typing import Any

from tests.api.methods.serving import SECOND, Served
from txconsul.records.catalog.nodes import DeregisterRequest, RegisterRequest
from txconsul.records.catalog.requests import ServiceSpecificRequest
from txconsul.records.catalog.services import ConnectProxyConfig, NodeService
from txconsul.records.health import HealthCheck
from txconsul.records.query import QueryOptions


def asked(name: str = "web", index: int = 0, **more: Any) -> ServiceSpecificRequest:
    """A question about a service."""
    options = QueryOptions(min_query_index=index, max_query_time=60 * SECOND)
    return ServiceSpecificRequest(datacenter="dc1", service_name=name, options=options, **more)


def proxy(id: str, destination: str, name: str = "", **more: Any) -> NodeService:
    """A sidecar proxy."""
    config = ConnectProxyConfig(destination_service_name=destination, **more)
    return NodeService(id=id, service=name or f"{destination}-proxy", kind="connect-proxy", port=21000, proxy=config)


class Mesh(Served):
    """A door with a mesh behind it."""

    def register(self, node: str, service: NodeService | None = None, check: HealthCheck | None = None) -> Any:
        """Register."""
        return self.call(
            "Catalog.Register",
            RegisterRequest(datacenter="dc1", node=node, address="10.0.0.1", service=service, check=check),
        )

    def deregister(self, node: str, id: str = "", check: str = "") -> Any:
        """Deregister."""
        return self.call(
            "Catalog.Deregister", DeregisterRequest(datacenter="dc1", node=node, service_id=id, check_id=check)
        )
