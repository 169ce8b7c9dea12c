"""C{?filter=} on the catalog and on health: the results, their index, and errors."""

from random import Random
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.api.http.asking import Asking
from tests.api.methods.serving import Served
from txconsul.errors import TxconsulError
from txconsul.language.bexpr_grammar import BadExpression
from txconsul.language.regexp.matching import TooCostly
from txconsul.records.base import Record
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.catalog.requests import (
    ChecksInStateRequest,
    DCSpecificRequest,
    NodeSpecificRequest,
    ServiceSpecificRequest,
)
from txconsul.records.catalog.services import NodeService
from txconsul.records.filter import select_untyped
from txconsul.records.health import HealthCheck
from txconsul.records.query import QueryOptions


def populate(served: Served) -> None:
    """Two racks with a service each of one name, one of them with another service and a failing check."""
    for number in (1, 2):
        request = RegisterRequest(
            node=f"rack{number}",
            address=f"10.0.0.{number}",
            node_meta={"zone": "north" if number == 1 else "south"},
            service=NodeService(id=f"web-{number}", service="web", port=8000 + number, tags=(f"t{number}",)),
            checks=(
                HealthCheck(check_id="up", status="passing" if number == 1 else "critical", service_id=f"web-{number}"),
                HealthCheck(check_id="disk", status="passing"),
            ),
        )
        served.call("Catalog.Register", request)
    mail = NodeService(id="mail", service="mail", port=25, tags=("in",))
    served.call("Catalog.Register", RegisterRequest(node="rack1", skip_node_update=True, service=mail))


def asked(record: type[Record], expression: str, **more: Any) -> Any:
    """A question with a filter."""
    return record(datacenter="dc1", options=QueryOptions(filter=expression), **more)


class FilterTests(SynchronousTestCase):
    """Every method that supports a filter."""

    def setUp(self) -> None:
        self.served = Served()
        populate(self.served)

    def value(self, method: str, request: Any) -> Any:
        """The answer without its index."""
        return self.served.call(method, request).value

    def test_nodes(self) -> None:
        """C{Catalog.ListNodes} returns only the nodes whose metadata matches the filter."""
        found = self.value("Catalog.ListNodes", asked(DCSpecificRequest, "Meta.zone == south"))
        self.assertEqual([one.node for one in found], ["rack2"])

    def test_services(self) -> None:
        """
        C{Catalog.ListServices} returns the names and tags of only those instances that match the filter, which may also
        test their nodes' metadata.
        """
        ask = self.value
        self.assertEqual(ask("Catalog.ListServices", asked(DCSpecificRequest, "ServicePort == 25")), {"mail": ["in"]})
        south = asked(DCSpecificRequest, "NodeMeta.zone == south")
        self.assertEqual(ask("Catalog.ListServices", south), {"web": ["t2"]})
        both = asked(DCSpecificRequest, "ServiceName == web", node_meta_filters={"zone": "north"})
        self.assertEqual(ask("Catalog.ListServices", both), {"web": ["t1"]})

    def test_ofNode(self) -> None:
        """
        A filter selects among a node's services and among its checks. The node itself is still returned, and an unknown
        node gives C{None}.
        """
        request = asked(NodeSpecificRequest, "Port == 25", node="rack1")
        node, services = self.value("Catalog.NodeServices", request)
        self.assertEqual((node.node, list(services)), ("rack1", ["mail"]))
        nowhere = asked(NodeSpecificRequest, "Port == 25", node="nowhere")
        self.assertIsNone(self.value("Catalog.NodeServices", nowhere))
        request = asked(NodeSpecificRequest, "CheckID == disk", node="rack1")
        self.assertEqual([one.check_id for one in self.value("Health.NodeChecks", request)], ["disk"])

    def test_ofService(self) -> None:
        """A filter selects among a service's instances, in the catalog and with their health, and among its checks."""
        request = asked(ServiceSpecificRequest, "t1 in ServiceTags", service_name="web")
        self.assertEqual([one.service_id for one in self.value("Catalog.ServiceNodes", request)], ["web-1"])
        request = asked(ServiceSpecificRequest, "Checks.Status == critical", service_name="web")
        self.assertEqual([one.service.id for one in self.value("Health.ServiceNodes", request)], ["web-2"])
        request = asked(ServiceSpecificRequest, "Node.Node == rack2", service_name="web", must_be_passing=True)
        self.assertEqual(self.value("Health.ServiceNodes", request), [])
        request = asked(ServiceSpecificRequest, "Status != passing", service_name="web")
        self.assertEqual([one.node for one in self.value("Health.ServiceChecks", request)], ["rack2"])

    def test_ofState(self) -> None:
        """C{Health.ChecksInState} returns only the checks that match the filter."""
        request = asked(ChecksInStateRequest, "CheckID == disk", state="any")
        self.assertEqual([one.node for one in self.value("Health.ChecksInState", request)], ["rack1", "rack2"])

    def test_index(self) -> None:
        """A read whose filter matches nothing has the same index as the read without a filter."""
        for method, request in (
            ("Catalog.ListNodes", DCSpecificRequest),
            ("Catalog.ListServices", DCSpecificRequest),
        ):
            plain = self.served.call(method, asked(request, ""))
            empty = self.served.call(method, asked(request, "Node == none"))
            self.assertEqual((empty.index, len(empty.value)), (plain.index, 0))

    def test_blocking(self) -> None:
        """A query that waits is filtered when it wakes."""
        index = self.served.call("Catalog.ListNodes", asked(DCSpecificRequest, "")).index
        options = QueryOptions(filter="Node matches `[13]$`", min_query_index=index)
        waiting = self.served.call("Catalog.ListNodes", DCSpecificRequest(datacenter="dc1", options=options))
        self.assertNoResult(waiting)
        self.served.call("Catalog.Register", RegisterRequest(node="rack3", address="10.0.0.3"))
        self.assertEqual([one.node for one in self.successResultOf(waiting).value], ["rack1", "rack3"])

    def test_refused(self) -> None:
        """A filter with an unknown field or invalid syntax raises C{BadExpression}, even if the catalog is empty."""
        served = Served()
        for method, request in (
            ("Catalog.ListNodes", asked(DCSpecificRequest, "Nope == 1")),
            ("Catalog.ListServices", asked(DCSpecificRequest, "Service == 1")),
            ("Catalog.NodeServices", asked(NodeSpecificRequest, "Node == 1", node="n")),
            ("Catalog.ServiceNodes", asked(ServiceSpecificRequest, "Port == 1", service_name="s")),
            ("Health.NodeChecks", asked(NodeSpecificRequest, "Definition is empty", node="n")),
            ("Health.ServiceChecks", asked(ServiceSpecificRequest, "Status ==", service_name="s")),
            ("Health.ChecksInState", asked(ChecksInStateRequest, "Status == a and", state="any")),
            ("Health.ServiceNodes", asked(ServiceSpecificRequest, "Status == a", service_name="s")),
        ):
            self.assertRaises(BadExpression, served.call, method, request)

    def test_tooCostly(self) -> None:
        """A regular expression that takes too long is an error, and the next request is served."""
        noise = "".join(Random(1).choices("ab", k=9000))
        check = HealthCheck(check_id="noise", status="passing", output=noise)
        self.served.call("Catalog.Register", RegisterRequest(node="rack1", address="10.0.0.1", check=check))
        costly = asked(ChecksInStateRequest, "Output matches `[ab]*a[ab]{900}c`", state="any")
        error = self.assertRaises(TxconsulError, self.served.call, "Health.ChecksInState", costly)
        self.assertIsInstance(error, TooCostly)
        self.test_ofState()


