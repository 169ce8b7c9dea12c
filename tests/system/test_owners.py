"""The owners of files."""

import sys
from types import SimpleNamespace
from unittest import skipIf
from unittest.mock import Mock

from twisted.trial.unittest import SynchronousTestCase

from txconsul.system import owners


class OwnerTests(SynchronousTestCase):
    def test_otherOwner(self):
        """
        C{other_owner} returns the owner of a directory only if the process runs as root and the directory belongs to
        another user.
        """
        for user, owner, expected in (0, 54321, "54321"), (0, 0, None), (54321, 54321, None), (54322, 54321, None):
            self.patch(owners, "user_id", Mock(return_value=user))
            self.patch(owners, "os", SimpleNamespace(stat=Mock(return_value=SimpleNamespace(st_uid=owner))))
            self.assertEqual(owners.other_owner("data"), expected, (user, owner))

    @skipIf(sys.platform == "win32", "users have no numbers")
    def test_name(self):
        """C{user_name} returns C{root} for the user ID 0."""
        self.assertEqual(owners.user_name(0), "root")

    def test_noNameOnWindows(self):
        """On Windows, C{user_name} returns the user ID as text."""
        self.patch(owners, "sys", SimpleNamespace(platform="win32"))
        self.assertEqual(owners.user_name(0), "0")
