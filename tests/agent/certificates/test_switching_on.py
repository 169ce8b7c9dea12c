"""A reload that turns C{verify_outgoing} on replaces the open connections, and no request fails."""

from typing import Any

from twisted.internet.protocol import Factory, Protocol
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.certificates.issued import SERVER, Files
from txconsul.api.methods import peering
from txconsul.api.rpc.grpc_calls import GRPCCalls
from txconsul.errors import CallLost
from txconsul.metrics.metrics import Metrics
from txconsul.net.memory import Conditions
from txconsul.net.memory.stream import MemoryStream
from txconsul.net.tls.client import ClientTLS
from txconsul.records.peering import PeeringGenerateTokenRequest, PeeringQuery
from txconsul.rpc.dialer import Dialer, Peer
from txconsul.testing import MemoryCluster
from txconsul.testing.memory_agent import MemoryAgent

SERVICE = {"Node": "outside", "Address": "192.0.2.1", "Service": {"Service": "web", "Tags": ["first-secret"]}}


@slow
class ReloadTests(Files):
    """Servers accept connections with and without TLS. The bytes at their server ports are recorded."""

    def start(self, servers: int, clients: int, **options: Any) -> MemoryCluster:
        self.sent: dict[MemoryStream, bytearray] = {}
        write = MemoryStream.write

        def record(stream: Any, data: bytes) -> None:
            if 8300 in (stream.getPeer().port, stream.getHost().port):
                self.sent.setdefault(stream, bytearray()).extend(data)
            write(stream, data)

        self.patch(MemoryStream, "write", record)
        self.cluster = cluster = MemoryCluster(servers, clients, **options)
        self.reconfigure()
        cluster.start()
        self.addCleanup(cluster.stop)
        cluster.advance(5)
        return cluster

    def reconfigure(self, **settings: bool) -> None:
        for agent in self.cluster.agents.values():
            agent.configuration["tls"] = {"internal_rpc": {**self.files(SERVER), **settings}}

    def reload(self, **settings: bool) -> None:
        """Reload all agents at once."""
        self.reconfigure(**settings)
        for agent in self.cluster.agents.values():
            assert agent.agent is not None
            self.cluster.result(agent.agent.reloading.reload())

    def was_readable(self, text: str) -> bool:
        return any(text.encode() in data for data in self.sent.values())

    def open_streams(self) -> set[MemoryStream]:
        return {stream for stream in self.sent if not stream.is_lost}

    def watch(self, agent: MemoryAgent, target: str) -> Any:
        """Start a blocking query, and let it wait for longer than requests are held."""
        index = agent.ask("GET", target).headers["x-consul-index"]
        response = agent.request("GET", f"{target}&index={index}")
        self.cluster.advance(10)
        self.assertNoResult(response)
        return response

    def check_watches(self, reader: MemoryAgent, writer: MemoryAgent, query: str = "stale") -> None:
        """A watch of a key and a subscription get the next change, which does not cross the network readably."""
        writer.ask("PUT", "/v1/catalog/register", SERVICE)
        writer.ask("PUT", "/v1/kv/a", "first")
        self.cluster.advance(1)
        watches = [self.watch(reader, f"/v1/{path}&{query}") for path in ("kv/a?raw", "health/service/web?pretty")]
        self.assertTrue(self.was_readable("first-secret"))
        before = self.open_streams()
        self.reload(verify_outgoing=True)
        self.cluster.advance(2)
        self.assertEqual(before & self.open_streams(), set())
        writer.ask("PUT", "/v1/catalog/register", SERVICE | {"Service": {"Service": "web", "Tags": ["next-secret"]}})
        writer.ask("PUT", "/v1/kv/a", "next-secret")
        for watch in watches:
            self.assertIn("next-secret", self.cluster.result(watch, 5).text)
        self.assertFalse(self.was_readable("next-secret"))

    def test_datacenter(self) -> None:
        """Calls, subscriptions and Raft move to connections with TLS."""
        client = self.start(3, 1)["client1"]
        self.check_watches(client, client)

    def test_otherDatacenter(self) -> None:
        """Watches of another datacenter move to connections with TLS, also if it has only one server."""
        cluster = self.start(1, 0, datacenters=("dc1", "dc2"))
        self.check_watches(cluster["server1"], cluster["dc2-server1"], "dc=dc2")

    def test_writes(self) -> None:
        """
        Writes that are under way while a reload turns C{verify_outgoing} on all succeed, and the leader stays the same.
        """
        cluster = self.start(3, 1, conditions=Conditions(delay=0.02))
        leader, writes = cluster.leader(), []
        for number in range(40):
            writes += [agent.request("PUT", f"/v1/kv/{agent.name}{number}?cas=0") for agent in cluster.agents.values()]
            cluster.advance(0.01)
            if number == 20:
                self.reload(verify_outgoing=True)
        self.assertEqual({cluster.result(write, 5).text for write in writes}, {"true"})
        self.assertIs(cluster.leader(), leader)

    def test_otherReloads(self) -> None:
        """A reload closes nothing if the setting stays off, stays on, or is turned off."""
        client = self.start(2, 1)["client1"]
        for before, after in (False, False), (True, True), (True, False):
            self.reload(verify_outgoing=before)
            self.watch(client, "/v1/kv/a?raw").addErrback(lambda _: None)
            streams = self.open_streams()
            self.reload(verify_outgoing=after)
            self.cluster.advance(1)
            self.assertEqual(streams - self.open_streams(), set())


class ConsulCallsTests(SynchronousTestCase):
    """The calls that Consul's servers offer only by gRPC."""

    def test_onlyReadsEnd(self) -> None:
        """
        When TLS is turned on, a pending gRPC read fails with L{CallLost} so that it can be repeated, while a pending
        write keeps waiting.
        """
        cluster, settings = MemoryCluster(0), {}
        cluster.result(cluster.wire.host("consul", "10.9.0.1").listen("tcp:8300", Factory.forProtocol(Protocol)))
        dialer, peer = Dialer(cluster.client, settings.get), Peer("consul", "10.9.0.1:8300", "dc1")
        calls = GRPCCalls(dialer, cluster.clock, Metrics())
        read = calls.call(peer, peering.list_.name, PeeringQuery(), "", 60)
        write = calls.call(peer, peering.generate_token.name, PeeringGenerateTokenRequest(), "", 60)
        cluster.advance(0.1)
        settings["dc1"] = ClientTLS(verify=False).creator(None)
        dialer.on_settings_changed()
        self.failureResultOf(read, CallLost)
        self.assertNoResult(write)
        calls.close()
        self.failureResultOf(write, CallLost)
