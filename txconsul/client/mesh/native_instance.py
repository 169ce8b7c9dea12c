"""The registration of a server that is in the mesh without a proxy."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

from txconsul.client.connection import Connection
from txconsul.client.errors import ClientError
from txconsul.client.operations import Asynchronous, Part, operation
from txconsul.client.registration import DRAIN, TTL, Registration
from txconsul.codec.apipath import api_path


class NativeInstance(Part[Asynchronous]):
    """One instance of a native service."""

    def __init__(
        self,
        connection: Connection,
        service: str,
        host: str,
        port: int,
        *,
        id: str = "",
        address: str = "",
        tags: Sequence[str] = (),
        meta: Mapping[str, str] | None = None,
        drain: float = DRAIN,
        ttl: float = TTL,
        make_registration: Callable[..., Registration[Asynchronous]] = Registration,
    ) -> None:
        """
        Prepare the registration of a server that listens at a host and a port.

        @param address: by default the host; that of the node if the server listens on all addresses.
        """
        super().__init__(connection)
        address = address or ("" if host in ("", "0.0.0.0", "::") else host)
        self._id_without_address = f"{service}-{port}"
        self._place = {"Service": service, "Address": address, "Port": port}
        definition = {
            "Name": service,
            "ID": id or (f"{service}-{address}-{port}" if address else self._id_without_address),
            "Address": address,
            "Port": port,
            "Connect": {"Native": True},
            "Tags": tags,
            "Meta": dict(meta or {}),
        }
        self.registration = make_registration(connection, definition, drain, ttl)

    async def hold(self) -> None:
        """Keep the instance registered until this is cancelled."""
        await self._remove_predecessor()
        await self.registration.hold()

    @operation
    async def _remove_predecessor(self) -> None:
        """Deregister the instance that a killed server has left at this address. Its ID had no address in 0.6.0."""
        if self.registration.id == self._id_without_address:
            return
        with suppress(ClientError):  # usually there is none; otherwise its failed check removes it later
            old_service = (
                await self._connection.request("GET", api_path("/v1/agent/service", self._id_without_address))
            ).json()
            if (old_service.get("Connect") or {}).get("Native") and all(
                old_service.get(name) == value for name, value in self._place.items()
            ):
                await self._connection.request(
                    "PUT", api_path("/v1/agent/service/deregister", self._id_without_address)
                )
