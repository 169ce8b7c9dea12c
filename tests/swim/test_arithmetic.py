"""Small parts of SWIM and Lifeguard: formulas, suspicion, awareness, broadcasts, and the order of probes."""

from collections import Counter
from functools import partial
from random import Random

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests import slow, vectors
from txconsul.swim.broadcasts import Broadcasts
from txconsul.swim.lifeguard import Awareness, Suspicion, suspicion_timeout
from txconsul.swim.probe_order import ProbeOrder
from txconsul.swim.timing import push_pull_interval, suspicion_minimum, transmit_limit


class FormulaTests(SynchronousTestCase):
    """Source: docs/internals/wire/gossip.md, section 4."""

    def test_recorded(self) -> None:
        """Every formula gives the same number as memberlist."""
        seen = Counter[str]()
        for vector in vectors.load("memberlist_formulas"):
            name, said = vector["name"], vector["decoded"]
            if name.startswith("suspicion-min"):
                got = suspicion_minimum(said["mult"], said["n"], said["interval_ns"] / 1e9)
                self.assertEqual(round(got * 1e9), said["timeout_ns"], name)
            elif name.startswith("suspicion-remaining"):
                total = suspicion_timeout(said["confirmations"], said["k"], said["min_ms"] / 1e3, said["max_ms"] / 1e3)
                self.assertEqual(round(total * 1e9) - said["elapsed_ms"] * 10**6, said["remaining_ns"], name)
            elif name.startswith("retransmit"):
                self.assertEqual(transmit_limit(said["mult"], said["n"]), said["limit"], name)
            elif name.startswith("pushpull-scale"):
                got = push_pull_interval(said["interval_ns"] / 1e9, said["n"])
                self.assertEqual(round(got * 1e9), said["scaled_ns"], name)
            else:
                self.fail(f"{name}: no formula is known for this")
            seen[name.split("-")[0]] += 1
        self.assertEqual(set(seen), {"suspicion", "retransmit", "pushpull"})


class SuspicionTests(SynchronousTestCase):
    """Lifeguard, section IV-B."""

    def test_confirmed(self) -> None:
        """
        Each confirmation from a new member moves a suspicion's deadline earlier, down to the minimum. Confirmations are
        ignored if they are repeated, come from the member that raised the suspicion, or exceed the expected number.
        """
        suspicion = Suspicion("a", 2, 4.0, 24.0, now=100.0)
        self.assertEqual(suspicion.deadline, 124.0)
        self.assertFalse(suspicion.confirm("a"))
        self.assertTrue(suspicion.confirm("b"))
        self.assertEqual(suspicion.deadline, 111.381)
        self.assertFalse(suspicion.confirm("b"))
        self.assertTrue(suspicion.confirm("c"))
        self.assertEqual((suspicion.deadline, suspicion.confirmations), (104.0, 2))
        self.assertFalse(suspicion.confirm("d"))

    def test_nobodyToConfirm(self) -> None:
        """
        A suspicion that expects no confirmations has the minimum timeout from the start, and ignores a confirmation.
        """
        suspicion = Suspicion("a", 0, 4.0, 24.0, now=0.0)
        self.assertEqual(suspicion.deadline, 4.0)
        self.assertFalse(suspicion.confirm("b"))


class AwarenessTests(SynchronousTestCase):
    """Lifeguard, section IV-A."""

    def test_bounds(self) -> None:
        """The score is between 0 and one less than the multiplier, and extends the timeouts for other members."""
        awareness = Awareness(8)
        awareness.change(-3)
        self.assertEqual(awareness.scale_timeout(2.0), 2.0)
        awareness.change(20)
        self.assertEqual((awareness.score, awareness.scale_timeout(2.0)), (7, 16.0))
        awareness.change(-1)
        self.assertEqual(awareness.score, 6)

    def test_off(self) -> None:
        """With a maximum multiplier of 1, L{Awareness} does not extend timeouts, however bad the node's health is."""
        awareness = Awareness(1)
        awareness.change(5)
        self.assertEqual(awareness.scale_timeout(2.0), 2.0)


