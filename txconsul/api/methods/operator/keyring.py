"""
Internal.KeyringOperation: the gossip keys of all pools.

The server changes its own pools, LAN and WAN, and forwards the request to a server of each other datacenter. In a
secured cluster, the leaders change the keys in their state instead.

Source: Consul's documentation of the keyring HTTP API.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, cast

import msgspec
from twisted.internet.defer import Deferred, FirstError, gatherResults, succeed
from twisted.python.failure import Failure

from txconsul.api.methods.secure.gossip_keys import change_gossip_keys
from txconsul.door.agent_context import MemberPool, MemberPools, require_part
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import call_method, server
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import InvalidRequest, RequestRefused
from txconsul.language.go.base64 import BadBase64, decode_base64
from txconsul.records.operator.keyring import KeyringRequest, KeyringResponse, KeyringResponses
from txconsul.records.query import Context
from txconsul.records.secure.gossip import ChangeKeysRequest
from txconsul.serf.keyring_queries import KeyResults

if TYPE_CHECKING:
    from txconsul.door.secure_parts import StoredGossipKeys
    from txconsul.door.server_context import ServerContext

_CHANGES = ("install", "use", "remove")


@server("Internal.KeyringOperation", KeyringRequest, reply=KeyringResponses)
def keyring_operation(
    server: ServerContext, request: KeyringRequest, authorizer: Authorizer
) -> Deferred[ReadResponse[KeyringResponses]]:
    """
    Install, use, remove or list gossip keys in the pools of all datacenters.

    @return: one response for each pool, with its errors. It fails if another datacenter cannot be reached.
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
    if server.secure is not None:
        keys = server.secure.gossip_keys
        return Deferred.fromCoroutine(_gather_responses([*_use_stored_keys(server, keys, request)]))
    pools = require_part(server.agent.pools, "This server belongs to no gossip pool")
    return Deferred.fromCoroutine(_gather_responses([*_query_pools(server, pools, request)]))


async def _gather_responses(calls: list[Deferred[list[KeyringResponse]]]) -> ReadResponse[KeyringResponses]:
    def first_error(reason: Failure) -> Failure:
        return cast(FirstError, reason.value).subFailure

    results = await gatherResults(calls, consumeErrors=True).addErrback(first_error)
    wan_first = sorted([response for result in results for response in result], key=lambda one: not one.wan)
    responses = KeyringResponses(responses=tuple(wan_first))
    return ReadResponse(0, responses, 0.0, False)  # it is not from the state, so there is no index


def _use_stored_keys(
    server: ServerContext, keys: StoredGossipKeys, request: KeyringRequest
) -> Iterator[Deferred[list[KeyringResponse]]]:
    """Start the keyring operation in each datacenter of a secured cluster that the request covers."""
    is_local = request.local_only or request.forwarded
    other_datacenters = [] if is_local else keys.other_datacenters()
    if request.operation == "list":
        yield succeed([keys.listed(wan) for wan in ((False,) if is_local else (True, False))])
        yield from (_query_datacenter(server, name, request) for name in other_datacenters)
        return
    for name in (server.status.datacenter, *other_datacenters):
        change = ChangeKeysRequest(datacenter=name, operation=request.operation, key=request.key)
        call = call_method(server.ask, change_gossip_keys, change, Context(token=request.token, source="keyring"))
        yield call.addCallback(lambda changed: list(changed.responses))


def _query_pools(
    server: ServerContext, pools: MemberPools, request: KeyringRequest
) -> Iterator[Deferred[list[KeyringResponse]]]:
    """Start the keyring operation in each pool that the request covers, in the order of the response."""
    wan = None if request.local_only or request.forwarded else pools.wan
    if wan is not None:
        yield _query_pool(wan, request, KeyringResponse(wan=True, datacenter=server.status.datacenter))
    yield _query_pool(pools.lan, request, KeyringResponse(datacenter=server.status.datacenter))
    if wan is not None:
        for name in server.other_datacenters():
            yield _query_datacenter(server, name, request)


def _query_pool(
    pool: MemberPool, request: KeyringRequest, template: KeyringResponse
) -> Deferred[list[KeyringResponse]]:
    """
    Run a keyring operation on the members of one gossip pool.

    @param template: a response that only names the pool.
    """

    def on_results(results: KeyResults) -> list[KeyringResponse]:
        return [
            msgspec.structs.replace(
                template,
                messages=results.messages,
                keys=results.keys,
                primary_keys=results.primary_keys,
                num_nodes=results.members,
                error=results.problem,
            )
        ]

    def on_refusal(failure: Failure) -> list[KeyringResponse] | Failure:
        return [_error_response(template, str(failure.value))] if failure.check(RequestRefused) else failure

    try:
        key = b"" if request.operation == "list" else decode_base64(request.key)
    except BadBase64 as error:
        return succeed([_error_response(template, str(error))])
    return pool.change_keys(request.operation, key, relay_factor=request.relay_factor).addCallbacks(
        on_results, on_refusal
    )


def _error_response(template: KeyringResponse, problem: str) -> KeyringResponse:
    """The keyring response for a pool in which the operation could not start."""
    return msgspec.structs.replace(template, messages={}, keys={}, primary_keys={}, error=problem)


def _query_datacenter(server: ServerContext, name: str, request: KeyringRequest) -> Deferred[list[KeyringResponse]]:
    """Forward a keyring operation to another datacenter, for its LAN pool."""
    forwarded_request = msgspec.structs.replace(request, datacenter=name, forwarded=True)
    context = Context(token=request.token, source="keyring")
    call = call_method(server.ask, keyring_operation, forwarded_request, context)
    return call.addCallback(lambda response: list(response.value.responses or ()))
