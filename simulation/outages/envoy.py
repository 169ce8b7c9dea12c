"""A simulated Envoy, which accepts every configuration, and shows what that permits."""

import re
from collections.abc import Callable, Iterable

from twisted.internet.interfaces import IDelayedCall
from twisted.internet.protocol import Factory
from twisted.python.failure import Failure

from txconsul.connect.proxies.envoy_protobuf import (
    CLUSTER,
    ENDPOINT,
    LISTENER,
    MESSAGES,
    SECRET,
    URLS,
    encode_message,
    split_fields,
)
from txconsul.net.grpc.client import SingleCall
from txconsul.net.grpc.framing import CallFailed
from txconsul.net.grpc.server import StatusCode
from txconsul.testing.memory_cluster import MemoryCluster

GRPC_PORT = 8502
#: The pause before a new stream.
RECONNECT_SECONDS = 0.5
_PATH = "/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources"
#: The first field of rules that list the denied callers.
_DENY = encode_message("Rules", action="DENY")
_REFUSALS = (StatusCode.UNAUTHENTICATED, StatusCode.PERMISSION_DENIED)


def _select(message: str, data: bytes, path: str) -> list[bytes]:
    """The values at a path of field names in an encoded message."""
    name, _, rest = path.partition(".")
    field = MESSAGES[message][name]
    values = [value for number, value, _ in split_fields(data) if number == field.number]
    return [inner for value in values for inner in _select(field.type, value, rest)] if rest else values


def _unpack(typed: bytes) -> tuple[str, bytes]:
    """The type URL and the content of an C{Any}."""
    fields = {number: value for number, value, _ in split_fields(typed)}
    return fields[1].decode(), fields.get(2, b"")


def _permitted(chain: bytes, callers: set[str]) -> set[str]:
    """The services that a filter chain accepts. The intentions must name their sources, without wildcards."""
    for url, config in map(_unpack, _select("FilterChain", chain, "filters.typed_config")):
        for rules in _select("NetworkRBAC", config, "rules") if url == URLS["NetworkRBAC"] else ():
            named = {caller for caller in callers if f"/svc/{caller}$".encode() in rules}
            callers = callers - named if rules.startswith(_DENY) else named
    return callers


