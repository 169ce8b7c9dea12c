"""
The protobuf messages for an instance of a service, with its node and its checks. They are part of other tables, see
L{txconsul.records.codec.protobuf.declare_messages}.

Source: docs/internals/wire/rpc.md, section 8. The sidecar service in a service's registration is left out.
"""

from __future__ import annotations

INSTANCE = """\
CheckServiceNode: 1 Node Node, 2 Service NodeService, 3 Checks HealthCheck*
Node: 1 ID, 2 Node, 3 Address, 4 Datacenter, 5 TaggedAddresses map, 6 Meta map, 7 RaftIndex RaftIndex, 8 Partition, \
9 PeerName, 10 Locality Locality
NodeService: 1 Kind, 2 ID, 3 Service, 4 Tags *, 5 Address, 6 Meta map, 7 Port int32, 8 Weights Weights, \
9 EnableTagOverride bool, 11 Proxy ConnectProxyConfig, 12 Connect ServiceConnect, 13 LocallyRegisteredAsSidecar bool, \
14 RaftIndex RaftIndex, 15 TaggedAddresses map ServiceAddress, 16 EnterpriseMeta EnterpriseMeta, 17 SocketPath, \
18 PeerName, 19 Locality Locality, 20 Ports ServicePort*
HealthCheck: 1 Node, 2 CheckID, 3 Name, 4 Status, 5 Notes, 6 Output, 7 ServiceID, 8 ServiceName, 9 ServiceTags *, \
10 Definition HealthCheckDefinition, 11 RaftIndex RaftIndex, 12 Type, 13 EnterpriseMeta EnterpriseMeta, \
14 ExposedPort int32, 15 Interval, 16 Timeout, 17 PeerName
HealthCheckDefinition: 1 HTTP, 2 TLSSkipVerify bool, 3 Header map HeaderValue, 4 Method, 5 TCP, 6 Interval Duration, \
7 Timeout Duration, 8 DeregisterCriticalServiceAfter Duration, 9 OutputMaxSize uint32, 10 ScriptArgs *, \
11 DockerContainerID, 12 Shell, 13 GRPC, 14 GRPCUseTLS bool, 15 AliasNode, 16 AliasService, 17 TTL Duration, 18 Body, \
19 TLSServerName, 20 H2PING, 21 H2PingUseTLS bool, 22 DisableRedirects bool, 23 UDP, 24 OSService, 25 TCPUseTLS bool, \
26 SessionName
HeaderValue: 1 Value *
ConnectProxyConfig: 1 DestinationServiceName, 2 DestinationServiceID, 3 LocalServiceAddress, 4 LocalServicePort int32, \
5 Config Struct, 6 Upstreams Upstream*, 7 MeshGateway MeshGatewayConfig, 8 Expose ExposeConfig, 9 Mode, \
10 TransparentProxy TransparentProxyConfig, 11 LocalServiceSocketPath, 12 EnvoyExtensions EnvoyExtension*, \
13 AccessLogs AccessLogsConfig
Upstream: 1 DestinationType, 2 DestinationNamespace, 3 DestinationName, 4 Datacenter, 5 LocalBindAddress, \
6 LocalBindPort int32, 7 Config Struct, 8 MeshGateway MeshGatewayConfig, 9 CentrallyConfigured bool, \
10 LocalBindSocketPath, 11 LocalBindSocketMode, 12 DestinationPartition, 13 DestinationPeer
ServiceConnect: 1 Native bool, 4 PeerMeta PeeringServiceMeta
PeeringServiceMeta: 1 SNI *, 2 SpiffeID *, 3 Protocol
ExposeConfig: 1 Checks bool, 2 Paths ExposePath*
ExposePath: 1 ListenerPort int32, 2 Path, 3 LocalPathPort int32, 4 Protocol, 5 ParsedFromCheck bool
TransparentProxyConfig: 1 OutboundListenerPort int32, 2 DialedDirectly bool
EnvoyExtension: 1 Name, 2 Required bool, 3 Arguments Struct, 4 ConsulVersion, 5 EnvoyVersion
AccessLogsConfig: 1 Enabled bool, 2 DisableListenerLogs bool, 3 Type, 4 Path, 5 JSONFormat, 6 TextFormat
MeshGatewayConfig: 1 Mode
ServiceAddress: 1 Address, 2 Port int32
ServicePort: 1 Port int32, 2 Name, 3 Default bool
Weights: 1 Passing int32, 2 Warning int32
Locality: 1 Region, 2 Zone
EnterpriseMeta: 1 Namespace, 2 Partition
RaftIndex: 1 CreateIndex uint64, 2 ModifyIndex uint64"""
