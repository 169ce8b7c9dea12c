"""
Check-and-set for ACL objects: a request with C{cas} is carried out only if its object has that C{ModifyIndex}.

The leader compares before it proposes the usual command, so the log has no condition, and a server that runs Consul
applies the same entries. The comparison holds until the command is applied if no earlier proposal writes the object,
and the command is proposed in the same turn.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from twisted.internet.task import deferLater

from txconsul.api.methods.unapplied_writes import is_acl_object_written
from txconsul.errors import Conflict, NoLeader, NotYetWritten

if TYPE_CHECKING:
    from txconsul.door.leader_context import LeaderContext
    from txconsul.door.server_context import ServerContext
    from txconsul.state.store import Store

#: C{(store, ID or name) -> (index, ACL object or None)}.
type FindObject = Callable[[Store, str], tuple[int, Any]]

_PAUSE_SECONDS = 0.05


class ACLObjectChanged(Conflict):
    """An ACL object does not have the index that a request demands. Nothing was written."""

    text = "The ACL object has changed since it was read"


def require_unchanged(cas: int | None, find: FindObject, id: str, store: Store, leader: LeaderContext) -> None:
    """
    Check that an object has the index C{cas}. One that does not exist has the index 0.

    @param cas: None for no condition.
    @param id: the object's ID or name; empty for a new one.
    @raise ACLObjectChanged: it has another index.
    @raise NotYetWritten: a proposal may change it. The door then holds the request.
    """
    if cas is None:
        return
    stored = find(store, id)[1] if id else None
    if stored is None and cas:
        raise ACLObjectChanged(f"{ACLObjectChanged.text}: it does not exist")
    if stored is not None and stored.modify_index != cas:
        raise ACLObjectChanged(f"{ACLObjectChanged.text}: its ModifyIndex is {stored.modify_index}, not {cas}")
    # The deletion of an auth method deletes its binding rules and tokens too.
    if is_acl_object_written(leader, id, getattr(stored, "auth_method", "")):
        raise NotYetWritten(f"{NotYetWritten.text}: an earlier write of the ACL object is not applied yet")


async def wait_and_require_unchanged(cas: int | None, find: FindObject, id: str, server: ServerContext) -> None:
    """
    Do L{require_unchanged} for a method that has already waited for something, so that the door cannot hold it.

    @raise NoLeader: this server has lost its leadership meanwhile, and its state may be old.
    """
    deadline = server.clock.seconds() + server.hold_timeout
    while True:
        if not server.status.is_leader:
            raise NoLeader()
        try:
            require_unchanged(cas, find, id, server.store, server.leader)
            return
        except NotYetWritten:
            if server.clock.seconds() >= deadline:
                raise
        await deferLater(server.clock, _PAUSE_SECONDS)
