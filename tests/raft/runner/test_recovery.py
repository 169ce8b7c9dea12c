"""Recovery of a group that has lost most of its servers, by an operator's configuration."""

from random import Random

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from simulation.network import Network
from tests.raft.runner.host import Host, Wish
from txconsul.errors import DiskFailed
from txconsul.testing.clock import SimulatedClock


class RecoveryTests(SynchronousTestCase):
    """Of the servers a, b and c, two are lost."""

    def setUp(self) -> None:
        self.clock = SimulatedClock()
        self.network = Network(self.clock, Random(1), lambda line: None)
        self.hosts = {id: Host(self.clock, self.network, id) for id in "abc"}
        for host in self.hosts.values():
            host.start("a", "b", "c")
        self.clock.advance(2.0)
        leader = next(host for host in self.hosts.values() if host.consensus.is_leader)
        self.left = next(host for host in self.hosts.values() if host is not leader)
        for _ in range(30):  # more than fit between two snapshots
            leader.consensus.propose(b"w")
        self.clock.advance(3.0)
        leader.consensus.propose(b"x")
        self.clock.advance(1.0)
        for host in self.hosts.values():
            host.crash()

    def start(self, host: Host, wish: Wish) -> Deferred[None]:
        """Start a server with a recovery configuration."""
        done = host.start(recovery=wish)
        self.clock.advance(2.0)
        return done

    def test_alone(self) -> None:
        """
        The remaining server becomes the leader with all its data; new servers get a snapshot and the new configuration.
        """
        wish = Wish(self.left.id)
        self.successResultOf(self.start(self.left, wish))
        self.assertTrue(self.left.consensus.is_leader)
        self.assertEqual(self.left.machine.words, [b"w"] * 30 + [b"x"])
        self.assertEqual((wish.uses, sorted(wish.latest)), (1, ["a", "b", "c"]))
        new = self.hosts["d"] = Host(self.clock, self.network, "d")
        new.start()
        self.left.consensus.add_voter("d", "d:8300")
        self.clock.advance(2.0)
        self.assertEqual(new.machine.words, self.left.machine.words)
        self.assertEqual({server.id for server in new.consensus.configuration.servers}, {self.left.id, "d"})
        self.left.crash()
        self.left.start()
        self.clock.advance(2.0)
        self.assertEqual(self.left.consensus.configuration, new.consensus.configuration)

    def test_several(self) -> None:
        """Several servers with the same recovery configuration elect a leader."""
        two = [host for host in self.hosts.values() if host.id != "a"]
        for host in two:
            host.start(recovery=Wish("b", "c"))
        self.clock.advance(3.0)
        self.assertEqual(sum(host.consensus.is_leader for host in two), 1)
        self.assertEqual([host.machine.words for host in two], [[b"w"] * 30 + [b"x"]] * 2)

    def test_differentEnds(self) -> None:
        """
        If a deposed leader with uncommitted entries is recovered together with its successor, both end with the
        successor's state.
        """
        for host in self.hosts.values():
            host.start()
        self.clock.advance(2.0)
        old = next(host for host in self.hosts.values() if host.consensus.is_leader)
        others = [host for host in self.hosts.values() if host is not old]
        self.network.cut([old.id], self.hosts)
        self.network.cut(self.hosts, [old.id])
        for _ in range(9):
            old.consensus.propose(b"nobody else's").addErrback(lambda _: None)
        self.clock.advance(3.0)
        new = next(host for host in others if host.consensus.is_leader)
        new.consensus.propose(b"y")
        self.clock.advance(0.5)
        for host in self.hosts.values():
            host.crash()
        self.network.heal()
        for host in (old, new):
            host.start(recovery=Wish(old.id, new.id))
        self.clock.advance(4.0)
        self.assertEqual(new.machine.words, [b"w"] * 30 + [b"x", b"y"])
        self.assertEqual(old.machine.words, new.machine.words)

    def test_interrupted(self) -> None:
        """If a recovery cannot be marked as done, it is repeated with the same result."""
        wish = Wish(self.left.id)
        wish.failing = True
        self.failureResultOf(self.start(self.left, wish), DiskFailed)
        self.left.crash()
        wish.failing = False
        self.successResultOf(self.start(self.left, wish))
        self.assertTrue(self.left.consensus.is_leader)
        self.assertEqual(self.left.machine.words, [b"w"] * 30 + [b"x"])

    def test_nothing(self) -> None:
        """A server without data does not bootstrap a group, but waits to be added."""
        new, wish = Host(self.clock, self.network, "d"), Wish("d")
        self.successResultOf(self.start(new, wish))
        self.assertEqual((new.consensus.is_leader, new.consensus.is_blank, wish.uses), (False, True, 1))
