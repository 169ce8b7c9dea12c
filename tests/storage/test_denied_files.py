"""A missing permission is told apart from other errors of the disk."""

import errno
from pathlib import Path
from unittest.mock import Mock

from twisted.trial.unittest import SynchronousTestCase

from txconsul.storage import directory
from txconsul.storage.file_system import DiskFailed, FileDenied, disk_error

DENIED, BROKEN = OSError(errno.EACCES, "Permission denied"), OSError(errno.EIO, "Input/output error")


class DenialTests(SynchronousTestCase):
    def test_errorTypes(self):
        """L{disk_error} returns L{FileDenied} for a missing permission, and L{DiskFailed} for an I/O error."""
        self.assertEqual([type(disk_error(error, "log")) for error in (DENIED, BROKEN)], [FileDenied, DiskFailed])

    def test_dataDirectory(self):
        """
        If the data directory cannot be opened for a missing permission, the error names its owner and mode. After an
        I/O error, it names that error.
        """
        for error, expected in (DENIED, "belongs to .* and has mode"), (BROKEN, "Input/output error"):
            self.patch(directory, "sync_directory", Mock(side_effect=error))
            refusal = self.assertRaises(directory.DirectoryRefused, directory.DataDirectory(Path(self.mktemp())).open)
            self.assertRegex(str(refusal), expected)
