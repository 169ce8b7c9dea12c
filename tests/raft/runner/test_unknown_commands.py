"""Servers with an older release in a group that writes new commands."""

from random import Random

from twisted.trial.unittest import SynchronousTestCase

from simulation.network import Network
from tests import slow
from tests.raft.runner.host import Host, WordMachine
from txconsul.errors import LeadershipLost, UnknownCommand
from txconsul.testing.clock import SimulatedClock


class OldMachine(WordMachine):
    """The state machine of a release that does not support the word C{new}."""

    def apply(self, index: int, data: bytes, record: object) -> object:
        """See L{WordMachine}."""
        if data == b"new":
            raise UnknownCommand("cannot apply a command of type 99")
        return super().apply(index, data, record)


@slow
class UnknownCommandTests(SynchronousTestCase):
    """A server waits for its upgrade, while its group continues."""

    def setUp(self) -> None:
        self.clock = SimulatedClock()
        self.network = Network(self.clock, Random(1), lambda line: None)
        self.hosts = {id: Host(self.clock, self.network, id) for id in "abc"}

    def start(self, *old: str) -> None:
        """Start the servers, some with the older release."""
        for host in self.hosts.values():
            host.release = OldMachine if host.id in old else WordMachine
            host.start(*self.hosts)
        self.clock.advance(2.0)

    def leader(self) -> Host:
        """Return the leader."""
        (leader,) = [host for host in self.hosts.values() if host.consensus.is_leader]
        return leader

    def write(self, word: bytes) -> None:
        """Append a word through the leader."""
        waiting = self.leader().consensus.propose(word)
        self.clock.advance(1.0)
        self.successResultOf(waiting)

    def upgrade(self, host: Host) -> None:
        """Restart a server with a release that supports every word."""
        self.change(host, WordMachine)

    def change(self, host: Host, release: type[WordMachine]) -> None:
        """Restart a server with another release."""
        host.crash()
        host.release = release
        host.start()
        self.clock.advance(2.0)

    def test_follower(self) -> None:
        """
        A follower that meets an unknown command stops applying but goes on storing entries, and reports its state as
        ageing. After its upgrade, it applies them all.
        """
        self.start("a")
        if self.leader().id == "a":
            self.leader().consensus.transfer_leadership()
            self.clock.advance(1.0)
        old = self.hosts["a"]
        for word in (b"one", b"new", b"two"):
            self.write(word)
        self.assertEqual(old.machine.words, [b"one"])
        self.assertEqual(old.watcher.failures, [])
        self.assertEqual(old.consensus.last_index, self.leader().consensus.last_index)
        before = old.consensus.last_contact()
        self.clock.advance(5.0)
        self.assertAlmostEqual((old.consensus.last_contact() or 0.0) - (before or 0.0), 5.0)
        self.flushLoggedErrors()
        self.upgrade(old)
        self.assertEqual(old.machine.words, [b"one", b"new", b"two"])

    def test_snapshotCutsIn(self) -> None:
        """A snapshot from the leader may include the unsupported commands; the server then continues."""
        self.start("a")
        if self.leader().id == "a":
            self.leader().consensus.transfer_leadership()
            self.clock.advance(1.0)
        self.write(b"new")
        old = self.hosts["a"]
        del self.network.servers["a"]
        for number in range(30):
            self.write(b"%d" % number)
        self.leader().consensus.snapshot()
        self.clock.advance(1.0)
        self.network.servers["a"] = old.consensus
        self.clock.advance(3.0)
        self.assertEqual(old.machine.words, self.leader().machine.words)

    def test_leader(self) -> None:
        """
        If leadership is transferred to a server that is stuck at an unknown command, another server leads again, and
        writes succeed.
        """
        self.start("a")
        if self.leader().id == "a":
            self.leader().consensus.transfer_leadership()
            self.clock.advance(1.0)
        self.write(b"new")
        roles = len(self.hosts["a"].watcher.roles)
        self.leader().consensus.transfer_leadership("a").addErrback(lambda _: None)
        self.clock.advance(2.0)
        self.assertNotEqual(self.leader().id, "a")
        self.assertEqual(len(self.hosts["a"].watcher.roles), roles)
        self.write(b"more")

    @slow
    def test_leading(self) -> None:
        """
        If no server supports a command, the writes from it onwards fail and no server leads. After all are upgraded,
        those writes are applied.
        """
        self.start(*self.hosts)
        leader = self.leader()
        waiting = [leader.consensus.propose(word) for word in (b"one", b"new", b"two")]
        self.clock.advance(1.0)
        self.assertEqual(self.successResultOf(waiting[0]), 1)
        for one in waiting[1:]:
            self.failureResultOf(one, LeadershipLost)
        self.clock.advance(30.0)
        self.assertEqual([host for host in self.hosts.values() if host.consensus.is_leader], [])
        self.assertEqual([host.watcher.failures for host in self.hosts.values()], [[], [], []])
        for host in self.hosts.values():
            self.upgrade(host)
        self.write(b"three")
        self.assertEqual(leader.machine.words, [b"one", b"new", b"two", b"three"])

    def test_alone(self) -> None:
        """A single server with an older release than its data keeps running, and continues after an upgrade."""
        self.hosts = {"a": self.hosts["a"]}
        self.start()
        self.write(b"new")
        (alone,) = self.hosts.values()
        self.change(alone, OldMachine)
        self.clock.advance(30.0)
        self.assertEqual((alone.consensus.is_leader, alone.consensus.is_running), (False, True))
        self.upgrade(alone)
        self.write(b"two")
        self.assertEqual(alone.machine.words, [b"new", b"two"])
