"""Call the gRPC services of a cluster in memory."""

from typing import Any

from twisted.internet.protocol import Factory
from twisted.trial.unittest import SynchronousTestCase

from tests.agent.grpc_services.messages import AUTH_METHOD, BINDING_RULE, Method
from txconsul.metrics.metrics import Metrics
from txconsul.net.dialing import DialTarget, TLSOptions, dial
from txconsul.net.grpc.channel import Channel, StreamingCall
from txconsul.net.grpc.framing import CallFailed
from txconsul.net.grpc.metrics import GRPCClientMetrics
from txconsul.net.grpc.server import StatusCode
from txconsul.net.http2.header_compression import encode_headers
from txconsul.rpc.server_port_protocols import FirstByte
from txconsul.testing import MemoryAgent, MemoryCluster

ROOT = "7d1c5a0e-9a0f-4c1e-8f43-0c6d4f1f2b6a"
UNKNOWN = "00000000-1111-2222-3333-444444444444"
GRPC_PORT, TLS_PORT, SERVER_PORT = 8502, 8503, 8300


class _Channel(Channel):
    """A connection whose calls have a token."""

    token = ""
    first_bytes = b""

    def connectionMade(self) -> None:
        self.transport.write(self.first_bytes)
        super().connectionMade()

    def send_headers(self, stream: StreamingCall, headers: bytes, *, is_last: bool = False) -> None:
        metadata = encode_headers([("x-consul-token", self.token)]) if self.token else b""
        super().send_headers(stream, headers + metadata, is_last=is_last)


class Responses:
    """
    The responses of one call; see L{txconsul.net.grpc.channel.Listener}.

    @ivar status: None while the call lasts, and after a lost connection.
    """

    message_bytes_max = 1 << 20
    call: StreamingCall

    def __init__(self, method: Method) -> None:
        self._method = method
        self.messages: list[Any] = []
        self.status: StatusCode | None = None
        self.text = ""

    def received(self, message: bytes) -> None:
        """The next response."""
        self.messages.append(self._method.decode(message))

    def ended(self, error: BaseException) -> None:
        """The call has ended."""
        if isinstance(error, CallFailed):
            self.status, self.text = StatusCode(error.status), str(error)


class GRPCTestCase(SynchronousTestCase):
    """A cluster with gRPC ports, and with ACLs that deny by default. @ivar tls: for the next calls."""

    tls: TLSOptions | None = None

    def start(self, servers: int = 3, clients: int = 1, datacenters: tuple[str, ...] = ("dc1",), **more: Any) -> None:
        """Start the cluster. @param more: keys of every agent's configuration."""
        tokens = {"initial_management": ROOT, "agent": ROOT, "replication": ROOT}
        configuration = {
            "primary_datacenter": "dc1",
            "ports": {"grpc": GRPC_PORT, "dns": -1},
            **more,
            "acl": {"enabled": True, "default_policy": "deny", "tokens": tokens, **more.get("acl", {})},
        }
        self.cluster = MemoryCluster(servers, clients, datacenters=datacenters, configuration=configuration).start()
        self.addCleanup(self.cluster.stop)
        self.cluster.advance(10)

    @property
    def leader(self) -> MemoryAgent:
        """The leader of the first datacenter."""
        leader = self.cluster.leader()
        assert leader is not None
        return leader

    @property
    def follower(self) -> MemoryAgent:
        """A running server that does not lead."""
        return next(server for server in self.cluster.servers if server.is_up and not server.leads)

    def http(self, method: str, path: str, body: Any = b"") -> Any:
        """Send a request with all permissions to the leader, and return the response, which must be a success."""
        response = self.leader.ask(method, f"/v1/{path}", body, {"X-Consul-Token": ROOT})
        self.assertEqual(response.status, 200, response.body)
        return response.json() if response.body else None

    def token_for(self, service: str) -> Any:
        """Create a token with the identity of a service."""
        return self.http("PUT", "acl/token", {"ServiceIdentities": [{"ServiceName": service}]})

    def add_auth_method(self, datacenter: str = "dc1") -> None:
        """Write the auth method and its rule."""
        self.http("PUT", f"acl/auth-method?dc={datacenter}", AUTH_METHOD)
        self.http("PUT", f"acl/binding-rule?dc={datacenter}", BINDING_RULE)

    def open(
        self, agent: MemoryAgent, method: Method, secret: str = "", port: int = GRPC_PORT, **fields: Any
    ) -> Responses:
        """Start a call on a connection of its own."""
        channel = _Channel(self.cluster.clock, GRPCClientMetrics(Metrics(), "external"), lambda _: None)
        channel.token = secret
        channel.first_bytes = bytes([FirstByte.GRPC]) if port == SERVER_PORT else b""
        responses = Responses(method)
        responses.call = channel.call(method.path, "agent", method.encode(**fields), responses)
        factory: Any = Factory.forProtocol(lambda: channel)  # type: ignore[arg-type]
        dial(self.cluster.client, DialTarget(agent.address, port, self.tls), factory, 5.0)
        return responses

    def finish(self, agent: MemoryAgent, method: Method, secret: str = "", **fields: Any) -> Responses:
        """Make a call, and wait for its end."""
        responses = self.open(agent, method, secret, **fields)
        self.cluster.until(lambda: responses.status is not None, 60)
        return responses

    def call(self, agent: MemoryAgent, method: Method, secret: str = "", **fields: Any) -> Any:
        """Return the only response of a call that must succeed."""
        responses = self.finish(agent, method, secret, **fields)
        self.assertEqual(responses.status, StatusCode.OK, responses.text)
        (message,) = responses.messages
        return message

    def assertStatus(
        self, status: StatusCode, agent: MemoryAgent, method: Method, secret: str = "", **fields: Any
    ) -> str:
        """Assert that a call ends with a status and without a response. Return the text of the status."""
        responses = self.finish(agent, method, secret, **fields)
        self.assertEqual((responses.status, responses.messages), (status, []), f"{agent.name}: {responses.text}")
        return responses.text
