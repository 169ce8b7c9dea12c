"""
Chooses the certificates of an API gateway's port by the server name (SNI) that a client sends.

A route's certificate comes first, then those of the listener, then that of the whole gateway.

Source: Consul's documentation of the C{api-gateway}, C{http-route} and C{tcp-route} configuration entries.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from msgspec.structs import replace

from txconsul.connect.api_gateway_rules import common_hosts
from txconsul.connect.api_gateways import Route, certificate_source
from txconsul.connect.ca.key_pair_validation import certificate_hosts
from txconsul.connect.proxies.envoy_protobuf import Message
from txconsul.connect.proxies.errors import BadSetting
from txconsul.features.envoy.resources.builders.gateway_tls import external_secret, gateway_tls
from txconsul.features.envoy.resources.builders.secrets import LEAF, secret_config
from txconsul.features.envoy.resources.kinds.ingress_tls import server_names
from txconsul.features.envoy.resources.output import Output
from txconsul.records.base import Record
from txconsul.records.config_entry.api_gateway import APIGatewayListener
from txconsul.records.config_entry.api_gateway_routes import HTTPRouteConfigEntry
from txconsul.records.config_entry.certificates import FileSystemCertificateConfigEntry, InlineCertificateConfigEntry
from txconsul.records.config_entry.gateway_status import ResourceReference
from txconsul.records.config_entry.ingress_gateway import GatewayTLSConfig, GatewayTLSSDSConfig
from txconsul.records.config_entry.mesh import MeshDirectionalTLSConfig

Certificate = InlineCertificateConfigEntry | FileSystemCertificateConfigEntry

#: The name of the secret with the certificate for clients, which the mesh's authority has signed.
GATEWAY_LEAF = "gateway-leaf"


class GatewayPort(Record, frozen=True):
    """
    A port of an API gateway.

    @ivar listeners: those with this port, which have the same protocol and host name.
    @ivar routes: of all these listeners, the oldest first.
    @ivar tls: the defaults of the gateway.
    @ivar lookup_names: the wildcards for the names that DNS resolves to API gateways.
    """

    listeners: Sequence[APIGatewayListener]
    routes: Sequence[Route]
    tls: GatewayTLSConfig = GatewayTLSConfig()
    lookup_names: Sequence[str] = ()

    @property
    def references(self) -> list[ResourceReference]:
        """The entries with the certificates of its listeners."""
        return [*dict.fromkeys(one for listener in self.listeners for one in listener.tls.certificates or ())]

    @property
    def uses_gateway_leaf(self) -> bool:
        """Whether it serves L{GATEWAY_LEAF}."""
        return self.tls.enabled and certificate_source(self.tls, self.listeners[0]) is None

    def own_certificate(self, route: Route) -> GatewayTLSSDSConfig | None:
        """The source of a route's certificate; None if it uses those of the port."""
        return certificate_source(self.tls, self.listeners[0], route)


def secret_name(certificate: ResourceReference) -> str:
    """Envoy's name for the secret of a certificate's entry."""
    return f"{certificate.kind}:{certificate.name}"


def gateway_leaf_names(ports: Iterable[GatewayPort]) -> tuple[str, ...]:
    """The DNS names of L{GATEWAY_LEAF}; none if no port uses it."""
    names: set[str] = set()
    for port in ports:
        if port.uses_gateway_leaf:
            names.update(port.lookup_names, [port.listeners[0].hostname], *(_hosts(port, one) for one in port.routes))
    return tuple(server_names(sorted(names)))


def _hosts(port: GatewayPort, route: Route) -> list[str]:
    return common_hosts(port.listeners[0].hostname, route.hostnames) if isinstance(route, HTTPRouteConfigEntry) else []


def without_unusable_routes(out: Output, port: GatewayPort) -> GatewayPort:
    """Leave out the routes whose certificates have no SDS cluster, until the leader has unbound them."""
    usable = []
    for route in port.routes:
        if (sds := port.own_certificate(route)) is None or sds.cluster_name:
            usable.append(route)
        else:
            out.problem(f"the {route.KIND} {route.name} is left out: TLS.SDS needs a ClusterName")
    return replace(port, routes=usable)


def transport_sockets(
    out: Output, port: GatewayPort, certificates: Mapping[ResourceReference, Certificate]
) -> dict[tuple[str, ...], Message | None]:
    """
    Envoy's C{TransportSocket}s by server names. That without names is for all other clients; None is plain text.

    @param certificates: those of the port.
    @raise BadSetting: the settings are incomplete.
    """
    listener, choices = port.listeners[0], _listener_secrets(port, certificates)
    taken: dict[str, GatewayTLSSDSConfig] = {}
    for route in port.routes:
        if (sds := port.own_certificate(route)) is None:
            continue
        if not isinstance(route, HTTPRouteConfigEntry):
            choices = {(): [_external_secret(sds)]}
        for name in server_names(_hosts(port, route)):
            if taken.setdefault(name, sds) != sds:
                out.problem(f"the TLS.SDS of the http-route {route.name} is ignored for {name}: an older route has one")
    # Envoy refuses the listener if a server name occurs twice.
    rest = {names: tuple(name for name in names if name not in taken) for names in choices}
    choices = {rest[names]: secrets for names, secrets in choices.items() if rest[names] or not names}
    choices |= {(name,): [_external_secret(sds)] for name, sds in taken.items()}
    limits = MeshDirectionalTLSConfig(
        tls_min_version=listener.tls.min_version or port.tls.tls_min_version,
        tls_max_version=listener.tls.max_version or port.tls.tls_max_version,
        cipher_suites=listener.tls.cipher_suites or port.tls.cipher_suites or None,
    )
    if limits != MeshDirectionalTLSConfig() and not any(choices.values()):
        out.missing(f"port {listener.port}: the gateway's TLS has no effect without Enabled or a certificate")
    return {
        names: gateway_tls(listener.protocol, secrets, limits) if secrets else None
        for names, secrets in choices.items()
    }


def _listener_secrets(
    port: GatewayPort, certificates: Mapping[ResourceReference, Certificate]
) -> dict[tuple[str, ...], list[Message]]:
    """Return the listener's and the gateway's secrets by server names. The key () is for all other names."""
    own = [secret_config(secret_name(reference)) for reference in certificates]
    if sds := certificate_source(port.tls, port.listeners[0]):
        default = [_external_secret(sds)]
    elif port.tls.enabled:
        default = [secret_config(GATEWAY_LEAF)]
    else:  # as in Consul, a listener with TLS settings but no certificates uses the gateway's certificate of the mesh
        return {(): own or ([secret_config(LEAF)] if port.listeners[0].tls.is_enabled else [])}
    if not own:
        return {(): default}
    if all(isinstance(one, InlineCertificateConfigEntry) for one in certificates.values()):
        hosts = [host for one in certificates.values() for host in certificate_hosts(one.certificate)]
        if names := server_names(hosts):
            return {(): default, tuple(names): own}
    return {tuple(server_names(port.lookup_names)): default, (): own}  # only Envoy knows the names in files


def _external_secret(sds: GatewayTLSSDSConfig) -> Message:
    if not (sds.cluster_name and sds.cert_resource):
        raise BadSetting("TLS.SDS needs ClusterName and CertResource")
    return external_secret(sds.cluster_name, sds.cert_resource)
