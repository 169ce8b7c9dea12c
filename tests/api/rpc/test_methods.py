"""Requests and replies of RPC: recorded ones, and those of every method."""

import contextlib
import dataclasses
from typing import Any

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests.vectors import data, load
from txconsul.api.methods.all_methods import METHODS as DECLARED
from txconsul.api.rpc import replies
from txconsul.api.rpc.bodies import RecordReply, RequestForm
from txconsul.api.rpc.methods import CALLED, METHODS, SERVED
from txconsul.basics.sized_cache import Budget
from txconsul.door.method_registry import Rule
from txconsul.door.read_responses import ReadResponse, View
from txconsul.errors import UnknownMethod, UnknownService, is_unknown_method
from txconsul.records.catalog.nodes import Node
from txconsul.records.catalog.requests import DCSpecificRequest, ServiceSpecificRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.catalog.usage import OperatorUsageRequest, ServiceUsage
from txconsul.records.codec.gomsgpack import BadMessage, pack, unpack, unpack_first
from txconsul.records.kv.keys import DirEntry, KeyRequest, KVSRequest
from txconsul.records.kv.sessions import Session, SessionRequest
from txconsul.records.operator.autopilot import AutopilotSetConfigRequest
from txconsul.records.query import QueryOptions
from txconsul.records.txn import TxnReadRequest, TxnResponse

#: Methods that only the agent or the leader itself calls, or that do not use calls.
_OWN = {"SystemMetadata.Apply", "Tombstone.Reap", "Snapshot.Save", "Snapshot.Restore"}


def _captured() -> list[tuple[str, str, bytes, Any]]:
    """Return C{(name, method, body, request)} for the recorded calls without errors."""
    asked: dict[str, Any] = {}
    found = []
    for vector in load("rpc_captured"):
        header, body = unpack_first(data(vector))
        method = header[b"ServiceMethod"].decode()
        if method not in SERVED or header.get(b"Error"):
            continue
        name, _, kind = vector["name"].rpartition("-")
        if kind == "request":
            asked[name] = SERVED[method].request.decode(body)[0]
        found.append((vector["name"], method, body, asked.get(name, _ANYTHING.get(method))))
    return found


#: Requests for replies whose own requests were not recorded.
_ANYTHING = {
    "KVS.Apply": KVSRequest(op="set"),
    "Operator.AutopilotSetConfiguration": AutopilotSetConfigRequest(),
}


#: Weights have 32 bits in Consul and 64 here, so these replies have more bytes.
_EXCESS = {"DiscoveryChain.Get": 16}


def _comparable(body: bytes) -> Any:
    """Return the same for equal values; configuration entries inside are encoded, with maps in any order."""
    value = unpack(body)
    return sorted(value) if type(value) is bytes else value


