"""
The request and the response of C{AutoConfig.InitialConfiguration}: by RPC, and in C{auto-config.json}.

An RPC body is a protobuf message in a msgpack string. The file has the response in protobuf's JSON. Fields that no
server sets are not declared here, and are ignored.

Source: Consul's protobuf packages autoconf, config and connect.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import reduce
from typing import Any, NamedTuple

from google.protobuf import json_format
from google.protobuf.message import Message

from txconsul.records.codec.gomsgpack import BadMessage, pack, unpack
from txconsul.records.codec.protobuf import build_message, declare_messages, parse_message, reader, writer
from txconsul.records.mesh.ca import CARoot
from txconsul.records.mesh.certificate_requests import IndexedCARoots, IssuedCert, SignedResponse

_MESSAGES = declare_messages(
    "hashicorp.consul.internal.autoconf",
    """
AutoConfigRequest: 1 Datacenter, 2 Node, 4 Segment, 5 JWT, 6 ConsulToken, 7 CSR, 8 Partition
AutoConfigResponse: 1 Config Config, 2 CARoots CARoots, 3 Certificate IssuedCert, 4 ExtraCACertificates *
Config: 1 Datacenter, 2 PrimaryDatacenter, 3 NodeName, 5 ACL ACL, 7 Gossip Gossip, 8 TLS TLS
ACL: 1 Enabled bool, 2 PolicyTTL, 3 RoleTTL, 4 TokenTTL, 5 DownPolicy, 6 DefaultPolicy, 7 EnableKeyListPolicy bool, \
8 Tokens ACLTokens
ACLTokens: 5 Agent
Gossip: 1 Encryption GossipEncryption, 2 RetryJoinLAN *
GossipEncryption: 1 Key, 2 VerifyIncoming bool, 3 VerifyOutgoing bool
TLS: 1 VerifyOutgoing bool, 2 VerifyServerHostname bool, 3 CipherSuites, 4 MinVersion
CARoots: 1 ActiveRootID, 2 TrustDomain, 3 Roots CARoot*, 4 QueryMeta QueryMeta
QueryMeta: 1 Index uint64
CARoot: 1 ID, 2 Name, 3 SerialNumber uint64, 4 SigningKeyID, 5 ExternalTrustDomain, 6 NotBefore Timestamp, \
7 NotAfter Timestamp, 8 RootCert, 9 IntermediateCerts *, 12 Active bool, 13 RotatedOutAt Timestamp, 14 PrivateKeyType, \
15 PrivateKeyBits int32, 16 RaftIndex RaftIndex
IssuedCert: 1 SerialNumber, 2 CertPEM, 3 PrivateKeyPEM, 6 Agent, 7 AgentURI, 8 ValidAfter Timestamp, \
9 ValidBefore Timestamp, 11 RaftIndex RaftIndex
RaftIndex: 1 CreateIndex uint64, 2 ModifyIndex uint64
""",
)
_REQUEST, _RESPONSE = _MESSAGES["AutoConfigRequest"], _MESSAGES["AutoConfigResponse"]
_write_root, _read_root = writer(_MESSAGES["CARoot"], CARoot), reader(_MESSAGES["CARoot"], CARoot, indexes=True)
_write_certificate = writer(_MESSAGES["IssuedCert"], IssuedCert)
_read_certificate = reader(_MESSAGES["IssuedCert"], IssuedCert, indexes=True)

#: All that a server can set: the key of each setting, and its place in the message C{Config}.
_SETTINGS = {
    "datacenter": "Datacenter",
    "primary_datacenter": "PrimaryDatacenter",
    "node_name": "NodeName",
    "acl.enabled": "ACL.Enabled",
    "acl.policy_ttl": "ACL.PolicyTTL",
    "acl.role_ttl": "ACL.RoleTTL",
    "acl.token_ttl": "ACL.TokenTTL",
    "acl.down_policy": "ACL.DownPolicy",
    "acl.default_policy": "ACL.DefaultPolicy",
    "acl.enable_key_list_policy": "ACL.EnableKeyListPolicy",
    "acl.tokens.agent": "ACL.Tokens.Agent",
    "retry_join": "Gossip.RetryJoinLAN",
    "encrypt": "Gossip.Encryption.Key",
    "encrypt_verify_incoming": "Gossip.Encryption.VerifyIncoming",
    "encrypt_verify_outgoing": "Gossip.Encryption.VerifyOutgoing",
    "tls.defaults.verify_outgoing": "TLS.VerifyOutgoing",
    "tls.internal_rpc.verify_server_hostname": "TLS.VerifyServerHostname",
    "tls.defaults.tls_cipher_suites": "TLS.CipherSuites",
    "tls.defaults.tls_min_version": "TLS.MinVersion",
}
#: The message has the older names of TLS versions.
_VERSION_KEY = "tls.defaults.tls_min_version"
_OLD_VERSIONS = {"TLS_AUTO": "", "TLSv1_0": "tls10", "TLSv1_1": "tls11", "TLSv1_2": "tls12", "TLSv1_3": "tls13"}
_VERSIONS = {old: version for version, old in _OLD_VERSIONS.items()}

#: Values as in a configuration file, by dotted key.
Settings = Mapping[str, str | bool | list[str]]


class InitialConfigurationRequest(NamedTuple):
    """
    @ivar jwt: the intro token.
    @ivar token: the secret of the ACL token that an earlier response had; empty for none.
    @ivar csr: the signing request for the agent's certificate, as PEM; empty for no certificate.
    """

    datacenter: str = ""
    node: str = ""
    jwt: str = ""
    token: str = ""
    csr: str = ""
    segment: str = ""
    partition: str = ""


#: The fields of the message, in the order of L{InitialConfigurationRequest}.
_REQUEST_FIELDS = ("Datacenter", "Node", "JWT", "ConsulToken", "CSR", "Segment", "Partition")


class InitialConfigurationResponse(NamedTuple):
    """@ivar signed: the agent's certificate and the CAs. In the file, it includes the private key."""

    settings: Settings
    signed: SignedResponse


