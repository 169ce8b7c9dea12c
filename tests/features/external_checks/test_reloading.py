"""A reload of C{external_checks} applies no setting that needs a restart."""

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.testing import MemoryCluster


@slow
class ReloadTests(SynchronousTestCase):
    def test_otherNodeName(self):
        """
        A reload that enables external checks and also changes C{node_name}, which needs a restart, still gets the
        checks run.
        """
        with MemoryCluster() as cluster:
            server = cluster["server1"]
            server.configuration.update(node_name="other", external_checks={"enabled": True})
            server.ask("PUT", "/v1/agent/reload")
            check = {"CheckID": "port", "Definition": {"TCP": "server1:8500", "Interval": "2s"}}
            node = {"Node": "db", "Address": "server1", "NodeMeta": {"external-node": "true"}, "Check": check}
            server.ask("PUT", "/v1/catalog/register", node)
            cluster.advance(20)
            self.assertEqual(server.ask("GET", "/v1/health/node/db").json()[0]["Status"], "passing")
