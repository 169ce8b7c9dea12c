"""
The member table of a node.

In a simulation, ten thousand nodes have a hundred million entries, nearly all of them equal. So members are immutable
and shared, and many tables can share a L{Base} and store only their differences. In production the base is empty, and
the table is a dict and a list.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import msgspec

from txconsul.swim.messages import Alive, MemberState, NodeState

#: 4 or 16 bytes of an IP address, and a port.
Address = tuple[bytes, int]
#: The first protocol version with checksums of packets.
_CHECKSUMS = 5


class SwimMember(msgspec.Struct, frozen=True):
    """
    A member as this node sees it.

    @ivar vsn: six bytes of versions, as in L{Alive}.
    @ivar changed: when the state last changed, on this node's clock.
    """

    name: str
    addr: bytes
    port: int
    meta: bytes
    vsn: bytes
    incarnation: int
    state: MemberState
    changed: float

    @property
    def address(self) -> Address:
        """The address for packets and streams."""
        return self.addr, self.port

    @property
    def is_gone(self) -> bool:
        """Whether it failed or left, so that it cannot be contacted."""
        return self.state is MemberState.DEAD or self.state is MemberState.LEFT

    @property
    def protocol_max(self) -> int:
        """The newest protocol version that it supports."""
        return self.vsn[1] if len(self.vsn) > 1 else 0

    @property
    def verifies_checksums(self) -> bool:
        """Whether it verifies the checksums of packets."""
        return self.protocol_max >= _CHECKSUMS

    def alive(self) -> Alive:
        """The alive message for this member."""
        return Alive(
            addr=self.addr,
            incarnation=self.incarnation,
            meta=self.meta,
            node=self.name,
            port=self.port,
            vsn=self.vsn,
        )


#: One member in a push/pull. A node sends the entries of its table, which have all fields of a L{NodeState}.
StateEntry = NodeState | SwimMember


class Base:
    """The members that many tables start with, all of them alive. It never changes."""

    __slots__ = ("members", "places")

    def __init__(self, members: Sequence[SwimMember] = ()) -> None:
        self.members = tuple(members)
        self.places = {member.name: position for position, member in enumerate(self.members)}


_EMPTY = Base()


class MemberTable:
    """Members by name, and by place: a number below L{places}. Some places may be free."""

    __slots__ = ("_added", "_base", "_forgotten", "_own", "counts", "places")

    def __init__(self, base: Base = _EMPTY) -> None:
        self._base = base
        #: The differences from the base; None for forgotten members.
        self._own: dict[str, SwimMember | None] = {}
        #: Names that are not in the base, by their place after it.
        self._added: list[str] = []
        self._forgotten = 0  # number of forgotten members of the base
        self.places = len(base.members)
        #: The number of members in each state.
        self.counts = dict.fromkeys(MemberState, 0) | {MemberState.ALIVE: self.places}

    def __len__(self) -> int:
        return self.places - self._forgotten

    def __iter__(self) -> Iterator[SwimMember]:
        members = map(self.at, range(self.places)) if self._base.members else list(self._own.values())
        return filter(None, members)

    def get(self, name: str) -> SwimMember | None:
        """The member with this name, or None."""
        if name in self._own:
            return self._own[name]
        position = self._base.places.get(name)
        return None if position is None else self._base.members[position]

    def at(self, place: int) -> SwimMember | None:
        """The member at a place, or None if it is free. Places change when members are forgotten."""
        shared = self._base.members
        if place < len(shared):
            member = shared[place]
            return self._own.get(member.name, member) if self._own else member
        return self._own[self._added[place - len(shared)]]

    def put(self, member: SwimMember) -> None:
        """Add or replace a member, and update the counts of states, places and forgotten members."""
        name = member.name
        self._uncount(name)
        self.counts[member.state] += 1
        if name not in self._own:
            if name not in self._base.places:
                self._added.append(name)
                self.places += 1
        elif self._own[name] is None:
            self._forgotten -= 1
        self._own[name] = member

    def _uncount(self, name: str) -> None:
        if (known := self.get(name)) is not None:
            self.counts[known.state] -= 1

    def forget(self, gone: Sequence[SwimMember]) -> None:
        """Remove members."""
        names = {member.name for member in gone}
        for name in names:
            self._uncount(name)
            if name in self._base.places:
                self._own[name] = None
                self._forgotten += 1
            else:
                self._own.pop(name, None)
        self._added = [name for name in self._added if name not in names]
        self.places = len(self._base.members) + len(self._added)


def pack_address(address: Address) -> bytes:
    """Encode an address for the response to a ping over a stream. memberlist ignores that payload."""
    return address[0] + address[1].to_bytes(2, "big")


def unpack_address(data: bytes | None) -> Address | None:
    """Decode the result of L{pack_address}; None for anything else."""
    return (data[:-2], int.from_bytes(data[-2:], "big")) if data and len(data) in (6, 18) else None
