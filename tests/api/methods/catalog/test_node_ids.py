"""No node ID is proposed that Consul's servers would read in another way."""

from tests.api.methods.acl.permitted import EndpointTestCase
from txconsul.records.catalog.nodes import Node, RegisterRequest
from txconsul.records.command import Command
from txconsul.records.txn import TxnNodeOp, TxnOp

MALFORMED = ("{{" + "a" * 32 + "}}", "a" * 32 + "----", "aaaaaaaa")


class NodeIDTests(EndpointTestCase):
    """IDs that are no UUIDs in the usual notation."""

    def test_registration(self):
        """A registration whose node ID is not a UUID in the usual notation is refused."""
        for id in MALFORMED:
            self.assertRefused("Bad node ID", self.call, "Catalog.Register", node="n", address="a", id=id)

    def test_transaction(self):
        """C{Txn.Apply} refuses an operation with a malformed node ID, even one that only reads the node."""
        for id in MALFORMED:
            for verb in ("set", "get"):
                ops = (TxnOp(node=TxnNodeOp(verb=verb, node=Node(node="n", id=id))),)
                self.assertIn("Bad node ID", self.call("Txn.Apply", ops=ops).value.errors[0].what)

    def test_read_only(self):
        """C{Txn.Read}, which writes no log entry, accepts a malformed node ID."""
        ops = (TxnOp(node=TxnNodeOp(verb="get", node=Node(id=MALFORMED[0]))),)
        self.assertTrue(self.call("Txn.Read", ops=ops)[1])

    def test_stored(self):
        """A node that is already stored with a malformed ID can be registered again with that ID."""
        fields = {"node": "n", "address": "a", "id": MALFORMED[0]}
        self.served.write(Command.REGISTER, RegisterRequest(**fields))
        self.assertEqual(self.call("Catalog.Register", **fields).id, MALFORMED[0])
