"""KVS.Replications: which keys a datacenter copies from others, and how far it is. Consul has no such method."""

from __future__ import annotations

from typing import TYPE_CHECKING

from txconsul.api.methods.kv.pages import readable_ranges
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import Rule, server
from txconsul.records.catalog.requests import DCSpecificRequest
from txconsul.records.kv.replication import KeyReplications

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext


@server("KVS.Replications", DCSpecificRequest, Rule.READ, reply=KeyReplications)
def replications(server: ServerContext, request: DCSpecificRequest, authorizer: Authorizer) -> KeyReplications:
    """The status of the leader's KV replications whose destination keys the token may read."""
    return KeyReplications(
        replications=tuple(
            [row for row in server.key_replications() if readable_ranges(authorizer, row.destination.encode())]
        )
    )
