"""
Cluster peerings: other clusters, with their own trust domains, that share services with this one.

In the log and in snapshots these are protobuf messages; L{txconsul.records.codec.peering} has their field numbers.

Source: Consul's documentation of cluster peering and its HTTP API.
"""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec

from txconsul.records.base import OMIT_JSON, OMIT_WIRE, TIME, Record, Uint
from txconsul.records.catalog.services import Locality
from txconsul.records.query import ReadRequest, WriteRequest

#: The states of a peering, by number.
STATES = ("UNDEFINED", "PENDING", "ESTABLISHING", "ACTIVE", "FAILING", "DELETING", "TERMINATED")
UNDEFINED, PENDING, ESTABLISHING, ACTIVE, FAILING, DELETING, TERMINATED = range(len(STATES))


class RemoteInfo(Record, frozen=True):
    """The location of the peer."""

    partition: str = ""
    datacenter: str = ""
    locality: Annotated[Locality | None, OMIT_JSON] = None


class StreamStatus(Record, frozen=True):
    """The status of the stream. It is not replicated; the leader provides it."""

    imported_services: tuple[str, ...] = ()
    exported_services: tuple[str, ...] = ()
    last_heartbeat: Annotated[bytes | None, TIME] = None
    last_receive: Annotated[bytes | None, TIME] = None
    last_send: Annotated[bytes | None, TIME] = None


class Peering(Record, frozen=True):
    """
    A peering. The side that has the peer's addresses dials; the other one waits for the call.

    @ivar peer_id: the peer's id of this peering; only the dialing side has it.
    @ivar peer_ca_pems: the CA certificates for C{peer_server_name}.
    @ivar manual_server_addresses: addresses in the token that replace the others.
    """

    id: str = ""
    name: str = ""
    partition: str = ""
    deleted_at: Annotated[bytes | None, TIME] = None
    meta: dict[str, str] = {}
    state: int = UNDEFINED
    peer_id: str = ""
    peer_ca_pems: tuple[str, ...] = msgspec.field(name="PeerCAPems", default=())
    peer_server_name: str = ""
    peer_server_addresses: tuple[str, ...] = ()
    stream_status: StreamStatus | None = None
    create_index: Uint = 0
    modify_index: Uint = 0
    remote: RemoteInfo | None = None
    manual_server_addresses: tuple[str, ...] = ()

    @property
    def addresses(self) -> tuple[str, ...]:
        """The addresses at which the peer is called."""
        return self.manual_server_addresses or self.peer_server_addresses

    @property
    def dials(self) -> bool:
        """Whether this side calls the peer."""
        return bool(self.addresses)

    @property
    def is_active(self) -> bool:
        """Whether it is neither terminated by the peer nor marked for deletion."""
        return self.state != TERMINATED and self.deleted_at is None

    @property
    def role(self) -> Literal["dialing", "accepting", "ended"]:
        """What this side does for the stream."""
        return "ended" if not self.is_active else "dialing" if self.dials else "accepting"


class PeeringTrustBundle(Record, frozen=True):
    """The CA certificates of a peer's services."""

    trust_domain: str = ""
    peer_name: str = ""
    partition: str = ""
    root_pems: tuple[str, ...] = msgspec.field(name="RootPEMs", default=())
    exported_partition: str = ""
    create_index: Uint = 0
    modify_index: Uint = 0


class PeerTrust(Record, frozen=True):
    """
    The data about a peer that proxies need.

    @ivar trust_domain, root_pems: of its services.
    """

    name: str = ""
    trust_domain: str = ""
    root_pems: tuple[str, ...] = msgspec.field(name="RootPEMs", default=())


# ---- secrets ----


class EstablishmentSecret(Record, frozen=True):
    """The secret of a peering token, which can be used once."""

    secret_id: str = ""


class StreamSecrets(Record, frozen=True):
    """
    The secrets for opening streams.

    @ivar pending_secret_id: replaces the active one when it is first used.
    """

    active_secret_id: str = ""
    pending_secret_id: str = ""


class PeeringSecrets(Record, frozen=True):
    """The secrets of a peering."""

    peer_id: str = ""
    establishment: EstablishmentSecret | None = msgspec.field(name="establishment", default=None)
    stream: StreamSecrets | None = msgspec.field(name="stream", default=None)

    @property
    def ids(self) -> tuple[str, ...]:
        """The ids of all secrets."""
        stream = self.stream or StreamSecrets()
        secret_ids = (
            (self.establishment or EstablishmentSecret()).secret_id,
            stream.active_secret_id,
            stream.pending_secret_id,
        )
        return tuple([secret for secret in secret_ids if secret])


