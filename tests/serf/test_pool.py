"""Pools of Serf nodes: members, events, queries and keys, in virtual time."""

from base64 import b64encode
from functools import partial

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.serf.pool import SerfPool
from txconsul.errors import InvalidRequest
from txconsul.serf.keyring_queries import INSTALL, LIST, REMOVE, USE, KeyResults, request
from txconsul.serf.members import Member
from txconsul.serf.messages import LeaveIntent, MemberStatus, SerfMessageKind, write
from txconsul.serf.node import SerfNode
from txconsul.serf.outputs import (
    BroadcastSent,
    EventKind,
    Joined,
    Left,
    MemberEvent,
    NameLost,
    QueryAck,
    QueryAnswer,
    QueryEnded,
    QueryReceived,
    RingChanged,
    UserEventReceived,
)
from txconsul.serf.query import QueryParameters
from txconsul.serf.settings import MessageTooLarge
from txconsul.serf.tags import TagsTooLong
from txconsul.swim.keyring import Keyring
from txconsul.swim.outputs import LogLine

OLD, NEW = bytes(range(16)), bytes(range(32))


class SerfCase(SynchronousTestCase):
    """Helpers for a pool."""

    def pool(self, count: int = 10, **settings: object) -> SerfPool:
        """Return a pool whose nodes have joined."""
        pool = SerfPool(count, **settings)  # type: ignore[arg-type]
        pool.join_all()
        return pool

    def events(self, pool: SerfPool, name: str, about: str) -> list[EventKind]:
        """Return a node's events about one member."""
        reported = pool.outputs(name, MemberEvent)
        return [one.kind for one in reported if isinstance(one, MemberEvent) and one.member.name == about]

    def heard(self, pool: SerfPool) -> dict[str, list[tuple[str, bytes]]]:
        """Return the user events that each node received."""
        found: dict[str, list[tuple[str, bytes]]] = {}
        for name in pool.nodes:
            came = [one for one in pool.outputs(name, UserEventReceived) if isinstance(one, UserEventReceived)]
            found[name] = [(one.name, one.payload) for one in came]
        return found


