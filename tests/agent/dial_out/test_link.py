"""The link with datacenters that only dial out, in memory."""

from twisted.logger import capturedLogs, formatEvent

from simulation.agents_tls import certificate_files
from tests import slow
from tests.agent.dial_out.links import LinkTestCase, connected, control_connections, dial_out_of, links_of
from tests.net.protocols import Sides
from tests.transports.proxy.fake_proxy import FakeProxy
from tests.transports.wrappers import SinglePortEncoding
from txconsul.agent.dial_out import accepting, connections
from txconsul.agent.dial_out.messages import Hello, Packet, Refusal, Welcome, encode_message
from txconsul.agent.dial_out.targets import LinkTarget
from txconsul.rpc.server_port_protocols import FirstByte
from txconsul.testing import MemoryCluster

VERIFIED = dict.fromkeys(("verify_incoming", "verify_outgoing", "verify_server_hostname"), True)
SHOP = LinkTarget("dc2", "dc2-server1")


class OpenClusterTests(LinkTestCase):
    def test_withoutTLS(self):
        """A server that verifies no certificates closes a control connection without a byte."""
        with MemoryCluster() as cluster:
            caller = cluster.result(cluster.client.connect("tcp:10.0.0.1:8300", Sides()))
            caller.transport.write(bytes([FirstByte.CONTROL]) + encode_message(Hello("dc1", "client")))
            cluster.advance(0.1)
            self.assertEqual((caller.data, caller.reason is not None), (b"", True))

    @slow
    def test_paysNothing(self):
        """Without a closed site, no agent opens a control connection, even if its services call other datacenters."""
        cluster = self.federate(2, 2, 1)
        dial_out_of(cluster["client1"]).ask_servers()
        cluster.advance(5)
        self.assertEqual(dial_out_of(cluster["client1"]).relayed, frozenset())
        self.assertEqual(
            {(control_connections(one), dial_out_of(one).status().servers) for one in cluster.servers}, {(0, ())}
        )


@slow
class ControlAdmissionTests(LinkTestCase):
    def setUp(self):
        self.start_sites(clients=1)
        self.office, self.shop = self.cluster["server1"], self.cluster["dc2-server1"]

    def test_certificateDecides(self):
        """An agent is accepted only with the datacenter of its certificate."""
        for agent, own in ((self.shop, "dc2"), (self.cluster["client1"], "dc1")):
            for datacenter in ("dc1", "dc2", "dc3", ""):
                response = self.say(agent, self.office, Hello(datacenter, "new"))[0]
                self.assertIsInstance(response, Welcome if datacenter == own else Refusal, (agent, datacenter))

    def test_bounds(self):
        """One control connection too many is refused, from a site and from the server's own datacenter."""
        self.patch(accepting, "SITE_CONTROLS_MAX", 1)
        self.patch(accepting, "OWN_CONTROLS_MAX", 0)
        for agent, datacenter in ((self.shop, "dc2"), (self.cluster["client1"], "dc1")):
            (response,) = self.say(agent, self.office, Hello(datacenter, "new"))
            self.assertIn("control connections from", response.error)

    def test_packetForFormerAddress(self):
        """A packet reaches gossip only if it names the server's present address."""
        received, wan = [], self.office.agent._cluster.pools.wan
        wan.receive_packet = lambda data, sender: received.append(data)
        packets = [
            Packet(LinkTarget("dc1", "server1"), f"{host}:8302", host.encode()) for host in ("10.0.0.9", "10.0.0.1")
        ]
        self.say(self.shop, self.office, Hello("dc2", "new"), *packets)
        self.assertEqual([data for data in received if data.startswith(b"10.")], [b"10.0.0.1"])

    def test_idleClientAgent(self):
        """A client agent closes its control connection when it has not needed it for a while, and dials again."""
        self.patch(connections, "IDLE_SECONDS", 5.0)
        client = dial_out_of(self.cluster["client1"])
        for _ in range(2):
            for _ in range(2):
                client.ask_servers()
                self.cluster.advance(4)
            self.assertEqual((client.relayed, control_connections(self.office)), ({"dc2"}, 2))
            self.cluster.advance(2)
            self.assertEqual((client.relayed, control_connections(self.office)), (None, 1))


