"""Refuse ACL requests, or choose their datacenter, before they are routed."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from txconsul.door.token_resolver import is_in_replica, is_own_token
from txconsul.errors import ACLDisabled, InvalidRequest
from txconsul.records.acl.requests import (
    BY_ACCESSOR,
    ACLPolicyBatchGetRequest,
    ACLRoleBatchGetRequest,
    ACLTokenGetRequest,
)
from txconsul.records.query import ReadRequest, WriteRequest

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext


def require_acls[T](request: T, server: ServerContext) -> T:
    """
    Return the request unchanged if ACLs are enabled. This is a L{txconsul.door.method_registry.Redirect}.

    @raise ACLDisabled: ACLs are disabled.
    """
    if server.token_resolver is None:
        raise ACLDisabled()
    return request


def is_for_here(request: ReadRequest | WriteRequest, server: ServerContext) -> bool:
    """Return whether a request is for the datacenter of this server."""
    return request.datacenter in ("", server.status.datacenter)


def redirect_to_tokens[R: ReadRequest | WriteRequest](request: R, server: ServerContext) -> R:
    """Address an ACL request for this datacenter to the primary one, if no tokens are stored here."""
    require_acls(request, server)
    if server.acl.has_tokens or not is_for_here(request, server):
        return request
    return replace(request, datacenter=server.primary)


def redirect_resolution[Resolution: ACLTokenGetRequest | ACLPolicyBatchGetRequest | ACLRoleBatchGetRequest](
    request: Resolution, server: ServerContext
) -> Resolution:
    """
    Address a request for a token by its secret, or for its policies or roles, to the datacenter whose state this server
    itself would use for that token.
    """
    if isinstance(request, ACLTokenGetRequest):
        if request.token_id_type == BY_ACCESSOR:
            return redirect_to_tokens(request, server)
        secret = request.token_id
    else:
        secret = request.token
    if not server.primary or not is_for_here(request, server):
        return redirect_to_tokens(request, server)
    require_acls(request, server)
    is_in_state = is_in_replica if server.acl.replicates_tokens else is_own_token
    return request if is_in_state(server, secret) else replace(request, datacenter=server.primary)


def require_tokens[R: ReadRequest | WriteRequest](request: R, server: ServerContext) -> R:
    """
    Return an ACL request unchanged if its datacenter stores tokens.

    @raise InvalidRequest: it is for this datacenter, which has no tokens.
    """
    require_acls(request, server)
    if not server.acl.has_tokens and is_for_here(request, server):
        raise InvalidRequest("Token replication is required for auth methods to function")
    return request
