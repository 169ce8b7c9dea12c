"""One connection that uvicorn has accepted from the mesh, and how it is closed."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from socket import SHUT_RDWR, fromfd
from typing import Any, NamedTuple

from txconsul.client.mesh.inbound import REVIEW_SECONDS
from txconsul.client.mesh.lockout import Verification
from txconsul.connect.ca.spiffe import ServiceID

#: Seconds after a lockout at which running responses are cut off. The manual promises 30 from the drop of the roots.
RESPONSE_SECONDS = 28.0


class ConnectedService(NamedTuple):
    """
    The service at the other end of a connection.

    @ivar serial: the number of its certificate.
    @ivar header: the value of C{x-forwarded-client-cert}.
    """

    id: ServiceID
    serial: int
    header: bytes


class MeshConnection:
    """
    One accepted connection.

    @ivar peer: None if it is no service of the mesh. C{refusal} then says why.
    @ivar takes_requests: false from a second after its lockout.
    """

    transport: asyncio.Transport
    socket: Any
    verification: Verification
    peer: ConnectedService | None = None
    refusal = "the connection was not verified"
    takes_requests = True
    is_websocket = is_locked_out = False

    @property
    def protocol(self) -> Any:
        """The present protocol of uvicorn; None if the connection is closing."""
        return None if self.transport.is_closing() else self.transport.get_protocol()

    def is_open(self) -> bool:
        """Return whether the socket is open. It is so after the transport's C{close}, until all is sent."""
        return self.socket is not None and self.socket.fileno() >= 0

    def shut_down(self) -> None:
        """Make uvicorn's protocol end the connection after its present responses, or now if it has none."""
        if (protocol := self.protocol) is not None:
            protocol.shutdown()

    def retire(self) -> None:
        """Like L{shut_down}, but a request of HTTP/2 that is on its way does not get status 503."""
        if self._send_goaway():
            self.protocol.handle_idle()
        else:
            self.shut_down()

    def lock_out(self) -> None:
        """
        End the connection in steps, so that an honest caller loses no request.

        For a second it still takes requests, and tells its caller to use another connection. It then ends with its
        running responses, or after L{RESPONSE_SECONDS}.
        """
        self.is_locked_out = True
        self._send_goaway()
        loop = asyncio.get_running_loop()
        loop.call_later(REVIEW_SECONDS, self._refuse_requests)
        loop.call_later(RESPONSE_SECONDS, self.abort)

    def _send_goaway(self) -> bool:
        """Tell a caller of HTTP/2 to use another connection. Return whether it is one."""
        if is_http2 := hasattr(self.protocol, "go_away"):
            self.protocol.go_away()
        return is_http2

    def _refuse_requests(self) -> None:
        self.takes_requests = False
        if self.is_websocket:
            self.abort()
        elif self.is_open():
            self.retire()

    def abort(self) -> None:
        """End the connection, and drop what is not sent."""
        if self.is_open():
            # A transport that was closed already may ignore the abort, or raise AttributeError.
            with suppress(OSError), fromfd(self.socket.fileno(), self.socket.family, self.socket.type) as duplicate:
                duplicate.shutdown(SHUT_RDWR)
            with suppress(AttributeError):
                self.transport.abort()
