"""The incarnation of a node that restarts, with and without its snapshot file."""

from pathlib import Path
from random import Random

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from txconsul.gossip.pool import GossipPool
from txconsul.net.memory import Conditions, Wire
from txconsul.serf.messages import MemberStatus
from txconsul.serf.outputs import EventKind, MemberEvent
from txconsul.serf.settings import Settings
from txconsul.swim.membership_state import INCARNATION_MAX
from txconsul.swim.messages import Suspect
from txconsul.swim.timing import LAN
from txconsul.testing.clock import ProcessClock, SimulatedClock

HOSTS = {"server": "10.0.0.1", "slow": "10.0.0.2", "web": "10.0.0.3"}
#: Without probes, a node forgets nobody. Without push/pulls, it meets only those that the test chooses.
PASSIVE = replace(LAN, probe_interval=0.0, push_pull_interval=0.0)


class RestartTests(SynchronousTestCase):
    """C{web} restarts. C{server} forgets its last run after half a minute, and C{slow} never does."""

    def setUp(self) -> None:
        self.clock = SimulatedClock()
        self.wire = Wire(self.clock, Random(1), Conditions(delay=0.001))
        self.path = Path(self.mktemp())
        self.server = self.open("server")
        self.slow = self.start("slow")
        self.web = self.start("web")

    def open(self, name: str) -> GossipPool:
        """Open a node. Only C{web} has a snapshot file."""
        host, self.process = HOSTS[name], ProcessClock(self.clock)
        pool = GossipPool(
            self.wire.host(name, host, clock=self.process),
            name,
            settings=Settings(timing=replace(LAN, push_pull_interval=0.0) if name == "server" else PASSIVE),
            host=host,
            port=8301,
            snapshot=str(self.path) if name == "web" else None,
            random=Random(name),
        )
        self.successResultOf(pool.open())
        if pool._snapshot is not None:
            self.addCleanup(pool._snapshot._journal._release)  # as the end of a process does
        return pool

    def start(self, name: str) -> GossipPool:
        """Open a node, and let it join the server."""
        pool = self.open(name)
        pool.join(*self.server.address)
        self.clock.advance(5)
        return pool

    def kill(self) -> None:
        """End the process of C{web} at once."""
        self.process.end()
        self.wire.hosts["web"].kill()

    def leave(self, seconds: float = 40) -> None:
        """Let C{web} leave, and stay off for some seconds."""
        self.web.leave()
        self.clock.advance(10)
        self.kill()
        self.clock.advance(seconds)

    def suspect(self, incarnation: int) -> None:
        """Make C{web} refute a suspicion."""
        message = Suspect(from_="server", incarnation=incarnation, node="web")
        self.web.do(lambda node, now: node.receive(message, self.server.core.swim.me.address, now))
        self.clock.advance(0.01)

    def assertStays(self) -> None:
        """After its start, C{web} does not leave when C{slow} exchanges its state with the server."""
        self.start("web")
        events: list[object] = []
        self.server.on_event = events.append
        self.slow.join(*self.server.address)
        self.clock.advance(5)
        self.assertNotIn(EventKind.LEAVE, [event.kind for event in events if isinstance(event, MemberEvent)])
        self.assertAlive()

    def assertAlive(self) -> None:
        """Both other nodes have C{web} as alive."""
        statuses = [pool.core.members.get("web").status for pool in (self.server, self.slow)]
        self.assertEqual(statuses, [MemberStatus.ALIVE] * 2)

    def test_left(self) -> None:
        """A node that has left and is restarted stays in the pool; its earlier leave does not remove it again."""
        self.suspect(7)
        self.leave()
        self.assertStays()

    def test_refutedWhileLeaving(self) -> None:
        """
        A restarted node stays in the pool even if it was suspected, with a high incarnation number, while it was
        leaving.
        """
        self.web.leave()
        self.suspect(5000)
        self.leave()
        self.assertStays()

    def test_crashed(self) -> None:
        """
        A node that is suspected at incarnation number 7 and then crashes restarts at 9, above the 8 of its refutation.
        """
        self.suspect(7)
        self.kill()
        self.assertEqual(self.open("web").core.swim.me.incarnation, 9)

    def test_leftAsAnotherProgram(self) -> None:
        """A node stays in the pool after a run of a program that does not store its incarnation."""
        self.suspect(7)
        self.leave()
        lines = self.path.read_bytes().splitlines(keepends=True)
        self.path.write_bytes(b"".join(line for line in lines if not line.startswith(b"#")))
        self.assertStays()

    def test_lastIncarnation(self) -> None:
        """A node restarts at incarnation number 1 if a false suspicion has pushed its number to the maximum."""
        self.suspect(INCARNATION_MAX - 1)
        self.kill()
        self.assertEqual(self.open("web").core.swim.me.incarnation, 1)

    def test_withoutFile(self) -> None:
        """Without its file, a node is back after one join, however large its incarnation was."""
        self.suspect(1_000_000)
        self.leave(seconds=0)
        self.path.unlink()
        self.start("web")
        self.assertAlive()

    def test_withoutFileAfterCrash(self) -> None:
        """The new run of a node that crashed and lost its file replaces a run that still counts as alive."""
        self.suspect(1_000_000)
        self.clock.advance(2)
        self.kill()
        self.path.unlink()
        self.start("web").change_tags({"run": "new"})
        self.clock.advance(2)
        self.assertEqual(self.slow.core.members.get("web").tags, {"run": "new"})
