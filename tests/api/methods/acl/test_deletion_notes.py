"""Which notes a leader proposes for a deleted token."""

from twisted.trial.unittest import SynchronousTestCase

from tests.api.methods.serving import Served
from txconsul.api.methods.acl.deletion_notes import BATCH_MAX, noting_requests, propose_note
from txconsul.basics.steps import finish
from txconsul.errors import ACLWriteDuringRestore, NoLeader
from txconsul.language.go.time import pack_time
from txconsul.records.acl.objects import ACLTemplatedPolicy, ACLToken
from txconsul.records.operator.autopilot import metadata_request
from txconsul.state.acl import deletion_notes
from txconsul.state.acl.deletion_notes import note_key

WRITING = {"templated_policies": (ACLTemplatedPolicy(template_name="builtin/nomad-server"),)}


class NoteTests(SynchronousTestCase):
    def setUp(self):
        self.served = Served()

    def notes_after(self, *tokens):
        for token in tokens:
            propose_note(self.served.context, token)
        return [*self.served.store.tables.metadata.rows]

    def test_writer(self):
        """The note of a token with C{acl:write} says so, also if the token is from a login."""
        tokens = ACLToken(secret_id="a", **WRITING), ACLToken(secret_id="b", auth_method="m", **WRITING)
        self.assertEqual(self.notes_after(*tokens), [*map(note_key, tokens)])

    def test_ordinary(self):
        """A token without C{acl:write} gets a note too."""
        token = ACLToken(secret_id="a")
        self.assertEqual(self.notes_after(token), [note_key(token, is_writer=False)])

    def test_ordinaryLogin(self):
        """A login without C{acl:write} gets none."""
        self.assertEqual(self.notes_after(ACLToken(secret_id="a", auth_method="m")), [])

    def test_expired(self):
        """A token that has expired gets none."""
        self.assertEqual(self.notes_after(ACLToken(secret_id="a", expiration_time=pack_time(1))), [])

    def test_many(self):
        """Of many tokens, only a limited number get one, and those with C{acl:write} come first."""
        writer = ACLToken(secret_id="a", **WRITING)
        requests = finish(noting_requests(self.served.context, [*[ACLToken()] * BATCH_MAX, writer]))
        self.assertEqual((len(requests), requests[0].entry.key), (BATCH_MAX, note_key(writer)))

    def test_duringRestore(self):
        """During a restore, the request must wait: its note would outlast the deletion, which is refused."""
        self.served.consensus.is_restoring = True
        self.assertRaises(ACLWriteDuringRestore, self.notes_after, ACLToken(secret_id="a"))

    def test_refused(self):
        """A refused note leaves no error in the log."""
        self.served.consensus.refused = NoLeader()
        self.assertEqual((self.notes_after(ACLToken(secret_id="a")), self.flushLoggedErrors()), ([], []))

    def count_above_limit(self, *unapplied):
        """Return how many notes five deletions leave, with a limit of one."""
        self.patch(deletion_notes, "NOTES_MAX", 1)
        self.served.consensus.waiting = [*unapplied]
        return len(self.notes_after(*(ACLToken(secret_id=secret) for secret in "abcde")))

    def test_limit(self):
        """A deletion drops the notes above the limit, whatever other commands are under way."""
        key = note_key(ACLToken())
        others = object(), metadata_request("delete", "other"), metadata_request("upsert", key)
        self.assertEqual(self.count_above_limit(*others), 2)

    def test_loginAboveLimit(self):
        """A deletion without a note does not search for notes to drop."""
        count = self.count_above_limit()
        self.assertEqual(len(self.notes_after(ACLToken(auth_method="m"))), count)

    def test_droppedOnce(self):
        """Simultaneous deletions do not all drop the same notes."""
        self.assertEqual(self.count_above_limit(metadata_request("delete", note_key(ACLToken()))), 5)
