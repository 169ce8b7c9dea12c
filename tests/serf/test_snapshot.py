"""Serf's snapshot file: its lines give the members, also after damage."""

from random import Random

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.counting import at_most_lines
from txconsul.serf.lamport import LTIME_MAX
from txconsul.serf.members import Member
from txconsul.serf.messages import MemberStatus
from txconsul.serf.outputs import EventKind, MemberEvent, UserEventReceived
from txconsul.serf.snapshot import (
    COMPACT_MIN_BYTES,
    CONTINUED_INCARNATION_MAX,
    LINE_BYTES_MAX,
    UNSTORED_INCARNATIONS,
    Snapshot,
)
from txconsul.swim.members import Address

HOME = (bytes([10, 0, 0, 1]), 7946)
OTHER = (bytes(15) + b"\1", 1)


def event(kind: EventKind, name: str, address: Address = HOME) -> MemberEvent:
    """Return a member event."""
    return MemberEvent(kind, Member(name, *address, {}, MemberStatus.ALIVE, b""))


def came(l_time: int) -> UserEventReceived:
    """Return a user event."""
    return UserEventReceived(l_time, "deploy", b"", False)


def lines(data: bytes) -> list[bytes]:
    """Return lines as a file does: only a newline ends one."""
    return [one + b"\n" for one in data.split(b"\n")[:-1]] + [one for one in data.split(b"\n")[-1:] if one]


def replayed(data: bytes, *, rejoin_after_leave: bool = False) -> tuple[Snapshot, list[str]]:
    """Return the state of a file, and the skipped lines."""
    snapshot = Snapshot(rejoin_after_leave=rejoin_after_leave)
    return snapshot, snapshot.replay(lines(data))


#: Names as they arrive in messages: any bytes.
names = st.binary(max_size=12).map(lambda data: data.decode("utf-8", "surrogateescape"))
addresses = st.tuples(
    st.one_of(st.binary(min_size=4, max_size=4), st.binary(min_size=16, max_size=16)), st.integers(0, 65535)
)
happenings = st.lists(
    st.one_of(
        st.builds(event, st.sampled_from(EventKind), st.one_of(st.sampled_from("abc"), names), addresses),
        st.builds(came, st.integers(0, LTIME_MAX)),
        st.tuples(st.integers(0, LTIME_MAX), st.integers(0, LTIME_MAX)),
    ),
    max_size=40,
)


class ModelTests(SynchronousTestCase):
    """Comparison with a dict."""

    @given(happenings, st.sets(st.integers(0, 40)), st.integers(0, 400))
    def test_dict(
        self, happened: list[MemberEvent | UserEventReceived | tuple[int, int]], at: set[int], least: int
    ) -> None:
        """For any events, and any time of compaction, the file gives the same state as a dict."""
        snapshot, held, file = Snapshot(compact_min=least), {}, b""
        clocks = [0, 0, 0]
        for number, one in enumerate(happened):
            if isinstance(one, MemberEvent):
                file += snapshot.receive(one)
                name, member = one.member.name, one.member
                written = "\n" not in name
                if one.kind is EventKind.JOIN or (one.kind is EventKind.UPDATE and name in held):
                    if written:
                        held[name] = (_plain(member.addr), member.port)
                elif one.kind is not EventKind.UPDATE:
                    held.pop(name, None)
            else:
                later = [(1, one.l_time)] if isinstance(one, UserEventReceived) else [(0, one[0]), (2, one[1])]
                file += snapshot.receive(one) if isinstance(one, UserEventReceived) else snapshot.tick(*one)
                for clock, time in later:
                    clocks[clock] = max(clocks[clock], time if time < LTIME_MAX else 0)
            if number in at or snapshot.is_due:
                file = snapshot.contents()
                self.assertFalse(snapshot.is_due)
        again, problems = replayed(file)
        self.assertEqual((dict(again.members), list(again.clocks), problems), (held, clocks, []))
        self.assertEqual((dict(snapshot.members), list(snapshot.clocks)), (held, clocks))

    @given(st.binary(max_size=300))
    def test_rubbish(self, data: bytes) -> None:
        """Any bytes can be read: invalid lines are reported, and the file is rewritten."""
        snapshot, problems = replayed(data)
        self.assertEqual(snapshot.is_due, bool(problems))
        self.assertEqual(replayed(snapshot.contents())[1], [])

    @slow
    def test_mutated(self) -> None:
        """If bytes are changed, removed or duplicated, only their lines are lost."""
        random = Random(5)
        written = [b"alive: node-%d 10.0.0.%d:7946\n" % (one, one) for one in range(100)]
        for _ in range(2000):
            at = random.randrange(100)
            line = bytearray(written[at])
            for _ in range(random.randrange(1, 4)):
                place = random.randrange(len(line))
                line[place : place + random.randrange(3)] = random.randbytes(random.randrange(3))
            data = b"".join(written[:at]) + bytes(line) + b"".join(written[at + 1 :])
            snapshot, _ = replayed(data)
            lost = {f"node-{one}" for one in range(100)} - set(snapshot.members)
            # A lost newline also loses the next line.
            self.assertLessEqual(lost, {f"node-{at}", f"node-{at + 1}"})


