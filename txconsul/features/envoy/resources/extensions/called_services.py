"""
The services that extensions call: upstreams of the proxy, or ports of its machine.

Source: Consul's documentation of Envoy extensions; Envoy's API reference.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from txconsul.connect.proxies.envoy_protobuf import Message, declare, duration
from txconsul.connect.proxies.errors import BadSetting, parsed
from txconsul.features.envoy.resources.builders.addresses import address
from txconsul.features.envoy.resources.builders.clusters import Cluster, add_cluster
from txconsul.features.envoy.resources.builders.endpoints import fixed_endpoint
from txconsul.features.envoy.resources.builders.routes import UpstreamRouting
from txconsul.features.envoy.resources.output import Output
from txconsul.features.envoy.resources.resource_changes import CannotApply
from txconsul.language.duration import parse_duration
from txconsul.records.config_entry.envoy.arguments import CalledService, Header, Target
from txconsul.records.config_entry.envoy.called_headers import format_for_version
from txconsul.records.mesh.discovery_chain import CompiledDiscoveryChain

declare("""
GrpcService: 1 envoy_grpc EnvoyGrpc, 3 timeout Duration, 5 initial_metadata HeaderValue*
EnvoyGrpc: 1 cluster_name, 2 authority
HttpUri: 1 uri, 2 cluster, 3 timeout Duration
CoreRetryPolicy: 1 retry_back_off BackoffStrategy, 2 num_retries UInt32Value
BackoffStrategy: 1 base_interval Duration, 2 max_interval Duration
OpenTelemetryTracer = envoy.config.trace.v3.OpenTelemetryConfig: 1 grpc_service GrpcService, 2 service_name
""")

#: The addresses that Envoy tries in turn. If it resolved the name itself, it would use only the second one.
_LOCALHOST = ("127.0.0.1", "::1")


class CalledServices:
    """
    Finds or adds the clusters for the extensions of one proxy, and builds the headers for them.

    @ivar lacking_variables: the names of those in the headers that the proxy's Envoy lacks.
    """

    def __init__(self, out: Output, upstreams: Sequence[UpstreamRouting], envoy_version: str) -> None:
        self.lacking_variables: set[str] = set()
        self._envoy_version = envoy_version
        self._out = out
        self._upstreams = upstreams
        self._added: dict[str, list[tuple[Target, str]]] = {}

    def upstreams_of(self, service: str) -> list[UpstreamRouting]:
        """The upstreams with this destination. One in this datacenter comes first."""
        found = [routing for routing in self._upstreams if routing.chain.service_name == service]
        return sorted(found, key=lambda routing: routing.name != service)

    def upstream_cluster(self, service: str) -> str:
        """The cluster of an upstream. Routers and splitters do not apply, but their targets are the only clusters."""
        for routing in self.upstreams_of(service):
            targets, ids = routing.chain.targets or {}, sorted(_targets_with_traffic(routing.chain))
            name = routing.clusters[min(ids, key=lambda id: (targets[id].service != service, len(id)))]
            self._out.calls(name)
            return name
        raise CannotApply(f"{service} is no upstream of the proxy, or its discovery chain is not known")

    def cluster(self, target: Target, name: str, protocol: str) -> str:
        """
        The cluster of a target.

        @param name: for a new cluster. Further ones get a number.
        """
        if target.service.name:
            return self.upstream_cluster(target.service.name)
        added = self._added.setdefault(name, [])
        if (target, protocol) not in added:
            added.append((target, protocol))
        if position := added.index((target, protocol)):
            name = f"{name}_{position + 1}"
        host, _, port = target.uri.rpartition("://")[2].rpartition(":")
        hosts = _LOCALHOST if host in ("", "localhost") else (host.strip("[]"),)
        fields = fixed_endpoint(name, *[address(one, parsed(int, port)) for one in hosts])
        fields["connect_timeout"] = optional_duration(target.timeout)  # as in Consul, Envoy's default otherwise
        add_cluster(self._out, Cluster(name=name, protocol=protocol), fields)
        self._out.calls(name)
        return name

    def grpc_service(self, service: CalledService, name: str) -> Message:
        """Envoy's C{GrpcService}; see L{cluster}."""
        assert service.target is not None
        return {
            "envoy_grpc": {
                "cluster_name": self.cluster(service.target, name, "grpc"),
                "authority": service.authority or None,
            },
            "timeout": optional_duration(service.target.timeout),
            "initial_metadata": self.header_values(service.initial_metadata),
        }

    def header_values(self, headers: Iterable[Header]) -> list[Message]:
        """Return Envoy's C{HeaderValue}s."""
        values: list[Message] = []
        for header in headers:
            value, lacking = format_for_version(header.value, self._envoy_version)
            self.lacking_variables.update(lacking)
            values.append({"key": header.key, "value": value})
        return values


def _targets_with_traffic(chain: CompiledDiscoveryChain) -> set[str]:
    """Return the IDs of a chain's targets, except those to which only splits with the weight 0 lead."""
    nodes, waiting, ids = dict(chain.nodes or {}), [chain.start_node], set()
    while waiting:
        if (node := nodes.pop(waiting.pop(), None)) is None:
            continue
        waiting += [route.next_node for route in node.routes or ()]
        waiting += [split.next_node for split in node.splits or () if split.weight > 0]
        if node.resolver is not None:
            ids.add(node.resolver.target)
    return ids


def retry_intervals(base: str, most: str | None) -> Message:
    """Return Envoy's C{BackoffStrategy}. It fails with a maximum below the base, so then both are the base."""
    return {"base_interval": base, "max_interval": most and max(most, base, key=parse_duration)}


def optional_duration(value: object) -> str | None:
    """A duration from a string such as C{10s}, or a number of ns; None if it is not set or not positive."""
    if value is not None and not isinstance(value, str | int | float):
        raise BadSetting(f"{value!r:.60} is no duration")
    time = parsed(parse_duration, value or "0") if isinstance(value, str) else parsed(int, value or 0)
    return duration(time) if time > 0 else None
