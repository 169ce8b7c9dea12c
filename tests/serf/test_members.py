"""Intents of the same time, and the index of servers."""

from itertools import permutations

from twisted.trial.unittest import SynchronousTestCase

from tests.counting import at_most_lines
from txconsul.serf.intents import Intents
from txconsul.serf.members import Member, MemberStates
from txconsul.serf.messages import LeaveIntent, MemberStatus
from txconsul.serf.settings import Settings
from txconsul.swim.timing import LAN


class ServersTests(SynchronousTestCase):
    """Each write of a global ACL object or config entry reads the servers."""

    def test_servers(self) -> None:
        """The list of servers follows changes of roles and states, and is found without reading the other members."""

        def member(name: str, role: str) -> Member:
            return Member(name, bytes(4), 8301, {"role": role}, MemberStatus.ALIVE, bytes(6))

        members = MemberStates("me", 300)
        for number in range(200):
            members.mark_joined(member(str(number), "consul" if number < 4 else "node"))
        members.erase("0")
        members.update(member("1", "node"))
        members.mark_joined(member("2", "node"))
        failed = members.mark_gone("3", 0.0)
        promoted = members.update(member("4", "consul"))
        with at_most_lines(20):
            servers = members.servers()
        self.assertEqual(servers, [failed, promoted])


class SameTimeTests(SynchronousTestCase):
    """A node that knows one living member."""

    def setUp(self) -> None:
        self.members = MemberStates("me", 300)
        self.members.mark_joined(Member("other", bytes(4), 8301, {}, MemberStatus.ALIVE, bytes(6)))
        self.intents = Intents("me", Settings(timing=LAN), self.members, staying=lambda: True, emit=lambda _: None)

    def test_guessedLeave(self) -> None:
        """
        A member that a state exchange listed as left becomes alive again by a later join intent, which counts as new
        only the first time.
        """
        self.intents.receive_times({"other": 7}, ["other"], 0)
        self.assertIs(self.members.get("other").status, MemberStatus.LEAVING)
        self.assertEqual([self.intents.receive_join("other", 8, 0) for _ in range(2)], [True, False])
        self.assertIs(self.members.get("other").status, MemberStatus.ALIVE)

    def test_forcedDuringOwnJoin(self) -> None:
        """
        A node refutes a leave intent about itself that has the same Lamport time as its own join. It does so only once
        if the intent arrives twice.
        """
        self.members.mark_joined(Member("me", bytes(4), 8301, {}, MemberStatus.ALIVE, bytes(6)))
        self.intents.receive_join("me", 8, 0)
        for _ in range(2):
            self.intents.receive_leave(LeaveIntent(l_time=8, node="me"), 0)
            self.assertEqual(self.intents.clock.time, 10)  # it has announced a join with the time 9

    def test_realLeave(self) -> None:
        """
        A member stays C{LEAVING} after its leave intent when a state exchange lists it with the same Lamport time.
        """
        self.intents.receive_leave(LeaveIntent(l_time=8, node="other"), 0)
        self.intents.receive_times({"other": 8}, [], 0)
        self.assertIs(self.members.get("other").status, MemberStatus.LEAVING)


class OrderTests(SynchronousTestCase):
    """What a node hears of a member that has left at the time 7 can arrive in any order."""

    STEPS = {
        "alive": lambda members, _: members.mark_joined(
            Member("other", bytes(4), 8301, {}, MemberStatus.ALIVE, bytes(6))
        ),
        "leave": lambda _, intents: intents.receive_leave(LeaveIntent(l_time=7, node="other"), 0),
        "listed as left": lambda _, intents: intents.receive_times({"other": 7}, ["other"], 0),
        "join": lambda _, intents: intents.receive_join("other", 8, 0),
    }

    def orders_without(self, status: MemberStatus, *steps: str) -> list[tuple[str, ...]]:
        """Return the orders of these steps and any reports of the leave after which the member has another status."""
        wrong = []
        for reports in (["leave"], ["listed as left"], ["leave", "listed as left"]):
            for order in permutations((*steps, *reports)):
                members = MemberStates("me", 300)
                intents = Intents("me", Settings(timing=LAN), members, staying=lambda: True, emit=lambda _: None)
                for step in order:
                    self.STEPS[step](members, intents)
                if members.get("other").status is not status:
                    wrong.append(order)
        return wrong

    def test_returned(self) -> None:
        """A member that has joined again at the time 8 is alive."""
        self.assertEqual(self.orders_without(MemberStatus.ALIVE, "alive", "join"), [])

    def test_notReturned(self) -> None:
        """A member that has not joined again is leaving."""
        self.assertEqual(self.orders_without(MemberStatus.LEAVING, "alive"), [])


class EraseTests(SynchronousTestCase):
    def test_aliveMember(self) -> None:
        """An erased member no longer counts as alive."""
        members = MemberStates("me", 300)
        members.mark_joined(Member("other", bytes(4), 8301, {}, MemberStatus.ALIVE, bytes(6)))
        members.erase("other")
        self.assertEqual(members.alive_count, 0)
