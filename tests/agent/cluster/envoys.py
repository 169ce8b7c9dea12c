"""Simulated Envoys that call the xDS server of an agent in memory."""

from typing import Any

from twisted.internet.protocol import Factory
from twisted.python.failure import Failure

from tests.agent.grpc_services.calling import GRPC_PORT, ROOT, GRPCTestCase
from tests.features.envoy.resources.envoy import Envoy
from txconsul.connect.proxies.envoy_protobuf import CLUSTER, ENDPOINT, LISTENER, encode_message
from txconsul.net.grpc.client import SingleCall
from txconsul.net.grpc.framing import CallFailed
from txconsul.net.grpc.server import StatusCode
from txconsul.testing import MemoryAgent

PATH = "/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources"
PORTS = {"ports": {"grpc": 8502, "serf_wan": -1}}
API = "api.default.dc1.internal"
SECRET = "11111111-2222-3333-4444-555555555555"
#: The accessor ID of the token that counts for requests without one.
ANONYMOUS = "00000000-0000-0000-0000-000000000002"


class Calling:
    """An Envoy that calls; see L{txconsul.net.grpc.framing.Conversation}."""

    message_bytes_max = 1 << 20

    def __init__(self, id: str, listeners: dict[str, str] | None = None) -> None:
        self._call: SingleCall | None = None
        self._saying: list[bytes] = []
        self.envoy = Envoy(self._say, id, listeners)

    def _say(self, request: bytes) -> None:
        self._saying.append(request)
        if self._call is not None:
            self._call.wake()

    def begin(self, call: SingleCall) -> Calling:
        """For L{SingleCall}."""
        self._call = call
        return self

    def next(self) -> bytes | None:
        """The next request."""
        return self._saying.pop(0) if self._saying else None

    def received(self, message: bytes) -> None:
        """The next response."""
        self.envoy.hear(message)

    def finished(self) -> None:
        """See L{txconsul.net.grpc.framing.Conversation}."""

    def stop(self) -> None:
        """See L{txconsul.net.grpc.framing.Conversation}."""


def hosts(envoy: Envoy) -> list[str]:
    """The hosts to which it would send a request for C{api}."""
    (found,) = [one for name, one in envoy.has[ENDPOINT].items() if name.startswith(API)]
    ends = found["endpoints"][0].get("lb_endpoints", [])
    return [one["endpoint"]["address"]["socket_address"]["address"] for one in ends]


class Stream:
    """
    An Envoy that names its node, as that of a dataplane does.

    @ivar status: with which the server ended the stream.
    """

    def __init__(self, case: GRPCTestCase, agent: MemoryAgent, id: str, secret: str = ROOT, node: str = "pods") -> None:
        self.agent = agent
        self.id = id
        self.status: StatusCode | None = None
        calling = Calling(id)
        first = encode_message(
            "DeltaDiscoveryRequest", type_url=CLUSTER, node={"id": id, "metadata": {"node_name": node}}
        )
        calling._saying[0] = first
        self.envoy: Envoy = calling.envoy
        self.call = call = SingleCall(PATH, "agent", calling.begin, [("x-consul-token", secret)])
        call.ended.addErrback(self._on_end)
        factory: Any = Factory.forProtocol(lambda: call)  # type: ignore[arg-type]
        case.cluster.client.connect(f"tcp:{agent.address}:{GRPC_PORT}", factory)

    def _on_end(self, reason: Failure) -> None:
        if isinstance(reason.value, CallFailed):
            self.status = StatusCode(reason.value.status)

    @property
    def is_served(self) -> bool:
        """Whether it has its configuration, and is still connected."""
        return bool(self.envoy.has[LISTENER]) and not self.call.ended.called
