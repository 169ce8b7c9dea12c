"""Which members a node probes while its pool changes."""

from random import Random

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests.swim.pool import VSN
from txconsul.swim.delegate import SwimHooks
from txconsul.swim.messages import Ack, Alive, Dead
from txconsul.swim.node import SwimNode
from txconsul.swim.outputs import Ponged
from txconsul.swim.timing import LAN

ADDRESS = bytes([10, 0, 0, 1]), 7946
TIMING = replace(LAN, gossip_interval=0, push_pull_interval=0, gossip_to_the_dead_time=0.5)


class ProbeTargetTests(SynchronousTestCase):
    """One node whose members all respond."""

    def setUp(self) -> None:
        self.now = 0
        self.node = SwimNode(
            "me", ADDRESS, meta=b"", vsn=VSN, timing=TIMING, random=Random(1), delegate=SwimHooks(), now=0.0
        )

    def add(self, prefix: str, count: int) -> list[str]:
        """Add members, and return their names."""
        names = [f"{prefix}-{number}" for number in range(count)]
        for name in names:
            alive = Alive(addr=ADDRESS[0], incarnation=1, meta=b"", node=name, port=ADDRESS[1], vsn=VSN)
            self.node.receive(alive, ADDRESS, self.now)
        return names

    def leave(self, names: list[str]) -> None:
        """Let members leave."""
        for name in names:
            self.node.receive(Dead(from_=name, incarnation=1, node=name), ADDRESS, self.now)

    def probe(self, periods: int) -> list[str]:
        """Advance the time, and return the names of the probed members."""
        for _ in range(periods):
            self.now += 1
            self.node.wake(self.now)
            self.node.receive(Ack(seq_no=self.now), ADDRESS, self.now)
        return [output.member.name for output in self.node.take_output() if isinstance(output, Ponged)]

    def share_of_new(self, old: int, new: int) -> float:
        """Add members during a round, and return their share of the next probes."""
        self.add("old", old)
        self.probe(10)
        names = self.add("new", new)
        return sum(name in names for name in self.probe(200)) / 200

    def test_newMembers(self) -> None:
        """Members that join during a round get their share of the probes at once."""
        self.assertApproximates(self.share_of_new(300, 300), 0.5, 0.1)

    def test_manyNewMembers(self) -> None:
        """New members get their share of the probes also if the pool outgrows the round's order."""
        self.assertApproximates(self.share_of_new(250, 750), 0.75, 0.1)

    def test_boundWhileOthersArrive(self) -> None:
        """No member is probed twice before all old ones were probed, while others arrive."""
        waiting, probed = set(self.add("old", 70)), list[str]()
        while not waiting.issubset(probed) and self.now < 256:
            self.add(f"new-{self.now}", 1)
            probed += self.probe(1)
        self.assertEqual((waiting - set(probed), len(set(probed))), (set(), len(probed)))

    def test_boundWhileOthersComeAndGo(self) -> None:
        """
        Each of 60 permanent members is probed within 120 probe periods, although two other members join and leave in
        each period.
        """
        waiting = set(self.add("old", 60))
        for _ in range(2 * 60):
            self.leave(self.add(f"new-{self.now}", 2))
            waiting -= set(self.probe(1))
        self.assertEqual(waiting, set())

    def test_forgetsWhileOthersArrive(self) -> None:
        """A gone member is forgotten, also if others arrive faster than they are probed."""
        self.add("old", 20)
        self.probe(1)
        self.leave(["old-0"])
        for _ in range(20):
            self.add(f"new-{self.now}", 3)
            self.probe(1)
        self.assertIsNone(self.node.members.get("old-0"))

    def test_sampleWithoutGoneMembers(self) -> None:
        """C{ping_sample} pings only one of three members if the other two have left."""
        self.leave(self.add("app", 3)[1:])
        self.assertEqual(len(self.node.ping_sample(self.now).pings), 1)
