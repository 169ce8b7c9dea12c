"""Coordinates through the door: updates, reads, and sorting by distance."""

from types import SimpleNamespace
from typing import Any

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests import tries
from tests.api.methods.serving import Served
from txconsul.basics.steps import finish
from txconsul.door import rtt_sort
from txconsul.door.agent_context import AgentContext
from txconsul.door.long_reads import by_distance
from txconsul.door.rtt_sort import SOURCES_MAX, distance_of
from txconsul.errors import NoPathToDatacenter, TxconsulError
from txconsul.leader.catalog.coordinates import PERIOD_SECONDS, CoordinateUpdates
from txconsul.records.catalog.coordinates import (
    Coordinate,
    CoordinateBatch,
    CoordinateUpdateRequest,
    DatacenterMap,
    Position,
)
from txconsul.records.catalog.nodes import DeregisterRequest, RegisterRequest
from txconsul.records.catalog.requests import (
    ChecksInStateRequest,
    DCSpecificRequest,
    NodeSpecificRequest,
    ServiceSpecificRequest,
)
from txconsul.records.catalog.services import NodeService
from txconsul.records.health import HealthCheck
from txconsul.records.query import QueryOptions, QuerySource
from txconsul.state.commands import encode_command

COORDINATES = 6


def at(seconds: float) -> Position:
    """A position so far from the origin, along the first dimension."""
    return Position(error=1.5, height=1e-5, vec=(seconds, *[0.0] * 7))


class Near:
    """A door behind which nodes have places."""

    def __init__(self) -> None:
        self.served = Served()
        positions = self.served.leader.positions = CoordinateUpdates(self.served.term, self.served.clock)
        positions.startService()

    def register(self, *names: str) -> None:
        """Nodes, each with an instance of web and a passing check of it."""
        for name in names:
            request = RegisterRequest(
                datacenter="dc1",
                node=name,
                address="10.0.0.1",
                service=NodeService(id="web", service="web", port=80),
                check=HealthCheck(node=name, check_id="c", service_id="web", status="passing"),
            )
            self.served.call("Catalog.Register", request)

    def place(self, node: str, position: Position, segment: str = "") -> None:
        """Write a node's coordinate immediately."""
        batch = CoordinateBatch(updates=(Coordinate(node=node, coord=position, segment=segment),))
        self.served.consensus.propose(encode_command(COORDINATES, batch, ignorable=True), batch)

    def ask(self, method: str, request: Any) -> Any:
        """Return the answer, which must be immediate."""
        answer = self.served.call(method, request)
        assert not isinstance(answer, Deferred)
        return answer


def source(node: str) -> QuerySource:
    """Near to a node of this datacenter."""
    return QuerySource(datacenter="dc1", node=node)


