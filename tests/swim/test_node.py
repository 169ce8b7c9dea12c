"""A single SWIM node: its view of members, and its messages."""

from collections.abc import Sequence
from random import Random

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests.swim.pool import VSN
from txconsul.basics.steps import Steps
from txconsul.swim import probing
from txconsul.swim.delegate import SwimHooks
from txconsul.swim.members import Address, SwimMember, pack_address
from txconsul.swim.membership_state import INCARNATION_MAX
from txconsul.swim.messages import (
    Ack,
    Alive,
    Dead,
    ErrorMessage,
    IndirectPing,
    MemberState,
    Message,
    Nack,
    NodeState,
    Ping,
    Suspect,
    User,
)
from txconsul.swim.node import MERGES_MAX, SwimNode
from txconsul.swim.outputs import (
    Exchanged,
    LogLine,
    MemberChange,
    MemberChanged,
    NameConflict,
    Output,
    Ponged,
    SendPacket,
    Sent,
    StreamRequest,
    UserMessage,
    UserState,
)
from txconsul.swim.packet import Wrapping
from txconsul.swim.stream import STEP_NODES, PushPull
from txconsul.swim.timing import LAN, GossipTiming

HOME: Address = (b"\x0a\0\0\1", 8301)
THERE: Address = (b"\x0a\0\0\2", 8301)
ELSEWHERE: Address = (b"\x0a\0\0\3", 8301)


def alive(
    name: str = "b", incarnation: int = 1, address: Address = THERE, meta: bytes = b"", vsn: bytes = VSN
) -> Alive:
    """Return an alive message."""
    return Alive(addr=address[0], incarnation=incarnation, meta=meta, node=name, port=address[1], vsn=vsn)


def state_of(said: Alive, state: MemberState = MemberState.ALIVE) -> NodeState:
    """Return the same for a state exchange."""
    return NodeState(
        addr=said.addr,
        incarnation=said.incarnation,
        meta=said.meta,
        name=said.node,
        port=said.port,
        state=int(state),
        vsn=said.vsn,
    )


class NodeCase(SynchronousTestCase):
    """One node, "a", with messages from the test."""

    def setUp(self) -> None:
        self.now = 100.0
        self.node = self.make()
        self.out()

    def make(self, timing: GossipTiming = LAN, delegate: SwimHooks | None = None) -> SwimNode:
        """Create the node."""
        return SwimNode(
            "a",
            HOME,
            meta=b"mine",
            vsn=VSN,
            timing=timing,
            random=Random(5),
            delegate=delegate or SwimHooks(),
            now=self.now,
        )

    def hear(self, *messages: Message, sender: Address = THERE) -> list[Output]:
        """Receive messages, and return the node's outputs."""
        for message in messages:
            self.node.receive(message, sender, self.now)
        return self.out()

    def out(self) -> list[Output]:
        """Return the node's outputs."""
        return self.node.take_output()

    def until(self, seconds: float) -> list[Output]:
        """Return the node's outputs during some seconds without messages."""
        end, said = self.now + seconds, list[Output]()
        while (deadline := self.node.next_deadline()) is not None and deadline <= end:
            self.now = max(self.now, deadline)
            self.node.wake(self.now)
            said += self.out()
        self.now = end
        return said

    def of[T](self, outputs: Sequence[Output], kind: type[T]) -> list[T]:
        """Return the outputs of one type."""
        return [one for one in outputs if isinstance(one, kind)]

    def messages[T](self, outputs: Sequence[Output], kind: type[T]) -> list[tuple[Address, T]]:
        """Return the messages of one type in packets, with their destinations."""
        opened = [(one.to, Wrapping(entropy=bytes).open(one.data)) for one in self.of(outputs, SendPacket)]
        return [(to, message) for to, packet in opened for message in packet.messages if isinstance(message, kind)]

    def state(self, name: str = "b") -> tuple[MemberState, int] | None:
        """Return the state and incarnation of a member."""
        member = self.node.members.get(name)
        return None if member is None else (member.state, member.incarnation)


