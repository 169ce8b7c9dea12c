"""Servers that have just started or joined: their answers before they have the state of the others."""

from collections.abc import Callable
from typing import Any

from twisted.internet.defer import Deferred, maybeDeferred
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.errors import UnknownCommand
from txconsul.net.http_client.http1 import Response
from txconsul.testing import MemoryCluster, memory_agent
from txconsul.testing.memory_agent import MemoryAgent

#: More than fit into one message of a leader, so that a new server gets them in several steps.
KEYS = 150
AUTHORIZE = {
    "Target": "web",
    "ClientCertURI": "spiffe://11111111-2222-3333-4444-555555555555.consul/ns/default/dc/dc1/svc/shop",
    "ClientCertSerial": "01",
}
READ = [{"KV": {"Verb": "get", "Key": "last"}}]
QUERY = b"\0\7\1\0\0\1\0\0\0\0\0\0\3web\7service\6consul\0\0\1\0\1"

#: What is asked, and whether an answer with status 200 is right.
ASKED: list[tuple[str, str, Any, Callable[[Response], bool]]] = [
    ("GET", "/v1/kv/last?stale", b"", lambda it: len(it.json()) == 1),
    ("GET", "/v1/kv/?keys&stale", b"", lambda it: len(it.json()) == KEYS + 1),
    ("GET", "/v1/kv/last?stale&index=1&wait=1s", b"", lambda it: len(it.json()) == 1),
    ("GET", "/v1/health/service/web?cached", b"", lambda it: len(it.json()) == 1),
    ("GET", "/v1/catalog/services?stale", b"", lambda it: "web" in it.json()),
    ("GET", "/v1/internal/ui/services?stale", b"", lambda it: "web" in [one["Name"] for one in it.json()]),
    ("GET", "/v1/internal/ui/nodes?stale", b"", lambda it: "desk" in [one["Node"] for one in it.json()]),
    ("GET", "/v1/query/find/execute?stale", b"", lambda it: len(it.json()["Nodes"]) == 1),
    ("GET", "/v1/operator/usage?stale", b"", lambda it: it.json()["Usage"]["dc1"]["Nodes"] >= 2),
    ("GET", "/v1/snapshot?stale", b"", lambda it: it.index > KEYS),
    ("PUT", "/v1/txn?stale", READ, lambda it: len(it.json()["Results"]) == 1),
    ("POST", "/v1/agent/connect/authorize", AUTHORIZE, lambda it: it.json()["Authorized"] is False),
]


@slow
class StartingTests(SynchronousTestCase):
    """A server's state is nothing to answer from until it is as new as its leader's."""

    def filled(self, servers: int) -> MemoryCluster:
        """A cluster with some data."""
        self.patch(memory_agent, "FILES", 8192)  # nearly 3,000 requests may wait for a leader
        configuration = {"limits": {"http_max_conns_per_client": 4000}}
        cluster = MemoryCluster(servers=servers, configuration=configuration).start()
        first = cluster.leader()
        assert first is not None
        for number in range(KEYS):
            first.ask("PUT", f"/v1/kv/{number}", "x")
        first.ask("PUT", "/v1/kv/last", "x")
        service = {"Service": "web", "Port": 80}
        first.ask("PUT", "/v1/catalog/register", {"Node": "desk", "Address": "192.0.2.1", "Service": service})
        first.ask("POST", "/v1/query", {"Name": "find", "Service": {"Service": "web"}})
        denied = {"SourceName": "shop", "DestinationName": "web", "SourceType": "consul", "Action": "deny"}
        self.assertEqual(first.ask("POST", "/v1/connect/intentions", denied).status, 200)
        cluster.advance(1.0)
        return cluster

    def watch(self, cluster: MemoryCluster, server: MemoryAgent, seconds: float) -> set[str]:
        """Ask for everything all the time. @return: what was answered, all of it rightly."""
        answered: set[str] = set()

        def ask(method: str, target: str, body: Any, is_right: Callable[[Response], bool]) -> Deferred[None]:
            def look(answer: Response) -> None:
                if answer.status != 500:
                    shown = f"{target} at {cluster.clock.now}: {answer.status} {answer.headers} {answer.body[:200]!r}"
                    self.assertTrue(answer.status == 200 and is_right(answer), shown)
                    answered.add(target)

            return server.request(method, target, body).addCallbacks(look, lambda _: None)  # the port is closed yet

        asked = []
        end = cluster.clock.now + seconds
        while cluster.clock.now < end:
            asked += [ask(*one) for one in ASKED]
            if server.agent is not None and server.agent.listeners.dns is not None:
                maybeDeferred(server.agent.listeners.dns.respond, QUERY, True).addCallback(self.take_answer)
            cluster.advance(0.03)
        cluster.advance(10.0)
        for one in asked:
            self.successResultOf(one)
        return answered

    def take_answer(self, answer: bytes) -> None:
        """Check a DNS answer: it has one address, or is SERVFAIL."""
        self.assertIn((answer[3] & 15, answer[7]), {(2, 0), (0, 1)})

    def test_newServer(self) -> None:
        """A joining server returns correct answers or errors, and soon only correct answers."""
        cluster = self.filled(1)
        new = cluster.add(server=True)
        new.start()
        self.assertEqual(self.watch(cluster, new, 3.0), {one[1] for one in ASKED})

    def test_restartedServer(self) -> None:
        """A restarted server returns correct answers or errors, and soon only correct ones, in a group or alone."""
        for servers in (1, 3):
            cluster = self.filled(servers)
            server = cluster.leader()
            assert server is not None
            server.kill()
            cluster.advance(0.1)
            server.start()
            self.assertEqual(self.watch(cluster, server, 8.0), {one[1] for one in ASKED})

    def test_withoutQuorum(self) -> None:
        """
        Without a quorum, a server that kept running answers stale reads. A restarted one answers with the reason why
        not.
        """
        cluster = self.filled(3)
        stays, again, lost = cluster.servers
        for one in (stays, again):
            self.assertFalse(one.ask("POST", "/v1/agent/connect/authorize", AUTHORIZE).json()["Authorized"])
        lost.kill()
        again.kill()
        cluster.advance(60.0)
        cluster.part([stays.name], [again.name])
        again.start()
        cluster.advance(60.0)
        self.assertEqual(stays.ask("GET", "/v1/kv/last?stale").status, 200)
        self.assertFalse(stays.ask("POST", "/v1/agent/connect/authorize", AUTHORIZE).json()["Authorized"])
        for method, target, body, _ in ASKED:
            answer = again.ask(method, target, body)
            self.assertEqual((answer.status, answer.text), (500, "No cluster leader"), target)


