"""Serve RPC requests of other agents."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from twisted.internet.defer import Deferred, maybeDeferred

from txconsul.api.methods.acl.large_requests import authorize_large
from txconsul.api.rpc.bodies import TYPED_MARK, IndexedReply, RawReply, UnmarkedReply, asks_for_typed
from txconsul.api.rpc.large_requests import (
    ADMINISTRATION,
    UNCHECKED_BYTES_MAX,
    check_large,
    find_token,
    is_small,
    needs_administration,
)
from txconsul.api.rpc.methods import SERVED, RPCMethod
from txconsul.api.rpc.result_chunks import encode_changes
from txconsul.basics.steps import Steps, finish
from txconsul.errors import BadRequest, UnknownMethod, UnknownService
from txconsul.interfaces import ICaller
from txconsul.records.acl.requests import LargeRequest
from txconsul.records.base import Record
from txconsul.records.codec.gomsgpack import BadMessage
from txconsul.records.query import Context, Relayed
from txconsul.rpc.call import Body

#: A longer reply of another server is passed on in pieces of this size.
_RELAYED_BYTES = 1 << 16


class RPCEndpoint:
    """
    The RPC methods of one server.

    @param door: handles the requests.
    @param served: the methods, by their names in Consul's protocol.
    @param do_long: runs steps, and returns their result or a Deferred; the default runs them all at once.
    """

    def __init__(
        self,
        door: ICaller,
        served: Mapping[str, RPCMethod] = SERVED,
        do_long: Callable[[Steps[str]], str | Deferred[str]] = finish,
    ) -> None:
        self._do_long = do_long
        self._door = door
        self._served = served
        self._services = frozenset(name.partition(".")[0] for name in served)

    def serve(self, method: str, body: bytes, source: str = "", is_checked: bool = False) -> Body | Deferred[Body]:
        """
        Handle one call.

        @param method: its name in Consul's protocol.
        @param source: the address of the caller, C{host:port}.
        @param is_checked: the token may send this body, although it is large.
        @return: the reply's body, or a Deferred of it, which may be cancelled when the connection is lost.
        @raise UnknownMethod: there is no such method. The caller then closes the stream, as Consul's servers do.
        @raise TxconsulError: as C{door} does, or the Deferred fails with it. Its text is sent to the caller.
        """
        rpc_method = self._served.get(method)
        if rpc_method is None:
            raise (UnknownMethod if method.partition(".")[0] in self._services else UnknownService)(method)
        if len(body) > UNCHECKED_BYTES_MAX and not (is_checked or is_small(method, rpc_method.request, body)):
            return Deferred.fromCoroutine(self._serve_large(rpc_method, method, body, source))
        typed, validator = body[:1] == TYPED_MARK, b""
        try:
            if typed:
                request, token, validator = rpc_method.request.decode_typed(body)
            else:
                request, token = rpc_method.request.decode(body)
        except BadMessage as error:
            raise BadRequest(str(error)) from None
        context = Relayed(token=token, source=source, validator=validator, method=method, body=body, typed=typed)
        response = self._door.call(rpc_method.name, request, context)
        if type(response) is Deferred:
            return response.addCallback(_encode_reply, rpc_method, request, context)
        return _encode_reply(response, rpc_method, request, context)

    async def _serve_large(self, row: RPCMethod, method: str, body: bytes, source: str) -> Body:
        """Check the token before the body is decoded."""
        try:
            token = self._do_long(find_token(row.request, body))
            context = Context(token=await token if isinstance(token, Deferred) else token, source=source)
            await maybeDeferred(self._door.call, authorize_large.name, LargeRequest(), context)
            if needs_administration(row.request, body):
                check_large(row.request, body)
                request = LargeRequest(resources=ADMINISTRATION)
                await maybeDeferred(self._door.call, authorize_large.name, request, context)
        except BadMessage as error:
            raise BadRequest(str(error)) from None
        reply = self.serve(method, body, source, is_checked=True)
        return await reply if isinstance(reply, Deferred) else reply


def _encode_reply(response: Any, row: RPCMethod, request: Record, context: Relayed) -> Body:
    if type(response) is not RawReply:
        reply_form = row.reply
        if context.typed and isinstance(reply_form, IndexedReply) and reply_form.is_typed:
            if context.validator and reply_form.has_chunks:
                return encode_changes(reply_form, response, context.validator)
            return reply_form.encode_typed(response)
        if isinstance(reply_form, UnmarkedReply) and (context.typed or asks_for_typed(context.body)):
            return reply_form.encode_typed(response)
        return reply_form.encode(response, request)
    body = response.body
    if len(body) <= _RELAYED_BYTES:
        return body
    return (bytes(body[start : start + _RELAYED_BYTES]) for start in range(0, len(body), _RELAYED_BYTES))