class BeliefTests(NodeCase):
    """The precedence of messages: docs/internals/wire/gossip.md, section 3.1."""

    def test_newMember(self) -> None:
        """An alive message about an unknown member is reported as a join, and the node passes it on by gossip."""
        changed = self.of(self.hear(alive(meta=b"m")), MemberChanged)
        self.assertEqual(
            [(one.change, one.member.name, one.member.meta) for one in changed], [(MemberChange.JOINED, "b", b"m")]
        )
        broadcast = [message for _, message in self.messages(self.until(0.3), Alive)]
        self.assertEqual({one.node for one in broadcast}, {"a", "b"})

    def test_incarnations(self) -> None:
        """A message with an older incarnation has no effect; with the same incarnation, it depends on the states."""
        begin = [alive(incarnation=5)]
        suspected = [*begin, Suspect(from_="c", incarnation=5, node="b")]
        dead = [*begin, Dead(from_="c", incarnation=5, node="b")]
        for heard, said, state in (
            (begin, Suspect(from_="c", incarnation=4, node="b"), (MemberState.ALIVE, 5)),
            (begin, Suspect(from_="c", incarnation=5, node="b"), (MemberState.SUSPECT, 5)),
            (begin, Suspect(from_="c", incarnation=6, node="b"), (MemberState.SUSPECT, 6)),
            (begin, Dead(from_="c", incarnation=4, node="b"), (MemberState.ALIVE, 5)),
            (begin, Dead(from_="c", incarnation=5, node="b"), (MemberState.DEAD, 5)),
            (begin, Dead(from_="b", incarnation=5, node="b"), (MemberState.LEFT, 5)),
            (suspected, alive(incarnation=5), (MemberState.SUSPECT, 5)),
            (suspected, alive(incarnation=6), (MemberState.ALIVE, 6)),
            (suspected, Dead(from_="c", incarnation=5, node="b"), (MemberState.DEAD, 5)),
            (dead, alive(incarnation=5), (MemberState.DEAD, 5)),
            (dead, alive(incarnation=6), (MemberState.ALIVE, 6)),
            (dead, Suspect(from_="c", incarnation=9, node="b"), (MemberState.DEAD, 5)),
            (dead, Dead(from_="b", incarnation=9, node="b"), (MemberState.DEAD, 5)),
        ):
            self.node = self.make()
            self.hear(*heard, said)
            self.assertEqual(self.state(), state, (heard, said))

    def test_unknown(self) -> None:
        """Messages about unknown members are ignored."""
        self.hear(Suspect(from_="c", incarnation=1, node="b"), Dead(from_="c", incarnation=1, node="b"))
        self.assertIs(self.state(), None)

    def test_update(self) -> None:
        """A member with new metadata is updated; one with the same metadata is not."""
        self.hear(alive(incarnation=1, meta=b"one"))
        outputs = self.hear(alive(incarnation=2, meta=b"two"), alive(incarnation=3, meta=b"two"))
        self.assertEqual([one.change for one in self.of(outputs, MemberChanged)], [MemberChange.UPDATED])
        self.assertEqual(self.state(), (MemberState.ALIVE, 3))

    def test_comesBack(self) -> None:
        """
        A member that was declared dead and is alive again is reported as gone and then as joined. A suspected member
        that is alive again is not reported.
        """
        self.hear(alive(), Suspect(from_="c", incarnation=1, node="b"))
        self.assertEqual(self.of(self.hear(alive(incarnation=2)), MemberChanged), [])
        gone = self.of(self.hear(Dead(from_="c", incarnation=2, node="b")), MemberChanged)
        back = self.of(self.hear(alive(incarnation=3)), MemberChanged)
        self.assertEqual([one.change for one in gone + back], [MemberChange.GONE, MemberChange.JOINED])

    def test_nameTaken(self) -> None:
        """A name belongs to its first member: another node with that name is a conflict, whatever its incarnation."""
        self.hear(alive())
        outputs = self.hear(alive(incarnation=7, address=ELSEWHERE))
        conflict = self.of(outputs, NameConflict)[0]
        self.assertEqual((conflict.known.address, conflict.other.address), (THERE, ELSEWHERE))
        self.assertEqual(self.state(), (MemberState.ALIVE, 1))

    def test_nameFree(self) -> None:
        """A name is free when its member has left, or has been dead for the configured time."""
        for timing, said, seconds, moved in (
            (LAN, Dead(from_="b", incarnation=1, node="b"), 0, True),
            (LAN, Dead(from_="c", incarnation=1, node="b"), 20, False),
            (GossipTiming(dead_node_reclaim_time=30), Dead(from_="c", incarnation=1, node="b"), 20, False),
            (GossipTiming(dead_node_reclaim_time=10), Dead(from_="c", incarnation=1, node="b"), 20, True),
        ):
            self.node = self.make(timing)
            self.hear(alive(), said)
            self.now += seconds
            self.hear(alive(address=ELSEWHERE))
            member = self.node.members.get("b")
            assert member is not None
            self.assertEqual(member.address == ELSEWHERE and member.state is MemberState.ALIVE, moved, (timing, said))

    def test_impossibleVersions(self) -> None:
        """A member whose minimum version is above its maximum is refused."""
        outputs = self.hear(alive(vsn=bytes([3, 2, 2, 2, 5, 4])), alive(vsn=bytes(6)))
        self.assertEqual((len(self.of(outputs, LogLine)), self.state()), (2, None))

    def test_refused(self) -> None:
        """If the hook C{refuse_alive} gives a reason, the alive message is ignored and the reason is logged."""

        class Picky(SwimHooks):
            def refuse_alive(self, member: SwimMember) -> str:
                return "too fat" if member.meta == b"fat" else ""

        self.node = self.make(delegate=Picky())
        self.hear(alive(meta=b"slim"))
        problems = self.of(self.hear(alive(incarnation=2, meta=b"fat")), LogLine)
        self.assertIn("too fat", problems[0].text)
        self.assertEqual(self.state(), (MemberState.ALIVE, 1))


