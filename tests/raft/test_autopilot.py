"""
Tests for L{txconsul.raft.autopilot}.
"""

from collections.abc import Iterable

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from txconsul.raft.autopilot import (
    AutopilotRole,
    AutopilotSettings,
    ChangeKind,
    Health,
    Known,
    NodeStatus,
    ServerChange,
    Stats,
    TooManyRemovals,
    addition,
    assess,
    moves,
    promotions,
    removals,
)
from txconsul.raft.stats import NEVER
from txconsul.records.raft.log import Configuration, Server, Suffrage

SETTINGS = AutopilotSettings()
#: The end of the leader's log.
LAST = Stats(0.0, 3, 1000)


def group(voters: str, nonvoters: str = "") -> Configuration:
    """Return a group whose servers have one-letter ids. The address is the letter and port 8300."""
    servers = [Server(suffrage=Suffrage.VOTER, id=one, address=f"{one}:8300") for one in voters]
    servers += [Server(suffrage=Suffrage.NONVOTER, id=one, address=f"{one}:8300") for one in nonvoters]
    return Configuration(servers=tuple(servers))


def known(ids: str, status: NodeStatus = NodeStatus.ALIVE) -> list[Known]:
    """Return the servers as gossip reports them."""
    return [Known(one, f"node-{one}", f"{one}:8300", status) for one in ids]


def look(
    configuration: Configuration,
    servers: Iterable[Known],
    now: float = 0.0,
    before: Health | None = None,
    **stats: Stats,
) -> Health:
    """Assess a group with the leader C{a}. All servers are up to date by default."""
    members = {one.id: one for one in servers}
    reported = {one.id: stats.get(one.id, LAST) for one in configuration.servers if one.id in members}
    return assess(before, SETTINGS, configuration, members, reported, "a", LAST, now)


class AssessTests(SynchronousTestCase):
    """L{assess} reports the health of servers."""

    def test_allWell(self) -> None:
        """With three healthy voters, one may fail."""
        health = look(group("abc"), known("abc"))
        self.assertEqual((health.healthy, health.failure_tolerance, health.leader), (True, 1, "a"))
        self.assertEqual(health.voters, ("a", "b", "c"))
        self.assertEqual(
            [one.role for one in health.servers.values()],
            [AutopilotRole.LEADER, AutopilotRole.VOTER, AutopilotRole.VOTER],
        )

    def test_reasonsToBeUnwell(self) -> None:
        """
        A server is unhealthy if its log lags, its term differs, it has had no contact for long or at all, or it has
        failed.
        """
        for stats in (
            LAST._replace(last_index=LAST.last_index - SETTINGS.max_trailing_logs - 1),
            LAST._replace(last_term=2),
            LAST._replace(last_contact=0.3),
            LAST._replace(last_contact=NEVER),
        ):
            health = look(group("abc"), known("abc"), b=stats)
            self.assertFalse(health.servers["b"].healthy, stats)
            self.assertEqual((health.healthy, health.failure_tolerance), (False, 0))
        health = look(group("abc"), [*known("ac"), *known("b", NodeStatus.FAILED)])
        self.assertFalse(health.servers["b"].healthy)

    def test_atTheLimits(self) -> None:
        """A server is still healthy if its last contact and the lag of its log are exactly at the configured limits."""
        stats = Stats(SETTINGS.last_contact_threshold, LAST.last_term, LAST.last_index - SETTINGS.max_trailing_logs)
        self.assertTrue(look(group("abc"), known("abc"), b=stats).healthy)

    def test_stableSince(self) -> None:
        """
        C{stable_since} is the time at which a server's health last changed. A server that reports no new statistics
        keeps its health and that time.
        """
        health = look(group("ab"), known("ab"), now=1.0)
        health = look(group("ab"), known("ab"), now=5.0, before=health)
        self.assertEqual(health.servers["b"].stable_since, 1.0)
        silent = {one.id: one for one in known("ab")}
        health = assess(health, SETTINGS, group("ab"), silent, {"a": LAST}, "a", LAST, 6.0)
        self.assertEqual((health.servers["b"].healthy, health.servers["b"].stable_since), (True, 1.0))
        health = look(group("ab"), known("ab"), now=7.0, before=health, b=Stats())
        self.assertEqual((health.servers["b"].healthy, health.servers["b"].stable_since), (False, 7.0))

    def test_unknownToGossip(self) -> None:
        """
        A server of the group that gossip does not know gets the status C{LEFT}, and keeps the name that it had in the
        previous assessment.
        """
        health = look(group("ab"), known("a"))
        self.assertIs(health.servers["b"].known.status, NodeStatus.LEFT)
        health = look(group("ab"), known("a"), before=look(group("ab"), known("ab")))
        self.assertEqual(health.servers["b"].known.name, "node-b")
        self.assertIs(health.servers["b"].known.status, NodeStatus.LEFT)

    def test_order(self) -> None:
        """Among the voters, the leader is first, then the healthy ones, the longest stable first."""
        health = look(group("abc"), known("abc"), now=1.0, b=Stats())
        health = look(group("abcd"), known("abcd"), now=2.0, before=health)
        self.assertEqual(health.voters, ("a", "c", "b", "d"))