class UpdateTests(SynchronousTestCase):
    """Updates of coordinates by nodes."""

    def setUp(self) -> None:
        self.near = Near()
        self.near.register("n1", "n2")

    def update(self, node: str, position: Position | None, **more: Any) -> Any:
        """Send a node's coordinate."""
        return self.near.served.call(
            "Coordinate.Update", CoordinateUpdateRequest(datacenter="dc1", node=node, coord=position, **more)
        )

    def known(self, node: str) -> list[Coordinate]:
        """The stored coordinates of a node."""
        found: list[Coordinate] = self.near.ask("Coordinate.Node", NodeSpecificRequest(node=node)).value
        return found

    def test_writtenAfterAPeriod(self) -> None:
        """
        The latest coordinates of all nodes are written together after a period, in a command that old servers may
        ignore.
        """
        before = len(self.near.served.consensus.proposed)
        self.update("n1", at(0.1))
        self.update("n2", at(0.2))
        self.update("n1", at(0.3))
        self.assertEqual(self.known("n1"), [])
        self.near.served.clock.advance(PERIOD_SECONDS)
        ((data, batch),) = self.near.served.consensus.proposed[before:]
        self.assertEqual(data[0], 134)
        self.assertEqual([one.node for one in batch.updates], ["n1", "n2"])
        self.assertEqual(self.known("N1"), [Coordinate(node="N1", coord=at(0.3))])
        self.near.served.clock.advance(10 * PERIOD_SECONDS)
        self.assertEqual(len(self.near.served.consensus.proposed), before + 1)

    def test_refused(self) -> None:
        """An invalid coordinate, or one with another number of dimensions, is refused."""
        for position in (None, Position(vec=(float("nan"),) * 8), Position(height=float("inf"), vec=(0.0,) * 8)):
            self.assertEqual(str(self.assertRaises(TxconsulError, self.update, "n1", position)), "invalid coordinate")
        error = self.assertRaises(TxconsulError, self.update, "n1", Position(vec=(0.0,)))
        self.assertEqual(str(error), "incompatible coordinate")

    def test_switchedOff(self) -> None:
        """A server with disabled coordinates accepts none."""
        self.near.served.context.initial_position = None
        error = self.assertRaises(TxconsulError, self.update, "n1", at(1))
        self.assertEqual(str(error), "Coordinates are disabled")

    def test_strangers(self) -> None:
        """Coordinates of unregistered nodes are dropped. A node's coordinate is deleted with the node."""
        self.update("nobody", at(1))
        self.update("n1", at(1))
        self.near.served.clock.advance(PERIOD_SECONDS)
        listed = self.near.ask("Coordinate.ListNodes", DCSpecificRequest())
        self.assertEqual([one.node for one in listed.value], ["n1"])
        self.near.served.call("Catalog.Deregister", DeregisterRequest(datacenter="dc1", node="n1"))
        gone = self.near.ask("Coordinate.ListNodes", DCSpecificRequest())
        self.assertEqual(gone.value, [])
        self.assertGreater(gone.index, listed.index)

    def test_wokenByItsOwnNode(self) -> None:
        """A blocking query for a node's coordinate is answered only after a change of that node."""
        index = self.near.ask("Coordinate.Node", NodeSpecificRequest(node="n1")).index
        waiting = self.near.served.call(
            "Coordinate.Node", NodeSpecificRequest(node="n1", options=QueryOptions(min_query_index=index))
        )
        self.near.place("n2", at(1))
        self.assertNoResult(waiting)
        self.near.place("n1", at(1))
        self.assertEqual(self.successResultOf(waiting).value, [Coordinate(node="n1", coord=at(1))])

    def test_elsewhere(self) -> None:
        """An update for an unknown datacenter is refused."""
        self.assertRaises(
            NoPathToDatacenter, self.near.served.call, "Coordinate.Update", CoordinateUpdateRequest(datacenter="dc2")
        )


