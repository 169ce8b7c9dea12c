"""Files for secrets."""

import os
from pathlib import Path
from unittest import skipUnless
from unittest.mock import patch

from twisted.trial.unittest import SynchronousTestCase

from txconsul.system import IS_LINUX
from txconsul.system.private_files import private_file


class PrivateFileTests(SynchronousTestCase):
    def test_ends(self) -> None:
        """
        C{private_file} puts its content into a directory that other users cannot access, and the file is gone after the
        C{with} block.
        """
        with private_file(b"key") as path:
            self.assertEqual((Path(path).read_bytes(), Path(path).parent.stat().st_mode & 0o077), (b"key", 0))
        self.assertFalse(Path(path).exists())

    def test_withoutProc(self) -> None:
        """Without C{/proc}, other users cannot reach a private file either, and it ends with its block."""
        self.patch(os, "access", lambda path, mode: False)
        self.test_ends()

    @skipUnless(IS_LINUX, "needs files in memory")
    def test_pythonOfConda(self) -> None:
        """The file is in memory also if Python lacks C{os.memfd_create}."""
        with patch.dict(os.__dict__):
            os.__dict__.pop("memfd_create", None)
            with private_file(b"key") as path:
                self.assertStartsWith(os.readlink(path), "/memfd:")
