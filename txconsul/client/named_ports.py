"""Services with several ports, each with a name."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import AbstractContextManager, nullcontext
from typing import Any

from txconsul.client.connection import Connection
from txconsul.client.keys.extensions import KV_PATH, needs_txconsul
from txconsul.client.reads import datacenter_params
from txconsul.net.http_client.response import Response

_FEATURE = "named ports"


def default_port(port: int, ports: Mapping[str, int] | None) -> int:
    """The port for clients that name none: C{port}, or else the first of C{ports}."""
    if ports and port and port not in ports.values():
        raise ValueError(f"port {port} must be one of the named ports, {dict(ports)}")
    return port or next(iter((ports or {}).values()), 0)


def port_fields(port: int, ports: Mapping[str, int] | None) -> dict[str, object]:
    """The fields of a registration."""
    if not ports:
        return {"Port": port}
    default = list(ports.values()).index(default_port(port, ports))
    named = enumerate(ports.items())
    return {"Ports": [{"Name": name, "Port": number, "Default": at == default} for at, (name, number) in named]}


def explained(service: Mapping[str, object]) -> AbstractContextManager[None]:
    """Around a registration: raises C{Unsupported} if the agent refuses it because it knows no named ports."""
    return needs_txconsul(_FEATURE) if "Ports" in service else nullcontext()


def ports_of(service: Mapping[str, Any]) -> dict[str, int]:
    """The named ports of a service in a response."""
    return {port["Name"]: port["Port"] for port in service.get("Ports") or ()}


def port_of(service: Mapping[str, Any]) -> Any:
    """The port, or else the default one of the named ports, or else 0. Responses leave out a port that is 0."""
    defaults = [port["Port"] for port in service.get("Ports") or () if port.get("Default")]
    return service.get("Port") or next(iter(defaults), 0)


def find_port(ports: Mapping[str, int], name: str) -> int:
    """The port with a name, in any case as in DNS; 0 if there is none."""
    return next((number for other, number in ports.items() if other.lower() == name.lower()), 0)


async def require_support(connection: Connection, response: Response, datacenter: str) -> None:
    """
    Raise an error if the instances may lack named ports only because Consul has dropped them.

    @param response: lists the instances.
    @raise Unsupported: none has named ports, and the agent or the servers run Consul.
    """
    is_outage = response.headers.get("age", "0") != "0"  # the cache has responded, and no server would
    if response.body.strip() != b"[]" and b'"Ports":' not in response.body and not is_outage:
        params = {"limit": "0", "prefix": "-", "stale": "", **datacenter_params(datacenter)}
        with needs_txconsul(_FEATURE):
            await connection.request("GET", KV_PATH, params, allowed=(403,))
