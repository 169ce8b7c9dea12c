"""
A Serf node: tags, intents, events and queries on top of a SWIM node, which it owns.

It is a pure core. The outputs of its SWIM node and its own events are returned together, in order. Source:
docs/internals/wire/gossip.md, sections 5 and 6; Serf's documentation for the meaning of the options.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from ipaddress import ip_address
from itertools import batched
from random import Random

from txconsul.basics.steps import Steps
from txconsul.records.catalog.coordinates import Position
from txconsul.serf.graceful_leave import PoolLeave
from txconsul.serf.intents import Intents
from txconsul.serf.members import STATUS_OF, Member, MemberStates
from txconsul.serf.messages import (
    BadSerfMessage,
    JoinIntent,
    LeaveIntent,
    MemberStatus,
    PushPullState,
    Query,
    QueryResponse,
    SerfMessageKind,
    UserEventMessage,
    read_any,
    read_coordinate,
    read_relay,
)
from txconsul.serf.outputs import (
    BroadcastSent,
    Event,
    EventKind,
    Joined,
    Left,
    MemberEvent,
    RejoinRefused,
)
from txconsul.serf.queries import SerfQueries
from txconsul.serf.query import QueryParameters
from txconsul.serf.rejoining import LookedAtPool, RejoinRule
from txconsul.serf.settings import Settings
from txconsul.serf.swim_delegate import SwimDelegate
from txconsul.serf.tags import read_tags, write_tags
from txconsul.serf.user_events import UserEventQueue
from txconsul.serf.vivaldi import BadMeasurement, Vivaldi
from txconsul.swim import outputs as swim
from txconsul.swim.broadcasts import Broadcasts
from txconsul.swim.keyring import Keyring
from txconsul.swim.members import Address, Base, StateEntry, SwimMember
from txconsul.swim.messages import Message
from txconsul.swim.node import SwimNode
from txconsul.swim.probing import TimedPing
from txconsul.swim.stream import STEP_ENTRIES, StreamMessage
from txconsul.swim.timers import Alarms


class SerfNode:
    """
    One member of a pool.

    @ivar swim: the SWIM node below. L{take_output} returns its outputs too.
    @ivar members: all known members, including gone ones until they are reaped.
    @ivar vivaldi: this node's network coordinate, or None.
    @ivar positions: the coordinates of members, by name.
    @ivar queues: the broadcast queues of intents, queries and events.
    """

    def __init__(
        self,
        name: str,
        address: Address,
        *,
        tags: Mapping[str, str],
        settings: Settings,
        random: Random,
        now: float,
        refuse: Callable[[list[Member]], str] | None,
        allows: Callable[[bytes], bool] | None,
        keyring: Keyring | None = None,
        overhead_bytes: int = 0,
        base: Base | None = None,
        sent: Callable[[int], object] = lambda size: None,
        rejoining: RejoinRule | None = None,
        stored_addresses: Callable[[], Mapping[str, Address]] = dict,
        last_incarnation: int = 0,
    ) -> None:
        """
        @param keyring: the pool's keys, which queries may change.
        @param refuse: returns why to refuse members; empty to accept them. It gets one member, or those of a pool
            that wants to merge, in groups. Members with the same tag C{id} are together in one of them.
        @param allows: whether members may have an address of 4 or 16 bytes. Members with other addresses are ignored.
        @param base: a pool of which this node is already a member, for simulations.
        @param sent: called with the size of each of Serf's broadcasts, each time that it is sent.
        @param rejoining: decides about the joins that nobody has asked for; by default a plain L{RejoinRule}.
        @param stored_addresses: returns those of members that only an earlier run has known, by name.
        @param last_incarnation: see L{SwimNode}.
        @raise TagsTooLong: the tags do not fit.
        """
        self.swim: SwimNode
        self._tags = dict(tags)
        self._alarms = Alarms()
        self.name = name
        self.settings = settings
        self.members = MemberStates(name, settings.intent_timeout)
        self.vivaldi = Vivaldi(rng=random) if settings.coordinates else None
        self.positions: dict[str, Position] = {}
        self._queries = SerfQueries(
            name,
            settings,
            random,
            self.members,
            keyring,
            home=lambda: self.swim.me.address,
            tags=lambda: self._tags,
            send=lambda to, message, name: self.swim.send_user(to, message, name),
            emit=self._emit,
            later=self._alarms.set,
        )
        self._intents = Intents(
            name,
            settings,
            self.members,
            staying=lambda: self._leaving is None,
            emit=self._emit_member_event,
        )
        self._user_events = UserEventQueue(settings, self._emit)
        self.queues = (self._intents.queue, self._queries.queue, self._user_events.queue)
        self._random = random
        self._refuse = refuse
        self._allows = allows
        self._rejoining = rejoining or RejoinRule()
        self._stored_addresses = stored_addresses
        self._outputs: list[Event | swim.Output] = []
        self._joining: dict[int, bool] = {}
        self._ignores_old_events = False
        self._leaving: PoolLeave | None = None
        self.swim = SwimNode(
            name,
            address,
            meta=write_tags(tags),
            vsn=bytes([1, 5, 2, 2, 5, settings.protocol]),
            timing=settings.timing,
            random=random,
            delegate=SwimDelegate(self, sent),
            now=now,
            overhead_bytes=overhead_bytes,
            base=base,
            last_incarnation=last_incarnation,
        )
        for member in self.swim.members if base is not None else ():
            self.members.mark_joined(self._member(member))
        self._handle_swim_outputs(now)
        self._alarms.set(now + settings.reap_interval, self._reap)
        self._alarms.set(now + settings.reconnect_interval, self._reconnect)
        self._alarms.set(now + settings.queue_check_interval, self._check_queues)

    # ---- time, messages and outputs ----

    def next_deadline(self) -> float | None:
        """When to call L{wake}, or None."""
        swim_deadline, serf_deadline = self.swim.next_deadline(), self._alarms.next
        if swim_deadline is None or serf_deadline is None:
            return serf_deadline if swim_deadline is None else swim_deadline
        return swim_deadline if swim_deadline < serf_deadline else serf_deadline

    def wake(self, now: float) -> None:
        """Do what is due. Called when L{next_deadline} has passed."""
        self._alarms.ring(now)
        self.swim.wake(now)
        self._handle_swim_outputs(now)

    def take_output(self) -> list[Event | swim.Output]:
        """Return the outputs since the last call, in order."""
        messages, self._outputs = self._outputs, []
        return messages

    def receive(self, message: Message, sender: Address, now: float, queued: float = 0.0) -> None:
        """Handle one message of a packet; see L{SwimNode.receive}."""
        self.swim.receive(message, sender, now, queued)
        if self.swim.has_output:  # most messages are known already
            self._handle_swim_outputs(now)

    def serve(self, request: StreamMessage, now: float) -> StreamMessage | None:
        """
        Handle a request over a stream.

        @return: the response, if there is one.
        """
        response = self.swim.serve(request, now)
        self._handle_swim_outputs(now)
        return response

    def answered(self, number: int, response: StreamMessage, now: float) -> None:
        """Handle the response to a request of the SWIM node."""
        self.swim.answered(number, response, now)
        self._handle_swim_outputs(now)

    def failed(self, number: int, reason: str, now: float) -> None:
        """A request of the SWIM node failed."""
        self.swim.failed(number, reason, now)
        self._handle_swim_outputs(now)

    # ---- membership ----

    @property
    def tags(self) -> Mapping[str, str]:
        """This node's tags."""
        return self._tags

    @property
    def is_leaving(self) -> bool:
        """Whether L{leave} was called."""
        return self._leaving is not None

    def l_times(self) -> tuple[int, int, int]:
        """The Lamport times of the member, event and query clocks."""
        return self._intents.clock.time, self._user_events.seen.clock.time, self._queries.seen.clock.time

    def last_ignored_event(self) -> int:
        """Return the Lamport time up to which user events count as old, and are not reported."""
        return self._user_events.seen.minimum - 1

    def ignore_old_events(self) -> None:
        """Do not report the events from before the next push/pull, whichever node begins it."""
        self._ignores_old_events = True

    def restore_clocks(self, l_time: int, event_l_time: int, query_l_time: int) -> None:
        """Continue with the clocks of an earlier run, so that old events are not reported again."""
        self._intents.clock.witness(l_time)
        for seen, time in ((self._user_events.seen, event_l_time), (self._queries.seen, query_l_time)):
            seen.clock.witness(time)
            seen.minimum = time + 1

    def join(
        self, address: Address, now: float, *, ignore_old: bool = False, name: str = "", is_automatic: bool = False
    ) -> int:
        """
        Join the pool of the node at an address.

        @param ignore_old: do not report events from before the join.
        @param name: of that node, if it is known.
        @param is_automatic: nobody has asked for it just now, so the address may be another cluster's.
        @return: a number; L{Joined} reports the result with it.
        """
        looks_first = is_automatic and self._rejoining.looks_first(self.members)
        number = self.swim.exchange(address, now, join=True, name=name, looks_first=looks_first)
        self._joining[number] = ignore_old
        self._handle_swim_outputs(now)
        return number

    def leave(self, now: float) -> None:
        """Leave gracefully. L{Left} follows when the node may be stopped; until then it responds to requests."""
        if self._leaving is not None:
            return
        self._leaving = PoolLeave(
            self.settings, later=self._alarms.set, broadcast=self._announce_left, done=lambda: self._emit(Left())
        )
        self._intents.broadcast_leave(self.name, now, token=self._leaving.intent)
        self._leaving.start(now, alone=not self._intents.has_others())
        self._handle_swim_outputs(now)

    def _announce_left(self, now: float, token: object) -> None:
        """Gossip that this node is gone. A server also tells the others directly: the leader must remove its vote."""
        self.swim.leave(now, token)
        servers = self.members.servers()
        if any(server.name == self.name for server in servers):
            for server in servers:
                if server.status is MemberStatus.ALIVE:
                    self.swim.announce_to([server.address], server.name)

    def force_leave(self, name: str, now: float, *, prune: bool = False, token: object = None) -> None:
        """
        Mark a failed member as left; with C{prune}, also forget it at once.

        @param token: L{BroadcastSent} returns it when the others were informed, or if there are none; None if nothing
            waits for that.
        """
        is_sent = self._intents.broadcast_leave(name, now, prune=prune, token=token)
        if token is not None and not is_sent:
            self._emit(BroadcastSent(token))
        self._handle_swim_outputs(now)

    def expel(self, name: str, now: float) -> None:
        """Mark a member as left, also one whose failure is not yet known. If it is alive, it may refute that."""
        self.force_leave(name, now)
        self.swim.declare_left(name, now)
        self._handle_swim_outputs(now)

    def change_tags(self, tags: Mapping[str, str], now: float) -> None:
        """
        Change this node's tags.

        @raise TagsTooLong: they do not fit.
        """
        meta = write_tags(tags)
        self._tags = dict(tags)
        self.swim.change_meta(meta, now)
        self._handle_swim_outputs(now)

    def ping_again(self, names: Iterable[str], now: float) -> None:
        """See L{txconsul.swim.probing.Prober.ping_again}."""
        for name in names:
            if (member := self.swim.members.get(name)) is not None:
                self.swim.ping_again(member, now)
        self._handle_swim_outputs(now)

    def ping_members(self, members: Iterable[Member], until: float, responded: set[Address], now: float) -> None:
        """See L{txconsul.swim.probing.Prober.ping_address}."""
        for member in members:
            self.swim.ping_address(member.address, member.name, until, responded)
        self._handle_swim_outputs(now)

    def time_ping(self, address: Address, name: str, now: float, seconds: float) -> TimedPing:
        """See L{txconsul.swim.probing.Prober.time_ping}."""
        timed = self.swim.time_ping(address, name, now, seconds)
        self._handle_swim_outputs(now)
        return timed

    # ---- events and queries ----

    def event(self, name: str, payload: bytes, now: float, *, coalesce: bool = True) -> int:
        """
        Send a user event to all members, including this one.

        @return: its Lamport time.
        @raise MessageTooLarge: name and payload are too long.
        """
        l_time = self._user_events.broadcast(name, payload, coalesce=coalesce)
        self.swim.schedule_gossip(now)
        self._handle_swim_outputs(now)
        return l_time

    def query(
        self, name: str, payload: bytes, now: float, parameters: QueryParameters | None = None
    ) -> tuple[int, int]:
        """
        Send a query to all members, including this one, or to those that pass its filters.

        @return: a key, which L{QueryAck}, L{QueryAnswer} and L{QueryEnded} contain.
        @raise MessageTooLarge: the query is too long.
        """
        key = self._queries.ask(name, payload, now, parameters)
        self.swim.schedule_gossip(now)
        self._handle_swim_outputs(now)
        return key

    def answer(self, key: tuple[int, int], payload: bytes, now: float) -> None:
        """
        Respond to a received query.

        @raise MessageTooLarge: the response is too long; the caller may send another one.
        @raise InvalidRequest: it has a response already, or has timed out.
        """
        self._queries.answer(key, payload, now)
        self._handle_swim_outputs(now)

    def keyring_saved(self, key: tuple[int, int], problem: str, now: float) -> None:
        """
        Report that the keyring was saved, as L{RingChanged<txconsul.serf.outputs.RingChanged>} requested. This sends
        the response to the query.

        @param problem: why saving failed; empty if it succeeded or was not necessary.
        """
        self._queries.keyring_saved(key, problem, now)
        self._handle_swim_outputs(now)

    # ---- for the SWIM node's delegate ----

    def state(self) -> PushPullState:
        """Serf's part of a push/pull."""
        return PushPullState(
            event_l_time=self._user_events.seen.clock.time,
            events=self._user_events.ring(),
            l_time=self._intents.clock.time,
            left_members=tuple(self.members.left),
            query_l_time=self._queries.seen.clock.time,
            status_l_times=self.members.l_times(),
        )

    def member_refusal(self, member: SwimMember) -> str:
        """Why to refuse one member; empty to accept it."""
        if self.settings.closed_because and member.name != self.name:
            return self.settings.closed_because
        if self._allows is not None and member.name != self.name and not self._allows(member.addr):
            return f"{ip_address(member.addr)} is not allowed"
        return "" if self._refuse is None else self._refuse([self._member(member)])

    def merge_refusal(self, entries: Sequence[StateEntry]) -> Steps[str]:
        """Return why to refuse the members of a pool that wants to merge; empty to accept them."""
        if self._refuse is None:
            return ""
        first_with: dict[str, Member] = {}
        sharing_ids: dict[str, Member] = {}
        for batch in batched(entries, STEP_ENTRIES, strict=False):
            yield
            members = [self._member_of_entry(entry) for entry in batch]
            if refusal := self._refuse(members):
                return refusal
            for member in members:
                if (node_id := member.tags.get("id")) and (
                    first := first_with.setdefault(node_id, member)
                ) is not member:
                    sharing_ids |= {first.name: first, member.name: member}
        return self._refuse(list(sharing_ids.values())) if sharing_ids else ""

    def _member_of_entry(self, entry: StateEntry) -> Member:
        """Convert an entry of a push/pull. Tags that are known are not decoded again."""
        swim_member, known = self.swim.members.get(entry.name), self.members.get(entry.name)
        if swim_member is None or known is None or swim_member.meta != entry.meta:
            return self._member(entry)
        return Member(entry.name, entry.addr, entry.port, known.tags, STATUS_OF[entry.state], entry.vsn)

    def rejoin_refusal(self, address: Address, servers: list[Member], now: float) -> str:
        """Return why not to join the pool at an address, which has these living servers; empty to join it."""
        pool = LookedAtPool(address, servers, self._stored_addresses())
        if refusal := self._rejoining.refusal(self.members, pool, now):
            self._emit(RejoinRefused())
        return refusal

    # ---- outputs of the SWIM node ----

    def _handle_swim_outputs(self, now: float) -> None:
        """Handle the outputs of the SWIM node that concern Serf, and emit the others."""
        while outputs := self.swim.take_output():
            for output in outputs:
                match output:
                    case swim.MemberChanged():
                        self._on_member_changed(output, now)
                    case swim.UserMessage():
                        self._on_message(output.payload, now)
                    case swim.UserState():
                        self._merge(output, now)
                    case swim.Ponged():
                        self._on_pong(output)
                    case swim.Exchanged():
                        self._on_exchanged(output, now)
                    case swim.Sent():
                        self._on_sent(output.token, now)
                    case swim.NameConflict():
                        if output.known.name == self.name and self.settings.resolves_conflicts:
                            self._queries.resolve_conflict(now)
                        self._emit(output)
                    case _:
                        self._emit(output)
            self.swim.schedule_gossip(now)
        for queue in self.queues:
            for token in queue.finished:
                self._on_sent(token, now)
            queue.finished.clear()

    def _on_sent(self, token: object, now: float) -> None:
        if self._leaving is not None and token in (self._leaving.intent, self._leaving.dead_message):
            self._leaving.sent(token, now)
        else:  # a member wrongly marked as gone refutes that within an interval
            self._alarms.set(now + self.settings.timing.gossip_interval, lambda _: self._emit(BroadcastSent(token)))

    def _on_member_changed(self, event: swim.MemberChanged, now: float) -> None:
        member = self._member(event.member)
        if event.change is swim.MemberChange.JOINED:
            self._emit(MemberEvent(EventKind.JOIN, self.members.mark_joined(member)))
        elif event.change is swim.MemberChange.UPDATED:
            changed = self.members.update(member)
            if changed is not None:
                self._emit(MemberEvent(EventKind.UPDATE, changed))
        else:
            gone = self.members.mark_gone(member.name, now, has_left=member.status is MemberStatus.LEFT)
            if gone is not None:
                kind = EventKind.LEAVE if gone.status is MemberStatus.LEFT else EventKind.FAILED
                self._emit(MemberEvent(kind, gone))
                self._intents.finish_prune(gone.name)
        self._rejoining.member_changed(member, now)

    def _member(self, member: StateEntry) -> Member:
        try:
            tags = read_tags(member.meta or b"")
        except BadSerfMessage as error:
            self._emit(swim.LogLine(f"Invalid member tags node={member.name}: {error}", True))
            tags = {}
        return Member(member.name, member.addr, member.port, tags, STATUS_OF[member.state], member.vsn)

    def _on_exchanged(self, ended: swim.Exchanged, now: float) -> None:
        if self._joining.pop(ended.number, None) is None:
            if ended.problem:
                self._emit(swim.LogLine(f"Push/pull failed: {ended.problem}", False))
            return
        if not ended.problem and self._leaving is None:  # a join intent would revoke the leave intent
            self._intents.broadcast_join(now)
        self._emit(Joined(ended.number, ended.to, ended.problem))

    def _on_pong(self, pong: swim.Ponged) -> None:
        """A member responded to a ping: update the coordinates."""
        if self.vivaldi is None or not pong.payload:
            return
        try:
            position = read_coordinate(pong.payload)
            self.vivaldi.update(pong.member.name, position, round(pong.rtt * 1e9))
        except (BadMeasurement, BadSerfMessage) as error:
            self._emit(swim.LogLine(f"Ignored network coordinate node={pong.member.name}: {error}", False))
            return
        self.positions[pong.member.name] = position
        self.positions[self.name] = self.vivaldi.position

    def _on_message(self, raw: bytes, now: float) -> None:
        """Handle a Serf message. A new one is sent on."""
        try:
            if raw[:1] == bytes([SerfMessageKind.RELAY]):
                header, inner = read_relay(raw)
                self.swim.send_user((header.dest_addr.ip, header.dest_addr.port), inner, header.dest_name)
                return
            message = read_any(raw)
        except BadSerfMessage as error:
            self._emit(swim.LogLine(f"Ignored invalid Serf message: {error}", True))
            return
        match message:
            case LeaveIntent():
                if self._intents.receive_leave(message, now):
                    self._rebroadcast(self._intents.queue, raw)
            case JoinIntent():
                if self._intents.receive_join(message.node, message.l_time, now):
                    self._rebroadcast(self._intents.queue, raw)
            case UserEventMessage():
                if self._user_events.receive(message):
                    self._rebroadcast(self._user_events.queue, raw)
            case Query():
                if self._queries.receive_query(message, now):
                    self._rebroadcast(self._queries.queue, raw)
            case QueryResponse():
                self._queries.receive_response(message, now)
            case _:
                self._emit(swim.LogLine(f"Ignored unexpected Serf message type={type(message).__name__}", True))

    def _rebroadcast(self, queue: Broadcasts, raw: bytes) -> None:
        """Queue a received message for others, if it fits into a packet."""
        if len(raw) <= self.settings.timing.packet_bytes:
            queue.queue("", raw)
            limit = self._queue_limit
            if len(queue) > 2 * limit:  # in case the queue grows between two runs of C{_check_queues}
                queue.prune(limit)

    def _merge(self, remote: swim.UserState, now: float) -> None:
        """Merge Serf's part of a push/pull."""
        if not isinstance(state := remote.state, PushPullState):
            self._emit(swim.LogLine(f"Ignored invalid Serf state in push/pull: {state}", True))
            return
        for clock, time in (
            (self._intents.clock, state.l_time),
            (self._user_events.seen.clock, state.event_l_time),
            (self._queries.seen.clock, state.query_l_time),
        ):
            if time > 0:
                clock.witness(time - 1)
        self._intents.receive_times(state.status_l_times or {}, state.left_members or (), now)
        if self._ignores_old_events or (remote.number is not None and self._joining.get(remote.number)):
            self._ignores_old_events &= state.event_l_time <= 1  # the other node may be new too
            self._user_events.seen.minimum = max(self._user_events.seen.minimum, state.event_l_time)
        self._user_events.receive_recent(state.events or ())

    # ---- periodic work ----

    def _reap(self, now: float) -> None:
        self._alarms.set(now + self.settings.reap_interval, self._reap)
        self._intents.reap(now)

    def _reconnect(self, now: float) -> None:
        """Try to contact a failed member. All nodes together try each one about once per interval."""
        self._alarms.set(now + self.settings.reconnect_interval, self._reconnect)
        failed = list(self.members.failed)
        alive_count = max(1, len(self.members) - len(failed) - len(self.members.left))
        if not failed or self._random.random() > len(failed) / alive_count:
            return
        member = self.members.get(self._random.choice(failed))
        if member is not None:
            looks_first = self._rejoining.looks_first(self.members)
            self.swim.exchange(member.address, now, join=True, name=member.name, looks_first=looks_first)

    def _check_queues(self, now: float) -> None:
        self._alarms.set(now + self.settings.queue_check_interval, self._check_queues)
        limit = self._queue_limit
        for name, queue in zip(("intent", "query", "event"), self.queues, strict=True):
            if len(queue) > limit:
                self._emit(
                    swim.LogLine(
                        f"Broadcast queue is too long, dropping the oldest messages queue={name} length={len(queue)}",
                        True,
                    )
                )
                queue.prune(limit)

    @property
    def _queue_limit(self) -> int:
        return max(self.settings.queue_min, 2 * len(self.members))

    def _emit(self, output: Event | swim.Output) -> None:
        self._outputs.append(output)

    def _emit_member_event(self, event: MemberEvent) -> None:
        """Emit a member event. Also drop the coordinates of a reaped member."""
        if event.kind is EventKind.REAP:
            if self.vivaldi is not None:
                self.vivaldi.forget(event.member.name)
            self.positions.pop(event.member.name, None)
        self._emit(event)