@slow
class LinkFaultTests(LinkTestCase):
    def test_forgottenConnections(self):
        """When a NAT forgets its connections, all that the control connection has opened are aborted."""
        cluster = self.start_sites()
        side = self.connect(cluster["server1"], SHOP)
        cluster.wire.forget(["server1"], ["dc2-server1"])
        cluster.advance(9)
        self.assertIsNotNone(side.reason)
        self.wait_until(lambda: self.statuses("dc1", "dc2") == {200}, 1)

    def test_addressesAreNeverDialed(self):
        """No packet and no connection goes to the address of a closed site, also while it is cut off."""
        cluster, attempts = self.start_sites(2), []
        is_blocked = cluster.wire.is_blocked
        cluster.wire.is_blocked = lambda *route: is_blocked(*route) and not attempts.append(route)
        cluster.advance(10)
        self.kill("dc2")
        cluster["dc2-server1"].start()
        self.wait_for_links("dc1", "dc2", "dc3")
        self.assertEqual(attempts, [])

    def test_idleSitesDoNotCallEachOther(self):
        """Idle closed sites keep no connection with each other."""
        cluster = self.federate(3, dial_out=["dc2", "dc3"])
        cluster.advance(30)
        asked, ways = [], dial_out_of(cluster["server1"]).ways
        serve_here = ways.serve_here
        ways.serve_here = lambda caller, target: asked.append(target) or serve_here(caller, target)
        cluster.advance(240)
        self.assertLessEqual(len(asked), 8)  # gossip exchanges its state once in a minute

    def test_threeServersEach(self):
        """With three servers on each side, the link works within ten seconds after a kill and after a cut."""
        cluster = self.start_sites(servers=3)

        def all_write():
            servers = [server for server in cluster.servers if server.is_up]
            return all(self.writes(one, datacenter) for one in servers for datacenter in ("dc1", "dc2"))

        for datacenter in ("dc1", "dc2"):
            leader = cluster.leader(datacenter)
            leader.kill()
            self.wait_until(all_write, 10)
            leader.start()
            self.wait_until(lambda: len(connected(leader)) == 3 and all_write(), 10)  # noqa: B023
        self.cut_off("dc2")
        cluster.advance(45)
        cluster.mend()
        began = cluster.clock.now
        self.wait_until(all_write, 10)
        self.assertLess(cluster.clock.now - began, 10)

    def test_unreachableOpenServer(self):
        """An open server that a site cannot reach uses the other servers of its datacenter."""
        cluster = self.federate(2, 2, started=1, dial_out=["dc2"])
        far = cluster["server2"]
        cluster.part([far.name], [agent.name for agent in self.agents("dc2")])
        cluster.start()
        self.wait_until(lambda: self.writes(far, "dc2"))
        for _ in range(12):
            cluster.advance(5)
            self.assertTrue(self.writes(far, "dc2"))
            self.assertEqual({status for one in cluster.servers for status in self.wan_statuses(one).values()}, {1})
        self.assertEqual((connected(far), len(links_of(far))), (set(), 2))

    def test_olderOpenServer(self):
        """A site names the release that it needs if an open server does not know control connections."""
        cluster = self.start_sites()
        cluster["server1"].agent.delegate.port.port.dial_out = lambda connection: None
        dial_out_of(cluster["server1"]).ways.abort_all("a test")
        with capturedLogs() as events:
            cluster.advance(2)
        self.assertIn("It needs txconsul 0.18.0 or later", links_of(cluster["dc2-server1"])["server1"].error)
        self.assertIn("No control connection to server1 in dc1", "".join(map(formatEvent, events)))


