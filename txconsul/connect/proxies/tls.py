"""
The versions, cipher suites and curves of TLS.

Source: Consul's documentation of C{mesh} entries; Envoy's API reference.
"""

from __future__ import annotations

from txconsul.connect.proxies.errors import BadSetting
from txconsul.records.config_entry.mesh import MeshDirectionalTLSConfig
from txconsul.records.config_entry.tls import curves_in_use

#: Parts of cipher suite names, with the names in OpenSSL and Envoy.
_CIPHERS = {
    "AES_128_GCM_SHA256": "AES128-GCM-SHA256",
    "AES_128_CBC_SHA": "AES128-SHA",
    "AES_256_GCM_SHA384": "AES256-GCM-SHA384",
    "AES_256_CBC_SHA": "AES256-SHA",
    "CHACHA20_POLY1305_SHA256": "CHACHA20-POLY1305",
}
_EXCHANGES = {"TLS_ECDHE_ECDSA": "ECDHE-ECDSA-", "TLS_ECDHE_RSA": "ECDHE-RSA-", "TLS_RSA": ""}


def tls_parameters(limits: MeshDirectionalTLSConfig | None) -> dict[str, object] | None:
    """Envoy's C{TlsParameters}."""
    if limits is None:
        return None
    return {
        "tls_minimum_protocol_version": limits.tls_min_version or "TLS_AUTO",
        "tls_maximum_protocol_version": limits.tls_max_version or "TLS_AUTO",
        "cipher_suites": [cipher_name(suite) for suite in limits.cipher_suites or ()],
    }


def mesh_tls_parameters(limits: MeshDirectionalTLSConfig | None) -> dict[str, object] | None:
    """Like L{tls_parameters}, for connections between proxies, which also have curves."""
    parameters = tls_parameters(limits)
    curves = limits and curves_in_use(limits.ecdh_curves, limits.tls_min_version)
    if not parameters or not curves:
        return parameters
    if parameters["tls_maximum_protocol_version"] == "TLS_AUTO":
        # As a client, Envoy would stop at TLS 1.2. That has no post-quantum curve, and needs the certificate's curve.
        parameters["tls_maximum_protocol_version"] = "TLSv1_3"
    return {**parameters, "ecdh_curves": [*curves]}


def cipher_name(suite: str) -> str:
    """
    Envoy's name of a cipher suite.

    @raise BadSetting: it is unknown; config entries with one are refused.
    """
    exchange, _, cipher = suite.partition("_WITH_")
    if exchange not in _EXCHANGES or cipher not in _CIPHERS:
        raise BadSetting(f"there is no cipher suite {suite}")
    return _EXCHANGES[exchange] + _CIPHERS[cipher]
