"""Which management tokens and which roots of the mesh count as replaced since a snapshot."""

from twisted.trial.unittest import SynchronousTestCase

from tests.leader.secure.founded import id_of
from tests.methods.serving import Served
from txconsul.leader.secure.replaced_credentials import choose_management_tokens, has_newer_roots
from txconsul.leader.secure.saved_contents import SavedContents
from txconsul.records.acl.builtin_policies import MANAGEMENT
from txconsul.records.acl.objects import ACLLink, ACLToken
from txconsul.records.mesh.ca import CAConfiguration, CARoot
from txconsul.records.operator.autopilot import SystemMetadataEntry
from txconsul.state.acl.deletion_notes import note_key
from txconsul.steps import finish


def token(name, **fields):
    return ACLToken(accessor_id=id_of(name), secret_id=name, policies=(ACLLink(id=MANAGEMENT),), **fields)


def roots(ids, index):
    """Return a root for each letter. The first one is active."""
    return [CARoot(id=id, active=id == ids[0], modify_index=index) for id in ids]


class TokenTests(SynchronousTestCase):
    """Both sides have the token C{both}, so no deleted token has to come back as the last one."""

    def setUp(self):
        self.running, self.saved = Served().store.tables, SavedContents(20)
        self.running.acl.tokens.put("both", token("both"))
        self.save(token("both"))

    def save(self, token):
        self.saved.management.append(token)
        self.saved.tokens[token.secret_id] = (0, 0)
        return token

    def note(self, token, index):
        """Note a token in the running cluster, and return the note."""
        note = SystemMetadataEntry(key=note_key(token), modify_index=index)
        self.running.metadata.put(note.key, note)
        return note

    def choose(self, copies_global=False):
        choice = choose_management_tokens(self.running, self.saved, is_same_cluster=True, copies_global=copies_global)
        return finish(choice)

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


class RootTests(SynchronousTestCase):
    def has_newer(self, own, saved, *, is_secondary=False, is_configured=True):
        running = Served().store.tables
        if is_configured:
            running.ca_config.put("", CAConfiguration(cluster_id="domain"))
        for root in own:
            running.ca_roots.put(root.id, root)
        return has_newer_roots(running, SavedContents(1, roots=saved, trust_domain="domain"), is_secondary=is_secondary)

    def test_notInitialized(self):
        """The running CA is not newer if either side has no roots yet, or if it has no configuration."""
        self.assertFalse(self.has_newer([], roots("a", 1)))
        self.assertFalse(self.has_newer(roots("b", 2), []))
        self.assertFalse(self.has_newer(roots("b", 2), roots("a", 1), is_configured=False))

    def test_writtenAgain(self):
        """The same roots are not newer when they were written again, as for a new intermediate certificate."""
        for is_secondary in (False, True):
            self.assertFalse(self.has_newer(roots("ab", 2), roots("ab", 1), is_secondary=is_secondary))

    def test_otherActive(self):
        """The same roots are newer if another one of them has become active."""
        self.assertTrue(self.has_newer(roots("ab", 2), roots("ba", 1)))

    def test_lowerIndex(self):
        """Another active root with a lower index is newer only at a secondary, which has it from the primary."""
        self.assertTrue(self.has_newer(roots("b", 1), roots("a", 2), is_secondary=True))
        self.assertFalse(self.has_newer(roots("b", 1), roots("a", 2)))