class PromotionsTests(SynchronousTestCase):
    """L{promotions} make stable servers voters."""

    def test_newGroup(self) -> None:
        """
        Right after the first assessment, a healthy non-voter is promoted without waiting, and an unhealthy one is not.
        """
        health = look(group("a", "bc"), known("abc"), now=0.0, c=Stats())
        self.assertEqual(
            promotions(health, SETTINGS, 0.1), [ServerChange(ChangeKind.ADD_VOTER, "b", "b:8300", "node-b")]
        )

    def test_stabilizationTime(self) -> None:
        """
        A non-voter that appears after the first assessment is promoted only when it has been healthy for the
        stabilization time of 10 seconds.
        """
        health = look(group("a"), known("a"), now=0.0)
        health = look(group("a", "b"), known("ab"), now=20.0, before=health)
        self.assertEqual(promotions(health, SETTINGS, 29.9), [])
        self.assertEqual([one.id for one in promotions(health, SETTINGS, 30.0)], ["b"])


class AdditionTests(SynchronousTestCase):
    """L{addition} adds a server that gossip has found."""

    def test_new(self) -> None:
        """A server that is not in the group yet is added as a non-voter."""
        self.assertEqual(addition(group("ab"), "c", "c:8300"), [ServerChange(ChangeKind.ADD_NONVOTER, "c", "c:8300")])

    def test_member(self) -> None:
        """Adding a server that is already in the group with that address needs no change."""
        self.assertEqual(addition(group("ab", "c"), "c", "c:8300"), [])

    def test_moved(self) -> None:
        """
        A member with a new address is added again with that address: a voter as a voter, a non-voter as a non-voter.
        """
        self.assertEqual(addition(group("ab", "c"), "b", "x:8300"), [ServerChange(ChangeKind.ADD_VOTER, "b", "x:8300")])
        self.assertEqual(
            addition(group("ab", "c"), "c", "x:8300"), [ServerChange(ChangeKind.ADD_NONVOTER, "c", "x:8300")]
        )

    def test_addressTaken(self) -> None:
        """An earlier server with the same address is removed first: the machine was reinstalled."""
        changes = addition(group("abc"), "d", "c:8300")
        self.assertEqual([(one.kind, one.id) for one in changes], [
            (ChangeKind.REMOVE, "c"), (ChangeKind.ADD_NONVOTER, "d"),
        ])  # fmt: skip

    def test_noMajority(self) -> None:
        """Replacing the server at the same address is refused if no majority of the voters would remain."""
        with self.assertRaises(TooManyRemovals):
            addition(group("ab"), "d", "b:8300")


