"""The delegate through which the SWIM node calls its L{SerfNode<txconsul.serf.node.SerfNode>}."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from itertools import batched
from typing import TYPE_CHECKING

from msgspec.structs import replace

from txconsul.basics.steps import Steps
from txconsul.serf.members import SERVER_ROLE, Member
from txconsul.serf.messages import BadSerfMessage, MemberStatus, PushPullState, read, write, write_coordinate
from txconsul.serf.tags import read_tags
from txconsul.swim.delegate import SwimHooks
from txconsul.swim.members import Address, StateEntry, SwimMember
from txconsul.swim.messages import MemberState, SwimMessageKind
from txconsul.swim.stream import STEP_ENTRIES
from txconsul.swim.timing import transmit_limit

if TYPE_CHECKING:
    from txconsul.serf.node import SerfNode

#: The type byte of user messages, which precedes each Serf message.
USER_BYTE = bytes([SwimMessageKind.USER])
#: The role of a server in msgpack. To decode the tags of all members of a large pool would take too long.
_SERVER_MARK = b"\xa6" + SERVER_ROLE.encode()
#: The times of intents that are merged in one step.
_STEP_TIMES = 1000


class SwimDelegate(SwimHooks):
    """Handles the requests of the SWIM node."""

    def __init__(self, node: SerfNode, sent: Callable[[int], object]) -> None:
        """@param sent: see L{SerfNode}."""
        self._node = node
        self._sent = sent
        self._first_queue = 0

    def ack_payload(self) -> bytes | None:
        vivaldi = self._node.vivaldi
        return None if vivaldi is None else write_coordinate(vivaldi.position)

    def local_state(self, join: bool) -> bytes:
        return write(self._node.state())

    def read_state(self, data: bytes) -> Iterator[PushPullState | BadSerfMessage]:
        """Yield the state in parts, or its error. Clocks come first: a refutation takes its time from them."""
        try:
            state = read(PushPullState, data)
        except BadSerfMessage as error:
            yield BadSerfMessage(str(error))  # without the frames
            return
        times, left_members = state.status_l_times or {}, state.left_members or ()
        if len(times) + len(left_members) <= STEP_ENTRIES:
            yield state
            return
        yield replace(state, status_l_times=None, left_members=None)
        for start in range(0, len(left_members), STEP_ENTRIES):
            names = left_members[start : start + STEP_ENTRIES]
            yield PushPullState(left_members=names, status_l_times={name: times.pop(name, 0) for name in names})
        for batch in batched(times.items(), _STEP_TIMES, strict=False):
            yield PushPullState(status_l_times=dict(batch))

    def broadcasts(self, overhead: int, room: int) -> list[bytes]:
        """
        Return Serf's broadcasts, as user messages of SWIM. Its three queues take turns to choose first. Every second
        call has the room of a whole packet, so each queue gets at least every sixth packet.
        """
        node, messages = self._node, []
        overhead += len(USER_BYTE)
        limit = transmit_limit(node.settings.timing.retransmit_mult, len(node.members))
        first = self._first_queue = (self._first_queue + 1) % len(node.queues)
        for queue in filter(len, node.queues[first:] + node.queues[:first]):
            for message in queue.take(overhead, room, limit):
                self._sent(len(message))
                room -= overhead + len(message)
                messages.append(USER_BYTE + message)
        return messages

    def has_broadcasts(self) -> bool:
        return any(map(len, self._node.queues))

    def refuse_push_pull(self) -> str:
        return self._node.settings.closed_because

    def refuse_alive(self, member: SwimMember) -> str:
        return self._node.member_refusal(member)

    def is_same_node(self, known: SwimMember, other: SwimMember) -> bool:
        """Only servers are recognized, by their node ID. Each move costs a few pings from every member."""
        try:
            old, new = read_tags(known.meta), read_tags(other.meta)
        except BadSerfMessage:
            return False
        return old.get("role") == "consul" and bool(old.get("id")) and old["id"] == new.get("id")

    def refuse_rejoin(self, address: Address, nodes: Sequence[StateEntry], now: float) -> str:
        servers = []
        for node in nodes:
            if node.meta and _SERVER_MARK in node.meta and node.state in (MemberState.ALIVE, MemberState.SUSPECT):
                with suppress(BadSerfMessage):
                    if (tags := read_tags(node.meta)).get("role") == SERVER_ROLE:
                        servers.append(Member(node.name, node.addr, node.port, tags, MemberStatus.ALIVE, node.vsn))
        return self._node.rejoin_refusal(address, servers, now)

    def refuse_merge(self, nodes: Sequence[StateEntry]) -> Steps[str]:
        return self._node.merge_refusal(nodes)
