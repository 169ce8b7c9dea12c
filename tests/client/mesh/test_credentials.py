"""What a program reads from the roots and from its certificate."""

from unittest.mock import Mock

from twisted.trial.unittest import SynchronousTestCase

from txconsul.client.mesh.credentials import MeshIdentity, closing_mark_of
from txconsul.records.mesh.closing_mark import with_closing_mark


class CredentialsTests(SynchronousTestCase):
    def test_closingMark(self):
        """The closing mark is that of the active root."""
        roots = [{"Name": with_closing_mark("root", mark), "Active": mark == 2} for mark in (1, 2, 3)]
        self.assertEqual(closing_mark_of({"Roots": roots}), 2)

    def test_ended(self):
        """A certificate is no longer used from the time of its end."""
        identity = MeshIdentity("web", now_utc=lambda: 100)
        self.assertEqual([identity.has_ended(Mock(expires_at=end)) for end in (101, 100)], [False, True])
