"""Vivaldi: the recorded steps, and invariants after any step."""

from random import Random

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests import vectors
from tests.serf.positions import POSITIONS, position
from txconsul.records.catalog.coordinates import Position
from txconsul.serf.coordinate import ERROR_MAX, HEIGHT_MIN, ORIGIN, distance
from txconsul.serf.vivaldi import BadMeasurement, Vivaldi

MILLISECOND = 1_000_000


class VivaldiTests(SynchronousTestCase):
    """One node computes its coordinate."""

    def test_vectors(self) -> None:
        """Every recorded step gives exactly the same coordinate; refused ones change nothing."""
        steps = refused = 0
        for vector in vectors.load("coordinates"):
            if "steps" not in vector["decoded"]:
                continue
            node = Vivaldi(rng=Random(1), position=position(vector["decoded"]["start"]))
            for step in vector["decoded"]["steps"]:
                if step["error"]:
                    before = node.position
                    self.assertRaises(
                        BadMeasurement, node.update, step["node"], position(step["other"]), step["rtt_ns"]
                    )
                    self.assertEqual(node.position, before)
                    refused += 1
                else:
                    found = node.update(step["node"], position(step["other"]), step["rtt_ns"])
                    self.assertEqual(found, position(step["result"]), vector["name"])
                steps += 1
        self.assertGreater(steps, 50)
        self.assertGreater(refused, 0)

    def test_staysInBounds(self) -> None:
        """
        After any measurements, the coordinate is valid: finite, with an error up to the initial one, and a minimum
        height.
        """

        @given(st.lists(st.tuples(st.sampled_from("ab"), POSITIONS, st.integers(0, 10_000 * MILLISECOND)), max_size=20))
        def bounded(update: list[tuple[str, Position, int]]) -> None:
            node = Vivaldi(rng=Random(2))
            for name, other, rtt in update:
                if other.error < 0:
                    self.assertRaises(BadMeasurement, node.update, name, other, rtt)
                    continue
                found = node.update(name, other, rtt)
                self.assertTrue(found.is_sound)
                self.assertTrue(0 <= found.error <= ERROR_MAX)
                self.assertGreaterEqual(found.height, HEIGHT_MIN)

        bounded()

    def test_converges(self) -> None:
        """Nodes that measure each other soon predict their round trip times."""
        rng = Random(3)
        places = {name: (rng.uniform(0, 50), rng.uniform(0, 50)) for name in "abcdefgh"}
        nodes = {name: Vivaldi(rng=Random(name)) for name in places}

        def trip(one: str, other: str) -> int:
            (x, y), (u, v) = places[one], places[other]
            return int((1 + ((x - u) ** 2 + (y - v) ** 2) ** 0.5) * MILLISECOND)

        for _ in range(300):
            for name, node in nodes.items():
                other = rng.choice([one for one in places if one != name])
                node.update(other, nodes[other].position, trip(name, other))
        wrong = [
            abs(distance(nodes[one].position, nodes[other].position) - trip(one, other)) / trip(one, other)
            for one in places
            for other in places
            if one < other
        ]
        self.assertLess(sum(wrong) / len(wrong), 0.1)

    def test_samePlace(self) -> None:
        """
        A node that measures another at its own coordinate moves away from it, in a direction that its random seed
        determines.
        """
        one, other = Vivaldi(rng=Random(1)), Vivaldi(rng=Random(1))
        self.assertNotEqual(one.update("x", ORIGIN, 10 * MILLISECOND).vec, ORIGIN.vec)
        self.assertEqual(one.position, other.update("x", ORIGIN, 10 * MILLISECOND))

    def test_oneLateAnswer(self) -> None:
        """
        The median of the last three measurements counts, so one late response has no effect. Removed nodes are dropped
        from memory.
        """
        node, calm = Vivaldi(rng=Random(1)), Vivaldi(rng=Random(1))
        other = Position(error=0.5, height=1e-5, vec=(0.01, *[0.0] * 7))
        for vivaldi, third in ((node, 5_000), (calm, 10)):
            for rtt in (10, 10, third):
                vivaldi.update("x", other, rtt * MILLISECOND)
        self.assertEqual(node.position, calm.position)
        node.forget("x")
        self.assertNotEqual(node.update("x", other, 5_000 * MILLISECOND), calm.update("x", other, 10 * MILLISECOND))

    def test_refused(self) -> None:
        """Invalid coordinates, coordinates of other dimensions, and impossible round trip times are refused."""
        node = Vivaldi(rng=Random(1))
        for other, rtt in (
            (Position(vec=(float("nan"),) * 8), 1),
            (Position(vec=(1.0,)), 1),
            (ORIGIN, -1),
            (ORIGIN, 10_000 * MILLISECOND + 1),
        ):
            self.assertRaises(BadMeasurement, node.update, "x", other, rtt)
        self.assertEqual(node.position, ORIGIN)
