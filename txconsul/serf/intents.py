"""
Join and leave intents of this node and of others, and the removal of gone members.

Source: docs/internals/wire/gossip.md, section 5.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from msgspec.structs import replace

from txconsul.language.duration import parse_duration
from txconsul.serf.lamport import LTIME_MAX, LamportClock
from txconsul.serf.members import IntentOutcome, Member, MemberStates
from txconsul.serf.messages import JoinIntent, LeaveIntent, MemberStatus, write
from txconsul.serf.outputs import EventKind, MemberEvent
from txconsul.serf.settings import Settings
from txconsul.swim.broadcasts import Broadcasts


class Intents:
    """
    @ivar queue: intents to send.
    @ivar clock: gives intents their Lamport time.
    """

    def __init__(
        self,
        name: str,
        settings: Settings,
        members: MemberStates,
        *,
        staying: Callable[[], bool],
        emit: Callable[[MemberEvent], None],
    ) -> None:
        """
        @param name: this node's name.
        @param staying: whether this node is not leaving. If so, it refutes leave intents about itself.
        @param emit: receives member events.
        """
        self.queue = Broadcasts()
        self.clock = LamportClock()
        self._name = name
        self._settings = settings
        self._members = members
        self._staying = staying
        self._emit = emit
        #: The leaving members that are forgotten when they are gone.
        self._erasing: set[str] = set()

    # ---- this node's intents ----

    def broadcast_join(self, now: float) -> None:
        """Announce that this node joins."""
        intent = JoinIntent(l_time=self.clock.time, node=self._name)
        self.receive_join(intent.node, intent.l_time, now)
        self.queue.queue("", write(intent), is_own=True)

    def broadcast_leave(self, name: str, now: float, *, prune: bool = False, token: object = None) -> bool:
        """
        Announce that this node leaves, or that a failed member has left.

        @param prune: whether the member is also forgotten.
        @param token: returned when the message was sent often enough; see L{Broadcasts}.
        @return: whether it is sent. That is also so if only the member itself can get it, which may refute it.
        """
        has_others = self.has_others()
        intent = LeaveIntent(l_time=self.clock.next(), node=name, prune=prune)
        self.receive_leave(intent, now)
        if has_others:
            self.queue.queue("", write(intent), token, is_own=name == self._name)
        return has_others

    def has_others(self) -> bool:
        """Whether there are other members to send to."""
        me = self._members.get(self._name)
        return self._members.alive_count > int(me is not None and me.status is MemberStatus.ALIVE)

    # ---- received intents ----

    def receive_join(self, name: str, l_time: int, now: float) -> bool:
        """
        Handle a join intent. If it ends the status leaving, that is an event: the member may have joined with this
        status, because of the leave intent of its last run.

        @return: whether to send it on.
        """
        self.clock.witness(l_time)
        previous = self._members.get(name)
        if self._members.receive_join(name, l_time, now) is IntentOutcome.OLD:
            return False
        if previous is not None and previous.status is MemberStatus.LEAVING:
            self._erasing.discard(name)
            self._emit(MemberEvent(EventKind.UPDATE, replace(previous, status=MemberStatus.ALIVE)))
        return True

    def receive_leave(self, intent: LeaveIntent, now: float, *, guessed: bool = False) -> bool:
        """
        Handle a leave intent.

        @param guessed: see L{MemberStates.receive_leave}.
        @return: whether to send it on.
        """
        self.clock.witness(intent.l_time)
        outcome = self._members.receive_leave(intent.node, intent.l_time, now, staying=self._staying(), guessed=guessed)
        if outcome is IntentOutcome.REFUTE:
            self.broadcast_join(now)
        if outcome is IntentOutcome.FORCED:
            member = self._members.get(intent.node)
            assert member is not None
            self._emit(MemberEvent(EventKind.LEAVE, member))
        if intent.prune and outcome in (IntentOutcome.NEW, IntentOutcome.FORCED):
            self._prune(intent.node)
        return outcome in (IntentOutcome.NEW, IntentOutcome.FORCED)

    def receive_times(self, times: Mapping[str, int], left: Sequence[str], now: float) -> None:
        """
        Handle the intents in another node's push/pull.

        @param times: the Lamport time of each member's last intent.
        @param left: names of the members that left.
        """
        gone = set(left)
        for name in left:
            # The time of the leave intent is not included; it is later than that of the join.
            self.receive_leave(LeaveIntent(l_time=min(times.get(name, 0) + 1, LTIME_MAX), node=name), now, guessed=True)
        for name, l_time in times.items():
            if name not in gone and self.receive_join(name, l_time, now) and name == self._name and self._staying():
                # A newer intent about this node is unknown here. Others may conclude from it that this node leaves.
                self.broadcast_join(now)

    # ---- removing members ----

    def reap(self, now: float) -> None:
        """Forget the members that have been gone for long enough."""
        for member in self._members.reap(now, self._reconnect_timeout, self._settings.tombstone_timeout):
            self._emit(MemberEvent(EventKind.REAP, member))

    def _reconnect_timeout(self, member: Member) -> float:
        """How long a failed member is remembered. The member's own tag may set this."""
        try:
            return parse_duration(member.tags["rc_tm"]) / 1e9
        except KeyError, ValueError:
            return self._settings.reconnect_timeout

    def _prune(self, name: str) -> None:
        """
        Forget a member. If SWIM still counts it as alive, wait until it is gone: SWIM would not report it again, so it
        could never return.
        """
        member = self._members.get(name)
        if member is None or member.status is not MemberStatus.LEAVING:
            self._erase(name)
        else:
            self._erasing.add(name)

    def finish_prune(self, name: str) -> None:
        """Forget a member that is now gone, if it was pruned and has not refuted that."""
        if name in self._erasing:
            self._erase(name)

    def _erase(self, name: str) -> None:
        self._erasing.discard(name)
        member = self._members.erase(name)
        if member is not None:
            self._emit(MemberEvent(EventKind.REAP, member))
