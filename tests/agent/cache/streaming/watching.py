"""A cluster in memory with an agent that watches a service."""

from typing import Any
from zlib import crc32

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.cache.streaming.health_streams import HealthStreams
from txconsul.api.rpc import subscribe_events
from txconsul.testing import MemoryAgent, MemoryCluster, Response

ROOT = "7d1c5a0e-9a0f-4c1e-8f43-0c6d4f1f2b6a"
ACL = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": ROOT, "agent": ROOT}}
WEB = 'service "web" { policy = "read" } '
ALL_NODES = 'node_prefix "" { policy = "read" } '


def index_of(response: Response) -> int:
    return int(response.headers["x-consul-index"])


def backend(response: Response) -> str:
    return response.headers["x-consul-query-backend"]


def nodes(response: Response) -> list[str]:
    assert response.status == 200, response.text
    return [instance["Node"]["Node"] for instance in response.json()]


def streams_of(agent: MemoryAgent) -> HealthStreams:
    assert agent.agent is not None
    (streams,) = [service for service in agent.agent if isinstance(service, HealthStreams)]
    return streams


class StreamsTestCase(SynchronousTestCase):
    """Servers and one client agent."""

    def start(self, servers: int = 1, datacenters: tuple[str, ...] = ("dc1",), **configuration: object) -> None:
        """Start them, with instances of C{web} on the nodes C{a} and C{b}."""
        self.cluster = MemoryCluster(servers, 1, datacenters=datacenters, configuration=configuration).start()
        self.addCleanup(self.cluster.stop)
        self.cluster.advance(5)
        self.client = self.cluster["client1"]
        self.register("a")
        self.register("b")
        self.cluster.advance(0.5)  # for the followers

    def put(self, path: str, body: Any = b"", method: str = "PUT") -> Response:
        server = self.cluster.leader()
        assert server is not None
        response = server.ask(method, f"/v1/{path}", body, {"X-Consul-Token": ROOT})
        self.assertEqual(response.status, 200, response.text)
        return response

    def register(self, node: str, status: str = "passing", service: Any = None, **more: object) -> None:
        service = {"Service": "web", "Port": 80, **(service or {})}
        check = {"CheckID": "c", "Name": "c", "Status": status, "ServiceID": service.get("ID", service["Service"])}
        self.put("catalog/register", {"Node": node, "Address": "10.9.0.1", "Service": service, "Check": check, **more})

    def request(self, query: str, token: str = ROOT, path: str = "service/web") -> Deferred[Response]:
        return self.client.request("GET", f"/v1/health/{path}?{query}", headers={"X-Consul-Token": token})

    def get(self, query: str, token: str = ROOT, path: str = "service/web") -> Response:
        return self.cluster.result(self.request(query, token, path), 40)

    def watch(self, query: str = "", token: str = ROOT) -> Deferred[Response]:
        """Start a blocking query that waits for the next change."""
        waiting = self.request(f"{query}&index={index_of(self.get(f'{query}&index=1', token))}", token)
        self.cluster.advance(1)
        self.assertNoResult(waiting)
        return waiting

    def outcome(self, waiting: Deferred[Response]) -> tuple[list[str], str]:
        response = self.cluster.result(waiting, 2)
        return nodes(response), backend(response)

    def gauge(self, agent: MemoryAgent, name: str) -> float:
        self.cluster.advance(20)
        gauges = agent.ask("GET", "/v1/agent/metrics", headers={"X-Consul-Token": ROOT}).json()["Gauges"]
        return sum(gauge["Value"] for gauge in gauges if gauge["Name"].endswith(name))

    def token(self, rules: str, **more: object) -> dict[str, Any]:
        """Create a token with a policy of its own."""
        policy = self.put("acl/policy", {"Name": f"p{crc32(rules.encode())}", "Rules": rules}).json()
        token: dict[str, Any] = self.put("acl/token", {"Policies": [{"ID": policy["ID"]}], **more}).json()
        return token

    def change_rules(self, token: dict[str, Any], rules: str) -> None:
        (policy,) = token["Policies"]
        self.put(f"acl/policy/{policy['ID']}", {"Name": policy["Name"], "Rules": rules})

    def subscribed_server(self) -> MemoryAgent:
        (server,) = [one for one in self.cluster.servers if one.is_up and self.gauge(one, "grpc.server.streams")]
        return server

    def ignore_fields(self, *names: str) -> None:
        """Make the servers ignore fields of requests, as earlier releases do."""
        decode = subscribe_events.decode_request

        def without_fields(body: bytes) -> object:
            request = decode(body)
            for name in names:
                request.ClearField(name)
            return request

        self.patch(subscribe_events, "decode_request", without_fields)

    def count_calls(self, owner: object, name: str) -> list[object]:
        """Return a list that gets an item for each call of a function."""
        calls: list[object] = []
        function = getattr(owner, name)
        self.patch(owner, name, lambda *arguments: (calls.append(arguments), function(*arguments))[1])
        return calls
