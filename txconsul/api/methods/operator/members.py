"""The members of a server's gossip pools. A client agent is in neither the WAN pool nor another datacenter's pool."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from twisted.internet.defer import Deferred

from txconsul.basics.steps import Steps
from txconsul.door import long_reads
from txconsul.door.authorizer import Authorizer
from txconsul.door.method_registry import server
from txconsul.records.catalog.requests import MembersRequest
from txconsul.records.member import PoolMember, PoolMembers

if TYPE_CHECKING:
    from txconsul.door.server_context import ServerContext


@server("Operator.Members", MembersRequest, reply=PoolMembers)
def pool_members(
    server: ServerContext, request: MembersRequest, authorizer: Authorizer
) -> PoolMembers | Deferred[PoolMembers]:
    """The members whose nodes the token may read, as one server knows them. It needs no leader."""
    return server.slices.result(_readable(server.introspection.members(request.wan) or (), authorizer.for_response()))


def _readable(members: Iterable[dict[str, Any]], authorizer: Authorizer) -> Steps[PoolMembers]:
    gathered = yield from long_reads.gather(members)
    readable = yield from long_reads.filter_readable(
        authorizer, gathered, lambda authorizer, member: authorizer.may("read", "node", member["Name"])
    )
    records = yield from long_reads.map_rows(_to_record, readable)
    return PoolMembers(members=tuple(records), filtered=authorizer.hidden)


def _to_record(member: dict[str, Any]) -> PoolMember:
    return PoolMember(
        name=member["Name"], addr=member["Addr"], port=member["Port"], status=member["Status"], tags=member["Tags"]
    )