class DefenceTests(NodeCase):
    """SWIM 4.2: only a member itself increases its incarnation."""

    def defended(self, *messages: Message) -> list[int]:
        """Return the incarnations of the node's own alive messages, in order."""
        self.hear(alive())
        outputs = self.hear(*messages) + self.until(1.0)
        broadcast = [message.incarnation for _, message in self.messages(outputs, Alive) if message.node == "a"]
        return sorted(set(broadcast))

    def test_suspected(self) -> None:
        """
        A node that hears that it is suspected or dead, or hears a wrong alive message about itself, broadcasts that it
        is alive with a higher incarnation. Each refutation raises its health score by one.
        """
        for said, incarnation in (
            (Suspect(from_="b", incarnation=1, node="a"), 2),
            (Suspect(from_="b", incarnation=9, node="a"), 10),
            (Dead(from_="b", incarnation=1, node="a"), 2),
            (Dead(from_="a", incarnation=4, node="a"), 5),
            (alive("a", 1, HOME, b"not mine"), 2),
            (alive("a", 7, HOME, b"mine"), 8),
        ):
            self.node = self.make()
            self.assertEqual(self.defended(said), [incarnation], said)
            self.assertEqual(self.state("a"), (MemberState.ALIVE, incarnation))
            self.assertEqual(self.node.health_score, 1)

    def test_nothingToDefend(self) -> None:
        """
        A node keeps its incarnation and health score if it hears an outdated suspicion of itself, or one of its own
        alive messages.
        """
        self.node.change_meta(b"other", self.now)
        for said in (Suspect(from_="b", incarnation=1, node="a"), alive("a", 2, HOME, b"other"), alive("a", 1, HOME)):
            self.hear(said)
            self.assertEqual((self.state("a"), self.node.health_score), ((MemberState.ALIVE, 2), 0), said)

    def test_largestIncarnation(self) -> None:
        """A suspicion with the maximum incarnation cannot be refuted. This is reported, without other effects."""
        outputs = self.hear(Suspect(from_="b", incarnation=INCARNATION_MAX, node="a"))
        self.assertTrue(self.of(outputs, LogLine)[0].severe)
        self.assertEqual(self.state("a"), (MemberState.ALIVE, INCARNATION_MAX))

    def test_leaving(self) -> None:
        """
        A leaving node broadcasts its departure, does not refute an alive message about itself, and reports when the
        broadcast is complete.
        """
        self.hear(alive())
        self.node.leave(self.now, "gone")
        outputs = self.hear(alive("a", 9, HOME)) + self.until(5.0)
        broadcast = {message for _, message in self.messages(outputs, Dead)}
        self.assertEqual(broadcast, {Dead(from_="a", incarnation=1, node="a")})
        self.assertEqual(self.of(outputs, Sent), [Sent("gone")])
        self.assertEqual((self.state("a"), self.node.is_leaving), ((MemberState.LEFT, 1), True))


