"""
What the public gRPC methods have in common: requests, tokens, and the status codes of errors.

Source: Consul's public protobuf definitions, and the statuses that its servers return.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

from google.protobuf.message import Message
from twisted.internet.defer import Deferred

from txconsul.api.methods.mesh.ca import ConnectDisabled, NotInitialized, SigningTooOften
from txconsul.door.authorizer import Authorizer, TokenUnresolved
from txconsul.door.door_context import DoorContext
from txconsul.door.token_resolver import ACLNotFound, RootDenied
from txconsul.errors import ACLDisabled, BadRequest, TxconsulError
from txconsul.net.grpc.server import GRPCError, Serve, ServerCall, StatusCode
from txconsul.net.grpc.unary import UnaryResponse
from txconsul.records.acl.builtin_policies import ANONYMOUS
from txconsul.records.codec.gomsgpack import BadMessage
from txconsul.records.codec.protobuf import parse_message
from txconsul.records.query import Context, FromAddress

#: A decoded request. Its fields are only known from a table; see L{txconsul.records.codec.protobuf}.
Request = Any

#: Parts of error texts, and their status. Errors from other servers can only be recognized by their text.
_STATUSES = (
    (ACLNotFound.text, StatusCode.UNAUTHENTICATED),
    (RootDenied.text, StatusCode.UNAUTHENTICATED),
    (ACLDisabled.text, StatusCode.FAILED_PRECONDITION),
    ("Token replication is required", StatusCode.FAILED_PRECONDITION),
    (ConnectDisabled.text, StatusCode.FAILED_PRECONDITION),
    (SigningTooOften.text, StatusCode.RESOURCE_EXHAUSTED),
    (NotInitialized.text, StatusCode.UNAVAILABLE),
)


def with_status(error: TxconsulError) -> TxconsulError:
    """Return an error with the status that Consul's clients expect; the same one if its class gives that status."""
    if isinstance(error, GRPCError):
        return error
    text = str(error)
    return next((GRPCError(status, text) for part, status in _STATUSES if part in text), error)


def parse_request(message: type[Message], body: bytes) -> Request:
    """@raise BadRequest: the body is not a valid message."""
    try:
        return parse_message(message, body)
    except BadMessage as error:
        raise BadRequest(str(error)) from None


def context_of(stream: ServerCall) -> Context:
    """The token of a call, and the address of its client."""
    return FromAddress(token=stream.metadata.get("x-consul-token", ""), source=stream.host, address=stream.host)


def unary(message: type[Message], respond: Callable[[Request, Context], Awaitable[Message]]) -> Serve:
    """
    Make a method with one request and one response.

    @param message: the type of the request.
    """

    async def encoded_response(request: Request, context: Context) -> bytes:
        try:
            return (await respond(request, context)).SerializeToString()
        except TxconsulError as error:
            raise with_status(error) from None

    def serve(body: bytes, stream: ServerCall) -> UnaryResponse:
        request = parse_request(message, body)
        return UnaryResponse(stream, Deferred.fromCoroutine(encoded_response(request, context_of(stream))))

    return serve


async def resolve_token(agent: DoorContext, token: str) -> Authorizer:
    """
    Return the permissions of a token. Wait if other servers must be asked about the token.

    @raise PermissionDenied: there is no such token.
    """
    while True:
        try:
            return agent.authorizer(token)
        except TokenUnresolved as unresolved:
            token_resolved = unresolved.known
        await token_resolved


async def require_token(agent: DoorContext, token: str) -> None:
    """Refuse a call without a valid token, whatever its permissions. None is needed while ACLs are disabled."""
    if (await resolve_token(agent, token)).accessor == ANONYMOUS:
        raise GRPCError(StatusCode.UNAUTHENTICATED, "this method needs an ACL token in the metadata x-consul-token")
