"""Tests for L{txconsul.storage.named_files}."""

import os
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from txconsul.storage.named_files import FilesInDirectory


class ModeTests(SynchronousTestCase):
    def write(self, umask, is_public):
        """Write a file into a new folder, and return the file's path."""
        data = Path(self.mktemp())
        data.mkdir()
        earlier = os.umask(umask)
        try:
            FilesInDirectory(str(data)).write("secure/file", b"", is_public=is_public)
        finally:
            os.umask(earlier)
        return data / "secure/file"

    def test_folder(self):
        """A new folder gets the mode 0755, without the permissions that the umask forbids."""
        for umask, mode in ((0, 0o755), (0o022, 0o755), (0o027, 0o750), (0o077, 0o700)):
            self.assertEqual(self.write(umask, is_public=True).parent.stat().st_mode & 0o777, mode, oct(umask))

    def test_file(self):
        """Other users can read a file only if it is public."""
        for is_public, mode in ((True, 0o644), (False, 0o600)):
            self.assertEqual(self.write(0o022, is_public).stat().st_mode & 0o777, mode, is_public)
