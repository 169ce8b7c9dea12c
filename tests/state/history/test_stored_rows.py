"""Rows in snapshots, also those of 0.16.0."""

from base64 import b64decode
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from txconsul.basics.steps import finish
from txconsul.records.history import GapCause
from txconsul.state.history.authors import LEADER
from txconsul.state.history.contents import all_sources
from txconsul.state.history.rows import NAME_MAX, RecordedChange, gap_row
from txconsul.state.history.stored_rows import decode_row, encode_row

#: As 0.16.0 has encoded them: a change of an intention, a gap for each of its causes, and a restore.
FORMER_ROWS = [*map(b64decode, Path(__file__).with_name("rows-0.16.0.txt").read_text().split())]


class StoredRowTests(SynchronousTestCase):
    def test_allFields(self):
        """A row returns with the sources and marks that it had."""
        row = RecordedChange(1, 2, "service-intentions", "update", sources=("web",), more_sources=3, is_partial=True)
        self.assertEqual(decode_row(encode_row(row)), row)

    def test_formerGaps(self):
        """The gaps of 0.16.0 get their causes."""
        self.assertEqual([decode_row(data).cause for data in FORMER_ROWS[1:4]], ["full", "not-kept", "error"])

    def test_formerRestore(self):
        """A restore of 0.16.0 gets its snapshot's index."""
        self.assertEqual(decode_row(FORMER_ROWS[4]).snapshot_index, 7)

    def test_formerIntentions(self):
        """The changed sources of a row of 0.16.0 are found in its content."""
        row = decode_row(FORMER_ROWS[0])
        self.assertEqual((row.sources, finish(all_sources(row))), (None, {"last": "update"}))

    def test_formerLongName(self):
        """A long name that 0.16.0 has stored is cut."""
        row = RecordedChange(1, 2, "token", "create", "id", "a" * 100_000)
        self.assertEqual(len(decode_row(encode_row(row)).name), NAME_MAX)

    def test_gapsAndRestores(self):
        """Gaps return with their causes, and restores with their indexes."""
        restore = RecordedChange(9, 9, "cluster", "restore", author=LEADER, snapshot_index=7)
        for row in (restore, *(gap_row(3, 3, "mesh", cause) for cause in GapCause)):
            self.assertEqual(decode_row(encode_row(row)), row)
