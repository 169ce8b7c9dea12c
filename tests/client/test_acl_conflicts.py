"""The client's updates and deletions of ACL objects overwrite no change that they have not seen."""

from tests import slow
from tests.client.administration import ACL, RULES
from tests.client.simulated import ClientTestCase, Program
from txconsul.client import Refused
from txconsul.testing import MemoryCluster


@slow
class TwoDatacentersTests(ClientTestCase):
    def setUp(self):
        acl = ACL | {"enable_token_replication": True, "tokens": ACL["tokens"] | {"replication": "root"}}
        keys = {"primary_datacenter": "dc1", "acl": acl}
        self.cluster = self.enterContext(MemoryCluster(datacenters=("dc1", "dc2"), configuration=keys))
        self.cluster.advance(10)
        self.client = Program(self.cluster, "program", token="root").client
        self.acl = self.client.acl

    def assertConflict(self, call):
        self.assertEqual(self.assertRaises(Refused, self.result, call).status, 409)

    def test_copies(self):
        """An object that was read in a secondary datacenter can be updated, unless it has changed since."""
        do, acl = self.result, self.acl
        for part, creation in (
            (acl.policies, lambda: acl.policies.create("shop", RULES)),
            (acl.roles, lambda: acl.roles.create("shop", policies=["shop"])),
            (acl.tokens, lambda: acl.tokens.create(roles=["shop"], ttl=3600)),
            (acl.tokens, lambda: acl.tokens.create(local=True, datacenter="dc2")),
        ):
            id = do(creation()).id
            self.cluster.advance(2)
            mine, theirs = (do(part.get(id, datacenter="dc2")) for _ in range(2))
            for mine.description in ("first", "second"):
                do(part.update(mine, datacenter="dc2"))
            self.assertConflict(part.update(theirs, datacenter="dc2"))

    def test_oldCopy(self):
        """A copy that lacks a change of the primary datacenter is not written, even if both have the same hash."""
        do, policies = self.result, self.acl.policies
        policy = do(policies.create("shop", RULES))
        self.cluster.advance(2)
        replication = self.cluster.leader("dc2").agent.server.duties._acl_replication
        self.patch(replication, "startService", lambda: None)
        replication.stopService()
        policy.description, policy.rules = RULES, ""
        do(policies.update(policy))
        copy = do(policies.get(policy.id, datacenter="dc2"))
        self.assertEqual((copy.rules, copy.other["Hash"]), (RULES, policy.other["Hash"]))
        self.assertConflict(policies.update(copy, datacenter="dc2"))

    def test_sameMoment(self):
        """Of two updates that have both compared their object, one is refused. So is a deletion with the old index."""
        do, policies = self.result, self.acl.policies
        policy = do(policies.create("shop", RULES))
        index, write = policy.modify_index, policies._write

        async def write_twice(*arguments):
            await write(*arguments)
            return await write(*arguments)

        self.patch(policies, "_write", write_twice)
        self.assertConflict(policies.update(policy))
        self.assertConflict(policies.delete(policy.id, cas=index))
