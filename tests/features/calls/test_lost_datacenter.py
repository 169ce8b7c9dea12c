"""A datacenter that is gone from a cluster that is not secured."""

from tests import slow
from tests.features.calls.observing import ACL, ROOT, ObservingCase


@slow
class ForgettingTests(ObservingCase):
    def setUp(self):
        acl = {**ACL, "enable_token_replication": True, "tokens": {**ACL["tokens"], "replication": ROOT}}
        self.start(clients=0, datacenters=("dc1", "dc2"), primary_datacenter="dc1", acl=acl)
        self.cluster.until(lambda: self.states() == ["dc1", "dc2"], 120)

    def states(self):
        return [one["Datacenter"] for one in self.ask("GET", "/v1/internal/federation-states", at="server1").json()]

    def forget(self, name, at="server1", **options):
        return self.command("operator", "datacenter", "forget", "-unsecured", name, at=at, **options)

    def test_refusals(self):
        """The primary, an unknown datacenter and one with servers are not forgotten, and the primary says why."""
        for name, cause in {"dc1": "is the primary", "dc9": "no datacenter 'dc9'", "dc2": "force-leave -wan"}.items():
            for at in "server1", "dc2-server1":
                self.assertIn(cause, self.forget(name, at).err)

    def test_permissions(self):
        """Forgetting needs both C{acl:write} and C{operator:write}."""
        for resource in "acl", "operator":
            self.ask("PUT", "/v1/acl/policy", {"Name": resource, "Rules": f'{resource} = "write"'}, at="server1")
            token = self.ask("PUT", "/v1/acl/token", {"Policies": [{"Name": resource}]}, at="server1").json()
            self.assertIn("Permission denied", self.forget("dc2", token=token["SecretID"]).err)

    def test_forgotten(self):
        """A datacenter that gossip no longer knows is a gap of rehearsals until it is forgotten."""
        self.cluster["dc2-server1"].kill()
        self.cluster["server1"].kill()
        self.cluster["server1"].start()
        self.cluster.advance(20)
        rehearsal = "intention", "observed", "-default-policy=deny"
        self.assertIn("datacenter forget dc2", self.command(*rehearsal, at="server1").err)
        self.assertEqual(self.forget("dc2").status, 0)
        self.assertNotIn("dc2", self.command(*rehearsal, at="server1").err)
