"""Which tokens with C{acl:write} a restore leaves out and keeps, in situations that C{test_restore_model} lacks."""

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.serving import Served
from tests.leader.secure.founded import id_of
from txconsul.basics.steps import finish
from txconsul.language.go.time import pack_time
from txconsul.leader.secure.restored_tokens import (
    DROPPED,
    DROPPED_RIGHTS,
    KEPT,
    KEPT_OBJECTS,
    LEFT_OUT,
    MISSING,
    PROMOTED,
    REGAINED,
    REPLACE_AGAIN,
    RETURNED_COPIES,
    REVIVED,
    Circumstances,
    choose_tokens,
)
from txconsul.leader.secure.saved_contents import SavedContents
from txconsul.records.acl.builtin_policies import ANONYMOUS, MANAGEMENT
from txconsul.records.acl.objects import ACLLink, ACLPolicy, ACLRole, ACLTemplatedPolicy, ACLToken
from txconsul.records.operator.autopilot import SystemMetadataEntry
from txconsul.records.raft.log import NO_TIME
from txconsul.records.secure.cluster import StoredReplacement
from txconsul.state.acl.deletion_notes import note_key
from txconsul.state.acl.hashes import token_hash
from txconsul.state.db.uuid_keys import digits

WRITE = 'acl = "write"'
END = 10**18


def links(*ids):
    return tuple(ACLLink(id=id) for id in ids)


def token(name, policy=MANAGEMENT, **fields):
    """Return a token with one policy, or with none if that is empty."""
    return ACLToken(accessor_id=id_of(name), secret_id=name, **{"policies": links(policy) if policy else None} | fields)


def notice(text, *names):
    return f"{text}: {', '.join(map(id_of, names))}"


class ChoiceTestCase(SynchronousTestCase):
    """Both sides have the management token C{both}, so no other one has to stay as the last."""

    def setUp(self):
        self.running, self.saved = Served().store.tables, SavedContents()
        self.policy(MANAGEMENT)
        self.save(self.run_with(token("both")))

    def policy(self, id, rules=WRITE, *, is_saved=True, **saved_fields):
        """Give both sides a policy, and return its ID."""
        self.running.acl.policies.put(digits(id), policy := ACLPolicy(id=id, name="policy", rules=rules))
        if is_saved:
            self.saved.policies[digits(id)] = replace(policy, **saved_fields)
        return id

    def new_role(self, policy):
        """Give the running side a role, and return it."""
        role = ACLRole(id=id_of("role"), name="role", policies=links(policy))
        self.running.acl.roles.put(digits(role.id), role)
        return role

    def save(self, token):
        self.saved.tokens[token.secret_id] = token
        return token

    def run_with(self, token):
        self.running.acl.tokens.put(token.secret_id, token)
        return token

    def note(self, token, index=30, *, is_writer=True):
        """Note a token in the running cluster, and return the note."""
        note = SystemMetadataEntry(key=note_key(token, is_writer=is_writer), modify_index=index)
        self.running.metadata.put(note.key, note)
        return note

    def delete_last_manager(self):
        self.running.acl.tokens.remove("both")
        self.note(token("both"))

    def choose(self, is_same_cluster=True, **fields):
        return finish(choose_tokens(self.running, self.saved, Circumstances(is_same_cluster, "dc1", **fields)))


