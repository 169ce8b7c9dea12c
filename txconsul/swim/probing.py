"""
Probes: a SWIM node pings one member after the other, responds to pings, and sends indirect pings for others.

Sources: SWIM sections 4.1 and 4.3; Lifeguard, section IV-A; docs/internals/wire/gossip.md, section 4.
"""

from __future__ import annotations

from math import floor
from typing import TYPE_CHECKING

import msgspec

from txconsul.swim.members import Address, SwimMember
from txconsul.swim.messages import Ack, IndirectPing, MemberState, Nack, Ping, Suspect, write_message
from txconsul.swim.outputs import LogLine, Ponged, Probed, SendPacket
from txconsul.swim.packet import compound
from txconsul.swim.probe_order import ProbeOrder
from txconsul.swim.stream import StreamMessage

if TYPE_CHECKING:
    from txconsul.swim.node import SwimNode

#: The most indirect pings in work at a time; more are ignored. A healthy pool has only a few.
RELAYS_MAX = 1024
#: The most pings of a L{PingSample}.
SAMPLE_PINGS = 32
#: The first protocol versions with pings over streams, and with nacks.
_STREAM_PINGS, _NACKS = 3, 4
_UINT32_MAX = (1 << 32) - 1
#: A nack is sent after this share of the ping timeout (Lifeguard IV-A). memberlist waits for the whole timeout; then
#: the nack arrives just after the end of the probe, and with LAN timing every detected failure lowers the detector's
#: own health score.
_NACK_SHARE = 0.8
#: Seconds for the response to a repeated ping. One that is too late for a probe still shows that packets pass.
_REPEATED_PING_SECONDS = 1.5


class Probe(msgspec.Struct, eq=False):
    """
    A probe of one member.

    @ivar number: the sequence number, which the ack repeats.
    @ivar sent: when the ping was sent.
    @ivar deadline: when the whole probe ends.
    @ivar is_direct: whether the direct ping has not timed out yet. Only a direct response gives a round-trip time.
    @ivar nacks_expected: how many helpers support nacks.
    @ivar by_stream: whether the member responded over a stream. This does not end the probe, because packets should
        work.
    """

    number: int
    member: SwimMember
    sent: float
    deadline: float
    is_direct: bool = True
    nacks: int = 0
    nacks_expected: int = 0
    by_stream: bool = False

    @property
    def missing_nacks(self) -> int:
        """How much this failed probe lowers this node's own health (Lifeguard)."""
        return self.nacks_expected - self.nacks if self.nacks_expected else 1


class RelayedPing(msgspec.Struct, frozen=True):
    """
    An indirect ping for another member.

    @ivar requester: the address of that member.
    @ivar number: its own sequence number.
    @ivar name: its name.
    """

    requester: Address
    number: int
    name: str


class TimedPing(msgspec.Struct):
    """A ping that measures a link. @ivar round_trip: in seconds; None without a response."""

    sent: float
    round_trip: float | None = None


class PingSample(msgspec.Struct, frozen=True):
    """Pings to random members. @ivar members: the number of members from which they were chosen."""

    members: int = 0
    pings: tuple[TimedPing, ...] = ()

    @property
    def reached(self) -> float:
        """An estimate of how many of these members respond. It is exact if all got a ping."""
        responses = sum(ping.round_trip is not None for ping in self.pings)
        return self.members * responses / len(self.pings) if responses else 0.0