class GenerateTokenSecret(Record, frozen=True):
    """A token was created."""

    establishment_secret: str = msgspec.field(name="establishment_secret", default="")


class ExchangeSecret(Record, frozen=True):
    """The peer has used the token's secret, and receives a new one."""

    establishment_secret: str = msgspec.field(name="establishment_secret", default="")
    pending_stream_secret: str = msgspec.field(name="pending_stream_secret", default="")


class PromotePendingSecret(Record, frozen=True):
    """The peer has used the new secret."""

    active_stream_secret: str = msgspec.field(name="active_stream_secret", default="")


class EstablishSecret(Record, frozen=True):
    """This side has received a secret."""

    active_stream_secret: str = msgspec.field(name="active_stream_secret", default="")


class SecretsWriteRequest(Record, frozen=True):
    """A step in the exchange of secrets: exactly one of these."""

    peer_id: str = ""
    generate_token: GenerateTokenSecret | None = msgspec.field(name="generate_token", default=None)
    exchange_secret: ExchangeSecret | None = msgspec.field(name="exchange_secret", default=None)
    promote_pending: PromotePendingSecret | None = msgspec.field(name="promote_pending", default=None)
    establish: EstablishSecret | None = msgspec.field(name="establish", default=None)


class Withdrawal(Record, frozen=True):
    """
    What is needed to call the peer of a deleted peering.

    @ivar peering: as it was before the deletion.
    @ivar secret: that of its stream.
    @ivar until: when the calls end, in seconds since 1970.
    """

    peering: Peering = Peering()
    secret: str = ""
    until: int = 0


# ---- requests of operators ----


class PeeringTokenRemote(Record, frozen=True):
    """The location of the cluster that created a token."""

    partition: str = ""
    datacenter: str = ""
    locality: Locality | None = None


class PeeringToken(Record, frozen=True):
    """
    A peering token. An operator copies it to the other cluster, which then calls this one.

    @ivar ca: the CA certificates for C{server_name}, as PEM.
    @ivar peer_id: the creating cluster's id of the peering.
    @ivar establishment_secret: can be used once.
    """

    ca: tuple[str, ...] | None = msgspec.field(name="CA", default=None)
    manual_server_addresses: tuple[str, ...] | None = None
    server_addresses: tuple[str, ...] | None = None
    server_name: str = ""
    peer_id: str = ""
    establishment_secret: str = ""
    remote: PeeringTokenRemote = PeeringTokenRemote()


class PeeringGenerateTokenRequest(WriteRequest, frozen=True):
    """
    Create a token for another cluster.

    @ivar server_external_addresses: addresses for it to call instead of the servers'.
    """

    peer_name: str = ""
    partition: str = ""
    meta: dict[str, str] | None = None
    server_external_addresses: tuple[str, ...] | None = None


class PeeringEstablishRequest(WriteRequest, frozen=True):
    """Use a token."""

    peer_name: str = ""
    peering_token: str = ""
    partition: str = ""
    meta: dict[str, str] | None = None


class PeeringQuery(ReadRequest, frozen=True):
    """
    Read a peering, or all if the name is empty.

    @ivar with_withdrawals: also list the deleted ones whose peers are still called. Consul ignores it.
    """

    name: str = ""
    with_withdrawals: Annotated[bool, OMIT_WIRE] = False


class TrustBundleListByServiceRequest(ReadRequest, frozen=True):
    """
    Read the trust bundles of the peers that can reach a service.

    @ivar kind: C{mesh-gateway} for the bundles of all peers.
    """

    kind: str = ""
    service_name: str = ""


# ---- commands ----


class PeeringWriteRequest(Record, frozen=True):
    """Write a peering and its secrets."""

    peering: Peering | None = None
    secrets_request: SecretsWriteRequest | None = None
    meta: dict[str, str] = {}


class PeeringDeleteRequest(Record, frozen=True):
    """Delete a peering whose data was deleted."""

    name: str = ""
    partition: str = ""


class PeeringTerminateByIDRequest(Record, frozen=True):
    """The peer has deleted the peering."""

    id: str = ""


class PeeringTrustBundleWriteRequest(Record, frozen=True):
    """Store the peer's trust bundle."""

    peering_trust_bundle: PeeringTrustBundle | None = None


class PeeringTrustBundleDeleteRequest(Record, frozen=True):
    """Delete a peer's trust bundle."""

    name: str = ""
    partition: str = ""