@slow
class DistrustedSiteTests(LinkTestCase):
    def test_forgottenDatacenter(self):
        """The control connection of a forgotten datacenter ends with all that it has opened, and does not return."""
        cluster = self.start_sites()
        office = cluster["server1"]
        side = self.connect(office, SHOP)
        self.do("dc1", "DELETE", "operator/datacenter/dc2")
        cluster.advance(4)
        self.assertEqual((side.reason is not None, control_connections(office)), (True, 0))

    def test_removedServer(self):
        """The control connection of a removed server ends at the other site, although that server knows nothing."""
        cluster = self.start_sites()
        removed, _ = cluster.add(datacenter="dc2"), cluster.add(datacenter="dc2")
        cluster.start()
        self.wait_until(lambda: removed.name in connected(cluster["server1"]))
        cluster.part([removed.name], [agent.name for agent in self.agents("dc2") if agent is not removed])
        self.do("dc2", "DELETE", f"operator/agent/{removed.name}?force")
        self.wait_until(lambda: not connected(removed), 15)

    def test_rotations(self):
        """Two closed datacenters follow each other's new roots and the WAN's new key, without their idle exchange."""
        cluster = self.start_sites(2)
        keys = self.stored("dc1").wan_keys
        self.do("dc1", "PUT", "operator/keyring/rotation")
        for name in ("dc2", "dc1", "dc3"):
            self.do(name, "PUT", "operator/authority/rotate?distrust")
            cluster.advance(40)
            self.assertEqual(self.statuses("dc1", "dc2", "dc3"), {200})
        self.assertEqual(self.known("dc2")["dc3"].authority.roots, self.stored("dc3").authority.roots)
        self.assertNotEqual(self.stored("dc3").wan_keys, keys)
        self.assertEqual([self.findings(name) for name in ("dc1", "dc2", "dc3")], [[], [], []])


@slow
class LinkSettingsTests(LinkTestCase):
    def make(self, **options):
        self.cluster = cluster = MemoryCluster(datacenters=["dc1", "dc2"], dial_out=["dc2"], **options)
        self.addCleanup(lambda: [agent.kill() for agent in cluster.agents.values()])
        return cluster["server1"], cluster["dc2-server1"]

    def assertLinked(self):
        """After the start, both sites write to each other, and gossip's probes succeed."""
        self.cluster.start()
        self.wait_for_links("dc1", "dc2")
        with capturedLogs() as events:
            self.cluster.advance(20)
        self.assertEqual([text for text in map(formatEvent, events) if "Member" in text or "uspect" in text], [])
        self.assertEqual({status for one in self.cluster.servers for status in self.wan_statuses(one).values()}, {1})

    def with_files(self, **office_settings):
        agents = office, _ = self.make()
        for agent in agents:
            files = certificate_files((agent.configuration["datacenter"],))
            agent.configuration["tls"] = {"internal_rpc": files | VERIFIED}
        office.configuration["tls"]["internal_rpc"] |= office_settings
        return agents

    def test_ipv6(self):
        """The link works with IPv6 addresses."""
        for number, agent in enumerate(self.make(secure=True), 1):
            agent.address = f"fd00::{number}"
        self.assertLinked()

    def test_singlePort(self):
        """With a transport that has a single port, nothing goes to the server port."""
        self.make(secure=True, plugins=[SinglePortEncoding()], configuration={"transports": {"wan": "single"}})
        self.cluster.wire.block("dc2-server1", "server1", "TCP", 8300)
        self.assertLinked()

    def test_proxy(self):
        """A site that reaches only a proxy opens all its connections there."""
        office, shop = self.make(secure=True)
        office.configuration["transports"] = {"wan": "tls"}
        shop.configuration["transports"] = {"wan": "proxy url=http://proxy:3128"}
        FakeProxy(self.cluster.wire)
        self.cluster.part([office.name], [shop.name])
        self.assertLinked()

    def test_certificateFiles(self):
        """The link works with certificates from files, until a reload removes their authority."""
        office, _ = self.with_files()
        self.assertLinked()
        foreign = certificate_files(("dc1",), "foreign")
        office.configuration["tls"]["internal_rpc"]["ca_file"] = foreign["cert_file"]
        self.do("dc1", "PUT", "agent/reload")
        self.cluster.advance(5)
        self.assertEqual(control_connections(office), 0)

    def test_restartedOffice(self):
        """An open server that has restarted, and has no stored list of sites, joins the site that dials it."""
        office, _ = self.with_files()
        self.assertLinked()
        self.restart("dc1")
        self.wait_until(lambda: connected(office), 5)
        self.cluster.advance(1)
        self.assertEqual(self.wan_statuses(office).get("dc2-server1.dc2"), 1)

    def test_officeWithoutHostnames(self):
        """An open server without C{verify_server_hostname} refuses a site, and names that setting."""
        office, shop = self.with_files(verify_server_hostname=False)
        for agent in (office, shop):
            agent.start()
        self.cluster.advance(10)
        self.assertIn("needs verify_server_hostname", links_of(shop)["server1"].error)
