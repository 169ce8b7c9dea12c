"""External checks while a client exceeds the servers' limit of writes."""

from types import SimpleNamespace

from tests import slow
from tests.agent.cluster.secured import ask
from tests.features.external_checks.sites import ExternalTestCase
from txconsul.acl.shared_rate import MAINTENANCE, ORDINARY
from txconsul.door.overload.importance import importance_of
from txconsul.records.catalog.nodes import Node
from txconsul.records.health import HealthCheck
from txconsul.records.kv.keys import DirEntry
from txconsul.records.query import Relayed
from txconsul.records.txn import TxnCheckOp, TxnKVOp, TxnNodeOp, TxnOp, TxnRequest, TxnServiceOp


class ReserveTests(ExternalTestCase):
    def limit(self, rate):
        self.ask(
            "PUT", "config", {"Kind": "rate-limit", "Name": "global", "Config": {"Priority": True, "WriteRate": rate}}
        )

    def flood(self, seconds):
        """Send the leader more transactions than it accepts. They look like results of the assigned check."""
        imitation = [{"Check": {"Verb": "cas", "Check": {"Node": "db", "CheckID": "c", "ModifyIndex": 1}}}]
        end, leader = self.cluster.clock.seconds() + seconds, self.cluster.leader()
        while self.cluster.clock.seconds() < end:
            while ask(leader, "PUT", "txn", imitation).status == 409:
                pass
            self.cluster.advance(0.05)

    @slow
    def test_results(self):
        """
        While a client floods the leader beyond its write limit, an agent keeps running its external check and still
        writes the new status to the catalog.
        """
        self.launch({"client1": {}}, servers=3, clients=1)
        self.register({"c": "http://db/"})
        self.cluster.advance(4)
        self.limit(3)
        self.flood(8)
        self.site.status = 500
        self.flood(7)
        self.assertEqual((self.checks(), self.lines("Stopping 1 external checks")), ({"c": "critical"}, []))

    def test_noExemption(self):
        """
        With a write limit of 0, the new result of an external check does not reach the catalog, and the agent logs
        that.
        """
        self.launch({"server1": {}}, clients=0)
        self.register({"c": {"HTTP": "http://db/", "Interval": "1s"}})
        self.cluster.advance(4)
        self.limit(0)
        self.site.status = 500
        self.cluster.advance(4)
        self.assertEqual(self.checks(), {"c": "passing"})
        self.assertTrue(self.lines("Cannot write results of external checks"))

    def test_onlyAssigned(self):
        """
        For rate limiting, the leader treats a transaction as C{MAINTENANCE} only if all its operations concern checks
        and nodes that are assigned to the sending agent. Any other transaction, including an empty one, is C{ORDINARY}.
        """
        self.launch({"server1": {}}, clients=0)
        self.register({"c": "http://db/", "written": {}})
        self.cluster.advance(4)

        def check(id):
            return TxnOp(check=TxnCheckOp(verb="cas", check=HealthCheck(node="DB", check_id=id)))

        def node(name):
            return TxnOp(node=TxnNodeOp(verb="cas", node=Node(node=name)))

        def service(name):
            return TxnOp(service=TxnServiceOp(verb="delete-cas", node=name))

        key = TxnOp(kv=TxnKVOp(verb="set", dir_ent=DirEntry(key=b"k")), check=check("c").check)
        context = self.cluster.leader().agent.server.context
        for checker, ops, importance in (
            ("server1", (check("c"), node("db"), service("db")), MAINTENANCE),
            ("", (check("c"),), ORDINARY),
            ("other", (check("c"),), ORDINARY),
            ("server1", (), ORDINARY),
            ("server1", (check("c"), check("written")), ORDINARY),
            ("server1", (check("c"), node("other")), ORDINARY),
            ("server1", (check("c"), service("other")), ORDINARY),
            ("server1", (key,), ORDINARY),
        ):
            request = TxnRequest(ops=ops, checker=checker)
            self.assertEqual(importance_of(context, "Txn.Apply", request, Relayed()), importance, request)

    @slow
    def test_beforeLeader(self):
        """
        For rate limiting, a follower or client agent treats a transaction as C{MAINTENANCE} if it names the agent that
        ran the checks. A leader that has assigned no checks treats it as C{ORDINARY}.
        """
        self.launch({}, servers=2, clients=1)
        leader = self.cluster.leader()
        ops = (TxnOp(check=TxnCheckOp(verb="cas", check=HealthCheck(node="db", check_id="c"))),)
        follower = next(server for server in self.cluster.servers if server is not leader)
        for context, expected in (
            (leader.agent.server.context, ORDINARY),
            (follower.agent.server.context, MAINTENANCE),
            (SimpleNamespace(has_state=False), MAINTENANCE),
        ):
            requests = [TxnRequest(ops=ops, checker=checker) for checker in ("client1", "")]
            found = [importance_of(context, "Txn.Apply", request, Relayed()) for request in requests]
            self.assertEqual(found, [expected, ORDINARY])