@slow
class MemberTests(SerfCase):
    """Members, and their changes of status."""

    def test_join(self) -> None:
        """All nodes see each other alive, with tags; a node that joined is notified."""
        pool = self.pool()
        for name in pool.nodes:
            self.assertEqual(pool.status(name), {MemberStatus.ALIVE})
        self.assertEqual(pool.nodes["n3"].members.get("n7").tags, {"role": "web"})  # type: ignore[union-attr]
        self.assertEqual([one.problem for one in pool.outputs("n3", Joined)], [""])  # type: ignore[union-attr]
        self.assertEqual(self.events(pool, "n3", "n7"), [EventKind.JOIN])

    def test_joinFails(self) -> None:
        """A join without a reachable node fails."""
        pool = self.pool(2)
        node = pool.nodes["n1"]
        pool.do(node, lambda: node.join(pool.address(77), pool.now))
        pool.run(1.0)
        self.assertTrue(pool.outputs("n1", Joined)[-1].problem)  # type: ignore[union-attr]

    def test_leave(self) -> None:
        """A node that leaves has left for all, and is notified when it can stop."""
        pool = self.pool()
        node = pool.nodes["n4"]
        pool.do(node, lambda: node.leave(pool.now))
        self.assertTrue(pool.until(lambda: bool(pool.outputs("n4", Left)), 15.0))
        pool.kill("n4")
        self.assertEqual(pool.status("n4"), {MemberStatus.LEFT})
        self.assertEqual(self.events(pool, "n0", "n4"), [EventKind.JOIN, EventKind.LEAVE])
        pool.run(60.0)
        self.assertEqual(pool.status("n4"), {MemberStatus.LEFT})

    def test_lostLeaveIntent(self) -> None:
        """
        A node that leaves at the SWIM level without Serf's leave intent is still reported as having left, not as
        failed.
        """
        pool = self.pool(3)
        node = pool.nodes["n1"]
        pool.do(node, lambda: node.swim.leave(pool.now, None))
        pool.run(5.0)
        self.assertEqual(self.events(pool, "n0", "n1"), [EventKind.JOIN, EventKind.LEAVE])

    def test_pauseIsNoLeave(self) -> None:
        """A node that others have declared dead has failed, not left. It is alive again when it continues."""
        pool = self.pool(3)
        pool.stalled["n1"] = []
        pool.run(20.0)
        pool.resume("n1")
        pool.run(40.0)
        self.assertEqual(self.events(pool, "n0", "n1"), [EventKind.JOIN, EventKind.FAILED, EventKind.JOIN])

    @slow
    def test_serverLeavesAmongDead(self) -> None:
        """A server hears that another one leaves, even if all gossip goes to members that have just died."""
        for seed in range(5):
            pool = self.pool(20, seed=seed)
            staying, leaving, *others = pool.nodes.values()
            for node in (staying, leaving):
                pool.do(node, partial(node.change_tags, {"role": "consul"}, pool.now))
            pool.run(5.0)
            for node in others:
                pool.kill(node.name)
            pool.do(leaving, partial(leaving.leave, pool.now))
            pool.run(5.0)
            self.assertEqual(self.events(pool, staying.name, leaving.name)[-1], EventKind.LEAVE, seed)

    def test_leaveAlone(self) -> None:
        """A single node leaves immediately."""
        pool = self.pool(1)
        node = pool.nodes["n0"]
        pool.do(node, lambda: node.leave(pool.now))
        pool.run(0.0)
        self.assertEqual(pool.outputs("n0", Left), [Left()])

    def test_leaveWhileJoining(self) -> None:
        """A node that leaves while its join is pending ends up as left for all members."""
        pool = self.pool(3)
        node = pool.nodes["n1"]
        pool.do(node, lambda: node.join(pool.address(0), pool.now))
        pool.do(node, lambda: node.leave(pool.now))
        pool.run(30.0)
        self.assertEqual(pool.status("n1"), {MemberStatus.LEFT})

    def test_leaveTwice(self) -> None:
        """A second leave has no effect."""
        pool = self.pool(3)
        node = pool.nodes["n1"]
        for _ in range(2):
            pool.do(node, lambda: node.leave(pool.now))
        pool.run(30.0)
        self.assertEqual(pool.outputs("n1", Left), [Left()])

    @slow
    def test_failure(self) -> None:
        """A killed node has failed; after a forced leave, it has left; with prune, it is removed immediately."""
        for prune, status, kinds in (
            (False, {MemberStatus.LEFT}, [EventKind.JOIN, EventKind.FAILED, EventKind.LEAVE]),
            (True, {None}, [EventKind.JOIN, EventKind.FAILED, EventKind.LEAVE, EventKind.REAP]),
        ):
            pool = self.pool()
            pool.kill("n4")
            self.assertTrue(pool.until(lambda pool=pool: pool.status("n4") == {MemberStatus.FAILED}, 40.0))  # type: ignore[misc]
            node = pool.nodes["n1"]
            pool.do(node, lambda pool=pool, node=node, prune=prune: node.force_leave("n4", pool.now, prune=prune))  # type: ignore[misc]
            self.assertTrue(pool.until(lambda pool=pool, status=status: pool.status("n4") == status, 5.0))  # type: ignore[misc]
            self.assertEqual(self.events(pool, "n0", "n4"), kinds)
            pool.run(120.0)
            self.assertEqual(pool.status("n4"), status)

    def test_prunedWhileAlive(self) -> None:
        """A running node refutes a forced leave with prune, and stays. Its later failure is an ordinary one."""
        pool = self.pool(3)
        node = pool.nodes["n1"]
        pool.do(node, lambda: node.force_leave("n2", pool.now, prune=True))
        pool.run(20.0)
        self.assertEqual(pool.status("n2"), {MemberStatus.ALIVE})
        pool.kill("n2")
        pool.run(40.0)
        self.assertEqual(pool.status("n2"), {MemberStatus.FAILED})

    def test_prunedAsOnlyOther(self) -> None:
        """
        In a pool of two, a running node that the other one prunes by a forced leave refutes that within a second, and
        stays alive.
        """
        pool = self.pool(2)
        pool.run(5.0)
        (_, node), (name, _) = pool.nodes.items()
        pool.do(node, lambda: node.force_leave(name, pool.now, prune=True))
        pool.run(1.0)
        self.assertEqual(pool.status(name), {MemberStatus.ALIVE})

    def test_prunedWithoutHearingIt(self) -> None:
        """
        A running node that never gets the broadcast of its forced leave with prune is still alive for all members 90
        seconds later.
        """
        pool = self.pool(3)
        node = pool.nodes["n1"]
        node.force_leave("n2", pool.now, prune=True)
        pool.do(node, lambda: node.queues[0].prune(0))
        pool.run(90.0)
        self.assertEqual(pool.status("n2"), {MemberStatus.ALIVE})

    def test_prunedBeforeItsFailureIsKnown(self) -> None:
        """A node that is pruned before its failure is known is forgotten as soon as it is known."""
        pool = self.pool(3)
        pool.kill("n2")
        node = pool.nodes["n1"]
        pool.do(node, lambda: node.force_leave("n2", pool.now, prune=True))
        self.assertTrue(pool.until(lambda: pool.status("n2") == {None}, 15.0))

    def test_forcedWhileAlive(self) -> None:
        """A running node refutes a forced leave, and stays."""
        pool = self.pool()
        node = pool.nodes["n1"]
        pool.do(node, lambda: node.force_leave("n4", pool.now, token="t"))
        self.assertTrue(pool.until(lambda: pool.outputs("n1", BroadcastSent) == [BroadcastSent("t")], 5.0))
        self.assertEqual(node.members.get("n4").status, MemberStatus.ALIVE)  # type: ignore[union-attr]
        pool.run(10.0)
        self.assertEqual(pool.status("n4"), {MemberStatus.ALIVE})

    def test_rumour(self) -> None:
        """
        If one member wrongly believes that a running node is leaving, the node becomes alive for all again, and that
        member gets an update event.
        """
        pool = self.pool()
        pool.nodes["n1"].members.receive_leave("n4", 50, pool.now, staying=True)
        self.assertEqual(pool.status("n4"), {MemberStatus.ALIVE, MemberStatus.LEAVING})
        self.assertTrue(pool.until(lambda: pool.status("n4") == {MemberStatus.ALIVE}, 300.0))
        self.assertEqual(self.events(pool, "n1", "n4"), [EventKind.JOIN, EventKind.UPDATE])

    @slow
    def test_comesBack(self) -> None:
        """
        After a long partition in which the two halves of a pool mark each other as failed, all members are alive again
        within a minute of its end.
        """
        pool = self.pool(8, reconnect_interval=5.0)
        half = {f"n{number}" for number in range(4)}
        cut = {(one, other) for one in pool.nodes for other in pool.nodes if (one in half) != (other in half)}
        pool.cut |= cut
        pool.cut_streams |= cut
        # This is long enough for SWIM to remove the others, so that only Serf has them.
        pool.run(150.0)
        self.assertEqual(pool.nodes["n0"].members.get("n7").status, MemberStatus.FAILED)  # type: ignore[union-attr]
        pool.cut.clear()
        pool.cut_streams.clear()
        self.assertTrue(pool.until(lambda: all(pool.status(name) == {MemberStatus.ALIVE} for name in pool.nodes), 60.0))

    def test_reaped(self) -> None:
        """Failed and left members are removed after some time, which a member can set itself."""
        pool = SerfPool(6, reconnect_timeout=100.0, tombstone_timeout=50.0)
        pool.add("brief", tags={"rc_tm": "20s"})
        pool.join_all()
        leaver = pool.nodes["n2"]
        pool.do(leaver, lambda: leaver.leave(pool.now))
        for name in ("brief", "n3"):
            pool.kill(name)
        pool.run(15.0)
        pool.kill("n2")
        self.assertEqual((pool.status("n2"), pool.status("n3")), ({MemberStatus.LEFT}, {MemberStatus.FAILED}))
        pool.run(40.0)
        self.assertEqual((pool.status("brief"), pool.status("n3")), ({None}, {MemberStatus.FAILED}))
        pool.run(30.0)
        self.assertEqual((pool.status("n2"), pool.status("n3")), ({None}, {MemberStatus.FAILED}))
        pool.run(60.0)
        self.assertEqual(pool.status("n3"), {None})
        self.assertEqual(self.events(pool, "n0", "n3"), [EventKind.JOIN, EventKind.FAILED, EventKind.REAP])

    def test_tags(self) -> None:
        """All nodes get changed tags; tags that are too long are refused, and nothing changes."""
        pool = self.pool()
        node = pool.nodes["n4"]
        pool.do(node, lambda: node.change_tags({"role": "db"}, pool.now))
        self.assertRaises(TagsTooLong, node.change_tags, {"role": "x" * 600}, pool.now)
        pool.run(3.0)
        tags = [one.members.get("n4").tags for one in pool.nodes.values()]  # type: ignore[union-attr]
        self.assertEqual(tags, [{"role": "db"}] * 10)
        self.assertEqual(self.events(pool, "n0", "n4"), [EventKind.JOIN, EventKind.UPDATE])

    def test_refused(self) -> None:
        """A pool can refuse members, which are then unknown to the nodes that refuse them."""

        def refuse(members: list[Member]) -> str:
            return "another datacenter" if any(one.tags.get("dc") == "dc2" for one in members) else ""

        pool = SerfPool(0)
        for _ in range(3):
            pool.add(tags={"dc": "dc1"}, refuse=refuse)
        pool.add("stranger", tags={"dc": "dc2"})
        pool.join_all()
        self.assertIs(pool.nodes["n0"].members.get("stranger"), None)
        problems = [one.text for one in pool.outputs("n0", LogLine) if isinstance(one, LogLine)]
        self.assertTrue(any("another datacenter" in one for one in problems))

    def test_positions(self) -> None:
        """
        Nodes improve their own network coordinate and learn those of other members. With coordinates switched off, they
        keep none.
        """
        pool = self.pool()
        pool.run(60.0)
        node = pool.nodes["n1"]
        assert node.vivaldi is not None
        self.assertLess(node.vivaldi.position.error, 1.5)
        self.assertGreater(len(node.positions), 5)
        pool = self.pool(3, coordinates=False)
        pool.run(10.0)
        self.assertEqual((pool.nodes["n1"].vivaldi, pool.nodes["n1"].positions), (None, {}))

    def test_nameTaken(self) -> None:
        """
        A second node that joins with a member's name gets L{NameLost} only if conflicts are resolved. The original
        member never does.
        """
        for resolves, lost in ((True, [NameLost()]), (False, [])):
            pool = self.pool(6, resolves_conflicts=resolves)
            twin = pool.add("n2", at=50, label="twin")
            pool.join(twin)
            pool.run(10.0)
            self.assertEqual(pool.outputs("twin", NameLost), lost)
            self.assertEqual(pool.outputs("n2", NameLost), [])