class DeletionTests(ChoiceTestCase):
    def test_noNote(self):
        """A missing token without a note is restored, and named."""
        self.save(token("a"))
        self.assertEqual(self.choose().notices, [notice(REGAINED, "a")])

    def test_beforeReplacement(self):
        """A warning counts the returning tokens that are older than the last replacement of secrets."""
        for name, index in ("old", 10), ("new", 25):
            self.note(self.save(token(name, "", create_index=index)), is_writer=False)
        self.assertEqual(self.choose(replacement=StoredReplacement(index=20)).notices[1:], [REPLACE_AGAIN.format(1)])

    def test_copiesBeforeReplacement(self):
        """A secondary advises to replace only its local tokens, and says that replication removes the global ones."""
        self.note(self.save(token("local", "", create_index=10, local=True)), is_writer=False)
        for name in "ab":
            self.save(token(name, "", create_index=10))
        returned, *others = self.choose(copies_global=True, replacement=StoredReplacement(index=20)).notices
        self.assertIn("work again: 1.", returned)
        self.assertEqual(others, [REPLACE_AGAIN.format(1), RETURNED_COPIES.format(2)])

    def test_createdAgain(self):
        """A writer that was deleted after the snapshot and exists again is not left out."""
        self.note(self.save(token("a", create_index=10)))
        self.run_with(token("a", create_index=40))
        self.assertEqual(self.choose().notices, [])

    def test_createdAgainAsOrdinary(self):
        """A deleted writer that both sides have as an ordinary token is restored without a notice."""
        self.note(self.save(self.run_with(token("a", ""))))
        self.assertEqual(self.choose().notices, [])

    def test_returnedWithoutRights(self):
        """A deleted token that a restore has brought back without C{acl:write} does not get that by the next one."""
        self.note(self.save(token("a")), is_writer=False)
        self.run_with(token("a", ""))
        self.assertEqual(self.choose().notices, [notice(LEFT_OUT, "a")])

    def test_noteWithLowIndex(self):
        """A note that the snapshot lacks counts even if its index is below the token's, as at a new server."""
        self.note(deleted := self.save(token("a", create_index=10)), 5)
        self.assertEqual(self.choose(is_same_cluster=False).left_out, [deleted])

    def test_noteInSnapshot(self):
        """A note that the snapshot has too counts only if it is later than the token's creation."""
        for index, expected in ((9, []), (10, ["a"])):
            note = self.note(self.save(token("a", create_index=10)), index)
            self.saved.notes[note.key] = note
            self.assertEqual([one.secret_id for one in self.choose().left_out], expected)

    def test_grantedAndDeleted(self):
        """A token without C{acl:write} in the snapshot is left out only if it had that at its deletion."""
        self.note(writer := self.save(token("a", "")))
        self.note(ordinary := self.save(token("b", "")), is_writer=False)
        changes = self.choose()
        self.assertEqual((changes.left_out, changes.returned), ([writer], [ordinary]))

    def test_login(self):
        """A missing writer from a login needs no note, unless the snapshot is another cluster's."""
        self.save(token("a", auth_method="m"))
        notices = [self.choose(is_same).notices for is_same in (True, False)]
        self.assertEqual(notices, [[notice(MISSING, "a")], [notice(REGAINED, "a")]])

    def test_narrowedLogin(self):
        """A login that still exists gets its C{acl:write} back."""
        self.save(token("a", auth_method="m"))
        self.run_with(token("a", "", auth_method="m"))
        self.assertEqual(self.choose().notices, [notice(REGAINED, "a")])

    def test_ordinaryLogin(self):
        """A missing login without C{acl:write} is counted as returned."""
        login = self.save(token("a", "", auth_method="m"))
        self.assertEqual(self.choose().returned, [login])

    def test_secondary(self):
        """Of the writers that a secondary lacks and has not noted, it leaves out only the global ones."""
        self.save(token("local", local=True))
        self.save(token("global"))
        self.assertEqual(
            self.choose(copies_global=True).notices, [notice(MISSING, "global"), notice(REGAINED, "local")]
        )

    def test_copyIsNotDropped(self):
        """A secondary does not say that it drops a global token, since replication brings that back."""
        self.run_with(token("global"))
        self.assertEqual(self.choose(copies_global=True).notices, [])

    def test_expired(self):
        """A token that has expired since the snapshot is not named."""
        self.save(token("brief", expiration_time=pack_time(END)))
        self.assertEqual([len(self.choose(now=now).notices) for now in (END - 1, END)], [1, 0])

    def test_zeroTime(self):
        """Go's zero time means that a token never expires."""
        self.note(deleted := self.save(token("a", expiration_time=NO_TIME)))
        self.assertEqual(self.choose().left_out, [deleted])

    def test_droppedAnyway(self):
        """A token that the restore drops for another reason is not named as regaining C{acl:write}."""
        self.save(token("a"))
        self.assertEqual(self.choose(dropped_accessors=[id_of("a")]).notices, [])

    def test_replacedByAccessor(self):
        """A token whose accessor ID a kept one has taken is not named as regaining C{acl:write}."""
        self.save(replace(self.run_with(token("a")), secret_id="earlier"))
        self.assertEqual(self.choose(caller=id_of("a")).notices, [notice(KEPT, "a")])


