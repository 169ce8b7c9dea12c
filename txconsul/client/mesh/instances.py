"""The healthy instances of a service in the mesh: native ones and sidecars."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any

from txconsul.client.connection import Connection, is_filtered
from txconsul.client.errors import ClientError, Refused
from txconsul.client.operations import Asynchronous, Part, operation
from txconsul.client.reads import ReadOptions
from txconsul.client.services import Instance
from txconsul.client.watch import Watch
from txconsul.codec.apipath import api_path
from txconsul.net.http.response import Response
from txconsul.watches.plan import Plan

#: Seconds for a server to confirm the first response of the agent's cache.
CONFIRM_SECONDS = 1.0


class MeshInstances(Part[Asynchronous]):
    """One query for instances."""

    def __init__(self, connection: Connection, service: str, options: ReadOptions, tag: str, near: str = "") -> None:
        super().__init__(connection)
        params = {"passing": "1", **({"near": near} if near else {})}
        self._plan = Plan("service", api_path("/v1/health/connect", service), params, lambda rows: _fields(rows, tag))
        self._needed = f"the token needs 'service:read' on \"{service}\" and its proxies, and 'node:read'"
        self._options = options

    @operation
    async def healthy(self) -> list[Instance]:
        """Read the instances."""
        response = await self._options.read(self._connection, self._plan.path, self._plan.params, allowed=(403,))
        if response.headers.get("x-cache") == "MISS":  # Consul fills its cache from a snapshot that may be 10 s old
            params = {**self._plan.params, **self._options.params}
            params.pop("cached", None)
            with suppress(ClientError):
                response = await self._connection.request("GET", self._plan.path, params, timeout=CONFIRM_SECONDS)
        await self._require_permission(response)
        return _to_instances(self._plan.shape(response.json()))

    def watch(self) -> Watch[list[Instance]]:
        """Return the instances, and then each change."""
        return Watch(self._connection, self._plan, _to_instances, self._require_permission, self._options)

    async def _require_permission(self, response: Response) -> None:
        if response.status == 403:  # agents do not name the permission for this route
            raise Refused(403, f"{response.text.strip()}: {self._needed}")
        if is_filtered(response) and response.body.strip() == b"[]":
            raise Refused(403, f"Permission denied: {self._needed}")


def instances_in(rows: Iterable[Mapping[str, Any]] | None) -> list[Instance]:
    """Convert rows of the health API. A sidecar gets the name of its service. Gateways are left out."""
    return _to_instances(_fields(rows))


def _to_instances(fields: Any) -> list[Instance]:
    return [Instance(*values) for values in fields]


def _fields(rows: Iterable[Mapping[str, Any]] | None, tag: str = "") -> list[list[Any]]:
    fields = []
    for row in rows or ():
        node, service = row["Node"], row["Service"]
        if tag and tag.lower() not in map(str.lower, service.get("Tags") or ()):  # the route ignores tags
            continue
        is_native = (service.get("Connect") or {}).get("Native")
        if name := service["Service"] if is_native else (service.get("Proxy") or {}).get("DestinationServiceName"):
            address = service["Address"] or node["Address"]
            fields.append([name, service["ID"], address, service.get("Port", 0), node["Node"], node["Datacenter"]])
    return fields
