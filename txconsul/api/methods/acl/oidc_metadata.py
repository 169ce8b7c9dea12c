"""
What logins with OIDC keep in the system metadata, so that any leader can finish them: a key, and the used states.

A login that has only begun is not stored anywhere. Its state is encrypted with the key.
"""

from __future__ import annotations

import hmac
from typing import TYPE_CHECKING

from twisted.internet.defer import Deferred, DeferredList

from txconsul.errors import LeadershipLost, PermissionDenied
from txconsul.language.duration import SECOND
from txconsul.records.acl.objects import ACLAuthMethod
from txconsul.records.acl.oidc import PendingLogin
from txconsul.records.command import Command
from txconsul.records.operator.autopilot import metadata_request
from txconsul.records.operator.metadata_keys import OIDC_KEY, USED_STATE_KEYS

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext

#: Seconds for which a used state is kept after it has expired. The clock of the next leader may be behind.
KEEP_SECONDS = 3600
#: The most entries that one login deletes.
_DELETIONS_MAX = 16


def _write(server: ServerContext, op: str, key: str, value: str = "") -> Deferred[object]:
    return server.propose(Command.SYSTEM_METADATA, metadata_request(op, key, value, server.status.datacenter))


async def ensure_key(server: ServerContext) -> str:
    """Return the datacenter's key. The leader writes it if there is none, as after a snapshot of Consul Enterprise."""
    rows = server.store.tables.metadata.rows
    if OIDC_KEY not in rows:
        async with server.acl.oidc_writes:
            if OIDC_KEY not in server.store.tables.metadata.rows:
                await _write(server, "upsert", OIDC_KEY, server.leader.new_id() + server.leader.new_id())
    return server.store.tables.metadata.rows[OIDC_KEY].value


async def key_of(server: ServerContext, method: ACLAuthMethod) -> bytes:
    """The key of one version of an auth method. After a change, a code must not be sent to another provider."""
    purpose = f"{server.status.datacenter} {method.name} {method.modify_index}"
    return hmac.digest((await ensure_key(server)).encode(), purpose.encode(), "sha256")


def refuse_if_used(server: ServerContext, login: PendingLogin) -> None:
    """@raise PermissionDenied: the state of this login has given a token already."""
    if USED_STATE_KEYS + login.id in server.store.tables.metadata.rows:
        raise PermissionDenied("Permission denied: the state of this login was already used")


async def mark_as_used(server: ServerContext, login: PendingLogin) -> None:
    """
    Record that the state of a login is used, and delete some records of states that expired long ago.

    @raise PermissionDenied: another request was first.
    """
    async with server.acl.oidc_writes:
        if not server.status.is_leader:  # its state may lack what another leader has written
            raise LeadershipLost()
        refuse_if_used(server, login)
        rows, before = server.store.tables.metadata.rows, server.leader.wall() // SECOND - KEEP_SECONDS
        expired_keys = [
            key for key, entry in rows.items() if key.startswith(USED_STATE_KEYS) and int(entry.value) < before
        ]
        DeferredList([_write(server, "delete", key) for key in expired_keys[:_DELETIONS_MAX]], consumeErrors=True)
        await _write(server, "upsert", USED_STATE_KEYS + login.id, str(login.expires))
