"""
The outputs of a L{SerfNode<txconsul.serf.node.SerfNode>}, in addition to those of its SWIM node, in the order of
L{take_output<txconsul.serf.node.SerfNode.take_output>}.
"""

from __future__ import annotations

from enum import Enum
from typing import NamedTuple

import msgspec

from txconsul.serf.members import Member
from txconsul.swim.members import Address


class EventKind(Enum):
    """What happened to a member. The values are Serf's event names."""

    JOIN = "member-join"
    LEAVE = "member-leave"
    FAILED = "member-failed"
    UPDATE = "member-update"
    REAP = "member-reap"


class MemberEvent(NamedTuple):
    """@ivar member: its new state."""

    kind: EventKind
    member: Member


class MembersChanged(msgspec.Struct, frozen=True):
    """
    Coalesced events of one kind.

    @ivar members: their new states.
    """

    kind: EventKind
    members: tuple[Member, ...]


class UserEventReceived(msgspec.Struct, frozen=True):
    """
    A user event, possibly from this node.

    @ivar coalesce: whether only the last event of a name matters.
    """

    l_time: int
    name: str
    payload: bytes
    coalesce: bool


class QueryReceived(msgspec.Struct, frozen=True):
    """
    A query that this node should respond to, with L{SerfNode.answer<txconsul.serf.node.SerfNode.answer>} and C{key}.

    @ivar deadline: when the query times out.
    """

    key: tuple[int, int]
    name: str
    payload: bytes
    source: str
    deadline: float


class QueryAck(msgspec.Struct, frozen=True):
    """
    A member has acknowledged a query of this node.

    @ivar key: returned by C{SerfNode.query}.
    """

    key: tuple[int, int]
    sender: str


class QueryAnswer(msgspec.Struct, frozen=True):
    """A member has responded to a query of this node."""

    key: tuple[int, int]
    sender: str
    payload: bytes


class QueryEnded(msgspec.Struct, frozen=True):
    """A query has timed out: no more responses will follow."""

    key: tuple[int, int]


class Joined(msgspec.Struct, frozen=True):
    """
    An attempt to join at one address has ended.

    @ivar problem: why it failed; empty if it succeeded.
    """

    number: int
    to: Address
    problem: str


class RejoinRefused(msgspec.Struct, frozen=True):
    """This node has looked at another pool, and its L{rule<txconsul.serf.rejoining>} does not let it join now."""


class Left(msgspec.Struct, frozen=True):
    """This node has left the pool and may be stopped."""


class BroadcastSent(msgspec.Struct, frozen=True):
    """The broadcast with this token was sent to the other members."""

    token: object


class NameLost(msgspec.Struct, frozen=True):
    """Another node has the same name, and a majority of the members knows that node. This node must stop."""


class RingChanged(msgspec.Struct, frozen=True):
    """
    A query has changed the keyring. Save it, then call L{txconsul.serf.node.SerfNode.keyring_saved}
    with C{key}, which responds to the query.
    """

    key: tuple[int, int]


Event = (
    MemberEvent
    | MembersChanged
    | UserEventReceived
    | QueryReceived
    | QueryAck
    | QueryAnswer
    | QueryEnded
    | Joined
    | RejoinRefused
    | Left
    | BroadcastSent
    | NameLost
    | RingChanged
)
