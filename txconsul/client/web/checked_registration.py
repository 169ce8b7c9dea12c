"""The registration of an application in the mesh, with the HTTP check of C{-check}."""

from __future__ import annotations

import json
import socket
from typing import Any

from txconsul.client.operations import Asynchronous
from txconsul.client.registration import Registration
from txconsul.client.web.parent_registration import WORKER_ENDS, WORKER_SERVES, tell_parent
from txconsul.language.host_port import join_address

_CHECK = {"Name": "The application responds", "Interval": "5s", "Timeout": "5s"}


class CheckedRegistration(Registration[Asynchronous]):
    """Has an HTTP check for a port and a path at the instance's address, unless the path is empty."""

    def __init__(self, port: int, path: str, to_parent: socket.socket | None, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._port, self._path, self._http_check_id = port, path, f"{self._check_id}:exposed"
        self._to_parent = to_parent

    async def _open(self) -> None:
        tell_parent(self._to_parent, WORKER_SERVES)
        await super()._open()

    async def _close(self) -> None:
        if self._renewing is not None:  # the agent has not refused the instance
            tell_parent(self._to_parent, WORKER_ENDS)
        await super()._close()

    async def _renew(self) -> None:
        """Register again after a failure: a step of the registration may be missing, or the node's address new."""
        await super()._renew()
        if self._failure:
            await self._register()

    async def _register(self) -> None:
        if not self._path:
            await super()._register()
            return
        host = self._definition["Address"] or await self._node_address()
        await self._register_with_check(host or "127.0.0.1")
        if not host and (host := await self._node_address()):
            await self._register_with_check(host)

    async def _register_with_check(self, host: object) -> None:
        url = f"http://{join_address(host, self._port)}{self._path}"
        self._definition = {**self._definition, "Checks": [{**_CHECK, "CheckID": self._http_check_id, "HTTP": url}]}
        await super()._register()

    async def _node_address(self) -> str:
        """
        Return the address of the agent's node; empty before the first registration, or without C{node:read}.

        A service's token may not read C{/v1/agent/self}, so only its check tells it the node's name.
        """
        check = await self._existing_check()
        members = check and await self._select("/v1/agent/members", "Name", check["Node"])
        return str(members[0]["Addr"]) if members else ""

    async def _existing_check(self) -> Any:
        return (await self._select("/v1/agent/checks", "CheckID", self._http_check_id)).get(self._http_check_id)

    async def _select(self, path: str, field: str, value: str) -> Any:
        params = {"filter": f"{field} == {json.dumps(value, ensure_ascii=False)}"}
        response = await self._connection.request("GET", path, params, allowed=(403,))  # the agent may block the path
        return {} if response.status == 403 else response.json()