class EventTests(SerfCase):
    """User events."""

    @slow
    def test_heardOnce(self) -> None:
        """Each of 20 nodes gets each of five user events exactly once."""
        pool = self.pool(20)
        for number in range(5):
            node = pool.nodes[f"n{number}"]
            pool.do(node, lambda node=node, number=number: node.event("deploy", b"%d" % number, pool.now))  # type: ignore[misc]
        pool.run(5.0)
        expected = sorted(("deploy", b"%d" % number) for number in range(5))
        self.assertEqual(
            {name: sorted(came) for name, came in self.heard(pool).items()}, dict.fromkeys(pool.nodes, expected)
        )

    def test_lateComer(self) -> None:
        """A node that joins later gets earlier events, unless it ignores them."""
        pool = self.pool(5)
        node = pool.nodes["n1"]
        pool.do(node, lambda: node.event("before", b"", pool.now))
        pool.run(3.0)
        for name, ignore, came in (("eager", False, [("before", b"")]), ("late", True, [])):
            late = pool.add(name)
            pool.do(late, lambda late=late, ignore=ignore: late.join(pool.address(0), pool.now, ignore_old=ignore))  # type: ignore[misc]
            pool.run(5.0)
            self.assertEqual(self.heard(pool)[name], came)
        pool.do(node, lambda: node.event("after", b"", pool.now))
        pool.run(3.0)
        self.assertEqual(self.heard(pool)["late"], [("after", b"")])

    def test_secondLife(self) -> None:
        """A restarted node does not get earlier events again."""
        pool = self.pool(5)
        node = pool.nodes["n1"]
        pool.do(node, lambda: node.event("before", b"", pool.now))
        pool.run(3.0)
        clocks = pool.kill("n3").l_times()
        again = pool.add("n3", at=3)
        again.restore_clocks(*(time - 1 for time in clocks))
        pool.join(again)
        pool.run(10.0)
        self.assertEqual(self.heard(pool)["n3"], [])
        pool.do(node, lambda: node.event("after", b"", pool.now))
        pool.run(3.0)
        self.assertEqual(self.heard(pool)["n3"], [("after", b"")])

    def test_tooLarge(self) -> None:
        """The size of an event is limited; one that is refused uses no Lamport time."""
        node = self.pool(1).nodes["n0"]
        before = node.l_times()
        self.assertRaises(MessageTooLarge, node.event, "x" * 300, b"y" * 300, 0.0)
        self.assertRaises(MessageTooLarge, node.event, "x", b"y" * 505, 0.0)
        self.assertEqual(node.l_times(), before)

    def test_queuesAreBounded(self) -> None:
        """A node that cannot gossip its 50 user events shortens their queue to C{queue_min} within 31 seconds."""
        pool = self.pool(2, queue_min=10)
        node = pool.nodes["n1"]
        pool.kill("n0")
        for number in range(50):
            pool.do(node, lambda number=number: node.event("e", b"%d" % number, pool.now))  # type: ignore[misc]
        pool.cut.add((None, "n0"))
        self.patch(node.swim, "schedule_gossip", lambda now: None)
        pool.run(31.0)
        self.assertLessEqual(len(node.queues[2]), 10)


