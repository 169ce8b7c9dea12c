"""
Encodes the messages between two peered clusters as protobuf.

Source: Consul's C{hashicorp.consul.internal.peerstream} messages, as its servers send them.
"""

from __future__ import annotations

from txconsul.records import peer_stream
from txconsul.records.base import Record
from txconsul.records.codec.peering import MESSAGES as PEERING_MESSAGES
from txconsul.records.codec.protobuf import Coder, declare_messages
from txconsul.records.codec.service_instances import INSTANCE
from txconsul.records.peering import PeeringTrustBundle

_STREAM = "hashicorp.consul.internal.peerstream"
_URL = "type.googleapis.com/hashicorp.consul.internal"

MESSAGES = declare_messages(
    _STREAM,
    f"""
ReplicationMessage: 1 open Open, 2 request Request, 3 response Response, 4 terminated Terminated, 5 heartbeat Heartbeat
Open: 1 PeerID, 2 StreamSecretID, 3 Remote RemoteInfo
Request: 1 PeerID, 2 ResponseNonce, 3 ResourceURL, 5 Error Problem
Problem: 1 code int32, 2 message
Response: 1 Nonce, 2 ResourceURL, 3 ResourceID, 4 Resource Resource, 5 operation int32
Resource: 1 type_url, 2 value bytes
Terminated
Heartbeat
ExportedInstances: 1 Nodes CheckServiceNode*
ExportedServiceList: 1 Services *
PeeringServerAddresses: 1 Addresses *
ExchangeSecretRequest: 1 PeerID, 2 EstablishmentSecret
ExchangeSecretResponse: 1 StreamSecret
RemoteInfo: 1 Partition, 2 Datacenter, 3 Locality Locality
{INSTANCE}
""",
)

#: The types of resources: one service, the list of all, the trust bundle, and the addresses of the servers.
SERVICE = f"{_URL}.peerstream.ExportedService"
SERVICES = f"{_URL}.peerstream.ExportedServiceList"
BUNDLE = f"{_URL}.peering.PeeringTrustBundle"
ADDRESSES = f"{_URL}.peering.PeeringServerAddresses"

#: The record class of each.
KINDS: dict[str, type[Record]] = {
    SERVICE: peer_stream.ExportedInstances,
    SERVICES: peer_stream.ExportedServiceList,
    BUNDLE: PeeringTrustBundle,
    ADDRESSES: peer_stream.PeeringServerAddresses,
}

_RECORDS: list[type[Record]] = [
    peer_stream.ReplicationMessage,
    peer_stream.ExchangeSecretRequest,
    peer_stream.ExchangeSecretResponse,
    *KINDS.values(),
]
_CODERS: dict[type[Record], Coder[Record]] = {
    record: Coder((MESSAGES if record.__name__ in MESSAGES else PEERING_MESSAGES)[record.__name__], record)
    for record in _RECORDS
}


def encode(record: Record) -> bytes:
    """Encode a message or a resource."""
    return _CODERS[type(record)].encode(record)


def decode[R: Record](record: type[R], data: bytes) -> R:
    """@raise BadMessage: the data is not a valid message of this type."""
    decoded = _CODERS[record].decode(data)
    assert isinstance(decoded, record)
    return decoded
