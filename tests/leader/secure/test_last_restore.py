"""What a secured cluster remembers of the states and tokens before its restores."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.leader.secure.last_restore import Descent, index_known_as_past, restored_descent
from txconsul.leader.secure.saved_contents import SavedContents
from txconsul.records.operator.autopilot import SystemMetadataEntry
from txconsul.state.acl.deletion_notes import DESCENT_KEY, LAST_RESTORE_KEY


def snapshot(index, **earlier_lines):
    """Return the contents of a snapshot of the line C{own}."""
    saved = SavedContents(index)
    saved.notes[LAST_RESTORE_KEY] = SystemMetadataEntry(key=LAST_RESTORE_KEY, value="own")
    saved.notes[DESCENT_KEY] = Descent(earlier_lines).entry()
    return saved


class PastTests(SynchronousTestCase):
    def test_newerSnapshot(self):
        """A snapshot descends from an earlier state of its line, and from no state of another line."""
        self.assertEqual(index_known_as_past(Descent({"own": 10, "other": 15}), snapshot(20)), 10)

    def test_olderSnapshot(self):
        """A snapshot that the running state knows has no later past, whatever earlier lines it knows."""
        self.assertEqual(index_known_as_past(Descent({"first": 5, "own": 30}), snapshot(20, first=8)), -1)


class MarkTests(SynchronousTestCase):
    def test_takenAway(self):
        """A restore takes away only the running tokens that are missing afterwards."""
        self.assertEqual(restored_descent(Descent(), snapshot(20), ["a", "b"], [], {"b"}).taken_away, ["a"])

    def test_deletedStaysDeleted(self):
        """A deleted token that one restore has brought back does not count as taken away by the next."""
        self.assertEqual(restored_descent(Descent(returned=["a"]), snapshot(20), ["a"], [], ()).taken_away, [])

    def test_returned(self):
        """The deleted tokens that were brought back are remembered while they exist."""
        self.assertEqual(restored_descent(Descent(returned=["a"]), snapshot(20), [], ["b"], {"b"}).returned, ["b"])
