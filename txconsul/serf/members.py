"""
The members of a Serf pool: with tags and intents, and kept for a while after they leave or fail.

memberlist reports which members are alive; intents explain why a member is gone. A member that announced it has left;
any other has failed. Source: docs/internals/wire/gossip.md, section 5.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from enum import Enum

import msgspec
from msgspec.structs import replace

from txconsul.serf.messages import MemberStatus
from txconsul.swim.members import Address
from txconsul.swim.messages import MemberState

#: The tag C{role} of a server.
SERVER_ROLE = "consul"
#: The status for each SWIM state, if no intent changes it.
STATUS_OF: dict[int, MemberStatus] = {
    MemberState.ALIVE: MemberStatus.ALIVE,
    MemberState.SUSPECT: MemberStatus.ALIVE,
    MemberState.DEAD: MemberStatus.FAILED,
    MemberState.LEFT: MemberStatus.LEFT,
}


class Member(msgspec.Struct, frozen=True):
    """
    A member.

    @ivar addr: 4 or 16 bytes.
    @ivar vsn: six bytes of versions: of memberlist's protocol and of Serf's.
    """

    name: str
    addr: bytes
    port: int
    tags: Mapping[str, str]
    status: MemberStatus
    vsn: bytes

    @property
    def address(self) -> Address:
        """Its address for gossip."""
        return self.addr, self.port


class Intent(Enum):
    """The kind of an intent."""

    JOIN = "join"
    LEAVE = "leave"
    #: A push/pull has listed the member as left, which does not say at what time.
    GUESSED_LEAVE = "guessed leave"


class IntentOutcome(Enum):
    """The effect of an intent."""

    #: Known already, or outdated.
    OLD = "old"
    #: New: send it on.
    NEW = "new"
    #: A wrong leave intent about this node: refute it.
    REFUTE = "refute"
    #: New: send it on. A failed member now counts as left.
    FORCED = "forced"


class _Known(msgspec.Struct, eq=False):
    """
    One member, its last intent, and when it was gone.

    @ivar guessed: whether the member is leaving only by a leave intent whose time was guessed.
    """

    member: Member
    l_time: int = 0
    guessed: bool = False
    gone_at: float = 0.0


class MemberStates:
    """
    All members, including gone ones until they are reaped.

    @ivar failed: names of failed members, in the order of their failures.
    @ivar left: names of members that left.
    @ivar alive_count: the number of members with the status alive.
    """

    #: The most intents about unknown nodes. A pool has few; the limit stops invented ones from filling the memory.
    INTENTS_MAX = 4096
    #: The most gone members that are kept. Beyond that, the oldest are forgotten early.
    GONE_MAX = 1 << 14

    def __init__(self, name: str, intent_timeout: float) -> None:
        """
        @param name: this node's name.
        @param intent_timeout: how long an intent about an unknown node is kept, in seconds.
        """
        self._name = name
        self._known: dict[str, _Known] = {}
        self._servers: dict[str, _Known] = {}
        self._intents: dict[str, tuple[Intent, int, float]] = {}
        self._intent_timeout = intent_timeout
        self.failed: dict[str, None] = {}
        self.left: dict[str, None] = {}
        self.alive_count = 0

    def __len__(self) -> int:
        return len(self._known)

    def __iter__(self) -> Iterator[Member]:
        return iter([known.member for known in self._known.values()])

    def servers(self) -> list[Member]:
        """The members with the role of a server. The cost does not depend on the number of others."""
        return [known.member for known in self._servers.values()]

    def _store(self, known: _Known, member: Member) -> None:
        self.alive_count += (member.status is MemberStatus.ALIVE) - (known.member.status is MemberStatus.ALIVE)
        known.member = member

    def _index_role(self, known: _Known) -> None:
        if known.member.tags.get("role") == SERVER_ROLE:
            self._servers[known.member.name] = known
        else:
            self._servers.pop(known.member.name, None)

    def get(self, name: str) -> Member | None:
        """The member with this name, or None."""
        known = self._known.get(name)
        return None if known is None else known.member

    def gone_at(self, name: str) -> float:
        """Return when a member has failed or left."""
        return self._known[name].gone_at

    def has_early_leave(self, name: str) -> bool:
        """Return whether others have recently said that a node has left which is unknown here."""
        return name in self._intents and self._intents[name][0] is not Intent.JOIN

    def l_times(self) -> dict[str, int]:
        """The Lamport time of each member's last intent."""
        return {name: known.l_time for name, known in self._known.items()}

    # ---- reports from memberlist ----

    def mark_joined(self, member: Member) -> Member:
        """
        Store a member that has joined, with an intent that may have arrived before.

        @return: the stored member.
        """
        known = self._known.get(member.name)
        if known is None:
            known = self._known[member.name] = _Known(member)
            self.alive_count += member.status is MemberStatus.ALIVE
            intent = self._intents.get(member.name)
            if intent is not None:
                known.l_time, known.guessed = intent[1], intent[0] is Intent.GUESSED_LEAVE
                if intent[0] is not Intent.JOIN:
                    self._store(known, replace(member, status=MemberStatus.LEAVING))
        else:
            self._store(known, member)
            self.failed.pop(member.name, None)
            self.left.pop(member.name, None)
        self._index_role(known)
        return known.member

    def update(self, member: Member) -> Member | None:
        """
        Store the new tags or address of a member.

        @return: the stored member, or None if it is unknown.
        """
        known = self._known.get(member.name)
        if known is None:
            return None
        self._store(known, replace(member, status=known.member.status))
        self._index_role(known)
        return known.member

    def mark_gone(self, name: str, now: float, has_left: bool = False) -> Member | None:
        """
        Mark a member as left if it has announced that, otherwise as failed.

        @param has_left: the member has declared itself dead, which shows that its leave intent was lost or is late.
        @return: the member as left or failed; None if that is not new.
        """
        known = self._known.get(name)
        if known is None or known.member.status not in (MemberStatus.LEAVING, MemberStatus.ALIVE):
            return None
        is_left = has_left or known.member.status is MemberStatus.LEAVING
        self._store(known, replace(known.member, status=MemberStatus.LEFT if is_left else MemberStatus.FAILED))
        known.gone_at, known.guessed = now, False
        (self.left if is_left else self.failed)[name] = None
        return known.member

    # ---- intents ----

    def receive_join(self, name: str, l_time: int, now: float) -> IntentOutcome:
        """
        Handle a join intent. It wins over a guessed leave intent of the same time: the member knows nothing newer than
        its own join, so it would never refute that one.
        """
        known = self._known.get(name)
        if known is None:
            return self._remember(Intent.JOIN, name, l_time, now)
        if l_time < known.l_time or (l_time == known.l_time and not known.guessed):
            return IntentOutcome.OLD
        known.l_time, known.guessed = l_time, False
        if known.member.status is MemberStatus.LEAVING:
            self._store(known, replace(known.member, status=MemberStatus.ALIVE))
        return IntentOutcome.NEW

    def receive_leave(
        self, name: str, l_time: int, now: float, *, staying: bool, guessed: bool = False
    ) -> IntentOutcome:
        """
        Handle a leave intent.

        @param staying: whether this node is not leaving.
        @param guessed: whether the time is not that of a real intent.
        """
        known = self._known.get(name)
        if known is None:
            return self._remember(Intent.GUESSED_LEAVE if guessed else Intent.LEAVE, name, l_time, now)
        # Whoever has a real leave intent ignores a join of the same time, so this node needs a newer one.
        is_tie = l_time == known.l_time and not guessed
        if name == self._name and staying and (l_time > known.l_time or is_tie):
            return IntentOutcome.REFUTE
        if l_time <= known.l_time:
            return IntentOutcome.OLD
        if guessed and not known.guessed and known.member.status is MemberStatus.LEAVING:
            return IntentOutcome.OLD  # the guess could hide a join that has followed the real intent
        # Store the time even if the status does not change. Otherwise two such intents would be sent on forever.
        known.l_time = l_time
        known.guessed = guessed and (known.guessed or known.member.status is MemberStatus.ALIVE)
        if known.member.status is MemberStatus.ALIVE:
            self._store(known, replace(known.member, status=MemberStatus.LEAVING))
        elif known.member.status is MemberStatus.FAILED:
            self._store(known, replace(known.member, status=MemberStatus.LEFT))
            self.failed.pop(name, None)
            self.left[name] = None
            return IntentOutcome.FORCED
        return IntentOutcome.NEW

    def _remember(self, intent: Intent, name: str, l_time: int, now: float) -> IntentOutcome:
        """Keep the newest intent about an unknown node for a while."""
        previous = self._intents.get(name)
        ends_guess = intent is Intent.JOIN and previous is not None and previous[:2] == (Intent.GUESSED_LEAVE, l_time)
        if previous is not None and l_time <= previous[1] and not ends_guess:
            return IntentOutcome.OLD
        if previous is None and len(self._intents) >= self.INTENTS_MAX:
            return IntentOutcome.OLD
        self._intents[name] = (intent, l_time, now)
        return IntentOutcome.NEW

    # ---- removing members ----

    def erase(self, name: str) -> Member | None:
        """
        Forget a member.

        @return: its last state.
        """
        self.failed.pop(name, None)
        self.left.pop(name, None)
        self._servers.pop(name, None)
        known = self._known.pop(name, None)
        if known is None:
            return None
        self.alive_count -= known.member.status is MemberStatus.ALIVE
        return known.member

    def reap(self, now: float, failed_for: Callable[[Member], float], left_for: float) -> list[Member]:
        """
        Forget members that have been gone for long enough.

        @param failed_for: how long a failed member is kept, in seconds.
        @param left_for: the same for a member that left.
        @return: the forgotten members.
        """
        expired_names = []
        for name in list(self.failed):
            known = self._known[name]
            if now - known.gone_at > failed_for(known.member):
                expired_names.append(name)
        expired_names += [name for name in self.left if now - self._known[name].gone_at > left_for]
        for names in (self.failed, self.left):
            expired_names += list(names)[: max(0, len(names) - self.GONE_MAX)]
        for name, (_, _, received_at) in list(self._intents.items()):
            if now - received_at > self._intent_timeout:
                del self._intents[name]
        return [member for name in expired_names if (member := self.erase(name)) is not None]
