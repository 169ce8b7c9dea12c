"""
Encode and decode the messages of subscriptions. Events are joined from instances that are encoded once.

The fields from 100 on are txconsul's. A client that sends C{Digest} gets summaries. If it also sends C{Packed},
it gets its events as msgpack, and with C{Compressed} in zlib's format. Consul knows none of these fields.

Source: docs/internals/wire/rpc.md, section 8.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterable, Iterator
from functools import cache
from hashlib import blake2b
from itertools import chain, repeat
from typing import Any, NamedTuple

from isal import isal_zlib
from msgspec import DecodeError, Raw, Struct, msgpack
from msgspec.structs import replace

from txconsul.records.catalog.nodes import CheckServiceNode, Node
from txconsul.records.catalog.requests import ServiceSpecificRequest
from txconsul.records.codec.gomsgpack import BadMessage
from txconsul.records.codec.protobuf import build_message, declare_messages, parse_message, reader
from txconsul.records.codec.protobuf_encoder import encoder, key_of, number_field, text_field, with_length
from txconsul.records.codec.service_instances import INSTANCE
from txconsul.records.codec.typed_msgpack import decoder, encode_strictly, nested_fields
from txconsul.records.codec.varint import varint
from txconsul.records.field_declarations import Kind, Shape, fields_of

PATH = "/subscribe.StateChangeSubscription/Subscribe"

#: Maximum size of a message with the events of one change, unless a single instance is larger. Consul's clients accept
#: 8 MiB.
BATCH_BYTES_MAX = 1 << 20
#: Only smaller events are compressed, so that this never takes long.
COMPRESSED_BYTES_MAX = 1 << 17

MESSAGES = declare_messages(
    "subscribe",
    f"""