def encode_request(request: InitialConfigurationRequest) -> bytes:
    """The body of a call."""
    return pack(_REQUEST(**dict(zip(_REQUEST_FIELDS, request, strict=True))).SerializeToString())


def decode_request(body: bytes) -> InitialConfigurationRequest:
    """@raise BadMessage: the body is invalid."""
    message = _parse_body(_REQUEST, body)
    return InitialConfigurationRequest(*(getattr(message, name) for name in _REQUEST_FIELDS))


def encode_response(response: InitialConfigurationResponse) -> bytes:
    """The body of a reply."""
    return pack(_to_message(response).SerializeToString())


def decode_response(body: bytes) -> InitialConfigurationResponse:
    """@raise BadMessage: the body is invalid."""
    return _from_message(_parse_body(_RESPONSE, body))


def encode_file(response: InitialConfigurationResponse) -> bytes:
    """The content of C{auto-config.json}."""
    return json_format.MessageToJson(_to_message(response), preserving_proto_field_name=True, indent=3).encode()


def decode_file(data: bytes) -> InitialConfigurationResponse:
    """@raise BadMessage: the content is invalid. The text does not quote it, since it has secrets."""
    try:
        message = json_format.Parse(data, _RESPONSE(), ignore_unknown_fields=True)
    except json_format.ParseError, ValueError, TypeError:
        raise BadMessage("it is not a response of auto_config in JSON") from None
    return _from_message(message)


def nest(settings: Settings) -> dict[str, object]:
    """
    Convert dotted keys to nested dicts.

    >>> nest({"acl.enabled": True, "acl.tokens.agent": "a"})
    {'acl': {'enabled': True, 'tokens': {'agent': 'a'}}}
    """
    nested: dict[str, Any] = {}
    for key, value in settings.items():
        *blocks, name = key.split(".")
        reduce(lambda outer, block: outer.setdefault(block, {}), blocks, nested)[name] = value
    return nested


def _parse_body(message: type[Message], body: bytes) -> Message:
    data = unpack(body)
    if not isinstance(data, bytes):
        raise BadMessage("the body is not a protobuf message")
    parsed: Message = parse_message(message, data)
    return parsed


def _to_message(response: InitialConfigurationResponse) -> Message:
    settings, signed = dict(response.settings), response.signed
    if isinstance(version := settings.get(_VERSION_KEY), str):
        settings[_VERSION_KEY] = _OLD_VERSIONS.get(version, version)
    roots = signed.connect_ca_roots
    return build_message(
        _RESPONSE,
        Config=nest({_SETTINGS[key]: value for key, value in settings.items()}),
        CARoots={
            "ActiveRootID": roots.active_root_id,
            "TrustDomain": roots.trust_domain,
            "Roots": [_write_root(root) for root in roots.roots],
            "QueryMeta": {"Index": roots.index},
        },
        Certificate=_write_certificate(signed.issued_cert) if signed.issued_cert.cert_pem else None,
        ExtraCACertificates=signed.manual_ca_roots or (),
    )


def _from_message(message: Any) -> InitialConfigurationResponse:
    settings = {key: value for key, path in _SETTINGS.items() if (value := _value_at(message.Config, path)) != ""}
    if isinstance(version := settings.get(_VERSION_KEY), str):
        settings[_VERSION_KEY] = _VERSIONS.get(version, version)
    roots = message.CARoots
    try:
        signed = SignedResponse(
            connect_ca_roots=IndexedCARoots(
                active_root_id=roots.ActiveRootID,
                trust_domain=roots.TrustDomain,
                roots=tuple([_read_root(root) for root in roots.Roots]),
                index=roots.QueryMeta.Index,
            ),
            issued_cert=_read_certificate(message.Certificate),
            manual_ca_roots=tuple(message.ExtraCACertificates),
            verify_server_hostname=message.Config.TLS.VerifyServerHostname,
        )
    except (OverflowError, ValueError) as error:  # of a time
        raise BadMessage(f"invalid protobuf message: {error}") from None
    return InitialConfigurationResponse(settings, signed)


def _value_at(message: Message, path: str) -> str | bool | list[str]:
    """Return the field at a dotted path of nested messages, or an empty string if a message on the path is missing."""
    *blocks, name = path.split(".")
    for block in blocks:
        if not message.HasField(block):
            return ""
        message = getattr(message, block)
    value = getattr(message, name)
    return value if isinstance(value, str | bool) else list(value)
