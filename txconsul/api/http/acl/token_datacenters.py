"""
Clones and deletes tokens in the right datacenter. These requests do not say whether their token is local.

A global token does not need the datacenter that C{?dc} names, which may be lost. The agent decides that, so that it
also works with servers of Consul.
"""

from __future__ import annotations

from txconsul.api.http.actions import API, RouteCall
from txconsul.api.http.route_definition import datacenter
from txconsul.api.methods.acl import tokens
from txconsul.door.method_registry import call_method
from txconsul.door.token_resolver import ACLNotFound
from txconsul.errors import PermissionDenied, TxconsulError, drop_frames, is_acl_not_found
from txconsul.records.acl.objects import ACLToken
from txconsul.records.acl.requests import (
    BY_ACCESSOR,
    ACLTokenDeleteRequest,
    ACLTokenGetRequest,
    ACLTokenResponse,
    ACLTokenSetRequest,
)
from txconsul.remedies.tokens import delete_initial_management_token

_RETURN_WARNING = (
    "A server that has this token's secret in acl.tokens.initial_management creates the token again when it becomes"
    f" the leader. {delete_initial_management_token()}"
)


async def _read(api: API, call: RouteCall, accessor: str, dc: str) -> ACLTokenResponse:
    request = ACLTokenGetRequest(datacenter=dc, token_id=accessor, token_id_type=BY_ACCESSOR)
    return (await call_method(api.door.call, tokens.token, request, call.context)).value


async def _find_here(api: API, call: RouteCall, accessor: str) -> ACLToken | None:
    """Return a token of the agent's own datacenter; None if it is not there, or cannot be read."""
    try:
        return (await _read(api, call, accessor, api.settings.datacenter)).token
    except TxconsulError as error:
        drop_frames(error)
        return None


async def _require_token(api: API, call: RouteCall, accessor: str, dc: str) -> None:
    """
    Refuse to clone a token that a datacenter lacks. A secondary one would pass the request on, and the primary would
    clone a local token of its own.
    """
    try:
        lookup = await _read(api, call, accessor, dc)
    except PermissionDenied as error:
        if is_acl_not_found(error):
            raise
        drop_frames(error)
        return  # the clone is refused too, and its error names the right permission
    if lookup.token is None or (lookup.token.local and lookup.source_datacenter != dc):
        raise ACLNotFound("token does not exist: ACL not found")


async def clone(api: API, call: RouteCall, token: ACLToken, cas: int | None = None) -> ACLToken:
    """
    Clone a global token, or a local one of the datacenter that the request names.

    @param token: has the accessor ID of the original, and the description of the copy.
    """
    own_dc, dc = api.settings.datacenter, datacenter(api, call.target)
    if dc != own_dc:
        token_here = await _find_here(api, call, token.accessor_id)
        if token_here is not None and not token_here.local:
            dc = own_dc
        else:
            await _require_token(api, call, token.accessor_id, dc)
    request = ACLTokenSetRequest(datacenter=dc, acl_token=token, create=True, cas=cas, token=call.context.token)
    return await call_method(api.door.call, tokens.clone_token, request, call.context)


async def delete(api: API, call: RouteCall, accessor: str, cas: int | None = None) -> str:
    """
    Delete a token in the datacenter that the request names, or else in the agent's own. Consul creates a local token
    there, whichever datacenter is named.

    @param cas: the request's condition. It is an index of one datacenter, so no second one is tried.
    @return: a warning for the user; empty for none.
    """
    own, named_dc = api.settings.datacenter, datacenter(api, call.target)
    if named_dc == own:
        return await _delete_in(api, call, accessor, own, cas)
    token_here = await _find_here(api, call, accessor)
    if token_here is not None and not token_here.local:
        return await _delete_in(api, call, accessor, own, cas)
    if cas is not None:
        return await _delete_in(api, call, accessor, named_dc, cas)
    try:
        return await _delete_in(api, call, accessor, named_dc)
    except TxconsulError as error:
        drop_frames(error)
        named_error = error
    try:
        warning = await _delete_in(api, call, accessor, own)  # it may also be global, and not replicated yet
    except TxconsulError:
        if token_here is None:
            raise named_error from None
        raise
    if token_here is None or is_acl_not_found(named_error):
        return warning
    return f"The deleted token was local to {own}. The named datacenter has refused the request, or was not reached."


async def _delete_in(api: API, call: RouteCall, accessor: str, dc: str, cas: int | None = None) -> str:
    """Delete a token, and return a warning if it may be created again."""
    request = ACLTokenDeleteRequest(datacenter=dc, token_id=accessor, cas=cas, token=call.context.token)
    reply = await call_method(api.door.call, tokens.delete_token, request, call.context)
    return _RETURN_WARNING if reply.endswith(tokens.MAY_RETURN) else ""