class ProbeTests(NodeCase):
    """SWIM 4.1, and what Lifeguard adds."""

    def pinged(self) -> tuple[Ping, float]:
        """Wait until the node pings "b", and answer other pings. @return: the ping, and the time when it was sent."""
        while True:
            deadline = self.node.next_deadline()
            assert deadline is not None
            for to, ping in self.messages(self.until(deadline - self.now), Ping):
                if to == THERE:
                    return ping, self.now
                self.hear(Ack(seq_no=ping.seq_no))

    def test_answered(self) -> None:
        """
        A direct response to a ping is reported with its round trip time and payload, and no indirect ping follows.
        """
        self.hear(alive())
        ping, sent = self.pinged()
        self.assertEqual((ping.node, ping.source_node, ping.source_addr, ping.source_port), ("b", "a", *HOME))
        self.now += 0.25
        answer = self.of(self.hear(Ack(payload=b"here", seq_no=ping.seq_no)), Ponged)[0]
        self.assertEqual((answer.member.name, answer.rtt, answer.payload), ("b", self.now - sent, b"here"))
        self.assertEqual(self.messages(self.until(0.7), IndirectPing), [])

    def test_helpers(self) -> None:
        """
        If a ping gets no response, the node asks three other members to ping the target, and also pings it over a
        stream. A late response keeps the target alive, but is not reported as a round trip.
        """
        self.hear(alive("b"), *(alive(name, 1, (b"\x0a\0\1" + name.encode(), 8301)) for name in "cdefg"))
        ping, _ = self.pinged()
        outputs = self.until(0.5)
        asked = self.messages(outputs, IndirectPing)
        self.assertEqual(len({to for to, _ in asked}), 3)
        self.assertEqual(
            {(one.node, one.target, one.port, one.seq_no, one.nack) for _, one in asked},
            {("b", *THERE, ping.seq_no, True)},
        )
        stream = self.of(outputs, StreamRequest)[0]
        self.assertEqual((stream.to, stream.message), (THERE, ping))
        self.assertEqual(self.of(self.hear(Ack(seq_no=ping.seq_no)), Ponged), [])
        self.until(0.4)
        self.assertEqual(self.state(), (MemberState.ALIVE, 1))

    def test_suspected(self) -> None:
        """A member that answers no ping is suspected, and is declared dead after the suspicion timeout of 4 seconds."""
        self.hear(alive())
        self.pinged()
        self.until(1.0)
        self.assertEqual(self.state(), (MemberState.SUSPECT, 1))
        self.until(3.9)
        self.assertEqual(self.state(), (MemberState.SUSPECT, 1))
        gone = self.of(self.until(0.2), MemberChanged)
        self.assertEqual([(one.change, one.member.state) for one in gone], [(MemberChange.GONE, MemberState.DEAD)])

    def test_suspectHearsOfIt(self) -> None:
        """The next ping to a suspected member contains the suspicion, so that it can refute it immediately."""
        self.hear(alive(), Suspect(from_="c", incarnation=1, node="b"))
        while True:
            outputs = self.until(0.1)
            for to, _ in self.messages(outputs, Ping):
                broadcast = [message for where, message in self.messages(outputs, Suspect) if where == to]
                self.assertIn(Suspect(from_="a", incarnation=1, node="b"), broadcast)
                return

    def test_onlyByStream(self) -> None:
        """A member that responds only over a stream is not suspected, but a warning is reported."""
        self.hear(alive())
        ping, _ = self.pinged()
        request = self.of(self.until(0.5), StreamRequest)[0]
        self.node.answered(request.number, Ack(seq_no=ping.seq_no), self.now)
        problems = self.of(self.until(0.6), LogLine)
        self.assertEqual([one.severe for one in problems], [True])
        self.assertEqual(self.state(), (MemberState.ALIVE, 1))

    def test_nacks(self) -> None:
        """
        If a probe fails and only one of the two helping members sends a nack (negative response), the node's health
        score rises to 1. The next unanswered probe then does not lead to a suspicion within 1.9 seconds.
        """
        self.hear(alive("b"), *(alive(name, 1, (b"\x0a\0\1" + name.encode(), 8301)) for name in "cd"))
        ping, _ = self.pinged()
        self.until(0.6)
        self.hear(Nack(seq_no=ping.seq_no), Nack(seq_no=ping.seq_no + 1))
        self.until(0.5)
        self.assertEqual(self.node.health_score, 1)
        # A successful probe of another member would lower the score again.
        self.hear(alive("b", 2), *(Dead(from_=name, incarnation=1, node=name) for name in "cd"))
        _, begin = self.pinged()
        self.until(begin + 1.9 - self.now)
        self.assertEqual(self.state(), (MemberState.ALIVE, 2))

    def test_answers(self) -> None:
        """The response to a ping goes to the address in it, or to its sender; a ping for another node is ignored."""

        class Placed(SwimHooks):
            def ack_payload(self) -> bytes:
                return b"here"

        self.node = self.make(delegate=Placed())
        self.out()
        answers = self.messages(self.hear(Ping(node="a", seq_no=4)), Ack)
        self.assertEqual(answers, [(THERE, Ack(payload=b"here", seq_no=4))])
        ping = Ping(node="a", seq_no=5, source_addr=ELSEWHERE[0], source_node="c", source_port=ELSEWHERE[1])
        self.assertEqual(self.messages(self.hear(ping), Ack), [(ELSEWHERE, Ack(payload=b"here", seq_no=5))])
        self.assertEqual(self.messages(self.hear(Ping(node="z", seq_no=6)), Ack), [])
        self.assertEqual(len(self.messages(self.hear(Ping(seq_no=7)), Ack)), 1)

    def ask(self, nack: bool = True) -> tuple[Ping, list[Output]]:
        """A node at THERE requests an indirect ping of a member at ELSEWHERE."""
        request = IndirectPing(nack=nack, node="c", port=ELSEWHERE[1], seq_no=77, target=ELSEWHERE[0])
        outputs = self.hear(request)
        [(to, ping)] = self.messages(outputs, Ping)
        self.assertEqual(to, ELSEWHERE)
        return ping, outputs

    def test_helps(self) -> None:
        """For an indirect ping, the member's response is forwarded with the number of the request."""
        ping, _ = self.ask()
        self.assertEqual(
            self.messages(self.hear(Ack(payload=b"x", seq_no=ping.seq_no)), Ack), [(THERE, Ack(seq_no=77))]
        )
        self.assertEqual(self.messages(self.hear(Ack(seq_no=ping.seq_no)), Ack), [])
        self.assertEqual(self.messages(self.until(2.0), Nack), [])

    def test_helpsInVain(self) -> None:
        """
        If a node pings a member for another node and gets no response, it sends a nack only if one was requested. A
        late response is still forwarded.
        """
        ping, _ = self.ask()
        self.assertEqual(self.messages(self.until(0.6), Nack), [(THERE, Nack(seq_no=77))])
        self.assertEqual(len(self.messages(self.hear(Ack(seq_no=ping.seq_no)), Ack)), 1)
        self.ask(nack=False)
        self.assertEqual(self.messages(self.until(2.0), Nack), [])

    def test_helpIsBounded(self) -> None:
        """The number of pending indirect pings is limited, and all expire."""
        self.patch(probing, "RELAYS_MAX", 3)
        for number in range(10):
            self.hear(IndirectPing(node="c", port=1, seq_no=number, target=ELSEWHERE[0]))
        self.assertEqual(len(self.node._prober._relays), 3)
        self.until(1.5)
        self.assertEqual(len(self.node._prober._relays), 0)

    def test_forgets(self) -> None:
        """A dead member is still in the list of members after 25 seconds, and is removed by 55 seconds."""
        self.hear(alive("b"), alive("c", 1, ELSEWHERE), Dead(from_="c", incarnation=1, node="b"))
        self.until(25.0)
        self.assertIsNot(self.state("b"), None)
        self.until(30.0)
        self.assertIs(self.state("b"), None)


