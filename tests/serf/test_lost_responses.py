"""Queries whose responses are lost."""

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests.serf.pool import SerfPool
from tests.swim.pool import VSN
from txconsul.serf import queries
from txconsul.serf.keyring_queries import INSTALL, LIST, REMOVE, request
from txconsul.serf.outputs import QueryAnswer, QueryReceived, RingChanged
from txconsul.serf.query import QueryParameters
from txconsul.swim.keyring import Keyring
from txconsul.swim.members import Base, SwimMember
from txconsul.swim.messages import MemberState
from txconsul.swim.timing import LAN

MEMBERS = 24
OLD_KEY, NEW_KEY = b"o" * 16, b"n" * 16


class LostResponseTests(SynchronousTestCase):
    """The node n0 asks."""

    def setUp(self) -> None:
        pool = self.pool = SerfPool(0, timing=replace(LAN, probe_interval=0))
        base = Base(
            [
                SwimMember(f"n{number}", *pool.address(number), b"", VSN, 1, MemberState.ALIVE, 0.0)
                for number in range(MEMBERS)
            ]
        )
        self.rings = [Keyring([OLD_KEY]) for _ in range(MEMBERS)]
        for ring in self.rings:
            pool.add(base=base, keyring=ring)

    def ask(self, name: str, *, is_lost: bool = True) -> tuple[int, int]:
        """Send a query, let it spread, and return its key."""
        pool, node = self.pool, self.pool.nodes["n0"]
        if is_lost:
            pool.cut.add((None, "n0"))
        key = node.query(name, request(name, NEW_KEY), pool.now)
        pool.drain(node)
        pool.run(1.8)
        pool.cut.clear()
        return key

    def test_askedAgain(self) -> None:
        """Each member's response is reported once, also if its first one was lost."""
        key = self.ask(LIST)
        self.pool.run(5.0)
        responses = [(response.key, response.sender) for response in self.pool.outputs("n0", QueryAnswer)]
        self.assertCountEqual(responses, [(key, name) for name in self.pool.nodes])

    def test_otherQuery(self) -> None:
        """A query of the agent is repeated only if its parameters say so."""
        pool, node = self.pool, self.pool.nodes["n0"]
        for name, repeats in (("once", False), ("twice", True)):
            node.query(name, b"", pool.now, QueryParameters(repeats=repeats))
            pool.drain(node)
            pool.run(7.0)
        self.assertEqual([query.name for query in pool.outputs("n1", QueryReceived)], ["once", "twice", "twice"])

    def test_nothingLost(self) -> None:
        """Members that have responded are not asked again."""
        self.ask(LIST, is_lost=False)
        packets = self.pool.packets
        self.pool.run(5.0)
        self.assertEqual(self.pool.packets, packets)

    def test_inSteps(self) -> None:
        """Only a few members are asked again at a time."""
        self.ask(LIST)
        packets = self.pool.packets
        self.pool.until(lambda: self.pool.packets > packets, 5.0)
        self.assertEqual(self.pool.packets - packets, queries.REPEAT_STEP_MEMBERS)

    def test_changeIsRepeated(self) -> None:
        """
        If the responses to a key installation are lost, a member gets the query once more and handles it twice in all.
        """
        self.ask(INSTALL)
        self.pool.run(5.0)
        self.assertEqual(len(self.pool.outputs("n1", RingChanged)), 2)

    def test_memberThatLeft(self) -> None:
        """A member that had left before the query is not asked again."""
        self.pool.nodes["n0"].members.mark_gone("n1", self.pool.now, has_left=True)
        self.ask(INSTALL)
        self.pool.run(5.0)
        self.assertEqual(len(self.pool.outputs("n1", RingChanged)), 1)

    def test_laterChange(self) -> None:
        """
        If the responses to installing and then removing a key are lost, every member ends up with only the old key.
        """
        self.ask(INSTALL)
        self.ask(REMOVE)
        self.assertEqual({tuple(ring.keys) for ring in self.rings}, {(OLD_KEY,)})
