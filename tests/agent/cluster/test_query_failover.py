"""Prepared queries fail over past silent datacenters in time for a DNS client."""

from tests import slow
from tests.agent.cluster.federated import NOTICE_SECONDS, FederationTestCase
from tests.agent.cluster.secured import ROOT


class SilentTargetTests(FederationTestCase):
    """The service is everywhere but in dc2, which has the queries."""

    @slow
    def test_twoSilent(self):
        """
        When two failover datacenters are silent, a prepared query is answered by DNS from the last one within 1.6
        seconds. After the repair, the first choice answers again at once.
        """
        cluster = self.build(1, datacenters=("dc1", "dc2", "dc3", "dc4"), enable_token_replication=True)
        self.start()
        client = cluster["dc2-client1"]
        self.write(client, "PUT", "agent/token/dns", {"Token": ROOT})
        for number in (1, 3, 4):
            instance = {"Node": "host", "Address": f"192.0.2.{number}", "Service": {"Service": "shop"}}
            self.write(client, "PUT", "catalog/register", {**instance, "Datacenter": f"dc{number}"})
        targets = [{"Datacenter": "dc1"}, {"Peer": "east"}, {"Datacenter": "dc3"}, {"Datacenter": "dc4"}]
        service = {"Service": "shop", "Failover": {"Targets": targets}}
        self.write(client, "POST", "query", {"Name": "shop", "Service": service})

        def check(datacenter, failovers, seconds_max):
            answers, seconds = self.timed(self.look_up, client, "shop.query.consul")
            self.assertEqual([answer.data[0][3] for answer in answers], [int(datacenter[-1])])
            self.assertLess(seconds, seconds_max)
            result = self.write(client, "GET", "query/shop/execute")
            self.assertEqual((result["Datacenter"], result["Failovers"]), (datacenter, failovers))

        check("dc1", 1, 0.1)
        cluster.part(["server1"], ["dc3-server1"], ["dc2-server1", "dc2-client1", "dc4-server1"])
        check("dc4", 4, 1.6)
        cluster.advance(NOTICE_SECONDS)
        check("dc4", 4, 1.6)
        cluster.mend()
        cluster.advance(60)
        check("dc1", 1, 0.1)