class KeptWriterTests(ChoiceTestCase):
    def test_newRole(self):
        """The caller brings along its role and that role's policy."""
        role = self.new_role(self.policy(id_of("p"), is_saved=False))
        caller = self.run_with(token("a", "", roles=links(role.id)))
        changes = self.choose(caller=caller.accessor_id)
        self.assertEqual((changes.kept, changes.roles), ([caller], [role]))
        self.assertEqual([policy.id for policy in changes.policies], [id_of("p")])

    def test_keptObjectsNotice(self):
        """The notices name the kept roles and policies."""
        role = self.new_role(self.policy(id_of("p"), is_saved=False))
        caller = self.run_with(token("a", "", roles=links(role.id)))
        expected = [f"{KEPT_OBJECTS.format('roles')}: role", f"{KEPT_OBJECTS.format('policies')}: policy"]
        self.assertEqual(self.choose(caller=caller.accessor_id).notices[1:], expected)

    def test_callerInOtherDatacenter(self):
        """The caller is promoted if the snapshot gives it C{acl:write} only in another datacenter."""
        self.save(self.run_with(token("a", self.policy(id_of("p"), datacenters=("dc2",)))))
        self.assertEqual(self.choose(caller=id_of("a")).notices, [notice(PROMOTED, "a")])

    def test_callerFromSnapshot(self):
        """A caller that is a writer in the snapshot is restored as it was there, whatever its present policy."""
        self.policy(id_of("p"), datacenters=("dc2",))
        self.save(token("a"))
        self.run_with(token("a", id_of("p")))
        self.assertEqual(self.choose(caller=id_of("a")).kept, [])

    def test_callerNarrowedMeanwhile(self):
        """A caller that has lost its C{acl:write} for this datacenter during the upload is not kept."""
        self.running.acl.policies.put(digits(id_of("p")), ACLPolicy(id=id_of("p"), rules=WRITE, datacenters=("dc2",)))
        self.run_with(token("a", id_of("p")))
        self.assertEqual(self.choose(caller=id_of("a")).notices, [notice(DROPPED, "a")])

    def test_anonymous(self):
        """The anonymous token loses later C{acl:write}, although it is the caller's and would be the last writer."""
        self.delete_last_manager()
        self.run_with(replace(token("anon"), accessor_id=ANONYMOUS))
        self.assertEqual(self.choose(caller=ANONYMOUS).notices, [notice(REVIVED, "both"), f"{DROPPED}: {ANONYMOUS}"])

    def test_otherCluster(self):
        """With another cluster's snapshot, present writers stay unless that cluster has deleted or narrowed them."""
        for name in ("new", "old", "narrow"):
            self.run_with(token(name))
        self.saved.notes[note_key(token("old"))] = SystemMetadataEntry()
        self.save(token("narrow", ""))
        expected = [notice(KEPT, "new"), notice(DROPPED, "old"), notice(DROPPED_RIGHTS, "narrow")]
        self.assertEqual(self.choose(is_same_cluster=False).notices, expected)

    def test_widenedPolicy(self):
        """With another cluster's snapshot, a token does not stay if its policy gives no C{acl:write} there."""
        self.policy(id_of("p"))
        self.saved.policies[digits(id_of("p"))] = ACLPolicy(id=id_of("p"))
        self.run_with(token("a", id_of("p")))
        self.assertEqual(self.choose(is_same_cluster=False).notices, [notice(DROPPED, "a")])

    def test_successorByNewRole(self):
        """A present writer with a new role stays as the last one, instead of the deleted one."""
        self.delete_last_manager()
        self.run_with(token("a", "", roles=links(self.new_role(MANAGEMENT).id)))
        expected = [notice(LEFT_OUT, "both"), notice(KEPT, "a"), f"{KEPT_OBJECTS.format('roles')}: role"]
        self.assertEqual(self.choose().notices, expected)

    def test_olderThanReplacement(self):
        """The servers refuse a writer from before a replacement of all secrets, so the present one stays beside it."""
        self.save(self.run_with(token("both", create_index=10)))
        self.run_with(token("new", create_index=20))
        replacement = StoredReplacement(index=25, management_accessor=id_of("new"))
        self.assertEqual(self.choose(replacement=replacement).notices, [notice(KEPT, "new")])

    def test_lastInOtherDatacenter(self):
        """A writer of another datacenter does not count as the last one."""
        self.delete_last_manager()
        self.save(self.run_with(token("a", self.policy(id_of("p"), datacenters=("dc2",)))))
        self.assertEqual(self.choose().notices, [notice(REVIVED, "both")])