@slow
class QueryTests(SerfCase):
    """Queries."""

    def ask(self, pool: SerfPool, name: str = "uptime", parameters: QueryParameters | None = None) -> tuple[int, int]:
        """Send a query, to which all matching nodes respond with their name."""
        node = pool.nodes["n1"]
        keys: list[tuple[int, int]] = []
        pool.do(node, lambda: keys.append(node.query(name, b"?", pool.now, parameters)))
        end = pool.now + 10
        done: set[str] = set()
        while pool.now < end:
            pool.run(0.1)
            for one, asked_node in pool.nodes.items():
                for asked in pool.outputs(one, QueryReceived):
                    if isinstance(asked, QueryReceived) and asked.key == keys[0] and one not in done:
                        done.add(one)
                        self.assertEqual((asked.name, asked.payload, asked.source), (name, b"?", "n1"))
                        pool.do(asked_node, lambda n=asked_node, k=asked.key, o=one: n.answer(k, o.encode(), pool.now))  # type: ignore[misc]
        return keys[0]

    def answers(self, pool: SerfPool, key: tuple[int, int]) -> list[str]:
        """Return the names of the nodes that responded."""
        found = [one for one in pool.outputs("n1", QueryAnswer) if isinstance(one, QueryAnswer) and one.key == key]
        self.assertEqual([one.sender.encode() for one in found], [one.payload for one in found])
        return sorted(one.sender for one in found)

    def test_all(self) -> None:
        """All nodes get the query, each response counts once, and then the query ends."""
        pool = self.pool()
        key = self.ask(pool)
        self.assertEqual(self.answers(pool, key), sorted(pool.nodes))
        self.assertEqual(pool.outputs("n1", QueryEnded), [QueryEnded(key)])
        self.assertEqual(pool.outputs("n1", QueryAck), [])

    def test_filters(self) -> None:
        """Only nodes that match the filters get the query."""
        pool = self.pool(6)
        pool.do(pool.nodes["n3"], lambda: pool.nodes["n3"].change_tags({"role": "db"}, pool.now))
        for parameters, meant in (
            (QueryParameters(nodes=["n2", "n4", "absent"]), ["n2", "n4"]),
            (QueryParameters(tags={"role": "^d"}), ["n3"]),
            (QueryParameters(nodes=["n2"], tags={"role": "db"}), []),
        ):
            self.assertEqual(self.answers(pool, self.ask(pool, parameters=parameters)), meant)

    def test_acks(self) -> None:
        """If requested, matching nodes acknowledge the query immediately."""
        pool = self.pool(6)
        key = self.ask(pool, parameters=QueryParameters(wants_acks=True, nodes=["n2", "n4"]))
        self.assertEqual(
            sorted(one.sender for one in pool.outputs("n1", QueryAck)),
            ["n2", "n4"],  # type: ignore[union-attr]
        )
        self.assertEqual(self.answers(pool, key), ["n2", "n4"])

    def test_relays(self) -> None:
        """If the direct path is cut, responses arrive through other nodes; duplicates count once."""
        pool = self.pool(12)
        pool.cut |= {("n5", "n1"), ("n6", "n1")}
        key = self.ask(pool, parameters=QueryParameters(relay_factor=4, timeout=8.0))
        self.assertEqual(self.answers(pool, key), sorted(pool.nodes))

    def test_answered(self) -> None:
        """
        A node's response to a query is refused if it is too large, if the node has responded already, or if the query
        has timed out.
        """
        pool = self.pool(2)
        node = pool.nodes["n1"]
        pool.do(node, lambda: node.query("q", b"", pool.now))
        pool.run(1.0)
        [asked] = pool.outputs("n0", QueryReceived)
        assert isinstance(asked, QueryReceived)
        other = pool.nodes["n0"]
        self.assertRaises(MessageTooLarge, other.answer, asked.key, b"x" * 1100, pool.now)
        other.answer(asked.key, b"yes", pool.now)
        self.assertRaises(InvalidRequest, other.answer, asked.key, b"yes", pool.now)
        [mine] = pool.outputs("n1", QueryReceived)
        assert isinstance(mine, QueryReceived)
        pool.run(10.0)
        self.assertRaises(InvalidRequest, node.answer, mine.key, b"late", pool.now)

    def test_tooLarge(self) -> None:
        """The size of a query is limited."""
        node = self.pool(1).nodes["n0"]
        self.assertRaises(MessageTooLarge, node.query, "q", b"x" * 1100, 0.0)

    def test_ping(self) -> None:
        """Serf's own ping is only acknowledged, and not delivered to the application."""
        pool = self.pool(3)
        node = pool.nodes["n1"]
        pool.do(node, lambda: node.query("_serf_ping", b"", pool.now, QueryParameters(wants_acks=True)))
        pool.run(5.0)
        self.assertEqual(len(pool.outputs("n1", QueryAck)), 3)
        self.assertEqual(pool.outputs("n0", QueryReceived), [])

    def test_strayMessages(self) -> None:
        """Messages that are not valid between members are reported, and have no other effect."""
        node = self.pool(1).nodes["n0"]
        for raw in (
            b"",
            b"\x63",
            bytes([SerfMessageKind.KEY_REQUEST]) + b"\x80",
            b"\x05\x80",
            write(LeaveIntent(node="x")) + b"x",
        ):
            node._on_message(raw, 1.0)
        problems = [one for one in node.take_output() if isinstance(one, LogLine)]
        self.assertEqual(len(problems), 4)


