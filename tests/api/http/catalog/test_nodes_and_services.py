"""Consul's answers to rare registrations."""

import json
from typing import Any

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests.api.http.asking import Asking

ANYTHING = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | st.text(),
    lambda inner: st.lists(inner) | st.dictionaries(st.text(), inner),
    max_leaves=4,
)


class RegistrationTests(SynchronousTestCase):
    """The accepted fields of a registration."""

    def setUp(self) -> None:
        self.asking = Asking()

    def register(self, query: str = "", **given: Any) -> Any:
        """Register a node with these fields. @return: the answer."""
        body = {"Node": "n", "Address": "10.0.0.1", **given}
        return self.asking.ask("PUT", "/v1/catalog/register" + query, json.dumps(body).encode())

    def definition(self, **given: Any) -> Any:
        """The definition of a check that was made with this one."""
        answer = self.register(Check={"CheckID": "c", "Definition": given})
        self.assertEqual(answer.status, 200, answer.body)
        (check,) = json.loads(self.asking.ask("GET", "/v1/health/node/n").body)
        return check["Definition"]

    def test_obsoleteAddress(self) -> None:
        """A deregistration may have the field C{Address}, which old clients send. An unknown field gets 400."""
        for name in ("Address", "address"):
            answer = self.asking.ask(
                "PUT", "/v1/catalog/deregister", json.dumps({"Node": "n", name: "10.0.0.1"}).encode()
            )
            self.assertEqual((answer.status, answer.body), (200, b"true"))
        self.assertEqual(self.asking.ask("PUT", "/v1/catalog/deregister", b'{"Node": "n", "Place": ""}').status, 400)

    def test_definition(self) -> None:
        """A check's definition is accepted without its unknown fields and its durations of a wrong JSON type."""
        self.assertEqual(
            self.definition(HTTP="http://a", Colour="red", IntervalDuration="11s", Interval="10s", TTL=2e9 + 0.5),
            {"HTTP": "http://a", "Interval": "10s", "TTL": 2_000_000_000},
        )
        self.assertEqual(self.definition(TCP="a:1", Interval=True, Timeout=[1], TTL=None), {"TCP": "a:1"})

    def test_refused(self) -> None:
        """Unknown fields of a check, and invalid definitions, are refused."""
        bad: dict[str, Any] = {
            'json: unknown field "Colour"': {"CheckID": "c", "Colour": "red"},
            "time: invalid duration": {"CheckID": "c", "Definition": {"Interval": "often"}},
            "json: cannot unmarshal array": {"CheckID": "c", "Definition": []},
        }
        for text, check in bad.items():
            for parts in ({"Check": check}, {"Checks": [check]}):
                answer = self.register(**parts)
                self.assertEqual(answer.status, 400)
                self.assertIn(text.encode(), answer.body)

    def test_namespace(self) -> None:
        """A request with a namespace is refused, with the reason."""
        answer = self.register(Service={"Service": "web", "Namespace": "team"})
        self.assertEqual(
            answer.body,
            b'Request decode failed: json: unknown field "Namespace" - Namespaces are a Consul Enterprise feature',
        )

    def test_datacenter(self) -> None:
        """The body's C{Datacenter} has priority over C{?dc}."""
        self.assertEqual(self.register("?dc=nowhere").status, 500)
        self.assertEqual(self.register(Datacenter="nowhere").status, 500)
        self.assertEqual(self.register("?dc=nowhere", Datacenter="dc1").status, 200)
        answer = self.asking.ask("PUT", "/v1/catalog/deregister?dc=nowhere", b'{"Node": "n"}')
        self.assertEqual(answer.status, 500)

    def test_filteredNodeServices(self) -> None:
        """As in Consul, a filter without a match gives an empty list, not null."""
        self.register(Service={"Service": "web"})
        response = self.asking.ask("GET", "/v1/catalog/node-services/n?filter=Port==7")
        self.assertEqual(json.loads(response.body)["Services"], [])

    def test_peer(self) -> None:
        """
        C{?peer} changes the queries for a service's instances, and is ignored by the other catalog and health queries.
        """
        self.register(Service={"Service": "web"}, Check={"CheckID": "c", "ServiceID": "web"})
        for path in ("catalog/service/web", "catalog/connect/web", "health/service/web"):
            self.assertEqual(json.loads(self.asking.ask("GET", f"/v1/{path}?peer=p").body), [])
        for path in (
            "catalog/nodes",
            "catalog/services",
            "catalog/node/n",
            "catalog/node-services/n",
            "health/node/n",
            "health/checks/web",
            "health/state/any",
        ):
            answers = [self.asking.ask("GET", f"/v1/{path}{query}").body for query in ("", "?peer=p")]
            self.assertEqual(*answers)
            self.assertIn(b'"', answers[0])

    def test_passing(self) -> None:
        """
        An invalid C{?passing} gets 400 from the health queries for instances, and is ignored by the other queries.
        """
        for path in ("catalog/service/web", "catalog/connect/web", "health/checks/web"):
            self.assertEqual(self.asking.ask("GET", f"/v1/{path}?passing=perhaps").status, 200)
        for kind in ("service", "connect", "ingress"):
            answer = self.asking.ask("GET", f"/v1/health/{kind}/web?passing=perhaps")
            self.assertEqual((answer.status, answer.body), (400, b"Invalid value for ?passing"))

    def test_samenessGroups(self) -> None:
        """
        Health queries for instances refuse a sameness group, a feature of Consul Enterprise. An empty value, and the
        parameter on other queries, are ignored.
        """
        for kind in ("service", "connect", "ingress"):
            for name in ("sg", "sameness-group"):
                answer = self.asking.ask("GET", f"/v1/health/{kind}/web?{name}=g")
                self.assertEqual((answer.status, answer.body), (500, b"sameness groups are not supported in consul CE"))
            answer = self.asking.ask("GET", f"/v1/health/{kind}/web?sg=g&peer=p")
            expected = b"peer-name and sameness-group are mutually exclusive"
            self.assertEqual((answer.status, answer.body), (400, expected))
        for path in ("health/service/web?sg=", "catalog/service/web?sg=g", "health/checks/web?sg=g"):
            self.assertEqual(self.asking.ask("GET", f"/v1/{path}").status, 200)

    @given(ANYTHING)
    def test_anything(self, value: Any) -> None:
        """Any value as a check, or as a part of its definition, is accepted or refused."""
        for check in (value, {"CheckID": "c", "Definition": value}, {"CheckID": "c", "Definition": {"TTL": value}}):
            self.assertIn(self.register(Check=check).status, (200, 400, 500))
