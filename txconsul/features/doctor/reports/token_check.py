"""
Finds the permissions of a token in an outage.

Other requests wait for one server until gossip notices its failure, or for a minute. The doctor must not.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from twisted.internet.defer import Deferred

from txconsul.agent.timed_calls import HEAD_START_SECONDS, AllFailed, first_result
from txconsul.agent.tokens.remote_token_resolver import RemoteTokenResolver
from txconsul.agent.tokens.replicated_token_resolver import ReplicatedTokenResolver
from txconsul.door.authorizer import Authorizer, TokenUnresolved
from txconsul.door.door_context import DoorContext
from txconsul.errors import UNKNOWN_ACCESSOR, Unavailable
from txconsul.records.base import Record
from txconsul.records.query import Context

#: Seconds for finding the permissions.
TOKEN_SECONDS = 1.5

#: For a method, its request and a token: a function for each server, which calls it there.
ServerCalls = Callable[[str, Record, str], Sequence[Callable[[], Deferred[Any]]]]


async def permissions_of(token: str, context: DoorContext, server_calls: ServerCalls) -> Authorizer | None:
    """
    Resolve an ACL token to its authorizer, without waiting long for a server that is slow or down.

    If no server responds, the setting C{acl.down_policy} decides, as for other requests.

    @return: the authorizer, or None if neither a server nor this agent can decide what the token may do.
    @raise PermissionDenied: there is no such token.
    """
    try:
        authorizer = context.authorizer(token)
    except TokenUnresolved as unresolved:
        # If the usual server is slow, all servers are asked.
        return await _wait_for_permissions(token, unresolved.known, context, server_calls)
    except Unavailable:  # this server has had no leader since its start
        return None
    return _unless_unknown(authorizer)


async def _wait_for_permissions(
    token: str, known: Deferred[None], context: DoorContext, server_calls: ServerCalls
) -> Authorizer | None:
    def ask_all(method: str, request: Any, call: Context) -> Deferred[Any]:
        return first_result(server_calls(method, request, call.token), TOKEN_SECONDS, context.clock)

    resolver = context.token_resolver
    if isinstance(resolver, ReplicatedTokenResolver):
        resolver = resolver.resolver_of(token)
    attempts: list[Callable[[], Deferred[None]]] = [lambda: known]
    if isinstance(resolver, RemoteTokenResolver):
        attempts.append(partial(resolver.resolve_with, ask_all, token))
    try:
        await first_result(attempts, TOKEN_SECONDS, context.clock, HEAD_START_SECONDS)
    except AllFailed:
        return _unless_unknown(resolver.without_servers(token)) if isinstance(resolver, RemoteTokenResolver) else None
    return await permissions_of(token, context, server_calls)


def _unless_unknown(authorizer: Authorizer) -> Authorizer | None:
    return None if authorizer.accessor == UNKNOWN_ACCESSOR and not authorizer.may("read", "operator") else authorizer
