"""
The gRPC check: a server must report that it is serving, by gRPC's health checking protocol.

Source: Consul's documentation of gRPC checks; gRPC's "Health Checking Protocol" and "gRPC over HTTP2".
"""

from __future__ import annotations

from typing import Any

from google.protobuf.message import DecodeError
from twisted.internet.defer import Deferred
from twisted.internet.defer import TimeoutError as DeferredTimeout
from twisted.internet.protocol import Factory
from twisted.python.failure import Failure
from zope.interface import implementer

from txconsul.codec.protobuf import build_message, declare_messages
from txconsul.errors import PeerMisbehaved, TxconsulError
from txconsul.grpc.framing import PREFIX_BYTES, frame_message, status_and_message
from txconsul.grpc.server import StatusCode
from txconsul.interfaces import ICheck, INetwork
from txconsul.language.host_port import split_address
from txconsul.net.dialing import LOOPBACK, CannotDial, DialTarget, TLSOptions, dial
from txconsul.net.http.http2 import HTTP2Client, Response
from txconsul.records.health import CRITICAL, PASSING, CheckResult

PATH = b"/grpc.health.v1.Health/Check"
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


def health_request(service: str) -> bytes:
    """
    Encode a HealthCheckRequest, with gRPC's length prefix.

    @param service: empty for the whole server.

    >>> health_request("pay")
    b'\\x00\\x00\\x00\\x00\\x05\\n\\x03pay'
    """
    return frame_message(build_message(_MESSAGES["HealthCheckRequest"], service=service).SerializeToString())


def serving_status(body: bytes) -> str:
    """
    Decode the status from the body of a HealthCheckResponse.

    @raise ValueError: it is damaged.

    >>> serving_status(bytes([0, 0, 0, 0, 2, 8, 1]))
    'SERVING'
    """
    if len(body) < PREFIX_BYTES or len(body) != PREFIX_BYTES + int.from_bytes(body[1:PREFIX_BYTES]):
        raise ValueError("the message is cut off")
    if body[0]:
        raise ValueError("the message is compressed")
    response: Any = _MESSAGES["HealthCheckResponse"]()
    try:
        response.ParseFromString(body[PREFIX_BYTES:])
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
        return CheckResult(status=CRITICAL, output=text)

    async def _run(self) -> CheckResult:
        client = await self._connect()
        try:
            response = await client.request(self._request_headers(), health_request(self._service))
        except PeerMisbehaved as error:
            raise RPCFailed("Unavailable", f"connection error: {error}") from error
        finally:
            client.close()
        status = _status_of(response)
        if status != SERVING:
            return CheckResult(status=CRITICAL, output=f"gRPC {self._target} serving status: {status}")
        return CheckResult(status=PASSING, output=f"gRPC check {self._target}: success")

    async def _connect(self) -> HTTP2Client:
        try:
            host, port = split_address(self._address)
            target = DialTarget(host or LOOPBACK, port, self._tls)
            factory = Factory.forProtocol(HTTP2Client)
            client: HTTP2Client = await dial(self._network, target, factory, self._timeout)
        except (CannotDial, ValueError) as error:
            message = f'connection error: desc = "transport: Error while dialing: {error}"'
            raise RPCFailed("Unavailable", message) from error
        except PeerMisbehaved as error:
            message = f'connection error: desc = "transport: authentication handshake failed: {error}"'
            raise RPCFailed("Unavailable", message) from error
        return client

    def _request_headers(self) -> list[tuple[bytes, bytes]]:
        authority = (self._tls.name("") if self._tls is not None else "") or self._address
        return [
            (b":method", b"POST"),
            (b":scheme", b"http" if self._tls is None else b"https"),
            (b":path", PATH),
            (b":authority", authority.encode()),
            (b"te", b"trailers"),
            (b"content-type", b"application/grpc"),
            (b"user-agent", b"txconsul"),
            (b"grpc-timeout", b"%dm" % max(int(self._timeout * 1000), 1)),
        ]

    def stop(self) -> None:
        """See L{ICheck}."""


def _status_of(response: Response) -> str:
    """Return the serving status. @raise RPCFailed: the call failed, or the response is invalid."""
    if b"grpc-status" not in response.headers:
        status = response.headers.get(b":status", b"")
        code = _BY_HTTP_STATUS.get(status, "Unknown")
        raise RPCFailed(code, f"unexpected HTTP status code received from server: {status.decode('ascii', 'replace')}")
    number, text = status_and_message(response.headers)
    if number != StatusCode.OK:
        raise RPCFailed(CODES[number] if number < len(CODES) else f"Code({number})", text)
    try:
        return serving_status(response.body)
    except ValueError as error:
        raise RPCFailed("Internal", f"grpc: failed to unmarshal the received message: {error}") from error