class SimulatedEnvoy:
    """
    Connects again whenever its stream ends, and keeps its configuration meanwhile.

    @ivar is_refused: whether the agent has refused its token, and has sent nothing since.
    @ivar responses: how many its present stream has received.
    """

    message_bytes_max = 1 << 20

    def __init__(
        self,
        cluster: MemoryCluster,
        address: str,
        id: str,
        token: str,
        changed: Callable[[SimulatedEnvoy, str], object],
    ) -> None:
        """@param changed: called with the type of each response, and with an empty type after a refusal."""
        self._cluster = cluster
        self._address = address
        self._id = id
        self._token = token
        self._changed = changed
        self.is_refused = False
        self.responses = 0
        self._resources: dict[str, dict[str, bytes]] = {url: {} for url in (CLUSTER, ENDPOINT, LISTENER, SECRET)}
        self._versions: dict[str, dict[str, str]] = {url: {} for url in self._resources}
        self._requests: list[bytes] = []
        self._call: SingleCall | None = None
        self._retry: IDelayedCall | None = None
        self.reconnect()

    # ---- its configuration ----

    @property
    def listens(self) -> bool:
        """Whether it has a listener."""
        return bool(self._resources[LISTENER])

    def permitted(self, callers: set[str]) -> set[str]:
        """Those of the services that an inbound listener accepts."""
        inbound = [data for name, data in self._resources[LISTENER].items() if name.startswith(("public", "default"))]
        chains = [chain for data in inbound for chain in _select("Listener", data, "filter_chains")]
        with_tls = [chain for chain in chains if _select("FilterChain", chain, "transport_socket")]
        return {caller for chain in with_tls for caller in _permitted(chain, callers)}

    @property
    def instances(self) -> set[str]:
        """The addresses of all its upstreams."""
        path = "endpoints.lb_endpoints.endpoint.address.socket_address.address"
        assignments = self._resources[ENDPOINT].values()
        return {address.decode() for data in assignments for address in _select("ClusterLoadAssignment", data, path)}

    @property
    def certificate(self) -> str:
        """Its leaf certificate as PEM; empty if it has none."""
        path = "tls_certificate.certificate_chain.inline_string"
        return "".join(
            pem.decode() for data in self._resources[SECRET].values() for pem in _select("Secret", data, path)
        )

    # ---- its stream ----

    def reconnect(self) -> None:
        """Replace the stream."""
        self.end()
        self._requests, self.responses = [], 0
        for url, versions in self._versions.items():
            names = [*versions] if url in (ENDPOINT, SECRET) else []
            if names or url in (CLUSTER, LISTENER):
                self._request(
                    url, node={"id": self._id}, resource_names_subscribe=names, initial_resource_versions=versions
                )
        self._subscribe(self._resources[CLUSTER].values(), self._resources[LISTENER].values())
        call = self._call = SingleCall(_PATH, "agent", lambda _: self, [("x-consul-token", self._token)])
        call.ended.addBoth(self._on_end, call)
        connecting = self._cluster.client.connect(f"tcp:{self._address}:{GRPC_PORT}", Factory.forProtocol(lambda: call))
        connecting.addErrback(self._on_end, call)

    def end(self) -> None:
        """End the stream, without a new one."""
        call, self._call = self._call, None
        if self._retry is not None and self._retry.active():
            self._retry.cancel()
        if call is not None and call.transport is not None:
            call.ended.cancel()

    def _on_end(self, reason: object, call: SingleCall) -> None:
        if call is not self._call:
            return
        self._call = None
        self._retry = self._cluster.clock.callLater(RECONNECT_SECONDS, self.reconnect)
        if isinstance(reason, Failure) and isinstance(reason.value, CallFailed) and reason.value.status in _REFUSALS:
            self.is_refused = True
            self._changed(self, "")

    def _request(self, url: str, **fields: object) -> None:
        self._requests.append(encode_message("DeltaDiscoveryRequest", type_url=url, **fields))

    def _subscribe(self, clusters: Iterable[bytes], listeners: Iterable[bytes]) -> None:
        """Subscribe to the endpoints of clusters, and to the certificates that clusters and listeners name."""
        clusters = list(clusters)
        names = [name.decode() for data in clusters for name in _select("Cluster", data, "name")]
        if names:
            self._request(ENDPOINT, resource_names_subscribe=names)
        leaves = {name.decode() for data in (*clusters, *listeners) for name in re.findall(rb"leaf(?::\w+)?", data)}
        if leaves:
            self._request(SECRET, resource_names_subscribe=sorted(leaves))

    def next(self) -> bytes | None:
        """See L{txconsul.net.grpc.framing.Conversation}."""
        return self._requests.pop(0) if self._requests else None

    def received(self, message: bytes) -> None:
        """See L{txconsul.net.grpc.framing.Conversation}."""
        if self._call is None:
            return
        (url,), (nonce,) = (
            [value.decode() for value in _select("DeltaDiscoveryResponse", message, name)]
            for name in ("type_url", "nonce")
        )
        new = {}
        for resource in _select("DeltaDiscoveryResponse", message, "resources"):
            (name,), (version,), (typed,) = (
                _select("Resource", resource, key) for key in ("name", "version", "resource")
            )
            new[name.decode()] = _unpack(typed)[1]
            self._versions[url][name.decode()] = version.decode()
        self._resources[url] |= new
        for name in _select("DeltaDiscoveryResponse", message, "removed_resources"):
            self._resources[url].pop(name.decode(), None)
            self._versions[url].pop(name.decode(), None)
        self._subscribe(new.values() if url == CLUSTER else (), new.values() if url == LISTENER else ())
        self._request(url, response_nonce=nonce)
        self._call.wake()
        self.is_refused = False
        self.responses += 1
        self._changed(self, url)

    def finished(self) -> None:
        """See L{txconsul.net.grpc.framing.Conversation}."""

    def stop(self) -> None:
        """See L{txconsul.net.grpc.framing.Conversation}."""
