"""Rotations, removals and restores in a federation."""

from tests import slow
from tests.agent.secure.operated import OperatedTestCase, SteadyLoad, secured

NEW_ID = "11111111-1111-4111-8111-111111111111"


@slow
class FederationTests(OperatedTestCase):
    def are_federated(self, one, other):
        """Whether each of two servers can write to the other's datacenter."""
        targets = ((one, other.configuration["datacenter"]), (other, one.configuration["datacenter"]))
        return all(self.ask(agent, "PUT", f"/v1/kv/far?dc={name}", b"x").status == 200 for agent, name in targets)

    def test_rotation_and_removal(self):
        """No request between datacenters fails. The other datacenter distrusts the roots of a removed server."""
        cluster = self.start(2, 0, datacenters=("dc1", "dc2"))
        near, far = self.leader(), self.leader("dc2")
        (lost,) = [server for server in cluster.servers if server.name.startswith("dc2") and server is not far]
        self.wait(lambda: self.are_federated(near, far))
        load = SteadyLoad(cluster, [near], 0.5, "dc2")
        self.assertRegex(self.command(near, "rotate-authority"), "(?s)dc1 has the new root.*dc2 has the new root")
        self.wait(lambda: len(secured(near).trust.other_roots["dc2"]) == 2)
        self.assertEqual(load.finish(), [])
        self.assertNotIn("Warning", self.command(near, "remove-agent", "-datacenter=dc2", lost.name))
        self.wait(lambda: secured(near).trust.other_roots["dc2"] == secured(far).trust.roots, 2)
        self.assertEqual(len(secured(far).trust.roots), 1)
        self.assertNotEqual(self.ask(lost, "PUT", "/v1/kv/far?dc=dc1", b"x").status, 200)
        self.assertTrue(self.are_federated(near, far))
        self.assertIn("datacenter forget", self.command(near, "remove-agent", "-datacenter=dc2", far.name, status=1))

        far.kill()
        self.assertIn("-datacenter for: dc2", self.command(near, "rotate-authority", status=1))
        output = self.command(near, "remove-agent", self.followers()[0].name)
        self.assertIn("have not confirmed the distrust: dc2", output)
        far.start()
        self.wait(lambda: self.are_federated(near, far), 60)

    def test_lost_primary(self):
        """A secondary accepts a primary that is restored on a new machine, and replicates from it."""
        cluster = self.start(1, 0, datacenters=("dc1", "dc2"))
        near, far = cluster.servers
        self.wait(lambda: self.are_federated(near, far))
        archive = self.ask(near, "GET", "/v1/snapshot").body
        near.kill()
        near.rebuild(NEW_ID)
        near.start("10.0.0.9")
        cluster.until(lambda: "management.token" in near.files, 30)
        new_token = near.files["management.token"].decode().strip()
        self.assertEqual(self.ask(near, "PUT", "/v1/snapshot", archive, new_token).status, 200)
        self.wait(lambda: self.are_federated(near, far), 200)
        self.wait(lambda: self.works(far, new_token), 60)

    def test_lost_secondary(self):
        """A secondary is invited again and restored. Its client agent comes back."""
        cluster = self.start(1, 0, datacenters=("dc1", "dc2"))
        near, far = cluster.servers
        client = cluster.add(server=False, datacenter="dc2")
        cluster.start()
        self.assertTrue(self.works(client))
        archive = self.ask(far, "GET", "/v1/snapshot").body
        far.kill()
        far.rebuild(NEW_ID)
        far.invitation = cluster.invite("datacenter", near, Datacenter="dc2", Replace=True)
        far.start()
        self.wait(lambda: far.leads and self.are_federated(near, far), 90)
        self.assertEqual(self.ask(near, "PUT", "/v1/snapshot?dc=dc2", archive).status, 200)
        self.wait(lambda: self.ask(client, "GET", "/v1/kv/works?raw").body == b"x", 60)
        self.wait(lambda: self.are_federated(near, far) and client.name in self.nodes(client))
