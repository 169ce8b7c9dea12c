"""The first start of a group of servers with C{bootstrap_expect}."""

from types import SimpleNamespace
from typing import Any

from twisted.internet.defer import Deferred, fail, succeed
from twisted.internet.task import Clock
from twisted.logger import LogLevel, capturedLogs
from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.server.bootstrap_expect import (
    ATTEMPTS,
    RETRY,
    BootstrapExpect,
    Verdict,
    ask_for_group,
    check_servers,
)
from txconsul.errors import NoKnownServers
from txconsul.records.raft.log import Configuration, Suffrage
from txconsul.records.raft.status import RaftStats
from txconsul.serf.members import Member
from txconsul.serf.messages import MemberStatus
from txconsul.serf.server_members import ServerParts, server_of


def server(name: str, status: MemberStatus = MemberStatus.ALIVE, **tags: str) -> ServerParts:
    """A server that expects three."""
    tags = {"role": "consul", "dc": "dc1", "id": f"id-{name}", "port": "8300", "build": "1.21.4:", "vsn": "2"} | tags
    member = Member(name, bytes([10, 0, 0, ord(name)]), 8301, {"expect": "3"} | tags, status, bytes(6))
    found = server_of(member)
    assert found is not None
    return found


class JudgeTests(SynchronousTestCase):
    """L{check_servers} decides whether a group may start."""

    def test_waits(self) -> None:
        """The group starts only with all expected servers. Those that left or are in other datacenters do not count."""
        found = [server("a"), server("b"), server("c", dc="dc2"), server("d", MemberStatus.LEFT)]
        self.assertEqual(check_servers(3, "dc1", found), Verdict())

    def test_begins(self) -> None:
        """
        Two servers and a read replica start no group. With a third server, the group has the three servers without the
        replica.
        """
        found = [server("a"), server("b"), server("r", read_replica="1")]
        self.assertEqual(check_servers(3, "dc1", found), Verdict())
        found.append(server("c"))
        self.assertEqual(check_servers(3, "dc1", found), Verdict((found[0], found[1], found[3])))

    def test_disagreement(self) -> None:
        """Different values of C{bootstrap_expect}, and servers in bootstrap mode, are errors of the configuration."""
        self.assertIn("b expects 5", check_servers(3, "dc1", [server("a"), server("b", expect="5")]).problem)
        self.assertIn("bootstrap mode", check_servers(3, "dc1", [server("a"), server("b", bootstrap="1")]).problem)


class Raft:
    """A consensus that has nothing stored."""

    is_blank = True

    def __init__(self) -> None:
        self.begun: list[Configuration] = []

    def bootstrap(self, configuration: Configuration) -> None:
        """Remember."""
        self.begun.append(configuration)
        self.is_blank = False


