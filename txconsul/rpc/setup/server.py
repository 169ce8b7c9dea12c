"""
The server's end of setup connections. Anybody who reaches the server port can open one, so all of it has limits.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import NamedTuple

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import load_pem_public_key
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IAddress, IProtocol
from twisted.internet.protocol import Protocol, connectionDone
from twisted.python.failure import Failure

from txconsul.connect.ca.agents_authority import fingerprint, public_key_of
from txconsul.errors import TxconsulError
from txconsul.net.remote_address import host_of
from txconsul.net.tls.errors import tls_connection
from txconsul.net.tls.transport import TLSTransport
from txconsul.records.secure.cluster import decode, encode
from txconsul.records.secure.setup import SetupRefused, SetupRequest, SetupResponse
from txconsul.rpc.server_port_protocols import FirstByte, ServerPort
from txconsul.rpc.setup.messages import SetupIdentity, SetupTLS, presented_chain, whole_message, with_length
from txconsul.system.reactor_types import IStreamTransport

#: The most open connections, besides those of the datacenter's servers.
CONNECTIONS_MAX = 1024
#: Seconds for the handshake and the request.
REQUEST_SECONDS = 10.0
#: Seconds for the response, until the connection is closed.
RESPONSE_SECONDS = 20.0
REQUEST_BYTES_MAX = 16 * 1024
#: The same for servers of other datacenters.
LARGE_REQUEST_BYTES_MAX = 4 * 1024 * 1024
_NOT_P256 = "the key of an agent must be on the curve P-256"


class SetupCaller(NamedTuple):
    """
    The other side of a setup connection. It has proven its key, and nothing else.

    @ivar key: the fingerprint of C{public_key}, which is PEM.
    @ivar chain: its certificates, which are not verified. Empty if a follower has relayed the request.
    @ivar host: its IP address.
    """

    key: str
    public_key: str
    chain: list[x509.Certificate]
    host: str


def caller_with_key(public_key: str, chain: list[x509.Certificate], host: str) -> SetupCaller:
    """@raise SetupRefused: this is not a key that agents may have."""
    try:
        parsed = load_pem_public_key(public_key.encode())
        if isinstance(parsed, ec.EllipticCurvePublicKey) and isinstance(parsed.curve, ec.SECP256R1):
            return SetupCaller(fingerprint(public_key), public_key, chain, host)
    except ValueError, UnsupportedAlgorithm, TxconsulError:
        pass
    raise SetupRefused(_NOT_P256)


#: Serves one kind of request. It may raise L{SetupRefused}; other errors of ours become refusals that are not final.
SetupHandler = Callable[[SetupRequest, SetupCaller], Awaitable[SetupResponse]]


class SetupServer:
    """
    Serves the setup connections of a server port.

    @ivar handlers: by the kind of request.
    @ivar may_send_more: whether a caller may send up to L{LARGE_REQUEST_BYTES_MAX}.
    """

    def __init__(
        self,
        port: ServerPort,
        identity: Callable[[], SetupIdentity],
        may_send_more: Callable[[SetupCaller], bool],
        curves: Callable[[], tuple[str, ...]] = tuple,
    ) -> None:
        """
        @param identity: returns the server's present chain and key.
        @param curves: returns those that TLS may use now.
        """
        self.port = port
        self.handlers: dict[str, SetupHandler] = {}
        self.may_send_more = may_send_more
        self.connections: set[_SetupConnection] = set()
        self._identity, self._curves = identity, curves
        self._tls: SetupTLS | None = None
        port.protocols[FirstByte.SETUP] = self._accept

    def _accept(self, address: IAddress) -> IProtocol | None:
        port, host = self.port, host_of(address)
        is_server = host in port.server_hosts
        if len(self.connections) >= CONNECTIONS_MAX and not is_server:
            port.warnings.warn(host, "Too many setup connections: refused peer={peer}", peer=host)
            return None
        identity, curves = self._identity(), self._curves()
        if self._tls is None or (self._tls.identity, self._tls.curves) != (identity, curves):
            self._tls = SetupTLS(identity, curves)
        handshakes = None if is_server else port.handshakes
        return TLSTransport(self._tls, _SetupConnection(self, host), is_client=False, handshakes=handshakes)

    async def respond(self, message: bytes, caller: SetupCaller) -> SetupResponse:
        """@raise SetupRefused: with the cause."""
        try:
            request = decode(SetupRequest, message)
        except ValueError:
            raise SetupRefused("the request is malformed") from None
        handler = self.handlers.get(request.kind)
        if handler is None:
            raise SetupRefused("this server does not know the kind of the request")
        return await handler(request, caller)


class _SetupConnection(Protocol):
    """The protocol inside TLS."""

    transport: IStreamTransport

    def __init__(self, server: SetupServer, host: str) -> None:
        self._server = server
        self._host = host
        self._received = bytearray()
        self._caller: SetupCaller | None = None
        self._bytes_max = REQUEST_BYTES_MAX
        self._has_request = False
        self._work: Deferred[SetupResponse] | None = None

    def connectionMade(self) -> None:
        self._server.connections.add(self)
        self._deadline = self._server.port.clock.callLater(REQUEST_SECONDS, self.transport.abortConnection)

    def dataReceived(self, data: bytes) -> None:
        if self._has_request:
            return
        self._received += data
        try:
            caller = self._caller = self._caller or self._identify()
            message = self._message(caller)
        except SetupRefused as refusal:
            self._has_request = True
            self._send(self._refusal(Failure(refusal)))
            return
        if message is not None:
            self._has_request = True
            self._received.clear()
            self._deadline.reset(RESPONSE_SECONDS)
            self._work = Deferred.fromCoroutine(self._server.respond(message, caller))
            self._work.addErrback(self._refusal).addCallback(self._send)

    def _identify(self) -> SetupCaller:
        chain = presented_chain(tls_connection(self.transport))
        try:
            return caller_with_key(public_key_of(chain[0]), chain, self._host)
        except IndexError, ValueError, UnsupportedAlgorithm:
            raise SetupRefused(_NOT_P256) from None

    def _message(self, caller: SetupCaller) -> bytes | None:
        try:
            return whole_message(self._received, self._bytes_max)
        except ValueError as error:
            if self._bytes_max == REQUEST_BYTES_MAX and self._server.may_send_more(caller):
                self._bytes_max = LARGE_REQUEST_BYTES_MAX
                return self._message(caller)
            raise SetupRefused(str(error)) from None

    def _refusal(self, reason: Failure) -> SetupResponse:
        error, warnings = reason.value, self._server.port.warnings
        if not isinstance(error, TxconsulError):
            if self in self._server.connections:  # otherwise it was cancelled
                warnings.failure("Cannot serve a setup request", reason)
            return SetupResponse(error="internal error: see the server's log")
        if not isinstance(error, SetupRefused):
            return SetupResponse(error=str(error))
        if error.is_final:
            warnings.warn(self._host, "Refused a setup request: {why} peer={peer}", why=error, peer=self._host)
        return SetupResponse(error=str(error), is_final=error.is_final, is_removed=error.is_removed)

    def _send(self, response: SetupResponse) -> None:
        self._work = None
        self.transport.write(with_length(encode(response)))
        self.transport.loseConnection()

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self._server.connections.discard(self)
        if self._deadline.active():
            self._deadline.cancel()
        if self._work is not None:
            self._work.cancel()
