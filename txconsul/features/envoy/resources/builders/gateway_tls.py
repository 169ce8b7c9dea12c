"""
TLS between a gateway and clients outside the mesh, which need no certificates.

Source: Consul's documentation of C{ingress-gateway} and C{api-gateway} entries; Envoy's documentation of the secret
discovery service and of certificate selection.
"""

from __future__ import annotations

from collections.abc import Sequence

from txconsul.connect.proxies.envoy_protobuf import Message, declare, typed
from txconsul.connect.proxies.tls import tls_parameters
from txconsul.features.envoy.resources.builders.secrets import alpn_protocols
from txconsul.records.config_entry.mesh import MeshDirectionalTLSConfig

declare("""
enum ApiType: GRPC=2
ConfigSource: 2 api_config_source ApiConfigSource
ApiConfigSource: 1 api_type ApiType, 4 grpc_services GrpcService*, 8 transport_api_version ApiVersion
GrpcService: 1 envoy_grpc EnvoyGrpc, 3 timeout Duration
EnvoyGrpc: 1 cluster_name
""")


def gateway_tls(protocol: str, secrets: Sequence[Message], limits: MeshDirectionalTLSConfig) -> Message:
    """
    Envoy's C{TransportSocket}. Envoy closes connections while it has no certificate.

    @param secrets: Envoy's C{SdsSecretConfig}s. A client gets the certificate for its server name, or else the first.
    """
    context = {
        "tls_params": None if limits == MeshDirectionalTLSConfig() else tls_parameters(limits),
        "tls_certificate_sds_secret_configs": [*secrets],
        "alpn_protocols": alpn_protocols(protocol),
    }
    config = typed("DownstreamTlsContext", common_tls_context=context, require_client_certificate=False)
    return {"name": "tls", "typed_config": config}


def external_secret(cluster: str, name: str) -> Message:
    """Envoy's C{SdsSecretConfig} for a secret of the user's SDS server, which is a cluster in the bootstrap."""
    service = {"envoy_grpc": {"cluster_name": cluster}, "timeout": "5s"}
    source = {"api_type": "GRPC", "transport_api_version": "V3", "grpc_services": [service]}
    return {"name": name, "sds_config": {"api_config_source": source, "resource_api_version": "V3"}}
