"""
The TLS versions, cipher suites and curves of proxies and gateways, with Envoy's names. Agents have the same curves.

Source: Consul's documentation of the mesh and gateway configuration entries.
"""

from __future__ import annotations

from collections.abc import Sequence

from txconsul.errors import InvalidRequest

_AUTO = "TLS_AUTO"
_VERSIONS = ("TLSv1_0", "TLSv1_1", "TLSv1_2", "TLSv1_3")
#: Minimum versions for which cipher suites can be configured.
_WITH_SUITES = ("", _AUTO, *_VERSIONS[:3])
#: The cipher suites that Envoy supports.
_SUITES = frozenset(
    f"TLS_{exchange}_WITH_{cipher}"
    for exchange in ("ECDHE_ECDSA", "ECDHE_RSA", "RSA")
    for cipher in ("AES_128_GCM_SHA256", "AES_128_CBC_SHA", "AES_256_GCM_SHA384", "AES_256_CBC_SHA")
) | {f"TLS_{exchange}_WITH_CHACHA20_POLY1305_SHA256" for exchange in ("ECDHE_ECDSA", "ECDHE_RSA")}

#: The hybrid key exchange that resists quantum computers. It needs TLS 1.3.
POST_QUANTUM_CURVE = "X25519MLKEM768"
_CURVES = (POST_QUANTUM_CURVE, "X25519", "P-256", "P-384", "P-521")


def curves_in_use(configured: Sequence[str] | None, min_version: str) -> tuple[str, ...]:
    """
    The curves for the key exchange, the preferred one first; empty for the default of the TLS library.

    >>> curves_in_use(None, "TLSv1_3"), curves_in_use(None, "TLSv1_2"), curves_in_use(["P-384", "P-384"], "TLSv1_3")
    (('X25519MLKEM768', 'X25519'), (), ('P-384',))
    """
    if configured:
        return tuple(dict.fromkeys(configured))  # Envoy refuses a curve that is repeated
    return _CURVES[:2] if min_version == "TLSv1_3" else ()


def unknown_curve_problem(curves: Sequence[str]) -> str:
    """Describe the first curve that is not known; empty if all are."""
    for curve in curves:
        if curve not in _CURVES:
            return f"no matching ECDH curve found for {curve!r}, please specify one of [{', '.join(_CURVES)}]"
    return ""


def check_curves(low: str, high: str, curves: Sequence[str] | None, where: str) -> None:
    """
    Check the curves, and that they fit the minimum and maximum version.

    @param where: the start of the error.
    @raise InvalidRequest: they do not.
    """
    if not curves:
        return
    if problem := unknown_curve_problem(curves):
        raise InvalidRequest(where + problem)
    if low in _VERSIONS[:2]:
        raise InvalidRequest(f"{where}ECDHCurves need TLS 1.2 or later, TLSMinVersion is set to {low}")
    if high in _VERSIONS[:3] and set(curves) == {POST_QUANTUM_CURVE}:
        raise InvalidRequest(f"{where}{POST_QUANTUM_CURVE} needs TLS 1.3, TLSMaxVersion is set to {high}")


def check_tls(low: str, high: str, suites: Sequence[str] | None, where: str = "") -> None:
    """
    Check the minimum and maximum version and the cipher suites.

    @param where: the start of the error.
    @raise InvalidRequest: Envoy does not support them.
    """
    problem = _tls_problem(low, high, suites)
    if problem:
        raise InvalidRequest(where + problem)


def _tls_problem(low: str, high: str, suites: Sequence[str] | None) -> str:
    for version in (low, high):
        if version and version != _AUTO and version not in _VERSIONS:
            choices = ", ".join([_AUTO, *_VERSIONS])
            return f"no matching TLS version found for {version}, please specify one of [{choices}]"
    if low in _VERSIONS and high in _VERSIONS and high < low:
        return f"configuring max version {high} less than the configured min version {low} is invalid"
    if not suites:
        return ""
    if low not in _WITH_SUITES:
        return (
            "configuring CipherSuites is only applicable to connections negotiated with TLS 1.2 or earlier,"
            f" TLSMinVersion is set to {low}"
        )
    unknown = [suite for suite in suites if suite not in _SUITES]
    return f"no matching Envoy TLS cipher suite found for {','.join(unknown)}" if unknown else ""
