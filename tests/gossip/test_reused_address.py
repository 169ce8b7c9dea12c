"""Two pools stay apart when a node of one takes the address of a member of the other that has just stopped."""

from random import Random

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from txconsul.gossip.pool import GossipPool
from txconsul.net.memory import Wire
from txconsul.serf.settings import Settings
from txconsul.swim.messages import IndirectPing, Ping, write_message
from txconsul.swim.packet import compound
from txconsul.swim.timing import LAN, GossipTiming

REUSED = "10.0.0.3"


class ReusedAddressTests(SynchronousTestCase):
    """The pool of a1 and a2 still lists a3, whose address belongs to b2 of another pool now."""

    def prepare(self, timing: GossipTiming = LAN) -> None:
        self.clock, self.timing = Clock(), timing
        self.wire = Wire(self.clock, Random(1))
        self.a1, self.b1 = self.open("a1", "10.0.0.1"), self.open("b1", "10.0.0.9")
        self.a2, a3 = self.open("a2", "10.0.0.2", self.a1), self.open("a3", REUSED, self.a1)
        self.advance(5)
        a3.stopService()
        self.advance(0.1)
        self.b2 = self.open("b2", REUSED, self.b1)

    def open(self, name: str, host: str, seed: GossipPool | None = None) -> GossipPool:
        settings = Settings(timing=self.timing, reconnect_interval=3600)  # the rules for a reconnect are the agent's
        network = self.wire.hosts.get(host) or self.wire.host(host, host)
        pool = GossipPool(network, name, host=host, port=7946, settings=settings, random=Random(name))
        self.successResultOf(pool.open())
        self.addCleanup(pool.stopService)
        if seed is not None:
            pool.join(*seed.address)
        return pool

    def advance(self, seconds: float) -> None:
        self.clock.pump([0.05] * round(seconds / 0.05))

    def assertApart(self, seconds: float = 20) -> None:
        self.advance(seconds)
        names = [sorted(member.name for member in pool.core.members) for pool in (self.a1, self.a2, self.b1, self.b2)]
        self.assertEqual(names, [["a1", "a2", "a3"]] * 2 + [["b1", "b2"]] * 2)

    def test_gossip(self) -> None:
        """News for the earlier owner, of members or of user events, does not reach the other pool."""
        self.prepare()
        events: list[object] = []
        self.advance(0.1)
        self.b2.on_event = events.append
        self.a1.change_tags({"new": "tag"})
        self.a1.fire("deploy", b"", coalesce=False)
        self.assertApart()
        self.assertNotIn("deploy", str(events))

    def test_indirectPing(self) -> None:
        """The new owner pings nobody for the other pool, since its ping would carry its own pool's news."""
        self.prepare()
        addr, port = self.a2.core.swim.me.address
        request = write_message(IndirectPing(node="a2", port=port, seq_no=1, target=addr))
        self.a1.do(lambda node, now: node.swim.send(self.b2.core.swim.me.address, request, "a3"))
        self.assertApart()

    def test_pingWithNews(self) -> None:
        """News behind a ping for the earlier owner is dropped. Consul's pings have no other mark either."""
        self.prepare()
        news = self.a1.core.swim.me.alive()
        packet = compound([write_message(Ping(node="a3", seq_no=1)), write_message(news)])
        self.b2.receive_packet(packet, self.a1.address)
        self.assertApart()

    def test_pushPull(self) -> None:
        """Periodic push/pulls merge nothing, however long the earlier owner counts as alive."""
        self.prepare(GossipTiming(probe_interval=0, push_pull_interval=2))
        self.assertApart()