class ExchangeTests(NodeCase):
    """State exchanges."""

    def test_joins(self) -> None:
        """A node joins a pool by a state exchange with one of its members."""
        number = self.node.exchange(THERE, self.now, join=True)
        request = self.of(self.out(), StreamRequest)[0]
        assert isinstance(request.message, PushPull)
        self.assertEqual((request.number, request.to, request.message.join), (number, THERE, True))
        self.assertEqual([one.name for one in request.message.nodes], ["a"])
        answer = PushPull(True, [state_of(alive("b")), state_of(alive("c", 4, ELSEWHERE))], b"above")
        self.node.answered(number, answer, self.now)
        outputs = self.out()
        self.assertEqual(self.of(outputs, Exchanged), [Exchanged(number, THERE, "")])
        self.assertEqual(self.of(outputs, UserState), [UserState(b"above", True, number)])
        self.assertEqual((self.state("b"), self.state("c")), ((MemberState.ALIVE, 1), (MemberState.ALIVE, 4)))

    def test_large(self) -> None:
        """A large state is merged in steps. The user state and the end of the exchange follow the last one."""
        self.node = self.make(GossipTiming(probe_interval=0, gossip_interval=0, push_pull_interval=0))
        nodes = [state_of(alive(f"n{number}")) for number in range(5 * STEP_NODES)]
        number = self.node.exchange(THERE, self.now, join=True)
        self.node.answered(number, PushPull(True, nodes, b"above"), self.now)
        self.out()
        turns = []
        while (deadline := self.node.next_deadline()) is not None:
            self.node.wake(deadline)
            turns.append(self.out())
        self.assertEqual([len(self.of(outputs, MemberChanged)) for outputs in turns], [STEP_NODES] * 5 + [0])
        self.assertEqual(turns[-1], [UserState(b"above", True, number), Exchanged(number, THERE, "")])

    def test_tooManyLarge(self) -> None:
        """
        While C{MERGES_MAX} large states wait to be merged, another state exchange is answered with an error. Once they
        are merged, exchanges are accepted again.
        """
        request = PushPull(True, [state_of(alive(f"n{number}")) for number in range(STEP_NODES + 1)], b"")
        responses = [type(self.node.serve(request, self.now)) for _ in range(MERGES_MAX + 1)]
        self.assertEqual(responses, [PushPull] * MERGES_MAX + [ErrorMessage])
        self.until(0.5)
        self.assertIsInstance(self.node.serve(request, self.now), PushPull)

    def test_fails(self) -> None:
        """A state exchange fails without a response, with another response, or with a refusal."""
        for act in (
            lambda number: self.node.failed(number, "connection refused", self.now),
            lambda number: self.node.answered(number, Ack(), self.now),
            lambda number: self.node.answered(number, ErrorMessage(error="go away"), self.now),
        ):
            number = self.node.exchange(THERE, self.now, join=True)
            act(number)
            [ended] = self.of(self.out(), Exchanged)
            self.assertTrue(ended.problem)

    def test_serves(self) -> None:
        """
        A node answers a state exchange with the members that it knew before, and then adds the members of the request.
        """
        self.hear(alive("c", 4, ELSEWHERE))
        answer = self.node.serve(PushPull(False, [state_of(alive("b")), self.node.me], b""), self.now)
        assert isinstance(answer, PushPull)
        self.assertEqual({one.name for one in answer.nodes}, {"a", "c"})
        self.assertEqual(self.state("b"), (MemberState.ALIVE, 1))

    def test_forEarlierOwner(self) -> None:
        """A periodic state exchange that does not list this node gets an error, and nothing of it is merged."""
        nodes = [state_of(alive("b")), state_of(alive("earlier", address=HOME))]
        self.assertIsInstance(self.node.serve(PushPull(False, nodes, b"above"), self.now), ErrorMessage)
        self.assertEqual((self.state("b"), self.of(self.out(), UserState)), (None, []))

    def test_joinOrLook(self) -> None:
        """A join and an empty list get this node's state, although they do not list it."""
        for request in (PushPull(True, [state_of(alive("b"))], b""), PushPull(False, [], b"")):
            self.assertIsInstance(self.node.serve(request, self.now), PushPull)

    def test_theirDead(self) -> None:
        """
        In a state exchange, a member that the other side lists as dead becomes only suspected, while one that it lists
        as left is marked as left.
        """
        self.hear(alive("b"), alive("c", 1, ELSEWHERE))
        broadcast = [state_of(alive("b"), MemberState.DEAD), state_of(alive("c", 1, ELSEWHERE), MemberState.LEFT)]
        self.node.serve(PushPull(False, [*broadcast, self.node.me], b""), self.now)
        self.assertEqual((self.state("b"), self.state("c")), ((MemberState.SUSPECT, 1), (MemberState.LEFT, 1)))

    def test_versionsClash(self) -> None:
        """Pools with different protocol versions cannot be joined."""
        stranger = state_of(alive("b", vsn=bytes([3, 5, 3, 2, 5, 4])))
        self.node.serve(PushPull(True, [stranger], b""), self.now)
        [problem] = self.of(self.out(), LogLine)
        self.assertIn("protocol version", problem.text)
        self.assertIs(self.state("b"), None)

    def test_refused(self) -> None:
        """
        The hook C{refuse_merge} can refuse the state of a joining node, but has no effect on a regular state exchange.
        """

        class Picky(SwimHooks):
            def refuse_merge(self, nodes: Sequence[NodeState]) -> Steps[str]:
                yield
                return "other datacenter"

        self.node = self.make(delegate=Picky())
        self.node.serve(PushPull(True, [state_of(alive())], b""), self.now)
        self.assertIs(self.state("b"), None)
        self.node.serve(PushPull(False, [state_of(alive()), self.node.me], b""), self.now)
        self.assertEqual(self.state("b"), (MemberState.ALIVE, 1))

    def test_periodically(self) -> None:
        """A state exchange with a random member takes place at intervals."""
        self.node = self.make(GossipTiming(probe_interval=0))
        self.hear(alive())
        asked = [one for one in self.of(self.until(70.0), StreamRequest) if isinstance(one.message, PushPull)]
        self.assertTrue(1 <= len(asked) <= 3)

    def test_otherStreams(self) -> None:
        """
        Over a stream, a ping for this node is answered with its address, a ping for another node gets no answer, and a
        user message is delivered.
        """
        own = pack_address(self.node.members.get("a").address)
        self.assertEqual(self.node.serve(Ping(node="a", seq_no=3), self.now), Ack(seq_no=3, payload=own))
        self.assertIs(self.node.serve(Ping(node="z", seq_no=3), self.now), None)
        self.assertIs(self.node.serve(User(payload=b"hello"), self.now), None)
        self.assertEqual(self.of(self.out(), UserMessage), [UserMessage(b"hello")])


