"""When a leader removes agents, replaces roots and tokens, or founds its cluster, and when it must not."""

from msgspec.structs import replace
from twisted.internet.defer import Deferred, succeed

from tests.leader.secure.founded import NOW, FoundedTestCase, founding, id_of, invitation, record
from txconsul.api.methods.secure.errors import AgentNotFound, RemovalRefused, RotationRefused
from txconsul.connect.ca.agents_authority import ROOT_SECONDS
from txconsul.connect.ca.root_lifetimes import LAST_CERTIFICATE_SECONDS
from txconsul.errors import NoLeader
from txconsul.leader.secure import removal, root_rotation
from txconsul.leader.secure.founding import FoundingDuty
from txconsul.leader.secure.removal import DEREGISTER_SECONDS, AgentRemoval, removed_key
from txconsul.leader.secure.replication_token import ReplicationTokenDuty
from txconsul.leader.secure.root_rotation import DISTRUST_SECONDS, POLL_SECONDS, RootRotation
from txconsul.leader.secure.tokens import secret_of, write_agent_tokens, write_global_tokens, write_policies
from txconsul.leader.state_watcher import RETRY_SECONDS
from txconsul.records.acl.objects import ACLPolicy, ACLPolicyBatchSetRequest
from txconsul.records.command import Command
from txconsul.records.raft.status import ServerIdentity
from txconsul.records.secure.cluster import SERVER, ForgottenDatacenter, KnownDatacenter


class RemovalTests(FoundedTestCase):
    """The removal of agents. C{left} has the IDs of the servers that were taken out of the Raft group."""

    def setUp(self):
        super().setUp()
        self.left = []
        self.removal = AgentRemoval(self.writer, id_of("s1"), self.identify, lambda agent: None, self.leave_raft)

    def leave_raft(self, id):
        self.left.append(id)
        self.set_group("s1")
        return succeed(None)

    def remove(self, name):
        return self.result(self.removal.remove(name))

    def test_client(self):
        """
        Removing a client agent revokes its key and deletes its token at once; its node and record go after
        C{DEREGISTER_SECONDS}. A repeated removal writes nothing, and an unknown name is refused.
        """
        self.put(*map(invitation, "ab"), invitation("a", uses=2), invitation("old", expires=NOW))
        agent = self.admit("c1", invitation_id="a", use=1, other_invitations=("old", "deleted"))
        self.register("c1")
        self.assertEqual([one.id for one in self.remove("c1").open_invitations], ["a"])
        self.assertEqual(
            (list(self.state.removed), secret_of(self.server.store, agent.token_accessor)), ([agent.key], "")
        )
        index = self.consensus.last_index
        self.remove("c1")
        self.assertEqual(self.consensus.last_index, index)
        self.start(self.removal)
        self.assertIn("c1", self.state.agents)
        self.clock.advance(DEREGISTER_SECONDS)
        self.assertEqual((list(self.state.agents), list(self.server.store.tables.nodes.rows)), (["s1"], []))
        self.assertEqual(self.state.invitations["a"].used, 1)
        self.assertEqual(self.remove("C1").name, "c1")
        self.assertFails(AgentNotFound, "'c2'", self.remove, "c2")

    def test_gone(self):
        """The periodic search marks client agents without a catalog node as gone, at most C{FOUND_MAX} in each pass."""
        self.patch(removal, "FOUND_MAX", 1)
        for name in ("c1", "c2", "c3"):
            self.admit(name)
        self.register("c1")
        self.start(self.removal)
        for seconds, gone in ((removal.SEARCH_SECONDS, ["c2"]), (1, ["c2", "c3"]), (1, ["c2", "c3"])):
            self.clock.advance(seconds)
            self.assertEqual([name for name, agent in self.state.agents.items() if agent.gone_since], gone)

    def test_server(self):
        """One server at a time leaves Raft, and loses its key. Then the roots are replaced."""
        agent = self.admit("s2", SERVER)
        self.admit("s3", SERVER)
        self.set_group("s1", "s2")
        self.remove("s2")
        self.assertEqual(self.state.removed, {})
        self.assertFails(RemovalRefused, "another server is still being removed", self.remove, "s3")
        self.start(self.removal)
        self.assertEqual((self.left, self.writer.cluster.distrusts), ([id_of("s2")], False))
        self.clock.advance(DEREGISTER_SECONDS)
        cluster = self.writer.cluster
        self.assertEqual((cluster.leaving, cluster.distrusts, cluster.authority.removed_keys), ("", True, (agent.key,)))
        self.clock.pump([removal.SEARCH_SECONDS, LAST_CERTIFICATE_SECONDS])
        self.assertEqual((self.state.removed, self.writer.cluster.authority.removed_keys), ({}, ()))

    def test_leader(self):
        """A leader that is being removed hands over its leadership, and does nothing else."""
        transfers = []
        self.consensus.transfer_leadership = lambda: transfers.append(1) or Deferred()
        self.change_cluster(leaving=self.founding.agent.key)
        self.start(self.removal)
        self.assertEqual((transfers, self.left, self.state.removed), ([1], [], {}))

    def test_quorum(self):
        """A server is removed only if a majority of the other voters responds."""
        self.assertFails(RemovalRefused, "the only server of its datacenter", self.remove, "s1")
        self.set_group("s1", others=["s2"])
        self.assertFails(RemovalRefused, "the only server with a vote", self.remove, "s1")
        self.set_group("s1", "s2", "s3", "s4", "s5", "s6", others=["s7"])
        self.put(record("s2", SERVER))
        self.identities = {name: ServerIdentity(id=id_of(name)) for name in ("s2", "s3", "s7")}
        self.assertFails(RemovalRefused, "do not respond: s4, s5, s6.", self.remove, "s2")
        self.identities.update(s4=ServerIdentity(id=id_of("s4")), s5=Deferred())
        self.remove("s2")

    def test_silentFirst(self):
        """
        Removing a responding server is refused while another of the three is silent, and succeeds after the silent one
        is removed.
        """
        self.admit("s2", SERVER)
        self.admit("s3", SERVER)
        self.set_group("s1", "s2", "s3")
        self.identities = {"s2": ServerIdentity(id=id_of("s2"))}
        self.assertFails(RemovalRefused, "s3. Start them again, or remove them first", self.remove, "s2")
        self.remove("s3")
        self.change_cluster(leaving="")
        self.set_group("s1", "s2")
        self.assertEqual(self.remove("s2").name, "s2")

    def test_restoredNodes(self):
        """A removed agent's node is deleted again, but not another node with its name or that of a new agent."""
        self.put(*(removed_key(record(name), NOW) for name in ("back", "other", "again", "absent")))
        self.put(record("again", key="new"))
        self.register("back")
        self.register("other", id_of("x"))
        self.register("again")
        self.start(self.removal)
        self.assertEqual(
            (sorted(self.server.store.tables.nodes.rows), len(self.state.removed)), (["again", "other"], 4)
        )

    def test_oldKeys(self):
        """A removed key is forgotten after its last certificate, but not while its agent has a record."""
        self.change_cluster(authority=replace(self.writer.cluster.authority, removed_keys=(record("old").key, "other")))
        self.put(removed_key(record("old"), 1.0), removed_key(record("c1"), 1.0), removed_key(record("late"), 2 * NOW))
        self.start(self.removal)
        self.clock.pump([removal.SEARCH_SECONDS, LAST_CERTIFICATE_SECONDS - 60])
        self.assertEqual(len(self.state.removed), 3)
        self.put(record("c1"))
        self.clock.advance(60)
        self.assertEqual(self.writer.cluster.authority.removed_keys, ("other",))
        self.assertEqual(sorted(row.name for row in self.state.removed.values()), ["c1", "late"])

    def test_failedStep(self):
        """There is one step at a time, and one that has failed is repeated after a pause."""
        steps = []
        self.consensus.transfer_leadership = lambda: steps.append(Deferred()) or steps[-1]
        self.change_cluster(leaving=self.founding.agent.key)
        self.start(self.removal)
        self.change_cluster(domain="other")
        for seconds, count in ((0, 1), (RETRY_SECONDS, 2)):
            self.clock.advance(0)
            if not steps[0].called:
                steps[0].errback(NoLeader())
            self.clock.advance(seconds)
            self.assertEqual(len(steps), count)