class HTTPTests(SynchronousTestCase):
    """Filters over HTTP."""

    def test_errors(self) -> None:
        """
        An invalid filter gets the status 500 with the reason. The error has C{X-Consul-Knownleader} for the lists of
        nodes and checks, but not for a service's health.
        """
        asking = Asking()
        for path, meta in (("catalog/nodes", True), ("health/state/any", True), ("health/service/web", False)):
            answer = asking.ask("GET", f"/v1/{path}?filter=Nope+==+1")
            self.assertEqual(answer.status, 500)
            expected = b'Failed to create boolean expression evaluator: Selector "Nope" is not valid'
            self.assertEqual(answer.body, expected)
            self.assertEqual(b"X-Consul-Knownleader: false" in answer.head, meta)

    def test_members(self) -> None:
        """
        The agent's members can be filtered by tags, status, name and the bytes of their address. Comparing the address
        with text gets the status 500.
        """
        asking = Asking()
        member = {"Name": "s1", "Addr": "127.0.0.1", "Port": 8301, "Tags": {"dc": "dc1"}, "Status": 1}
        introspection = asking.served.context.introspection
        self.patch(type(introspection), "members", lambda _, wan: [member])
        for expression, count in (
            ("Tags.dc+==+dc1+and+Status+==+1", 1),
            ("Name+!=+s1", 0),
            ("127+in+Addr+and+Addr+is+not+empty", 1),
            ("", 1),
        ):
            answer = asking.ask("GET", f"/v1/agent/members?filter={expression}")
            self.assertEqual(answer.body.count(b'"s1"'), count, answer.body)
        answer = asking.ask("GET", '/v1/agent/members?filter=Addr+==+"127.0.0.1"')
        self.assertEqual((answer.status, b"X-Consul-Index" in answer.head), (500, False))

    def test_seen(self) -> None:
        """
        C{select_untyped} refuses an unknown field only if there is a row to test, and refuses invalid syntax even
        without rows.
        """
        check = HealthCheck(check_id="c", name="beat", status="passing")
        self.assertEqual(select_untyped("Nope == 1", HealthCheck, {}), {})
        self.assertEqual(select_untyped("Name == beat", HealthCheck, {"c": check}), {"c": check})
        for text, checks, wanted in (
            ("Nope == 1", {"c": check}, 'Selector "Nope" is not valid'),
            ("Name", {}, "Failed to create boolean expression evaluator: 1:5 (4): no match found"),
        ):
            error = self.assertRaises(BadExpression, select_untyped, text, HealthCheck, checks)
            self.assertTrue(str(error).startswith(wanted), str(error))

    def test_peers(self) -> None:
        """
        Instances can be selected by their peer. None are imported here. Other paths ignore the parameter, as in Consul.
        """
        asking = Asking()
        populate(asking.served)
        for path in ("catalog/service/web", "health/service/web"):
            self.assertEqual(asking.ask("GET", f"/v1/{path}?peer=other").body, b"[]")
        for path in ("catalog/nodes", "catalog/services", "catalog/node/rack1", "health/state/any"):
            named, plain = (asking.ask("GET", f"/v1/{path}{query}").body for query in ("?peer=other", ""))
            self.assertEqual(named, plain)

    def test_backend(self) -> None:
        """
        The header C{Query-Backend} is C{blocking-query} for a plain read of a service's health, and C{streaming} for
        one with an index, whose filter still applies.
        """
        asking = Asking()
        populate(asking.served)
        plain = asking.ask("GET", "/v1/health/service/web")
        self.assertIn(b"Query-Backend: blocking-query", plain.head)
        waited = asking.ask("GET", "/v1/health/service/web?index=1&filter=Service.Port+==+8001")
        self.assertIn(b"Query-Backend: streaming", waited.head)
        self.assertIn(b'"web-1"', waited.body)
        self.assertNotIn(b'"web-2"', waited.body)