class BroadcastTests(SynchronousTestCase):
    """The queue of broadcasts."""

    def test_newestFirst(self) -> None:
        """The message that was sent least often is first, then the longest that fits, then the newest."""
        queue = Broadcasts()
        for name in ("a1", "b22", "c22", "d333"):
            queue.queue(name, name.encode())
        self.assertEqual(queue.take(1, 9, 4), [b"d333", b"c22"])
        self.assertEqual(queue.take(1, 9, 4), [b"b22", b"a1"])
        self.assertEqual(queue.take(1, 5, 4), [b"d333"])
        queue.queue("e", b"e")
        self.assertEqual(queue.take(1, 5, 4), [b"e", b"a1"])

    def test_limit(self) -> None:
        """Each message is sent a limited number of times, then dropped, and the sender is notified."""
        queue = Broadcasts()
        queue.queue("", b"x", token="x")
        for _ in range(3):
            self.assertEqual((queue.take(2, 100, 3), len(queue.finished)), ([b"x"], int(_ == 2)))
        self.assertEqual((queue.take(2, 100, 3), queue.finished, len(queue)), ([], ["x"], 0))

    def test_replaced(self) -> None:
        """A message replaces an earlier one with the same name; messages without a name do not replace each other."""
        queue = Broadcasts()
        queue.queue("node", b"suspect", token=1)
        queue.queue("", b"event")
        queue.queue("", b"event")
        queue.take(2, 9, 4)
        queue.queue("node", b"alive", token=2)
        self.assertEqual(queue.finished, [1])
        self.assertEqual(queue.take(2, 100, 4), [b"alive", b"event", b"event"])

    def test_prune(self) -> None:
        """A queue that is too long drops the messages that were sent most often, then the oldest."""
        queue = Broadcasts()
        for number in range(10):
            queue.queue(f"{number}", b"longer"[: 6 - number % 3], token=number)
        queue.take(0, 12, 9)
        queue.prune(5)
        self.assertEqual((len(queue), set(queue.finished)), (5, {6, 9, 0, 1, 2}))
        queue.queue("0", b"again", token="again")
        self.assertEqual(len(queue), 6)

    @given(st.lists(st.tuples(st.integers(0, 5), st.binary(min_size=1, max_size=20)), max_size=30), st.randoms())
    def test_everyMessageIsSentSoOften(self, messages: list[tuple[int, bytes]], random: Random) -> None:
        """For any packet size, each message that was not replaced is sent the required number of times."""
        queue, sent = Broadcasts(), Counter[bytes]()
        last = {name: b"%d %d " % (name, at) + text for at, (name, text) in enumerate(messages)}
        for at, (name, text) in enumerate(messages):
            queue.queue(str(name), b"%d %d " % (name, at) + text)
        while len(queue):
            room = random.randrange(40, 90)
            taken = queue.take(2, room, 3)
            self.assertLessEqual(sum(len(one) + 2 for one in taken), room)
            sent.update(taken)
        self.assertEqual(sent, dict.fromkeys(last.values(), 3))


class PermutationTests(SynchronousTestCase):
    """SWIM, section 4.3."""

    @given(st.integers(0, 400), st.randoms())
    def test_everyNumberOnce(self, size: int, random: Random) -> None:
        """Each round returns every number exactly once."""
        order = ProbeOrder(size, random)
        self.assertEqual(sorted(iter(partial(order.next, size), None)), list(range(size)))
        self.assertIs(order.next(size), None)

    @slow
    def test_spread(self) -> None:
        """
        In random probe orders, each member's number comes first, and last, about equally often: between 120 and 290
        times where 200 are expected.
        """
        random = Random(3)
        for size in (5, 16, 33):
            first, last = Counter[int](), Counter[int]()
            for _ in range(size * 200):
                order = list(iter(partial(ProbeOrder(size, random).next, size), None))
                first[order[0]] += 1
                last[order[-1]] += 1
            for counts in (first, last):
                self.assertGreater(min(counts[one] for one in range(size)), 120)
                self.assertLess(max(counts.values()), 290)