class KeyTests(SerfCase):
    """Keys of a pool, changed by queries."""

    def encrypted(self, rings: list[Keyring | None]) -> SerfPool:
        """Return a pool whose nodes have these keyrings (the test network does not encrypt)."""
        pool = SerfPool(0)
        for ring in rings:
            pool.add(keyring=ring)
        pool.join_all()
        return pool

    #: Nodes with a full disk.
    full: frozenset[str] = frozenset()

    def keep(self, pool: SerfPool, node: SerfNode, changed: RingChanged) -> None:
        """Act as the driver: store the keys, then report the result."""
        problem = "no space left" if node.name in self.full else ""
        pool.do(node, lambda: node.keyring_saved(changed.key, problem, pool.now))

    def change(self, pool: SerfPool, operation: str, key: bytes = b"") -> KeyResults:
        """Send a key operation to all nodes, and add up their responses."""
        node: SerfNode = pool.nodes["n0"]
        before = len(pool.outputs("n0", QueryAnswer))
        results = KeyResults(len(pool.nodes))
        reported = {name: len(pool.outputs(name, RingChanged)) for name in pool.nodes}
        pool.do(node, lambda: node.query(operation, request(operation, key), pool.now))
        for _ in range(10):
            pool.run(0.5)
            for name, other in pool.nodes.items():
                for changed in pool.outputs(name, RingChanged)[reported[name] :]:
                    assert isinstance(changed, RingChanged)
                    self.keep(pool, other, changed)
                reported[name] = len(pool.outputs(name, RingChanged))
        for one in pool.outputs("n0", QueryAnswer)[before:]:
            assert isinstance(one, QueryAnswer)
            results.add(one.sender, one.payload)
        return results

    def test_rotation(self) -> None:
        """
        A new key is installed, then used, then the old one removed, on all nodes; each stores its keyring each time.
        """
        rings = [Keyring([OLD]) for _ in range(4)]
        pool = self.encrypted([*rings])
        for operation, key in ((INSTALL, NEW), (USE, NEW), (REMOVE, OLD)):
            results = self.change(pool, operation, key)
            self.assertEqual((results.responses, results.problem), (4, ""), operation)
        self.assertEqual([ring.keys for ring in rings], [[NEW]] * 4)
        self.assertEqual(len(pool.outputs("n3", RingChanged)), 3)

    def test_notWritten(self) -> None:
        """A node that cannot store its keys reports a failure with the reason."""
        self.full = frozenset({"n2"})
        pool = self.encrypted([Keyring([OLD]) for _ in range(3)])
        results = self.change(pool, INSTALL, NEW)
        self.assertEqual((results.problem, results.messages), ("1/3 nodes reported failure", {"n2": "no space left"}))

    def test_answeredWhenKept(self) -> None:
        """No node responds before its keys are stored, nor after the timeout; a second report has no effect."""
        pool = self.encrypted([Keyring([OLD])])
        node: SerfNode = pool.nodes["n0"]
        pool.do(node, lambda: node.query(INSTALL, request(INSTALL, NEW), pool.now))
        pool.run(1.0)
        (changed,) = pool.outputs("n0", RingChanged)
        assert isinstance(changed, RingChanged)
        self.assertEqual(pool.outputs("n0", QueryAnswer), [])
        pool.do(node, lambda: node.keyring_saved(changed.key, "", pool.now))
        pool.do(node, lambda: node.keyring_saved(changed.key, "", pool.now))
        self.assertEqual(len(pool.outputs("n0", QueryAnswer)), 1)
        pool.do(node, lambda: node.query(INSTALL, request(INSTALL, OLD), pool.now))
        pool.run(60.0)
        late = pool.outputs("n0", RingChanged)[1]
        assert isinstance(late, RingChanged)
        pool.do(node, lambda: node.keyring_saved(late.key, "", pool.now))
        self.assertEqual(len(pool.outputs("n0", QueryAnswer)), 1)

    def test_list(self) -> None:
        """The list has the number of nodes for each key, and for each primary key."""
        pool = self.encrypted([Keyring([OLD]), Keyring([NEW, OLD])])
        results = self.change(pool, LIST)
        old, new = b64encode(OLD).decode(), b64encode(NEW).decode()
        self.assertEqual((results.keys, results.primary_keys), ({old: 2, new: 1}, {old: 1, new: 1}))

    def test_longList(self) -> None:
        """A list that does not fit into a response is truncated, with a message."""
        keys = [bytes([number]) * 32 for number in range(60)]
        results = self.change(self.encrypted([Keyring(keys)]), LIST)
        self.assertEqual((results.responses, results.problem), (1, ""))
        self.assertTrue(5 < len(results.keys) < 60)
        self.assertIn(f"showing first {len(results.keys)} of 60 keys", results.messages["n0"])

    def test_problems(self) -> None:
        """Failures have a reason: no encryption, an absent key, or a key in use."""
        pool = self.encrypted([Keyring([OLD]), None])
        results = self.change(pool, INSTALL, NEW)
        self.assertEqual(results.problem, "1/2 nodes reported failure")
        self.assertIn("encryption not enabled", results.messages["n1"])
        self.assertIn("not in the keyring", self.change(pool, USE, bytes(24)).messages["n0"])
        self.assertIn("primary key", self.change(pool, REMOVE, OLD).messages["n0"])
        self.assertEqual(self.change(pool, LIST).messages, {"n1": "Keyring is empty (encryption not enabled)"})

    def test_unheard(self) -> None:
        """
        L{KeyResults} reports too few successes while responses are missing, and counts a malformed response as a
        failure.
        """
        results = KeyResults(3)
        results.add("a", b"\x08\x81\xa6Result\xc3")
        self.assertEqual(results.problem, "1/3 nodes reported success")
        results.add("b", b"nonsense")
        self.assertEqual(results.problem, "1/3 nodes reported failure")
