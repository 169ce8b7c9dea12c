"""The counts of instances are updated with each change."""

from random import Random

from twisted.trial.unittest import SynchronousTestCase

from txconsul.records.catalog.services import NodeService, ServiceConnect
from txconsul.state.schema.tables import Tables
from txconsul.state.schema.usage import BILLABLE, MESH

KINDS = ("", "", "connect-proxy", "mesh-gateway", "api-gateway")


class UsageTests(SynchronousTestCase):
    """The counts are the same as newly computed ones."""

    def test_sameAsAfresh(self) -> None:
        """
        After random changes and rollbacks, the stored counts of instances by kind equal those computed from all rows.
        """
        rng, tables = Random(5), Tables()
        for _ in range(500):
            mark = tables.mark()
            key = (f"n{rng.randrange(3)}", f"s{rng.randrange(4)}")
            if rng.random() < 0.3:
                if key in tables.services.rows:
                    tables.services.remove(key)
            else:
                service = NodeService(
                    id=key[1],
                    service=rng.choice(("web", "consul")),
                    kind=rng.choice(KINDS),
                    connect=ServiceConnect(native=rng.random() < 0.3),
                )
                tables.services.put(key, service)
            if rng.random() < 0.2:
                tables.rollback(mark)
            rows = tables.services.rows.values()
            afresh = {kind: sum(one.kind == kind for one in rows) for kind in MESH}
            afresh["connect-native"] = sum(one.connect.native for one in rows)
            afresh[BILLABLE] = sum(not one.kind and one.service != "consul" for one in rows)
            self.assertEqual({kind: tables.usage.counts[kind] for kind in afresh}, afresh)
