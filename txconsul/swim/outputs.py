"""
The outputs of a L{SwimNode<txconsul.swim.node.SwimNode>}, in the order of
L{take_output<txconsul.swim.node.SwimNode.take_output>}.
"""

from __future__ import annotations

from enum import Enum
from typing import NamedTuple

import msgspec

from txconsul.swim.members import Address, SwimMember
from txconsul.swim.stream import StreamMessage


class MemberChange(Enum):
    """How a member changed."""

    JOINED = "joined"
    UPDATED = "updated"
    #: It failed (its state is dead) or left.
    GONE = "gone"


class SendPacket(msgspec.Struct, frozen=True):
    """
    Send one packet.

    @ivar data: a message or a compound, not yet encrypted.
    @ivar checksum: whether the receiver verifies checksums.
    @ivar name: of the receiver; empty if it is not known. Members in different networks may have the same address.
    """

    to: Address
    data: bytes
    checksum: bool
    name: str = ""


class StreamRequest(msgspec.Struct, frozen=True):
    """
    Open a stream, send the message, and pass the response back with C{number}: L{answered} or L{failed}.

    @ivar deadline: when to give up.
    @ivar name: as in L{SendPacket}.
    """

    number: int
    to: Address
    message: StreamMessage
    deadline: float
    name: str = ""


class MemberChanged(msgspec.Struct, frozen=True):
    """
    A member joined, changed, failed or left.

    @ivar member: its new entry.
    """

    change: MemberChange
    member: SwimMember


class NameConflict(msgspec.Struct, frozen=True):
    """An alive message has the name of a known member but another address. It was ignored."""

    known: SwimMember
    other: SwimMember


class UserMessage(msgspec.Struct, frozen=True):
    """A user message arrived, by packet or by stream."""

    payload: bytes


class UserState(msgspec.Struct, frozen=True):
    """
    The user state of a push/pull.

    @ivar state: one of the parts that the delegate's C{read_state} has made of it.
    @ivar number: of the exchange, if this node has started it.
    """

    state: object
    join: bool
    number: int | None = None


class Ponged(msgspec.Struct, frozen=True):
    """
    A probed member responded directly.

    @ivar payload: from the layer above.
    """

    member: SwimMember
    rtt: float
    payload: bytes | None


class Probed(msgspec.Struct, frozen=True):
    """
    A probe has ended, with or without success.

    @ivar seconds: its duration.
    """

    seconds: float


class Exchanged(NamedTuple):
    """
    A push/pull that this node started has ended.

    @ivar problem: why it failed; empty if it succeeded.
    """

    number: int
    to: Address
    problem: str


class Sent(msgspec.Struct, frozen=True):
    """
    A broadcast was sent often enough, or replaced.

    @ivar token: as passed with it.
    """

    token: object


class LogLine(msgspec.Struct, frozen=True):
    """
    A message for the log.

    @ivar severe: whether it should not happen in a healthy pool.
    """

    text: str
    severe: bool


Output = (
    SendPacket
    | StreamRequest
    | MemberChanged
    | NameConflict
    | UserMessage
    | UserState
    | Ponged
    | Probed
    | Exchanged
    | Sent
    | LogLine
)
