"""
Encode and decode the protobuf messages of subscriptions. Events are joined from instances that are encoded once.

The fields with the number 100 are txconsul's. Consul's servers ignore the one in a request, and only a client that has
sent it gets the one in events.

Source: docs/internals/wire/rpc.md, section 8.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from hashlib import blake2b
from typing import Any, NamedTuple

from msgspec import Struct

from txconsul.codec.gomsgpack import BadMessage
from txconsul.codec.protobuf import build_message, declare_messages, parse_message, reader
from txconsul.codec.protobuf_encoder import encoder, key_of, number_field, text_field, with_length
from txconsul.codec.service_instances import INSTANCE
from txconsul.codec.varint import varint
from txconsul.records.catalog.nodes import CheckServiceNode, Node
from txconsul.records.catalog.requests import ServiceSpecificRequest
from txconsul.records.catalog.services import NodeService
from txconsul.records.health import HealthCheck

PATH = "/subscribe.StateChangeSubscription/Subscribe"

#: Maximum size of a message with the events of one change, unless a single instance is larger. Consul's clients accept
#: 8 MiB.
BATCH_BYTES_MAX = 1 << 20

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

_encode = encoder(MESSAGES["CheckServiceNode"], CheckServiceNode)
_read_node = reader(MESSAGES["Node"], Node, indexes=True)
_read_service = reader(MESSAGES["NodeService"], NodeService, indexes=True)
_read_check = reader(MESSAGES["HealthCheck"], HealthCheck, indexes=True)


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


class EncodedInstance(Struct, gc=False, eq=False):
    """
    An instance with the update that adds or replaces it, and a hash of that.

    @ivar node_at, checks_at: positions in the update. The node and the service are between them.
    """

    instance: CheckServiceNode
    update: bytes
    digest: int
    node_at: int
    checks_at: int


def encode_update(instance: CheckServiceNode, earlier: EncodedInstance | None = None) -> EncodedInstance:
    """
    Encode the update that adds or replaces an instance. Equal instances have equal bytes on all servers.

    @param earlier: the one that it replaces. Usually only a check differs, and the rest is copied from it.
    @raise ValueError: protobuf cannot represent a value, such as text that is not UTF-8.
    """
    node, service = instance.node, instance.service
    if earlier is not None and (earlier.instance.node, earlier.instance.service) == (node, service):
        head = earlier.update[earlier.node_at : earlier.checks_at]
    else:
        head = _encode(CheckServiceNode(node=node, service=service))
    checks = _encode(CheckServiceNode(checks=instance.checks))
    update = with_length(_INSTANCE, head + checks)  # Register is the default, so it is not written
    digest, checks_at = int.from_bytes(blake2b(update, digest_size=8).digest()), len(update) - len(checks)
    return EncodedInstance(instance, update, digest, checks_at - len(head), checks_at)


def encode_removal(update: bytes) -> bytes:
    """Encode the update that removes the instance of another update."""
    instance = parse_message(_Update, update).CheckServiceNode
    node = {"Node": instance.Node.Node, "Partition": instance.Node.Partition, "PeerName": instance.Node.PeerName}
    removed = {"Node": {**node, "RaftIndex": {}}, "Service": instance.Service}
    return build_message(_Update, Op=_DEREGISTER, CheckServiceNode=removed).SerializeToString()


def update_events(index: int, updates: Iterable[bytes]) -> list[bytes]:
    """Encode one event for each update."""
    head = _INDEX + varint(index)
    return [head + with_length(_HEALTH, update) for update in updates]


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
    return number_field(_INDEX, index) + with_length(_SUMMARY, b"".join(map(number_field, _SUMMARY_KEYS, summary)))


def _encode_batch(index: int, events: list[bytes]) -> bytes:
    if len(events) == 1:
        return events[0]
    return _INDEX + varint(index) + with_length(_BATCH, b"".join([with_length(_EVENTS, event) for event in events]))


# ---- at a client agent ----


class ReceivedUpdate:
    """
    The update of one instance, before it is converted to records.

    @ivar key: the name of its node and the ID of its service, in small letters.
    @ivar head: the encoded node and service. Their indexes would not show a change, since these repeat after a restore.
    @ivar size: the bytes of the encoded instance.
    """

    __slots__ = ("_is_removal", "_message", "head", "key", "size")

    def __init__(self, event: Any) -> None:
        """Read the names from an event. @raise BadMessage: it has no instance."""
        message = self._message = event.ServiceHealth.CheckServiceNode
        if not (message.HasField("Node") and message.HasField("Service")):
            raise BadMessage("an event has no instance")
        node, service = message.Node, message.Service
        self._is_removal = event.ServiceHealth.Op == _DEREGISTER
        self.key: tuple[str, str] = node.Node.lower(), service.ID.lower()
        self.head = with_length(b"", node.SerializeToString(deterministic=True))
        self.head += service.SerializeToString(deterministic=True)
        self.size: int = message.ByteSize()

    def convert(self, earlier: CheckServiceNode | None) -> CheckServiceNode | None:
        """
        Return the instance, or None if it was removed.

        @param earlier: an instance from an update with the same C{head}. Its node and its service are used again.
        @raise BadMessage: a value is invalid.
        """
        if self._is_removal:
            return None
        message = self._message
        try:
            return CheckServiceNode(
                node=_read_node(message.Node) if earlier is None else earlier.node,
                service=_read_service(message.Service) if earlier is None else earlier.service,
                checks=tuple(map(_read_check, message.Checks[:])) or None,
            )
        except (OverflowError, ValueError) as error:
            raise BadMessage(f"invalid protobuf message: {error}") from None


class SubscribeEvent(NamedTuple):
    """
    One message from a server.

    @ivar updates: taking one may raise L{BadMessage}.
    @ivar summary: None from Consul's servers and earlier releases, and if the change continues in the next message.
    """

    raft_index: int
    starts_snapshot: bool
    ends_snapshot: bool
    updates: Iterator[ReceivedUpdate]
    summary: InstancesSummary | None


def encode_request(request: ServiceSpecificRequest, token: str, digest: int) -> bytes:
    """
    Encode a C{SubscribeRequest}. It has no index: with one, a server would not send what a change of the token's
    permissions has added or removed.

    @param digest: from the last summary; 0 for none.
    @raise ValueError: a name or the token is not UTF-8.
    """
    return (
        number_field(_TOPIC, CONNECT_TOPIC if request.connect else HEALTH_TOPIC)
        + text_field(_TOKEN, token)
        + text_field(_DATACENTER, request.datacenter)
        + with_length(_SUBJECT, text_field(_NAME, request.service_name) + text_field(_PEER, request.peer_name))
        + (_DIGEST + varint(digest))  # also if it is 0
    )


def decode_event(message: bytes) -> SubscribeEvent:
    """@raise BadMessage: it is malformed."""
    event = parse_message(_Event, message)
    summary = None
    if event.HasField("Summary"):
        summary = InstancesSummary(event.Summary.Digest, event.Summary.Filtered, event.Summary.FollowsPermissions)
    events = [event] if event.HasField("ServiceHealth") else event.EventBatch.Events
    return SubscribeEvent(
        event.Index, event.NewSnapshotToFollow, event.EndOfSnapshot, map(ReceivedUpdate, events), summary
    )
