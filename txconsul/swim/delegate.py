"""
What a L{SwimNode<txconsul.swim.node.SwimNode>} requests from the layer above it, Serf.

That layer receives everything else as outputs of the node. The defaults are for a pool that only needs membership.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from txconsul.basics.steps import Steps
from txconsul.swim.members import Address, StateEntry, SwimMember


class SwimHooks:
    """Callbacks that return at once. They must not do I/O or call the node."""

    def ack_payload(self) -> bytes | None:
        """The payload of each ack: the node's network coordinate."""
        return None

    def local_state(self, join: bool) -> bytes:
        """The user state to send in a push/pull."""
        return b""

    def read_state(self, data: bytes) -> Iterator[object]:
        """Divide the user state of another node into parts that can each be merged in one step."""
        yield data

    def broadcasts(self, overhead: int, room: int) -> list[bytes]:
        """User messages for a packet, with their type byte. Each takes C{overhead} bytes in addition to its own."""
        return []

    def has_broadcasts(self) -> bool:
        """Whether L{broadcasts} would return any message if there were room."""
        return False

    def refuse_push_pull(self) -> str:
        """Why to show the pool to nobody; empty to respond. The other node gets this text as an error."""
        return ""

    def refuse_alive(self, member: SwimMember) -> str:
        """Why to refuse a member; empty to accept it."""
        return ""

    def is_same_node(self, known: SwimMember, other: SwimMember) -> bool:
        """Whether a claim to a member's name from another address may be a L{move<txconsul.swim.moves>}."""
        return False

    def refuse_rejoin(self, address: Address, nodes: Sequence[StateEntry], now: float) -> str:
        """Why not to join a pool that was only looked at; empty to join it."""
        return ""

    def refuse_merge(self, nodes: Sequence[StateEntry]) -> Steps[str]:
        """Why to refuse merging with another pool; empty to accept it. A large pool needs steps."""
        yield from ()
        return ""
