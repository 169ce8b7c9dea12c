"""The temporary files of a restore, and the queue of their writes."""

import tempfile

from twisted.trial.unittest import SynchronousTestCase

from tests.storage.held_worker import HeldWorker
from txconsul.errors import TxconsulError
from txconsul.storage.large_files import MEMORY_BYTES_MAX, ScratchFile

LARGE = bytes(2 * MEMORY_BYTES_MAX)


class ScratchFileTests(SynchronousTestCase):
    """The system's temporary directory is missing."""

    def setUp(self):
        self.data = self.enterContext(tempfile.TemporaryDirectory())
        self.patch(tempfile, "tempdir", f"{self.data}/missing")
        self.worker = HeldWorker()

    def new(self, data_directory, *pieces):
        file = ScratchFile(self.worker, data_directory)
        self.addCleanup(self.worker.release)
        self.addCleanup(file.close)
        for piece in pieces:
            file.write(piece)
        return file

    def test_small(self):
        """A small L{ScratchFile} can be written and read back without any usable directory."""
        self.assertEqual(self.successResultOf(self.new("", b"a", b"b").finish()).read(), b"ab")

    def test_large(self):
        """
        A large L{ScratchFile} is stored in the data directory and returns all that was written. C{wait} after a large
        write, and C{finish}, fire only after the disk thread has done its work.
        """
        file = self.new(self.data, b"a", LARGE)
        self.assertNoResult(wait := file.wait())
        self.worker.release()
        self.successResultOf(wait)
        file.write(b"z")
        self.assertIsNone(file.wait())
        self.assertNoResult(finished := file.finish())
        self.worker.release()
        self.assertTrue(self.successResultOf(finished).read() == b"a" + LARGE + b"z")

    def test_error(self):
        """
        If a large L{ScratchFile} cannot be created, C{wait} still fires, the next write raises an error, and C{finish}
        fails with an error that names the missing directory.
        """
        file = self.new("", LARGE)
        wait = file.wait()
        self.worker.release()
        self.successResultOf(wait)
        self.assertRaises(TxconsulError, file.write, b"z")
        finished = file.finish()
        self.worker.release()
        self.assertIn(f"{self.data}/missing", str(self.failureResultOf(finished, TxconsulError).value))
