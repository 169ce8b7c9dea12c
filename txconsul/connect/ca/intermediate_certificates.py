"""
Validates intermediate certificates of secondary datacenters, and the requests for them.

Source: Consul's documentation of its certificate authority in several datacenters; RFC 5280. Stricter than Consul
1.21.4: the requesting side must have the key, and the certificate has no names except its SPIFFE id.
"""

from __future__ import annotations

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.types import PublicKeyTypes

from txconsul.connect.ca.certificate_parsing import (
    BadCertificate,
    PrivateKey,
    is_authority,
    nanoseconds,
    read_certificate,
    read_request,
    uris_of,
)
from txconsul.connect.ca.leaf_signing_requests import check_key
from txconsul.connect.ca.spiffe import AuthorityID, parse_spiffe_id
from txconsul.language.go.quote import quote


def read_intermediate_request(
    pem: str, trust: str
) -> tuple[x509.CertificateSigningRequest, x509.SubjectAlternativeName | None]:
    """
    Read and check the signing request of another datacenter's leader.

    @param trust: the cluster's trust domain.
    @return: the request, and the names for the certificate; AWS's provider cannot set any.
    @raise BadCertificate: the request is invalid, or from another cluster.
    """
    request = read_request(pem)
    uris = uris_of(request)
    if len(uris) > 1:
        raise BadCertificate(f"incoming CSR has unexpected number of URIs: {len(uris)}")
    check_key(request)
    if not uris:
        return request, None
    own = AuthorityID(trust)
    id = parse_spiffe_id(uris[0])
    if not isinstance(id, AuthorityID) or id.host.lower() != trust:
        raise BadCertificate(f"incoming CSR domain {quote(uris[0])} is not valid for our domain {quote(str(own))}")
    return request, x509.SubjectAlternativeName([x509.UniformResourceIdentifier(str(own))])


def check_intermediate(pem: str, root: str, key: PrivateKey | PublicKeyTypes, id: AuthorityID) -> None:
    """
    Check an intermediate certificate from the primary datacenter.

    @param root: the root certificate that must have signed it, as PEM.
    @param key: the private or public key to which it must belong.
    @raise BadCertificate: it is not what was requested.
    """
    certificate = read_certificate(pem)
    if not is_authority(certificate):
        raise BadCertificate("intermediate is not a CA certificate")
    uris = uris_of(certificate)
    if len(uris) != 1:
        raise BadCertificate(f"incoming intermediate cert has unexpected number of URIs: {len(uris)}")
    if uris[0] != str(id):
        raise BadCertificate(f"incoming cert URI {quote(uris[0])} does not match current URI: {quote(str(id))}")
    try:
        certificate.verify_directly_issued_by(read_certificate(root))
        own = certificate.public_key() == (key.public_key() if isinstance(key, PrivateKey) else key)
    except (InvalidSignature, ValueError, TypeError, UnsupportedAlgorithm) as error:
        reason = str(error) or "it was signed by another one"
        raise BadCertificate(f"could not verify intermediate cert against root: {reason}") from None
    if not own:
        raise BadCertificate("intermediate cert is for a different private key")


def is_past_half_life(certificate: x509.Certificate, now: float) -> bool:
    """
    Whether half of its lifetime has passed, so that it must be renewed.

    @param now: seconds since 1970.
    """
    starts, ends = nanoseconds(certificate.not_valid_before_utc), nanoseconds(certificate.not_valid_after_utc)
    return now * 2_000_000_000 >= starts + ends
