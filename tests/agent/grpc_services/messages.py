"""What a client needs to call the public gRPC methods: their messages, bearer tokens, signing requests, DNS queries."""

import os
import socket
from typing import Any, NamedTuple

import jwt
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from txconsul.api.dns import message as dns
from txconsul.connect.ca.signing import new_key, new_request
from txconsul.connect.ca.spiffe import ServiceID
from txconsul.records.codec.protobuf import declare_messages

MESSAGES = declare_messages(
    "client",
    """
Empty
Login: 1 auth_method, 2 bearer_token, 3 meta map, 4 namespace, 5 partition, 6 datacenter
LoggedIn: 1 token Token
Token: 1 accessor_id, 2 secret_id
Logout: 1 token, 2 datacenter
Features: 1 features Feature*
Feature: 1 number int32, 2 supported bool
Proxy: 1 node_id, 2 node_name, 3 service_id, 4 partition, 5 namespace, 6 proxy_id
Parameters: 2 service, 3 namespace, 4 partition, 5 datacenter, 6 config Struct, 8 node_name, 9 access_logs *, \
10 identity
WatchServers: 1 wan bool
Servers: 1 servers Server*
Server: 1 id, 2 address, 3 version
Query: 1 msg bytes, 2 protocol int32
Answer: 1 msg bytes
Roots: 1 active_root_id, 2 trust_domain, 3 roots Root*
Root: 1 id, 2 name, 3 serial_number uint64, 4 signing_key_id, 5 root_cert, 6 intermediate_certs *, 7 active bool, \
8 rotated_out_at Timestamp
Sign: 1 csr
Signed: 2 cert_pem
Transfer: 1 id
Transferred: 1 success bool
Exports: 1 services Export*
Export: 1 service, 3 consumers Consumers
Consumers: 1 peers *
Exchange: 1 peer_id, 2 establishment_secret
Exchanged: 1 stream_secret
""",
)


class Method(NamedTuple):
    """A gRPC method, with the names of its messages."""

    name: str
    request: str
    response: str

    @property
    def path(self) -> str:
        """The path of its calls."""
        return f"/hashicorp.consul.{self.name}"

    def encode(self, **fields: Any) -> bytes:
        """Make a request."""
        return MESSAGES[self.request](**fields).SerializeToString()

    def decode(self, data: bytes) -> Any:
        """Read a response."""
        return MESSAGES[self.response].FromString(data)


LOGIN = Method("acl.ACLService/Login", "Login", "LoggedIn")
LOGOUT = Method("acl.ACLService/Logout", "Logout", "Empty")
FEATURES = Method("dataplane.DataplaneService/GetSupportedDataplaneFeatures", "Empty", "Features")
BOOTSTRAP = Method("dataplane.DataplaneService/GetEnvoyBootstrapParams", "Proxy", "Parameters")
WATCH_SERVERS = Method("serverdiscovery.ServerDiscoveryService/WatchServers", "WatchServers", "Servers")
QUERY = Method("dns.DNSService/Query", "Query", "Answer")
WATCH_ROOTS = Method("connectca.ConnectCAService/WatchRoots", "Empty", "Roots")
SIGN = Method("connectca.ConnectCAService/Sign", "Sign", "Signed")
TRANSFER = Method("internal.operator.OperatorService/TransferLeader", "Transfer", "Transferred")
EXPORTS = Method("internal.configentry.ConfigEntryService/GetResolvedExportedServices", "Empty", "Exports")
EXCHANGE = Method("internal.peerstream.PeerStreamService/ExchangeSecret", "Exchange", "Exchanged")

TCP, UDP = 1, 2

_KEY = ec.derive_private_key(12345, ec.SECP256R1())
#: An auth method for L{bearer_token}, and its rule. The subject C{nobody} gets no permissions.
AUTH_METHOD = {
    "Name": "pods",
    "Type": "jwt",
    "Config": {
        "JWTValidationPubKeys": [
            _KEY.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()
        ],
        "JWTSupportedAlgs": ["ES256"],
        "ClaimMappings": {"sub": "name"},
    },
}
BINDING_RULE = {
    "AuthMethod": "pods",
    "BindType": "service",
    "BindName": "${value.name}",
    "Selector": "value.name != nobody",
}


def bearer_token(service: str) -> str:
    """A JWT for a login as a service."""
    return jwt.encode({"sub": service, "nbf": 1, "exp": 1 << 32}, _KEY, "ES256")


def signing_request(trust_domain: str, service: str) -> str:
    """A request for the certificate of a service in C{dc1}."""
    key, _ = new_key("ec", 256, os.urandom)
    return new_request(ServiceID(host=trust_domain, datacenter="dc1", service=service), key, (), ())


def dns_query(name: str) -> bytes:
    """A query for IPv4 addresses."""
    return dns.encode(dns.Message(id=7, questions=[dns.Question(dns.make_name(name), dns.A, 1)]))


def dns_addresses(response: bytes) -> list[str]:
    """The addresses in a response, sorted."""
    return sorted(socket.inet_ntoa(record.data[0]) for record in dns.decode(response).answer)


def registration(name: str, address: str = "10.9.0.1", port: int = 20000, **proxy: Any) -> dict[str, Any]:
    """The sidecar of a service on a node without an agent, for C{/v1/catalog/register}."""
    return {
        "Node": "pods",
        "ID": "7d1c5a0e-0000-4c1e-8f43-0c6d4f1f2b6a",
        "Address": "10.9.0.1",
        "Service": {
            "Kind": "connect-proxy",
            "ID": f"{name}-1-proxy",
            "Service": f"{name}-sidecar-proxy",
            "Address": address,
            "Port": port,
            "Proxy": {"DestinationServiceName": name, **proxy},
        },
    }
