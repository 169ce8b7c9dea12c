"""The public gRPC services with gRPC's own client: three servers and a client agent, with TLS and ACLs."""

import json
from collections.abc import Iterator
from importlib.util import find_spec
from pathlib import Path
from typing import Any
from unittest import SkipTest

from cryptography import x509

from tests.agent.grpc_services import messages
from tests.agent.grpc_services.messages import Method
from tests.real.cluster import PATIENT
from tests.real.encrypted import EncryptedTestCase, RealAgent
from tests.real.process import DEADLINE_SECONDS, fetch, until

ROOT = "7d1c5a0e-9a0f-4c1e-8f43-0c6d4f1f2b6a"


class Client:
    """A connection to the port with TLS. @ivar token: for the next calls."""

    def __init__(self, agent: RealAgent) -> None:
        import grpc

        self.token = ""
        self._error = grpc.RpcError
        files = {key: Path(name).read_bytes() for key, name in agent.keys["tls"]["defaults"].items() if "file" in key}
        credentials = grpc.ssl_channel_credentials(files["ca_file"], files["key_file"], files["cert_file"])
        options = [("grpc.ssl_target_name_override", "localhost"), ("grpc.enable_http_proxy", 0)]
        self.channel = grpc.secure_channel(f"ipv4:{agent.host}:8503", credentials, options)

    def stream(self, method: Method, **fields: Any) -> Iterator[Any]:
        """Call a method with a stream of responses."""
        call = self.channel.unary_stream(method.path, response_deserializer=method.decode)
        responses: Iterator[Any] = call(method.encode(**fields), **self._options())
        return responses

    def call(self, method: Method, **fields: Any) -> Any:
        """Call a method with one response."""
        return method.decode(self.channel.unary_unary(method.path)(method.encode(**fields), **self._options()))

    def status(self, responses: Iterator[Any]) -> str:
        """Wait for the end of a call, and return the name of its status."""
        try:
            list(responses)
        except self._error as error:
            return str(error.code().name)
        return "OK"

    def _options(self) -> dict[str, Any]:
        return {"metadata": [("x-consul-token", self.token)], "timeout": 3 * DEADLINE_SECONDS, "wait_for_ready": True}


class GRPCTests(EncryptedTestCase):
    """One test, since the agents are expensive. tests/agent/grpc_services has the details."""

    def setUp(self) -> None:
        if find_spec("grpc") is None:
            raise SkipTest("grpcio is not installed")
        super().setUp()
        keys = {
            "ports": {"dns": -1, "serf_wan": -1, "grpc_tls": 8503},
            "connect": {"enabled": True},
            "performance": {**PATIENT["performance"], "raft_multiplier": 3},
            "acl": {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": ROOT, "agent": ROOT}},
        }
        self.servers = [self.agent(f"server{number}", servers=3, **keys) for number in range(3)]
        self.client_agent = self.agent("client", **keys)
        for agent in self.agents:
            agent.start()
        for agent in self.agents:
            until(lambda agent=agent: self.http("GET", "connect/ca/roots?stale", agent=agent), self.logs)

    def logs(self) -> str:
        """The output of all agents."""
        return "\n\n".join(agent.process.output for agent in self.agents)

    def http(self, method: str, path: str, body: Any = None, agent: RealAgent | None = None) -> Any:
        """Send a request with all permissions. @raise ValueError: it fails."""
        host, data = (agent or self.servers[0]).host, None if body is None else json.dumps(body)
        answer = fetch(host, 8500, method, f"/v1/{path}", data, headers={"X-Consul-Token": ROOT})
        if answer.status != 200:
            raise ValueError(answer.body)
        return answer.json() if answer.body else None

    def connected(self, agent: RealAgent) -> Client:
        """A client of an agent."""
        client = Client(agent)
        self.addCleanup(client.channel.close)
        return client

    def test_methods(self) -> None:
        """A workload logs in at a follower, gets the result of each method, and logs out, which ends its streams."""
        self.http("PUT", "acl/auth-method", messages.AUTH_METHOD)
        self.http("PUT", "acl/binding-rule", messages.BINDING_RULE)
        self.http("PUT", "catalog/register", messages.registration("web", Config={"envoy_stats_tags": ["a=b"]}))
        leader = self.http("GET", "status/leader")
        follower = next(server for server in self.servers if leader != f"{server.host}:8300")
        client, local = self.connected(follower), self.connected(self.client_agent)
        self.assertEqual(client.status(client.stream(messages.FEATURES)), "UNAUTHENTICATED")

        login = client.call(messages.LOGIN, auth_method="pods", bearer_token=messages.bearer_token("web"))
        client.token = local.token = login.token.secret_id
        self.assertEqual([one.number for one in client.call(messages.FEATURES).features if one.supported], [1, 2, 3])
        parameters = client.call(messages.BOOTSTRAP, node_name="pods", proxy_id="web-1-proxy")
        self.assertEqual((parameters.identity, [*parameters.config["envoy_stats_tags"]]), ("web", ["a=b"]))
        servers = client.stream(messages.WATCH_SERVERS)
        listed = next(message.servers for message in servers if len(message.servers) == 3)
        self.assertEqual({server.address for server in listed}, {server.host for server in self.servers})
        self.check_dns(client)
        self.check_certificates(client)
        self.check_certificates(local)

        client.call(messages.LOGOUT, token=client.token)
        self.assertEqual(client.status(servers), "UNAUTHENTICATED")
        client.token = ROOT
        self.check_operator(client)

    def check_dns(self, client: Client) -> None:
        """The token may read nodes."""
        response = client.call(messages.QUERY, msg=messages.dns_query("pods.node.consul"), protocol=messages.UDP)
        self.assertEqual(messages.dns_addresses(response.msg), ["10.9.0.1"])

    def check_certificates(self, client: Client) -> None:
        """The token gets a certificate from the root, but only for its own service."""
        roots = next(client.stream(messages.WATCH_ROOTS))
        (root,) = roots.roots
        self.assertEqual(root.id, roots.active_root_id)
        leaf = client.call(messages.SIGN, csr=messages.signing_request(roots.trust_domain, "web")).cert_pem
        issuer = x509.load_pem_x509_certificate(root.root_cert.encode())
        x509.load_pem_x509_certificate(leaf.encode()).verify_directly_issued_by(issuer)
        other = client.stream(messages.SIGN, csr=messages.signing_request(roots.trust_domain, "api"))
        self.assertEqual(client.status(other), "PERMISSION_DENIED")

    def check_operator(self, client: Client) -> None:
        """Exported services are listed. A transfer of the leadership reaches the leader, which checks the ID."""
        exported = [{"Name": "web", "Consumers": [{"Peer": "two"}]}]
        self.http("PUT", "config", {"Kind": "exported-services", "Name": "default", "Services": exported})
        self.assertEqual([one.service for one in client.call(messages.EXPORTS).services], ["web"])
        self.assertEqual(client.status(client.stream(messages.TRANSFER, id="other")), "INVALID_ARGUMENT")