def _plain(addr: bytes) -> bytes:
    """IPv4 in IPv6 is IPv4."""
    return addr[12:] if addr[:12] == bytes(10) + b"\xff\xff" else addr


class SnapshotTests(SynchronousTestCase):
    """The lines of the file."""

    def test_compactsWithoutFormatting(self) -> None:
        """Compacting runs no code for each member."""
        snapshot, _ = replayed(b"".join(b"alive: n%d 10.0.0.1:7946\n" % number for number in range(100)))
        with at_most_lines(50):
            snapshot.contents()

    def test_lines(self) -> None:
        """Each event adds a line in Serf's format; an event without news adds none."""
        snapshot = Snapshot()
        self.assertEqual(snapshot.receive(event(EventKind.JOIN, "a b")), b"alive: a b 10.0.0.1:7946\n")
        self.assertEqual(snapshot.receive(event(EventKind.JOIN, "a b")), b"")
        self.assertEqual(snapshot.receive(event(EventKind.UPDATE, "a b", OTHER)), b"alive: a b [::1]:1\n")
        self.assertEqual(snapshot.receive(event(EventKind.UPDATE, "c")), b"")
        self.assertEqual(snapshot.receive(event(EventKind.FAILED, "a b")), b"not-alive: a b\n")
        self.assertEqual(snapshot.receive(event(EventKind.REAP, "a b")), b"")
        self.assertEqual(snapshot.receive(came(7)), b"event-clock: 7\n")
        self.assertEqual(snapshot.receive(came(6)), b"")
        self.assertEqual(snapshot.tick(3, 4), b"clock: 3\nquery-clock: 4\n")
        self.assertEqual(snapshot.tick(3, 4), b"")
        self.assertEqual(snapshot.clocks, (3, 7, 4))

    def test_replay(self) -> None:
        """Comments and old coordinates are ignored; the last line about a member counts."""
        data = b"# mine\nalive: a 10.0.0.1:7946\nalive: b [::1]:1\ncoordinate: {}\nclock: 5\nclock: 4\nnot-alive: a\n"
        snapshot, problems = replayed(data)
        self.assertEqual((dict(snapshot.members), snapshot.clocks, problems), ({"b": OTHER}, (4, 0, 0), []))

    def test_leave(self) -> None:
        """
        After a leave, the members are not restored, and nothing more is written; with rejoin after leave, they are
        restored.
        """
        data = b"alive: a 10.0.0.1:7946\nclock: 5\nevent-clock: 6\nleave\n"
        self.assertEqual((replayed(data)[0].members, replayed(data)[0].clocks), ({}, (0, 0, 0)))
        again, _ = replayed(data, rejoin_after_leave=True)
        self.assertEqual((again.members, again.clocks), ({"a": HOME}, (5, 6, 0)))
        for rejoins, held in ((False, {}), (True, {"a": HOME})):
            snapshot = Snapshot(rejoin_after_leave=rejoins)
            snapshot.receive(event(EventKind.JOIN, "a"))
            self.assertEqual(snapshot.leave(), b"leave\n")
            more = snapshot.leave() + snapshot.receive(event(EventKind.JOIN, "b")) + snapshot.receive(came(9))
            self.assertEqual(more + snapshot.tick(9, 9), b"")
            again, _ = replayed(snapshot.contents(), rejoin_after_leave=rejoins)
            self.assertEqual(again.members, held)

    def test_incarnationIsComment(self) -> None:
        """A new incarnation is written once, as a line that Serf skips."""
        snapshot = Snapshot()
        self.assertEqual([snapshot.record_incarnation(7) for _ in range(2)], [b"# incarnation: 7\n", b""])

    def test_incarnationSurvives(self) -> None:
        """A leave and a compaction keep the incarnation as it is."""
        snapshot = Snapshot()
        data = snapshot.record_incarnation(7) + snapshot.tick(3, 3) + snapshot.leave()
        self.assertEqual([replayed(one)[0].incarnation for one in (data, snapshot.contents())], [7, 7])

    def test_incarnationAfterOtherProgram(self) -> None:
        """
        If a snapshot file shows a later run that left without storing an incarnation, the stored one is raised by
        C{UNSTORED_INCARNATIONS}.
        """
        snapshot, _ = replayed(b"# incarnation: 7\nleave\nclock: 3\nleave\n")
        self.assertEqual(snapshot.incarnation, 7 + UNSTORED_INCARNATIONS)

    def test_largeIncarnation(self) -> None:
        """A stored incarnation is restored up to C{CONTINUED_INCARNATION_MAX}, and a larger one is read as 0."""
        most = CONTINUED_INCARNATION_MAX
        found = [replayed(b"# incarnation: %d\n" % one)[0].incarnation for one in (most, most + 1, 1 << 40)]
        self.assertEqual(found, [most, 0, 0])

    def test_damagedIncarnation(self) -> None:
        """An invalid or incomplete incarnation is skipped."""
        snapshot, problems = replayed(b"# incarnation: 17\n# incarnation: -1\n# incarnation: 1")
        self.assertEqual((snapshot.incarnation, len(problems)), (17, 2))

    def test_damaged(self) -> None:
        """Invalid lines are skipped and reported, at most ten one by one, in a shortened form."""
        bad = [
            b"alive: a",
            b"alive: a 10.0.0.1",
            b"alive: a host:1",
            b"alive: a 10.0.0.1:65536",
            b"clock: -1",
            b"clock: ",
        ]
        bad += [
            b"clock: +5",
            b"event-clock: 1_0",
            b"query-clock: 18446744073709551615",
            b"clock: " + b"9" * 5000,
            b"",
            b"leave ",
        ]
        bad += [b"\0" * 500]
        snapshot, problems = replayed(b"\n".join(bad) + b"\nalive: b 10.0.0.1:7946\n")
        self.assertEqual((dict(snapshot.members), snapshot.clocks), ({"b": HOME}, (0, 0, 0)))
        self.assertEqual((len(problems), problems[-1]), (11, f"Skipped {len(bad) - 10} more lines"))
        self.assertLess(max(map(len, problems)), 500)

    def test_torn(self) -> None:
        """An incomplete last line is ignored, and nothing is appended to it."""
        snapshot, problems = replayed(b"alive: a 10.0.0.1:7946\nclock: 12")
        self.assertEqual((dict(snapshot.members), snapshot.clocks), ({"a": HOME}, (0, 0, 0)))
        self.assertEqual(problems, ["Skipped line 2: incomplete or too long: 'clock: 12'"])
        self.assertTrue(snapshot.is_due)

    def test_longLine(self) -> None:
        """The parts of a line that is too long do not count as lines."""
        snapshot = Snapshot()
        problems = snapshot.replay([b"x" * LINE_BYTES_MAX, b"alive: a 10.0.0.1:1" * 9, b"leave\n", b"clock: 3\n"])
        self.assertEqual((dict(snapshot.members), snapshot.clocks, len(problems)), ({}, (3, 0, 0), 1))

    def test_injected(self) -> None:
        """
        A member whose name has a newline, or whose address is empty, is neither written to the snapshot nor remembered.
        """
        snapshot = Snapshot()
        self.assertEqual(snapshot.receive(event(EventKind.JOIN, "a 10.0.0.1:1\nleave")), b"")
        self.assertEqual(snapshot.receive(event(EventKind.JOIN, "a", (b"", 1))), b"")
        self.assertEqual(snapshot.members, {})

    def test_compacts(self) -> None:
        """A member that joins and fails again and again keeps the file small, with few rewrites."""
        snapshot = Snapshot()
        size = written = most = 0
        for number in range(20_000):
            kind = EventKind.FAILED if number % 2 else EventKind.JOIN
            size += len(snapshot.receive(event(kind, "flapping")))
            most = max(most, size)
            if snapshot.is_due:
                size = len(snapshot.contents())
                written += 1
        self.assertLess(most, COMPACT_MIN_BYTES + 100)
        self.assertLess(written, 10)

    def test_longNames(self) -> None:
        """Members with long lines do not cause a rewrite at each event."""
        snapshot = Snapshot(compact_min=100)
        written = 0
        for number in range(200):
            snapshot.receive(event(EventKind.JOIN, f"{number}" * 500))
            written += snapshot.is_due and bool(snapshot.contents())
        self.assertLess(written, 12)
