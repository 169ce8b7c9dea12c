"""Writes that a server of Consul would apply differently."""

from types import SimpleNamespace

from msgspec.structs import replace
from twisted.internet.defer import maybeDeferred
from twisted.logger import capturedLogs, formatEvent
from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.serving import Served
from tests.state.driving import key_op
from txconsul.errors import InvalidRequest, Unavailable
from txconsul.records.catalog.nodes import Node, RegisterRequest
from txconsul.records.catalog.services import Locality, NodeService, ServicePort, Weights
from txconsul.records.kv.keys import DirEntry, KVSRequest
from txconsul.records.txn import TxnNodeOp, TxnOp, TxnRequest, TxnServiceOp


def web(metrics=0, **fields):
    """Return an instance with the port 80, and with named ports if it has one for metrics."""
    ports = (ServicePort(default=True, name="http", port=80), ServicePort(name="metrics", port=metrics))
    return NodeService(**{"id": "web", "service": "web", "port": 80, "ports": ports if metrics else (), **fields})


def registration(service, node="n"):
    return RegisterRequest(node=node, address="10.0.0.1", service=service)


def operation(service, verb="set"):
    return TxnOp(service=TxnServiceOp(verb=verb, node="n", service=service))


class MixedTestCase(SynchronousTestCase):
    """A leader beside a server of Consul 1.21."""

    def setUp(self):
        self.served = Served()
        self.run_consul((1, 21, 4))

    def run_consul(self, *versions):
        self.served.leader.consul_servers = lambda: [SimpleNamespace(short_name="old", build=one) for one in versions]

    def transact(self, *ops):
        return self.successResultOf(maybeDeferred(self.served.call, "Txn.Apply", TxnRequest(ops=ops)))


class AllFieldsTests(MixedTestCase):
    """Writes that change only a field that Consul does not compare."""

    def paths_after_writes(self, older_servers, **mark):
        """Return the stored paths after writes of three paths, by registrations and then by transactions."""
        self.served.leader.servers_before = lambda release: older_servers
        stored = []
        for write in (
            lambda service: self.served.call("Catalog.Register", replace(registration(service), **mark)),
            lambda service: self.transact(TxnOp(service=replace(operation(service).service, **mark))),
        ):
            for path in ("/a", "/b", ""):
                write(web(socket_path=path))
                stored.append(self.served.store.catalog.service("n", "web").socket_path)
        return stored

    def test_socketPath(self):
        """A new or removed socket path is stored, also while another datacenter has an older server."""
        self.assertEqual(self.paths_after_writes(["old.dc2"]), ["/a", "/b", ""] * 2)

    def test_olderServer(self):
        """An instance keeps its socket path while a server would ignore the change, even if the caller marks it."""
        self.assertEqual(self.paths_after_writes(["old.dc1"], compares_all_fields=True), ["/a"] * 6)

    def test_samePath(self):
        """An instance keeps its index if it is registered with the same socket path."""
        versions = []
        for _ in range(2):
            self.served.call("Catalog.Register", registration(web(socket_path="/a")))
            versions.append(self.served.store.catalog.service("n", "web"))
        self.assertEqual(*versions)

    def test_localityInTransaction(self):
        """A transaction stores the new locality of a node and of an instance, unless a server would ignore it."""
        place, tables = Locality(region="r"), self.served.store.tables
        node = Node(node="n", address="10.0.0.1")
        self.transact(TxnOp(node=TxnNodeOp(verb="set", node=node)), operation(web()))
        for older_servers, expected in (["old.dc1"], None), ([], place):
            self.served.leader.servers_before = lambda release, names=older_servers: names
            moved = TxnNodeOp(verb="set", node=replace(node, locality=place))
            self.transact(TxnOp(node=moved), operation(web(locality=place)))
            stored = tables.nodes.rows["n"], tables.services.rows["n", "web"]
            self.assertEqual([one.locality for one in stored], [expected] * 2)


