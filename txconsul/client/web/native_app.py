"""The parts that make one worker of an ASGI server a native service of the mesh."""

from __future__ import annotations

import asyncio
import json
import logging
import socket
from contextlib import suppress
from functools import partial
from ipaddress import ip_address
from typing import Any

from txconsul.client import Client, ClientError
from txconsul.client.mesh.credentials import MeshIdentity, UnusableCertificate
from txconsul.client.mesh.inbound import InboundState
from txconsul.client.mesh.native_instance import NativeInstance
from txconsul.client.web.asgi import DRAIN, TTL, Application, Message, Receive, RegisteredApp, Send
from txconsul.client.web.checked_registration import CheckedRegistration
from txconsul.client.web.guarded_app import GuardedApp
from txconsul.client.web.mesh_listener import MeshListener
from txconsul.errors import Unavailable
from txconsul.records.codec.apipath import api_path

#: The seconds between the looks for the node's address in the catalog, and their number.
_LOOK_SECONDS, _LOOKS = 0.5, 20

_log = logging.getLogger("txconsul.client.mesh")


class NativeService:
    """
    Subscribes at once, so that the certificate arrives while the application is imported.

    @ivar listener: the context for the server's TLS.
    """

    def __init__(
        self,
        host: str,
        port: int,
        to_parent: socket.socket | None,
        *,
        service: str,
        address: str,
        expose_port: int,
        check: str,
        speaks_http2: bool,
        offers_http2: bool,
        **fields: Any,
    ) -> None:
        """Make the parts for a server at a host and a port. See L{NativeInstance} and L{MeshListener} for the rest."""
        self.client = Client(idle_max=0)
        connection = self.client._connection
        checked = partial(CheckedRegistration, expose_port, check, to_parent)
        self.instance = NativeInstance(
            connection, service, host, port, address=address, drain=0, ttl=TTL, make_registration=checked, **fields
        )
        self.inbound = InboundState(connection, MeshIdentity(service))
        self.listener = MeshListener(self.inbound, speaks_http2=speaks_http2, offers_http2=offers_http2)
        self._address = address or host
        self.inbound.start()
        self.inbound.calls.report_as(self.instance.registration.id)

    def registered(self, app: GuardedApp, *, is_lifespan_optional: bool) -> Application:
        """Return an application that registers and drains the instance, as L{RegisteredApp} does."""
        return _NativeApp(app, self, is_lifespan_optional=is_lifespan_optional)

    def is_ready(self) -> bool:
        """Return whether callers can be admitted."""
        has_credentials = False
        try:
            has_credentials = bool(self.inbound.present())
            self.listener.present_context()
        except Unavailable as error:
            if has_credentials or isinstance(error, UnusableCertificate):  # the data plane logs the other errors
                self.listener.warn(str(error))
            return False
        return True

    async def warn_of_loopback(self) -> None:
        """Log a warning if the instance has a loopback address, and its node has not."""
        service, id = self.inbound.identity.service, self.instance.registration.id
        for _ in range(_LOOKS if _is_loopback(self._address) else 0):
            await asyncio.sleep(_LOOK_SECONDS)
            with suppress(ClientError):
                params = {"stale": "", "filter": f"Service.ID == {json.dumps(id)}"}
                rows = (await self.client.request("GET", api_path("/v1/health/connect", service), params)).json()
                if not all(_is_loopback(row["Node"]["Address"]) for row in rows):
                    _log.warning(
                        "%s is registered at %s, where other machines cannot reach it. Give uvicorn --host 0.0.0.0",
                        service,
                        self._address,
                    )
                if rows:
                    return


class _NativeApp(RegisteredApp):
    def __init__(self, app: GuardedApp, native: NativeService, *, is_lifespan_optional: bool) -> None:
        self._set_up(app, native.client, native.instance.registration, DRAIN, owns_client=True)
        self._guarded = app
        self._native = native
        self._is_lifespan_optional = is_lifespan_optional

    def _is_ready(self) -> bool:
        return self._native.is_ready()

    async def _run_lifespan(self, scope: Message, receive: Receive, send: Send) -> None:
        loop, listener = asyncio.get_running_loop(), self._native.listener
        listener.prepare(loop)
        work = self._native.warn_of_loopback(), listener.follow_roots(), self._guarded.keep_reviewing()
        tasks = [*map(loop.create_task, work)]
        try:
            await super()._run_lifespan(scope, receive, send)
        finally:
            for task in tasks:
                task.cancel()
            self._native.inbound.stop()


def _is_loopback(host: str) -> bool:
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"
