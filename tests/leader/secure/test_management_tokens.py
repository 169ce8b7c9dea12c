"""Which management tokens a restore leaves out and keeps."""

from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.serving import Served
from tests.leader.secure.founded import id_of
from txconsul.basics.steps import finish
from txconsul.language.go.time import pack_time
from txconsul.leader.secure.last_restore import Descent, mark_of
from txconsul.leader.secure.management_tokens import (
    DROPPED,
    FORGOTTEN,
    KEPT_OWN,
    REGAINED,
    Circumstances,
    choose_management_tokens,
)
from txconsul.leader.secure.saved_contents import SavedContents
from txconsul.records.acl.builtin_policies import MANAGEMENT
from txconsul.records.acl.objects import ACLLink, ACLPolicy, ACLRole, ACLToken
from txconsul.records.operator.autopilot import SystemMetadataEntry
from txconsul.records.raft.log import NO_TIME
from txconsul.state.acl.deletion_notes import DROPPED_KEY, LAST_RESTORE_KEY, note_key
from txconsul.state.db.uuid_keys import digits

WRITING = ACLPolicy(id=id_of("writing"), rules='acl = "write"')


def token(name, **fields):
    return ACLToken(accessor_id=id_of(name), secret_id=name, policies=(ACLLink(id=MANAGEMENT),), **fields)


def token_by_role(name):
    return ACLToken(accessor_id=id_of(name), secret_id=name, roles=(ACLLink(id=id_of("admin")),))


