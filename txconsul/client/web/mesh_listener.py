"""The connections of an asyncio server in the mesh: their handshakes, their callers, and which are locked out."""

from __future__ import annotations

import asyncio
import logging
import ssl
import time
from asyncio.proactor_events import BaseProactorEventLoop
from contextlib import suppress
from functools import lru_cache
from hashlib import sha256
from math import inf
from typing import Any
from urllib.parse import quote
from weakref import WeakKeyDictionary, WeakSet

from cryptography import x509

from txconsul.client.mesh.credentials import MeshCredentials
from txconsul.client.mesh.inbound import InboundState
from txconsul.client.mesh.lockout import ROOT_DROPPED, Verification
from txconsul.client.mesh.ssl_contexts import server_context
from txconsul.client.web.mesh_connection import ConnectedService, MeshConnection
from txconsul.connect.ca.certificate_parsing import uris_of
from txconsul.errors import TxconsulError

#: The same warning is logged once in so many seconds.
REPEAT_SECONDS = 10.0
#: The most different warnings in that time.
WARNINGS_MAX = 20
_NEED_HTTP2 = ("http2", "grpc")

_log = logging.getLogger("txconsul.client.mesh")


class _PromptlyClosingTLS(ssl.SSLObject):
    def unwrap(self) -> None:
        """Write close_notify, and do not wait for the reply: a caller does not read the connections in its pool."""
        with suppress(ssl.SSLError):
            super().unwrap()


