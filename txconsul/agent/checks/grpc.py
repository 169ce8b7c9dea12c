"""
The gRPC check: a server must report that it is serving, by gRPC's health checking protocol.

Source: Consul's documentation of gRPC checks; gRPC's "Health Checking Protocol" and "gRPC over HTTP2".
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from google.protobuf.message import DecodeError
from twisted.internet.defer import Deferred
from twisted.internet.defer import TimeoutError as DeferredTimeout
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.agent.checks.http_connection import close_first
from txconsul.errors import CallLost, PeerMisbehaved, TxconsulError, drop_frames
from txconsul.interfaces import ICheck, INetwork
from txconsul.language.host_port import split_address
from txconsul.net.dialing import LOOPBACK, CannotDial, DialTarget, TLSOptions, dial, factory_for
from txconsul.net.grpc.client import SingleCall, UnaryConversation
from txconsul.net.grpc.framing import CallFailed, status_and_message
from txconsul.records.codec.protobuf import build_message, declare_messages
from txconsul.records.health import CRITICAL, PASSING, CheckResult

PATH = "/grpc.health.v1.Health/Check"
#: Names of gRPC's status codes.
CODES = (
    *("OK", "Canceled", "Unknown", "InvalidArgument", "DeadlineExceeded", "NotFound", "AlreadyExists"),
    *("PermissionDenied", "ResourceExhausted", "FailedPrecondition", "Aborted", "OutOfRange", "Unimplemented"),
    *("Internal", "Unavailable", "DataLoss", "Unauthenticated"),
)
STATUSES = ("UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN")
SERVING = "SERVING"
#: gRPC's status codes for HTTP statuses of responses without one of gRPC.
_BY_HTTP_STATUS = {
    b"400": "Internal",
    b"401": "Unauthenticated",
    b"403": "PermissionDenied",
    b"404": "Unimplemented",
    b"429": "Unavailable",
    b"502": "Unavailable",
    b"503": "Unavailable",
    b"504": "Unavailable",
}

_MESSAGES = declare_messages("grpc.health.v1", "HealthCheckRequest: 1 service\nHealthCheckResponse: 1 status uint32")


class RPCFailed(TxconsulError):
    """The call failed. The message has the format of gRPC's clients."""

    def __init__(self, code: str, description: str) -> None:
        super().__init__(f"rpc error: code = {code} desc = {description}")


def serving_status(message: bytes) -> str:
    """
    Decode the status from a HealthCheckResponse.

    @raise ValueError: it is damaged.

    >>> serving_status(bytes([8, 1]))
    'SERVING'
    """
    response: Any = _MESSAGES["HealthCheckResponse"]()
    try:
        response.ParseFromString(message)
    except DecodeError as error:
        raise ValueError(str(error) or "the message is damaged") from None
    return STATUSES[response.status] if response.status < len(STATUSES) else str(response.status)


@implementer(ICheck)
class GRPCCheck:
    """
    Calls gRPC's health service.

    @param target: C{host:port}, or C{host:port/service}.
    @param timeout: seconds, including the connection.
    """

    def __init__(self, network: INetwork, target: str, timeout: float, tls: TLSOptions | None = None) -> None:
        self._network = network
        self._target = target
        self._address, _, self._service = target.partition("/")
        self._timeout = timeout
        self._tls = tls

    def run(self) -> Deferred[CheckResult]:
        result: Deferred[CheckResult] = Deferred.fromCoroutine(self._run())
        return result.addTimeout(self._timeout, self._network.clock).addErrback(self._error_result)

    def _error_result(self, reason: Failure) -> CheckResult:
        if reason.check(DeferredTimeout):
            text = str(RPCFailed("DeadlineExceeded", "context deadline exceeded"))
        else:
            reason.trap(RPCFailed)
            text = reason.getErrorMessage()
        drop_frames(reason)
        return CheckResult(status=CRITICAL, output=text)

    async def _run(self) -> CheckResult:
        request = build_message(_MESSAGES["HealthCheckRequest"], service=self._service)
        conversation = UnaryConversation(request.SerializeToString())
        authority = (self._tls.name("") if self._tls is not None else "") or self._address
        metadata = [("grpc-timeout", f"{max(int(self._timeout * 1000), 1)}m")]
        call = SingleCall(PATH, authority, conversation.begin, metadata, "http" if self._tls is None else "https")
        await self._connect(call)
        try:
            await call.ended
            if conversation.answer is None:
                raise ValueError("the message is cut off")
            status = serving_status(conversation.answer)
        except (TxconsulError, ValueError) as error:
            raise _call_error(error, call.headers) from error
        finally:
            close_first(call.transport)
        if status != SERVING:
            return CheckResult(status=CRITICAL, output=f"gRPC {self._target} serving status: {status}")
        return CheckResult(status=PASSING, output=f"gRPC check {self._target}: success")

    async def _connect(self, call: SingleCall) -> None:
        try:
            host, port = split_address(self._address)
            target = DialTarget(host or LOOPBACK, port, self._tls)
            await dial(self._network, target, factory_for(lambda: call), self._timeout)
        except (CannotDial, ValueError) as error:
            message = f'connection error: desc = "transport: Error while dialing: {error}"'
            raise RPCFailed("Unavailable", message) from error
        except PeerMisbehaved as error:
            message = f'connection error: desc = "transport: authentication handshake failed: {error}"'
            raise RPCFailed("Unavailable", message) from error

    def stop(self) -> None:
        """See L{ICheck}."""


def _call_error(error: Exception, headers: Mapping[bytes, bytes]) -> RPCFailed:
    """Return the error of gRPC's clients for a failed call, or for an invalid response."""
    if isinstance(error, CallLost):
        return RPCFailed("Unavailable", f"connection error: {error}")
    is_grpc = headers.get(b"content-type", b"").startswith(b"application/grpc")
    if b"grpc-status" not in headers and (isinstance(error, CallFailed) or not is_grpc):
        status = headers.get(b":status", b"")
        code = _BY_HTTP_STATUS.get(status, "Unknown")
        return RPCFailed(code, f"unexpected HTTP status code received from server: {status.decode()}")
    if isinstance(error, CallFailed):
        number, text = status_and_message(headers)
        return RPCFailed(CODES[number] if number < len(CODES) else f"Code({number})", text)
    return RPCFailed("Internal", f"grpc: failed to unmarshal the received message: {error}")
