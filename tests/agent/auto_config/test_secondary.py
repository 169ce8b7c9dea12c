"""C{auto_config} in a secondary datacenter, which is federated through mesh gateways."""

from simulation.agents_tls import openssl_time
from tests import slow
from tests.agent.auto_config.intro_tokens import authorization, intro_token
from tests.agent.certificates.issued import BEHIND
from tests.rpc.connections import disconnect
from tests.transports.mesh_gateway.datacenters import FederationTestCase, datacenter_of
from txconsul.testing.memory_agent import BEGAN_UTC


class SecondaryTests(FederationTestCase):
    @slow
    def test_configured(self) -> None:
        """The client gets a local token, and a certificate that is renewed when the primary has a new root."""
        self.prepare(servers=1, clients=1)
        cluster = self.cluster
        for agent in cluster.agents.values():
            agent.wall_offset = openssl_time() - BEHIND - BEGAN_UTC - cluster.clock.now
        primary, secondary = cluster.servers
        client = next(one for one in cluster.agents.values() if not one.is_server and datacenter_of(one) == "dc2")
        secondary.configuration["auto_config"] = authorization()
        self.federate()
        client.kill()
        name = client.node_name
        settings = {"enabled": True, "intro_token": intro_token(name), "server_addresses": [secondary.address]}
        client.configuration = {
            "server": False,
            "datacenter": "dc2",
            "node_meta": {"rack": "7"},
            "tls": {"internal_rpc": {**self.files(), "verify_outgoing": True}},
            "auto_config": settings,
        }
        cluster.advance(10)
        client.start()
        cluster.advance(20)
        node = self.ask(secondary, "GET", f"catalog/node/{name}").json()
        self.assertEqual(node["Node"]["Meta"]["rack"], "7")
        assert client.agent is not None
        self.assertEqual(client.agent.reloading.current.primary_datacenter, "dc1")
        token = self.ask(client, "GET", "acl/token/self", token=client.agent.tokens.agent).json()
        self.assertEqual((token["Local"], token["NodeIdentities"]), (True, [{"NodeName": name, "Datacenter": "dc2"}]))

        tls = client.agent.tls
        first = tls.certificate
        self.ask(primary, "PUT", "connect/ca/configuration", {"Provider": "consul", "Config": {"PrivateKeyBits": 384}})
        self.until(lambda: tls.certificate != first)
        for peer in client.agent.routing.calls.peers:
            disconnect(client.agent.routing.calls, peer)
        self.ask(client, "PUT", "kv/a?dc=dc1", "x")
