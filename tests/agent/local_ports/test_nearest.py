"""The failover of a prepared query whose caller is outside the mesh."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.api.methods.catalog.query_execution import failover_targets
from txconsul.records.catalog.prepared_queries import QueryFailoverOptions, ServiceQuery


class ClosedFailoverTests(SynchronousTestCase):
    def test_onlyByName(self):
        """A datacenter that only dials out is not among the nearest ones, but the query can name it."""
        service = ServiceQuery(failover=QueryFailoverOptions(nearest_n=1, datacenters=("shop2",)))
        targets = failover_targets(service, ["shop1", "shop2", "standby"], "office", closed={"shop1", "shop2"})
        self.assertEqual([target.datacenter for target in targets], ["standby", "shop2"])