class VectorTests(SynchronousTestCase):
    """Data of Consul's agents and servers."""

    def test_requests(self) -> None:
        """Recorded requests are decoded, and encoded to the same bytes."""
        seen = 0
        for name, method, body, _ in _captured():
            if name.endswith("request"):
                form = SERVED[method].request
                written = form.encode(*form.decode(body))
                self.assertEqual(_comparable(written), _comparable(body), name)
                self.assertEqual(len(written), len(body), name)  # Go does not sort every map
                seen += 1
        self.assertGreater(seen, 30)

    def test_replies(self) -> None:
        """Recorded replies are decoded, and encoded to the same bytes."""
        seen = 0
        for name, method, body, request in _captured():
            if name.endswith("response"):
                reply = SERVED[method].reply
                written = reply.encode(reply.decode(body, request), request)
                self.assertEqual(_comparable(written), _comparable(body), name)
                self.assertEqual(len(written) - _EXCESS.get(method, 0), len(body), name)
                seen += 1
        self.assertGreater(seen, 40)

    def test_everyField(self) -> None:
        """Requests with all fields, and with none, are decoded completely."""
        forms = {
            row.request.record.__name__: RequestForm(row.request.record)
            if type(row.request) is RequestForm
            else row.request
            for row in METHODS
        }
        names = {
            "DatacentersBody": "DatacentersRequest",
            "ServiceSpecificBody": "ServiceSpecificRequest",
            "ServiceDumpBody": "ServiceDumpRequest",
            "AssignServiceManualVIPsBody": "AssignServiceManualVIPsRequest",
            "UsageBody": "OperatorUsageRequest",
        }
        known = {names.get(name, name): form for name, form in forms.items()}
        seen = 0
        for vector in load("rpc_bodies"):
            form = known.get(str(vector["decoded"].get("type")).removeprefix("structs."))
            if form is not None and "-request-" in vector["name"]:
                self.assertEqual(form.encode(*form.decode(data(vector))), data(vector), vector["name"])
                seen += 1
        self.assertGreater(seen, 30)

    def test_fullReplies(self) -> None:
        """Replies with all fields are decoded, and the fields that this server sends are encoded to the same bytes."""
        method = {
            "structs.IndexedNodes": "Catalog.ListNodes",
            "structs.IndexedServices": "Catalog.ListServices",
            "structs.IndexedNodeServiceList": "Catalog.NodeServiceList",
            "structs.IndexedServiceNodes": "Catalog.ServiceNodes",
            "structs.IndexedCheckServiceNodes": "Health.ServiceNodes",
            "structs.IndexedDirEntries": "KVS.Get",
            "structs.IndexedPreparedQueries": "PreparedQuery.Get",
            "structs.IndexedSessions": "Session.Get",
            "structs.TxnReadResponse": "Txn.Read",
            "structs.TxnResponse": "Txn.Apply",
            "structs.RaftStats": "Status.RaftStats",
            "structs.RaftConfigurationResponse": "Operator.RaftGetConfiguration",
            "structs.AutopilotConfig": "Operator.AutopilotGetConfiguration",
            "structs.CatalogSummary": "Internal.CatalogOverview",
            "structs.IndexedServiceTopology": "Internal.ServiceTopology",
            "structs.KeyringResponses": "Internal.KeyringOperation",
        }
        unsaid = {b"FilteredByACLs", b"Backend", b"ConsistencyLevel", b"NotModified", b"ResultsFilteredByACLs"}
        seen = set()
        for vector in load("rpc_bodies"):
            name = method.get(vector["decoded"].get("type"))
            if name is None or "-reply-" not in vector["name"]:
                continue
            reply = SERVED[name].reply
            was = unpack(data(vector))
            now = unpack(reply.encode(reply.decode(data(vector), None), None))
            for key in was:
                if key not in unsaid:
                    self.assertEqual(now[key], was[key], (vector["name"], key))
            self.assertEqual(now.keys(), was.keys())
            seen.add(name)
        self.assertEqual(seen, set(method.values()))


class TableTests(SynchronousTestCase):
    """The table of methods."""

    def test_everyMethodCanBeAsked(self) -> None:
        """Every method that can be forwarded is in the table."""
        distant = {name for name, one in DECLARED.items() if one.rule is not Rule.AGENT}
        self.assertEqual(distant - set(CALLED) - _OWN, set())

    def test_everyRowIsServed(self) -> None:
        """Every row belongs to an endpoint, and uses its request type."""
        for row in METHODS:
            endpoint = DECLARED[row.name]
            request = endpoint.request()
            found, token = row.request.decode(row.request.encode(request, "secret"))
            self.assertIs(type(found), endpoint.request, row.name)
            self.assertEqual(found, request if not hasattr(found, "token") else _with_token(request), row.name)
            self.assertIn(token, ("secret", ""), row.name)

    def test_namesAreOnce(self) -> None:
        """No two served RPC methods have the same name on the wire."""
        served = [row.wire_name for row in METHODS if row.served]
        self.assertEqual(len(served), len(set(served)))

    def test_nobodyAsksTheLeadersOwn(self) -> None:
        """No C{Tombstone} or C{SystemMetadata} method is served over RPC."""
        self.assertEqual({name for name in SERVED if name.startswith(("Tombstone.", "SystemMetadata."))}, set())


def _with_token(request: Any) -> Any:
    from msgspec.structs import replace

    return replace(request, token="secret")