class GatheringTests(SynchronousTestCase):
    """A server that expects three."""

    def setUp(self) -> None:
        self.clock, self.raft = Clock(), Raft()
        self.pool = [server("a"), server("b"), server("c")]
        self.groups: dict[str, bool | Exception | None] = {}
        self.gathering = BootstrapExpect(
            3,
            "dc1",
            lambda: self.pool,
            self.ask,
            self.raft,  # type: ignore[arg-type]  # as much of a consensus as it uses
            self.clock,
        )
        self.gathering.startService()
        self.addCleanup(self.gathering.stopService)

    def ask(self, server: ServerParts) -> Deferred[bool | None]:
        """Return whether a server has a group."""
        answer = self.groups.get(server.name, False)
        return fail(answer) if isinstance(answer, Exception) else succeed(answer)

    def test_begins(self) -> None:
        """When all three servers are present and have no group, a group is started once, with all of them as voters."""
        self.gathering.try_bootstrap()
        (configuration,) = self.raft.begun
        self.assertEqual([(one.id, one.address, one.suffrage) for one in configuration.servers], [
            (f"id-{name}", f"10.0.0.{ord(name)}:8300", Suffrage.VOTER) for name in "abc"
        ])  # fmt: skip
        self.gathering.try_bootstrap()
        self.assertEqual(len(self.raft.begun), 1)

    def test_waits(self) -> None:
        """The group starts when the third server joins the gossip pool."""
        third = self.pool.pop()
        self.gathering.try_bootstrap()
        self.assertEqual(self.raft.begun, [])
        self.pool.append(third)
        self.gathering.try_bootstrap()
        self.assertEqual(len(self.raft.begun), 1)

    def test_groupExists(self) -> None:
        """If one server already belongs to a group, no group is started: its leader will add this server."""
        self.groups["b"] = True
        self.gathering.try_bootstrap()
        self.groups.clear()
        self.gathering.try_bootstrap()
        self.assertEqual(self.raft.begun, [])

    def mistakes(self) -> int:
        """Look at the pool again. @return: the number of logged errors."""
        with capturedLogs() as events:
            self.gathering.try_bootstrap()
        return sum(event["log_level"] is LogLevel.error for event in events)

    def test_disagreement(self) -> None:
        """Servers with different values of C{bootstrap_expect} start no group. The error is logged once."""
        self.pool[1] = server("b", expect="5")
        self.assertEqual((self.mistakes(), self.mistakes(), self.raft.begun), (1, 0, []))

    def test_disagreementWithGroup(self) -> None:
        """If one server already belongs to a group, differing values of C{bootstrap_expect} are no error."""
        self.pool[1] = server("b", expect="5")
        self.groups["c"] = True
        self.assertEqual((self.mistakes(), self.raft.begun), (0, []))

    def test_stored(self) -> None:
        """A server with stored data starts no group."""
        self.raft.is_blank = False
        self.gathering.try_bootstrap()
        self.assertEqual(self.raft.begun, [])

    def test_silent(self) -> None:
        """
        A server that does not respond is asked again after doubling pauses. After C{ATTEMPTS} pauses, the group is
        started anyway.
        """
        self.groups["b"] = NoKnownServers()
        self.gathering.try_bootstrap()
        for attempt in range(ATTEMPTS):
            self.assertEqual(self.raft.begun, [])
            self.clock.advance(RETRY.first * 2**attempt)
        self.assertEqual(len(self.raft.begun), 1)

    def waitFor(self, *answers: bool | Exception | None) -> None:
        """Let the server b give each of these answers for five minutes."""
        for answer in answers:
            self.groups["b"] = answer
            self.gathering.try_bootstrap()
            self.clock.pump([1.0] * 300)

    def test_startingWithData(self) -> None:
        """
        No group is started while another server is still reading its data, nor when that server then reports a group.
        """
        self.waitFor(None, True)
        self.assertEqual(self.raft.begun, [])

    def test_startingWithoutData(self) -> None:
        """The group starts when a starting server turns out to be empty, without a change in the gossip pool."""
        self.waitFor(None)
        self.groups.clear()
        self.clock.advance(RETRY.first)
        self.assertEqual(len(self.raft.begun), 1)

    def test_failsWhileStarting(self) -> None:
        """No group is started if another server stops responding while it reads its data."""
        self.waitFor(None, NoKnownServers())
        self.assertEqual(self.raft.begun, [])

    def test_startingServerIsReplaced(self) -> None:
        """
        If a server leaves before it has finished its start, the group is started with the server that replaces it.
        """
        self.waitFor(None, NoKnownServers())
        self.pool[1:2] = server("b", MemberStatus.LEFT), server("d")
        self.clock.advance(RETRY.first)
        self.assertEqual([one.id for one in self.raft.begun[0].servers], ["id-a", "id-d", "id-c"])

    def test_stoppedWhileWaiting(self) -> None:
        """After the stop, a starting server is not asked again."""
        self.waitFor(None)
        self.gathering.stopService()
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_stopped(self) -> None:
        """After the stop, no call is scheduled."""
        self.groups["b"] = NoKnownServers()
        self.gathering.try_bootstrap()
        self.gathering.stopService()
        self.assertEqual(self.clock.getDelayedCalls(), [])
        self.gathering.startService()


class AskingTests(SynchronousTestCase):
    """L{ask_for_group} asks a server of txconsul or of Consul."""

    OURS = "1.21.4:txconsul-0.17.0"

    def ask(self, build: str, response: object, status: MemberStatus = MemberStatus.ALIVE) -> Deferred[bool | None]:
        """Ask a server with this build. It has one peer, and gives this response for its statistics."""
        member = Member("b", bytes(4), 8301, {"build": build}, status, bytes(6))
        forwarder = SimpleNamespace(
            ask=lambda *_: fail(response) if isinstance(response, Exception) else succeed(response)
        )
        routing: Any = SimpleNamespace(forwarder=forwarder, peers=lambda _: succeed(["10.0.0.9:8300"]))
        pool: Any = SimpleNamespace(core=SimpleNamespace(members={"b": member}))
        return Deferred.fromCoroutine(ask_for_group(routing, pool, server("b", status, build=build)))

    def test_responses(self) -> None:
        """A server has a group if it has a log. While it starts, that is not known."""
        responses = RaftStats(), RaftStats(last_index=1), RaftStats(is_starting=True)
        self.assertEqual([self.successResultOf(self.ask(self.OURS, one)) for one in responses], [False, True, None])

    def test_consul(self) -> None:
        """A server of Consul has a group if it has peers, also with an empty log."""
        self.assertIs(self.successResultOf(self.ask("1.21.4:abc", RaftStats())), True)

    def test_silentWithGroupID(self) -> None:
        """
        The result is C{None}, for unknown, if a living server announces a group ID by gossip but does not respond.
        """
        self.assertIsNone(self.successResultOf(self.ask(f"{self.OURS}+gid.0123456789abc", NoKnownServers())))

    def test_silentWithoutGroupID(self) -> None:
        """The error of a silent server is passed on if it announces no group, or has failed."""
        self.failureResultOf(self.ask(self.OURS, NoKnownServers()), NoKnownServers)
        self.failureResultOf(self.ask(f"{self.OURS}+gid.0123", NoKnownServers(), MemberStatus.FAILED), NoKnownServers)