class RotationTests(FoundedTestCase):
    """The roots of the agents' authority. C{outdated} are the agents that lack the newest."""

    def setUp(self):
        super().setUp()
        self.outdated = []
        self.rotation = self.start(RootRotation(self.writer, lambda version: self.outdated))

    def rotate(self, distrust):
        status = self.result(self.rotation.rotate(distrust))
        self.clock.advance(0)
        return status

    def assertRoots(self, count):
        self.assertEqual(len(self.writer.cluster.authority.roots), count)

    def test_limit(self):
        """
        With C{ROOTS_MAX} trusted roots, an ordinary rotation is refused. A rotation that distrusts the old roots
        succeeds, leaves one root and deletes all invitations.
        """
        self.patch(root_rotation, "ROOTS_MAX", 2)
        self.put(invitation())
        self.rotate(False)
        self.assertFails(RotationRefused, "2 roots are trusted already", self.rotate, False)
        self.assertEqual(len(self.state.invitations), 1)
        self.rotate(True)
        self.assertRoots(1)
        self.assertEqual(self.state.invitations, {})

    def test_lateAgents(self):
        """
        A rotation that distrusts the old root keeps it while an agent is outdated, but only for C{DISTRUST_SECONDS}.
        """
        self.outdated.append("c1")
        self.rotate(True)
        self.clock.advance(DISTRUST_SECONDS - 1)
        self.assertRoots(2)
        self.clock.advance(2)
        self.assertRoots(1)

    def test_lateDatacenters(self):
        """A rotation that distrusts the old root keeps it until the other datacenter has confirmed the new version."""
        other = KnownDatacenter(authority=founding("dc2").cluster.authority, confirmed=1)
        self.change_cluster(datacenters=(other,))
        self.assertEqual(self.rotate(True).unconfirmed_datacenters, ("dc2",))
        self.assertRoots(2)
        self.change_cluster(datacenters=(replace(other, confirmed=2),))
        self.clock.advance(POLL_SECONDS)
        self.assertRoots(1)

    def test_age(self):
        """A root is replaced at half of its life, and leaves the trust when its last certificate has ended."""
        for seconds, count in ((ROOT_SECONDS / 2 - 100, 1), (100, 2), (LAST_CERTIFICATE_SECONDS, 1)):
            self.clock.advance(seconds)
            self.assertRoots(count)


