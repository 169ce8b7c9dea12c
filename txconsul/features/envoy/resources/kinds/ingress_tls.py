"""
The TLS settings of an ingress gateway's ports and services. Each level inherits what it does not set.

Source: Consul's documentation of C{ingress-gateway} entries.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

from txconsul.connect.proxies.envoy_protobuf import Message
from txconsul.connect.proxies.errors import BadSetting
from txconsul.features.envoy.resources.builders.gateway_tls import external_secret, gateway_tls
from txconsul.features.envoy.resources.builders.secrets import secret_config
from txconsul.records.config_entry.ingress_gateway import (
    GatewayTLSConfig,
    GatewayTLSSDSConfig,
    IngressGatewayConfigEntry,
    IngressListener,
    IngressService,
)
from txconsul.records.config_entry.mesh import MeshDirectionalTLSConfig

#: The name of the secret with the certificate for clients, which the mesh's authority has signed.
INGRESS_LEAF = "ingress-leaf"

_HOST = re.compile(r"((?:\*\.)?[-\w.]+)(?::\d+)?", re.ASCII)


def listener_tls(gateway: GatewayTLSConfig, listener: IngressListener) -> GatewayTLSConfig:
    """The settings of a port. It cannot disable TLS that the gateway enables."""
    own = listener.tls or GatewayTLSConfig()
    return GatewayTLSConfig(
        enabled=gateway.enabled or own.enabled,
        sds=_inherit(own.sds, gateway.sds),
        tls_min_version=own.tls_min_version or gateway.tls_min_version,
        tls_max_version=own.tls_max_version or gateway.tls_max_version,
        cipher_suites=own.cipher_suites or gateway.cipher_suites or None,
    )


def service_sds(port: GatewayTLSConfig, service: IngressService) -> GatewayTLSSDSConfig | None:
    """The source of a service's certificate; None if it uses that of the port."""
    own = service.tls.sds if service.tls else None
    if own is None or not (own.cert_resource or own.cluster_name):
        return None
    return _inherit(own, port.sds) if own.cert_resource or not (port.enabled or port.sds) else None


def _inherit(own: GatewayTLSSDSConfig | None, above: GatewayTLSSDSConfig | None) -> GatewayTLSSDSConfig | None:
    own, above = own or GatewayTLSSDSConfig(), above or GatewayTLSSDSConfig()
    cluster, resource = own.cluster_name or above.cluster_name, own.cert_resource or above.cert_resource
    return GatewayTLSSDSConfig(cluster_name=cluster, cert_resource=resource) if cluster or resource else None


def transport_socket(protocol: str, tls: GatewayTLSConfig, sds: GatewayTLSSDSConfig | None) -> Message | None:
    """
    Envoy's C{TransportSocket} for a port, or for a service of it; None without TLS.

    @raise BadSetting: the settings are incomplete, or contradict each other.
    """
    if sds is None and not tls.enabled:
        return None
    if sds is not None and not (sds.cluster_name and sds.cert_resource):
        raise BadSetting("TLS.SDS needs ClusterName and CertResource")
    low, high = tls.tls_min_version, tls.tls_max_version
    if low.startswith("TLSv") and high.startswith("TLSv") and high < low:
        raise BadSetting(f"TLSMaxVersion {high} is less than TLSMinVersion {low}")
    secret = secret_config(INGRESS_LEAF) if sds is None else external_secret(sds.cluster_name, sds.cert_resource)
    limits = MeshDirectionalTLSConfig(tls_min_version=low, tls_max_version=high, cipher_suites=tls.cipher_suites)
    return gateway_tls(protocol, [secret], limits)


def server_names(hosts: Iterable[str] | None) -> list[str]:
    """
    The hosts as TLS has them: in lower case, and without ports and those that are no DNS names.

    >>> server_names(["A.example:443", "a.example", "*.example", "*", "a b"])
    ['a.example', '*.example']
    """
    return [*dict.fromkeys(found[1].lower() for host in hosts or () if (found := _HOST.fullmatch(host)))]


def leaf_names(entry: IngressGatewayConfigEntry, datacenter: str, domains: Iterable[str]) -> tuple[str, ...]:
    """The DNS names of L{INGRESS_LEAF}; none if no port uses it."""
    ports = [(listener, listener_tls(entry.tls, listener)) for listener in entry.listeners or ()]
    listeners = [listener for listener, tls in ports if tls.enabled and tls.sds is None]
    if not listeners:
        return ()
    wildcards = [f"*.ingress.{end}" for domain in domains if domain for end in (domain, f"{datacenter}.{domain}")]
    hosts = [host for listener in listeners for service in listener.services or () for host in service.hosts or ()]
    return tuple(server_names([*wildcards, *sorted(hosts)]))
