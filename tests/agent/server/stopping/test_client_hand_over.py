"""A server that stops sends its client agents to the other servers a few at a time."""

from twisted.internet.defer import succeed
from twisted.internet.task import deferLater
from twisted.logger import formatEvent, globalLogPublisher
from twisted.python.failure import Failure

from tests import slow
from tests.features.doctor.faults import FaultTestCase, SecuredFaultTestCase
from txconsul.agent.server.stopping import client_hand_over
from txconsul.errors import TxconsulError
from txconsul.net.remote_address import host_of
from txconsul.rpc.server_port_protocols import FirstByte

CLIENTS = 4


class HandOverCase:
    """Three servers. All client agents use the leader, C{server}, where each has a subscription and a lock."""

    def setUp(self):
        self.patch(client_hand_over, "AGENTS_AT_ONCE", CLIENTS - 1)
        self.patch(client_hand_over, "GROUP_SIZE", 1)
        self.log = []
        globalLogPublisher.addObserver(self.log.append)
        self.addCleanup(globalLogPublisher.removeObserver, self.log.append)

    def prepare(self, datacenters=("dc1",), **settings):
        self.start(3, CLIENTS, datacenters, **settings)
        self.cluster.advance(5)
        self.server = self.cluster.leader()
        self.others = [one for one in self.cluster.servers[:3] if one is not self.server]
        self.clients = [one for one in self.cluster.clients if one.configuration["datacenter"] == "dc1"]
        self.headers = {"X-Consul-Token": self.token}
        self.watches = []
        for client in self.clients:
            router = client.agent.routing.router
            router.prefer(router.at(f"{self.server.address}:8300"), router.at(f"{self.others[0].address}:8300"))
            session = self.do(client, "PUT", "session/create", {"TTL": "30s"})["ID"]
            self.do(client, "PUT", f"kv/lock/{client.name}?acquire={session}")
            index = client.ask("GET", "/v1/health/service/web", headers=self.headers).headers["x-consul-index"]
            self.watches.append(client.request("GET", f"/v1/health/service/web?index={index}", headers=self.headers))
        self.cluster.advance(1)
        self.assertEqual(self.subscribers(), CLIENTS)

    def subscribers(self):
        """Return the number of gRPC connections at the server."""
        connections = self.server.agent.delegate.port.port.connections if self.server.agent else ()
        return sum(one.kind == FirstByte.GRPC for one in connections)

    def keep_others_busy(self):
        """Let the other servers respond to each ping but the first as late as a server with a queue does."""
        routing, asked = self.server.agent.routing, set()
        stats = routing.stats

        def late(server):
            wait = deferLater(self.cluster.clock, 0.05) if server.name in asked else succeed(None)
            asked.add(server.name)
            return wait.addCallback(lambda _: stats(server))

        routing.stats = late

    def stop(self):
        """Stop the server, and return the seconds that this took."""
        started = self.cluster.clock.now
        self.cluster.result(self.server.stop())
        return self.cluster.clock.now - started

    def logged(self, start):
        return [line for line in map(formatEvent, self.log) if line.startswith(start)]

    def assertNoHandOver(self):
        self.assertEqual(self.logged("Sending the client agents"), [])


