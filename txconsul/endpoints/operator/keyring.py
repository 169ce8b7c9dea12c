"""
Internal.KeyringOperation: the gossip keys of all pools.

The server changes its own pools, LAN and WAN, and forwards the request to a server of each other datacenter.

Source: Consul's documentation of the keyring HTTP API.
"""

from __future__ import annotations

from collections.abc import Iterator

import msgspec
from twisted.internet.defer import Deferred, FirstError, gatherResults, succeed
from twisted.python.failure import Failure

from txconsul.door.agent_context import Pool, Pools, needed
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import ReadResponse, call_method, server
from txconsul.door.server_context import ServerContext
from txconsul.errors import InvalidRequest, RequestRefused
from txconsul.language.go.base64 import BadBase64, decode_base64
from txconsul.records.operator.keyring import KeyringRequest, KeyringResponse, KeyringResponses
from txconsul.records.query import Context
from txconsul.serf.keyring_queries import KeyResults

_CHANGES = ("install", "use", "remove")


@server("Internal.KeyringOperation", KeyringRequest, reply=KeyringResponses)
def keyring_operation(
    server: ServerContext, request: KeyringRequest, authorizer: Authorizer
) -> Deferred[ReadResponse[KeyringResponses]]:
    """
    Change or list keys.

    @return: a Deferred of a L{ReadResponse} of L{KeyringResponses}. Errors of a pool stand in that; it fails if another
        datacenter cannot be reached.
    """
    if request.local_only and request.operation != "list":
        raise InvalidRequest("argument error: LocalOnly can only be used for List operations")
    if request.operation in _CHANGES:
        authorizer.require("write", "keyring")
    elif request.operation == "list":
        authorizer.require("read", "keyring")
    else:
        raise InvalidRequest(f'Invalid keyring operation "{request.operation}"')
    if not 0 <= request.relay_factor < 1 << 8:
        raise InvalidRequest(f"Invalid relay factor {request.relay_factor}")
    pools = needed(server.agent.pools, "This server belongs to no gossip pool")
    return Deferred.fromCoroutine(_together([*_query_pools(server, pools, request)]))


async def _together(asked: list[Deferred[list[KeyringResponse]]]) -> ReadResponse[KeyringResponses]:
    try:
        answers = await gatherResults(asked, consumeErrors=True)
    except FirstError as error:
        error.subFailure.raiseException()
    responses = KeyringResponses(responses=tuple([response for answer in answers for response in answer]))
    return ReadResponse(0, responses, 0.0, False)  # it is not from the state, so there is no index


def _query_pools(
    server: ServerContext, pools: Pools, request: KeyringRequest
) -> Iterator[Deferred[list[KeyringResponse]]]:
    """The replies of all pools that the request means, in the order of the response."""
    wan = None if request.local_only or request.forwarded else pools.wan
    if wan is not None:
        yield _of_pool(wan, request, KeyringResponse(wan=True, datacenter=server.status.datacenter))
    yield _of_pool(pools.lan, request, KeyringResponse(datacenter=server.status.datacenter))
    if wan is not None:
        for name in server.other_datacenters():
            yield _of_datacenter(server, name, request)


def _of_pool(pool: Pool, request: KeyringRequest, shown: KeyringResponse) -> Deferred[list[KeyringResponse]]:
    """
    The reply of the members of one pool.

    @param shown: names the pool.
    """

    def said(results: KeyResults) -> list[KeyringResponse]:
        return [
            msgspec.structs.replace(
                shown,
                messages=results.messages,
                keys=results.keys,
                primary_keys=results.primary_keys,
                num_nodes=results.members,
                error=results.problem,
            )
        ]

    def refused(failure: Failure) -> list[KeyringResponse]:
        failure.trap(RequestRefused)
        return [_in_error(shown, str(failure.value))]

    try:
        key = b"" if request.operation == "list" else decode_base64(request.key)
    except BadBase64 as error:
        return succeed([_in_error(shown, str(error))])
    return pool.change_keys(request.operation, key, relay_factor=request.relay_factor).addCallbacks(said, refused)


def _in_error(shown: KeyringResponse, problem: str) -> KeyringResponse:
    """The reply for a pool that could not be asked."""
    return msgspec.structs.replace(shown, messages={}, keys={}, primary_keys={}, error=problem)


def _of_datacenter(server: ServerContext, name: str, request: KeyringRequest) -> Deferred[list[KeyringResponse]]:
    """The reply of another datacenter's pool."""
    there = msgspec.structs.replace(request, datacenter=name, forwarded=True)
    context = Context(token=request.token, source="keyring")
    asked = call_method(server.ask, keyring_operation, there, context)
    return asked.addCallback(lambda response: list(response.value.responses or ()))
