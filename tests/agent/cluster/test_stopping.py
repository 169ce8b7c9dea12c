"""An agent that stops while requests of every kind and background work are in progress logs no failure."""

import base64
import gc
import json
from collections.abc import Callable, Iterator
from random import Random

from twisted.internet.defer import CancelledError, Deferred, fail
from twisted.internet.protocol import Factory
from twisted.logger import formatEvent, globalLogPublisher

from tests import SEED_BASE, long_search, slow
from tests.agent.cluster.envoys import PATH, Calling
from tests.agent.grpc_services import messages
from tests.agent.grpc_services.calling import GRPC_PORT, ROOT, GRPCTestCase, Responses
from tests.api.dns.asking import question, responses
from tests.api.http.route_samples import AGENT_DATA, DATA, SAMPLES, Request
from txconsul.api.dns.message import SERVFAIL, decode
from txconsul.door.dispatcher import Door
from txconsul.door.method_registry import AnyMethod
from txconsul.errors import Cancelled
from txconsul.net.grpc.client import SingleCall
from txconsul.net.grpc.server import StatusCode
from txconsul.net.http_client.http1 import Response
from txconsul.testing import MemoryAgent

NAMES = ("web.service.consul", "one.node.consul", "web.query.consul", "web.connect.consul", "web.service.dc2.consul")
#: Background work that waits for a server or for a silent host.
LOCAL: list[Request] = [
    ("PUT", "agent/service/register", {"Name": "api", "Port": 80, "Connect": {"SidecarService": {}}}),
    ("PUT", "agent/check/register", {"Name": "http", "HTTP": "http://192.0.2.1/", "Interval": "1s"}),
    ("PUT", "agent/check/register", {"Name": "tcp", "TCP": "192.0.2.1:80", "Interval": "1s"}),
    ("PUT", "agent/check/register", {"Name": "grpc", "GRPC": "192.0.2.1:80", "Interval": "1s"}),
    ("PUT", "agent/check/register", {"Name": "alias", "AliasNode": "one", "AliasService": "web"}),
]
#: What a client gets after a programming error.
INTERNAL = "Internal Server Error"