class MeshListener(ssl.SSLContext):
    """
    A context for C{create_server}, which gives each handshake the newest certificate.

    While no caller can be admitted, each handshake fails, so that callers try another instance.
    """

    def __new__(cls, inbound: InboundState, *, speaks_http2: bool, offers_http2: bool) -> MeshListener:
        return super().__new__(cls, ssl.PROTOCOL_TLS_SERVER)

    def __init__(self, inbound: InboundState, *, speaks_http2: bool, offers_http2: bool) -> None:
        """
        Make a context that has no certificate itself.

        @param speaks_http2: whether the server can. It then offers HTTP/2 if the service's protocol needs it.
        @param offers_http2: offer it whatever the protocol is.
        """
        self.inbound = inbound
        self._speaks_http2, self._offers_http2 = speaks_http2, offers_http2
        self._present: tuple[MeshCredentials, ssl.SSLContext] | None = None
        self._closing_marks: WeakKeyDictionary[ssl.SSLContext, int] = WeakKeyDictionary()
        self._connections: WeakSet[MeshConnection] = WeakSet()
        self._warned: set[str] = set()
        self._warned_since = 0.0
        self._server: asyncio.Server | None = None

    def prepare(self, loop: Any) -> None:
        """
        Make an event loop close this context's connections as it does plain ones: when all that was written is sent.

        By default it waits for the caller's close_notify, and drops the rest of a response after 30 seconds. uvicorn
        passes no options to C{create_server}, so that method is wrapped. Call this before L{present_context}.

        The host C{::} then includes IPv4, which the node's address usually is.
        """
        must_wait = isinstance(loop, BaseProactorEventLoop)  # this loop of Windows would drop what TLS has buffered
        create_server = loop.create_server

        async def create_with_options(*args: Any, **options: Any) -> Any:
            if options.get("ssl") is not self:
                return await create_server(*args, **options)
            if options.get("host") == "::":
                options["host"] = ["::", "0.0.0.0"]
            if not must_wait:
                # uvicorn also makes a server for a worker that is stopped before it has a certificate.
                options.update(ssl_shutdown_timeout=inf, start_serving=self._present is not None)
            self._server = await create_server(*args, **options)
            return self._server

        loop.create_server = create_with_options
        if not must_wait:
            self.sslobject_class = _PromptlyClosingTLS

    def is_closed(self) -> bool:
        """Return whether the server has stopped accepting connections. Handshakes may still end after that."""
        return self._server is not None and not self._server.is_serving()

    def wrap_bio(self, *args: Any, **kwargs: Any) -> ssl.SSLObject:
        """Begin a handshake. The event loop calls this."""
        try:
            return self.present_context().wrap_bio(*args, **kwargs)
        except TxconsulError as error:
            self.warn(f"A connection is refused: {error}")
            return super().wrap_bio(*args, **kwargs)

    def present_context(self) -> ssl.SSLContext:
        """Return the context with the newest certificate. @raise TxconsulError: no caller can be admitted now."""
        credentials, _ = self.inbound.present()
        if self._present is None or self._present[0] is not credentials:
            protocol = credentials.requirements.protocol
            uses_http2 = self._speaks_http2 and (self._offers_http2 or protocol in _NEED_HTTP2)
            self._present = credentials, server_context(credentials, ["h2", "http/1.1"] if uses_http2 else ["http/1.1"])
            self._present[1].sslobject_class = self.sslobject_class
            self._closing_marks[self._present[1]] = credentials.closing_mark
            if protocol in _NEED_HTTP2 and not uses_http2:
                self.warn(
                    f"The protocol of {credentials.service} is {protocol}, so Envoy's callers speak HTTP/2 and will"
                    " fail. uvicorn serves it only if it has the option --http2, zttp is installed, and --http is auto"
                    " or zttp"
                )
            if credentials.requirements.has_rate_limits:
                self.warn(f"The RateLimits of {credentials.service} have no effect without Envoy")
            if credentials.requirements.has_expose:
                self.warn("Expose in a config entry has no effect without Envoy: use -expose-port, -expose and -check")
        return self._present[1]

    def accept(self, connection: MeshConnection, transport: asyncio.Transport, open_connections: int) -> None:
        """Identify the other end of a connection after its handshake, or close a connection that may not come in."""
        connection.transport, connection.socket = transport, transport.get_extra_info("socket")
        try:
            credentials, _ = self.inbound.present()
            tls = transport.get_extra_info("ssl_object")
            connection.verification = Verification(tls, self._closing_marks.get(tls.context, 0))
            peer = _identify(credentials, tls.getpeercert(binary_form=True))
        except TxconsulError as error:
            connection.refusal = str(error)
            return
        if connection.verification.is_locked_out(self.inbound.trusted_roots()):
            reason = "old roots were dropped during its handshake"
        elif 0 < (limit := credentials.requirements.connections_max) <= open_connections:
            reason = f"{limit} connections are open (max_inbound_connections)"
        else:
            connection.peer = peer
            self._connections.add(connection)
            return
        connection.refusal = f"{peer.id} may not come in: {reason}"
        self.warn(connection.refusal)
        transport.abort()

    def check_root(self, connection: MeshConnection) -> None:
        """Begin to close an accepted connection if a drop of old roots has locked it out."""
        if not connection.is_locked_out and connection.verification.is_locked_out(self.inbound.trusted_roots()):
            assert connection.peer is not None
            self.warn(f"Closing a connection of {connection.peer.id}: {ROOT_DROPPED}")
            connection.lock_out()

    async def follow_roots(self) -> None:
        """Check the root of each open connection whenever the roots change."""
        subscriber, checked = self.inbound.subscriber, None
        while True:
            state = subscriber.state()
            if (roots := self.inbound.trusted_roots()) is not checked:
                checked = roots
                for connection in filter(MeshConnection.is_open, [*self._connections]):
                    self.check_root(connection)
            await subscriber.change_of(state)

    def warn(self, text: str) -> None:
        """Log a warning that callers can cause, unless it was logged just now."""
        if (now := time.monotonic()) - self._warned_since > REPEAT_SECONDS:
            self._warned, self._warned_since = set(), now
        if text not in self._warned and len(self._warned) < WARNINGS_MAX:
            self._warned.add(text)
            _log.warning("%s", text)


@lru_cache(maxsize=256)
def _identify(credentials: MeshCredentials, der: bytes) -> ConnectedService:
    """Read a verified certificate. @raise TxconsulError: it is not that of a service of the trust domain."""
    certificate = x509.load_der_x509_certificate(der)
    id = credentials.identify(uris_of(certificate))
    pem = quote(ssl.DER_cert_to_PEM_cert(der), safe="")
    # The subject stays empty, since the owner of a certificate may have chosen it.
    header = f'By={credentials.uri};Hash={sha256(der).hexdigest()};Cert="{pem}";Subject="";URI={id}'
    return ConnectedService(id, certificate.serial_number, header.encode())
