"""What a program reads from its certificate."""

from unittest.mock import Mock

from twisted.trial.unittest import SynchronousTestCase

from txconsul.client.mesh.credentials import MeshIdentity


class CredentialsTests(SynchronousTestCase):
    def test_ended(self):
        """A certificate is no longer used from the time of its end."""
        identity = MeshIdentity("web", now_utc=lambda: 100)
        self.assertEqual([identity.has_ended(Mock(expires_at=end)) for end in (101, 100)], [False, True])
