"""DNS between secured datacenters."""

from tests import slow
from tests.agent.secure.federation import SecuredDatacentersTestCase
from tests.agent.stored.restarting import RestartingTestCase


@slow
class OtherDatacenterTests(SecuredDatacentersTestCase):
    resolve = RestartingTestCase.resolve

    def start(self, **configuration):
        self.federate(2, clients=1, **configuration)
        for number in (1, 2):
            node = {"Node": "n", "Address": f"10.9.9.{number}", "Service": {"Service": f"only{number}"}}
            self.do(f"dc{number}", "PUT", "catalog/register", node)

    def assertAnswers(self):
        for agent in self.cluster.agents.values():
            self.client = agent
            for number in (1, 2):
                self.assertEqual(self.resolve(f"only{number}.service.dc{number}"), [f"10.9.9.{number}"], agent.name)
                self.assertEqual(self.resolve(f"n.node.dc{number}"), [f"10.9.9.{number}"], agent.name)

    @slow
    def test_answers(self):
        """Each agent answers for each datacenter, also by a failover, and after the global token was deleted."""
        self.start()
        self.assertAnswers()
        query = {"Name": "near", "Service": {"Service": "only2", "Failover": {"Datacenters": ["dc2"]}}}
        self.do("dc1", "POST", "query", query)
        self.client = self.cluster["client1"]
        self.assertEqual(self.resolve("near.query"), ["10.9.9.2"])
        old = self.stored("dc1").global_dns_token
        accessor = self.ask("dc1", "GET", "acl/token/self", token=old).json()["AccessorID"]
        self.do("dc1", "DELETE", f"acl/token/{accessor}")
        self.cluster.advance(10)
        self.assertNotEqual(self.stored("dc2").global_dns_token, old)
        self.assertAnswers()

    def test_cached(self):
        """Each agent answers DNS queries for each datacenter with its cache, which subscribes at a server."""
        self.start(dns_config={"use_cache": True})
        self.assertAnswers()

    def test_nothingMore(self):
        """
        An agent's DNS token may read another datacenter's catalog, but neither its keys nor the secret of the global
        DNS token. The agent token sees no nodes there, and the DNS token is denied after its agent is removed.
        """
        self.start()
        self.do("dc2", "PUT", "kv/a", b"x")
        own = self.cluster["client1"].agent.secured.credentials
        self.assertEqual(len(self.ask("dc1", "GET", "catalog/nodes?dc=dc2", token=own.dns_token).json()), 3)
        self.assertEqual(self.ask("dc1", "GET", "catalog/nodes?dc=dc2", token=own.agent_token).json(), [])
        self.assertEqual(self.ask("dc1", "GET", "kv/a?dc=dc2", token=own.dns_token).status, 403)
        shown = self.ask("dc1", "GET", "acl/token/self?dc=dc2", token=own.dns_token)
        self.assertNotIn(self.stored("dc1").global_dns_token, shown.text)
        self.do("dc1", "DELETE", "operator/agent/client1")
        self.cluster.advance(5)
        refused = self.cluster["server1"].ask("GET", "/v1/catalog/nodes?dc=dc2", b"", {"X-Consul-Token": own.dns_token})
        self.assertEqual(refused.status, 403)
