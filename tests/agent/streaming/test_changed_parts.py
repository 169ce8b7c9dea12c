"""Both sides of a subscription convert the node and the service of an instance again only if these have changed."""

from __future__ import annotations

from itertools import product

from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.streaming.instances import StreamedInstances
from txconsul.records.catalog.nodes import CheckServiceNode, Node
from txconsul.records.catalog.services import NodeService
from txconsul.records.health import HealthCheck
from txconsul.rpc_api.subscribe_events import decode_event, encode_update, update_events
from txconsul.steps import finish

#: All have the same names and indexes, as they may after a restore.
INSTANCES = [
    CheckServiceNode(node=Node(node="n", address=address), service=NodeService(id="s", meta=meta), checks=checks)
    for address in ("a", "b")
    for meta in ({"a": "1"}, {"a": "2" * 200})
    for checks in (None, (HealthCheck(output="fine"),), (HealthCheck(output="x" * 20_000), HealthCheck()))
]


def receive(*instances):
    """Return what a subscriber has after the update for each instance."""
    streamed, results = StreamedInstances(), []
    for event in map(decode_event, update_events(1, [encode_update(one).update for one in instances])):
        finish(streamed.add(event))
        finish(streamed.commit(event))
        results.append(streamed.rows["n", "s"].instance)
    return results


class ChangeTests(SynchronousTestCase):
    def test_server(self):
        """An update does not depend on the one before."""
        for before, after in product(INSTANCES, repeat=2):
            self.assertEqual(encode_update(after, encode_update(before)).update, encode_update(after).update)

    def test_clientAgent(self):
        """An instance does not depend on the one before."""
        for before, after in product(INSTANCES, repeat=2):
            self.assertEqual(receive(before, after)[1:], receive(after))

    def test_shared(self):
        """A changed check leaves the records of the node and the service."""
        before, after = receive(*INSTANCES[:2])
        self.assertEqual((after.node is before.node, after.service is before.service), (True, True))
