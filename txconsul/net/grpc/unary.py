"""The response of a gRPC call that has only one."""

from __future__ import annotations

from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from txconsul.errors import Unavailable, drop_frames
from txconsul.net.grpc.server import ServerCall


class UnaryResponse:
    """A call with one response; see L{txconsul.net.grpc.server.ResponseSource}."""

    def __init__(self, stream: ServerCall, response: Deferred[bytes]) -> None:
        """@param response: cancelled when the call ends."""
        self._stream = stream
        self._response = response
        self._message: bytes | None = None
        self._is_sent = False
        self._is_stopped = False
        response.addCallbacks(self._on_response, self._on_failure)

    def _on_response(self, message: bytes) -> None:
        self._message = message
        self._stream.wake()

    def _on_failure(self, reason: Failure) -> None:
        if not self._is_stopped:
            self._stream.fail(reason.value or Unavailable())
        drop_frames(reason)

    def next(self) -> bytes | None:
        if self._is_sent:
            self._stream.end_after_messages()
        message, self._message = self._message, None
        self._is_sent = message is not None
        return message

    def stop(self) -> None:
        self._is_stopped = True
        self._response.cancel()
