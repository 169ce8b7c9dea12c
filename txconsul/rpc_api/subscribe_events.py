"""
Encode and decode the protobuf messages of subscriptions.

Source: docs/internals/wire/rpc.md, section 8.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from google.protobuf.message import DecodeError, Message

from txconsul.codec.gomsgpack import BadMessage
from txconsul.codec.protobuf import build_message, declare_messages, writer
from txconsul.codec.service_instances import INSTANCE
from txconsul.records.catalog.nodes import CheckServiceNode, Node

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
9 WildcardSubject bool, 10 NamedSubject NamedSubject
NamedSubject: 1 Key, 2 Namespace, 3 Partition, 4 PeerName
Event: 1 Index uint64, 2 EndOfSnapshot bool, 3 NewSnapshotToFollow bool, 4 EventBatch EventBatch, \
10 ServiceHealth ServiceHealthUpdate
EventBatch: 1 Events Event*
ServiceHealthUpdate: 1 Op CatalogOp, 2 CheckServiceNode CheckServiceNode
{INSTANCE}
""",
)

#: The topics, by name and number.
TOPICS: Any = MESSAGES["SubscribeRequest"].DESCRIPTOR.fields_by_name["Topic"].enum_type

_Event = MESSAGES["Event"]
_REGISTER, _DEREGISTER = range(2)
_write = writer(MESSAGES["CheckServiceNode"], CheckServiceNode)


def decode_request(body: bytes) -> Any:
    """
    Decode a C{SubscribeRequest}.

    @raise BadMessage: it is malformed.
    """
    try:
        return MESSAGES["SubscribeRequest"].FromString(body)
    except DecodeError as error:
        raise BadMessage(str(error)) from None


def _event(index: int, operation: int, instance: CheckServiceNode) -> Message:
    return build_message(_Event, Index=index, ServiceHealth={"Op": operation, "CheckServiceNode": _write(instance)})


def register_event(index: int, instance: CheckServiceNode) -> bytes:
    """Encode the event for an existing instance of a service."""
    return _event(index, _REGISTER, instance).SerializeToString()


def end_of_snapshot(index: int) -> bytes:
    """Encode the event for the end of a snapshot: all existing instances were sent."""
    return build_message(_Event, Index=index, EndOfSnapshot=True).SerializeToString()


def new_snapshot() -> bytes:
    """Encode the event for a new snapshot: earlier events are not valid any more."""
    return build_message(_Event, NewSnapshotToFollow=True).SerializeToString()


def change_events(index: int, updated: Iterable[CheckServiceNode], removed: Iterable[CheckServiceNode]) -> list[bytes]:
    """
    Encode the changes of a service at one index, in as few messages as possible.

    @param updated: new or changed instances.
    @param removed: removed instances.
    """
    events = [
        _event(index, _DEREGISTER, CheckServiceNode(node=_node_reference(instance), service=instance.service))
        for instance in removed
    ]
    events += [_event(index, _REGISTER, instance) for instance in updated]
    messages: list[bytes] = []
    batch: list[Message] = []
    size = 0
    for event in events:
        if batch and size + event.ByteSize() > BATCH_BYTES_MAX:
            messages.append(_encode_batch(index, batch))
            batch, size = [], 0
        batch.append(event)
        size += event.ByteSize()
    if batch:
        messages.append(_encode_batch(index, batch))
    return messages


def _node_reference(instance: CheckServiceNode) -> Node:
    node = instance.node
    return Node() if node is None else Node(node=node.node, partition=node.partition, peer_name=node.peer_name)


def _encode_batch(index: int, events: list[Message]) -> bytes:
    event = events[0] if len(events) == 1 else build_message(_Event, Index=index, EventBatch={"Events": events})
    return event.SerializeToString()
