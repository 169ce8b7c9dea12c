"""Tests for L{txconsul.records.codec.protobuf_encoder}, and the messages that are joined with it."""

from itertools import product

from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests.records.strategies import records
from txconsul.api.rpc import subscribe_events as events
from txconsul.records.catalog.nodes import CheckServiceNode, Node, NodeService
from txconsul.records.catalog.requests import ServiceSpecificRequest
from txconsul.records.codec.protobuf import build_message, writer
from txconsul.records.codec.protobuf_encoder import encoder
from txconsul.records.field_declarations import Kind, fields_of

INSTANCE = events.MESSAGES["CheckServiceNode"]
encode, write = encoder(INSTANCE, CheckServiceNode), writer(INSTANCE, CheckServiceNode)


def by_library(message, **fields):
    return build_message(events.MESSAGES[message], **fields).SerializeToString(deterministic=True)


def sample(shape, text, number):
    """A value with something in each field, at any depth."""
    if shape.kind is Kind.RECORD:
        fields = [field for field in fields_of(shape.of) if field.wire != "SidecarService"]
        return shape.of(**{field.attribute: sample(field.shape, text + field.wire, number) for field in fields})
    if shape.kind is Kind.LIST:
        return (sample(shape.of, text, number), sample(shape.of, "", 0))
    if shape.kind is Kind.MAP:
        return {"b": sample(shape.of, text, number), "a": sample(shape.of, "", 0)}
    return {int: number, bool: bool(number)}.get(shape.of, text)


class EncoderTests(SynchronousTestCase):
    """The protobuf library is the reference."""

    def assertSame(self, instance):
        try:
            expected = build_message(INSTANCE, **write(instance))
        except ValueError:
            self.assertRaises(ValueError, encode, instance)
        else:
            self.assertEqual(INSTANCE.FromString(encode(instance)), expected)
            self.assertEqual(len(encode(instance)), expected.ByteSize())

    def test_everyField(self):
        """
        An instance with every field set is encoded to the same bytes as by the protobuf library, for short and long
        values.
        """
        for text, number in product(("", "é" * 100), (0, 127, 128, 2**31 - 1)):
            fields = {field.attribute: sample(field.shape, text, number) for field in fields_of(CheckServiceNode)}
            instance = CheckServiceNode(**fields)
            expected = by_library("ServiceHealthUpdate", Op="Register", CheckServiceNode=write(instance))
            self.assertEqual(events.encode_update(instance).update, expected)

    @given(records(CheckServiceNode, 2))
    def test_anyInstance(self, instance):
        """Any instance is encoded or refused as by the library."""
        self.assertSame(instance)

    @given(st.dictionaries(st.text("abé", max_size=3), st.text(max_size=2)))
    def test_maps(self, meta):
        """Equal maps have equal bytes, whatever their order."""
        one, other = (CheckServiceNode(node=Node(meta=each)) for each in (meta, dict(reversed(meta.items()))))
        self.assertSame(one)
        self.assertEqual(encode(one), encode(other))

    def test_lowBits(self):
        """A number that does not fit keeps its low bits, as after a conversion in Go."""
        ports = {-1: -1, 2**31 - 1: 2**31 - 1, 2**31: -(2**31), -(2**31) - 1: 2**31 - 1, 2**32: 0, 2**32 + 80: 80}
        for number, expected in ports.items():
            decoded = INSTANCE.FromString(encode(CheckServiceNode(service=NodeService(port=number))))
            self.assertEqual(decoded.Service.Port, expected)

    def test_extremeNumbers(self):
        """
        An instance with extreme 64-bit numbers in its fields is encoded to the same message as the protobuf library
        builds.
        """
        for number in (-(2**63), -1, 2**31, 2**32, 2**63 - 1):
            fields = {field.attribute: sample(field.shape, "", number) for field in fields_of(CheckServiceNode)}
            node, service, check = (
                replace(record, create_index=1, modify_index=1)
                for record in (fields["node"], fields["service"], fields["checks"][0])
            )
            instance = CheckServiceNode(node=node, service=service, checks=(check,))
            self.assertEqual(INSTANCE.FromString(encode(instance)), build_message(INSTANCE, **write(instance)))

    def test_invalidText(self):
        """Text that is not UTF-8 is refused."""
        for fields in ({"id": "\udcff"}, {"tags": ("\udcff",)}, {"meta": {"\udcff": ""}}):
            self.assertRaises(ValueError, encode, CheckServiceNode(service=NodeService(**fields)))

    def test_events(self):
        """Summaries and the ends of snapshots have the library's bytes."""
        for index, digest, is_filtered, follows in product((0, 300), (1, 2**64 - 1), (False, True), (False, True)):
            summary = {"Digest": digest, "Filtered": is_filtered, "FollowsPermissions": follows}
            self.assertEqual(
                events.summary_event(index, events.InstancesSummary(digest, is_filtered, follows)),
                by_library("Event", Index=index, Summary=summary),
            )
            self.assertEqual(events.end_of_snapshot(index), by_library("Event", Index=index, EndOfSnapshot=True))

    def test_requests(self):
        """Requests have the library's bytes."""
        for connect, peer, datacenter, token, digest, is_packed in product(
            (False, True), ("", "east"), ("", "dc2"), ("", "secret"), (0, 2**64 - 1), (False, True)
        ):
            request = ServiceSpecificRequest(service_name="web", connect=connect, peer_name=peer, datacenter=datacenter)
            expected = by_library(
                "SubscribeRequest",
                Topic="ServiceHealthConnect" if connect else "ServiceHealth",
                NamedSubject={"Key": "web", "PeerName": peer},
                Datacenter=datacenter,
                Token=token,
                Digest=digest,
                Packed=is_packed,
            )
            self.assertEqual(events.encode_request(request, token, digest, is_packed), expected)
