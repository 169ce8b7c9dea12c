"""Network coordinates: distances, and the comparable coordinates of two nodes."""

from hypothesis import given
from twisted.trial.unittest import SynchronousTestCase

from tests import vectors
from tests.serf.positions import POSITIONS, position
from txconsul.records.catalog.coordinates import CoordinateUpdateRequest, Position
from txconsul.records.codec.gomsgpack import decode, encode
from txconsul.serf.coordinate import FARTHEST, ORIGIN, closest_segment, distance, have_same_dimensions


class DistanceTests(SynchronousTestCase):
    """Vivaldi's estimate of a round trip time."""

    def test_vectors(self) -> None:
        """Estimates are equal to Serf's, to the nanosecond."""
        checked = 0
        for vector in vectors.load("coordinates"):
            recorded = vector["decoded"]
            if "distance_ns" in recorded:
                found = distance(position(recorded["a"]), position(recorded["b"]))
                self.assertEqual(found, recorded["distance_ns"], vector["name"])
                checked += 1
            for step in recorded.get("steps", ()):
                found = distance(position(step["result"]), position(step["other"]))
                self.assertEqual(found, step["estimate_ns_after"], vector["name"])
                checked += 1
        self.assertGreater(checked, 50)

    def test_symmetric(self) -> None:
        """The distance is the same in both directions, and never negative."""

        @given(POSITIONS, POSITIONS)
        def symmetric(one: Position, other: Position) -> None:
            self.assertLessEqual(abs(distance(one, other) - distance(other, one)), 1)
            self.assertGreaterEqual(distance(one, other), 0)

        symmetric()

    def test_adjustments(self) -> None:
        """Adjustments are added, unless the estimate would be negative."""
        near = Position(height=0.001, vec=(0.0,), adjustment=-0.0005)
        self.assertEqual(distance(near, near), 1_000_000)
        nearer = Position(height=0.001, vec=(0.0,), adjustment=-0.002)
        self.assertEqual(distance(nearer, nearer), 2_000_000)

    def test_farAway(self) -> None:
        """The distance between extremely distant coordinates is capped at C{FARTHEST}."""
        for seconds in (1e10, 1e200, 1.7e308):
            far = Position(vec=(seconds, *[-seconds] * 7))
            self.assertEqual(distance(far, ORIGIN), FARTHEST)
            self.assertEqual(distance(far, Position(vec=(-seconds, *[seconds] * 7))), FARTHEST)

    def test_compatible(self) -> None:
        """Only coordinates with the same number of dimensions can be compared."""
        self.assertTrue(have_same_dimensions(ORIGIN, ORIGIN))
        self.assertFalse(have_same_dimensions(ORIGIN, Position(vec=(1.0,))))
        self.assertTrue(have_same_dimensions(Position(), Position(vec=())))

    def test_sound(self) -> None:
        """A coordinate with a value that is not finite is invalid."""
        self.assertTrue(ORIGIN.is_sound)
        for value in (float("nan"), float("inf"), -float("inf")):
            for field in ("adjustment", "error", "height"):
                self.assertFalse(Position(**{field: value}).is_sound)
            self.assertFalse(Position(vec=(0.0, value)).is_sound)


class WireTests(SynchronousTestCase):
    """Coordinate updates to servers."""

    def test_update(self) -> None:
        """An update is encoded to Consul's bytes, and decoded again."""
        (vector,) = [
            one for one in vectors.load("rpc_bodies") if one["name"].endswith("full-structs.CoordinateUpdateRequest")
        ]
        request = decode(CoordinateUpdateRequest, vectors.data(vector))
        self.assertEqual(request.coord, Position(adjustment=1.5, error=1.5, height=1.5, vec=(1.5,)))
        self.assertEqual((request.node, request.segment, request.token), ("sNode", "sSegment", "sToken"))
        self.assertEqual(encode(request), vectors.data(vector))


class SegmentTests(SynchronousTestCase):
    """The coordinates of two nodes that are compared."""

    def test_clientDecides(self) -> None:
        """A node in one segment is compared with the other's coordinate in the same segment."""
        server = {"": ORIGIN, "alpha": Position(vec=(1.0,))}
        client = {"alpha": Position(vec=(2.0,))}
        for one, other in ((client, server), (server, client)):
            self.assertEqual(closest_segment(one, other), (one["alpha"], other["alpha"]))

    def test_serversMeetInTheEmptySegment(self) -> None:
        """Two nodes in several segments are compared in the segment without a name."""
        server = {"": ORIGIN, "alpha": Position(vec=(1.0,))}
        self.assertEqual(closest_segment(server, server), (ORIGIN, ORIGIN))

    def test_strangers(self) -> None:
        """Clients in different segments cannot be compared, nor nodes without coordinates."""
        alpha, beta = {"alpha": ORIGIN}, {"beta": ORIGIN}
        self.assertEqual(closest_segment(alpha, beta), (None, ORIGIN))
        self.assertEqual(closest_segment(alpha, {}), (ORIGIN, None))
