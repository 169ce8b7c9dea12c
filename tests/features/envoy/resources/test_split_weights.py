"""The weights of a splitter fit into Envoy's numbers."""

from twisted.trial.unittest import SynchronousTestCase

from tests.connect.chains import HTTP, compiled
from tests.features.envoy.resources.snapshots import found, generated, known, reach
from txconsul.connect.proxies.envoy_protobuf import ROUTE


class WeightTests(SynchronousTestCase):
    """A negative weight lets the others be of any size."""

    def test_sum(self) -> None:
        """Weights are scaled down only if their sum needs more than 32 bits."""
        for weight, expected in ((2**24, [100 << 24, 100 << 24, 10_000]), (2**25, [100 << 24, 100 << 24, 5_000])):
            weights = {"a": weight, "b": weight, "c": -2 * weight, "d": 100}
            splits = [{"Service": name, "Weight": share} for name, share in weights.items()]
            chain = compiled("a", HTTP, {"Kind": "service-splitter", "Name": "a", "Splits": splits})
            self.assertEqual(found(generated(known(reach(chain)))[ROUTE], "weight"), expected)