class AuthorizationTests(SynchronousTestCase):
    """Intention checks of the mesh, by an agent without its own state."""

    @slow
    def test_outage(self) -> None:
        """During an outage of all servers, cached answers stay valid. Requests without a cached answer fail."""
        cluster = MemoryCluster(servers=1, clients=2).start()
        knows, does_not = cluster.clients
        cluster.advance(20.0)
        denied = {"SourceName": "shop", "DestinationName": "web", "SourceType": "consul", "Action": "deny"}
        self.assertEqual(knows.ask("POST", "/v1/connect/intentions", denied).status, 200)
        self.assertFalse(knows.ask("POST", "/v1/agent/connect/authorize", AUTHORIZE).json()["Authorized"])
        cluster.servers[0].kill()
        cluster.advance(900.0)
        self.assertFalse(knows.ask("POST", "/v1/agent/connect/authorize", AUTHORIZE).json()["Authorized"])
        self.assertEqual(does_not.ask("POST", "/v1/agent/connect/authorize", AUTHORIZE).status, 500)


class UpgradeTests(SynchronousTestCase):
    """Servers of several releases in one group."""

    @slow
    def test_unknownCommand(self) -> None:
        """A server that cannot apply a new command keeps its old state, and catches up after its upgrade."""
        cluster = MemoryCluster(servers=3).start()
        leader = cluster.leader()
        assert leader is not None
        old = next(one for one in cluster.servers if one is not leader)
        assert old.agent is not None
        machine = old.agent.server.machine
        known = machine.apply

        def apply(index: int, data: bytes, record: Any) -> object:
            if b"new" in data:
                raise UnknownCommand("cannot apply a command of type 99")
            return known(index, data, record)

        machine.apply = apply  # type: ignore[method-assign]
        for key in ("one", "new", "two"):
            self.assertEqual(leader.ask("PUT", f"/v1/kv/{key}", "x").status, 200)
        cluster.advance(5.0)
        answer = old.ask("GET", "/v1/kv/?keys&stale")
        self.assertEqual(answer.json(), ["one"])
        self.assertGreater(int(answer.headers["x-consul-lastcontact"]), 4000)
        self.assertEqual(old.ask("GET", "/v1/kv/?keys").json(), ["new", "one", "two"])
        self.assertEqual(old.ask("PUT", "/v1/kv/three", "x").status, 200)
        for one in cluster.servers:
            if one is not old:
                one.kill()
        cluster.advance(30.0)
        refused = old.ask("GET", "/v1/kv/one")
        self.assertEqual(refused.status, 500)
        self.assertIn("No cluster leader: log entry ", refused.text)
        self.assertIn("needs a newer release of txconsul", refused.text)
        for one in cluster.servers:
            if one.is_up:
                one.kill()
            one.start()
        cluster.advance(30.0)
        self.assertEqual(old.ask("GET", "/v1/kv/?keys&stale").json(), ["new", "one", "three", "two"])
