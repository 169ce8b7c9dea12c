"""The certificates whose ends the doctor reports."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress

from cryptography.x509 import Certificate

from txconsul.agent.listeners.https import ListenerCertificates
from txconsul.connect.ca.certificate_parsing import BadCertificate, read_certificate, signing_key_id
from txconsul.features.doctor.rules.early_certificates import is_early
from txconsul.language.duration import SECOND
from txconsul.language.go.time import unpack_time
from txconsul.net.tls.certificates import Identity
from txconsul.records.mesh.ca import CARoot
from txconsul.records.operator.doctor import (
    AGENT_CERTIFICATE,
    AUTHORITY,
    ISSUED_CERTIFICATE,
    LISTENER_AUTHORITY,
    MESH_INTERMEDIATE,
    MESH_ROOT,
    SECURED_ROOT,
    CertificateLife,
)


def lifetime(name: str, certificate: Certificate) -> CertificateLife:
    """Return when a certificate's validity begins and ends, under a name that says what the certificate is for."""
    return CertificateLife(
        name=name,
        begins=int(certificate.not_valid_before_utc.timestamp()),
        ends=int(certificate.not_valid_after_utc.timestamp()),
    )


def file_certificates(
    chain: Sequence[Certificate], trusted: Sequence[Certificate], listeners: Iterable[ListenerCertificates]
) -> Iterator[CertificateLife]:
    """
    Yield the validity period of each TLS certificate that this agent has read from a file, so that the doctor can warn
    before it expires.

    This covers the agent's certificate for RPC, the certificate of each listener, and each certificate authority that
    they depend on.

    @param chain: the agent's certificate for RPC (C{tls.internal_rpc}), followed by its intermediate certificates.
    @param trusted: the certificate authorities that the agent trusts for RPC.
    @param listeners: the certificates of the agent's other TLS ports, such as its HTTPS port.
    """
    if chain:
        yield lifetime(AGENT_CERTIFICATE, chain[0])
    authorities = dict.fromkeys(authorities_in_use(chain, trusted), AUTHORITY)
    for listener in listeners:
        if listener.chain:
            yield lifetime(f"{listener.protocol} certificate", listener.chain[0])
        needed_cas = _issuers(listener.chain, listener.trusted)
        if listener.verifies_clients and not any(issuer in listener.trusted for issuer in needed_cas):
            needed_cas += authorities_in_use([], listener.trusted)
        for authority in needed_cas:
            # An authority is yielded only once, even if several listeners depend on it.
            authorities.setdefault(authority, LISTENER_AUTHORITY.format(listener.protocol))
    yield from [lifetime(name, authority) for authority, name in authorities.items()]


def authorities_in_use(chain: Sequence[Certificate], trusted: Sequence[Certificate]) -> list[Certificate]:
    """
    Return the certificate authorities whose expiry would break an agent's TLS: those that issued the agent's
    certificate.

    If no issuer is found, return the trusted authority that expires last.

    @param chain: the agent's certificate, followed by its intermediate certificates; empty if it has no certificate
        file.
    @param trusted: the authorities in the agent's C{ca_file}.
    """
    # Other authorities may expire without harm, such as an old authority that has been replaced.
    return _issuers(chain, trusted) or _by_end(trusted)[-1:]


def _by_end(certificates: Iterable[Certificate]) -> list[Certificate]:
    return sorted(certificates, key=lambda certificate: certificate.not_valid_after_utc)


def _issuers(chain: Sequence[Certificate], trusted: Sequence[Certificate]) -> list[Certificate]:
    """Return the issuers of a chain's first certificate, up to a name that only OpenSSL can decode."""
    by_subject = {}
    for certificate in _by_end([*chain[1:], *trusted]):
        with suppress(ValueError):
            by_subject[certificate.subject] = certificate
    issuers: list[Certificate] = []
    with suppress(ValueError):
        issuer = by_subject.pop(chain[0].issuer, None) if chain else None
        while issuer is not None:
            issuers.append(issuer)
            issuer = by_subject.pop(issuer.issuer, None)
    return issuers


def secured_certificates(issued: Identity, now: float) -> Iterator[CertificateLife]:
    """
    Yield the validity periods of a secured agent's certificate and of its active root certificate, but only of those
    that are not valid yet.

    @param issued: the agent's certificate chain and its trusted root certificates.
    @param now: the present time, in seconds since 1970.
    """
    for name, entries in ((SECURED_ROOT, issued.trusted[-1:]), (ISSUED_CERTIFICATE, issued.chain[:1])):
        lives = [lifetime(name, entry.to_cryptography()) for entry in entries]
        yield from [life for life in lives if is_early(life.begins, now)]


def mesh_certificates(roots: Iterable[CARoot]) -> Iterator[CertificateLife]:
    """
    Yield the lifetime of the service mesh's active root certificate, and of its intermediate certificate if the
    intermediate does the signing.
    """
    for root in roots:
        if root.active:
            begins, ends = unpack_time(root.not_before) // SECOND, unpack_time(root.not_after) // SECOND
            yield CertificateLife(name=MESH_ROOT, begins=begins, ends=ends)
            with suppress(BadCertificate):
                if root.intermediate_certs and root.signing_key_id != signing_key_id(read_certificate(root.root_cert)):
                    yield lifetime(MESH_INTERMEDIATE, read_certificate(root.intermediate_certs[-1]))
