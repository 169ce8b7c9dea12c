"""A duty's write ends with the leadership or at a restore, and the duty decides again if the term goes on."""

from unittest.mock import Mock

from twisted.internet.defer import Deferred, fail
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.api.methods.serving import Served
from tests.leader.roles import RoleLeader
from txconsul.api.methods.catalog.registration import register
from txconsul.api.methods.mesh.config_entries import apply
from txconsul.basics.steps import SLICE_SECONDS
from txconsul.door.method_registry import call_method
from txconsul.door.server_context import RestoreUnderWay
from txconsul.errors import DiskFull, LeadershipLost, NoLeader, NoSpaceAtOthers, NotYetWritten
from txconsul.leader.cluster_initialization import FEATURES, RETRY_SECONDS, FirstWrites, features, origin
from txconsul.leader.kv.session_ttl import INTERRUPTED_SECONDS, SessionTTL
from txconsul.leader.secure.writer import SecureWriter
from txconsul.metrics.jobs import Job
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.codec.config_entry import entry_from
from txconsul.records.command import Command
from txconsul.records.config_entry.proxy_defaults import ProxyConfigEntry
from txconsul.records.config_entry.requests import ConfigEntryRequest
from txconsul.records.kv.sessions import Session, SessionRequest, SessionSpecificRequest
from txconsul.records.operator.metadata_keys import SPARED_KEY
from txconsul.records.query import ITSELF, QueryOptions
from txconsul.state.store import Store
from txconsul.testing import MemoryCluster

NODE = RegisterRequest(node="n", address="10.0.0.1")


class TermTests(SynchronousTestCase):
    def test_ended(self):
        """Nothing is written after the loss of the leadership, in a later one, or during or after a restore."""
        for error, change in (
            (LeadershipLost, lambda it: setattr(it, "status", it.status._replace(is_leader=False))),
            (LeadershipLost, lambda it: setattr(it.consensus, "term", 2)),
            (RestoreUnderWay, lambda it: setattr(it.consensus, "is_restoring", True)),
            (RestoreUnderWay, lambda it: setattr(it.store, "tables", Store().tables)),
        ):
            served = Served()
            change(served.context)
            self.failureResultOf(served.term().propose(Command.REGISTER, NODE), error)
            self.failureResultOf(call_method(served.term().call, register, NODE, ITSELF), error)
            self.assertEqual(served.consensus.proposed, [])

    def test_notHeld(self):
        """A write that Raft refuses fails at once."""
        served = Served()
        served.consensus.refused = NoLeader()
        self.failureResultOf(call_method(served.term().call, register, NODE, ITSELF), NoLeader)

    def test_restoreDuringValidation(self):
        """A write is not proposed if a restore begins while it is validated."""
        served = Served()

        def validate(entry):
            for _ in range(3):
                served.clock.rightNow += SLICE_SECONDS
                yield

        self.patch(ProxyConfigEntry, "validate_in_steps", validate)
        request = ConfigEntryRequest(op="upsert", entry=entry_from({"Kind": "proxy-defaults"}))
        done = call_method(served.term().call, apply, request, ITSELF)
        served.consensus.is_restoring = True
        served.clock.advance(1)
        self.failureResultOf(done, RestoreUnderWay)

    def test_firstWrites(self):
        """The first writes are repeated after a failed transfer, and after a failed restore."""
        for name, value in (("refused", NoLeader()), ("is_restoring", True)):
            served = Served()
            interruption = self.patch(served.consensus, name, value)
            job = Job("initialization", served.clock.seconds)
            FirstWrites(served.context, lambda store=served.store: features(store, "dc1", ()), job).startService()
            interruption.restore()
            served.clock.advance(RETRY_SECONDS)
            self.assertEqual([record.entry.key for _, record in served.consensus.proposed], list(FEATURES))

    def test_awaitedFirstWrite(self):
        """No first write overtakes an earlier one that it needs, and that was interrupted."""
        served = Served()
        interrupted = Deferred()
        served.consensus.propose = Mock(return_value=interrupted)
        writes = [write._replace(is_awaited=True) for write in features(served.store, "dc1", ())]
        FirstWrites(served.context, lambda: iter(writes), Job("initialization", served.clock.seconds)).startService()
        interrupted.errback(NoLeader())
        self.assertEqual(served.consensus.propose.call_count, 1)

    def test_recordOfSparedArchives(self):
        """The leader's first writes include the metadata entry C{SPARED_KEY} only in a new cluster."""
        for leader, is_new in ((RoleLeader(), True), (RoleLeader().with_own_data(), False)):
            keys = [write.request.entry.key for write in origin(leader.store, "dc1", str, takes_snapshots=True)]
            self.assertEqual(SPARED_KEY in keys, is_new)

    def test_securedWriter(self):
        """A change of a secured cluster does not begin if a restore has begun while the leadership was verified."""
        served = Served()
        served.consensus.unverified = Deferred()
        done = SecureWriter(served.context, served.clock.seconds, bytes).exclusively(self.fail)
        served.consensus.is_restoring = True
        served.consensus.unverified.callback(None)
        self.failureResultOf(done, RestoreUnderWay)


