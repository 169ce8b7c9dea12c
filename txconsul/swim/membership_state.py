"""
The rules by which a node changes its view of the members: alive, suspect or dead, and how it refutes claims about
itself.

Source: SWIM section 4.2 (suspicion, incarnation numbers); docs/internals/wire/gossip.md, section 3.1, for memberlist's
own rules of precedence.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence

from msgspec.structs import replace

from txconsul.swim.broadcasts import Broadcasts
from txconsul.swim.delegate import SwimHooks
from txconsul.swim.lifeguard import Awareness, Suspicion
from txconsul.swim.members import MemberTable, StateEntry, SwimMember
from txconsul.swim.messages import Alive, Dead, MemberState, Suspect, write_message
from txconsul.swim.outputs import LogLine, MemberChange, MemberChanged, NameConflict, Output
from txconsul.swim.timing import GossipTiming, suspicion_minimum

#: An incarnation is an unsigned 32-bit number. The last one cannot be refuted.
INCARNATION_MAX = (1 << 32) - 1
_VSN_BYTES = 6
#: The most members in one pool. Pools of ten thousand are large; the limit stops invented members from filling the
#: memory.
MEMBERS_MAX = 1 << 15


class MembershipState:
    """
    One node's view of the pool, and the broadcasts about it.

    @ivar name: this node's own name.
    @ivar members: all known members, including this node and those recently gone.
    @ivar gone: names of the members that failed or left and are not forgotten yet.
    @ivar broadcasts: the messages to send to all members.
    @ivar leaving: whether this node has announced that it leaves. It no longer refutes claims then.
    @ivar counts: state changes and other counters, by memberlist's names.
    """

    def __init__(
        self,
        name: str,
        timing: GossipTiming,
        members: MemberTable,
        delegate: SwimHooks,
        emit: Callable[[Output], None],
        later: Callable[[float, Callable[[float], object]], None],
        check_move: Callable[[SwimMember, SwimMember, float], bool],
        last_incarnation: int = 0,
    ) -> None:
        """
        @param emit: receives the outputs.
        @param later: calls a function at a given time.
        @param check_move: see L{MoveChecks.start<txconsul.swim.moves.MoveChecks.start>}.
        @param last_incarnation: that of this node's earlier run.
        """
        self.name = name
        self.members = members
        self.gone: set[str] = set()
        self.broadcasts = Broadcasts()
        self.leaving = False
        self.counts: Counter[str] = Counter()
        self.awareness = Awareness(timing.awareness_max_multiplier)
        self._timing = timing
        self._delegate = delegate
        self._emit = emit
        self._later = later
        self._check_move = check_move
        self._suspicions: dict[str, Suspicion] = {}
        #: When L{expire} is due next for a name. One time is enough, because L{expire} can postpone it.
        self._watched: dict[str, float] = {}
        me = members.get(name)
        self._incarnation = me.incarnation if me is not None else last_incarnation

    # ---- this node ----

    def introduce(self, me: SwimMember, now: float) -> None:
        """Announce this node, or a change of it, with a new incarnation."""
        known = self.members.get(self.name)
        self._incarnation = min(self._incarnation + 1, INCARNATION_MAX)
        me = replace(
            me, incarnation=self._incarnation, state=MemberState.ALIVE, changed=known.changed if known else now
        )
        self.members.put(me)
        self._broadcast(me.alive(), self.name)
        self._emit(MemberChanged(MemberChange.UPDATED if known else MemberChange.JOINED, me))

    def leave(self, now: float, token: object) -> None:
        """
        Announce that this node leaves.

        @param token: returned when the message was sent often enough.
        """
        self.leaving = True
        me = self.members.get(self.name)
        if me is not None and not me.is_gone:
            self.dead(Dead(from_=self.name, incarnation=me.incarnation, node=self.name), now, token)

    def _refute(self, me: SwimMember, incarnation: int) -> None:
        """Refute a claim about this node, with a higher incarnation than the claim's."""
        if incarnation >= INCARNATION_MAX:
            self._emit(LogLine(f"Cannot refute a claim about this node with the last incarnation={incarnation}", True))
        self._incarnation = min(max(self._incarnation, incarnation) + 1, INCARNATION_MAX)
        self.awareness.change(+1)
        me = replace(me, incarnation=self._incarnation)
        self.members.put(me)
        self._broadcast(me.alive(), self.name)

    # ---- messages from others ----

    def alive(self, message: Alive, now: float, has_moved: bool = False) -> None:
        """
        Handle a message that says that a member is alive: add or update the member, unless the message is outdated.

        @param has_moved: the member is known to be at the message's address now.
        """
        is_self, known = message.node == self.name, self.members.get(message.node)
        has_other_address = known is not None and (message.addr != known.addr or message.port != known.port)
        if known is not None and not is_self and not has_other_address and message.incarnation <= known.incarnation:
            return  # known already, like almost all messages
        if is_self and self.leaving:
            return
        if len(message.vsn) >= 3 and (not all(message.vsn[:3]) or message.vsn[0] > message.vsn[1]):
            self._emit(
                LogLine(
                    f"Ignored alive message with invalid versions node={message.node} vsn={message.vsn[:3].hex()}",
                    False,
                )
            )
            return
        announced = SwimMember(
            message.node,
            message.addr,
            message.port,
            message.meta or b"",
            message.vsn,
            message.incarnation,
            MemberState.ALIVE,
            now,
        )
        refusal = self._delegate.refuse_alive(announced)
        if refusal:
            self._emit(LogLine(f"Refused member node={message.node}: {refusal}", False))
            return
        if known is not None and has_other_address and not has_moved and not self._may_move(known, now):
            if not self._check_move(known, announced, now):
                self._emit(NameConflict(known, announced))
            return
        if is_self and known is not None:
            if message.incarnation < known.incarnation:
                return
            same = (message.incarnation, announced.meta, announced.vsn) == (known.incarnation, known.meta, known.vsn)
            if not same:
                self._refute(known, message.incarnation)
            return
        if known is None and len(self.members) >= MEMBERS_MAX:
            self._emit(LogLine(f"Refused member node={message.node}: the pool already has {MEMBERS_MAX} members", True))
            return
        self.counts["msg.alive"] += 1
        self._suspicions.pop(message.node, None)
        self.gone.discard(message.node)
        if known is not None and known.state is MemberState.ALIVE:
            announced = replace(announced, changed=known.changed)
        self.members.put(announced)
        self._broadcast(message, message.node)
        if known is None or known.is_gone:
            self._emit(MemberChanged(MemberChange.JOINED, announced))
        elif has_other_address or known.meta != announced.meta:
            self._emit(MemberChanged(MemberChange.UPDATED, announced))

    def _may_move(self, known: SwimMember, now: float) -> bool:
        """Whether a name may be used from another address: its owner left, or has been dead for long enough."""
        after = self._timing.dead_node_reclaim_time
        return known.state is MemberState.LEFT or (
            known.state is MemberState.DEAD and after > 0 and now - known.changed > after
        )

    def suspect(self, message: Suspect, now: float) -> None:
        """Handle a report that a member did not respond: start or confirm a suspicion, or refute one of this node."""
        known = self.members.get(message.node)
        if known is None or message.incarnation < known.incarnation:
            return
        suspicion = self._suspicions.get(message.node)
        if suspicion is not None:
            if suspicion.confirm(message.from_):
                self._broadcast(message, message.node)
                self._expire_at(suspicion.deadline, message.node)
            return
        if known.state is not MemberState.ALIVE:
            return
        if message.node == self.name:
            self._refute(known, message.incarnation)
            return
        self.counts["msg.suspect"] += 1
        self._broadcast(message, message.node)
        self.members.put(replace(known, incarnation=message.incarnation, state=MemberState.SUSPECT, changed=now))
        member_count, timing = len(self.members), self._timing
        expected = timing.suspicion_mult - 2
        if member_count - 2 < expected:
            expected = 0
        timeout_min = suspicion_minimum(timing.suspicion_mult, member_count, timing.probe_interval)
        timeout_max = timing.suspicion_max_timeout_mult * timeout_min
        suspicion = self._suspicions[message.node] = Suspicion(message.from_, expected, timeout_min, timeout_max, now)
        self._expire_at(suspicion.deadline, message.node)

    def _expire_at(self, when: float, name: str) -> None:
        """Request a call of L{expire}, unless one comes earlier anyway. There can be more suspicions than timers."""
        watched = self._watched.get(name)
        if watched is None or when < watched:
            self._watched[name] = when
            self._later(when, lambda now: self.expire(name, now))

    def expire(self, name: str, now: float) -> None:
        """Declare a suspected member dead if its suspicion has timed out. Otherwise set the timer again."""
        if self._watched.get(name, now) <= now:
            self._watched.pop(name, None)
        running = self._suspicions.get(name)
        if running is None:
            return
        if running.deadline > now:
            self._expire_at(running.deadline, name)
            return
        del self._suspicions[name]
        known = self.members.get(name)
        if known is not None and known.state is MemberState.SUSPECT:
            self.counts["degraded.timeout"] += running.lacks_confirmations
            self._emit(
                LogLine(
                    f"Suspicion timed out, marking member as failed node={name} confirmations={running.confirmations}",
                    False,
                )
            )
            self.dead(Dead(from_=self.name, incarnation=known.incarnation, node=name), now)

    def dead(self, message: Dead, now: float, token: object = None) -> None:
        """
        Handle a dead message: a member failed, or left if it is the sender.

        @param token: returned when the message was sent.
        """
        known = self.members.get(message.node)
        if known is None or message.incarnation < known.incarnation:
            return
        self._suspicions.pop(message.node, None)
        if known.is_gone:
            return
        if message.node == self.name and not self.leaving:
            self._refute(known, message.incarnation)
            return
        self.counts["msg.dead"] += 1
        self._broadcast(message, message.node, token)
        state = MemberState.LEFT if message.from_ == message.node else MemberState.DEAD
        gone = replace(known, incarnation=message.incarnation, state=state, changed=now)
        self.members.put(gone)
        self.gone.add(message.node)
        self._emit(MemberChanged(MemberChange.GONE, gone))

    def forget_gone(self, now: float) -> None:
        """Forget the members that have been gone for so long that all others must know it."""
        expired = []
        for name in self.gone:
            member = self.members.get(name)
            if member is not None and name != self.name and now - member.changed > self._timing.gossip_to_the_dead_time:
                expired.append(member)
        if expired:
            self.members.forget(expired)
            self.gone.difference_update([member.name for member in expired])

    def news_in(self, nodes: Sequence[StateEntry]) -> list[StateEntry]:
        """Return the entries of another node's state, except those about other members that tell nothing new."""
        find_member = self.members.get
        return [
            node
            for node in nodes
            if (known := find_member(node.name)) is None
            or node.incarnation != known.incarnation
            or node.state != known.state
            or node.addr != known.addr
            or node.port != known.port
            or node.name == self.name
            or node.name in self._suspicions  # it counts as a confirmation
        ]

    def merge(self, nodes: Sequence[StateEntry], now: float) -> None:
        """
        Merge another node's full state. Members that are dead there only become suspect here, as that state may be old.
        """
        for node in nodes:
            if node.state == MemberState.ALIVE:
                message = Alive(
                    addr=node.addr,
                    incarnation=node.incarnation,
                    meta=node.meta,
                    node=node.name,
                    port=node.port,
                    vsn=node.vsn,
                )
                self.alive(message, now)
            elif node.state == MemberState.LEFT:
                self.dead(Dead(from_=node.name, incarnation=node.incarnation, node=node.name), now)
            else:
                self.suspect(Suspect(from_=self.name, incarnation=node.incarnation, node=node.name), now)

    def version_conflict(self, nodes: Sequence[StateEntry]) -> str:
        """
        Return why the members of two pools cannot all communicate; empty if they can.

        Each member uses one version of the protocol and one of the delegate protocol. All others must support both.
        """
        first_names: dict[bytes, str] = {}  # thousands of members have only a few versions
        members: list[StateEntry] = [*self.members, *nodes]
        for member in members:
            if member.vsn not in first_names and member.state == MemberState.ALIVE:
                first_names[member.vsn] = member.name
        versions = [(name, vsn) for vsn, name in first_names.items() if len(vsn) == _VSN_BYTES]
        for what, at in (("protocol", 0), ("delegate protocol", 3)):
            least = max((vsn[at] for _, vsn in versions), default=0)
            most = min((vsn[at + 1] for _, vsn in versions), default=255)
            for name, vsn in versions:
                if not least <= vsn[at + 2] <= most:
                    return f"{name} uses {what} version {vsn[at + 2]}, but the pool needs {least} to {most}"
        return ""

    def _broadcast(self, message: Alive | Suspect | Dead, about: str, token: object = None) -> None:
        self.broadcasts.queue(about, write_message(message), token, is_own=about == self.name)