enum Topic: Unknown ServiceHealth ServiceHealthConnect MeshConfig ServiceResolver IngressGateway ServiceIntentions \
ServiceList ServiceDefaults APIGateway TCPRoute HTTPRoute InlineCertificate BoundAPIGateway IPRateLimit SamenessGroup \
JWTProvider ExportedServices FileSystemCertificate
enum CatalogOp: Register Deregister
SubscribeRequest: 1 Topic Topic, 2 Key, 3 Token, 4 Index uint64, 5 Datacenter, 6 Namespace, 7 Partition, 8 PeerName, \
9 WildcardSubject bool, 10 NamedSubject NamedSubject, 100 Digest uint64?, 101 Packed bool, 102 Compressed bool
NamedSubject: 1 Key, 2 Namespace, 3 Partition, 4 PeerName
Event: 1 Index uint64, 2 EndOfSnapshot bool, 3 NewSnapshotToFollow bool, 4 EventBatch EventBatch, \
10 ServiceHealth ServiceHealthUpdate, 100 Summary Summary
Summary: 1 Digest uint64, 2 Filtered bool, 3 FollowsPermissions bool
EventBatch: 1 Events Event*
ServiceHealthUpdate: 1 Op CatalogOp, 2 CheckServiceNode CheckServiceNode
{INSTANCE}
""",
)

#: The topics, by name and number.
TOPICS: Any = MESSAGES["SubscribeRequest"].DESCRIPTOR.fields_by_name["Topic"].enum_type
#: The numbers of the supported topics.
HEALTH_TOPIC: int = TOPICS.values_by_name["ServiceHealth"].number
CONNECT_TOPIC: int = TOPICS.values_by_name["ServiceHealthConnect"].number

_Request = MESSAGES["SubscribeRequest"]
_Event = MESSAGES["Event"]
_Update = MESSAGES["ServiceHealthUpdate"]
_DEREGISTER = 1


def _keys(message: str, fields: str) -> list[bytes]:
    return [key_of(MESSAGES[message], field) for field in fields.split()]


#: The keys of the fields of frequent messages, which are joined from bytes.
_INDEX, _END, _BATCH, _HEALTH, _SUMMARY = _keys("Event", "Index EndOfSnapshot EventBatch ServiceHealth Summary")
_SUMMARY_KEYS = _keys("Summary", "Digest Filtered FollowsPermissions")
(_EVENTS,) = _keys("EventBatch", "Events")
(_INSTANCE,) = _keys("ServiceHealthUpdate", "CheckServiceNode")
_TOPIC, _TOKEN, _DATACENTER, _SUBJECT, _DIGEST = _keys("SubscribeRequest", "Topic Token Datacenter NamedSubject Digest")
_NAME, _PEER = _keys("NamedSubject", "Key PeerName")
_REMOVES = number_field(key_of(_Update, "Op"), _DEREGISTER)
_WANTS_PACKED = number_field(key_of(_Request, "Packed"), True)
_WANTS_COMPRESSED = number_field(key_of(_Request, "Compressed"), True)
#: The first byte of an event in msgpack, and of a compressed one. No protobuf message starts with them.
_PACKED, _COMPRESSED = b"\0", b"\1"

_encode = encoder(MESSAGES["CheckServiceNode"], CheckServiceNode)
_read = reader(MESSAGES["CheckServiceNode"], CheckServiceNode, indexes=True)
_unpack = decoder(Shape(Kind.RECORD, of=CheckServiceNode, optional=False))

#: The name of an instance's node, and the ID of its service.
Key = tuple[str, str]


class InstancesSummary(NamedTuple):
    """
    What a txconsul server says about all instances of a subscriber, at the end of a snapshot or a change.

    @ivar digest: identifies the instances. A client that subscribes with it gets no snapshot.
    @ivar is_filtered: ACLs hide some instances, and the token may know that.
    @ivar follows_permissions: a change of the token's permissions causes events at once, or ends the subscription.
    """

    digest: int
    is_filtered: bool
    follows_permissions: bool


# ---- at a server ----


def decode_request(body: bytes) -> Any:
    """Decode a C{SubscribeRequest}. @raise BadMessage: it is malformed."""
    return parse_message(_Request, body)


class EncodedInstance(Struct, gc=False, eq=False):
    """An instance with its msgpack, a hash of that, and its protobuf once a subscriber has needed it."""

    instance: CheckServiceNode
    packed: bytes
    digest: int
    _update: bytes = b""

    @property
    def update(self) -> bytes:
        """Return the protobuf that adds or replaces it. @raise ValueError: protobuf cannot represent a value."""
        self._update = self._update or with_length(_INSTANCE, _encode(self.instance))  # Register is the default
        return self._update


def encode_update(instance: CheckServiceNode) -> EncodedInstance:
    """Encode an instance, with the same bytes on all servers. @raise ValueError: it has text that is not UTF-8."""
    packed = encode_strictly(_with_defaults(instance))
    return EncodedInstance(instance, packed, int.from_bytes(blake2b(packed, digest_size=8).digest()))


def _with_defaults(value: Any) -> Any:
    """Replace empty records by the default objects. msgspec omits only those, and a follower has copies of them."""
    if not isinstance(value, Struct):
        return [*map(_with_defaults, value)]
    for name, default in _fields_with_defaults(value.__class__):
        if (part := getattr(value, name)) is not default:
            value = replace(value, **{name: default if part == default else _with_defaults(part)})
    return value


@cache
def _fields_with_defaults(record: type) -> list[tuple[str, object]]:
    """Return the name and default of each field whose default is a record, or that contains such a field."""
    return [
        (field.attribute, field.default)
        for field in fields_of(record)
        if any(isinstance(one.default, Struct) for one in (field, *nested_fields(field.shape)))
    ]


def packed_event(
    index: int, ends: bool, removed: list[Key], rows: list[Raw], summary: InstancesSummary | None
) -> bytes:
    """Encode an event as msgpack. @param ends: it is the last one of a snapshot."""
    return _PACKED + encode_strictly((index, ends, removed, rows, summary))


def compress(message: bytes) -> bytes:
    """Compress an event, unless it is too large."""
    return message if len(message) >= COMPRESSED_BYTES_MAX else _COMPRESSED + isal_zlib.compress(message, 1)


def encode_removal(instance: CheckServiceNode) -> bytes:
    """Encode the update that removes an instance. @raise ValueError: protobuf cannot represent a value."""
    assert instance.node is not None
    node = Node(node=instance.node.node, peer_name=instance.node.peer_name)
    return _REMOVES + with_length(_INSTANCE, _encode(CheckServiceNode(node=node, service=instance.service)))


def update_event(index: int, update: bytes) -> bytes:
    """Encode the event with one update."""
    return _INDEX + varint(index) + with_length(_HEALTH, update)


def in_batches(index: int, events: Iterable[bytes], bytes_max: int) -> Iterator[bytes]:
    """Join events to as few messages as possible, with up to C{bytes_max} of events each."""
    batch: list[bytes] = []
    size = 0
    for event in events:
        if batch and size + len(event) > bytes_max:
            yield _encode_batch(index, batch)
            batch, size = [], 0
        batch.append(event)
        size += len(event)
    if batch:
        yield _encode_batch(index, batch)


def end_of_snapshot(index: int) -> bytes:
    """Encode the event for the end of a snapshot: all existing instances were sent."""
    return number_field(_INDEX, index) + number_field(_END, True)


#: The event for a new snapshot: earlier events are not valid any more.
NEW_SNAPSHOT = build_message(_Event, NewSnapshotToFollow=True).SerializeToString()


def summary_event(index: int, summary: InstancesSummary) -> bytes:
    """Encode the event with a summary. It may also be appended to the message of another event."""
    fields = b"".join(map(number_field, _SUMMARY_KEYS, summary, strict=False))
    return number_field(_INDEX, index) + with_length(_SUMMARY, fields)


def _encode_batch(index: int, events: list[bytes]) -> bytes:
    if len(events) == 1:
        return events[0]
    return _INDEX + varint(index) + with_length(_BATCH, b"".join([with_length(_EVENTS, event) for event in events]))


# ---- at a client agent ----

#: The key of an instance, the instance or None if it was removed, and the bytes of its encoding.
_Change = tuple[Key, CheckServiceNode | None, int]
_unpack_event = msgpack.Decoder(tuple[int, bool, list[Key], list[Raw], InstancesSummary | None]).decode


class SubscribeEvent(NamedTuple):
    """
    One message from a server.

    @ivar updates: taking one may raise L{BadMessage}.
    @ivar summary: None from Consul's servers, and if the change continues in the next message.
    """

    raft_index: int
    starts_snapshot: bool
    ends_snapshot: bool
    updates: Iterator[_Change]
    summary: InstancesSummary | None


def encode_request(
    request: ServiceSpecificRequest, token: str, digest: int, is_packed: bool, is_compressed: bool = False
) -> bytes:
    """
    Encode a C{SubscribeRequest}. It has no index: with one, a server would not send what a change of the token's
    permissions has added or removed.

    @param digest: from the last summary; 0 for none.
    @param is_packed: ask for msgpack. Consul forwards that wish to another datacenter, but cannot pass on the events.
    @raise ValueError: a name or the token is not UTF-8.
    """
    return (
        number_field(_TOPIC, CONNECT_TOPIC if request.connect else HEALTH_TOPIC)
        + text_field(_TOKEN, token)
        + text_field(_DATACENTER, request.datacenter)
        + with_length(_SUBJECT, text_field(_NAME, request.service_name) + text_field(_PEER, request.peer_name))
        + (_DIGEST + varint(digest))  # also if it is 0
        + (_WANTS_PACKED if is_packed else b"")
        + (_WANTS_COMPRESSED if is_compressed else b"")
    )


def decode_event(message: bytes) -> SubscribeEvent:
    """Decode an event in msgpack or protobuf. @raise BadMessage: it is malformed."""
    if message.startswith(_COMPRESSED):
        message = _decompress(message[1:])
    if message.startswith(_PACKED):
        try:
            index, is_last, removed, rows, summary = _unpack_event(message[1:])
        except (DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise BadMessage(f"malformed msgpack: {error}") from None
        updates = map(_change, map(_unpack, rows), map(len, rows), strict=False)
        return SubscribeEvent(index, False, is_last, chain(zip(removed, repeat(None), repeat(0)), updates), summary)
    event, summary = parse_message(_Event, message), None
    if event.HasField("Summary"):
        summary = InstancesSummary(event.Summary.Digest, event.Summary.Filtered, event.Summary.FollowsPermissions)
    updates = map(_read_change, [event] if event.HasField("ServiceHealth") else event.EventBatch.Events)
    return SubscribeEvent(event.Index, event.NewSnapshotToFollow, event.EndOfSnapshot, updates, summary)


def _decompress(data: bytes) -> bytes:
    decompressor = zlib.decompressobj()
    try:
        message = decompressor.decompress(data, COMPRESSED_BYTES_MAX)
    except zlib.error as error:
        raise BadMessage(f"malformed compressed event: {error}") from None
    if not decompressor.eof:
        raise BadMessage("a compressed event is truncated or too large")
    return message


def _read_change(event: Any) -> _Change:
    update = event.ServiceHealth
    try:
        return _change(_read(update.CheckServiceNode), update.ByteSize(), update.Op == _DEREGISTER)
    except (OverflowError, ValueError) as error:
        raise BadMessage(f"invalid protobuf message: {error}") from None


def _change(instance: CheckServiceNode, size: int, is_removal: bool = False) -> _Change:
    if instance.node is None or instance.service is None:
        raise BadMessage("an event has no instance")
    return (instance.node.node, instance.service.id), None if is_removal else instance, size
