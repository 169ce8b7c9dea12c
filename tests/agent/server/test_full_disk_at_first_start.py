"""A new cluster whose disks are full at first. When there is space, it makes up for everything without a restart."""

import os

from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from txconsul.state.origin import ASSIGNED, stored_origin
from txconsul.testing import MemoryCluster

SETTINGS = {
    "acl": {"enabled": True, "tokens": {"initial_management": "11111111-1111-4111-8111-111111111111"}},
    "config_entries": {"bootstrap": [{"Kind": "proxy-defaults", "Name": "global"}, {"Kind": "mesh"}]},
    "disable_coordinates": True,
}


@slow
class FullDiskTests(SynchronousTestCase):
    def results(self, full_seconds):
        """Return what the duties of a single server have made, if its disk is full from its first election on."""
        os.mkdir(backups := os.path.abspath(self.mktemp()))
        cluster = MemoryCluster(configuration={**SETTINGS, "snapshot_agent": {"local_storage": {"path": backups}}})
        self.addCleanup(cluster.stop)
        (server,) = cluster.servers
        server.start()
        while not (server.agent and server.agent.server.consensus.configuration.servers):
            cluster.advance(0.001)
        server.disk.full = bool(full_seconds)
        cluster.advance(full_seconds)
        self.assertEqual(os.listdir(backups), [])
        server.disk.full = False
        cluster.advance(65)
        store = server.agent.context.store
        return {
            "rows": {table.name: len(table.rows) for table in store.tables.all()},
            "metadata": sorted(store.tables.metadata.rows),
            "is new": not stored_origin(store).startswith(ASSIGNED),
            "has group ID": bool(server.agent.server.consensus.group_id),
            "archives": len(os.listdir(backups)),
            "problems": [job.name for job in server.agent.server.duties.jobs if job.status(0).failures],
        }

    def test_duties(self):
        """
        A first leader whose disk is full for five seconds later has the same row counts, metadata and single snapshot
        archive as one whose disk always had space.
        """
        expected = self.results(0)
        self.assertEqual(expected["archives"], 1)
        self.assertEqual(self.results(5), expected)

    def test_bootstrap(self):
        """Three new servers elect no leader while their disks are full, and elect one when there is space."""
        cluster = MemoryCluster(3)
        self.addCleanup(cluster.stop)
        for server in cluster.servers:
            server.disk.full = True
            server.start()
        cluster.advance(15)
        self.assertIsNone(cluster.leader())
        for server in cluster.servers:
            server.disk.full = False
        cluster.advance(20)
        self.assertIsNotNone(cluster.leader())
