"""Checks get the new name and tags of their service before the write of the service returns."""

from twisted.internet.defer import CancelledError, Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.serving import Served
from txconsul.api.dns.resource_records import weight_of
from txconsul.api.methods.catalog import check_updates
from txconsul.errors import NoLeader
from txconsul.records.catalog.nodes import DeregisterRequest, RegisterRequest
from txconsul.records.catalog.services import NodeService, ServiceConnect, Weights
from txconsul.records.health import HealthCheck, HealthCheckDefinition
from txconsul.records.kv.sessions import Session, SessionRequest
from txconsul.records.txn import TxnOp, TxnRequest, TxnServiceOp

RENAMED = NodeService(
    id="S",
    service="new",
    tags=("a",),
    port=1,
    weights=Weights(passing=9, warning=3),
    connect=ServiceConnect(native=True),
)
OF_SESSION = {"status": "critical", "type": "session", "definition": HealthCheckDefinition(session_name="lock")}


class CheckUpdateTests(SynchronousTestCase):
    def setUp(self):
        self.served = Served()
        self.store, consensus = self.served.store, self.served.consensus
        self.pending, self.apply = [], consensus.propose
        consensus.propose = self.propose
        consensus.unapplied = lambda: [record for _, record, _ in self.pending]
        self.register(service=NodeService(id="S", service="old"))
        self.commit()
        self.write_check()
        self.commit()

    def propose(self, data, record):
        self.pending.append((data, record, Deferred()))
        return self.pending[-1][2]

    def commit_one(self):
        data, record, done = self.pending.pop(0)
        self.apply(data, record).chainDeferred(done)

    def commit(self):
        while self.pending:
            self.commit_one()

    def register(self, **fields):
        return self.served.call("Catalog.Register", RegisterRequest(node="N", address="10.0.0.1", **fields))

    def write_check(self, id="c", status="warning", **fields):
        self.register(check=HealthCheck(check_id=id, service_id="S", status=status, **fields))

    def create_session(self, name):
        session = Session(node="N", name=name, node_checks=("c",))
        self.served.call("Session.Apply", SessionRequest(op="create", session=session))

    def checks(self):
        return {check.check_id: (check.service_name, check.status) for check in self.store.tables.checks.rows.values()}

    def test_registration(self):
        """
        The registration that renames a service returns only after its check is updated. The check then has the new
        tags, and its warning gives the instance its warning weight in DNS.
        """
        done = self.register(service=RENAMED)
        self.commit_one()
        self.assertNoResult(done)
        self.commit()
        self.successResultOf(done)
        instance = self.store.catalog.instance(("n", "s"))
        self.assertEqual((instance.checks[0].service_tags, weight_of(instance)), (("a",), 3))

    def test_transaction(self):
        """
        A transaction that renames a service updates the service's check, and returns no extra result for that update.
        """
        op = TxnOp(service=TxnServiceOp(verb="set", node="N", service=RENAMED))
        done = self.served.call("Txn.Apply", TxnRequest(ops=(op,)))
        self.commit()
        self.assertEqual((len(self.successResultOf(done).results), self.checks()), (1, {"c": ("new", "warning")}))

    def test_otherField(self):
        """A registration that changes only a service's port proposes no update of its checks."""
        self.register(service=NodeService(id="S", service="old", port=2))
        self.commit_one()
        self.assertEqual(self.pending, [])

    def test_pendingWrites(self):
        """
        Renaming a service undoes neither a pending status change nor a pending deregistration of its checks, and all
        remaining checks get the new name, although they need several batches.
        """
        self.patch(check_updates, "BATCH_COMMANDS", 3)
        for id in "def":
            self.write_check(id)
        self.register(service=RENAMED)
        self.write_check("c", "critical")
        self.served.call("Catalog.Deregister", DeregisterRequest(node="N", check_id="d"))
        self.commit()
        self.assertEqual(self.checks(), {"c": ("new", "critical"), "e": ("new", "warning"), "f": ("new", "warning")})

    def test_pendingSession(self):
        """The status that a pending session gives to its check is not undone."""
        self.write_check(**OF_SESSION)
        self.commit()
        done = self.register(service=RENAMED)
        self.create_session("lock")
        self.commit()
        self.served.clock.advance(check_updates.PAUSE_SECONDS)
        self.successResultOf(done)
        self.assertEqual(self.checks(), {"c": ("new", "passing")})

    def test_postponed(self):
        """A check of the type session is updated after the pending writes of its node."""
        self.write_check(**OF_SESSION)
        self.register(service=RENAMED)
        self.register()
        self.commit()
        self.assertEqual(self.checks(), {"c": ("old", "critical")})
        self.served.clock.advance(check_updates.PAUSE_SECONDS)
        self.commit()
        self.assertEqual(self.checks(), {"c": ("new", "critical")})

    def test_sessionOfCriticalCheck(self):
        """
        Renaming a service does not end a session that depends on the service's critical check of the type C{session}.
        """
        self.write_check(**OF_SESSION)
        self.create_session("other")
        self.register(service=RENAMED)
        self.commit()
        self.assertEqual(len(self.store.tables.sessions.rows), 1)

    def test_cancelled(self):
        """A renamed service's check gets the new name even if the caller cancels the registration."""
        done = self.register(service=RENAMED)
        done.cancel()
        self.failureResultOf(done, CancelledError)
        self.commit()
        self.assertEqual(self.checks(), {"c": ("new", "warning")})

    def test_lostLeadership(self):
        """An applied registration succeeds even if the server loses its leadership before the checks are updated."""
        done = self.register(service=RENAMED)
        self.commit_one()
        self.served.consensus.refused = NoLeader()
        self.commit()
        self.successResultOf(done)

    def test_restore(self):
        """No update of checks is proposed while a snapshot is being restored."""
        self.register(service=RENAMED)
        self.served.consensus.is_restoring = True
        self.commit_one()
        self.assertEqual(self.pending, [])
