"""Consul's answers to rare transactions."""

import json
from typing import Any

from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import asdict
from twisted.trial.unittest import SynchronousTestCase

from tests.api.http.asking import Asking
from txconsul.records.catalog.services import ConnectProxyConfig, NodeService
from txconsul.records.field_declarations import Kind, Shape, fields_of
from txconsul.records.health import HealthCheck


def _filled(record: Any) -> dict[str, Any]:
    """JSON for a record in which no field has its default, so that new fields are tested too."""
    fields = [field for field in fields_of(record) if not field.hide_json]
    return {field.json: "3s" if field.duration_input else _value(field.shape) for field in fields}


def _value(shape: Shape) -> Any:
    match shape.kind:
        case Kind.RECORD:
            return None if shape.of.__name__ == "ServiceConnect" else _filled(shape.of)  # it contains itself
        case Kind.LIST:
            return [_value(shape.of)]
        case Kind.MAP:
            return {"k": _value(shape.of)}
    return {int: 2, bool: True}.get(shape.of, "x")


def _content(row: Any) -> dict[str, Any]:
    return {name: value for name, value in asdict(row).items() if name not in ("node", "create_index", "modify_index")}


class OperationTests(SynchronousTestCase):
    """The accepted fields of an operation."""

    def setUp(self) -> None:
        """A node for services and checks."""
        self.asking = Asking()
        self.results({"Node": {"Verb": "set", "Node": {"Node": "n", "Address": "10.0.0.1"}}})

    def txn(self, *operations: Any) -> Any:
        """The answer to a transaction."""
        return self.asking.ask("PUT", "/v1/txn", json.dumps(operations).encode())

    def results(self, *operations: Any) -> Any:
        """The results of a successful transaction."""
        answer = self.txn(*operations)
        self.assertEqual(answer.status, 200, answer.body)
        return json.loads(answer.body)["Results"]

    def test_sessions(self) -> None:
        """Clients cannot write sessions in transactions, although the log supports it."""
        answer = self.txn({"Session": {"Verb": "delete"}})
        self.assertEqual((answer.status, answer.body), (400, b'Failed to parse body: json: unknown field "Session"'))

    def test_unknownFields(self) -> None:
        """A name that an operation does not have is refused, at any depth but in a check's definition."""
        for operation in (
            {"KV": {"Verb": "get", "Key": "a", "Colour": 1}},
            {"Node": {"Verb": "get", "Node": {"Node": "n", "Port": 1}}},
            {"Service": {"Verb": "get", "Node": "n", "Service": {"ID": "s", "Name": "s"}}},
            {"Service": {"Verb": "get", "Service": {"Weights": {"Critical": 1}}}},
            {"Check": {"Verb": "get", "Check": {"Node": "n", "CheckID": "c", "TTL": "10s"}}},
        ):
            answer = self.txn(operation)
            self.assertEqual(answer.status, 400, operation)
            self.assertIn(b"json: unknown field", answer.body)
        check = {"Node": "n", "CheckID": "c", "Status": "passing", "Definition": {"Colour": "red"}}
        self.results({"Check": {"Verb": "set", "Check": check}})

    def test_node(self) -> None:
        """A node's locality is stored. Its datacenter is the agent's by default."""
        node = {"Node": "m", "Address": "10.0.0.2", "Locality": {"Region": "r"}}
        (found,) = self.results({"Node": {"Verb": "set", "Node": node}})
        self.assertEqual(found["Node"].get("Locality"), {"Region": "r"})
        self.assertEqual(found["Node"]["Datacenter"], "dc1")

    def test_everyField(self) -> None:
        """A service and a check with every field set are stored as by a catalog registration."""
        proxy = {
            **_filled(ConnectProxyConfig),
            "Upstreams": [{"destination_name": "db", "local_bind_port": 1, "Config": {"a": 1}}],
            "Expose": {"Checks": True, "Paths": [{"Path": "/p", "ListenerPort": 7}]},
        }
        common = {**_filled(NodeService), "PeerName": "", "Connect": None, "Ports": None}
        services = [
            {**common, "ID": "proxy", "Kind": "connect-proxy", "Proxy": proxy},
            {**common, "ID": "native", "Kind": "", "Connect": {"Native": True}},
        ]
        check = {**_filled(HealthCheck), "PeerName": "", "ServiceID": "native"}
        for service in services:
            self.results({"Service": {"Verb": "set", "Node": "n", "Service": service}})
            self.register({"Node": "m", "Address": "10.0.0.2", "Service": service})
        self.results({"Check": {"Verb": "set", "Check": {**check, "Node": "n"}}})
        self.register({"Node": "m", "Address": "10.0.0.2", "Check": {**check, "Node": "m"}})
        tables = self.asking.served.store.tables
        for table, id in ((tables.services, "proxy"), (tables.services, "native"), (tables.checks, "x")):
            ours, theirs = (_content(table.rows[node, id]) for node in "nm")
            self.assertEqual(ours, theirs)

    def register(self, registration: Any) -> None:
        """Register in the catalog."""
        answer = self.asking.ask("PUT", "/v1/catalog/register", json.dumps(registration).encode())
        self.assertEqual(answer.status, 200, answer.body)

    def test_fieldsOfClientLibrary(self) -> None:
        """Fields that only Consul's client library has are accepted."""
        service = {"Service": "p", "ContentHash": "h", "Datacenter": "dc9", "Namespace": "x", "Partition": "y"}
        self.results({"Service": {"Verb": "set", "Node": "n", "Service": service}})

    def test_writtenBack(self) -> None:
        """
        A key, node, service or check that a transaction has read can be written back by C{cas} without any change. With
        another index, the write gets 409.
        """
        service = {"Service": "s", "Port": 1, "Connect": {"Native": True}, "Locality": {"Region": "r"}}
        check = {**_filled(HealthCheck), "Node": "n", "PeerName": "", "ServiceID": "s"}
        self.register(
            {"Node": "n", "Address": "10.0.0.1", "Locality": {"Zone": "z"}, "Service": service, "Check": check}
        )
        self.asking.ask("PUT", "/v1/kv/a?flags=3", b"value")

        def operation(kind: str, verb: str, value: Any) -> Any:
            if kind == "KV":
                return {kind: {"Verb": verb, **value}}
            return {kind: {"Verb": verb, kind: value, **({"Node": "n"} if kind == "Service" else {})}}

        names = {"KV": {"Key": "a"}, "Node": {"Node": "n"}, "Service": {"ID": "s"}}
        for kind, name in {**names, "Check": {"Node": "n", "CheckID": "x"}}.items():
            (result,) = self.results(operation(kind, "get", name))
            self.results(operation(kind, "cas", result[kind]))
            self.assertEqual(self.results(operation(kind, "get", name)), [result])
            self.assertEqual(self.txn(operation(kind, "cas", {**result[kind], "ModifyIndex": 99})).status, 409)

    def test_keyNames(self) -> None:
        """
        A transaction does not create a key with a leading slash, a C{..} segment or a line break, but accepts a
        deletion of such a key.
        """
        for key, status in (("/a", 409), ("a/../b", 409), ("a\nb", 400)):
            for verb in ("set", "cas"):
                answer = self.txn({"KV": {"Verb": verb, "Key": key}})
                self.assertEqual(answer.status, status, key)
                self.assertIn(b"Invalid key name", answer.body)
            self.results({"KV": {"Verb": "delete", "Key": key}})
        self.assertEqual(self.asking.get("/v1/kv/?keys"), [])

    def test_existingKeyWithSlash(self) -> None:
        """A key with a leading slash that exists can be changed."""
        self.asking.ask("PUT", "/v1/kv/%2Fa", b"1")
        self.results({"KV": {"Verb": "set", "Key": "/a", "Value": "Mg=="}})
        self.assertEqual(self.asking.ask("GET", "/v1/kv/%2Fa?raw").body, b"2")

    def test_keyRulesDisabled(self) -> None:
        """
        With key validation disabled and unprintable characters allowed, a transaction can create keys with a leading
        slash, a C{..} segment or a line break.
        """
        self.asking = Asking(keep_unprintable=True)
        self.asking.served.leader.disable_kv_key_validation = True
        self.results(*[{"KV": {"Verb": "set", "Key": key}} for key in ("/a", "a/../b", "a\nb")])

    def test_serviceNames(self) -> None:
        """Names that DNS does not support are accepted, as in a catalog registration."""
        self.results({"Service": {"Verb": "set", "Node": "n", "Service": {"Service": "a_b"}}})
        self.register({"Node": "n", "SkipNodeUpdate": True, "Service": {"Service": "a.b"}})
        self.assertEqual(sorted(self.asking.get("/v1/catalog/services")), ["a.b", "a_b"])

    def test_weights(self) -> None:
        """A service with missing or invalid weights is stored with a weight of 1 for passing and for warning."""
        for weights in ({}, {"Warning": 2}, {"Passing": -1}, {"Passing": 70000}):
            service = {"ID": "w", "Service": "w", "Weights": weights}
            (found,) = self.results({"Service": {"Verb": "set", "Node": "n", "Service": service}})
            self.assertEqual(found["Service"]["Weights"], {"Passing": 1, "Warning": 1}, weights)

    def definition(self, **given: Any) -> Any:
        """The definition of a check that was made with this one."""
        check = {"Node": "n", "CheckID": "c", "Status": "passing", "Definition": given}
        (found,) = self.results({"Check": {"Verb": "set", "Check": check}})
        return found["Check"]["Definition"]

    def test_definition(self) -> None:
        """The fields of a check's definition are stored, and durations under either name."""
        self.assertEqual(
            self.definition(HTTP="http://a", UDP="b:1", H2PING="c:1", SessionName="s", Interval="10s"),
            {"HTTP": "http://a", "UDP": "b:1", "H2PING": "c:1", "SessionName": "s", "Interval": "10s"},
        )
        self.assertEqual(
            self.definition(IntervalDuration="3s", Interval="10s", Timeout=2_000_000_000),
            {"Interval": "3s", "Timeout": "2s"},
        )
        self.assertEqual(self.definition(IntervalDuration=True, Interval="10s", TimeoutDuration=[]), {})

    def test_badDefinitions(self) -> None:
        """An invalid definition is refused."""
        bad: tuple[Any, ...] = (
            [],
            5,
            {"Interval": "10"},
            {"Timeout": True},
            {"TimeoutDuration": "1s", "Timeout": []},
            {"Timeout": 1e300},
            {"HTTP": 1},
        )
        for definition in bad:
            check = {"Node": "n", "CheckID": "c", "Definition": definition}
            self.assertEqual(self.txn({"Check": {"Verb": "set", "Check": check}}).status, 400, definition)

    @given(
        st.sampled_from(["KV", "Node", "Service", "Check"]),
        st.recursive(
            st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | st.text(),
            lambda inner: (
                st.lists(inner)
                | st.dictionaries(
                    st.sampled_from(["Verb", "Node", "Service", "Check", "Definition", "Interval", "Proxy", "Key"]),
                    inner,
                )
            ),
            max_leaves=8,
        ),
    )
    def test_anything(self, kind: str, value: Any) -> None:
        """Any JSON leads to a result, or to a refusal of the body or of the operation."""
        self.assertIn(self.txn({kind: value}).status, (200, 400, 409))
