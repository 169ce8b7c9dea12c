"""The certificates of secured agents over time."""

from functools import partial

from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.internet.error import ConnectionRefusedError

from tests import slow
from tests.agent.secure.invited import DAY, InvitedTestCase
from txconsul.agent.listeners.grpc_tls import GRPCTLSPort
from txconsul.agent.secure.given_invitation import read_invitation
from txconsul.connect.ca.agents_authority import new_gossip_key, with_new_root
from txconsul.errors import DiskFull
from txconsul.net.dialing import factory_for
from txconsul.net.tls.certificates import Identity, certificates
from txconsul.net.tls.client import ClientTLS
from txconsul.net.tls.transport import TLSTransport
from txconsul.storage.disk_thread import Inline
from txconsul.testing.contracts.streams import Collector
from txconsul.testing.memory_agent import BEGAN_UTC


class FullDisk(dict):
    is_full = True

    def __setitem__(self, name, data):
        if self.is_full:
            raise DiskFull("no space")
        super().__setitem__(name, data)


@slow
class RenewalTests(InvitedTestCase):
    def step_clocks(self, days):
        for agent in self.cluster.agents.values():
            agent.wall_offset += days * DAY

    def days_left(self, agent):
        """By the agent's metric."""
        gauges = self.ask(agent, "GET", "agent/metrics?format=prometheus").body.decode().splitlines()
        (line,) = [line for line in gauges if line.startswith("consul_agent_tls_cert_expiry")]
        return round(float(line.split()[-1]) / DAY)

    def test_running(self) -> None:
        """Certificates are renewed after a third of their life, and after jumps of the clock in both directions."""
        telemetry = {"prometheus_retention_time": "1m", "disable_hostname": True}
        cluster = self.create(clients=1, configuration={"telemetry": telemetry}).start()
        for days, left in ((9, 21), (2, 30), (400, 30), (-200, 30)):
            self.step_clocks(days)
            cluster.advance(12)
            self.assertEqual([self.days_left(agent) for agent in cluster.agents.values()], [left, left], days)
        self.server.agent.delegate.port.port.stop()
        self.assert_works(cluster["client1"])
        self.assertEqual(self.lines("certificate expires"), [])

    @slow
    def test_wholeCluster(self) -> None:
        """A cluster that was off for longer than its certificates last comes back, and the doctor finds nothing."""
        cluster = self.create(3, 1).start()
        for agent in cluster.agents.values():
            agent.kill(silent=True)
            agent.invitation = ""
        self.step_clocks(100)
        for agent in reversed(cluster.agents.values()):
            agent.start()
        self.assert_works(*cluster.agents.values())
        cluster.advance(30)  # the client's first reports were refused, and it repeats them after 15 s
        self.assertEqual(self.findings(cluster["client1"]), "")

    @slow
    def test_movedServers(self) -> None:
        """After expiry, an agent finds moved servers by retry_join, or by the name in its first or a new invitation."""
        cluster = self.create(clients=3)
        self.server.start()
        cluster.until(lambda: bool(cluster.management_token))
        by_join, by_name, by_invitation = cluster.clients
        by_name.invitation = cluster.invite(Addresses=["server1:8300"])
        cluster.start()
        for agent in cluster.agents.values():
            agent.kill()
            agent.invitation = ""
        self.step_clocks(40)
        self.server.start("10.0.0.99")
        self.assert_works(self.server)
        by_join.configuration["retry_join"] = ["server1"]
        by_invitation.invitation = cluster.invite()
        for number, client in enumerate(cluster.clients):
            client.start(f"10.0.1.{50 + number}")
        self.assert_works(*cluster.clients, seconds=60)
        self.assertEqual([server.rpc for server in by_join.agent.secured.credentials.servers], ["10.0.0.99:8300"])

    @slow
    def test_missedChanges(self) -> None:
        """A server and a client agent come back after expiry, two new roots without the old, and new gossip keys."""
        cluster = self.create(3, 1, configuration={"transports": {"lan": "tls"}}).start()
        absent = [cluster["server3"], cluster["client1"]]
        for agent in absent:
            agent.kill()
        self.step_clocks(40)
        cluster.advance(6)
        writer = cluster.leader().agent.server.context.secure
        changed = writer.cluster
        for _ in range(2):
            changed = with_new_root(changed, writer.now(), writer.entropy)
        authority = replace(changed.authority, roots=changed.authority.roots[-1:])
        changed = replace(changed, authority=authority, lan_keys=(new_gossip_key(writer.entropy),))
        cluster.result(writer.exclusively(partial(writer.put, changed)))
        cluster.advance(1)
        for agent in absent:
            agent.start()
        self.assert_works(*absent)
        for agent in absent:
            self.assertEqual(agent.files["secure/ca.pem"].decode(), authority.roots[0])
        cluster.until(lambda: absent[0].agent.secured.can_sign, 10)

    def exchange(self, agent, port, request):
        """Send bytes with TLS, and return the response. It is empty if the agent's certificate is not valid."""
        cluster, peer = self.cluster, Collector()
        trusted = Identity(trusted=certificates(agent.files["secure/ca.pem"]))
        tls = ClientTLS(trusted, now=BEGAN_UTC + cluster.clock.now + agent.wall_offset).creator(agent.address)
        factory = factory_for(partial(TLSTransport, tls, peer, is_client=True))
        cluster.result(cluster.client.connect(f"tcp:{agent.address}:{port}", factory))
        peer.transport.write(request)
        cluster.advance(0.1)
        return bytes(peer.data)

    def test_https(self) -> None:
        """Other machines get the API and the UI only by HTTPS, with the newest certificate and without their own."""
        cluster = self.create(clients=1, configuration={"ui_config": {"enabled": True}}).start()
        self.step_clocks(40)
        cluster.advance(6)
        for agent in cluster.agents.values():
            for port in (8500, 8502):
                plain = cluster.client.connect(f"tcp:{agent.address}:{port}", factory_for(Collector))
                self.assertRaises(ConnectionRefusedError, cluster.result, plain)
            self.assertEqual(self.exchange(agent, 8501, b"GET /ui/ HTTP/1.1\r\nHost: a\r\n\r\n")[:12], b"HTTP/1.1 200")

    def test_whilePortOpens(self) -> None:
        """Envoys get a certificate that was renewed while their port was being opened."""
        settings = {"ports": {"grpc_tls": 8503}, "tls": {"grpc": {"use_auto_cert": True}}}
        cluster = self.create(clients=1, configuration=settings).start()
        client, opened, serve = cluster["client1"], Deferred(), GRPCTLSPort.serve_envoys

        async def serve_later(*arguments):
            await opened
            await serve(*arguments)

        self.patch(GRPCTLSPort, "serve_envoys", serve_later)
        client.kill()
        client.start()
        cluster.advance(1)
        first = client.agent.secured.certificate
        self.step_clocks(40)
        cluster.until(lambda: client.agent.secured.certificate != first, 60)
        cluster.advance(1)
        opened.callback(None)
        cluster.advance(1)
        self.assertTrue(self.exchange(client, 8503, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"))

    @slow
    def test_hangingInvitationFile(self) -> None:
        """After a failed attempt, the renewal does not wait for the invitation's disk, and asks it only once."""
        cluster = self.create(clients=1).start()
        client, run, reads = cluster["client1"], Inline.run, []

        def hang(worker, work, *arguments):
            if work is not read_invitation:
                return run(worker, work, *arguments)
            reads.append(Deferred())
            return reads[-1]

        self.patch(Inline, "run", hang)
        self.server.kill()
        self.step_clocks(11)
        cluster.advance(15)
        self.assertEqual(len(reads), 1)
        self.server.start()
        cluster.until(lambda: not client.agent.secured.is_due, 120)

    def test_failing(self) -> None:
        """
        With a full disk, a renewed certificate is still used, and the doctor reports the error until there is room. The
        doctor also reports a renewal that is refused because the agent's token was deleted.
        """
        cluster = self.create(clients=1)
        client = cluster["client1"]
        client.files = FullDisk()
        client.files.is_full = False
        cluster.start()
        client.files.is_full = True
        self.step_clocks(11)
        cluster.advance(25)
        self.assertFalse(client.agent.secured.is_due)
        self.assertRegex(self.findings(client), "Renewal of the agent's certificate.*no space")
        client.files.is_full = False
        cluster.advance(6)
        self.assertNotIn("Renewal of the agent's", self.findings(client))
        writer = self.server.agent.server.context.secure
        cluster.result(writer.exclusively(lambda: writer.delete_tokens([writer.state.agent("client1").token_accessor])))
        self.step_clocks(11)
        cluster.advance(25)
        self.assertRegex(self.findings(client), "Renewal of the agent's certificate.*was deleted")
        self.assertEqual(len(self.lines("was deleted: invite it again")), 2)  # once at each end