class TellingTests(NodeCase):
    """Packets, and the broadcasts in them."""

    def test_quiet(self) -> None:
        """A node with nothing to broadcast wakes fewer than 40 times in 10 seconds."""
        self.hear(alive())
        self.until(10.0)
        wakes = 0
        end = self.now + 10
        while (deadline := self.node.next_deadline()) is not None and deadline <= end:
            self.now = deadline
            self.node.wake(self.now)
            self.out()
            wakes += 1
        self.assertLess(wakes, 40)

    def test_layerAbove(self) -> None:
        """
        The response to a ping also carries the messages from the hook C{broadcasts}, which is offered less room than a
        whole packet.
        """

        class Talking(SwimHooks):
            rooms: list[int] = []

            def has_broadcasts(self) -> bool:
                return True

            def broadcasts(self, overhead: int, room: int) -> list[bytes]:
                self.rooms.append(room)
                return [b"\x08above"] if room > 10 else []

        self.node = self.make(delegate=Talking())
        self.hear(alive())
        outputs = self.hear(Ping(node="a", seq_no=4))
        self.assertEqual([message for _, message in self.messages(outputs, User)], [User(payload=b"above")])
        self.assertLess(max(Talking.rooms), LAN.packet_bytes)

    def test_packetsFit(self) -> None:
        """No packet exceeds the maximum size, however many broadcasts there are."""
        self.node = SwimNode(
            "a",
            HOME,
            meta=b"",
            vsn=VSN,
            timing=LAN,
            random=Random(1),
            delegate=SwimHooks(),
            now=self.now,
            overhead_bytes=29,
        )
        self.hear(*(alive(f"node-{number}", 1, (bytes([10, 1, 1, number]), 8301), b"m" * 200) for number in range(100)))
        outputs = self.until(3.0) + self.hear(Ping(node="a", seq_no=4))
        sizes = [len(one.data) + 29 + 5 for one in self.of(outputs, SendPacket)]
        self.assertLessEqual(max(sizes), LAN.packet_bytes)
        self.assertGreater(max(sizes), LAN.packet_bytes - 300)

    def test_users(self) -> None:
        """C{send_user} sends its payload in a packet, and a received user message is reported as a L{UserMessage}."""
        self.node.send_user(THERE, b"one")
        outputs = self.out()
        self.assertEqual([message for _, message in self.messages(outputs, User)], [User(payload=b"one")])
        self.assertEqual(self.of(self.hear(User(payload=b"three")), UserMessage), [UserMessage(b"three")])

    def test_metaIsBounded(self) -> None:
        """Setting a node's metadata to 513 bytes, one more than the limit, raises L{ValueError}."""
        self.assertRaises(ValueError, self.node.change_meta, bytes(513), self.now)


class AloneTests(NodeCase):
    """A node has a message about itself, and neither probes nor push/pulls."""

    def setUp(self) -> None:
        super().setUp()
        self.node = self.make(replace(LAN, probe_interval=0, push_pull_interval=0))

    def test_noTick(self) -> None:
        """A node that knows no other member has no timer, although it has a broadcast queued."""
        self.assertEqual((self.node.queued, self.node.next_deadline()), (1, None))

    def test_firstMember(self) -> None:
        """
        A node gossips its queued alive message to the first other member that it learns of, even if that member is
        declared dead.
        """
        self.hear(alive(), Dead(from_="c", incarnation=1, node="b"))
        self.assertIn((THERE, self.node.me.alive()), self.messages(self.until(LAN.gossip_interval), Alive))