class TokenTests(FoundedTestCase):
    """The tokens that a cluster makes for itself."""

    def write(self):
        async def work():
            await write_policies(self.writer)
            await write_global_tokens(self.writer, self.writer.cluster)
            await write_agent_tokens(self.writer, self.founding.agent, id_of("own"), id_of("dns"))

        self.result(self.writer.exclusively(work))

    def token(self, secret):
        return self.server.store.acl_tokens.with_secret(secret)[1]

    def delete_token(self, secret):
        self.result(self.writer.exclusively(lambda: self.writer.delete_tokens([self.token(secret).accessor_id])))

    def test_writtenOnce(self):
        """Policies and tokens that exist are not written again, since an operator may have changed them."""
        before = self.consensus.last_index
        self.write()
        self.write()
        self.assertEqual(self.consensus.last_index, before + 3)
        self.assertEqual(len(self.server.store.tables.acl.policies.rows), 2)

    def test_replicationToken(self):
        """
        The global tokens are replaced after a datacenter is forgotten, a server's key is removed or one of them is
        deleted, but not while the datacenter changes its role.
        """
        self.write()
        self.start(ReplicationTokenDuty(self.writer))
        self.assertEqual(self.writer.cluster, self.founding.cluster)
        for lose in (
            lambda: self.change_cluster(forgotten=(ForgottenDatacenter(name="dc2", generation=1),)),
            lambda: self.change_cluster(authority=replace(self.writer.cluster.authority, removed_keys=("key",))),
            lambda: self.delete_token(self.writer.cluster.global_dns_token),
            lambda: self.delete_token(self.writer.cluster.replication_token),
        ):
            old = self.writer.cluster.global_tokens
            self.server.changes_role = lambda: True
            lose()
            self.clock.advance(0)
            self.assertEqual(self.writer.cluster.global_tokens, old)
            self.server.changes_role = lambda: False
            self.clock.advance(RETRY_SECONDS)
            self.assertEqual([*map(self.token, old)], [None, None])
            self.assertNotIn(None, map(self.token, self.writer.cluster.global_tokens))

    def test_deletedDNSPolicy(self):
        """A new replication token does not bring back the permissions for DNS that an operator has deleted."""
        self.start(ReplicationTokenDuty(self.writer))
        policies = self.server.store.acl_policies.policies()[1]
        self.assertEqual([policy.name for policy in policies], ["txconsul-replication"])

    def test_policyNameInUse(self):
        """The token is replaced although another policy has the name of its deleted one."""
        namesake = ACLPolicy(id=id_of("other"), name="txconsul-replication")
        self.server.propose(Command.ACL_POLICY_SET, ACLPolicyBatchSetRequest(policies=(namesake,)))
        self.start(ReplicationTokenDuty(self.writer))
        self.assertEqual(len(self.token(self.writer.cluster.replication_token).policies), 1)

    def test_notFounded(self):
        """
        Without the cluster's record, the duties for the replication token and root rotation write nothing and report no
        error.
        """
        self.delete(self.founding.cluster)
        index = self.consensus.last_index
        for duty in (ReplicationTokenDuty(self.writer), RootRotation(self.writer, lambda version: ())):
            self.assertEqual(self.start(duty).jobs[0].status(0).last_error, "")
        self.assertEqual(self.consensus.last_index, index)

    def test_founding(self):
        """A founding is written only to an empty state. In another cluster it is an error, and stays unfinished."""
        done = []
        index = self.consensus.last_index
        other = self.start(FoundingDuty(self.writer, lambda: founding(seed="other"), lambda: done.append("other")))
        self.assertIn("another server has founded", other.jobs[0].status(0).last_error)
        self.start(FoundingDuty(self.writer, lambda: self.founding, lambda: done.append("same")))
        self.assertEqual((done, self.consensus.last_index), (["same"], index))
        self.delete(self.founding.cluster)
        self.start(FoundingDuty(self.writer, lambda: self.founding, lambda: None))
        self.assertEqual(self.writer.cluster, self.founding.cluster)
        self.assertIsNotNone(self.token(self.founding.management_token))

    def test_noLongerDue(self):
        """A replication token that has come back while the leader waited is not replaced."""
        self.result(self.writer.exclusively(lambda: write_policies(self.writer)))
        verified = self.consensus.unverified = Deferred()
        self.writer.exclusively(lambda: write_global_tokens(self.writer, self.writer.cluster))
        self.start(ReplicationTokenDuty(self.writer))
        self.consensus.unverified = None
        verified.callback(None)
        self.assertEqual(self.writer.cluster, self.founding.cluster)

    def test_parsedOnce(self):
        """Two reads of the secured cluster's state return the same cached object."""
        self.assertIs(self.state, self.state)
