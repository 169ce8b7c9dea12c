"""Which management tokens a restore leaves out and keeps."""

from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.serving import Served
from tests.leader.secure.founded import id_of
from txconsul.basics.steps import finish
from txconsul.language.go.time import pack_time
from txconsul.leader.secure.management_tokens import Circumstances, choose_management_tokens
from txconsul.leader.secure.saved_contents import SavedContents
from txconsul.records.acl.builtin_policies import MANAGEMENT
from txconsul.records.acl.objects import ACLLink, ACLToken
from txconsul.records.operator.autopilot import SystemMetadataEntry
from txconsul.state.acl.deletion_notes import note_key


def token(name, **fields):
    return ACLToken(accessor_id=id_of(name), secret_id=name, policies=(ACLLink(id=MANAGEMENT),), **fields)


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

    def choose(self, **circumstances):
        return finish(choose_management_tokens(self.running, self.saved, Circumstances(True, **circumstances)))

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
        left_out = [len(self.choose(is_continued=True, now=now).left_out) for now in (10**18 - 1, 10**18)]
        self.assertEqual(left_out, [1, 0])
