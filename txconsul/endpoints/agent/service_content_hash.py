"""
The C{ContentHash} of a service, equal to that of Consul's agents: clients may keep one while the agent is replaced.

It is the hash of the structure that Go clients read the response into (C{api.AgentService}), without its locality.

Source: the declaration of that structure in Consul's Go client.
"""

from __future__ import annotations

from txconsul.codec.gohash import GoStruct, value_hash
from txconsul.records.agent import AgentExposePath, AgentProxy, AgentServiceResponse, AgentUpstream
from txconsul.records.base import Record
from txconsul.records.catalog.services import MeshGatewayConfig, ServiceAddress, ServicePort


def content_hash(service: AgentServiceResponse) -> str:
    """The hash of a service in the form of C{/v1/agent/service}."""
    addresses = (service.tagged_addresses or {}).items()
    # Without named ports, the hash is that of Consul 1.21, whose structure does not have them.
    ports = {"Ports": [_port_struct(port) for port in service.ports]} if service.ports else {}
    native = None if service.connect is None else GoStruct("AgentServiceConnect", Native=True, SidecarService=None)
    return format(
        value_hash(
            GoStruct(
                "AgentService",
                Kind=service.kind,
                ID=service.id,
                Service=service.service,
                Tags=[*(service.tags or ())],
                Meta=service.meta or {},
                Port=service.port,
                **ports,
                Address=service.address,
                SocketPath=service.socket_path,
                TaggedAddresses={tag: _address_struct(address) for tag, address in addresses},
                Weights=GoStruct("AgentWeights", Passing=service.weights.passing, Warning=service.weights.warning),
                EnableTagOverride=service.enable_tag_override,
                CreateIndex=0,
                ModifyIndex=0,
                ContentHash="",
                Proxy=None if service.proxy is None else _proxy_struct(service.proxy),
                Connect=native,
                PeerName="",
            )
        ),
        "x",
    )


def _port_struct(port: ServicePort) -> GoStruct:
    return GoStruct("ServicePort", Name=port.name, Port=port.port, Default=port.default)


def _address_struct(address: ServiceAddress) -> GoStruct:
    return GoStruct("ServiceAddress", Address=address.address, Port=address.port)


def _proxy_struct(proxy: AgentProxy) -> GoStruct:
    transparent, logs = proxy.transparent_proxy, proxy.access_logs
    return GoStruct(
        "AgentServiceConnectProxyConfig",
        EnvoyExtensions=[],
        DestinationServiceName=proxy.destination_service_name,
        DestinationServiceID=proxy.destination_service_id,
        LocalServiceAddress=proxy.local_service_address,
        LocalServicePort=proxy.local_service_port,
        LocalServiceSocketPath=proxy.local_service_socket_path,
        Mode=proxy.mode,
        TransparentProxy=_unless_empty(
            transparent,
            GoStruct(
                "TransparentProxyConfig",
                OutboundListenerPort=transparent.outbound_listener_port,
                DialedDirectly=transparent.dialed_directly,
            ),
        ),
        Config=_with_floats(proxy.config or {}),
        Upstreams=[_upstream_struct(upstream) for upstream in proxy.upstreams or ()],
        MeshGateway=_gateway_struct(proxy.mesh_gateway),
        Expose=GoStruct(
            "ExposeConfig", Checks=proxy.expose.checks, Paths=[_path_struct(path) for path in proxy.expose.paths or ()]
        ),
        AccessLogs=_unless_empty(
            logs,
            GoStruct(
                "AccessLogsConfig",
                Enabled=logs.enabled,
                DisableListenerLogs=logs.disable_listener_logs,
                Type=logs.type,
                Path=logs.path,
                JSONFormat=logs.json_format,
                TextFormat=logs.text_format,
            ),
        ),
    )


def _unless_empty(record: Record, structure: GoStruct) -> GoStruct | None:
    """The Go structure for a record; None if the record has only default values."""
    return None if record == type(record)() else structure


def _gateway_struct(gateway: MeshGatewayConfig) -> GoStruct:
    return GoStruct("MeshGatewayConfig", Mode=gateway.mode)


def _upstream_struct(upstream: AgentUpstream) -> GoStruct:
    return GoStruct(
        "Upstream",
        DestinationType=upstream.destination_type,
        DestinationPartition=upstream.destination_partition,
        DestinationNamespace=upstream.destination_namespace,
        DestinationPeer=upstream.destination_peer,
        DestinationName=upstream.destination_name,
        Datacenter=upstream.datacenter,
        LocalBindAddress=upstream.local_bind_address,
        LocalBindPort=upstream.local_bind_port,
        LocalBindSocketPath=upstream.local_bind_socket_path,
        LocalBindSocketMode=upstream.local_bind_socket_mode,
        Config=_with_floats(upstream.config or {}),
        MeshGateway=_gateway_struct(upstream.mesh_gateway),
        CentrallyConfigured=False,
    )


def _path_struct(path: AgentExposePath) -> GoStruct:
    return GoStruct(
        "ExposePath",
        ListenerPort=path.listener_port,
        Path=path.path,
        LocalPathPort=path.local_path_port,
        Protocol=path.protocol,
        ParsedFromCheck=path.parsed_from_check,
    )


def _with_floats(value: object) -> object:
    """Convert all integers in a JSON value to floats, as Go does when it decodes JSON without a type."""
    if isinstance(value, dict):
        return {name: _with_floats(item) for name, item in value.items()}
    if isinstance(value, list):
        return [_with_floats(item) for item in value]
    return float(value) if type(value) is int else value
