"""Tasks of the leader: session timers, tombstones, its own node."""

from msgspec.structs import replace
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.api.methods.serving import Served
from tests.leader.secure.founded import server_member
from txconsul.basics.steps import SLICE_SECONDS, Steps
from txconsul.errors import DiskFull
from txconsul.leader.cluster_initialization import FEATURES, FirstWrites, config_entries, features
from txconsul.leader.kv.session_ttl import RETRY as SESSION_RETRY
from txconsul.leader.kv.session_ttl import SessionTTL
from txconsul.leader.kv.tombstones import STEP_SECONDS, TTL_SECONDS, Tombstones
from txconsul.metrics.jobs import Job
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.codec.config_entry import entry_from
from txconsul.records.config_entry.proxy_defaults import ProxyConfigEntry
from txconsul.records.kv.keys import DirEntry, KVSRequest
from txconsul.records.kv.sessions import Session, SessionRequest, SessionSpecificRequest
from txconsul.records.operator.metadata_keys import IPV6_VIRTUAL_IPS_KEY
from txconsul.state.store import Store


class SessionTTLTests(SynchronousTestCase):
    """Sessions expire without a renewal."""

    def setUp(self) -> None:
        """Create a leader, and a node for sessions."""
        self.served = Served()
        self.ttl = SessionTTL(self.served.store, self.served.term, "dc1", self.served.clock)
        self.served.leader.timers = self.ttl
        self.ttl.startService()
        self.addCleanup(self.ttl.stopService)
        self.successResultOf(self.served.call("Catalog.Register", RegisterRequest(node="n", address="10.0.0.1")))

    def create(self, ttl: str) -> str:
        """Create a session and return its id."""
        request = SessionRequest(datacenter="dc1", op="create", session=Session(node="n", ttl=ttl))
        made: str = self.successResultOf(self.served.call("Session.Apply", request))
        return made

    def lives(self, session_id: str) -> bool:
        """Return whether the session exists."""
        return self.served.store.sessions.get(session_id)[1] is not None

    def test_twiceTheTTL(self) -> None:
        """A session expires after twice its TTL."""
        made = self.create("10s")
        self.served.clock.advance(19.9)
        self.assertTrue(self.lives(made))
        self.served.clock.advance(0.2)
        self.assertFalse(self.lives(made))

    def test_renewed(self) -> None:
        """A renewal restarts the timer."""
        made = self.create("10s")
        for _ in range(5):
            self.served.clock.advance(15)
            self.served.call("Session.Renew", SessionSpecificRequest(datacenter="dc1", session_id=made))
        self.assertTrue(self.lives(made))
        self.served.clock.advance(20.1)
        self.assertFalse(self.lives(made))

    def test_withoutTTL(self) -> None:
        """A session without a TTL never expires."""
        made = [self.create(""), self.create("0s")]
        self.served.clock.advance(1_000_000)
        self.assertEqual([self.lives(one) for one in made], [True, True])

    def test_newLeader(self) -> None:
        """A new leader restarts all timers."""
        made = self.create("10s")
        self.served.clock.advance(19)
        self.ttl.stopService()
        self.served.clock.advance(100)
        self.assertTrue(self.lives(made))
        self.ttl.startService()
        self.served.clock.advance(19)
        self.assertTrue(self.lives(made))
        self.served.clock.advance(1.1)
        self.assertFalse(self.lives(made))

    def test_refusedByTheDisk(self) -> None:
        """If the expiry cannot be written, it is retried."""
        made = self.create("10s")
        self.served.consensus.refused = DiskFull()
        self.served.clock.advance(20.1)
        self.assertTrue(self.lives(made))
        self.served.consensus.refused = None
        self.served.clock.advance(SESSION_RETRY.first + 0.1)
        self.assertFalse(self.lives(made))

    def test_refusedForLong(self) -> None:
        """A session's expiry is retried through 5,000 seconds of a full disk, and succeeds once there is space."""
        made = self.create("10s")
        self.served.consensus.refused = DiskFull()
        for _ in range(50):
            self.served.clock.advance(100)
        self.served.consensus.refused = None
        self.served.clock.advance(100)
        self.assertEqual((self.lives(made), self.ttl.jobs[0].status(0).state), (False, "ok"))

    @slow
    def test_manyRenewals(self) -> None:
        """The memory for a session does not grow with its renewals."""
        made = [self.create("10s") for _ in range(20)]
        for _ in range(500):
            for one in made:
                self.served.call("Session.Renew", SessionSpecificRequest(datacenter="dc1", session_id=one))
        self.assertLess(len(self.ttl._heap), 200)
        self.served.clock.advance(20.1)
        self.assertFalse(any(self.lives(one) for one in made))

    def test_destroyed(self) -> None:
        """The timer of a destroyed session proposes nothing when its time comes."""
        made = self.create("10s")
        end = SessionRequest(datacenter="dc1", op="destroy", session=Session(id=made))
        self.successResultOf(self.served.call("Session.Apply", end))
        proposed = len(self.served.consensus.proposed)
        self.served.clock.advance(100)
        self.assertEqual(len(self.served.consensus.proposed), proposed)


