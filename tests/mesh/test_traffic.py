"""On each way to a service, real requests reach the instances that a model of the manual names."""

from collections.abc import Mapping
from contextlib import ExitStack
from itertools import count

from tests.mesh.harness import MeshTestCase
from tests.mesh.traffic_model import STANDBY, Situation, agrees, expected_shares
from tests.mesh.traffic_ways import ServiceWays, Way

SUBSETS = {
    "Subsets": {
        **{version: {"Filter": f"Service.Meta.version == {version}"} for version in ("v1", "v2", "v3")},
        "passing": {"OnlyPassing": True},
    }
}
FAILOVER = {**SUBSETS, "Failover": {"*": {"Service": STANDBY}}}
HALVES = [{"Weight": 50, "ServiceSubset": "v1"}, {"Weight": 50, "ServiceSubset": "v2"}]

#: By the protocol of the service. On each way, other instances respond than in the row before, so that the right
#: result also proves that the change has arrived.
SITUATIONS = {
    "tcp": [
        Situation("critical warning maintenance"),
        Situation("passing passing passing"),
        Situation("passing maintenance warning"),
        Situation("critical critical maintenance"),
        Situation("passing passing warning", weights=[(100, 1), (1, 1), (100, 0)]),
        Situation("critical warning passing", weights=[(1, 1), (1, 100), (1, 1)]),
        Situation("passing passing critical", FAILOVER),
        Situation("critical warning critical", FAILOVER, weights=[(1, 0)] * 3),
        Situation("maintenance critical passing", FAILOVER),
        Situation("critical maintenance critical", FAILOVER),
        Situation("warning passing warning", {**FAILOVER, "DefaultSubset": "passing"}),
        Situation("warning warning critical", {**FAILOVER, "DefaultSubset": "passing"}),
        Situation("passing critical passing", {**FAILOVER, "DefaultSubset": "v1"}),
        Situation("critical passing passing", {**FAILOVER, "DefaultSubset": "v3"}),
        Situation("warning critical critical", FAILOVER),
    ],
    "http": [
        Situation("passing warning critical", is_linked=True),
        Situation("critical critical passing"),
        Situation("critical maintenance critical"),
        Situation("maintenance passing critical", FAILOVER),
        Situation("critical critical critical", FAILOVER),
        Situation("passing critical passing", SUBSETS, HALVES, is_linked=True),
        Situation("critical passing critical", FAILOVER, HALVES),
        Situation("passing critical passing", SUBSETS, [{"Weight": 99, "ServiceSubset": "v2"}, {"Weight": 1}]),
        Situation("warning critical critical", SUBSETS, [{"Weight": 100}, {"Weight": 0, "Service": STANDBY}]),
        Situation("passing passing passing", {"Redirect": {"Service": STANDBY}}),
    ],
}


class TrafficModelTests(MeshTestCase):
    """One test has all rows, since starting the Envoys costs more than a row."""

    def test_ways(self) -> None:
        """
        After each change of health, weights or config entries in C{SITUATIONS}, sample requests on each way to the
        service reach the instances that the model expects.
        """
        first = SITUATIONS["tcp"][0]
        self.earlier: dict[str, set[str]] = {}
        with ExitStack() as exits:
            service = ServiceWays(self.cluster, self.secondary, self.peer, first, exits)
            self.check(first, "tcp", service.polling_ways)
            for protocol, situations in SITUATIONS.items():
                service.set_protocol(protocol)
                ways = {name: way for name, way in service.ways.items() if protocol in way.protocols}
                for situation in situations:
                    service.arrange(situation)
                    self.check(situation, protocol, ways)

    def check(self, situation: Situation, protocol: str, ways: Mapping[str, Way]) -> None:
        """Wait until each way has given a whole sample that agrees with the model."""
        remaining = {name: expected_shares(situation, way.rules) for name, way in ways.items()}
        unchanged = [name for name, shares in remaining.items() if self.earlier.get(name) == shares.keys()]
        self.assertEqual(unchanged, [], f"{situation} needs another place in the table")
        self.earlier |= {name: set(shares) for name, shares in remaining.items()}

        # Samples grow, so that repeating them does not let a fault pass. If 30 % of the requests go astray, the chance
        # that any sample misses that is below 3 %, for each way and row.
        sizes = count(12, 2)

        def differences() -> list[str]:
            found, size = [], next(sizes)
            for name, shares in [*remaining.items()]:
                if agrees(sample := ways[name].sample(size, shares), shares):
                    del remaining[name]
                else:
                    found.append(f"{name}: {dict(sample)} instead of {shares}")
            return found and [f"{protocol}, {situation}", *found]

        self.assertEventually(differences, [])
