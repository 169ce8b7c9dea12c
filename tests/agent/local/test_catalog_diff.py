"""The order of the requests that bring the catalog up to date."""

from random import Random

from twisted.trial.unittest import SynchronousTestCase

from tests.agent.local_agent import NODE
from txconsul.agent.local.catalog_diff import describe, repairs, same_node
from txconsul.agent.local.local_state import LocalState
from txconsul.records.catalog.nodes import Node, RegisterRequest
from txconsul.records.catalog.services import Locality, NodeService
from txconsul.records.health import HealthCheck


class OrderTests(SynchronousTestCase):
    """L{repairs}."""

    def test_registeredDuringRound(self) -> None:
        """The check of a service that is registered during a round is not sent before that service."""
        local = LocalState(0.0, False, Random(1))
        local.add_service(NodeService(id="first", service="first"))
        sent = []
        for _ in range(2):
            for batch in repairs(local, NODE):
                if local.service("late") is None:
                    local.add_service(NodeService(id="late", service="late"))
                    local.add_check(HealthCheck(check_id="of-late", service_id="late"))
                for repair in batch:
                    sent.append(describe(repair.request))
                    repair.done(0.0)
        self.assertEqual(sent, ["Synced service: service=first", "Synced service: service=late"])
        self.assertTrue(local.checks["of-late"].in_sync)

    def test_nodeChecksFirst(self) -> None:
        """No service is registered before the checks of its node, without which it would look healthy."""
        local = LocalState(0.0, False, Random(1))
        local.add_service(NodeService(id="web", service="web"))
        local.add_check(HealthCheck(check_id="disk"))
        sent = []
        for batch in repairs(local, NODE):
            for repair in batch:
                sent.append(describe(repair.request))
                repair.done(0.0)
        self.assertEqual(sent, ["Synced check: check=disk", "Synced service: service=web"])


class NodeTests(SynchronousTestCase):
    """L{same_node}."""

    def test_fields(self) -> None:
        """
        L{same_node} is false if the catalog's node has another ID, datacenter, address, locality, tagged addresses or
        metadata.
        """
        self.assertTrue(same_node(RegisterRequest(), Node()))
        for other in (
            Node(id="other"),
            Node(datacenter="dc2"),
            Node(address="10.0.0.2"),
            Node(locality=Locality(region="west")),
            Node(tagged_addresses={"wan": "10.0.0.2"}),
            Node(meta={"rack": "2"}),
        ):
            self.assertFalse(same_node(RegisterRequest(), other), other)