class TokenTests(SynchronousTestCase):
    """Both sides have the token C{both}, so no deleted token has to come back as the last one."""

    def setUp(self):
        self.running, self.saved = Served().store.tables, SavedContents(20)
        self.running.acl.tokens.put("both", token("both"))
        self.save(token("both"))

    def save(self, token):
        self.saved.management.append(token)
        self.saved.by_secret[token.secret_id] = (0, 0)
        return token

    def note(self, token, index):
        """Note a token in the running cluster, and return the note."""
        note = SystemMetadataEntry(key=note_key(token), modify_index=index)
        self.running.metadata.put(note.key, note)
        return note

    def choose(self, is_same_cluster=True, known_index=-1, **fields):
        self.saved.notes[LAST_RESTORE_KEY] = SystemMetadataEntry(key=LAST_RESTORE_KEY, value="line")
        circumstances = Circumstances(is_same_cluster, Descent({"line": known_index}), **fields)
        return finish(choose_management_tokens(self.running, self.saved, circumstances))

    def test_knownInPart(self):
        """Of a snapshot that is later than every known state, only the tokens that a known state had are deleted."""
        known = self.save(token("a", create_index=10))
        self.save(token("b", create_index=11))
        self.assertEqual(self.choose(known_index=10).left_out, [known])

    def test_createdAgain(self):
        """A token that was deleted after the snapshot and exists again is not left out."""
        self.note(self.save(token("a", create_index=10)), 30)
        self.running.acl.tokens.put("a", token("a", create_index=40))
        self.assertEqual(self.choose().left_out, [])

    def test_secondary(self):
        """Of the tokens that a secondary lacks and has not noted, it leaves out only the global ones."""
        self.save(token("local", local=True))
        copied = self.save(token("global"))
        self.assertEqual(self.choose(copies_global=True).left_out, [copied])

    def test_noteWithLowIndex(self):
        """A note that the snapshot lacks counts even if its index is below the token's, as at a new server."""
        self.note(deleted := self.save(token("a", create_index=10)), 5)
        self.assertEqual(self.choose().left_out, [deleted])

    def test_savedDuringDeletion(self):
        """A token is left out if the snapshot was saved between its note and its deletion."""
        note = self.note(deleted := self.save(token("a", create_index=10)), 20)
        self.saved.notes[note.key] = note
        self.assertEqual(self.choose().left_out, [deleted])

    def test_keptNotice(self):
        """The notice of the kept tokens names only those that the snapshot lacks."""
        self.note(self.save(token("old")), 30)
        self.running.acl.tokens.put("new", token("new"))
        self.assertRegex(self.choose().notices[-1], f"^Kept .*: {id_of('new')}$")

    def test_copiesStay(self):
        """A secondary keeps the present global tokens beside the caller's, and no other local one."""
        self.save(token("old"))
        for one in (token("global"), token("local", local=True)):
            self.running.acl.tokens.put(one.secret_id, one)
        kept = self.choose(copies_global=True, caller=id_of("both")).kept
        self.assertEqual([one.secret_id for one in kept], ["both", "global"])

    def test_copyIsNotDropped(self):
        """A secondary does not say that it drops a global token, since replication brings that back."""
        self.running.acl.tokens.put("global", token("global"))
        self.assertEqual(self.choose(copies_global=True).notices, [])

    def test_expired(self):
        """A token that has expired since the snapshot does not count as deleted."""
        self.save(token("brief", expiration_time=pack_time(10**18)))
        left_out = [len(self.choose(known_index=20, now=now).left_out) for now in (10**18 - 1, 10**18)]
        self.assertEqual(left_out, [1, 0])

    def test_zeroTime(self):
        """A deleted token is left out if its expiration time is Go's zero time, which means that it never expires."""
        deleted = self.save(token("a", expiration_time=NO_TIME))
        self.assertEqual(self.choose(known_index=20).left_out, [deleted])

    def test_createdAgainBeforeSnapshot(self):
        """The caller's token is kept if the snapshot has both the token and a note of its earlier deletion."""
        note = self.note(token("both"), 5)
        self.saved.notes[note.key] = note
        self.note(self.save(token("old")), 30)
        self.assertEqual(self.choose(caller=id_of("both")).kept, [token("both")])

    def test_missingCopyByRole(self):
        """A secondary keeps its local tokens if it lacks a global token that has had its rights by a role."""
        self.save(token_by_role("old"))
        self.running.acl.tokens.put("local", local := token("local", local=True))
        self.assertIn(local, self.choose(copies_global=True).kept)

    def test_ownTokenByNewRole(self):
        """The notice does not say that an agent's token keeps the rights of a role that the snapshot lacks."""
        role = ACLRole(id=id_of("admin"), name="admin", policies=(ACLLink(id=MANAGEMENT),))
        self.running.acl.roles.put(digits(role.id), role)
        self.running.acl.tokens.put("agent", token_by_role("agent"))
        self.assertEqual(self.choose(own_accessors=[id_of("agent")]).notices, [f"{DROPPED}: {id_of('agent')}"])

    def test_forgottenDeletions(self):
        """A dropped note causes a warning only if the snapshot is the cluster's own and a restore lies in between."""
        self.running.metadata.put(DROPPED_KEY, SystemMetadataEntry(key=DROPPED_KEY, value="30"))
        choices = self.choose(), self.choose(known_index=20), self.choose(is_same_cluster=False)
        self.assertEqual([choice.notices for choice in choices], [[FORGOTTEN], [], []])

    def save_writer(self, name, **fields):
        """Put a token into the snapshot that has C{acl:write} there by a policy of its own, and return it."""
        self.saved.policies[digits(WRITING.id)] = WRITING
        writer = ACLToken(accessor_id=id_of(name), secret_id=name, policies=(ACLLink(id=WRITING.id),), **fields)
        self.saved.other_tokens.append(writer)
        self.saved.by_secret[name] = (0, 0)
        return writer

    def choose_after_return(self):
        """Choose in a cluster to which an earlier restore has brought back the deleted token C{a}."""
        circumstances = Circumstances(True, Descent(returned=[mark_of("a")]))
        return finish(choose_management_tokens(self.running, self.saved, circumstances))

    def test_deletedWriter(self):
        """A deleted token without a note is left out if it has C{acl:write} in the snapshot."""
        writer = self.save_writer("a")
        self.assertEqual(self.choose(known_index=20).left_out, [writer])

    def test_returnedWithoutRights(self):
        """A deleted token that a restore has brought back without C{acl:write} does not get that by the next one."""
        self.running.acl.tokens.put("a", writer := self.save_writer("a"))
        self.assertEqual(self.choose_after_return().left_out, [writer])

    def test_returnedAndTrusted(self):
        """A token that was brought back and has been given C{acl:write} since is restored without a notice."""
        self.running.acl.tokens.put("a", self.save_writer("a"))
        self.running.acl.policies.put(digits(WRITING.id), WRITING)
        self.assertEqual(self.choose_after_return().notices, [])

    def test_regained(self):
        """A notice names the present token that gets C{acl:write} again."""
        self.running.acl.tokens.put("a", self.save_writer("a"))
        self.assertEqual(self.choose().notices, [f"{REGAINED}: {id_of('a')}"])

    def test_unrelatedCluster(self):
        """The tokens of an unrelated cluster's snapshot are not named as regaining C{acl:write}."""
        self.save_writer("a")
        self.assertEqual(self.choose(is_same_cluster=False).notices, [])

    def test_expiredWriter(self):
        """An expired token is not named as regaining C{acl:write}."""
        self.save_writer("a", expiration_time=pack_time(10**18))
        self.assertEqual(self.choose(now=10**18).notices, [])

    def test_settled(self):
        """A token that the restore replaces or drops in any case is not named as regaining C{acl:write}."""
        self.save(token("a"))
        self.saved.policies[digits(MANAGEMENT)] = management = ACLPolicy(id=MANAGEMENT, rules=WRITING.rules)
        self.running.acl.policies.put(digits(MANAGEMENT), management)
        choices = [self.choose(**{field: [id_of("a")]}) for field in ("own_accessors", "dropped_accessors")]
        self.assertEqual([choice.notices for choice in choices], [[], []])

    def test_ownWriter(self):
        """A notice names the agents' tokens that keep C{acl:write}, but no management token and nobody else's."""
        management = ACLPolicy(id=MANAGEMENT, rules=WRITING.rules)
        for policy in (WRITING, management):
            self.running.acl.policies.put(digits(policy.id), policy)
        for name in ("agent", "other"):
            self.running.acl.tokens.put(name, self.save_writer(name))
        notices = self.choose(own_accessors=[id_of("agent"), id_of("both")]).notices
        self.assertEqual(notices, [f"{KEPT_OWN}: {id_of('agent')}"])

    def test_managementByRole(self):
        """A role of the snapshot with the management policy gives a token management rights."""
        self.saved.roles[digits(id_of("admin"))] = ACLRole(id=id_of("admin"), policies=(ACLLink(id=MANAGEMENT),))
        self.assertTrue(self.saved.gives_management(token_by_role("a")))

    def test_deletedPerson(self):
        """The deletion of a token that has had its rights by a role keeps no present token."""
        self.note(self.save(token_by_role("person")), 30)
        self.running.acl.tokens.put("new", token("new"))
        self.assertEqual(self.choose().kept, [])