class OwnTokenTests(ChoiceTestCase):
    """The tokens of the agents and of the cluster itself."""

    def test_narrowed(self):
        """A token loses only the links that give C{acl:write}, and gets a new hash and index."""
        harmless = self.policy(id_of("p"), "")
        template = ACLTemplatedPolicy(template_name="builtin/nomad-server")
        writing = {"roles": links(self.new_role(MANAGEMENT).id), "templated_policies": (template,)}
        own = self.run_with(token("agent", policies=links(MANAGEMENT, harmless), **writing))
        changes, expected = self.choose(own_tokens=[own], new_index=7), token("agent", harmless, modify_index=7)
        self.assertEqual(changes.kept, [replace(expected, hash=token_hash(expected))])
        self.assertEqual(changes.notices, [notice(DROPPED_RIGHTS, "agent")])

    def test_ordinary(self):
        """A token without C{acl:write} stays exactly as it is."""
        own = self.run_with(token("agent", self.policy(id_of("p"), "")))
        self.assertEqual(self.choose(own_tokens=[own], new_index=7).kept, [own])

    def test_writerInSnapshot(self):
        """A token keeps the C{acl:write} that it has in the snapshot too, also as the caller's."""
        own = self.save(self.run_with(token("agent")))
        changes = self.choose(own_tokens=[own], caller=own.accessor_id)
        self.assertEqual((changes.kept, changes.notices), ([own], []))

    def test_callerWithOtherLinks(self):
        """A caller's token stays a writer, although only the links that it has in the snapshot would make it one."""
        self.policy(id_of("p"))
        self.saved.policies[digits(id_of("p"))] = ACLPolicy(id=id_of("p"))
        self.save(token("agent"))
        own = self.run_with(token("agent", id_of("p")))
        self.assertEqual(self.choose(own_tokens=[own], caller=own.accessor_id).notices, [notice(PROMOTED, "agent")])

    def test_noted(self):
        """A token that was deleted and made again is not called left out."""
        self.note(self.save(token("agent")))
        self.assertEqual(self.choose(own_tokens=[self.run_with(token("agent", ""))]).notices, [])

    def test_replicationToken(self):
        """The replication token keeps C{acl:write} without a notice, although the snapshot lacks it."""
        own = self.run_with(token("copy"))
        changes = self.choose(is_same_cluster=False, own_tokens=[own], replication_token="copy")
        self.assertEqual((changes.kept, changes.notices), ([own], []))

    def test_notTheLast(self):
        """An agent's token with C{acl:write} does not count as the last writer."""
        self.delete_last_manager()
        own = self.save(self.run_with(token("agent")))
        self.assertEqual(self.choose(own_tokens=[own]).notices, [notice(REVIVED, "both")])
