"""A server that leaves its group."""

from typing import Any

from twisted.internet.defer import Deferred, fail, succeed
from twisted.internet.task import Clock
from twisted.logger import capturedLogs, formatEvent
from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.server.stopping.server_leave import REMOVAL_SECONDS, TRANSFER_SECONDS, ServerLeave
from txconsul.errors import Unavailable
from txconsul.records.raft.log import Configuration, Server, Suffrage


class Group:
    """A group of servers, as far as one that leaves deals with it."""

    def __init__(self, *ids: str, leads: bool = False) -> None:
        self.configuration = Configuration(servers=tuple(Server(id=one) for one in ids))
        self.is_leader = leads
        self.is_stopping = False
        self.asked: list[str] = []
        self.refused: set[str] = set()

    def begin_stop(self) -> None:
        self.is_stopping = True

    def transfer_leadership(self) -> Deferred[None]:
        """Noted."""
        return self._answer("transfer")

    def remove(self, id: str) -> Deferred[None]:
        """Noted."""
        return self._answer(f"remove {id}")

    def _answer(self, what: str) -> Deferred[None]:
        self.asked.append(what)
        return fail(Unavailable("no")) if what in self.refused else succeed(None)


class DepartingTests(SynchronousTestCase):
    """Server C{a} of a group."""

    def departing(self, group: Group) -> tuple[ServerLeave, Clock]:
        """Return the steps of leaving for this group."""
        clock = Clock()
        consensus: Any = group
        return ServerLeave("a", consensus, clock), clock

    def hand_over(self, departing: ServerLeave) -> None:
        """Transfer the leadership, which succeeds immediately."""
        self.successResultOf(Deferred.fromCoroutine(departing.hand_over()))

    def test_startsNoElection(self) -> None:
        """A follower that stops or leaves refuses the leadership from then on."""
        for step in (ServerLeave.before_stop, ServerLeave.hand_over):
            group = Group("a", "b")
            self.successResultOf(Deferred.fromCoroutine(step(self.departing(group)[0])))
            self.assertTrue(group.is_stopping)

    def test_leader(self) -> None:
        """
        A leader that leaves transfers its leadership, and then waits until it is removed from the Raft configuration.
        """
        group = Group("a", "b", leads=True)
        departing, clock = self.departing(group)
        self.hand_over(departing)
        self.assertEqual(group.asked, ["transfer"])
        removed = Deferred.fromCoroutine(departing.wait_for_removal())
        clock.advance(1)
        self.assertNoResult(removed)
        group.configuration = Configuration(servers=(Server(id="b"),))
        clock.advance(0.1)
        self.successResultOf(removed)

    def test_nobodyTakesOver(self) -> None:
        """
        If the transfer of leadership fails, the leader tries to remove itself. Whether or not that works, it does not
        wait for its removal.
        """
        for refused in ({"transfer"}, {"transfer", "remove a"}):
            group = Group("a", "b", leads=True)
            group.refused = refused
            departing, _ = self.departing(group)
            self.hand_over(departing)
            self.assertEqual(group.asked, ["transfer", "remove a"])
            self.successResultOf(Deferred.fromCoroutine(departing.wait_for_removal()))

    def test_allStop(self) -> None:
        """If the other servers stop too, and none takes over, a leader stops after a short time, and stays a member."""
        group = Group("a", "b", leads=True)
        self.patch(group, "transfer_leadership", Deferred)
        departing, clock = self.departing(group)
        with capturedLogs() as events:
            stopping = Deferred.fromCoroutine(departing.before_stop())
            self.assertNoResult(stopping)
            clock.advance(TRANSFER_SECONDS)
        self.successResultOf(stopping)
        self.assertEqual(group.asked, [])
        self.assertEqual([*map(formatEvent, events)], ["Transferring leadership before this server stops"])

    def test_alone(self) -> None:
        """The only voter neither transfers the leadership nor removes itself."""
        group = Group("a", leads=True)
        group.configuration = Configuration(servers=(Server(id="a"), Server(id="b", suffrage=Suffrage.NONVOTER)))
        departing, _ = self.departing(group)
        self.hand_over(departing)
        self.successResultOf(Deferred.fromCoroutine(departing.wait_for_removal()))
        self.assertEqual(group.asked, [])

    def test_follower(self) -> None:
        """A follower that leaves waits for its removal for at most C{REMOVAL_SECONDS}, and asks nothing of Raft."""
        group = Group("a", "b")
        departing, clock = self.departing(group)
        self.hand_over(departing)
        removed = Deferred.fromCoroutine(departing.wait_for_removal())
        clock.pump([0.05] * int(REMOVAL_SECONDS / 0.05 - 1))
        self.assertNoResult(removed)
        clock.pump([0.05] * 3)
        self.successResultOf(removed)
        self.assertEqual(group.asked, [])
