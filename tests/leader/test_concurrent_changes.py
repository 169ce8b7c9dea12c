"""Duties of the leader, when an operator has just changed what they have read."""

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.clusters import MemoryClusterTestCase
from tests.leader.old_data import add_intentions
from txconsul.raft.autopilot import promotions
from txconsul.testing import MemoryCluster


@slow
class ConcurrentChangeTests(MemoryClusterTestCase):
    def setUp(self):
        self.start(seconds=2)
        self.leader = self.cluster.leader()
        self.server = self.leader.agent.delegate.server
        self.consensus = self.server.consensus

    def configure_ca(self, bits):
        settings = {"PrivateKeyType": "ec", "PrivateKeyBits": bits, "IntermediateCertTTL": "8760h"}
        body = {"Provider": "consul", "Config": settings, "ForceWithoutCrossSigning": True}
        return self.leader.ask("PUT", "/v1/connect/ca/configuration", body).status

    def assert_signs(self):
        response = self.leader.ask("GET", "/v1/agent/connect/ca/leaf/web")
        self.assertEqual(response.status, 200, response.body)

    def test_rotationDuringRestore(self):
        """A rotation of the CA does not overwrite the key of a snapshot that is stored, but not committed yet."""
        archive = self.leader.ask("GET", "/v1/snapshot").body
        self.assertEqual(self.configure_ca(384), 200)
        self.leader.disk.sync_seconds = lambda: 0.1
        restoring = self.leader.request("PUT", "/v1/snapshot", archive)
        self.cluster.until(lambda: self.consensus.is_restoring and not self.consensus.holds_writes)
        self.configure_ca(256)
        self.cluster.result(restoring)
        self.assert_signs()

    def test_rotationWithoutKey(self):
        """A rotation keeps its new key if that has taken the place of a lost one."""
        keys = self.server.store.tables.ca_builtin
        keys.remove(*keys.rows)
        self.assertEqual(self.configure_ca(256), 200)
        self.assert_signs()

    def test_repairDuringRestore(self):
        """The repairs after one restore do not delete the old intentions of a second one that has just begun."""
        add_intentions(self.server.store, "web db deny")
        archive = self.leader.ask("GET", "/v1/snapshot").body
        self.leader.disk.sync_seconds = lambda: 0.1
        for _ in range(2):
            self.assertEqual(self.leader.ask("PUT", "/v1/snapshot", archive).status, 200)
        self.cluster.advance(3)
        response = self.leader.ask("GET", "/v1/connect/intentions/check?source=web&destination=db")
        self.assertFalse(response.json()["Allowed"])

    def test_expiryDuringRestore(self):
        """A key that expires during a restore is not deleted from the snapshot, in which it has no TTL."""
        self.leader.ask("PUT", "/v1/kv/a", "1")
        archive = self.leader.ask("GET", "/v1/snapshot").body
        self.assertTrue(self.leader.ask("PUT", "/v1/txconsul/kv/a?ttl=1s", "1").json())
        self.leader.disk.sync_seconds = lambda: 0.7
        self.leader.ask("PUT", "/v1/snapshot", archive)
        self.cluster.advance(3)
        self.assertEqual(self.leader.ask("GET", "/v1/kv/a").status, 200)

    @slow
    def test_removalBeforePromotion(self):
        """A server that was removed since the last health check does not come back as a voter."""
        cluster, autopilot, now = self.cluster, self.server.autopilot, self.cluster.clock.seconds
        rounds = self.server.duties.getServiceNamed("raft-membership")._loop
        new = cluster.add()
        new.start()
        cluster.until(lambda: bool(promotions(autopilot.health, autopilot.settings, now())))
        cluster.advance(rounds.call.getTime() - now() - 0.01)
        new.kill()
        self.assertEqual(self.leader.ask("DELETE", f"/v1/operator/raft/peer?id={new.node_id}").status, 200)
        cluster.advance(1)
        self.assertEqual(len(self.consensus.configuration.servers), 1)


class LateRestoreTests(SynchronousTestCase):
    @slow
    def test_sessionsExpire(self):
        """Restored sessions get their timers if full disks fail the request, and the snapshot is committed later."""
        with MemoryCluster(3) as cluster:
            cluster.advance(3)
            leader = cluster.leader()
            session = leader.ask("PUT", "/v1/session/create", {"TTL": "10s"}).json()["ID"]
            archive = leader.ask("GET", "/v1/snapshot").body
            leader.ask("PUT", f"/v1/session/destroy/{session}")
            leader.disk.sync_seconds = lambda: 0.1
            restoring = leader.request("PUT", "/v1/snapshot", archive)
            cluster.until(lambda: leader.agent.server.consensus._applier.keeps_state)
            for server in cluster.servers:
                server.disk.full = server is not leader
            self.assertIn("no space", cluster.result(restoring).text)
            for server in cluster.servers:
                server.disk.full = False
            cluster.until(lambda: bool(leader.agent.server.store.tables.sessions.rows))
            cluster.advance(21)
            self.assertEqual(leader.ask("GET", "/v1/session/list").json(), [])
