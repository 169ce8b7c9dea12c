"""Which of the workers of an instance is the last. Locks in one process exclude each other like those in several."""

import tempfile
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from txconsul.client.worker_lock import WorkerLock


class WorkerLockTests(SynchronousTestCase):
    """Two workers of one instance."""

    def setUp(self) -> None:
        self.directory = Path(self.mktemp()).resolve()
        self.directory.mkdir()
        self.patch(tempfile, "tempdir", str(self.directory))
        self.one, self.other = self.joined("web"), self.joined("web")

    def joined(self, key: str) -> WorkerLock:
        """Another worker."""
        lock = WorkerLock(key)
        self.addCleanup(lock.close)
        self.assertTrue(lock.join())
        return lock

    def test_last(self) -> None:
        """
        Of an instance's two workers, C{leave} returns true only for the second to leave, even if the first has not
        closed its lock. Closing it then removes the instance's file, and keeps that of another instance.
        """
        self.joined("db")
        self.assertEqual((self.one.leave(), self.other.leave()), (False, True))
        self.other.close()
        self.assertEqual(len(list(self.directory.iterdir())), 1)

    def test_killed(self) -> None:
        """
        If one of two workers has closed its lock without leaving, as when it is killed, the other is the last to leave.
        """
        self.one.close()
        self.assertTrue(self.other.leave())

    def test_joinDuringDeregistration(self) -> None:
        """A worker cannot join after the last one has left, until that one has closed its lock."""
        self.one.close()
        self.other.leave()
        self.assertFalse(self.one.join())
        self.other.close()
        self.assertTrue(self.one.join())

    def test_fileRemoved(self) -> None:
        """Workers find each other again after the temporary directory was emptied."""
        next(self.directory.iterdir()).unlink()
        new = self.joined("web")
        self.assertTrue(self.one.join())
        self.assertFalse(new.leave())

    def test_link(self) -> None:
        """A link in the place of the file is not followed."""
        path = next(self.directory.iterdir())
        path.unlink()
        path.symlink_to(self.directory / "target")
        self.assertRaises(OSError, WorkerLock("web").join)
        self.assertFalse((self.directory / "target").exists())
