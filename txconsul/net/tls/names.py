"""
Verify that a certificate has a name. All links and checks that use pyOpenSSL do it here.

service-identity rejects a whole certificate if it cannot parse one of its names, such as C{*.consul-server}, which
HashiCorp's Helm chart always adds. So it gets the names one by one, and those that it rejects match nothing.

Source: RFC 9525.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

from cryptography import x509
from OpenSSL import crypto
from service_identity import CertificateError, VerificationError
from service_identity.hazmat import DNS_ID, DNSPattern, IPAddress_ID, IPAddressPattern, verify_service_identity
from twisted.internet.abstract import isIPAddress, isIPv6Address

_UNREADABLE = (ValueError, x509.InvalidVersion, x509.DuplicateExtension, x509.UnsupportedGeneralNameType)


def is_address(name: str) -> bool:
    """Whether a name is an IP address."""
    return isIPAddress(name) or isIPv6Address(name)


def has_name(certificate: crypto.X509 | None, name: str) -> bool:
    """
    Return whether a certificate is valid for an IP address or a host name, which may end with a dot.

    The certificate's common name does not count.
    """
    if certificate is None:
        return False
    relative = name.removesuffix(".")
    return _matches(certificate, name) or (
        relative != name and not is_address(relative) and _matches(certificate, relative)
    )


def _matches(certificate: crypto.X509, name: str) -> bool:
    try:
        wanted = IPAddress_ID(name) if is_address(name) else DNS_ID(name)
        verify_service_identity(list(_patterns(certificate.to_cryptography())), [wanted], [])
    except (VerificationError, CertificateError, x509.ExtensionNotFound, *_UNREADABLE):
        return False
    return True


def _patterns(certificate: x509.Certificate) -> Iterator[DNSPattern | IPAddressPattern]:
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    for name in names.get_values_for_type(x509.DNSName):
        with suppress(CertificateError):
            yield DNSPattern.from_bytes(name.encode())
    for address in names.get_values_for_type(x509.IPAddress):
        yield IPAddressPattern(address)  # type: ignore[arg-type]  # networks occur only in name constraints
