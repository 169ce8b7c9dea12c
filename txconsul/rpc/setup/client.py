"""
Send one request over a setup connection. Nothing is sent until the server is verified.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import NamedTuple, NoReturn

from twisted.internet.defer import Deferred
from twisted.internet.protocol import Protocol, connectionDone
from twisted.python.failure import Failure

from txconsul.connect.ca.agents_authority import chain_problem, fingerprint
from txconsul.errors import CallLost, CallTimedOut, TxconsulError, Unavailable
from txconsul.interfaces import INetwork
from txconsul.net.tls.errors import tls_connection
from txconsul.records.secure.cluster import decode, encode
from txconsul.records.secure.setup import SetupRefused, SetupRequest, SetupResponse
from txconsul.rpc.dialer import Dialer, Peer
from txconsul.rpc.server_port_protocols import FirstByte
from txconsul.rpc.setup.messages import SetupIdentity, SetupTLS, presented_chain, whole_message, with_length
from txconsul.system.reactor_types import IStreamTransport

__all__ = ["ExpectedServer", "SetupIdentity", "UntrustedServer", "setup_call"]

CALL_SECONDS = 20.0
RESPONSE_BYTES_MAX = 4 * 1024 * 1024


class UntrustedServer(Unavailable):
    """The other side is not the expected server. The request was not sent."""


class ExpectedServer(NamedTuple):
    """
    What a server must show.

    @ivar name: C{server.DATACENTER.DOMAIN}.
    @ivar roots: fingerprints. Its chain must lead to one of them.
    @ivar removed_keys: fingerprints that it must not have.
    """

    name: str
    roots: Collection[str]
    removed_keys: Collection[str] = ()


def setup_call(
    network: INetwork,
    address: str,
    request: SetupRequest,
    identity: SetupIdentity,
    expected: ExpectedServer,
    wall: Callable[[], float],
    bind_address: str = "",
    curves: tuple[str, ...] = (),
) -> Deferred[SetupResponse]:
    """
    Send a request to the server port at C{host:port}.

    @param wall: the time of day, in seconds since 1970.
    @param curves: those that TLS may use; empty for the default.
    @return: a Deferred that fails with L{SetupRefused}, L{UntrustedServer} or another L{Unavailable}. Cancelling it
        aborts the call.
    """
    tls, call = SetupTLS(identity, curves), _SetupCall(address, request, expected, wall)
    dialer = Dialer(network, lambda datacenter: tls, bind_address=bind_address)
    call.connecting = dialer.dial(Peer(address, address), FirstByte.SETUP, call)
    call.connecting.addErrback(call.on_connect_failed)
    return call.response.addTimeout(CALL_SECONDS, network.clock, _raise_timeout)


def _raise_timeout(result: object, seconds: float) -> NoReturn:
    raise CallTimedOut(f"no response within {seconds:g} seconds")


class _SetupCall(Protocol):
    """The protocol inside TLS. It is connected after the handshake."""

    transport: IStreamTransport
    connecting: Deferred[None]

    def __init__(
        self, address: str, request: SetupRequest, expected: ExpectedServer, wall: Callable[[], float]
    ) -> None:
        self._address = address
        self._request = request
        self._expected = expected
        self._wall = wall
        self._received = bytearray()
        self._is_over = False
        self.response: Deferred[SetupResponse] = Deferred(lambda _: self._end())

    def connectionMade(self) -> None:
        chain, expected = presented_chain(tls_connection(self.transport)), self._expected
        problem = chain_problem(chain, expected.roots, expected.name, self._wall())
        if not problem and fingerprint(chain[0]) in expected.removed_keys:
            problem = "it was removed from the cluster"
        if problem:
            self.fail(UntrustedServer(f"the server at {self._address} is not trusted: {problem}"))
        else:
            self.transport.write(with_length(encode(self._request)))

    def dataReceived(self, data: bytes) -> None:
        if self._is_over:
            return
        self._received += data
        try:
            message = whole_message(self._received, RESPONSE_BYTES_MAX)
            if message is None:
                return
            response = decode(SetupResponse, message)
        except ValueError as error:
            self.fail(CallLost(f"the response of {self._address} is not valid: {error}"))
            return
        if response.error:
            self.fail(SetupRefused(response.error, response.is_final, response.is_removed))
        else:
            self._end()
            self.response.callback(response)

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self.fail(CallLost(f"{self._address} closed the connection without a response"))

    def on_connect_failed(self, reason: Failure) -> None:
        """There is no connection, or its handshake has failed."""
        self.fail(reason.value if isinstance(reason.value, TxconsulError) else CallLost(reason.getErrorMessage()))

    def fail(self, error: TxconsulError) -> None:
        """End the call with an error."""
        if not self._is_over:
            self._end()
            self.response.errback(error)

    def _end(self) -> None:
        self._is_over = True
        if self.transport is not None:
            self.transport.abortConnection()
        else:
            self.connecting.cancel()
