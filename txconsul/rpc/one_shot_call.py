"""
Send one call on its own connection. Agents without a certificate request their first one this way.

Source: docs/internals/wire/rpc.md, section 1, byte 7.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NoReturn

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.internet.protocol import Protocol, connectionDone
from twisted.python.failure import Failure

from txconsul.errors import CallLost, CallTimedOut, PeerMisbehaved, RemoteError, TxconsulError
from txconsul.records.codec.gomsgpack import BadMessage
from txconsul.rpc import call
from txconsul.rpc.dialer import Dialer, Peer
from txconsul.rpc.server_port_protocols import FirstByte
from txconsul.system.reactor_types import IStreamTransport

_SEQUENCE = 1


def one_shot_call(
    dialer: Dialer,
    clock: IReactorTime,
    peer: Peer,
    method: str,
    body: bytes,
    timeout: float,
    kind: FirstByte = FirstByte.TLS_INSECURE,
    on_progress: Callable[[bool], object] = lambda is_handshake: None,
) -> Deferred[bytes]:
    """
    Call a method.

    @param body: the request in msgpack.
    @param timeout: in seconds, including the connection.
    @param kind: by default, the method must be one that is allowed without a client certificate.
    @param on_progress: see L{Dialer.dial}.
    @return: a Deferred of the response's body. It fails with the errors of L{txconsul.rpc.pool}. Cancelling it aborts
        the call.
    """
    pending_call = _LoneCall(method, body)
    pending_call.connecting = dialer.dial(peer, kind, pending_call, on_progress)
    pending_call.connecting.addErrback(pending_call.fail)
    return pending_call.response.addTimeout(timeout, clock, _raise_timeout)


def _raise_timeout(result: object, seconds: float) -> NoReturn:
    raise CallTimedOut()


class _LoneCall(Protocol):
    """
    The protocol of a connection that carries a single call.

    @ivar response: a Deferred of the response's body.
    """

    transport: IStreamTransport
    connecting: Deferred[None]

    def __init__(self, method: str, body: bytes) -> None:
        self._request = call.request(_SEQUENCE, method, body)
        self._reader = call.ReplyReader()
        self.response: Deferred[bytes] = Deferred(lambda _: self._abort())

    def connectionMade(self) -> None:
        self.transport.write(self._request)

    def dataReceived(self, data: bytes) -> None:
        try:
            self._reader.feed(data)
            reply = self._reader.next()
        except BadMessage as error:
            self.fail(Failure(PeerMisbehaved(f"a malformed response: {error}")))
            return
        if reply is None or self.response.called:
            return
        if reply.error:
            self.fail(Failure(RemoteError(reply.error)))
            return
        self._end()
        self.response.callback(reply.body)

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self.fail(Failure(CallLost()))

    def fail(self, failure: Failure) -> None:
        """Abort the call with an error."""
        if not self.response.called:
            self._end()
            error = failure.value
            self.response.errback(error if isinstance(error, TxconsulError) else CallLost(str(error)))

    def _abort(self) -> None:
        """Reset the connection. An orderly end would wait behind a request that does not get through."""
        if self.transport is not None:
            self.transport.abortConnection()
        else:
            self.connecting.cancel()

    def _end(self) -> None:
        if self.transport is not None:
            self.transport.loseConnection()
        else:
            self.connecting.cancel()
