"""Coalescing several events to one."""

from random import Random

from twisted.trial.unittest import SynchronousTestCase

from txconsul.serf.coalesce import MemberCoalescer, UserEventCoalescer
from txconsul.serf.members import Member
from txconsul.serf.messages import MemberStatus
from txconsul.serf.outputs import EventKind, MemberEvent, MembersChanged, UserEventReceived

JOIN, LEAVE, FAILED, UPDATE, REAP = EventKind


def event(kind: EventKind, name: str) -> MemberEvent:
    """Return a member event."""
    return MemberEvent(kind, Member(name, b"\x0a\0\0\1", 7946, {}, MemberStatus.ALIVE, b""))


class MemberTests(SynchronousTestCase):
    """Member events."""

    def setUp(self) -> None:
        self.core = MemberCoalescer(3.0, 1.0)

    def coalesced(self) -> list[tuple[EventKind, list[str]]]:
        """Return the coalesced events."""
        out = self.core.take_output()
        for one in out:
            assert isinstance(one, MembersChanged)
        return [(one.kind, [member.name for member in one.members]) for one in out]

    def flushed(self, *events: MemberEvent) -> list[tuple[EventKind, list[str]]]:
        """Return the result of some events."""
        for one in events:
            self.assertTrue(self.core.receive(one, 0.0))
        self.core.flush()
        return self.coalesced()

    def test_quiescent(self) -> None:
        """Member events are delivered together one second after the last of them."""
        self.assertIsNone(self.core.next_deadline())
        self.core.receive(event(JOIN, "a"), 10.0)
        self.core.receive(event(JOIN, "b"), 10.5)
        self.assertEqual(self.core.next_deadline(), 11.5)
        self.core.wake(11.4)
        self.assertEqual(self.coalesced(), [])
        self.core.wake(11.5)
        self.assertEqual(self.coalesced(), [(JOIN, ["a", "b"])])
        self.assertIsNone(self.core.next_deadline())

    def test_period(self) -> None:
        """If member events keep arriving, they are delivered together three seconds after the first."""
        for tenth in range(30):
            self.core.receive(event(JOIN, str(tenth)), tenth / 10)
        self.assertEqual(self.core.next_deadline(), 3.0)
        self.core.wake(3.0)
        self.assertEqual([len(names) for _, names in self.coalesced()], [30])

    def test_last(self) -> None:
        """For each member, only the last event counts. The result has one event of each kind."""
        events = [event(JOIN, "a"), event(FAILED, "a"), event(FAILED, "b"), event(JOIN, "b"), event(JOIN, "c")]
        self.assertEqual(self.flushed(*events), [(JOIN, ["b", "c"]), (FAILED, ["a"])])

    def test_known(self) -> None:
        """An event that was delivered before is not repeated, except for updates."""
        self.flushed(event(JOIN, "a"))
        self.assertEqual(self.flushed(event(FAILED, "a"), event(JOIN, "a")), [])
        for _ in range(2):
            self.assertEqual(self.flushed(event(UPDATE, "a")), [(UPDATE, ["a"])])
        self.assertEqual(self.flushed(event(LEAVE, "a")), [(LEAVE, ["a"])])

    def test_forgets(self) -> None:
        """Reaped members are dropped from memory."""
        for number in range(100):
            self.flushed(event(JOIN, str(number)))
            self.assertEqual(self.flushed(event(REAP, str(number))), [(REAP, [str(number)])])
        self.assertEqual(self.core._reported, {})

    def test_model(self) -> None:
        """The delivered events give the same state as the last event of each member."""
        random = Random(3)
        for _ in range(200):
            self.core = MemberCoalescer(3.0, 1.0)
            truth: dict[str, EventKind] = {}
            followed: dict[str, EventKind] = {}
            now = 0.0
            for _ in range(60):
                now += random.expovariate(1.0)
                self.core.wake(now)
                followed.update({name: kind for kind, names in self.coalesced() for name in names})
                one = event(random.choice([JOIN, LEAVE, FAILED, REAP]), random.choice("abc"))
                truth[one.member.name] = one.kind
                self.core.receive(one, now)
                self.assertLessEqual(self.core.next_deadline() or 0.0, now + 1.0)
            self.core.flush()
            followed.update({name: kind for kind, names in self.coalesced() for name in names})
            self.assertEqual(followed, truth)


class UserEventTests(SynchronousTestCase):
    """User events."""

    def test_latest(self) -> None:
        """
        Of user events with one name, only those with the latest Lamport time are delivered. Other names are coalesced
        separately, and events without the coalesce flag are not taken.
        """
        core = UserEventCoalescer(3.0, 1.0)

        def came(l_time: int, name: str, payload: bytes, coalesce: bool = True) -> UserEventReceived:
            return UserEventReceived(l_time, name, payload, coalesce)

        self.assertFalse(core.receive(came(1, "a", b"", False), 0.0))
        self.assertIsNone(core.next_deadline())
        for one in (came(2, "a", b"2"), came(3, "a", b"3"), came(1, "a", b"1"), came(3, "a", b"4"), came(1, "b", b"")):
            self.assertTrue(core.receive(one, 0.5))
        core.wake(1.5)
        self.assertEqual(core.take_output(), [came(3, "a", b"3"), came(3, "a", b"4"), came(1, "b", b"")])
        core.receive(came(1, "a", b"1"), 2.0)
        core.flush()
        self.assertEqual(core.take_output(), [came(1, "a", b"1")])
