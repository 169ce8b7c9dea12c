"""
Encode and decode the protobuf messages of subscriptions. Events are joined from instances that are encoded once.

The fields with the number 100 are txconsul's. Consul's servers ignore the one in a request, and only a client that has
sent it gets the one in events.

Source: docs/internals/wire/rpc.md, section 8.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import lru_cache
from typing import Any, NamedTuple

from txconsul.codec.gomsgpack import BadMessage
from txconsul.codec.protobuf import build_message, declare_messages, parse_message, reader, writer
from txconsul.codec.service_instances import INSTANCE
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.catalog.requests import ServiceSpecificRequest

PATH = "/subscribe.StateChangeSubscription/Subscribe"

#: Maximum size of a message with the events of one change, unless a single instance is larger. Consul's clients accept
#: 8 MiB.
BATCH_BYTES_MAX = 1 << 20
#: Short events that are cached, since many subscribers get the same.
_CACHED_EVENTS_MAX = 64

MESSAGES = declare_messages(
    "subscribe",
    f"""
enum Topic: Unknown ServiceHealth ServiceHealthConnect MeshConfig ServiceResolver IngressGateway ServiceIntentions \
ServiceList ServiceDefaults APIGateway TCPRoute HTTPRoute InlineCertificate BoundAPIGateway IPRateLimit SamenessGroup \
JWTProvider ExportedServices FileSystemCertificate
enum CatalogOp: Register Deregister
SubscribeRequest: 1 Topic Topic, 2 Key, 3 Token, 4 Index uint64, 5 Datacenter, 6 Namespace, 7 Partition, 8 PeerName, \
9 WildcardSubject bool, 10 NamedSubject NamedSubject, 100 Digest uint64?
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

_Request = MESSAGES["SubscribeRequest"]
_Event = MESSAGES["Event"]
_Update = MESSAGES["ServiceHealthUpdate"]
_REGISTER, _DEREGISTER = range(2)
#: The keys of some fields: C{Index}, C{EventBatch} and C{ServiceHealth} of an event; C{Events} of a batch.
_INDEX, _BATCH, _HEALTH, _EVENTS = b"\x08", b"\x22", b"\x52", b"\x0a"
_write = writer(MESSAGES["CheckServiceNode"], CheckServiceNode)
_read = reader(MESSAGES["CheckServiceNode"], CheckServiceNode, indexes=True)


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
    """
    Decode a C{SubscribeRequest}.

    @raise BadMessage: it is malformed.
    """
    return parse_message(_Request, body)


def encode_update(instance: CheckServiceNode) -> bytes:
    """
    Encode the update that adds or replaces an instance. Equal instances have equal bytes on all servers.

    @raise ValueError: protobuf cannot represent a value, such as text that is not UTF-8.
    """
    return build_message(_Update, Op=_REGISTER, CheckServiceNode=_write(instance)).SerializeToString(deterministic=True)


def encode_removal(update: bytes) -> bytes:
    """Encode the update that removes the instance of another update."""
    instance = parse_message(_Update, update).CheckServiceNode
    node = {"Node": instance.Node.Node, "Partition": instance.Node.Partition, "PeerName": instance.Node.PeerName}
    removed = {"Node": {**node, "RaftIndex": {}}, "Service": instance.Service}
    return build_message(_Update, Op=_DEREGISTER, CheckServiceNode=removed).SerializeToString()


def update_events(index: int, updates: Iterable[bytes]) -> list[bytes]:
    """Encode one event for each update."""
    head = _INDEX + _varint(index)
    return [head + _field(_HEALTH, update) for update in updates]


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


@lru_cache(_CACHED_EVENTS_MAX)
def end_of_snapshot(index: int) -> bytes:
    """Encode the event for the end of a snapshot: all existing instances were sent."""
    return build_message(_Event, Index=index, EndOfSnapshot=True).SerializeToString()


#: The event for a new snapshot: earlier events are not valid any more.
NEW_SNAPSHOT = build_message(_Event, NewSnapshotToFollow=True).SerializeToString()


@lru_cache(_CACHED_EVENTS_MAX)
def summary_event(index: int, summary: InstancesSummary) -> bytes:
    """Encode the event with a summary. It may also be appended to the message of another event."""
    fields = {
        "Digest": summary.digest,
        "Filtered": summary.is_filtered,
        "FollowsPermissions": summary.follows_permissions,
    }
    return build_message(_Event, Index=index, Summary=fields).SerializeToString()


def _encode_batch(index: int, events: list[bytes]) -> bytes:
    if len(events) == 1:
        return events[0]
    return _INDEX + _varint(index) + _field(_BATCH, b"".join([_field(_EVENTS, event) for event in events]))


def _field(key: bytes, content: bytes) -> bytes:
    return key + _varint(len(content)) + content


def _varint(number: int) -> bytes:
    digits = []
    while number > 127:
        digits.append(number & 127 | 128)
        number >>= 7
    digits.append(number)
    return bytes(digits)


# ---- at a client agent ----


class Update(NamedTuple):
    """
    A new, changed or removed instance.

    @ivar node: the name of its node; C{id} is that of its service.
    @ivar instance: None if it was removed.
    @ivar size: of its encoding.
    """

    node: str
    id: str
    instance: CheckServiceNode | None
    size: int


class SubscribeEvent(NamedTuple):
    """
    One message from a server.

    @ivar updates: each is decoded when it is taken, which may raise L{BadMessage}.
    @ivar summary: None from Consul's servers and earlier releases, and if the change continues in the next message.
    """

    raft_index: int
    starts_snapshot: bool
    ends_snapshot: bool
    updates: Iterator[Update]
    summary: InstancesSummary | None


def encode_request(request: ServiceSpecificRequest, token: str, digest: int) -> bytes:
    """
    Encode a C{SubscribeRequest}. It has no index: with one, a server would not send what a change of the token's
    permissions has added or removed.

    @param digest: from the last summary; 0 for none.
    """
    return build_message(
        _Request,
        Topic="ServiceHealthConnect" if request.connect else "ServiceHealth",
        NamedSubject={"Key": request.service_name, "PeerName": request.peer_name},
        Datacenter=request.datacenter,
        Token=token,
        Digest=digest,
    ).SerializeToString()


def decode_event(message: bytes) -> SubscribeEvent:
    """@raise BadMessage: it is malformed."""
    event = parse_message(_Event, message)
    summary = None
    if event.HasField("Summary"):
        summary = InstancesSummary(event.Summary.Digest, event.Summary.Filtered, event.Summary.FollowsPermissions)
    events = [event] if event.HasField("ServiceHealth") else event.EventBatch.Events
    return SubscribeEvent(
        event.Index, event.NewSnapshotToFollow, event.EndOfSnapshot, map(_decode_update, events), summary
    )


def _decode_update(event: Any) -> Update:
    message = event.ServiceHealth.CheckServiceNode
    if not (message.HasField("Node") and message.HasField("Service")):
        raise BadMessage("an event has no instance")
    if event.ServiceHealth.Op == _DEREGISTER:
        return Update(message.Node.Node, message.Service.ID, None, 0)
    try:
        return Update(message.Node.Node, message.Service.ID, _read(message), message.ByteSize())
    except (OverflowError, ValueError) as error:
        raise BadMessage(f"invalid protobuf message: {error}") from None