class NearestTests(SynchronousTestCase):
    """Answers with what is near first."""

    def setUp(self) -> None:
        self.near = Near()
        self.near.register("a", "b", "c", "d")
        for node, seconds in (("a", 0.03), ("b", 0.01), ("d", 0.001)):
            self.near.place(node, at(seconds))

    def order(self, method: str, request: Any) -> list[str]:
        """The nodes of an answer."""
        rows = self.near.ask(method, request).value
        return [row.node if isinstance(row.node, str) else row.node.node for row in rows]

    def everywhere(self, asked: QuerySource) -> list[list[str]]:
        """The order of every answer that has one."""
        service = ServiceSpecificRequest(datacenter="dc1", service_name="web", source=asked)
        return [
            self.order("Catalog.ListNodes", DCSpecificRequest(datacenter="dc1", source=asked)),
            self.order("Catalog.ServiceNodes", service),
            self.order("Health.ServiceNodes", service),
            self.order("Health.ServiceChecks", service),
            self.order("Health.ChecksInState", ChecksInStateRequest(datacenter="dc1", state="any", source=asked)),
        ]

    def test_everyAnswer(self) -> None:
        """
        Each read of nodes, instances or checks lists the node nearest to the source first, and a node without a
        coordinate last. The letter case of the source's name does not matter.
        """
        for node, wanted in (("d", "dbac"), ("D", "dbac"), ("a", "abdc"), ("b", "bdac")):
            self.assertEqual(self.everywhere(source(node)), [list(wanted)] * 5, node)

    def test_nothingKnown(self) -> None:
        """
        Rows keep their order if the source node has no coordinate, is unknown, or is not given with this datacenter.
        """
        for asked in (source("c"), source("nobody"), QuerySource(datacenter="dc2", node="d"), QuerySource(node="d")):
            self.assertEqual(self.everywhere(asked), [list("abcd")] * 5, asked)

    def test_placesChange(self) -> None:
        """
        Answers are sorted by the new coordinates at once, also cached ones. Blocking queries are not answered by the
        change.
        """
        asked = ServiceSpecificRequest(datacenter="dc1", service_name="web", source=source("d"))
        before = self.near.ask("Health.ServiceNodes", asked)
        waiting = self.near.served.call(
            "Health.ServiceNodes",
            ServiceSpecificRequest(
                datacenter="dc1",
                service_name="web",
                source=source("d"),
                options=QueryOptions(min_query_index=before.index),
            ),
        )
        self.near.place("a", at(0.002))
        self.assertNoResult(waiting)
        self.assertEqual(self.everywhere(source("d")), [list("dabc")] * 5)
        self.assertEqual(self.near.ask("Health.ServiceNodes", asked).index, before.index)
        waiting.cancel()
        self.failureResultOf(waiting)

    def test_keptWhileNothingChanges(self) -> None:
        """Repeating a read that is sorted by distance returns the cached list object."""
        asked = ServiceSpecificRequest(datacenter="dc1", service_name="web", source=source("d"))
        first = self.near.ask("Health.ServiceNodes", asked).value
        self.assertIs(self.near.ask("Health.ServiceNodes", asked).value, first)

    def test_otherDimensions(self) -> None:
        """A node whose coordinate has another number of dimensions is sorted like one without a coordinate."""
        self.near.place("d", Position(vec=(1.0,)))
        self.assertEqual(self.everywhere(source("b")), [list("bacd")] * 5)

    def test_stable(self) -> None:
        """
        Sorting by distance keeps the order of rows that are equally far, and of all rows if the source has no
        coordinate.
        """

        @settings(max_examples=tries(5))
        @given(st.lists(st.sampled_from([None, 0.0, 1.0, 2.0]), min_size=4, max_size=4), st.permutations("abcd"))
        def stable(seconds: list[float | None], rows: list[str]) -> None:
            near = Near()
            near.register("a", "b", "c", "d")
            place = dict(zip("abcd", seconds, strict=True))
            for node, where in place.items():
                if where is not None:
                    near.place(node, at(where))
            found = finish(by_distance(distance_of(near.served.store, source("a"), "dc1"), rows, str))
            own = place["a"]
            if own is None:
                self.assertEqual(found, rows)
                return
            far = {node: abs(where - own) if where is not None else 99.0 for node, where in place.items()}
            self.assertEqual(found, sorted(rows, key=far.__getitem__))

        stable()

    def test_bounded(self) -> None:
        """Distances are cached only for a few nodes, and only until coordinates change."""
        store = self.near.served.store
        names = [f"n{number}" for number in range(SOURCES_MAX + 5)]
        self.near.register(*names)
        for name in names:
            self.near.place(name, at(1))
        for name in names:
            finish(by_distance(distance_of(store, source(name), "dc1"), ["a", "b"], str))
        kept = rtt_sort._CACHES[store.coordinates]
        self.assertEqual(len(kept._by_source), SOURCES_MAX)
        self.near.place("a", at(2))
        finish(by_distance(distance_of(store, source("b"), "dc1"), ["a"], str))
        self.assertEqual(list(kept._by_source), ["b"])


class DatacentersTests(SynchronousTestCase):
    """The coordinates of the servers of all datacenters."""

    def test_told(self) -> None:
        """
        C{Coordinate.ListDatacenters} returns the servers' coordinates from the agent, and an empty list if there is no
        agent or coordinates are disabled.
        """
        near = Near()
        found = [DatacenterMap(area_id="wan", datacenter="dc1", coordinates=())]
        server = near.served.context
        self.assertEqual(near.ask("Coordinate.ListDatacenters", DCSpecificRequest()), [])
        pools: Any = SimpleNamespace(server_coordinates=lambda: found, position=None)
        server.agent = AgentContext(pools=pools)
        self.assertEqual(near.ask("Coordinate.ListDatacenters", DCSpecificRequest()), found)
        server.initial_position = None
        self.assertEqual(near.ask("Coordinate.ListDatacenters", DCSpecificRequest()), [])
