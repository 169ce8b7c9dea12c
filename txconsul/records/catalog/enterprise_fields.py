"""
The fields that Consul Enterprise has added to service definitions since 1.21.

Empty ones are accepted. Others are refused, not ignored: requests would reach the wrong port, or pass without the
authorization and the limits that C{AI} promises.

Source: Consul 2.1's "Services configuration reference", and its upgrade notes for 2.0.
"""

from __future__ import annotations

from typing import NamedTuple


class EnterpriseField(NamedTuple):
    """A field with its key in files, its name in the HTTP API, and the feature that it belongs to."""

    key: str
    name: str
    feature: str

    def problem(self, value: object) -> str:
        """Why this value is refused; empty if it asks for nothing."""
        return "" if _is_empty(value) else f"txconsul does not support {self.feature}, a feature of Consul Enterprise"


def _is_empty(value: object) -> bool:
    return all(map(_is_empty, value.values())) if isinstance(value, dict) else not value


#: The fields of a service, of its proxy, and of an upstream.
AI = EnterpriseField("ai", "AI", "AI roles")
LOCAL_SERVICE_PORTS = EnterpriseField("local_service_ports", "LocalServicePorts", "named ports in the service mesh")
DESTINATION_PORT = EnterpriseField("destination_port", "DestinationPort", "named ports in the service mesh")
