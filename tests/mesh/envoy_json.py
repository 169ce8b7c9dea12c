"""Parts of Envoy's configuration as JSON."""

from typing import Any

from tests.mesh.harness import Address


def envoy_address(address: Address) -> dict[str, Any]:
    """Envoy's C{Address}."""
    return {"socket_address": {"address": address.host, "port_value": address.port}}
