"""Typed bodies mean the same as those in Consul's format, and only txconsul's servers get them."""

import contextlib
from itertools import product
from types import MappingProxyType
from typing import Any

from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests.api.rpc.key_requests import get, put
from tests.api.rpc.long_values import VALUES
from tests.records.strategies import records
from tests.rpc.linked import Agent, datacenter
from txconsul.api.methods.acl.objects import stubs_of
from txconsul.api.methods.all_methods import METHODS as DECLARED
from txconsul.api.rpc.bodies import TYPED_MARK, IndexedReply, RecordReply
from txconsul.api.rpc.config_entry_bodies import ALL_ENTRIES, CHANGE, ENTRIES, ENTRY
from txconsul.api.rpc.methods import CALLED, SERVED
from txconsul.basics.steps import finish
from txconsul.door.read_responses import ReadResponse
from txconsul.records.acl.objects import ACLPolicy
from txconsul.records.acl.requests import ACLPolicyListStub
from txconsul.records.catalog.nodes import CheckServiceNode, Node
from txconsul.records.codec import typed_msgpack
from txconsul.records.codec.config_entry import packer_for, read_entry, write_entry
from txconsul.records.codec.gomsgpack import BadMessage, decode, pack, unpack
from txconsul.records.codec.msgpack_pieces import StepReader
from txconsul.records.config_entry.base import ConfigEntry
from txconsul.records.field_declarations import Kind, Shape
from txconsul.records.kv.keys import KeyRequest
from txconsul.records.txn import TxnKVOp, TxnOp, TxnRequest
from txconsul.rpc.frames import BODY_BYTES_MAX, FEATURE

NOT_UTF8 = b"caf\xe9".decode("utf-8", "surrogateescape")
RECORD_REPLIES = [row.reply for row in SERVED.values() if type(row.reply) is RecordReply]


