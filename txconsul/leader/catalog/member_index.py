"""
The members of a gossip pool by the catalog's keys.

Gossip tells members apart by their exact names. The catalog ignores the case of names, and has each node ID once. So
after a node was renamed or rebuilt, several members may match one node.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from txconsul.serf.members import Member


def node_id_of(member: Member) -> str:
    """A member's node ID in lower case; empty if it has none."""
    return member.tags.get("id", "").lower()


class MemberIndex:
    """Finds members by their name in any case, and by their node ID."""

    def __init__(self, members: Iterable[Member] = ()) -> None:
        self._members: dict[str, Member] = {}
        self._by_name: dict[str, list[Member]] = {}
        self._by_id: dict[str, list[Member]] = {}
        for member in members:
            self.put(member)

    def get(self, name: str) -> Member | None:
        """The member with exactly this name."""
        return self._members.get(name)

    def named(self, name: str) -> list[Member]:
        """The members with this name, in any case."""
        return self._by_name.get(name.lower(), [])

    def with_id(self, node_id: str) -> list[Member]:
        """The members with this node ID; none for an empty one."""
        return self._by_id.get(node_id.lower(), [])

    def put(self, member: Member) -> None:
        """Add a member, or replace the one with its exact name."""
        self.remove(member.name)
        self._members[member.name] = member
        for index, key in self._keys(member):
            index.setdefault(key, []).append(member)

    def remove(self, name: str) -> None:
        """Remove the member with exactly this name, if there is one."""
        member = self._members.pop(name, None)
        if member is None:
            return
        for index, key in self._keys(member):
            index[key] = [other for other in index[key] if other is not member]
            if not index[key]:
                del index[key]

    def _keys(self, member: Member) -> Iterator[tuple[dict[str, list[Member]], str]]:
        yield self._by_name, member.name.lower()
        if node_id := node_id_of(member):
            yield self._by_id, node_id
