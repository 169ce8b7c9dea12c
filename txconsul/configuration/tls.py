"""
Resolves C{tls}: the settings for RPC, HTTPS and gRPC.

Source: the C{tls} section of Consul's "Agent configuration file reference".
"""

from __future__ import annotations

import os
from typing import Any

from msgspec.structs import replace

from txconsul.configuration.agent_configuration import AgentConfiguration
from txconsul.configuration.merged_values import MergedValues
from txconsul.configuration.sections.cluster import TLS, TLSProtocol
from txconsul.records.config_entry.tls import unknown_curve_problem

TLS_VERSIONS = ("TLS_AUTO", "TLSv1_0", "TLSv1_1", "TLSv1_2", "TLSv1_3")

#: Cipher suites of TLS 1.2 that can be configured.
CIPHER_SUITES = frozenset(
    f"TLS_ECDHE_{key}_WITH_{cipher}"
    for key in ("ECDSA", "RSA")
    for cipher in (
        "AES_128_GCM_SHA256",
        "AES_256_GCM_SHA384",
        "AES_128_CBC_SHA",
        "AES_256_CBC_SHA",
        "CHACHA20_POLY1305_SHA256",
    )
)


def build_tls(values: MergedValues, is_secured: bool) -> TLS:
    """
    Build the TLS settings for RPC, HTTPS and gRPC, with missing values taken from C{tls.defaults}.

    @raise ConfigurationError: a key that its section does not support.
    """
    values.refuse_if(
        values.get("tls.grpc.verify_outgoing") is not None,
        "verify_outgoing is not valid in the tls.grpc stanza",
        "tls.grpc.verify_outgoing",
    )
    for name in ("grpc", "https"):
        key = f"tls.{name}.verify_server_hostname"
        values.refuse_if(
            values.get(key) is not None,
            "verify_server_hostname is only valid in the tls.defaults and tls.internal_rpc stanzas",
            key,
        )
    for name in ("defaults", "https", "internal_rpc"):
        key = f"tls.{name}.use_auto_cert"
        values.refuse_if(values.get(key) is not None, "use_auto_cert is only valid in the tls.grpc stanza", key)
    version = _read_min_version(values, "defaults")
    suites = _read_cipher_suites(values, "defaults", version)
    curves = _read_curves(values, "defaults")
    internal, https, grpc = (
        _build_protocol(values, name, version, suites, curves) for name in ("internal_rpc", "https", "grpc")
    )
    automatic = is_secured or values.flag("auto_encrypt.tls") or values.flag("auto_config.enabled")
    return TLS(automatic=automatic, internal_rpc=internal, https=https, grpc=grpc)


def resolve_tls_paths(configuration: AgentConfiguration, directory: str) -> AgentConfiguration:
    """Return the configuration with the relative paths of certificates and keys below a directory, if one is given."""

    def resolve(section: Any) -> Any:
        paths = {key: getattr(section, key, "") for key in ("ca_file", "ca_path", "cert_file", "key_file")}
        return replace(section, **{key: os.path.join(directory, path) for key, path in paths.items() if path})

    if not directory:
        return configuration
    tls = configuration.tls
    tls = replace(tls, internal_rpc=resolve(tls.internal_rpc), https=resolve(tls.https), grpc=resolve(tls.grpc))
    return replace(configuration, tls=tls, external_checks=resolve(configuration.external_checks))


def _build_protocol(
    values: MergedValues, name: str, version: str, suites: tuple[str, ...], curves: tuple[str, ...]
) -> TLSProtocol:
    def string(key: str) -> str:
        value = values.get(f"tls.{name}.{key}")
        return values.string(f"tls.defaults.{key}") if value is None else str(value)

    def flag(key: str) -> bool:
        return values.flag(f"tls.{name}.{key}", values.flag(f"tls.defaults.{key}"))

    if values.get(f"tls.{name}.tls_min_version") is not None:
        version = _read_min_version(values, name)
    if values.get(f"tls.{name}.tls_cipher_suites") is not None:
        suites = _read_cipher_suites(values, name, version)
    elif version == "TLSv1_3":
        suites = ()
    verify_hostname = name == "internal_rpc" and flag("verify_server_hostname")
    return TLSProtocol(
        ca_file=string("ca_file"),
        ca_path=string("ca_path"),
        cert_file=string("cert_file"),
        key_file=string("key_file"),
        tls_min_version=version,
        tls_cipher_suites=suites,
        tls_ecdh_curves=_read_curves(values, name) or curves,
        verify_incoming=flag("verify_incoming"),
        # Checking a server's name requires TLS (CVE-2018-19653).
        verify_outgoing=name != "grpc" and (flag("verify_outgoing") or verify_hostname),
        verify_server_hostname=verify_hostname,
        use_auto_cert=name == "grpc" and values.flag("tls.grpc.use_auto_cert"),
    )


def _read_min_version(values: MergedValues, name: str) -> str:
    key = f"tls.{name}.tls_min_version"
    version = values.string(key) or "TLS_AUTO"
    values.add_error_if(
        version not in TLS_VERSIONS,
        key,
        f"{key}: invalid TLS version: no matching TLS version found for {version}, please specify one of"
        f" [{', '.join(TLS_VERSIONS)}]",
    )
    return version


def _read_curves(values: MergedValues, name: str) -> tuple[str, ...]:
    key = f"tls.{name}.tls_ecdh_curves"
    text = values.string(key).strip()
    curves = tuple(dict.fromkeys(curve.strip() for curve in text.split(","))) if text else ()
    if problem := unknown_curve_problem(curves):
        values.add_error(key, f"{key}: invalid TLS ECDH curves: {problem}")
    return curves


def _read_cipher_suites(values: MergedValues, name: str, version: str) -> tuple[str, ...]:
    key = f"tls.{name}.tls_cipher_suites"
    text = values.get(key)
    if text is None:
        return ()
    if version == "TLSv1_3":
        values.add_error(key, f"{key}: TLS 1.3 cipher suites are not configurable")
        return ()
    suites = tuple(text.strip().split(",")) if text.strip() else ()
    for suite in suites:
        if suite not in CIPHER_SUITES:
            values.add_error(
                key, f"{key}: invalid TLS cipher suites: no matching Consul Agent TLS cipher suite found for {suite}"
            )
            return ()
    return suites
