"""
Finds the certificates in an agent's files that OpenSSL refuses, although Go's TLS, and so Consul, accepts them.

OpenSSL's verdict stands. But the error would be only in the log of the other side, and would not name the cause.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from itertools import product

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from OpenSSL import crypto

from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.connect.ca.certificate_parsing import BadCertificate, extension
from txconsul.net.tls.certificates import Identity, TLSUnusable, identity
from txconsul.net.tls.chains import build_chain, current_store

_NETSCAPE_TYPE = x509.ObjectIdentifier("2.16.840.1.113730.1.1")
#: The bit of C{nsCertType} that allows each side of a connection.
_NETSCAPE_BITS = {"client": 0x80, "server": 0x40}


def refused_certificates(configuration: AgentConfiguration) -> Iterator[tuple[str, str]]:
    """Yield the path and the cause for each certificate of the agent that OpenSSL refuses. Skip unusable files."""
    tls, accepts_agents = configuration.tls, configuration.server or not configuration.transports.are_default
    uses = [(tls.internal_rpc, ("client", "server") if accepts_agents else ("client",))]
    for settings, addresses in (tls.https, configuration.https_addresses), (tls.grpc, configuration.grpc_tls_addresses):
        uses += [(settings, ("server",))] if addresses else []
    refusals: dict[tuple[str, str], None] = {}
    for settings, sides in uses:
        with suppress(TLSUnusable, BadCertificate, UnsupportedAlgorithm, ValueError):
            own = identity(settings.cert_file, settings.key_file, settings.ca_file, settings.ca_path)
            for cause in _causes(own, sides) if own.chain else ():
                refusals[settings.cert_file, cause] = None
    yield from refusals


def _causes(own: Identity, sides: tuple[str, ...]) -> Iterator[str]:
    certificate = own.chain[0].to_cryptography()
    usage = extension(certificate, x509.KeyUsage)
    suits_both = usage is not None and (usage.digital_signature or usage.key_agreement)
    if usage is not None and not suits_both and ("client" in sides or not usage.key_encipherment):
        yield "its key usage lacks digitalSignature"
    for found, side in product(certificate.extensions, sides):
        # The value is a bit string, whose first bits follow its tag, its length and the number of unused bits.
        if found.oid == _NETSCAPE_TYPE and not int.from_bytes(found.value.public_bytes()[3:4]) & _NETSCAPE_BITS[side]:
            yield f"its nsCertType lacks {side}"
    if _has_no_trusted_chain(own):
        yield from _old_serial_numbers(own)


def _has_no_trusted_chain(own: Identity) -> bool:
    try:
        build_chain(current_store(own.trusted), own.chain[0], own.chain[1:])
    except crypto.X509StoreContextError:
        return True
    return False


def _old_serial_numbers(own: Identity) -> Iterator[str]:
    chain = [one.to_cryptography() for one in own.chain]
    issuers = [*own.parsed_authorities(), *(one for one in chain[1:] if one.subject != one.issuer)]
    for certificate in chain:
        identifier = extension(certificate, x509.AuthorityKeyIdentifier)
        serial = None if identifier is None else identifier.authority_cert_serial_number
        serials = [one.serial_number for one in issuers if one.subject == certificate.issuer]
        if serial is not None and serials and serial not in serials:
            name = certificate.issuer.rfc4514_string()
            yield f"its authority key identifier has the serial number of an earlier certificate of the CA {name}"