class FormTests(SynchronousTestCase):
    """Single encodings."""

    def test_options(self) -> None:
        """The options and the token are on the same level as a request's own fields."""
        form = SERVED["KVS.Get"].request
        request = KeyRequest(datacenter="dc1", key=b"a", options=QueryOptions(allow_stale=True, min_query_index=7))
        fields = unpack(form.encode(request, "secret"))
        self.assertEqual(fields[b"Token"], b"secret")
        self.assertEqual((fields[b"AllowStale"], fields[b"MinQueryIndex"]), (True, 7))
        self.assertEqual([*fields], sorted(fields))
        self.assertEqual(form.decode(pack({k.decode(): v for k, v in fields.items()})), (request, "secret"))

    def test_unknownAndMissing(self) -> None:
        """Unknown keys are ignored, and missing ones are zero."""
        form = SERVED["KVS.Get"].request
        self.assertEqual(form.decode(pack({"Later": [1], "Key": b"a"})), (KeyRequest(key=b"a"), ""))
        self.assertEqual(form.decode(b"\x80"), (KeyRequest(), ""))

    def test_tags(self) -> None:
        """
        A health request's service tags are decoded only if C{TagFilter} is set. The older field C{ServiceTag} gives a
        single tag.
        """
        form = SERVED["Health.ServiceNodes"].request
        read = lambda **fields: form.decode(pack(dict(sorted(fields.items()))))[0].service_tags  # noqa: E731
        self.assertEqual(read(ServiceTags=["a"]), ())
        self.assertEqual(read(ServiceTags=["a", "b"], TagFilter=True), ("a", "b"))
        self.assertEqual(read(ServiceTag="old", TagFilter=True), ("old",))

    def test_healthFilter(self) -> None:
        """
        C{HealthFilterType} is 0 without a filter, 1 for C{exclude_critical} and 2 for C{must_be_passing}, and each is
        decoded to the same request.
        """
        form = SERVED["Health.ServiceNodes"].request
        for number, flags in ((0, {}), (1, {"exclude_critical": True}), (2, {"must_be_passing": True})):
            request = ServiceSpecificRequest(service_name="web", **flags)
            body = form.encode(request, "")
            self.assertEqual(unpack(body)[b"HealthFilterType"], number)
            self.assertEqual(form.decode(body)[0], request)

    def test_changes(self) -> None:
        """
        The reply to an unconditional KV change is C{false} on the wire and is decoded as C{None}. Replies to cas, lock
        and unlock keep their boolean.
        """
        reply = SERVED["KVS.Apply"].reply
        for op, value, said, read in (
            ("set", None, b"\xc2", None),
            ("delete-tree", None, b"\xc2", None),
            ("cas", True, b"\xc3", True),
            ("cas", False, b"\xc2", False),
            ("lock", True, b"\xc3", True),
            ("unlock", False, b"\xc2", False),
        ):
            request = KVSRequest(op=op, dir_ent=DirEntry(key=b"a"))
            self.assertEqual(reply.encode(value, request), said, op)
            self.assertIs(reply.decode(said, request), read, op)

    def test_settings(self) -> None:
        """
        The reply to an unconditional autopilot change is C{false} on the wire, but decoded as a success. With C{cas},
        the reply's boolean is the result.
        """
        reply = SERVED["Operator.AutopilotSetConfiguration"].reply
        plain, compared = AutopilotSetConfigRequest(), AutopilotSetConfigRequest(cas=True)
        self.assertEqual(reply.encode(True, plain), b"\xc2")
        self.assertIs(reply.decode(b"\xc2", plain), True)
        self.assertIs(reply.decode(b"\xc2", compared), False)
        self.assertIs(reply.decode(reply.encode(True, compared), compared), True)

    def test_sessions(self) -> None:
        """The reply for a new session has its id; that for a destroyed one is empty."""
        reply = SERVED["Session.Apply"].reply
        made, ended = SessionRequest(op="create"), SessionRequest(op="destroy", session=Session(id="s"))
        self.assertEqual(reply.decode(reply.encode("s", made), made), "s")
        self.assertEqual(reply.encode("s", ended), b"\xa0")
        self.assertEqual(reply.decode(b"\xa0", ended), "s")

    def test_meta(self) -> None:
        """The metadata of an answer is transmitted, to the nanosecond."""
        reply = SERVED["KVS.Get"].reply
        for answer in (ReadResponse(7, DirEntry(key=b"a", value=b"v")), ReadResponse(1 << 40, None, 0.25, False)):
            self.assertEqual(reply.decode(reply.encode(answer, None), None), answer)

    def test_keptBytes(self) -> None:
        """The bytes of a cached value are encoded once, whatever the metadata is."""
        grown: list[int] = []
        view = View([Node(node="a")], lambda view, more: grown.append(more), Budget())
        reply = SERVED["Catalog.ListNodes"].reply
        first = reply.encode(ReadResponse(1, view.value, 0.0, True, view), None)
        second = reply.encode(ReadResponse(2, view.value, 0.0, True, view), None)
        self.assertEqual(len(grown), 1)
        self.assertEqual(reply.decode(first, None), ReadResponse(1, [Node(node="a")]))
        self.assertEqual(reply.decode(second, None).index, 2)

    def test_nodes(self) -> None:
        """A node with its services is encoded as a map or as a list, and as nil if it does not exist."""
        value = (Node(node="a"), {"web1": NodeService(id="web1", service="web")})
        for name in ("Catalog.NodeServices", "Catalog.NodeServiceList"):
            reply = SERVED[name].reply
            self.assertEqual(reply.decode(reply.encode(ReadResponse(3, value), None), None), ReadResponse(3, value))
            self.assertEqual(reply.decode(reply.encode(ReadResponse(3, None), None), None), ReadResponse(3, None))

    def test_names(self) -> None:
        """The reply of C{Catalog.ServiceList} lists the names of the services in sorted order."""
        reply = SERVED["Catalog.ServiceList"].reply
        body = reply.encode(ReadResponse(3, {"web": ["a"], "db": []}), None)
        self.assertEqual(unpack(body)[b"Services"], [{b"Name": b"db"}, {b"Name": b"web"}])

    def test_transactions(self) -> None:
        """
        A C{Txn.Read} reply is the same after encoding and decoding, whether the transaction was carried out or refused.
        """
        reply = SERVED["Txn.Read"].reply
        request = TxnReadRequest()
        for carried_out in (True, False):
            answer = ReadResponse(1, (TxnResponse(), carried_out), 0.0, carried_out)
            self.assertEqual(reply.decode(reply.encode(answer, request), request), answer)

    def test_usage(self) -> None:
        """An C{Operator.Usage} reply is a map by datacenter on the wire, and is decoded to the same value."""
        reply = SERVED["Operator.Usage"].reply
        request = OperatorUsageRequest(datacenter="dc1")
        answer = ReadResponse(9, {"dc1": ServiceUsage(services=1, connect_service_instances={"a": 1})})
        body = reply.encode(answer, request)
        self.assertEqual([*unpack(body)[b"Usage"]], [b"dc1"])
        self.assertEqual(reply.decode(body, request), answer)

    def test_notOurs(self) -> None:
        """
        Decoding a reply of the wrong shape raises nothing but L{BadMessage} or C{AttributeError}, for every method.
        """
        for row in METHODS:
            for body in (pack(7), pack([{"a": 1}, 3]), b""):
                try:
                    row.reply.decode(body, DCSpecificRequest())
                except BadMessage, AttributeError:
                    continue  # AttributeError: the method has another request type

    @given(st.binary(max_size=60), st.sampled_from(sorted(SERVED)))
    def test_fuzzedRequests(self, body: bytes, method: str) -> None:
        """Any bytes are a request or refused."""
        with contextlib.suppress(BadMessage):
            SERVED[method].request.decode(body)

    _values = st.recursive(
        st.none() | st.booleans() | st.integers(-(2**63), 2**64 - 1) | st.binary(max_size=5) | st.floats(),
        lambda inner: (
            st.lists(inner, max_size=3)
            | st.dictionaries(st.sampled_from(["Nodes", "Services", "NodeServices", "Node", "Index", "Dump"]), inner)
        ),
        max_leaves=10,
    )

    @given(_values, st.sampled_from(sorted(SERVED)))
    def test_fuzzedReplies(self, value: Any, method: str) -> None:
        """Any value is a reply or refused."""
        row = SERVED[method]
        request = DECLARED[row.name].request()
        with contextlib.suppress(BadMessage):
            row.reply.decode(pack(value), request)


class ReadReplyTests(SynchronousTestCase):
    def test_accepted(self):
        """A read whose reply has an index is accepted, and so is a write without one."""
        for name, reply in (("KVS.Get", CALLED["KVS.List"].reply), ("KVS.Apply", replies.STRING)):
            self.assertIs(dataclasses.replace(CALLED[name], reply=reply).reply, reply)

    def test_withoutIndex(self):
        """A read whose reply has no field for its index is refused."""
        for reply in (RecordReply(Node), replies.STRING):
            self.assertRaises(TypeError, dataclasses.replace, CALLED["KVS.Get"], reply=reply)


class UnknownMethodTests(SynchronousTestCase):
    def test_forwarded(self):
        """A method is unknown if a server lacks it or its whole service."""
        for kind in (UnknownMethod, UnknownService):
            for name in ("KVS.Get", ""):
                self.assertTrue(is_unknown_method(f"rpc error making call: {kind('KVS.Get')}", name))

    def test_otherMethod(self):
        """L{is_unknown_method} is false for C{KVS.List} if the error is about C{KVS.ListKeys}."""
        self.assertFalse(is_unknown_method(UnknownMethod("KVS.ListKeys"), "KVS.List"))
