"""Instances of a service that are registered while their program runs."""

from __future__ import annotations

import json
import logging
from collections.abc import Callable, Mapping
from types import TracebackType
from typing import Any

from twisted.application.service import Service
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IProtocolFactory, IStreamServerEndpoint
from twisted.python.failure import Failure

from txconsul.client.async_results import starts
from txconsul.client.connection import Connection
from txconsul.client.errors import ClientError, Refused, is_temporary
from txconsul.codec.apipath import api_path

#: Seconds without contact after which the check is critical.
TTL = 30.0
#: The agent removes an instance whose check has been critical for so long, as after a crash.
DEREGISTER_AFTER = "10m"
#: Seconds after a failed request.
RETRY_SECONDS = 2.0
#: Seconds between the deregistration and the end of the listener.
DRAIN = 1.0

_log = logging.getLogger(__name__)


class Registration:
    """
    One instance, for C{async with}. See L{Services.registered<txconsul.client.services.Services.registered>}.

    If the agent cannot be reached or has forgotten the instance, it is registered as soon as possible.

    @ivar id: of the instance.
    """

    def __init__(self, connection: Connection, definition: Mapping[str, object], drain: float) -> None:
        """@param definition: for the agent, without a check."""
        self.id = str(definition["ID"])
        self._connection = connection
        self._check_id = f"service:{self.id}"
        check = {"CheckID": self._check_id, "Name": "The program runs", "TTL": f"{TTL:g}s", "Status": "passing"}
        self._definition = {**definition, "Check": check | {"DeregisterCriticalServiceAfter": DEREGISTER_AFTER}}
        self._drain = drain
        self._failure = ""
        self._renewing: Deferred[None] | None = None
        self._is_opening = False

    async def __aenter__(self) -> Registration:
        await self.open()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        closing = self.close()
        if not isinstance(error, GeneratorExit):  # the program has ended, and nothing can be awaited
            await closing

    @starts
    async def open(self) -> None:
        """
        Register the instance, and keep its check passing.

        @raise Refused: the agent does not accept the instance, as without a permission.
        @raise ClientError: this object is open already.
        """
        if self._is_opening or self._renewing is not None:
            raise ClientError(f"the registration of service {self.id!r} is in use already")
        self._is_opening, pause = True, TTL / 3
        try:
            await self._register()
        except ClientError as error:
            if not is_temporary(error):
                raise
            self._log_failure("registered yet", error)
            pause = RETRY_SECONDS
        finally:
            self._is_opening = False
        self._renewing = Deferred.fromCoroutine(self._keep_passing(pause))
        self._renewing.addErrback(lambda reason: reason.trap(CancelledError))  # type: ignore[arg-type]

    @starts
    async def close(self) -> None:
        """Deregister the instance, and give clients time to notice."""
        renewing, self._renewing = self._renewing, None
        if renewing is None:
            return
        renewing.cancel()
        try:
            await self._connection.request("PUT", api_path("/v1/agent/service/deregister", self.id), allowed=(404,))
        except ClientError as error:
            _log.warning("service %s is not deregistered: %s", self.id, error)
            return
        await self._connection.sleep(self._drain)

    async def hold(self) -> None:
        """Keep the instance registered until this is cancelled. If the agent refuses it, try again."""
        while True:
            try:
                async with self:
                    await Deferred()
            except Refused as error:
                self._log_failure("registered", error)
                await self._connection.sleep(RETRY_SECONDS)

    async def _keep_passing(self, pause: float) -> None:
        while True:
            await self._connection.sleep(pause)
            try:
                await self._pass_check()
                self._failure, pause = "", TTL / 3
            except ClientError as error:
                self._log_failure("passing", error)
                pause = RETRY_SECONDS

    def _log_failure(self, what: str, error: ClientError) -> None:
        """Log an error, unless it is the same as the last one."""
        if self._failure != str(error):
            self._failure = str(error)
            _log.warning("service %s is not %s: %s", self.id, what, error)

    async def _pass_check(self) -> None:
        try:
            await self._connection.request("PUT", api_path("/v1/agent/check/pass", self._check_id))
        except Refused:  # the agent has started anew, or others have deregistered the instance
            await self._register()

    async def _register(self) -> None:
        body = json.dumps(self._definition).encode()
        await self._connection.request("PUT", "/v1/agent/service/register", body=body)


class RegisteredServer(Service):
    """
    A server for Twisted's applications that is registered while it listens.

    At its end, it is deregistered, clients get time to notice, and only then the listener stops.
    """

    def __init__(
        self, endpoint: IStreamServerEndpoint, factory: IProtocolFactory, register: Callable[[int], Registration]
    ) -> None:
        """
        @param endpoint: where to listen, such as C{serverFromString(reactor, "tcp:8080")}.
        @param factory: of the server's protocols.
        @param register: called with the actual port, such as C{lambda port: client.services.registered("web", port)}.
        """
        self._endpoint = endpoint
        self._factory = factory
        self._register = register
        self._serving: Deferred[None] | None = None

    def startService(self) -> None:
        super().startService()
        self._serving = Deferred.fromCoroutine(self._serve()).addErrback(self._log_failure_to_serve)

    def stopService(self) -> Deferred[None] | None:
        """@return: fires when the listener has stopped."""
        super().stopService()
        serving, self._serving = self._serving, None
        if serving is not None:
            serving.cancel()
        return serving

    async def _serve(self) -> None:
        port: Any = await self._endpoint.listen(self._factory)
        try:
            await self._register(port.getHost().port).hold()
        finally:
            await port.stopListening()

    def _log_failure_to_serve(self, reason: Failure) -> None:
        if not reason.check(CancelledError):
            _log.error("%s is not served: %s", self._endpoint, reason.getErrorMessage())
