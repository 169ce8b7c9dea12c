"""The number of registered objects, in one datacenter and in all."""

from typing import Any

from twisted.internet.defer import Deferred, fail, succeed
from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.serving import Served
from txconsul.door.door_context import NextHop
from txconsul.door.read_responses import ReadResponse
from txconsul.errors import ServerUnreachable
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.catalog.usage import OperatorUsageRequest, ServiceUsage
from txconsul.records.query import Context, QueryOptions


class FarAway:
    """Another datacenter that answers, and one that does not."""

    def __init__(self) -> None:
        self.tokens: list[str] = []

    def send(self, where: NextHop, method: str, request: OperatorUsageRequest, context: Context) -> Deferred[Any]:
        """Forwarded requests are not forwarded again."""
        assert (where, method, request.global_) == (NextHop.DATACENTER, "Operator.Usage", False)
        self.tokens.append(context.token)
        if request.datacenter == "dc2":
            return succeed(ReadResponse(5, {"dc2": ServiceUsage(nodes=7)}))
        return fail(ServerUnreachable())


class UsageTests(SynchronousTestCase):
    """C{Operator.Usage}."""

    def register(self, served: Served, node: str) -> None:
        """Add a node."""
        served.call("Catalog.Register", RegisterRequest(datacenter="dc1", node=node, address="10.0.0.1"))

    def nodes(self, served: Served, **asked: Any) -> dict[str, int]:
        """The number of nodes, by datacenter."""
        answer = self.successResultOf(served.call("Operator.Usage", OperatorUsageRequest(**asked)))
        return {name: one.nodes for name, one in answer.value.items()}

    def test_everywhere(self) -> None:
        """On request, other datacenters are asked with the same token. Those without an answer are left out."""
        served = Served()
        far = served.context.forwarder = FarAway()
        served.context.other_datacenters = lambda: ["dc2", "dc3"]
        self.register(served, "n1")
        self.assertEqual(self.nodes(served), {"dc1": 1})
        self.assertEqual(self.nodes(served, global_=True, token="t"), {"dc1": 1, "dc2": 7})
        self.assertEqual(far.tokens, ["t", "t"])

    def test_withoutLeader(self) -> None:
        """A follower answers C{Operator.Usage} from its own state, but only after it has caught up with its leader."""
        served = Served(is_leader=False)
        answer = served.call("Operator.Usage", OperatorUsageRequest())
        served.clock.advance(6.9)
        self.assertNoResult(answer)
        served.context.status = served.context.status._replace(caught_up=True)
        served.door.leader_changed()
        self.assertEqual(self.successResultOf(answer).value["dc1"].nodes, 0)
        self.assertEqual(self.nodes(served), {"dc1": 0})

    def test_waiting(self) -> None:
        """A blocking query is answered after the next change."""
        served = Served()
        self.register(served, "n1")
        options = QueryOptions(min_query_index=1)
        answer = served.call("Operator.Usage", OperatorUsageRequest(options=options))
        self.assertNoResult(answer)
        self.register(served, "n2")
        self.assertEqual(self.successResultOf(answer).value["dc1"].nodes, 2)