class RenewalTests(SynchronousTestCase):
    """A renewal is acknowledged only if it has an effect. The session expires after 20 seconds."""

    def setUp(self):
        served = self.served = Served()
        self.clock, self.consensus = served.clock, served.consensus
        served.leader.timers = SessionTTL(served.store, served.term, "dc1", served.clock)
        served.leader.timers.startService()
        served.call("Catalog.Register", NODE)
        request = SessionRequest(op="create", session=Session(node="n", ttl="10s"))
        self.session = self.successResultOf(served.call("Session.Apply", request))

    def renew(self, **options):
        return self.served.call(
            "Session.Renew", SessionSpecificRequest(session_id=self.session, options=QueryOptions(**options))
        )

    def lives(self):
        return self.served.store.sessions.get(self.session)[1] is not None

    def test_withoutLease(self):
        """A leader without a lease first verifies its leadership, even if the client allows stale responses."""
        self.consensus.leased, self.consensus.unverified = False, Deferred()
        done = self.renew(allow_stale=True)
        self.assertNoResult(done)
        self.consensus.unverified.callback(None)
        self.assertEqual(len(self.successResultOf(done).value), 1)

    def test_withLease(self):
        """A leader with a lease responds at once, also while entries wait to be applied."""
        self.consensus.has_newest_state, self.consensus.unverified = lambda: False, Deferred()
        self.assertEqual(len(self.renew().value), 1)

    def test_failsAfterStop(self):
        """An expiry that fails after the leader has stopped is not repeated."""
        committed = Deferred()
        self.consensus.propose = lambda *entry: committed
        self.clock.advance(20)
        self.served.leader.timers.stopService()
        committed.errback(LeadershipLost())
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_duringExpiry(self):
        """A renewal waits for the proposed end of its session, and then finds none."""
        committed, propose = Deferred(), self.consensus.propose
        self.consensus.propose = lambda *entry: committed.addCallback(lambda _: propose(*entry))
        self.clock.advance(20)
        done = self.renew()
        committed.callback(None)
        self.clock.advance(1)
        self.assertEqual(self.successResultOf(done).value, [])

    def test_expiryInLog(self):
        """
        A session cannot be renewed while its expiry is in the log but uncommitted, even after a later attempt to expire
        it was refused.
        """
        for self.consensus.refused in (NoSpaceAtOthers(), DiskFull()):
            self.clock.advance(20)
        done = self.renew()
        self.clock.pump([1] * 8)
        self.failureResultOf(done, NotYetWritten)

    def test_createdAfterError(self):
        """A session expires also if it is committed long after its client was told that most disks are full."""
        entries, propose = [], self.consensus.propose
        self.consensus.propose = lambda *entry: entries.append(entry) or fail(NoSpaceAtOthers())
        request = SessionRequest(op="create", session=Session(node="n", ttl="10s"))
        self.failureResultOf(self.served.call("Session.Apply", request), NoSpaceAtOthers)
        self.consensus.propose = propose
        self.clock.advance(100)
        self.session = self.successResultOf(propose(*entries[0]))
        self.clock.advance(19)
        self.assertTrue(self.lives())
        self.clock.advance(1)
        self.assertFalse(self.lives())

    def test_renewedAfterRefusal(self):
        """A session stays if it is renewed after its end was refused, as during a transfer that fails."""
        self.consensus.refused = NoLeader()
        self.clock.advance(20)
        self.consensus.refused = None
        self.renew()
        self.clock.pump([1] * 19)
        self.assertTrue(self.lives())

    def test_expiresAfterRefusal(self):
        """A session whose expiry was refused by Raft ends within C{INTERRUPTED_SECONDS} if it is not renewed."""
        self.consensus.refused = NoLeader()
        self.clock.advance(20)
        self.consensus.refused = None
        self.clock.advance(INTERRUPTED_SECONDS)
        self.assertFalse(self.lives())


@slow
class InterruptedExpiryTests(SynchronousTestCase):
    """A session of a cluster expires while its leader cannot write."""

    def start(self, servers):
        self.cluster = MemoryCluster(servers).start()
        self.addCleanup(self.cluster.stop)
        self.cluster.advance(15)
        self.leader = self.cluster.leader()
        self.leader.ask("PUT", "/v1/catalog/register", {"Node": "n", "Address": "192.0.2.1"})
        return self.leader.ask("PUT", "/v1/session/create", {"TTL": "10s", "Node": "n", "NodeChecks": []}).json()["ID"]

    def sessions(self):
        return [session["ID"] for session in self.cluster.leader().ask("GET", "/v1/session/list").json()]

    def test_frozenLeader(self):
        """A frozen leader does not end a session that was renewed at its successor."""
        session = self.start(3)
        follower = next(server for server in self.cluster.servers if server is not self.leader)
        expires = self.leader.agent.server.duties.timers._deadlines[session]
        self.cluster.advance(expires - self.cluster.clock.seconds() - 0.001)
        self.leader.pause(25)
        for seconds in (15, 5, 10):
            self.cluster.advance(seconds)
            status = follower.ask("PUT", f"/v1/session/renew/{session}").status
        self.assertEqual(status, 200)

    def test_restore(self):
        """
        A session that was about to expire when its snapshot was restored is still alive ten seconds after the restore.
        """
        session = self.start(1)
        archive = self.leader.ask("GET", "/v1/snapshot").body
        self.cluster.advance(19.5)
        self.leader.disk.sync_seconds = lambda: 0.7
        self.assertEqual(self.leader.ask("PUT", "/v1/snapshot", archive).status, 200)
        self.cluster.advance(10)
        self.assertEqual(self.sessions(), [session])
