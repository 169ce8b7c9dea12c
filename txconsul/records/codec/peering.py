"""
Encodes cluster peerings as protobuf: in the log, in snapshots, and between clusters.

Source: the table of protobuf messages in docs/internals/wire.
"""

from __future__ import annotations

from txconsul.records import peering
from txconsul.records.base import Record
from txconsul.records.codec.protobuf import Coder, declare_messages

MESSAGES = declare_messages(
    "hashicorp.consul.internal.peering",
    """
enum PeeringState: UNDEFINED PENDING ESTABLISHING ACTIVE FAILING DELETING TERMINATED
Peering: 1 ID, 2 Name, 3 Partition, 4 DeletedAt Timestamp, 5 Meta map, 6 State PeeringState, 7 PeerID, 8 PeerCAPems *, \
9 PeerServerName, 10 PeerServerAddresses *, 11 CreateIndex uint64, 12 ModifyIndex uint64, \
13 StreamStatus StreamStatus, 17 Remote RemoteInfo, \
18 ManualServerAddresses *
StreamStatus: 1 ImportedServices *, 2 ExportedServices *, 3 LastHeartbeat Timestamp, 4 LastReceive Timestamp, \
5 LastSend Timestamp
RemoteInfo: 1 Partition, 2 Datacenter, 3 Locality Locality
Locality: 1 Region, 2 Zone
PeeringTrustBundle: 1 TrustDomain, 2 PeerName, 3 Partition, 4 RootPEMs *, 5 ExportedPartition, 6 CreateIndex uint64, \
7 ModifyIndex uint64
PeeringSecrets: 1 PeerID, 2 establishment EstablishmentSecret, 3 stream StreamSecrets
EstablishmentSecret: 1 SecretID
StreamSecrets: 1 ActiveSecretID, 2 PendingSecretID
PeeringWriteRequest: 1 Peering Peering, 2 SecretsRequest SecretsWriteRequest, 3 Meta map
PeeringDeleteRequest: 1 Name, 2 Partition
PeeringTerminateByIDRequest: 1 ID
PeeringTrustBundleWriteRequest: 1 PeeringTrustBundle PeeringTrustBundle
PeeringTrustBundleDeleteRequest: 1 Name, 2 Partition
SecretsWriteRequest: 1 PeerID, 2 generate_token GenerateTokenSecret, 3 exchange_secret ExchangeSecret, \
4 promote_pending PromotePendingSecret, 5 establish EstablishSecret
GenerateTokenSecret: 1 establishment_secret
ExchangeSecret: 1 establishment_secret, 2 pending_stream_secret
PromotePendingSecret: 1 active_stream_secret
EstablishSecret: 1 active_stream_secret
""",
)

_CODERS: dict[type[Record], Coder[Record]] = {
    record: Coder(MESSAGES[record.__name__], record)
    for record in (
        peering.Peering,
        peering.PeeringTrustBundle,
        peering.PeeringSecrets,
        peering.PeeringWriteRequest,
        peering.PeeringDeleteRequest,
        peering.PeeringTerminateByIDRequest,
        peering.PeeringTrustBundleWriteRequest,
        peering.PeeringTrustBundleDeleteRequest,
        peering.SecretsWriteRequest,
    )
}


def coder(record: type[Record]) -> Coder[Record]:
    """The protobuf encoder and decoder for a record class of cluster peering."""
    return _CODERS[record]