class NamedPortsTests(MixedTestCase):
    def register(self, service, node="n"):
        self.served.call("Catalog.Register", registration(service, node))

    def stored(self):
        return self.served.store.catalog.service("n", "web")

    def test_onlyPorts(self):
        """An instance keeps its ports and index if Consul would see no change."""
        for before, after in (
            (web(1), web(2)),
            (web(), web(2)),
            (web(1), web()),
            (web(1), web(2, port=0)),
            (web(1), web(2, weights=Weights(passing=1, warning=1))),
            (web(1), web(2, socket_path="/s", locality=Locality(region="r"), locally_registered_as_sidecar=True)),
        ):
            for write in (self.register, lambda service: self.transact(operation(service))):
                self.setUp()
                self.served.leader.servers_before = lambda release: ["old.dc1"]
                self.register(before)
                stored = self.stored()
                write(after)
                self.assertEqual(self.stored(), stored, (before, after))

    def test_otherSpellingOfNode(self):
        """
        A change of only the named ports is ignored even if the registration spells the node's name in another case.
        """
        self.register(web(1))
        self.served.call("Catalog.Register", replace(registration(web(2), "N"), skip_node_update=True))
        self.assertEqual(self.stored().ports, web(1).ports)

    def test_storedByEarlierLeader(self):
        """Named ports that an earlier leader has stored are kept when a registration would remove only them."""
        self.served.store.registrations.register(1, registration(web(1)))
        self.register(web())
        self.assertEqual(self.stored().ports, web(1).ports)

    def test_otherChange(self):
        """New named ports are stored if the registration also changes a field that Consul 1.21 knows."""
        for fields in ({"tags": ("a",)}, {"tags": ()}, {"meta": {"a": "b"}}, {"address": "10.0.0.2"}, {"id": "WEB"}):
            self.setUp()
            self.register(web(1))
            self.register(web(2, **fields))
            self.assertEqual(self.stored().ports, web(2).ports, fields)

    def test_versions(self):
        """A change of only the named ports is ignored only while some server runs a Consul older than 1.22."""
        for versions, metrics in (([], 2), ([(1, 22, 0)], 2), ([(1, 22, 0), (1, 21, 9)], 1)):
            self.setUp()
            self.run_consul(*versions)
            self.register(web(1))
            self.register(web(2))
            self.assertEqual(self.stored().ports, web(metrics).ports, versions)

    def test_checkAndSet(self):
        """An operation whose ports are kept still fails with a wrong index."""
        self.register(web(1))
        self.assertIn("index is stale", self.transact(operation(web(2, modify_index=99), "cas")).errors[0].what)

    def test_earlierOperations(self):
        """In a transaction, an operation is compared with the result of the one before it."""
        for first, second, metrics in (
            (operation(web(2, tags=("a",))), web(3, tags=("a",)), 2),
            (operation(web(2, tags=("a",))), web(3), 3),
            (operation(web(), "delete"), web(3), 3),
        ):
            self.setUp()
            self.register(web(1))
            self.assertIsNone(self.transact(first, operation(second)).errors)
            self.assertEqual(self.stored().ports, web(metrics).ports)

    def test_pendingWrite(self):
        """A write is also compared with those that are not applied yet."""
        for method, request in (
            ("Catalog.Register", registration(web(1))),
            ("Txn.Apply", TxnRequest(ops=(operation(web(1)),))),
        ):
            self.setUp()
            self.register(web(tags=("a",)))
            consensus = self.served.consensus
            consensus.submit = lambda data, record, waiter, waiting=consensus.waiting: waiting.append(record)
            self.served.call(method, request)
            self.register(web())
            self.assertEqual(consensus.waiting[-1].service.ports, web(1).ports)

    def test_unknownOutcome(self):
        """A write is refused while the ports that it must keep depend on a pending transaction."""
        self.register(web(1))
        self.served.consensus.waiting = [TxnRequest(ops=(operation(web(), "delete"), operation(web(2))))]
        self.assertRaises(Unavailable, self.register, web(3))

    def test_warning(self):
        """Repeated attempts cause one warning, and writes that lose nothing cause none."""
        with capturedLogs() as events:
            self.register(web(1))
            self.register(web(1))
            self.assertEqual(events, [])
            self.register(web(2))
            self.register(web(2))
        (line,) = map(formatEvent, events)
        self.assertRegex(line, "keeps its named ports.* node=n service=web servers=old$")


class DeletedPrefixTests(MixedTestCase):
    KEYS = [b"y", b"y\0", b"y\0z"]

    def setUp(self):
        super().setUp()
        self.transact(*[key_op("set", key) for key in self.KEYS])

    def delete(self, key, op="delete-tree"):
        self.served.call("KVS.Apply", KVSRequest(op=op, dir_ent=DirEntry(key=key)))
        return [*self.served.store.kv.keys(b"")[1]]

    def test_refused(self):
        """
        Deleting a tree whose prefix ends with a zero byte is refused, and the error names the server that runs Consul.
        """
        error = self.assertRaises(InvalidRequest, self.delete, b"y\0")
        self.assertIn("These run Consul: old", str(error))

    def test_refusedInTransaction(self):
        """A transaction that deletes a tree whose prefix ends with a zero byte fails beside a server of Consul."""
        self.assertIn("ends with a zero byte", self.transact(key_op("delete-tree", b"y\0")).errors[0].what)

    def test_withoutConsul(self):
        """Without a server of Consul, a tree whose prefix ends with a zero byte is deleted."""
        self.run_consul()
        self.assertEqual(self.delete(b"y\0"), [b"y"])

    def test_zeroByteWithinPrefix(self):
        """A tree with a zero byte in the middle of its prefix is deleted, even beside a server of Consul."""
        self.assertEqual(self.delete(b"y\0z"), [b"y", b"y\0"])

    def test_singleKey(self):
        """A single key that ends with a zero byte is deleted, even beside a server of Consul."""
        self.assertEqual(self.delete(b"y\0", "delete"), [b"y", b"y\0z"])
