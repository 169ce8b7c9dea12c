"""Which writes to the catalog change nothing, and which weights are stored."""

from twisted.trial.unittest import SynchronousTestCase

from tests.state.driving import Driven
from txconsul.records.catalog.nodes import Node
from txconsul.records.catalog.services import Weights
from txconsul.records.health import HealthCheck
from txconsul.records.txn import TxnNodeOp, TxnOp
from txconsul.state.catalog.comparisons import same_check, same_node, valid_weights


class ComparisonTests(SynchronousTestCase):
    def test_nodeNames(self):
        """
        Two nodes, or two checks, are equal if their node names differ only in case, but not if the names are different.
        """
        for same, kind in ((same_node, Node), (same_check, HealthCheck)):
            self.assertEqual([same(kind(node="a"), kind(node=name)) for name in "Ab"], [True, False])

    def test_repeatedNode(self):
        """A node keeps its index if a transaction writes it again without a change."""
        state = Driven()
        state.register("n1")
        before = state.store.tables.nodes.rows["n1"]
        self.assertFalse(state.txn(TxnOp(node=TxnNodeOp(verb="set", node=before))).errors)
        self.assertEqual(state.store.tables.nodes.rows["n1"], before)

    def test_repeatedCheck(self):
        """A check keeps its index if it is written again without a change."""
        state = Driven()
        state.register("n1")
        state.check("n1", "c")
        before = state.store.tables.checks.rows["n1", "c"]
        state.check("n1", "c")
        self.assertEqual(state.store.tables.checks.rows["n1", "c"], before)

    def test_weights(self):
        """
        Weights are kept if C{passing} is 1 to 65,535 and C{warning} is 0 to 65,535. Otherwise both are replaced by 1.
        """
        for passing, warning, is_valid in (
            (1, 0, True),
            (65_535, 65_535, True),
            (0, 2, False),
            (65_536, 2, False),
            (2, -1, False),
            (2, 65_536, False),
        ):
            weights = Weights(passing=passing, warning=warning)
            self.assertEqual(valid_weights(weights), weights if is_valid else Weights(passing=1, warning=1))
