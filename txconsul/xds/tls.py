"""
The TLS settings of proxies: certificates, trusted roots and versions.

Source: Consul's documentation of C{mesh} entries; Envoy's API reference.
"""

from __future__ import annotations

from collections.abc import Iterable

from txconsul.records.config_entry.mesh import MeshDirectionalTLSConfig
from txconsul.records.mesh.certificate_requests import IssuedCert

#: Parts of cipher suite names, with the names in OpenSSL and Envoy.
_CIPHERS = {
    "AES_128_GCM_SHA256": "AES128-GCM-SHA256",
    "AES_128_CBC_SHA": "AES128-SHA",
    "AES_256_GCM_SHA384": "AES256-GCM-SHA384",
    "AES_256_CBC_SHA": "AES256-SHA",
    "CHACHA20_POLY1305_SHA256": "CHACHA20-POLY1305",
}
_EXCHANGES = {"TLS_ECDHE_ECDSA": "ECDHE-ECDSA-", "TLS_ECDHE_RSA": "ECDHE-RSA-", "TLS_RSA": ""}


def common_tls(
    trust: dict[str, object],
    leaf: IssuedCert,
    *others: str,
    protocols: tuple[str, ...] = (),
    limits: MeshDirectionalTLSConfig | None = None,
) -> dict[str, object]:
    """
    The settings that both ends of a connection need.

    @param trust: Envoy's C{ValidationContext}, without the identity of the other end.
    @param others: the allowed identities of the other end; none for all trusted certificates.
    @param limits: the allowed versions and cipher suites.
    """
    names = [{"san_type": "URI", "matcher": {"exact": identity}} for identity in others]
    certificate = {
        "certificate_chain": {"inline_string": leaf.cert_pem},
        "private_key": {"inline_string": leaf.private_key_pem},
    }
    return {
        "tls_params": _tls_parameters(limits),
        "tls_certificates": [certificate],
        "validation_context": {**trust, "match_typed_subject_alt_names": names},
        "alpn_protocols": protocols,
    }


def _tls_parameters(limits: MeshDirectionalTLSConfig | None) -> dict[str, object] | None:
    if limits is None:
        return None
    return {
        "tls_minimum_protocol_version": limits.tls_min_version or "TLS_AUTO",
        "tls_maximum_protocol_version": limits.tls_max_version or "TLS_AUTO",
        "cipher_suites": [cipher_name(suite) for suite in limits.cipher_suites or ()],
    }


def cipher_name(suite: str) -> str:
    """
    Envoy's name of a cipher suite.

    @raise KeyError: it is unknown; config entries with one are refused.
    """
    exchange, _, cipher = suite.partition("_WITH_")
    return _EXCHANGES[exchange] + _CIPHERS[cipher]


def validation_context(roots: Iterable[str]) -> dict[str, object]:
    """Envoy's C{ValidationContext} for all certificates signed by these roots."""
    return {"trusted_ca": {"inline_string": pem_bundle(roots)}}


def pem_bundle(roots: Iterable[str]) -> str:
    """Concatenate certificates."""
    return "".join([f"{root.rstrip()}\n" for root in roots])
