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
from txconsul.errors import error_text

_log = logging.getLogger(__name__)


def _raise_if_failed(deferred: Deferred[Any]) -> Deferred[Any]:
    """Return a Deferred, or raise its error if it has failed already."""
    if isinstance(result := getattr(deferred, "result", None), Failure):
        deferred.addErrback(lambda _: None)
        result.raiseException()
    return deferred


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
        self._listening: Deferred[Any] | None = None

    def privilegedStartService(self) -> None:
        """
        Listen, before C{twistd} switches to another user.

        @raise CannotListenError: the port is taken. Like any immediate error of the endpoint, this ends C{twistd}.
        """
        self._listening = _raise_if_failed(self._endpoint.listen(self._factory))

    def startService(self) -> None:
        """Listen, unless that is done, and register the server. Errors of C{register} are raised, too."""
        if self._listening is None:
            self.privilegedStartService()
        listening, self._listening = self._listening, None
        assert listening is not None
        prepared = _raise_if_failed(listening.addCallback(self._prepare))
        super().startService()
        self._serving = Deferred.fromCoroutine(self._serve(prepared)).addErrback(self._log_failure_to_serve)

    def stopService(self) -> Deferred[None] | None:
        """@return: fires when the listener has stopped."""
        super().stopService()
        listening, self._listening = self._listening, None
        if listening is not None:
            listening.cancel()
            return listening.addCallbacks(lambda port: port.stopListening(), self._log_failure_to_serve)
        serving, self._serving = self._serving, None
        if serving is not None:
            serving.cancel()
        return serving

    def _prepare(self, port: Any) -> tuple[Any, Registration]:
        try:
            return port, self._register(port.getHost().port)
        except Exception:
            port.stopListening()
            raise

    async def _serve(self, prepared: Deferred[tuple[Any, Registration]]) -> None:
        port, registration = await prepared
        try:
            await registration.hold()
        finally:
            await port.stopListening()

    def _log_failure_to_serve(self, reason: Failure) -> None:
        if not reason.check(CancelledError):
            _log.error("%s is not served: %s", self._endpoint, error_text(reason))