@slow
class StoppingTests(GRPCTestCase):
    """Three servers and a client agent. Requests to the client agent become RPC calls at the servers."""

    def setUp(self) -> None:
        self.problems: list[str] = []
        self.calls: list[Responses] = []
        self.waiting = 0

    def begin(self) -> None:
        """Start a cluster with the data of the samples."""
        self.start(
            acl={"tokens": dict.fromkeys(("initial_management", "agent", "default"), ROOT)},
            ports={"grpc": GRPC_PORT, "dns": 8600},
            limits={"http_max_conns_per_client": 1000},
            performance={"raft_multiplier": 1},
            encrypt=base64.b64encode(bytes(range(32))).decode(),
        )
        self.variables = {
            "$PUBLIC_KEY": json.dumps(messages.AUTH_METHOD["Config"]["JWTValidationPubKeys"][0])[1:-1],
            "$JWT": messages.bearer_token("web"),
            "$LIMITED": ROOT,
        }
        for request in DATA:
            self.cluster.result(self.send(self.leader, self.fill(request)))
        self.add_auth_method()
        self.trust_domain = self.http("GET", "connect/ca/roots")["TrustDomain"]
        self.requests = list(self.samples())

    def fill(self, request: Request) -> Request:
        """A request with the present values of the variables."""
        method, target, body = request
        body = json.dumps(body) if isinstance(body, dict | list) else body
        for name, value in self.variables.items():
            target, body = target.replace(name, value), body and body.replace(name, value)
        return method, target if target.startswith("/") else f"/v1/{target}", body

    def send(self, agent: MemoryAgent, request: Request) -> Deferred[Response]:
        return agent.request(*request, {"X-Consul-Token": ROOT})

    def samples(self) -> Iterator[Request]:
        """All samples but the one that makes an agent leave. Reads are also sent as blocking queries."""
        for number, sample in enumerate(SAMPLES):
            self.variables["$N"] = str(number)
            if sample.before is not None:
                created = self.cluster.result(self.send(self.leader, self.fill(sample.before)))
                if created.body.startswith(b"{"):
                    self.variables["$ID"] = created.json().get("ID") or created.json().get("AccessorID", "")
            method, target, body = self.fill(sample[:3])
            if sample.target != "agent/leave":
                yield method, target, body
            if method == "GET":
                yield method, f"{target}{'&' if '?' in target else '?'}index=1000000", body

    def load(self, agent: MemoryAgent) -> None:
        """Send all requests at once."""

        def on_end(response: object, request: Request) -> None:
            self.waiting -= 1
            if isinstance(response, Response) and INTERNAL.encode() in response.body and "monitor" not in request[1]:
                self.problems.append(f"{request[:2]}: {INTERNAL}")

        for request in [*map(self.fill, AGENT_DATA + LOCAL), *self.requests]:
            self.waiting += 1
            self.send(agent, request).addBoth(on_end, request)
        for name in NAMES:
            responses(agent.agent.listeners.dns, question(name))
        responses(agent.agent.listeners.dns, question("1.2.0.192.in-addr.arpa", "PTR"))
        for method, fields in (
            (messages.LOGIN, {"auth_method": "pods", "bearer_token": messages.bearer_token("web")}),
            (messages.LOGOUT, {"token": ROOT}),
            (messages.FEATURES, {}),
            (messages.BOOTSTRAP, {"node_name": "one", "service_id": "web-proxy"}),
            (messages.WATCH_SERVERS, {}),
            (messages.WATCH_ROOTS, {}),
            (messages.QUERY, {"msg": messages.dns_query(NAMES[0]), "protocol": messages.TCP}),
            (messages.SIGN, {"csr": messages.signing_request(self.trust_domain, "web")}),
        ):
            self.calls.append(self.open(agent, method, ROOT, **fields))
        envoy = SingleCall(PATH, "agent", Calling("api-sidecar-proxy").begin)
        envoy.ended.addErrback(lambda _: None)
        self.cluster.client.connect(f"tcp:{agent.address}:{GRPC_PORT}", Factory.forProtocol(lambda: envoy))

    def check(self, role: str, fault: Callable[[MemoryAgent], object], seconds: float) -> None:
        """Stop an agent some seconds after the requests were sent to it, and to the client agent."""
        self.begin()
        client = self.cluster["client1"]
        agent = {"leader": self.leader, "follower": self.follower, "client": client}[role]
        fault(agent)

        def observe(event: dict) -> None:
            if "log_failure" in event:
                self.problems.append(f"{formatEvent(event)}: {event['log_failure'].getTraceback()[-700:]}")

        globalLogPublisher.addObserver(observe)
        try:
            for loaded in dict.fromkeys((agent, client)):
                self.load(loaded)
            self.cluster.advance(seconds)
            self.assertGreater(self.waiting, 50)
            agent.stop()
            self.cluster.until(lambda: not agent.is_up, 60.0)
            self.cluster.advance(1.0)
            for other in self.cluster.agents.values():
                other.kill()
            self.cluster.advance(1.0)
            gc.collect()  # a Deferred logs its unhandled error only now
        finally:
            globalLogPublisher.removeObserver(observe)
        self.flushLoggedErrors()
        self.problems += [f"gRPC: {call.text}" for call in self.calls if call.status is StatusCode.INTERNAL]
        self.assertEqual(len(self.problems), 0, f"{role} after {seconds} s:\n" + "\n".join(sorted(set(self.problems))))

    def slow_disks(self, agent: MemoryAgent) -> None:
        for server in self.cluster.servers:
            server.disk.sync_seconds = lambda: 0.2

    def silent_servers(self, agent: MemoryAgent) -> None:
        for server in self.cluster.servers:
            if server is not agent:
                server.kill(silent=True)

    def no_leader(self, agent: MemoryAgent) -> None:
        """One server is left."""
        left = agent if agent.is_server else self.follower
        for server in self.cluster.servers:
            if server is not left:
                server.kill()
        self.cluster.advance(5.0)

    def leaving(self, agent: MemoryAgent) -> None:
        self.send(agent, ("PUT", "/v1/agent/leave", b"")).addErrback(lambda _: None)

    def test_leader(self) -> None:
        """
        A leader that stops while requests of every kind wait for slow disks logs no failure, and no client gets an
        internal error.
        """
        self.check("leader", self.slow_disks, 0.1)

    def test_follower(self) -> None:
        """
        A follower that stops while requests of every kind wait for a leader logs no failure, and no client gets an
        internal error.
        """
        self.check("follower", self.no_leader, 0.1)

    def test_client(self) -> None:
        """
        A client agent that stops while requests of every kind wait for silent servers logs no failure, and no client
        gets an internal error.
        """
        self.check("client", self.silent_servers, 0.1)

    def test_cancelledWithin(self) -> None:
        """Whatever part of an agent cancels a request, each protocol responds with an ordinary error."""
        self.start(1, ports={"grpc": GRPC_PORT, "dns": 8600})
        route = Door._route

        def cancelling(door: Door, endpoint: AnyMethod, *arguments: object) -> object:
            if door.context.status.is_server and endpoint.name in ("KVS.Get", "Catalog.NodeServices", "ACL.Login"):
                return fail(CancelledError())
            return route(door, endpoint, *arguments)

        self.patch(Door, "_route", cancelling)
        for agent in self.cluster.agents.values():
            response = agent.ask("GET", "/v1/kv/a")
            self.assertEqual(response.status, 500)
            self.assertIn(Cancelled.text, response.text)
            sent = responses(agent.agent.listeners.dns, question("one.node.consul"))
            self.cluster.advance(1.0)
            self.assertEqual(decode(sent[0]).rcode, SERVFAIL)
            self.assertIn(Cancelled.text, self.finish(agent, messages.LOGIN, auth_method="pods").text)

    @long_search
    def test_otherMoments(self) -> None:
        """
        In eight random combinations of agent, fault and timing, an agent that stops under load logs no failure, and no
        client gets an internal error.
        """
        rng = Random(SEED_BASE + 1)
        faults = (self.slow_disks, self.silent_servers, self.no_leader, self.leaving)
        cases = [(role, fault) for fault in faults for role in ("leader", "follower", "client")]
        for role, fault in rng.sample(cases, 8):
            self.check(role, fault, rng.choice((0.002, 0.01, 0.3)))
