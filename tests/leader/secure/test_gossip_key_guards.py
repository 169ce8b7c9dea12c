"""When a rotation of gossip keys goes on, and whose confirmation counts."""

from base64 import b64decode
from types import SimpleNamespace
from unittest.mock import Mock

from twisted.internet.defer import Deferred

from tests.leader.secure.founded import FoundedTestCase, founding, member, record
from txconsul.leader.secure.gossip_keys import PHASE_SECONDS_MAX, PHASE_SECONDS_MIN, REQUEST_SECONDS, GossipKeys
from txconsul.records.secure.cluster import KnownDatacenter
from txconsul.serf.keyring_tag import RING_TAG, ring_digest
from txconsul.serf.messages import MemberStatus


class KeyTests(FoundedTestCase):
    """The LAN pool has C{s1}, a failed agent, and a member without a record. There is no WAN pool."""

    def setUp(self):
        super().setUp()
        self.put(record("failed"))
        self.members = [member("s1"), member("failed", MemberStatus.FAILED), member("forged")]
        pool = SimpleNamespace(node=object(), core=SimpleNamespace(members=self.members), keyring=None)
        self.keys = self.start(GossipKeys(self.writer, pool, None))

    @property
    def ring(self):
        return self.writer.cluster.lan_keys

    def confirm(self):
        self.members[0] = member("s1", **{RING_TAG: ring_digest(self.ring)})

    def wait(self, seconds):
        self.clock.pump([0, seconds])
        return self.ring

    def test_phases(self):
        """
        A gossip key rotation moves to its next phase after C{PHASE_SECONDS_MIN} if the members have confirmed, and
        otherwise after C{PHASE_SECONDS_MAX}. A local rotation leaves the WAN keys unchanged.
        """
        self.result(self.keys.rotate(local_only=True))
        old, new = self.ring
        self.confirm()
        self.assertEqual(self.wait(PHASE_SECONDS_MIN - 1), (old, new))
        self.assertEqual(self.wait(1), (new, old))
        self.assertEqual(self.wait(PHASE_SECONDS_MAX - 1), (new, old))
        self.assertEqual(self.wait(2), (new,))
        self.confirm()
        self.change_cluster()
        self.assertEqual(
            (self.wait(PHASE_SECONDS_MAX), self.writer.cluster.wan_keys), ((new,), self.founding.cluster.wan_keys)
        )

    def test_replacedRotation(self):
        """The end of a phase is not written if another rotation has begun while it waited."""
        self.result(self.keys.rotate(local_only=True))
        self.confirm()
        self.wait(1)
        verified = self.consensus.unverified = Deferred()
        Deferred.fromCoroutine(self.keys.rotate(local_only=True))
        self.wait(PHASE_SECONDS_MIN)
        self.consensus.unverified = None
        verified.callback(None)
        self.assertEqual((len(self.ring), self.ring[0]), (3, self.founding.cluster.lan_keys[0]))

    def test_change(self):
        """
        A manual key change returns when the members confirm it, or with errors after C{REQUEST_SECONDS}. During a
        rotation it is refused.
        """
        for key, confirms, seconds in ((b"a" * 32, True, 1), (b"b" * 32, False, REQUEST_SECONDS)):
            changing = Deferred.fromCoroutine(self.keys.change("install", key))
            self.assertNoResult(changing)
            if confirms:
                self.confirm()
            self.wait(seconds)
            self.assertEqual(any(response.error for response in self.successResultOf(changing)), not confirms)
        self.result(self.keys.rotate(local_only=True))
        (refusal,) = self.result(self.keys.change("remove", b64decode(self.ring[-1])))
        self.assertIn("A rotation of the gossip keys is running", refusal.error)

    def test_noState(self):
        """A server without a state counts all members that are alive, and knows datacenters only from gossip."""
        self.server.other_datacenters = lambda: ["gossiped"]
        self.change_cluster(datacenters=(KnownDatacenter(authority=founding("dc2").cluster.authority),))
        self.assertEqual((self.keys.listed(wan=False).num_nodes, self.keys.other_datacenters()), (1, ["dc2"]))
        self.assertEqual([pool.absent for pool in self.keys.progress()], [("s1.dc1",), ("failed",)])
        self.delete(self.writer.cluster)
        self.clock.advance(0)
        self.assertEqual((self.keys.listed(wan=False).num_nodes, self.keys.other_datacenters()), (2, ["gossiped"]))

    def test_oneWrite(self):
        """A change of the state during the write of a phase does not begin a second write."""
        self.result(self.keys.rotate(local_only=True))
        self.confirm()
        self.wait(1)
        self.writer.exclusively = Mock(return_value=Deferred())
        self.wait(PHASE_SECONDS_MIN)
        self.change_cluster(domain="other")
        self.wait(1)
        self.writer.exclusively.assert_called_once()
