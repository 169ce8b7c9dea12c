"""Snapshots of secured clusters."""

import json
from io import BytesIO

from tests import slow
from tests.agent.secure.operated import OperatedTestCase, secured
from txconsul.records.operator.snapshot import SnapshotMeta
from txconsul.storage.snapshot_archive import write_archive
from txconsul.testing import MemoryCluster

NEW_ID = "11111111-1111-4111-8111-111111111111"


@slow
class RestoreTests(OperatedTestCase):
    def save(self, agent):
        """Write a key, and return a snapshot."""
        self.ask(agent, "PUT", "/v1/kv/saved", b"yes")
        response = self.ask(agent, "GET", "/v1/snapshot")
        self.assertEqual(response.status, 200)
        return response.body

    def restore(self, agent, archive):
        """Restore a snapshot, and check its key."""
        response = self.ask(agent, "PUT", "/v1/snapshot", archive)
        self.assertEqual(response.status, 200, response.body)
        self.assertEqual(self.ask(agent, "GET", "/v1/kv/saved?raw").body, b"yes")

    def assert_member(self, agent):
        """An agent reaches the servers, has its token, and is in the catalog."""
        self.wait(lambda: self.works(agent) and agent.name in self.nodes(agent), 120)
        for token in (secured(agent).credentials.agent_token, secured(agent).credentials.dns_token):
            self.assertEqual(self.ask(agent, "GET", "/v1/acl/token/self", token=token).status, 200)

    @slow
    def test_same_cluster(self):
        """
        Restoring a snapshot brings back its keys, but leaves the cluster's agents, removals, CA and invitations as they
        are now. An agent that joined later still works, and a removed one stays out.
        """
        cluster = self.start(2, 1)
        lost, (follower,) = cluster["client1"], self.followers()
        lost_token = secured(lost).credentials.agent_token
        cluster.invite()
        archive = self.save(follower)
        later = cluster.add(server=False)
        cluster.start()
        self.command(later, "remove-agent", lost.name)
        self.command(later, "rotate-authority", "-distrust")
        before = self.state()
        self.ask(later, "DELETE", "/v1/kv/saved")
        self.restore(later, archive)
        after = self.state()
        self.assertIsNot(after, before)
        for name in ("cluster", "agents", "removed", "invitations"):
            self.assertEqual(getattr(after, name), getattr(before, name), name)
        self.assertEqual(self.ask(follower, "GET", "/v1/acl/token/self", token=lost_token).status, 403)
        self.assert_member(later)
        self.assert_member(follower)
        self.assertNotIn(lost.name, self.nodes(later))

    @slow
    def test_new_machines(self):
        """The snapshot's client agents come back by themselves, and both management tokens work."""
        cluster = self.start(2, 2)
        (first, second), (client, removed), old_token = cluster.servers, cluster.clients, self.token
        self.command(first, "remove-agent", removed.name)
        self.command(first, "rotate-authority")
        archive, old_root = self.save(first), secured(first).trust.roots[-1]
        for number, server in enumerate(cluster.servers):
            server.kill()
            server.invitation = ""
            server.rebuild(NEW_ID[:-1] + str(number))
        first.start()
        cluster.until(lambda: "management.token" in first.files, 30)
        self.token = first.files["management.token"].decode().strip()
        self.restore(first, archive)
        self.assertNotEqual(self.token, old_token)
        self.assertTrue(self.works(first, old_token))
        self.assert_member(client)
        self.assertNotIn(old_root, secured(client).trust.roots)
        self.assertFalse(self.works(removed))
        cluster.start()
        self.assert_member(second)
        self.assertEqual(sorted(self.state().agents), ["client1", "server1", "server2"])

    def test_removing_lost_server(self):
        """Removing a server that a restore has shut out keeps the root and the new invitations, and says so."""
        cluster = self.start(1, 0)
        archive = self.save(cluster["server1"])
        cluster["server1"].kill()
        new = cluster.add()
        new.configuration["secure"] = True
        new.start()
        cluster.until(lambda: "management.token" in new.files, 30)
        self.token = new.files["management.token"].decode().strip()
        self.restore(new, archive)
        self.ask(new, "PUT", "/v1/invitation", {"Role": "server"})
        roots, output = secured(new).trust.roots, self.command(new, "remove-agent", "server1")
        self.assertEqual((secured(new).trust.roots, len(self.state().invitations)), (roots, 1))
        self.assertIn("The present ones stay valid", output)
        self.assertNotRegex(output, "new root|invitations are deleted")

    def test_snapshot_without_security(self):
        """A snapshot of an unsecured cluster removes neither agents' nor management tokens, and opens no bootstrap."""
        self.token = ""
        with MemoryCluster() as plain:
            archive = self.save(plain["server1"])
        cluster = self.start(1, 1)
        client = cluster["client1"]
        self.restore(client, archive)
        self.assert_member(client)
        self.assertEqual(self.ask(client, "PUT", "/v1/acl/bootstrap", token="").status, 403)
        self.assertFalse(self.works(client, ""))
        nodes = self.ask(client, "GET", "/v1/catalog/nodes", token=secured(client).credentials.dns_token)
        self.assertIn("client1", [node["Node"] for node in json.loads(nodes.body)])
        cluster.add(server=False)
        cluster.start()

    def test_damaged(self):
        """A stream that cannot be read is refused, and nothing changes."""
        server = self.start(1, 0)["server1"]
        before = self.state()
        for stream in (b"", b"\x81\xa9LastIndex\x01\x1f", b"\x81\xa9LastIndex\x01\x1f\x05", b"\xc1"):
            archive = b"".join(write_archive(SnapshotMeta(version=1, index=1, size=len(stream)), BytesIO(stream), 0))
            self.assertEqual(self.ask(server, "PUT", "/v1/snapshot", archive).status, 500)
        self.assertIs(self.state(), before)
        self.assertTrue(self.works(server))
