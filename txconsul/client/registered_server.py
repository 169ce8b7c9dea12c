"""A server of a Twisted application that is registered while it listens."""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Any

from twisted.application.service import Service
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IProtocolFactory, IStreamServerEndpoint
from twisted.python.failure import Failure

from txconsul.client.registration import Registration

_log = logging.getLogger(__name__)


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
