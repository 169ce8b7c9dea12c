"""Pools of SWIM nodes: joins, failures, packet loss and suspended nodes."""

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.swim.pool import SwimPool
from txconsul.swim.messages import MemberState
from txconsul.swim.outputs import LogLine, MemberChanged, Sent


@slow
class PoolTests(SynchronousTestCase):
    """On a small simulated network, in virtual time."""

    def test_joins(self) -> None:
        """Nodes that join through one member soon know all others."""
        pool = SwimPool(30)
        pool.join_all()
        self.assertTrue(pool.agrees())
        self.assertEqual({len(view) for view in pool.views().values()}, {30})

    @slow
    def test_death(self) -> None:
        """
        All members declare a killed member dead within 30 seconds, and have removed it a minute later. The others stay
        alive.
        """
        pool = SwimPool(20)
        pool.join_all()
        pool.kill("n7")
        self.assertTrue(pool.until(lambda: pool.agrees(n7=MemberState.DEAD), 30.0))
        pool.run(60.0)
        self.assertTrue(pool.agrees())
        self.assertEqual({len(view) for view in pool.views().values()}, {19})

    def test_forgotten(self) -> None:
        """A member that all others have forgotten returns by its own periodic push/pull."""
        pool = SwimPool(4)
        pool.join_all()
        node = pool.kill("n3")
        pool.run(120.0)
        self.assertEqual({len(view) for view in pool.views().values()}, {3})
        pool.nodes["n3"] = node
        pool.do(node, lambda: node.wake(pool.now))
        self.assertTrue(pool.until(pool.agrees, 10.0))

    def test_leave(self) -> None:
        """
        All members mark a member that leaves as left within 3 seconds, and still do so 30 seconds after its process has
        ended.
        """
        pool = SwimPool(20)
        pool.join_all()
        node = pool.nodes["n7"]
        pool.do(node, lambda: node.leave(pool.now, "left"))
        self.assertTrue(pool.until(lambda: pool.agrees(n7=MemberState.LEFT), 3.0))
        self.assertTrue(pool.until(lambda: pool.outputs("n7", Sent) == [Sent("left")], 5.0))
        pool.kill("n7")
        pool.run(30.0)
        self.assertTrue(pool.agrees(n7=MemberState.LEFT))

    def test_restart(self) -> None:
        """A member that restarts immediately with the same name and address is accepted, and refutes older messages."""
        pool = SwimPool(10)
        pool.join_all()
        pool.kill("n3")
        node = pool.add("n3", at=3, meta=b"new")
        pool.join(node)
        self.assertTrue(pool.until(pool.agrees, 10.0))
        pool.run(30.0)
        self.assertTrue(pool.agrees())
        metas = {one.members.get("n3").meta for one in pool.nodes.values()}  # type: ignore[union-attr]
        self.assertEqual(metas, {b"new"})

    def test_update(self) -> None:
        """All members get the new metadata of a member."""
        pool = SwimPool(20)
        pool.join_all()
        node = pool.nodes["n4"]
        pool.do(node, lambda: node.change_meta(b"changed", pool.now))
        pool.run(3.0)
        metas = {one.members.get("n4").meta for one in pool.nodes.values()}  # type: ignore[union-attr]
        self.assertEqual(metas, {b"changed"})

    def test_onePathCut(self) -> None:
        """If packets are lost only between two members, neither is suspected, because of indirect pings."""
        pool = SwimPool(10)
        pool.join_all()
        pool.cut |= {("n1", "n2"), ("n2", "n1")}
        pool.cut_streams |= {("n1", "n2"), ("n2", "n1")}
        pool.run(120.0)
        self.assertTrue(pool.agrees())
        self.assertEqual([one for name in pool.nodes for one in pool.outputs(name, LogLine)], [])

    def test_packetsCut(self) -> None:
        """
        A member that receives streams but no packets stays alive for all others, and a warning that mentions TCP is
        logged.
        """
        pool = SwimPool(6)
        pool.join_all()
        pool.cut |= {(None, "n2")}
        pool.run(60.0)
        for name, view in pool.views().items():
            if name != "n2":
                self.assertIs(view["n2"], MemberState.ALIVE)
        problems = [one for name in pool.nodes for one in pool.outputs(name, LogLine)]
        self.assertTrue(any(isinstance(one, LogLine) and "TCP" in one.text for one in problems))

    @slow
    def test_healedPartition(self) -> None:
        """Two halves merge again after a short partition."""
        pool = SwimPool(10)
        pool.join_all()
        half = {f"n{number}" for number in range(5)}
        cut = {(one, other) for one in pool.nodes for other in pool.nodes if (one in half) != (other in half)}
        pool.cut |= cut
        pool.cut_streams |= cut
        self.assertTrue(pool.until(lambda: pool.views()["n0"]["n9"] is MemberState.DEAD, 30.0))
        pool.cut.clear()
        pool.cut_streams.clear()
        self.assertTrue(pool.until(pool.agrees, 60.0))

    @slow
    def test_loss(self) -> None:
        """With a packet loss of one in four, all members get all news, and none is declared dead."""
        pool = SwimPool(25, loss=0.25)
        pool.join_all()
        self.assertTrue(pool.until(pool.agrees, 30.0))
        pool.run(120.0)
        self.assertTrue(pool.agrees())
        gone = [one for name in pool.nodes for one in pool.outputs(name, MemberChanged)]
        self.assertFalse([one for one in gone if isinstance(one, MemberChanged) and one.member.is_gone])

    @slow
    def test_sameSeed(self) -> None:
        """The same seed gives the same events."""

        def history(seed: int) -> str:
            pool = SwimPool(12, seed=seed, loss=0.1)
            pool.join_all()
            pool.kill("n5")
            pool.run(30.0)
            return repr(pool.events)

        self.assertEqual(history(4), history(4))
        self.assertNotEqual(history(4), history(5))
