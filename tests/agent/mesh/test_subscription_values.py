"""The values that a Python program in the mesh gets."""

import json
from unittest.mock import Mock

from twisted.internet.defer import succeed
from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.mesh.subscription_values import SubscriptionReader
from txconsul.basics.steps import finish
from txconsul.door.read_responses import ReadResponse
from txconsul.records.catalog.nodes import CheckServiceNode, Node
from txconsul.records.catalog.services import NodeService, ServiceConnect
from txconsul.records.mesh.subscriptions import INSTANCES, ONLY_GATEWAY, MeshSubscription


class InstanceTests(SynchronousTestCase):
    def read(self, *services):
        context, cache = Mock(), Mock()
        context.slices.run = lambda steps: succeed(finish(steps))
        cache.call.return_value = ReadResponse(1, [CheckServiceNode(node=Node(), service=one) for one in services])
        reachable = Mock(read=lambda request, send, index: send(index))
        reader = SubscriptionReader(context, cache, reachable, "", translates_addresses=False)
        return json.loads(self.successResultOf(reader.read(MeshSubscription(kind=INSTANCES, name="db"), 0)).text)

    def test_terminatingGateway(self):
        """A program is told about a terminating gateway only if there is no other instance."""
        gateway = NodeService(service="gateway", kind="terminating-gateway")
        native = NodeService(service="db", connect=ServiceConnect(native=True))
        self.assertEqual(self.read(gateway), ONLY_GATEWAY)
        self.assertEqual([row[0] for row in self.read(gateway, native)], ["db"])
