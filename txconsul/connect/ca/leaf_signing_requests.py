"""
Validates certificate signing requests for leaf certificates. The authorization by ACL token is checked elsewhere.

Source: Consul's documentation of its certificate authority. Stricter than Consul 1.21.4: the requesting side must have
the key, agents must belong to this datacenter, and names and wildcards that cover a server's name are refused, because
with such a certificate a client could impersonate a server.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.x509.oid import NameOID
from msgspec.structs import replace

from txconsul.connect.ca.certificate_parsing import BadCertificate, PublicKey, extension, read_request
from txconsul.connect.ca.spiffe import (
    DEFAULT,
    AgentID,
    AuthorityID,
    GatewayID,
    ServerID,
    ServiceID,
    SpiffeID,
    parse_spiffe_id,
)

#: The identities that can have a certificate.
Identity = ServiceID | AgentID | GatewayID | ServerID

#: Some verifiers drop spaces and control characters. With the separators, a name could add another service's URI to
#: the header C{x-forwarded-client-cert}. With slashes, it could be that URI: Envoy applies intentions to DNS names too.
_INVALID_IN_NAME = re.compile('[^!-~]|[=;,"/]')
#: In DNS, these labels name a kind of lookup and no datacenter. Gateways need names such as C{*.ingress.consul}.
_LOOKUP_KINDS = frozenset({"ingress", "api-gateway", "service", "connect", "virtual", "node", "query"})


class LeafSubject:
    """
    A valid request.

    @ivar request: the original request.
    @ivar id: the identity, in this cluster's trust domain.
    @ivar names: all names for the certificate.
    """

    def __init__(
        self, request: x509.CertificateSigningRequest, id: Identity, others: Sequence[x509.GeneralName]
    ) -> None:
        self.request = request
        self.id = id
        self.names = x509.SubjectAlternativeName([*others, x509.UniformResourceIdentifier(str(id))])


def read_leaf_subject(pem: str, datacenter: str, domain: str, trust: str) -> LeafSubject:
    """
    Parse and validate the signing request for a leaf certificate.

    @param domain: of DNS, as configured.
    @param trust: the cluster's trust domain.
    @raise InvalidRequest: it is invalid, or cannot be granted to any client.
    """
    request = read_request(pem)
    names = list(extension(request, x509.SubjectAlternativeName) or ())
    uris = [name.value for name in names if isinstance(name, x509.UniformResourceIdentifier)]
    if len(uris) != 1:
        raise BadCertificate(f"CSR SAN contains an invalid number of URIs: {len(uris)}")
    if any(isinstance(name, x509.RFC822Name) for name in names):
        raise BadCertificate("CSR SAN does not allow specifying email addresses")
    check_key(request)
    id = _validate_identity(parse_spiffe_id(uris[0]), datacenter, trust)
    host_names_and_ips = [name for name in names if isinstance(name, x509.DNSName | x509.IPAddress)]
    hosts = [name.value for name in host_names_and_ips if isinstance(name, x509.DNSName)]
    for host in hosts:
        if _INVALID_IN_NAME.search(host):
            raise BadCertificate(f"CSR SAN contains an invalid DNS name: {host!r:.100}")
    # The built-in CA and Vault drop the common name, but a plugin may copy it.
    common_names = [str(name.value) for name in request.subject.get_attributes_for_oid(NameOID.COMMON_NAME)]
    for part, values in (("SAN", hosts), ("subject", common_names)):
        for value in values:
            if is_reserved_name(value, datacenter, domain, trust, for_server=isinstance(id, ServerID)):
                raise BadCertificate(f"CSR {part} does not allow the name of a server, or a wildcard for it: {value}")
    return LeafSubject(request, id, host_names_and_ips)


def is_reserved_name(name: str, datacenter: str, domain: str, trust: str, *, for_server: bool = False) -> bool:
    """Return whether the CA refuses a DNS name because it covers a server's. A server may have its name for peers."""
    domains = {domain, "consul"} if for_server else {domain, "consul", f"peering.{trust}"}
    return any(_covers_server(name, datacenter, suffix) for suffix in domains)


def _covers_server(name: str, datacenter: str, domain: str) -> bool:
    """
    Whether a name may match C{server.DC.DOMAIN}, or a name below it, for any datacenter. Verifiers differ about partial
    wildcards and their positions, so each label with C{*} counts as matching.

    @param datacenter: this one.
    """
    labels, suffix = _labels(name), _labels(domain)
    if len(labels) < len(suffix) + 2:
        return False
    first, second, *rest = labels[-len(suffix) - 2 :]
    if not all("*" in label or label == wanted for label, wanted in zip(rest, suffix, strict=True)):
        return False
    return first == "server" or ("*" in first and (second == datacenter or second not in _LOOKUP_KINDS))


def _labels(name: str) -> list[str]:
    return [label for label in name.strip().lower().split(".") if label]


def check_key(request: x509.CertificateSigningRequest) -> None:
    """@raise BadCertificate: the key type is not supported, or the requesting side does not have the key."""
    try:
        key, signed = request.public_key(), request.is_signature_valid
    except (ValueError, UnsupportedAlgorithm) as error:
        raise BadCertificate(f"CSR has an unusable key: {error}") from None
    if not isinstance(key, PublicKey):
        raise BadCertificate("CSR has a key that is neither of an elliptic curve nor of RSA")
    if not signed:
        raise BadCertificate("CSR is not signed with the key that it is for")


def _validate_identity(id: SpiffeID, datacenter: str, trust: str) -> Identity:
    """Return the id if it belongs to this cluster. A new agent does not know the trust domain yet; it is inserted."""
    if isinstance(id, AuthorityID) or not isinstance(id, Identity):
        raise BadCertificate("SPIFFE ID in CSR must be a service, mesh-gateway, or agent ID")
    namespace, partition = getattr(id, "namespace", DEFAULT), getattr(id, "partition", DEFAULT)
    if namespace != DEFAULT or (partition != DEFAULT and not isinstance(id, AgentID)):
        raise BadCertificate(
            "Non default partition or namespace is supported in Enterprise only."
            f"Provided namespace is {namespace} and partition is {partition}"
        )
    if id.datacenter != datacenter:
        raise BadCertificate(f"SPIFFE ID in CSR from a different datacenter: {id.datacenter}, we are {datacenter}")
    if isinstance(id, AgentID):
        return AgentID(trust, id.datacenter, id.node)
    if id.host.lower() != trust:
        raise BadCertificate(f"SPIFFE ID in CSR from a different trust domain: {id.host}, we are {trust}")
    return replace(id, host=trust)  # no intention would match another letter case
