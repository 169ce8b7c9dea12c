"""The members of a group."""

from twisted.trial.unittest import SynchronousTestCase

from tests.raft.cluster import configuration, entry, log_of
from txconsul.errors import Corrupt, RequestRefused
from txconsul.raft.configuration import (
    Membership,
    check,
    read_configuration,
    with_demotion,
    with_nonvoter,
    with_voter,
    without,
)
from txconsul.records.raft.log import Configuration, Entry, Server, Suffrage

ABC = configuration("a", "b", "c")


class ChangesTests(SynchronousTestCase):
    """Changes of one server at a time."""

    def test_voterJoins(self) -> None:
        """A new voter is added at the end."""
        self.assertEqual(with_voter(ABC, "d", "d:8300"), configuration("a", "b", "c", "d"))

    def test_nonvoterBecomesVoter(self) -> None:
        """A non-voter that is added as a voter becomes one."""
        self.assertEqual(with_voter(configuration("a", "b?"), "b", "b:8300"), configuration("a", "b"))

    def test_voterStaysVoter(self) -> None:
        """
        A voter that is added as a non-voter stays a voter, with its new address; a staging server becomes a non-voter.
        """
        moved = with_nonvoter(ABC, "b", "b:1")
        self.assertEqual(moved.servers[1], Server(id="b", address="b:1"))
        staging = Configuration(servers=(*ABC.servers, Server(suffrage=Suffrage.STAGING, id="d", address="d:1")))
        self.assertEqual(with_nonvoter(staging, "d", "d:1").servers[3].suffrage, Suffrage.NONVOTER)

    def test_demote(self) -> None:
        """
        A demoted voter becomes a non-voter at the same position. Demoting the last voter or an unknown server is
        refused.
        """
        self.assertEqual(with_demotion(ABC, "b"), configuration("a", "b?", "c"))
        self.assertRaises(RequestRefused, with_demotion, configuration("a", "b?"), "a")
        self.assertRaises(RequestRefused, with_demotion, ABC, "x")

    def test_remove(self) -> None:
        """
        L{without} removes a server from a configuration, ignores an unknown server, and refuses to remove the last
        voter.
        """
        self.assertEqual(without(ABC, "b"), configuration("a", "c"))
        self.assertEqual(without(ABC, "x"), ABC)
        self.assertRaises(RequestRefused, without, configuration("a", "b?"), "a")

    def test_check(self) -> None:
        """L{check} refuses a configuration with an empty or repeated ID or address, and one without servers."""
        for servers in (
            (Server(id="", address="a:1"),),
            (Server(id="a", address=""),),
            (Server(id="a", address="a:1"), Server(id="a", address="b:1")),
            (Server(id="a", address="a:1"), Server(id="b", address="a:1")),
            (),
        ):
            self.assertRaises(RequestRefused, check, Configuration(servers=servers))

    def test_reading(self) -> None:
        """Only configuration entries have a configuration; damaged ones raise an error."""
        self.assertEqual(read_configuration(log_of(ABC, (1,))[0]), ABC)
        self.assertIsNone(read_configuration(entry(1, 1, "x")))
        self.assertRaises(Corrupt, read_configuration, Entry(type=5, data=b"\xc1"))
        self.assertRaises(Corrupt, read_configuration, Entry(type=5))


class MembershipTests(SynchronousTestCase):
    """The current configuration."""

    def members(self) -> Membership:
        """Committed at 1, then an uncommitted change at 5."""
        made = Membership(ABC, 1)
        made.append(5, configuration("a", "b", "c", "d?"))
        return made

    def test_latest(self) -> None:
        """
        L{Membership} takes its voters, members and addresses from the latest configuration, even if that is not
        committed yet.
        """
        made = self.members()
        self.assertEqual((made.latest_index, made.changing, made.others("a")), (5, True, ["b", "c", "d"]))
        self.assertEqual((made.voters, made.is_voter("d"), "d" in made), (frozenset("abc"), False, True))
        self.assertEqual((made.address("d"), made.address("x")), ("d:8300", ""))

    def test_commit(self) -> None:
        """
        C{commit} returns true only for the call that first reaches the index of the latest configuration. Afterwards no
        change is in progress.
        """
        made = self.members()
        self.assertFalse(made.commit(4))
        self.assertTrue(made.commit(5))
        self.assertFalse(made.commit(6))
        self.assertFalse(made.changing)

    def test_truncate(self) -> None:
        """
        C{truncate} makes the previous configuration current again, and returns true, only if it removes the entry of
        the latest one.
        """
        made = self.members()
        self.assertFalse(made.truncate(5))
        self.assertTrue(made.truncate(4))
        self.assertEqual((made.latest, made.changing), (ABC, False))

    def test_at(self) -> None:
        """
        C{at} returns the configuration that was current at a log index, with the index of its entry. Compaction drops
        the configurations that had been replaced by then.
        """
        made = self.members()
        self.assertEqual((made.at(4), made.at(9)[0]), ((1, ABC), 5))
        made.compacted(7)
        self.assertEqual(made.at(4)[0], 5)

    def test_mayStand(self) -> None:
        """
        A voter that is being removed may be a candidate until the removal is committed. A non-voter may not be one.
        """
        made = Membership(ABC, 1)
        made.append(5, configuration("b", "c"))
        self.assertTrue(made.may_stand("a"))
        made.commit(5)
        self.assertFalse(made.may_stand("a"))
        self.assertFalse(self.members().may_stand("d"))

    def test_alone(self) -> None:
        """
        C{was_always_alone} is true for a server that was the only voter from the start, and false for one that became
        the only voter by a change. A membership without servers is empty.
        """
        made = Membership(configuration("a", "b?"), 1)
        self.assertTrue(made.was_always_alone("a"))
        made = Membership(configuration("a", "b"), 1)
        made.append(2, configuration("a"))
        self.assertEqual((made.is_alone("a"), made.was_always_alone("a")), (True, False))
        self.assertTrue(Membership(Configuration(), 0).is_empty())
