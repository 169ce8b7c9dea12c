"""Transactions that only RPC can carry."""

from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.serving import Served
from tests.state.driving import key_op
from txconsul.errors import TooLarge
from txconsul.records.catalog.services import NodeService, ServiceConnect, ServiceDefinition
from txconsul.records.txn import TXN_OPS_MAX, TxnOp, TxnRequest, TxnServiceOp
from txconsul.state.commands import decode_command


class RPCTransactionTests(SynchronousTestCase):
    def test_mostOperations(self):
        """A server accepts as many operations as an agent may send, and no more."""
        served, write = Served(), key_op("set", b"a")
        served.call("Txn.Apply", TxnRequest(ops=(write,) * TXN_OPS_MAX))
        self.assertEqual(len(served.consensus.proposed), 1)
        self.assertRaises(TooLarge, served.call, "Txn.Apply", TxnRequest(ops=(write,) * (TXN_OPS_MAX + 1)))

    def test_nestedSidecars(self):
        """Other servers can decode the entry, however deeply the sidecars in the read of a service are nested."""
        connect, served = ServiceConnect(), Served()
        for _ in range(300):
            connect = ServiceConnect(sidecar_service=ServiceDefinition(connect=connect))
        read = TxnOp(service=TxnServiceOp(verb="get", node="n1", service=NodeService(id="web", connect=connect)))
        served.call("Txn.Apply", TxnRequest(ops=(read, key_op("set", b"a"))))
        _, entry = decode_command(served.consensus.proposed[-1][0])
        self.assertEqual(entry.ops[0].service.service, NodeService(id="web"))