class CommonTests(HandOverCase):
    def test_paced(self):
        """The subscriptions end one group after the other, while the server still runs."""
        self.prepare()
        self.server.stop()
        counts = []
        self.cluster.until(lambda: counts.append(self.subscribers()) or not counts[-1])
        self.assertEqual((sorted(set(counts)), self.server.is_up), ([*range(CLIENTS + 1)], True))

    def test_requestsSucceed(self):
        """No write fails or is applied twice, each watch sees the next change, and each lock stays."""
        self.prepare()
        self.keep_others_busy()
        self.server.stop()
        writes = []
        while self.server.is_up:
            for client in self.clients:
                writes.append(client.request("PUT", f"/v1/kv/once/{len(writes)}?cas=0", b"", self.headers))
            self.cluster.advance(0.4)
        self.assertEqual({self.cluster.result(write).text.strip() for write in writes}, {"true"})
        service = {"Node": "outside", "Address": "10.9.9.9", "Service": {"Service": "web"}}
        self.do(self.others[0], "PUT", "catalog/register", service)
        self.assertEqual([len(self.cluster.result(watch, 1).json()) for watch in self.watches], [1] * CLIENTS)
        self.assertTrue(all(lock.get("Session") for lock in self.do(self.others[0], "GET", "kv/lock?recurse")))

    def test_otherDatacenter(self):
        """The server serves another datacenter and its own servers until the end."""
        self.prepare(("dc1", "dc2"))
        self.keep_others_busy()
        callers = [self.cluster["dc2-server1"].agent.routing, self.others[0].agent.routing]
        self.server.stop()
        for _ in range(8):
            self.cluster.advance(1)
            for routing in callers:
                stats = self.cluster.result(routing.stats(routing.router.find("dc1", f"{self.server.address}:8300")))
                self.assertLess(stats.last_contact, 3)


@slow
class SecuredTests(CommonTests, SecuredFaultTestCase):
    def test_sharedAddress(self):
        """Client agents are told apart, and from the servers, although all connections come from a server's address."""
        self.patch(client_hand_over, "host_of", lambda address: self.others[0].address)
        self.prepare()
        self.stop()
        self.assertEqual(self.logged("Sending")[0].rpartition(" ")[2], f"agents={CLIENTS}")


