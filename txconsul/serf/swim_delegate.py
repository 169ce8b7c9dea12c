"""The delegate through which the SWIM node calls its L{SerfNode<txconsul.serf.node.SerfNode>}."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

from txconsul.serf.members import Member
from txconsul.serf.messages import BadSerfMessage, MemberStatus, write, write_coordinate
from txconsul.serf.server_members import GROUP_MARK, other_cluster
from txconsul.serf.tags import read_tags
from txconsul.steps import Steps
from txconsul.swim.delegate import SwimHooks
from txconsul.swim.members import SwimMember
from txconsul.swim.messages import MemberState, NodeState, SwimMessageKind

if TYPE_CHECKING:
    from txconsul.serf.node import SerfNode

#: The type byte of user messages, which precedes each Serf message.
USER_BYTE = bytes([SwimMessageKind.USER])


class SwimDelegate(SwimHooks):
    """Handles the requests of the SWIM node."""

    def __init__(self, node: SerfNode) -> None:
        self._node = node

    def ack_payload(self) -> bytes | None:
        vivaldi = self._node.vivaldi
        return None if vivaldi is None else write_coordinate(vivaldi.position)

    def local_state(self, join: bool) -> bytes:
        return write(self._node.state())

    def broadcasts(self, overhead: int, room: int) -> list[bytes]:
        return self._node.take_broadcasts(overhead + len(USER_BYTE), room)

    def has_broadcasts(self) -> bool:
        return any(map(len, self._node.queues))

    def refuse_alive(self, member: SwimMember) -> str:
        return self._node.member_refusal(member)

    def is_same_node(self, known: SwimMember, other: SwimMember) -> bool:
        """Only servers are recognized, by their node ID. Each move costs a few pings from every member."""
        try:
            old, new = read_tags(known.meta), read_tags(other.meta)
        except BadSerfMessage:
            return False
        return old.get("role") == "consul" and bool(old.get("id")) and old["id"] == new.get("id")

    def refuse_rejoin(self, nodes: Sequence[NodeState]) -> str:
        mark, theirs = GROUP_MARK.encode(), []
        for node in nodes:
            if node.meta and mark in node.meta and node.state in (MemberState.ALIVE, MemberState.SUSPECT):
                with suppress(BadSerfMessage):
                    tags = read_tags(node.meta)
                    theirs.append(Member(node.name, node.addr, node.port, tags, MemberStatus.ALIVE, node.vsn))
        return other_cluster(self._node.members.servers(), theirs)

    def refuse_merge(self, nodes: Sequence[NodeState]) -> Steps[str]:
        return self._node.merge_refusal(
            SwimMember(
                node.name,
                node.addr,
                node.port,
                node.meta or b"",
                node.vsn,
                node.incarnation,
                MemberState(node.state),
                0.0,
            )
            for node in nodes
        )
