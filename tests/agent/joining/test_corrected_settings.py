"""Whatever an agent has stored, it finds servers that have moved once its configuration names them."""

from twisted.internet.defer import succeed
from zope.interface import implementer

from tests import slow
from tests.agent.auto_config.datacenter import GOSSIP_KEY, DatacenterTestCase
from tests.agent.auto_config.intro_tokens import intro_token
from tests.agent.certificates.issued import CLIENT, VERIFIED
from tests.agent.cluster.gossip_files import keep_gossip_files
from tests.agent.cluster.job_statuses import statuses
from tests.transports.mesh_gateway.datacenters import GATEWAY_PORT, FederationTestCase
from txconsul.interfaces import IAddressProvider
from txconsul.testing import MemoryCluster

OLD, NEW = "10.0.0.1", "10.0.0.99"


@implementer(IAddressProvider)
class Tagged:
    """A cloud in which each tag is the address of its server."""

    name = "tagged"

    def addresses(self, settings, network):
        return succeed([settings["tag"]])


@slow
class CorrectedAddressTests(DatacenterTestCase):
    """The old address is silent, and is in the agent's snapshot. The moved server does not know the agent."""

    def correct(self, change, server_settings=()):
        """Move the server while the client is down, and call C{change} with the address before each of its starts."""
        keep_gossip_files(self, self.client)
        change(OLD)
        self.start()
        self.assert_registers("before")
        self.client.kill(silent=True)
        self.server.kill(silent=True)
        self.server.configuration.update(server_settings)
        self.server.start(NEW)
        self.cluster.until(self.cluster.leader)
        change(NEW)
        self.client.start()
        self.cluster.advance(10)
        self.assert_registers("after")
        self.cluster.advance(40)
        self.assertFalse(statuses(self.client)["retry_join", "LAN"].is_failing)

    def correct_retry_join(self, entry, **settings):
        self.create(plugins=(Tagged(),), auto_encrypt={"allow_tls": True})
        self.client.configuration = {
            "encrypt": GOSSIP_KEY,
            "server": False,
            "acl": {"enabled": True, "default_policy": "deny", "tokens": {"agent": "root"}},
            "tls": {"internal_rpc": {**self.files(CLIENT), **VERIFIED}},
            **settings,
        }
        self.correct(lambda address: self.client.configuration.update(retry_join=[entry.format(address)]))

    def test_retryJoin(self):
        """
        A client agent that restarts with a moved server's new address in C{retry_join} finds that server and can
        register.
        """
        self.correct_retry_join("{}")

    def test_cloud(self):
        """
        A client agent that restarts with a corrected cloud auto-join entry finds the moved server and can register.
        """
        self.correct_retry_join("provider=tagged tag={}")

    @slow
    def test_autoEncrypt(self):
        """
        A client agent with C{auto_encrypt} finds a moved server after a restart with the new address in C{retry_join}.
        """
        tls = {"internal_rpc": {**self.files(), "verify_outgoing": True}}
        self.correct_retry_join("{}", tls=tls, auto_encrypt={"tls": True})

    @slow
    def test_autoConfig(self):
        """
        A client agent with C{auto_config} finds a moved server after a restart with the new address in
        C{server_addresses}, although its intro token is no longer valid.
        """
        self.create()
        tokens = {OLD: intro_token("client1"), NEW: "expired"}
        self.correct(lambda address: self.settings.update(server_addresses=[address], intro_token=tokens[address]))

    @slow
    def test_autoConfigWithAnotherPort(self):
        """
        A client agent with C{auto_config} finds a moved server that has also changed its gossip port, and no second
        token is created for the agent.
        """
        self.create()
        self.correct(lambda address: self.settings.update(server_addresses=[address]), {"ports": {"serf_lan": 9301}})
        self.assertEqual(len(self.node_tokens()), 1)

    @slow
    def test_autoConfigReloaded(self):
        """
        A running client agent with C{auto_config} finds a moved server after a reload with the new C{server_addresses}.
        """
        self.create()
        self.settings["server_addresses"] = [OLD]
        self.start()
        self.server.kill(silent=True)
        self.server.start(NEW)
        self.cluster.advance(60)
        self.settings["server_addresses"] = [NEW]
        self.cluster.result(self.client.agent.reloading.reload())
        self.cluster.advance(10)
        self.assert_registers()

    def test_wan(self):
        """
        A secondary datacenter's server can write to the moved primary after a restart with the new address in
        C{retry_join_wan}.
        """
        with MemoryCluster(datacenters=("dc1", "dc2")) as cluster:
            primary, secondary = cluster.servers
            secondary.kill()
            keep_gossip_files(self, secondary)
            for address in (OLD, NEW):
                primary.kill(silent=True)
                secondary.kill(silent=True)
                secondary.configuration["retry_join_wan"] = [address]
                primary.start(address)
                secondary.start()
                cluster.advance(10)
                self.assertEqual(secondary.ask("PUT", "/v1/kv/key?dc=dc1", address).status, 200)

    def test_forgotten(self):
        """Once an agent has found servers, it marks an absent member of its gossip snapshot as not alive."""
        with MemoryCluster(1, 1) as cluster:
            client = cluster["client1"]
            client.kill()
            snapshot = keep_gossip_files(self, client) / "local.snapshot"
            snapshot.write_text("alive: gone 10.0.0.50:8301\n")
            client.start()
            cluster.advance(5)
            self.assertIn("not-alive: gone\n", snapshot.read_text())


@slow
class GossipOverTLSTests(DatacenterTestCase):
    def test_restartedServer(self):
        """
        With gossip over TLS, a server that restarts at a new address has rejoined its client agent 0.2 seconds after it
        becomes the leader, although gossip started before the log was applied.
        """
        self.create(transports={"lan": "tls"}, auto_encrypt={"allow_tls": True})
        self.client.configuration = {
            "encrypt": GOSSIP_KEY,
            "server": False,
            "transports": {"lan": "tls"},
            "retry_join": [OLD],
            "retry_interval": "1h",
            "auto_encrypt": {"tls": True},
            "acl": {"enabled": True, "tokens": {"agent": "root"}},
            "tls": {"internal_rpc": {**self.files(), "verify_outgoing": True}},
        }
        keep_gossip_files(self, self.server)
        self.start()
        self.server.kill()
        self.cluster.advance(60)
        self.server.disk.sync_seconds = lambda: 0.1  # so that gossip starts before the log is applied
        self.server.start(NEW)
        self.cluster.until(self.cluster.leader)
        self.cluster.advance(0.2)
        self.assertEqual(len(self.server.agent.pools.lan.core.members), 2)


@slow
class CorrectedGatewayTests(FederationTestCase):
    def test_primaryGateways(self):
        """
        A secondary datacenter reaches the primary after a restart with a new address in C{primary_gateways}, although
        the only gateway that it has stored no longer responds.
        """
        self.prepare(servers=1)
        self.federate()
        secondary = self.server_of("dc2")
        self.cluster.advance(5)
        secondary.kill()
        self.kill_gateway("dc1-gateway1", silent=True)
        self.kill_gateway("dc2-gateway1")
        self.add_gateway("dc1", 2)
        secondary.configuration["primary_gateways"] = [f"10.9.1.2:{GATEWAY_PORT}"]
        secondary.start()
        self.until(lambda: self.can_write("dc2", "dc1"), 30)