@slow
class PlainTests(CommonTests, FaultTestCase):
    def test_sharedAddress(self):
        """Client agents that share an address are counted one by one."""
        self.prepare()
        shared = {client.address: "10.9.9.9" for client in self.clients}
        self.patch(client_hand_over, "host_of", lambda address: shared.get(host_of(address), host_of(address)))
        self.stop()
        self.assertEqual(self.logged("Sending")[0].rpartition(" ")[2], f"agents={CLIENTS}")

    def test_newServer(self):
        """A server that joins during the hand-over is not mistaken for a client agent."""
        self.prepare()
        self.keep_others_busy()
        self.server.stop()
        new = self.cluster.add(server=True)
        new.configuration["tls"] = self.server.configuration["tls"]
        new.wall_offset = self.server.wall_offset
        self.cluster.advance(0.5)
        new.start()
        self.cluster.advance(4)
        routing = new.agent.routing
        stats = self.cluster.result(routing.stats(routing.router.find("dc1", f"{self.server.address}:8300")))
        self.assertLess(stats.last_contact, 3)

    def test_returningAgent(self):
        """An agent that was sent away and prefers the stopping server again gets its new subscription elsewhere."""
        self.prepare()
        self.keep_others_busy()
        self.server.stop()
        self.cluster.until(lambda: self.subscribers() == 0)
        for client in self.clients:
            router = client.agent.routing.router
            router.prefer(router.at(f"{self.server.address}:8300"), router.at(f"{self.others[0].address}:8300"))
            client.request("GET", "/v1/health/service/db?index=1&wait=1s", headers=self.headers)
        self.cluster.advance(0.3)
        self.assertEqual((self.server.is_up, self.subscribers()), (True, 0))

    def test_busyServers(self):
        """While the others are busy, the agents go as slowly as the bound of 15 s allows."""
        self.prepare()
        self.keep_others_busy()
        self.assertTrue(8 < self.stop() < 15)

    def test_logsProgress(self):
        """The log says for how many agents the server still waits."""
        self.prepare()
        self.keep_others_busy()
        self.stop()
        self.assertRegex(self.logged("Waiting for the other servers")[0], r"agents=[1-3]$")

    def test_logsOverload(self):
        """The log says how many agents had to go while the others were busy: all but the first group."""
        self.prepare()
        self.keep_others_busy()
        self.stop()
        self.assertEqual(self.logged("Sent the client"), ["Sent the client agents: agents=4 while_busy=3"])

    def test_logsNoOverload(self):
        """With idle servers, the log counts no agent as sent while they were busy."""
        self.prepare()
        self.stop()
        self.assertEqual(self.logged("Sent the client"), ["Sent the client agents: agents=4 while_busy=0"])

    def test_idleServers(self):
        """With idle servers, the hand-over adds little more than the time for the last calls."""
        self.prepare()
        self.assertLess(self.stop(), 2.5)

    def test_fewAgents(self):
        """With as many agents as can move at once, there is no hand-over."""
        self.patch(client_hand_over, "AGENTS_AT_ONCE", CLIENTS)
        self.prepare()
        self.stop()
        self.assertNoHandOver()

    def test_secondSignal(self):
        """A second signal ends the hand-over at once."""
        self.prepare()
        self.keep_others_busy()
        self.server.stop()
        self.cluster.advance(2)
        self.assertLess(self.stop(), 1.2)

    def test_leave(self):
        """A server that leaves hands no agents over."""
        self.prepare()
        self.do(self.server, "PUT", "agent/leave")
        self.cluster.until(lambda: not self.server.is_up)
        self.assertNoHandOver()

    def test_error(self):
        """A server that stops for an error hands no agents over."""
        self.prepare()
        self.server.kill = lambda: None  # a process stops after an error, but one in memory is killed
        self.server.agent._basic.failed(Failure(TxconsulError()))
        del self.server.kill
        self.stop()
        self.assertNoHandOver()

    def test_noOtherServer(self):
        """Without another running server, there is no hand-over, even before the leader has noticed that."""
        self.prepare()
        for other in self.others:
            other.kill()
        self.stop()
        self.assertNoHandOver()

    def test_hangingDisk(self):
        """A server whose disk hangs hands no agents over."""
        self.prepare()
        self.server.disk.sync_seconds = lambda: 60.0
        self.server.request("PUT", "/v1/kv/a", b"", self.headers).addErrback(lambda _: None)
        self.cluster.until(lambda: self.cluster.leader() in self.others)
        self.do(self.others[0], "PUT", "kv/b")
        self.cluster.advance(3.5)
        self.server.agent.delegate.clients.agents_at_once = 0  # some agents have left it by themselves
        self.stop()
        self.assertNoHandOver()

    def test_othersDie(self):
        """The hand-over ends when the last other server is gone."""
        self.prepare()
        self.keep_others_busy()
        self.server.stop()
        self.cluster.advance(1)
        for other in self.others:
            other.kill()
        self.cluster.until(lambda: not self.server.is_up, 3)

    def test_oneSilentServer(self):
        """A silent server delays the hand-over only once."""
        self.prepare()
        self.cluster.result(self.server.agent.server.consensus.transfer_leadership(self.others[0].node_id))
        self.cluster.advance(1)
        self.others[1].kill(silent=True)
        self.assertLess(self.stop(), 3.5)

    def test_noElection(self):
        """A server that hands its agents over does not take the leadership that it is offered."""
        self.prepare()
        self.keep_others_busy()
        self.server.stop()
        self.cluster.advance(1)
        transfer = self.cluster.leader().agent.server.consensus.transfer_leadership(self.server.node_id)
        self.assertRaises(TxconsulError, self.cluster.result, transfer)

    def test_stillLeader(self):
        """A leader whose first transfer has failed gives up its leadership after the hand-over."""
        self.prepare()
        consensus = self.server.agent.server.consensus
        transfers = iter([lambda: succeed(None), consensus.transfer_leadership])
        consensus.transfer_leadership = lambda: next(transfers)()
        self.stop()
        self.cluster.until(lambda: self.cluster.leader() in self.others, 0.2)

    def test_allStop(self):
        """All servers stop within the bound if they get the signal together."""
        self.prepare()
        for other in self.others:
            other.stop()
        self.assertLess(self.stop(), 15)
