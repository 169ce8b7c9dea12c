"""The gossip keys of a secured cluster, which are in its state. Consul has no such methods."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace
from twisted.internet.defer import Deferred, gatherResults
from twisted.python.failure import Failure

from txconsul.api.methods.secure.errors import NotSecured
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import Rule, call_method, server
from txconsul.errors import InvalidRequest, TxconsulError
from txconsul.language.go.base64 import BadBase64, decode_base64
from txconsul.records.query import Context
from txconsul.records.secure.gossip import (
    ChangedKeys,
    ChangeKeysRequest,
    KeyRotation,
    KeyRotationRequest,
    PoolRotation,
)

if TYPE_CHECKING:
    from txconsul.door.secure_parts import StoredGossipKeys
    from txconsul.door.server_context import ServerContext


def _stored_keys(server: ServerContext) -> StoredGossipKeys:
    if server.secure is None:
        raise NotSecured(f"{NotSecured.text}. Otherwise change the gossip key with txconsul keyring")
    return server.secure.gossip_keys


def _to_primary(request: KeyRotationRequest, server: ServerContext) -> KeyRotationRequest:
    return request if request.local_only else replace(request, datacenter=server.primary)


@server("Operator.RotateGossipKeys", KeyRotationRequest, Rule.WRITE, redirect=_to_primary, reply=KeyRotation)
async def rotate_gossip_keys(server: ServerContext, request: KeyRotationRequest, authorizer: Authorizer) -> KeyRotation:
    """
    Begin to replace the cluster's gossip keys with new keys, and return the progress of this rotation in this
    datacenter.

    The caller needs C{keyring:write}.
    """
    authorizer.require("write", "keyring")
    keys = _stored_keys(server)
    await keys.rotate(request.local_only)
    return KeyRotation(pools=tuple(keys.progress()))


@server("Operator.GossipKeyRotation", KeyRotationRequest, Rule.WRITE, changes=False, reply=KeyRotation)
async def gossip_key_rotation(
    server: ServerContext, request: KeyRotationRequest, authorizer: Authorizer
) -> KeyRotation:
    """
    Return the progress of the last rotation of the gossip keys, as the leader of each datacenter sees it. With
    C{local_only} in the request, other datacenters are not asked. The caller needs C{keyring:read}.
    """
    authorizer.require("read", "keyring")
    keys = _stored_keys(server)
    pools, others = keys.progress(), () if request.local_only else keys.other_datacenters()
    for remote in await gatherResults([_remote_progress(server, name, authorizer.secret) for name in others]):
        pools += remote.pools
    return KeyRotation(pools=tuple(sorted(pools, key=lambda pool: (not pool.wan, pool.datacenter))))


def _remote_progress(server: ServerContext, datacenter: str, token: str) -> Deferred[KeyRotation]:
    def on_failure(reason: Failure) -> KeyRotation:
        reason.trap(TxconsulError)
        return KeyRotation(pools=(PoolRotation(datacenter=datacenter, error=reason.getErrorMessage()),))

    request = KeyRotationRequest(datacenter=datacenter, local_only=True)
    return call_method(server.ask, gossip_key_rotation, request, Context(token=token)).addErrback(on_failure)


@server("Operator.ChangeGossipKeys", ChangeKeysRequest, Rule.WRITE, reply=ChangedKeys)
async def change_gossip_keys(server: ServerContext, request: ChangeKeysRequest, authorizer: Authorizer) -> ChangedKeys:
    """
    Carry out this datacenter's part of a request to C{/v1/operator/keyring}: install, use or remove a gossip key.

    The LAN pool is changed. The primary datacenter also changes the WAN pool. The result has a response for each pool.
    """
    authorizer.require("write", "keyring")
    if request.operation not in ("install", "use", "remove"):
        raise InvalidRequest(f'Invalid keyring operation "{request.operation}"')
    try:
        key = decode_base64(request.key)
    except BadBase64 as error:
        raise InvalidRequest(str(error)) from None
    return ChangedKeys(responses=tuple(await _stored_keys(server).change(request.operation, key)))
