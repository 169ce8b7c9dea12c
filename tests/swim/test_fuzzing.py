"""Attacks on a gossip pool: the packets of tests.swim.fuzzing, and limits on what a node stores and sends."""

from random import Random

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.swim.fuzzing import LABEL, Target, attack, census
from tests.swim.hostile import VSN
from txconsul.basics.steps import finish
from txconsul.serf.messages import Query, RelayAddress, RelayHeader, UserEventMessage, write, write_relay
from txconsul.swim import membership_state
from txconsul.swim.keyring import KEYS_MAX, BadKey, Keyring
from txconsul.swim.messages import Alive, NodeState, Suspect, User, write_message
from txconsul.swim.packet import Wrapping
from txconsul.swim.stream import PushPull, write_stream

STRANGER = Wrapping(LABEL, Keyring([b"another key, 16b"]), entropy=bytes)


class FuzzingTests(SynchronousTestCase):
    """Errors in fields, lengths and layers, in packets that are encrypted again."""

    @slow
    def test_packets(self) -> None:
        """
        Handling 4,000 fuzzed inputs logs no error. Each decoder accepts some of them, and the main decoders also refuse
        some.
        """
        random = Random(1)
        targets = [Target(random, secret=secret) for secret in (False, True)]
        with census() as counts:
            attack(targets, 4000)
        self.assertEqual(self.flushLoggedErrors(), [])
        for name in ("key", "compression", "compound", "serf message", "serf relay", "serf state", "tags", "stream"):
            self.assertGreater(counts[name] - counts[f"{name}: refused"], 20, name)
            self.assertGreater(counts[f"{name}: refused"], 0, name)
        for name in ("coordinate", "conflict answer", "key message"):
            self.assertGreater(counts[name], counts[f"{name}: refused"], name)
        for target in targets:
            self.assertGreater(target.alive, 1)


class StrangerTests(SynchronousTestCase):
    """Nodes without the pool's key."""

    def test_wrongKey(self) -> None:
        """A node with a wrong key, or none, can neither join nor read, by packet or by stream."""
        target = Target(Random(1), secret=True)
        known = len(target.pool.core.members)
        me = Alive(addr=bytes([10, 0, 0, 77]), incarnation=1, node="stranger", port=7946, vsn=VSN)
        node = NodeState(addr=me.addr, incarnation=1, name="stranger", port=7946, vsn=VSN)
        for wrapping in (STRANGER, Wrapping(LABEL, entropy=bytes), Wrapping(b"other", STRANGER.keyring, entropy=bytes)):
            target.packet(wrapping.seal(write_message(me)))
            answer = target.say(finish(write_stream(PushPull(True, [node], b""), wrapping, compress=True)))
            self.assertNotIn(b"peer-1", answer)
        self.assertEqual(len(target.pool.core.members), known)
        target.packet(target.wrapping.seal(write_message(me)))
        self.assertEqual(len(target.pool.core.members), known + 1)


class BoundTests(SynchronousTestCase):
    """Limits on what others can make a node store or send."""

    def setUp(self) -> None:
        self.target = Target(Random(1), secret=False)
        self.core = self.target.pool.core

    def hear(self, message: bytes) -> None:
        """Receive a message in a packet."""
        self.target.packet(self.target.wrapping.seal(message))

    def test_members(self) -> None:
        """A node that hears of 40 new members stores no more than C{MEMBERS_MAX}, which is 20 here."""
        self.patch(membership_state, "MEMBERS_MAX", 20)
        for number in range(40):
            self.hear(write_message(Alive(addr=bytes(4), incarnation=1, node=f"made-up-{number}", port=1, vsn=VSN)))
        self.assertEqual(len(self.core.swim.members), 20)

    def test_suspicions(self) -> None:
        """Almost 200 suspicions of one member, each of them refuted, leave fewer than 10 additional timers."""
        alarms = self.core.swim.alarms._heap
        before = len(alarms)
        for number in range(2, 200):
            me = bytes([10, 0, 0, 1])
            self.hear(write_message(Suspect(from_="peer-2", incarnation=number - 1, node="peer-1")))
            self.hear(write_message(Alive(addr=me, incarnation=number, node="peer-1", port=7946, vsn=VSN)))
        self.assertLess(len(alarms) - before, 10)

    def test_places(self) -> None:
        """
        Queries and relayed messages with invalid destination addresses log no error, and the node still sends packets
        afterwards.
        """
        sent = Query(addr=bytes(4), flags=1, id=1, l_time=5, name="who", port=0, source_node="peer-1")
        for query in (sent, Query(addr=bytes(15) + b"\1", flags=1, id=2, l_time=5, name="who", port=1)):
            self.hear(write_message(User(payload=write(query))))
        for ip, port in ((b"123", 1), (b"", 1), (bytes(4), -1), (bytes(4), 1 << 16), (bytes(4), 0)):
            relay = write_relay(RelayHeader(dest_addr=RelayAddress(ip=ip, port=port)), b"\x01")
            self.hear(write_message(User(payload=relay)))
        self.assertEqual(self.flushLoggedErrors(), [])
        packets = self.target.packets
        self.hear(write_message(Alive(addr=bytes(4), incarnation=1, node="one-more", port=1, vsn=VSN)))
        self.target.network.clock.advance(1.0)
        self.assertGreater(self.target.packets, packets)

    def test_conflictAboutOldMember(self) -> None:
        """A node answers a query about a member with incomplete versions."""
        self.hear(write_message(Alive(addr=bytes(4), incarnation=1, node="old", port=1, vsn=b"")))
        packets = self.target.packets
        asked = Query(addr=bytes([10, 0, 0, 1]), id=1, l_time=5, name="_serf_conflict", payload=b"old", port=7946)
        self.hear(write_message(User(payload=write(asked))))
        self.assertEqual(self.target.packets, packets + 1)

    @slow
    def test_events(self) -> None:
        """The total size of stored events is limited; one that is too long for a packet is not forwarded."""
        for number in range(2000):
            event = UserEventMessage(l_time=1 + number // 100, name=str(number), payload=bytes(9000))
            self.hear(write_message(User(payload=write(event))))
        self.assertLess(len(write(self.core.state())), 9 << 20)
        self.assertEqual([len(queue) for queue in self.core.queues], [0, 0, 0])
        self.hear(write_message(User(payload=write(UserEventMessage(l_time=600, name="big", payload=bytes(1 << 15))))))
        self.assertNotIn("big", str(self.core.state()))

    @slow
    def test_queues(self) -> None:
        """
        During a flood of user events, their broadcast queue is cut to at most twice C{queue_min} without waiting for a
        timer.
        """
        most = self.core.settings.queue_min
        for number in range(2 * most + 50):
            event = UserEventMessage(l_time=1 + number // 400, name=str(number), payload=b"")
            self.core._on_message(write(event), 0.0)
        self.assertLessEqual(len(self.core.queues[2]), 2 * most)

    def test_keys(self) -> None:
        """A keyring with C{KEYS_MAX} keys refuses a new key, but still accepts a key that it already has."""
        ring = Keyring([number.to_bytes(16, "big") for number in range(KEYS_MAX)])
        self.assertRaises(BadKey, ring.install, bytes(24))
        ring.install(bytes(16))