class TombstoneTests(SynchronousTestCase):
    """Tombstones are kept for a quarter of an hour."""

    def setUp(self) -> None:
        """Create a leader with one deleted key."""
        self.served = Served()
        self.tombstones = Tombstones(self.served.context)
        for op in ("set", "delete"):
            request = KVSRequest(datacenter="dc1", op=op, dir_ent=DirEntry(key=b"a"))
            self.successResultOf(self.served.call("KVS.Apply", request))
        self.tombstones.startService()

    def reaped(self) -> list[int]:
        """Return the index of each removal."""
        return [record.reap_index for _, record in self.served.consensus.proposed if hasattr(record, "reap_index")]

    def test_reaped(self) -> None:
        """Old tombstones are removed once."""
        self.served.clock.pump([STEP_SECONDS] * int(TTL_SECONDS / STEP_SECONDS - 1))
        self.assertEqual(self.reaped(), [])
        self.served.clock.pump([STEP_SECONDS] * 100)
        self.assertEqual(self.reaped(), [2])
        self.tombstones.stopService()
        self.assertEqual(self.served.clock.getDelayedCalls(), [])

    def test_failure(self) -> None:
        """A removal that fails is repeated in each round, and is a failing job until then."""
        refusing = self.patch(self.served.consensus, "refused", DiskFull())
        self.served.clock.pump([STEP_SECONDS] * int(TTL_SECONDS / STEP_SECONDS + 1))
        self.assertTrue(self.tombstones.jobs[0].status(0).is_failing)
        refusing.restore()
        self.served.clock.advance(STEP_SECONDS)
        self.assertEqual((self.reaped(), self.tombstones.jobs[0].status(0).state), ([2], "ok"))

    def test_leadershipIsLost(self) -> None:
        """A former leader removes nothing."""
        self.tombstones.stopService()
        self.served.clock.advance(10 * TTL_SECONDS)
        self.assertEqual(self.reaped(), [])


class FeatureTests(SynchronousTestCase):
    """The state has the features that all servers support."""

    def test_once(self) -> None:
        """The features that all servers support are written once, by the first leader."""
        served = Served()
        for _ in range(2):
            duty = FirstWrites(
                served.context, lambda: features(served.store, "dc1", ()), Job("initialization", Clock().seconds)
            )
            duty.startService()
            duty.stopService()
        self.assertEqual([record.entry.key for _, record in served.consensus.proposed], list(FEATURES))


class FirstEntriesTests(SynchronousTestCase):
    """The configuration entries for a new cluster."""

    def setUp(self) -> None:
        self.served = Served()
        mesh = entry_from({"Kind": "mesh"})
        chained = entry_from({"Kind": "service-splitter", "Name": "web", "Splits": [{"Weight": 100}]})
        speaking = entry_from({"Kind": "proxy-defaults", "Config": {"protocol": "http"}})
        self.entries = [mesh, speaking, chained]

    def lead(self) -> list[str]:
        """Become the leader for a moment. @return: the kinds that exist then."""
        store = self.served.store
        duty = FirstWrites(
            self.served.context,
            lambda: config_entries(store, "dc1", self.entries),
            Job("initialization", Clock().seconds),
        )
        duty.startService()
        self.addCleanup(duty.stopService)
        return [entry.KIND for entry in self.served.store.config_entries.list()]

    def test_slowValidation(self) -> None:
        """An entry does not overtake the one that it needs, whose validation takes several turns."""

        def slow(entry: ProxyConfigEntry) -> Steps[None]:
            for _ in range(3):
                self.served.clock.rightNow += SLICE_SECONDS
                yield

        self.patch(ProxyConfigEntry, "validate_in_steps", slow)
        self.assertEqual(self.lead(), [])
        self.served.clock.advance(1)
        self.assertEqual(len(self.served.store.config_entries.list()), 3)

    def test_written(self) -> None:
        """The first config entries of a cluster are written in order, and not again by the next leader."""
        self.assertEqual(self.lead(), ["mesh", "proxy-defaults", "service-splitter"])
        index = self.served.store.config_entries.index
        self.lead()
        self.assertEqual(self.served.store.config_entries.index, index)

    def test_refused(self) -> None:
        """If one of the initial config entries is invalid, the valid one after it is still written."""
        self.entries = [self.entries[2], self.entries[0]]
        self.assertEqual(self.lead(), ["mesh"])


class IPv6SwitchTests(SynchronousTestCase):
    """The stored switch for the IPv6 form of virtual addresses."""

    def test_builds(self) -> None:
        """A server of Consul keeps it off. A server of txconsul does not."""
        for build, is_on in (("1.21.4:abc", False), ("1.21.4:txconsul-0.17.0", True)):
            server = replace(server_member("s1", build=build), addr=bytes(15) + b"\x01")
            keys = [write.request.entry.key for write in features(Store(), "dc1", [server])]
            self.assertEqual(IPV6_VIRTUAL_IPS_KEY in keys, is_on, build)
