"""Each reason for which a leader refuses a member, a change of the Raft group, or a write of the secured state."""

from itertools import product

from msgspec.structs import replace
from twisted.internet.defer import Deferred

from tests.leader.secure.founded import NOW, FoundedTestCase, id_of, invitation, member, record
from txconsul.errors import LeadershipLost, NoLeader, RemoteError, Unavailable
from txconsul.leader.secure.admission import SecuredAdmission, agents_being_removed, is_being_removed
from txconsul.leader.secure.removal import removed_key
from txconsul.leader.secure.writer import NotYetFounded
from txconsul.raft.autopilot import ChangeKind, ServerChange
from txconsul.records.acl.objects import ACLLink, ACLToken
from txconsul.records.raft.status import ServerIdentity
from txconsul.records.secure.cluster import DNS_POLICY_ID, SERVER
from txconsul.state.store import Store


class AdmissionTests(FoundedTestCase):
    """C{s2} is a server, C{c1} a client agent, C{gone} was removed, and C{going} is being removed."""

    def setUp(self):
        super().setUp()
        self.admission = SecuredAdmission(self.server, self.identify)
        gone, going = record("gone", SERVER), record("going", SERVER)
        self.put(record("s2", SERVER), record("c1"), gone, going, removed_key(gone, NOW))
        self.change_cluster(leaving=going.key)

    def refusal(self, kind, name, address=None):
        return self.result(self.admission.refusal(ServerChange(kind, id_of(name), address or name)))

    def test_members(self):
        """A member needs a record with its name, ID and role, and its removal must not have begun."""
        for one, is_admitted in (
            (member("s2", role="consul"), True),
            (member("c1", role="node"), True),
            (member("c1", role="consul"), False),
            (member("c1", id=id_of("s2")), False),
            (member("new"), False),
            (member("gone"), False),
            (member("going"), False),
        ):
            self.assertEqual(self.admission.is_admitted(one), is_admitted, one)

    def test_beingRemoved(self):
        """Only agents that still have a record are listed, also while the cluster's record is missing."""
        self.put(removed_key(record("old"), NOW))
        self.assertEqual([agent.name for agent in agents_being_removed(self.state)], ["going", "gone"])
        self.delete(self.writer.cluster)
        self.assertFalse(is_being_removed(self.state, record("c1")))

    def test_add(self):
        """A server joins the group only with a record, and at an address where it responds."""
        for kind in (ChangeKind.ADD_NONVOTER, ChangeKind.ADD_VOTER):
            self.identities = {"consul": RemoteError("no such method"), "other": ServerIdentity(id=id_of("s1"))}
            for name in ("c1", "new", "gone", "going"):
                self.assertIn("is not admitted as a server", self.refusal(kind, name))
            self.assertIn("no server of this cluster responds", self.refusal(kind, "s2"))
            self.assertIn("another server responds", self.refusal(kind, "s2", "other"))
            self.assertEqual(self.refusal(kind, "s2", "consul"), "")
            self.identities["s2"] = ServerIdentity(id=id_of("s2"))
            self.assertEqual(self.refusal(kind, "s2"), "")

    def test_promote(self):
        """
        A server can become a voter at its known address without being contacted, but not at another address where
        nothing responds, and not without an agent record. A demotion needs no record.
        """
        self.set_group("s1", others=("s2", "gone"))
        self.assertEqual(self.refusal(ChangeKind.ADD_VOTER, "s2"), "")
        self.assertIn("no server of this cluster responds", self.refusal(ChangeKind.ADD_VOTER, "s2", "s1"))
        self.assertIn("is not admitted", self.refusal(ChangeKind.ADD_VOTER, "gone"))
        self.assertEqual(self.refusal(ChangeKind.DEMOTE, "gone"), "")

    def test_removedWhileAsked(self):
        """The record is checked again after the server has responded."""
        response = self.identities["s2"] = Deferred()
        asked = Deferred.fromCoroutine(self.admission.refusal(ServerChange(ChangeKind.ADD_VOTER, id_of("s2"), "s2")))
        self.put(removed_key(record("s2"), NOW))
        response.callback(ServerIdentity(id=id_of("s2")))
        self.assertIn("is not admitted", self.successResultOf(asked))

    def test_remove(self):
        """
        Removing a server from Raft is refused only if it has an agent record, is in the group, responds with its own ID
        and is not leaving.
        """
        self.put(record("s3", SERVER))
        self.set_group("s1", "s2", "gone")
        for kind, (name, address, found, stays) in product(
            (ChangeKind.REMOVE, ChangeKind.FORCE_LEAVE),
            (
                ("s2", "s2", ServerIdentity(id=id_of("s2")), True),
                ("s2", "s2", ServerIdentity(id=id_of("s2"), is_leaving=True), False),
                ("s2", "s2", ServerIdentity(id=id_of("s3")), False),
                ("s2", "s2", Unavailable(), False),
                ("gone", "gone", ServerIdentity(id=id_of("gone")), False),
                ("s3", "", ServerIdentity(id=id_of("s3")), False),
            ),
        ):
            self.identities = {address: found}
            self.assertEqual("still responds" in self.refusal(kind, name), stays, (name, found))


class WriterTests(FoundedTestCase):
    """Only a leader writes, and only while the state is the one that it has read."""

    def write_after(self, change):
        async def work():
            change()
            await self.writer.put(invitation())

        return self.writer.exclusively(work)

    def test_follower(self):
        """A follower begins no work."""
        self.set_status(is_leader=False)
        self.assertFails(NoLeader, "", self.write_after, self.fail)

    def test_changeDuringWork(self):
        """Nothing is written in another term, after the loss of the leadership, or during or after a restore."""
        for error, change in (
            (LeadershipLost, lambda: setattr(self.consensus, "term", 2)),
            (LeadershipLost, lambda: self.set_status(is_leader=False)),
            (Unavailable, lambda: setattr(self.consensus, "is_restoring", True)),
            (Unavailable, lambda: setattr(self.server.store, "tables", Store().tables)),
        ):
            self.setUp()
            self.assertFails(error, "", self.write_after, change)
            self.assertEqual(self.state.invitations, {})

    def test_changeBeforeWork(self):
        """Work waits until the leadership is verified, and does not begin if the term has changed by then."""
        self.consensus.unverified = Deferred()
        done = self.write_after(self.fail)
        self.assertNoResult(done)
        self.consensus.term += 1
        self.consensus.unverified.callback(None)
        self.failureResultOf(done, LeadershipLost)

    def test_notFounded(self):
        """Reading C{writer.cluster} raises C{NotYetFounded} while the cluster's record is missing."""
        self.delete(self.writer.cluster)
        self.assertRaises(NotYetFounded, lambda: self.writer.cluster)

    def test_globalToken(self):
        """
        C{global_token_for} returns the global DNS token only for a token that has the DNS policy and never expires, and
        only while the cluster's record exists.
        """
        token = ACLToken(policies=(ACLLink(id="other"), ACLLink(id=DNS_POLICY_ID)))
        self.assertEqual(self.writer.global_token_for(token), self.writer.cluster.global_dns_token)
        for other in (replace(token, expiration_time=1), replace(token, policies=token.policies[:1]), ACLToken()):
            self.assertEqual(self.writer.global_token_for(other), "")
        self.delete(self.writer.cluster)
        self.assertEqual(self.writer.global_token_for(token), "")