class MovesTests(SynchronousTestCase):
    """L{moves} updates the addresses of servers."""

    def find(self, configuration: Configuration, **where: str) -> list[tuple[ChangeKind, str, str]]:
        """Return the changes for these addresses from gossip."""
        servers = [Known(id, id, f"{address}:8300", NodeStatus.ALIVE) for id, address in where.items()]
        return [(one.kind, one.id, one.address) for one in moves(configuration, servers)]

    def test_suffrage(self) -> None:
        """
        A voter that has moved stays a voter at its new address, and a non-voter stays a non-voter. Servers that did not
        move or are not in the group cause no change.
        """
        self.assertEqual(self.find(group("ab", "c"), a="a", b="x", c="y", d="z"), [
            (ChangeKind.ADD_VOTER, "b", "x:8300"), (ChangeKind.ADD_NONVOTER, "c", "y:8300"),
        ])  # fmt: skip

    def test_order(self) -> None:
        """
        If servers move to each other's old addresses, the changes are ordered so that each address is free before it is
        taken.
        """
        self.assertEqual([id for _, id, _ in self.find(group("abc"), a="b", b="c", c="x")], ["c", "b", "a"])

    def test_ring(self) -> None:
        """If two servers have swapped their addresses, neither address is updated, because neither is free."""
        self.assertEqual(self.find(group("abc"), a="b", b="a", c="c"), [])

    def test_twoAtOneAddress(self) -> None:
        """If gossip reports two servers at one new address, only the first of them is moved there."""
        self.assertEqual([id for _, id, _ in self.find(group("abc"), a="x", b="x", c="c")], ["a"])

    def test_failed(self) -> None:
        """A server's new address is ignored if gossip reports the server as failed."""
        self.assertEqual(moves(group("ab"), [Known("b", "b", "x:8300", NodeStatus.FAILED)]), [])


class RemovalsTests(SynchronousTestCase):
    """L{removals} removes dead servers."""

    def test_switchedOff(self) -> None:
        """No server is removed if C{cleanup_dead_servers} is off, although gossip knows none of them."""
        self.assertEqual(removals(group("abc"), [], AutopilotSettings(cleanup_dead_servers=False), ()), [])

    def test_minority(self) -> None:
        """
        Of five voters, only two of the three failed ones are removed at a time, while all dead non-voters are. Failed
        servers are forced to leave, and a server that gossip does not know is removed directly.
        """
        changes = removals(group("abcde", "xy"), [*known("ab"), *known("cdex", NodeStatus.FAILED)], SETTINGS, ())
        self.assertEqual([(one.kind, one.id) for one in changes], [
            (ChangeKind.FORCE_LEAVE, "x"),
            (ChangeKind.REMOVE, "y"),
            (ChangeKind.FORCE_LEAVE, "c"),
            (ChangeKind.FORCE_LEAVE, "d"),
        ])  # fmt: skip
        self.assertEqual(changes[0].name, "node-x")

    def test_minQuorum(self) -> None:
        """A voter that has left is removed only if at least C{min_quorum} voters remain afterwards."""
        found = [*known("abcd"), *known("e", NodeStatus.LEFT)]
        self.assertEqual(removals(group("abcde"), found, AutopilotSettings(min_quorum=5), ()), [])
        self.assertEqual(len(removals(group("abcde"), found, AutopilotSettings(min_quorum=4), ())), 1)

    @given(st.integers(1, 9), st.integers(0, 9), st.integers(0, 9))
    def test_majorityStays(self, voters: int, gone: int, quorum: int) -> None:
        """More than half of the voters always remain, and C{min_quorum} of them."""
        letters = "abcdefghi"[:voters]
        found = known(letters[min(gone, voters) :])
        removed = len(removals(group(letters), found, AutopilotSettings(min_quorum=quorum), ()))
        self.assertGreater(voters - removed, removed)
        self.assertTrue(removed == 0 or voters - removed >= quorum)
