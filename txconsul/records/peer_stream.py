"""
The messages between two peered clusters.

Each side subscribes to types of resources (L{ReplicationRequest}), receives them and their changes
(L{ReplicationResponse}), and accepts or refuses each one (L{ReplicationRequest} again).

Source: the messages of Consul's servers at their gRPC port.
"""

from __future__ import annotations

import msgspec

from txconsul.records.base import Record
from txconsul.records.catalog.nodes import CheckServiceNode
from txconsul.records.peering import RemoteInfo

#: The operation for a resource: store its new state.
UPSERT = 1


class Open(Record, frozen=True):
    """
    The first message of the calling side.

    @ivar peer_id: the receiving side's id of the peering.
    @ivar stream_secret_id: authenticates the caller.
    """

    peer_id: str = ""
    stream_secret_id: str = ""
    remote: RemoteInfo | None = None


class RefusalReason(Record, frozen=True):
    """
    Why a resource was refused.

    @ivar code: the gRPC status code.
    """

    code: int = msgspec.field(name="code", default=0)
    message: str = msgspec.field(name="message", default="")


class ReplicationRequest(Record, frozen=True):
    """A subscription or, with a nonce, the acknowledgement or refusal of a resource."""

    peer_id: str = ""
    response_nonce: str = ""
    resource_url: str = ""
    error: RefusalReason | None = None


class TypedMessage(Record, frozen=True):
    """A message of any type, with the name of its type."""

    type_url: str = msgspec.field(name="type_url", default="")
    value: bytes = msgspec.field(name="value", default=b"")


class ReplicationResponse(Record, frozen=True):
    """The present state of a resource."""

    nonce: str = ""
    resource_url: str = ""
    resource_id: str = ""
    resource: TypedMessage | None = None
    operation: int = msgspec.field(name="operation", default=0)


class Terminated(Record, frozen=True):
    """The peering was deleted."""


class Heartbeat(Record, frozen=True):
    """Shows that the sender is alive."""


class ReplicationMessage(Record, frozen=True):
    """Exactly one of these."""

    open: Open | None = msgspec.field(name="open", default=None)
    request: ReplicationRequest | None = msgspec.field(name="request", default=None)
    response: ReplicationResponse | None = msgspec.field(name="response", default=None)
    terminated: Terminated | None = msgspec.field(name="terminated", default=None)
    heartbeat: Heartbeat | None = msgspec.field(name="heartbeat", default=None)


# ---- resources ----


class ExportedInstances(Record, frozen=True):
    """The instances of a service; none if there are none left."""

    nodes: tuple[CheckServiceNode, ...] = ()


class ExportedServiceList(Record, frozen=True):
    """The names of all exported services. Services that are missing are no longer exported."""

    services: tuple[str, ...] = ()


class PeeringServerAddresses(Record, frozen=True):
    """The addresses of the servers."""

    addresses: tuple[str, ...] = ()


# ---- before the stream ----


class ExchangeSecretRequest(Record, frozen=True):
    """
    Exchange the secret of a peering token, which can be used once.

    @ivar datacenter: always empty, because the receiver created the token.
    """

    datacenter: str = ""
    peer_id: str = ""
    establishment_secret: str = ""


class ExchangeSecretResponse(Record, frozen=True):
    """The secret for streams."""

    stream_secret: str = ""