class BodyTests(SynchronousTestCase):
    """The forms."""

    def test_requests(self) -> None:
        """The server reads the same request and token as from Consul's format, for each method."""
        for row in CALLED.values():
            if row.request.is_typed:
                request = DECLARED[row.name].request()
                body = row.request.encode_typed(request, "secret", b"validator")
                form = SERVED[row.wire_name].request
                expected = form.decode(row.request.encode(request, "secret"))
                self.assertEqual(form.decode_typed(body), (*expected, b"validator"), row.name)

    def test_ownToken(self) -> None:
        """A typed body carries the request's own token if the caller gives none, and the caller's token otherwise."""
        form = CALLED["KVS.Apply"].request
        for token, expected in (("", "own"), ("other", "other")):
            decoded = form.decode_typed(form.encode_typed(put(token="own"), token))
            self.assertEqual(decoded, (put(token=expected), expected, b""))

    def test_askingForTyped(self) -> None:
        """A request without a typed form means the same with the field that asks for a typed reply."""
        for row in CALLED.values():
            if not row.request.is_typed and row.request is not CHANGE:
                request, decode = DECLARED[row.name].request(), SERVED[row.wire_name].request.decode
                asking, plain = row.request.encode_typed(request, "secret"), row.request.encode(request, "secret")
                self.assertEqual(decode(asking), decode(plain), row.name)

    def test_neverTyped(self) -> None:
        """
        C{Catalog.Register} and C{ConfigEntry.Apply} refuse typed request bodies, and the reply of C{ACL.AuthMethodList}
        has no typed form.
        """
        body = CALLED["KVS.Apply"].request.encode_typed(put(), "")
        for method in ("Catalog.Register", "ConfigEntry.Apply"):
            self.assertRaises(BadMessage, SERVED[method].request.decode_typed, body)
        form: Any = SERVED["ACL.AuthMethodList"].reply
        self.assertFalse(form.is_typed)

    @given(records(CheckServiceNode))
    def test_records(self, instance: CheckServiceNode) -> None:
        """A record is unchanged, also with a string that is not UTF-8."""
        shape = Shape(Kind.RECORD, CheckServiceNode, False)
        for value in (instance, replace(instance, node=Node(node=NOT_UTF8))):
            self.assertEqual(typed_msgpack.decoder(shape)(typed_msgpack.encode(shape, value)), value)

    def test_otherCollections(self) -> None:
        """Other collections, such as a mapping proxy and a range, are encoded like maps and lists."""
        shape = Shape(Kind.MAP, Shape(Kind.LIST, Shape(Kind.SCALAR, int, False), False), False)
        data = typed_msgpack.encode(shape, MappingProxyType({"a": range(2)}))
        self.assertEqual(typed_msgpack.decoder(shape)(data), {"a": (0, 1)})

    def test_replies(self) -> None:
        """
        Typed replies, short or long, are decoded with their metadata, and are refused if truncated. Long ones are
        encoded in pieces and can be decoded in steps.
        """
        short: dict[str, Any] = {"KVS.Get": None, "KVS.List": [], "Catalog.ListNodes": [Node(node=NOT_UTF8)]}
        for method, value in (*VALUES.items(), *short.items()):
            form = SERVED[method].reply
            if isinstance(form, IndexedReply):
                response: ReadResponse[Any] = ReadResponse(7, value, 0.5, False, hidden=True)
                encoded = form.encode_typed(response)
                self.assertEqual(isinstance(encoded, bytes), value is not VALUES.get(method, ...), method)
                body = encoded if isinstance(encoded, bytes) else b"".join(encoded)
                self.assertTrue(form.decode(body, KeyRequest()) == response, method)
                self.assertRaises(BadMessage, form.decode, body[:-1], KeyRequest())
                if not isinstance(encoded, bytes):
                    self.assertTrue(finish(form.decode_in_steps(body)) == response, method)
                    self.assertGreater(len([*form.decode_in_steps(body)]), len(body) // 20_000, method)

    @given(st.data())
    def test_recordReplies(self, data: st.DataObject) -> None:
        """Both formats give the same record, also to the decoder of earlier releases."""
        form: Any = data.draw(st.sampled_from(RECORD_REPLIES))
        value = data.draw(records(form._record, 2))
        typed, untyped = form.encode_typed(value), form.encode(value, KeyRequest())
        self.assertEqual(decode(form._record, typed), decode(form._record, untyped))
        for body in (typed, untyped):
            self.assertEqual(form.decode(body, KeyRequest()), form._with_metadata(decode(form._record, typed)))

    @given(records(ConfigEntry, 2))
    def test_entries(self, entry: ConfigEntry) -> None:
        """Stored config entries are the same in both formats, also for the decoder of earlier releases."""
        kind = entry.KIND
        stored = read_entry(kind.encode(), unpack(packer_for(kind)(write_entry(entry))))
        for form, value in ((ENTRIES, [stored] * 2), (ALL_ENTRIES, [stored] * 2), (ENTRY, stored), (ENTRY, None)):
            response = ReadResponse(7, value, 0.5, False, hidden=True)
            for body in (form.encode_typed(response), form.encode(response, KeyRequest())):
                self.assertEqual(form.decode(body, KeyRequest()), response)
        reader = StepReader(unpack(ENTRY.encode_typed(ReadResponse(7, stored))))
        self.assertEqual(read_entry(reader.plain(), reader.plain()), stored)

    def test_malformedEntries(self) -> None:
        """An entry that is nil, of an unknown kind or incomplete is refused."""
        rest = pack({"Index": 1, "LastContact": 0})
        for content in (pack("mesh") + pack(None) + rest, pack("other") + pack({}) + rest, pack("mesh") + b"\x81", b""):
            self.assertRaises(BadMessage, ENTRY.decode, pack(content), KeyRequest())
            self.assertRaises(BadMessage, ALL_ENTRIES.decode, pack(pack(1) + content), KeyRequest())

    def test_stubs(self) -> None:
        """Neither format of a list has the rules of policies."""
        form: Any = SERVED["ACL.PolicyList"].reply
        response = ReadResponse(7, [*stubs_of(ACLPolicyListStub, [ACLPolicy(name="a", rules="hidden")])])
        self.assertNotIn(b"Rules", form.encode(response, KeyRequest()))
        self.assertEqual(form.decode(form.encode_typed(response), KeyRequest()).value, [ACLPolicyListStub(name="a")])

    def test_noHiddenFields(self) -> None:
        """No record reply has a field that must be hidden on the wire, because the typed encoding would include it."""
        for form in RECORD_REPLIES:
            self.assertFalse([field for field in typed_msgpack.nested_fields(form._shape) if field.hide_wire])

    @given(st.binary(max_size=40), st.sampled_from(["KVS.Get", "KVS.List", "Health.ServiceNodes"]))
    def test_malformed(self, data: bytes, method: str) -> None:
        """Any bytes are decoded or refused."""
        row = SERVED[method]
        for body in (TYPED_MARK + data, TYPED_MARK + b"\x93\xc4\x00\xc4\x00" + data, TYPED_MARK + bytes(18) + data):
            with contextlib.suppress(BadMessage):
                row.request.decode_typed(body)
            with contextlib.suppress(BadMessage):
                row.reply.decode(body, KeyRequest())
        self.assertRaises(BadMessage, row.request.decode_typed, TYPED_MARK + pack([1, 2, 3]))


class ForwardingTests(SynchronousTestCase):
    """A client agent calls a follower, which calls the leader."""

    def start(self, follower_has_frames: bool, leader_has_frames: bool) -> None:
        """Make the agents."""
        agents: dict[str, Agent] = {}
        self.leader, self.follower = datacenter(2, agents)
        self.client = Agent(agents, "10.0.0.99:0", server=False)
        for caller, server, has_frames in (
            (self.client, self.follower, follower_has_frames),
            (self.follower, self.leader, leader_has_frames),
        ):
            caller.router.lan_changed(server.known._replace(flags={FEATURE: 1} if has_frames else {}), True, 0.0)

    def test_mixed(self) -> None:
        """A body is typed only while all servers on its way can read it, and the results are the same."""
        for first, second in product((False, True), repeat=2):
            self.start(first, second)
            self.successResultOf(self.client.call("KVS.Apply", put()))
            self.assertEqual(self.successResultOf(self.client.call("KVS.Get", get())).value.value, b"v")
            typed = [[body[:1] == TYPED_MARK for _, _, body, _ in a.calls.made] for a in (self.client, self.follower)]
            self.assertEqual(typed, [[first] * 2, [first and second] * 2])

    def test_transactionReply(self) -> None:
        """The reply to a transaction is typed only for a caller that asks for it, also through a follower."""
        self.start(True, True)
        row, request = CALLED["Txn.Apply"], TxnRequest(ops=(TxnOp(kv=TxnKVOp(verb="set", dir_ent=put().dir_ent)),))
        for encode, is_typed in ((row.request.encode_typed, True), (row.request.encode, False)):
            body = self.successResultOf(self.follower.serving.serve(row.wire_name, encode(request, ""), "10.0.0.99:0"))
            self.assertEqual(body == row.reply.encode(row.reply.decode(body, request), request), not is_typed)

    def test_longTransaction(self) -> None:
        """A transaction gets its reply also if its body is a view, as that of a long request is."""
        self.start(True, True)
        row, request = CALLED["Txn.Apply"], TxnRequest(ops=(TxnOp(kv=TxnKVOp(verb="set", dir_ent=put().dir_ent)),))
        body = memoryview(row.request.encode(request, ""))
        reply = self.successResultOf(self.leader.serving.serve(row.wire_name, body, "10.0.0.99:0"))
        self.assertEqual(len(row.reply.decode(reply, request).results), 1)

    def test_longRequest(self) -> None:
        """A request that does not fit into a frame has Consul's format."""
        self.start(True, True)
        self.successResultOf(self.client.call("KVS.Apply", put(value=bytes(BODY_BYTES_MAX))))
        self.assertNotEqual(self.client.calls.made[0][2][:1], TYPED_MARK)
