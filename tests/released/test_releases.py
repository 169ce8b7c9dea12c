"""The order of the recorded releases."""

from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests.released import releases

NAMES = ["0.1.0-c158538", "0.1.0", "0.9.0", "0.10.0.dev0", "0.10.0", "0.10.2", "0.10.10", "1.0.0"]


class ReleaseOrderTests(SynchronousTestCase):
    def setUp(self):
        self.patch(releases, "DATA", Path(self.mktemp()))
        for name in NAMES:
            (releases.DATA / name).mkdir(parents=True)

    def test_order(self):
        """Releases are sorted by their numbers, each after the earlier commits with the same numbers."""
        self.assertEqual([folder.name for folder in releases.releases()], NAMES)

    def test_since(self):
        """
        C{releases(since=...)} returns the releases from that version on, comparing versions as numbers rather than
        text.
        """
        self.assertEqual([folder.name for folder in releases.releases(since=(0, 10, 0))], NAMES[3:])