class Prober:
    """
    The probes of one node.

    @ivar unanswered: members by name whose last direct pings got no response in time, with the number of these pings.
    @ivar unanswered_since: when the first of them was sent.
    """

    def __init__(self, node: SwimNode) -> None:
        self.unanswered: dict[str, int] = {}
        self.unanswered_since: dict[str, float] = {}
        self._repeated_pings: dict[int, str] = {}
        self._node = node
        self._sequence = 0
        self._order = ProbeOrder(0, node.random)
        self._probe: Probe | None = None
        self._phase = 0.0
        self._relays: dict[int, RelayedPing] = {}
        self._stream_pings: dict[int, Probe] = {}
        self._address_pings: dict[int, tuple[Address, set[Address]]] = {}
        self._timed_pings: dict[int, TimedPing] = {}

    def start(self, now: float) -> None:
        """Start at C{now}, which is the first tick of a regular clock."""
        self._phase = now
        if self._node.timing.probe_interval > 0:
            self._node.alarms.set(now, self._probe_next)

    # ---- probing ----

    def _probe_next(self, now: float) -> None:
        self._node.alarms.set(tick_after(now, self._phase, self._node.timing.probe_interval), self._probe_next)
        if self._probe is not None:
            return  # while this node is unhealthy, a probe may take longer than an interval
        member = self._next_target()
        if member is None:
            self._start_round(now)
            member = self._next_target()
        if member is not None:
            self._start_probe(member, now)

    def _next_target(self) -> SwimMember | None:
        """Return the next member of the round that is not gone; None if the round is over."""
        members = self._node.members
        while (place := self._order.next(members.places)) is not None:
            member = members.at(place)
            if member is not None and member.name != self._node.name and not member.is_gone:
                return member
        return None

    def _start_round(self, now: float) -> None:
        """
        Draw a new order, and forget gone members. That changes the places, so it is not done during a round.

        The order is drawn first. So a round that the pool has outgrown is followed by one with at least four times the
        capacity, and members that come and go cannot end every round early.
        """
        members = self._node.members
        self._order = ProbeOrder(members.places, self._node.random)
        self._node.membership.forget_gone(now)
        for name in [*self.unanswered]:
            member = members.get(name)
            if member is None or member.is_gone:
                self._forget_unanswered(name)

    def _start_probe(self, member: SwimMember, now: float) -> None:
        node, timing, number = self._node, self._node.timing, self._next_sequence()
        deadline = now + node.membership.awareness.scale_timeout(timing.probe_interval)
        probe = self._probe = Probe(number, member, now, deadline)
        node.counts["degraded.probe"] += node.health_score > 0
        ping = write_message(self._ping(number, member.name))
        if member.state is MemberState.ALIVE:
            node.send(member.address, ping, member.name)
        else:
            # Send the suspicion along, so that the member can refute it at once (Lifeguard's buddy system).
            suspicion = Suspect(from_=node.name, incarnation=member.incarnation, node=member.name)
            ping_and_suspicion = compound([ping, write_message(suspicion)])
            node.emit(SendPacket(member.address, ping_and_suspicion, member.verifies_checksums, member.name))
        node.alarms.set(now + timing.probe_timeout, lambda later: self._probe_indirectly(probe, later))
        node.alarms.set(deadline, lambda later: self._end(probe, later))

    def _probe_indirectly(self, probe: Probe, now: float) -> None:
        """The direct ping timed out: send indirect pings, and a ping over a stream."""
        if self._probe is not probe:
            return
        probe.is_direct = False
        node, member, me = self._node, probe.member, self._node.me
        self.unanswered[member.name] = self.unanswered.get(member.name, 0) + 1
        self.unanswered_since.setdefault(member.name, probe.sent)
        for helper in node.random_members(
            node.timing.indirect_checks,
            lambda candidate: candidate.state is MemberState.ALIVE and candidate.name not in (node.name, member.name),
        ):
            supports_nacks = helper.protocol_max >= _NACKS
            probe.nacks_expected += supports_nacks
            request = IndirectPing(
                nack=supports_nacks,
                node=member.name,
                port=member.port,
                seq_no=probe.number,
                source_addr=me.addr,
                source_node=node.name,
                source_port=me.port,
                target=member.addr,
            )
            node.send(helper.address, write_message(request), helper.name)
        if not node.timing.disable_tcp_pings and member.protocol_max >= _STREAM_PINGS and probe.deadline > now:
            request_number = node.request(
                member.address, self._ping(probe.number, member.name), probe.deadline, name=member.name
            )
            self._stream_pings[request_number] = probe

    def ping_address(self, address: Address, name: str, until: float, responded: set[Address]) -> None:
        """Send a ping that is no probe. If it gets a response in time, the address is added to C{responded}."""
        number = self._next_sequence()
        self._address_pings[number] = address, responded
        self._node.send(address, write_message(self._ping(number, name)), name)
        self._node.alarms.set(until, lambda _: self._address_pings.pop(number))

    def ping_again(self, member: SwimMember, now: float) -> None:
        """Send a ping that is no probe. A response ends C{unanswered}; in a large pool, the next probe is far away."""
        number = self._next_sequence()
        self._repeated_pings[number] = member.name
        self._node.send(member.address, write_message(self._ping(number, member.name)), member.name)
        self._node.alarms.set(now + _REPEATED_PING_SECONDS, lambda _: self._repeated_pings.pop(number))

    def time_ping(self, address: Address, name: str, now: float, seconds: float) -> TimedPing:
        """
        Send a ping that is no probe. The result gets the round trip if a response arrives within C{seconds}.

        Many such pings go to one member, and would use up the transmissions of broadcasts. So the ping carries none,
        and by UDP does not name its sender, which keeps them out of the response too. Other transports need the name.
        """
        number = self._next_sequence()
        timed = self._timed_pings[number] = TimedPing(now)
        ping = msgspec.structs.replace(
            self._ping(number, name), source_node="" if self._node.uses_udp else self._node.name
        )
        self._node.emit(SendPacket(address, write_message(ping), False, name))
        self._node.alarms.set(now + seconds, lambda _: self._timed_pings.pop(number, None))
        return timed

    def ping_sample(self, now: float) -> PingSample:
        """Ping some members that are not gone. Probes are too few for an estimate, and fewer still when they fail."""
        node, counts = self._node, self._node.members.counts
        chosen = node.random_members(SAMPLE_PINGS, lambda member: not member.is_gone and member.name != node.name)
        pings = [self.time_ping(member.address, member.name, now, _REPEATED_PING_SECONDS) for member in chosen]
        return PingSample(counts[MemberState.ALIVE] + counts[MemberState.SUSPECT] - 1, tuple(pings))

    def _forget_unanswered(self, name: str) -> None:
        self.unanswered.pop(name, None)
        self.unanswered_since.pop(name, None)

    def on_stream_response(self, number: int, response: StreamMessage | None) -> None:
        """A request over a stream has ended, with a response or without. It may be a ping."""
        probe = self._stream_pings.pop(number, None)
        if probe is not None and type(response) is Ack and response.seq_no == probe.number:
            probe.by_stream = True

    def on_ack(self, ack: Ack, now: float, queued: float) -> None:
        """
        Handle the response to a ping, of this node or of another member.

        @param queued: seconds that are no part of the round trip.
        """
        node, probe = self._node, self._probe
        if probe is not None and ack.seq_no == probe.number:
            self._probe = None
            node.membership.awareness.change(-1)
            node.emit(Probed(now - probe.sent))
            if probe.is_direct:
                self._forget_unanswered(probe.member.name)
                if queued <= now - probe.sent:
                    node.emit(Ponged(probe.member, now - probe.sent - queued, ack.payload))
            return
        relay = self._relays.pop(ack.seq_no, None)
        if relay is not None:
            node.send(relay.requester, write_message(Ack(seq_no=relay.number)), relay.name)
        elif ack.seq_no in self._address_pings:
            address, responded = self._address_pings[ack.seq_no]
            responded.add(address)
        elif ack.seq_no in self._repeated_pings:
            self._forget_unanswered(self._repeated_pings[ack.seq_no])
        elif (timed := self._timed_pings.pop(ack.seq_no, None)) is not None:
            timed.round_trip = now - timed.sent

    def on_nack(self, nack: Nack) -> None:
        """A helper got no response, either."""
        probe = self._probe
        if probe is not None and nack.seq_no == probe.number:
            probe.nacks = min(probe.nacks + 1, probe.nacks_expected)

    def _end(self, probe: Probe, now: float) -> None:
        """End a probe that got no ack by packet in time. Suspect the member, unless it responded over a stream."""
        if self._probe is not probe:
            return
        self._probe = None
        node, name = self._node, probe.member.name
        node.emit(Probed(now - probe.sent))
        if probe.by_stream:
            node.membership.awareness.change(-1)
            how = "answers over TCP but not over UDP" if node.uses_udp else "responds to streams but not to packets"
            node.emit(LogLine(f"Member {how}, check the network node={name}", True))
            return
        node.membership.awareness.change(probe.missing_nacks)
        node.emit(LogLine(f"Suspecting member, no ping got a response node={name}", False))
        node.membership.suspect(Suspect(from_=node.name, incarnation=probe.member.incarnation, node=name), now)

    # ---- being probed ----

    def on_ping(self, ping: Ping, sender: Address) -> None:
        """Respond to a ping."""
        node = self._node
        if ping.node not in ("", node.name):
            node.emit(LogLine(f"Ignored a ping for another node={ping.node}", False))
            return
        ack = Ack(payload=node.delegate.ack_payload(), seq_no=ping.seq_no)
        if ping.source_addr and not ping.source_node:  # see time_ping
            node.emit(SendPacket(_source(ping, sender), write_message(ack), False, ""))
        else:
            node.send(_source(ping, sender), write_message(ack), ping.source_node)

    def on_indirect_ping(self, request: IndirectPing, sender: Address, now: float) -> None:
        """Ping the target for another member."""
        if len(self._relays) >= RELAYS_MAX:
            return
        node, number = self._node, self._next_sequence()
        self._relays[number] = RelayedPing(_source(request, sender), request.seq_no, request.source_node)
        ping = write_message(self._ping(number, request.node))
        node.send((request.target, request.port or node.me.port), ping, request.node)
        if request.nack:
            node.alarms.set(now + node.timing.probe_timeout * _NACK_SHARE, lambda _: self._send_nack(number))
        # A late response is still useful to a member with a longer timeout.
        node.alarms.set(now + node.timing.probe_interval, lambda _: self._relays.pop(number, None))

    def _send_nack(self, number: int) -> None:
        relay = self._relays.get(number)
        if relay is not None:
            self._node.send(relay.requester, write_message(Nack(seq_no=relay.number)), relay.name)

    def _ping(self, number: int, name: str) -> Ping:
        me = self._node.me
        return Ping(node=name, seq_no=number, source_addr=me.addr, source_node=me.name, source_port=me.port)

    def _next_sequence(self) -> int:
        self._sequence = self._sequence % _UINT32_MAX + 1
        return self._sequence


def tick_after(now: float, phase: float, interval: float) -> float:
    """The next tick of a clock that started at C{phase}. Missed ticks are skipped."""
    ticks = floor((now - phase) / interval) + 1
    tick = phase + ticks * interval
    return tick if tick > now else phase + (ticks + 1) * interval


def _source(message: Ping | IndirectPing, sender: Address) -> Address:
    """The address for a response."""
    if message.source_addr and message.source_port:
        return message.source_addr, message.source_port
    return sender
