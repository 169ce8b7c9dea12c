"""Durable writes where the system has C{F_FULLFSYNC}, whose results are simulated, and bounded reads."""

import errno
import fcntl
import os
import tracemalloc
from io import BufferedReader, BytesIO
from unittest.mock import patch

from twisted.trial.unittest import SynchronousTestCase

from txconsul.storage.file_system import Files
from txconsul.system.files import read_whole


class FullSyncTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.calls: list[str] = []
        self.error = 0
        self.apply(patch.dict(os.__dict__, fsync=lambda descriptor: self.calls.append("fsync")))
        self.apply(patch.dict(fcntl.__dict__, F_FULLFSYNC=51, fcntl=self.control))
        for name in ("fdatasync", "posix_fallocate"):
            os.__dict__.pop(name, None)
        files = Files()
        self.syncs = (lambda: files.sync(0), lambda: files.sync_data(0), lambda: files.sync_directory("."))

    def apply(self, context):
        context.start()
        self.addCleanup(context.stop)

    def control(self, descriptor: int, command: int, argument: int) -> None:
        self.calls.append(f"fcntl {command}")
        if self.error:
            raise OSError(self.error, os.strerror(self.error))

    def test_flushesTheDrive(self) -> None:
        """C{sync}, C{sync_data} and C{sync_directory} each use C{F_FULLFSYNC} where the system has it."""
        for sync in self.syncs:
            sync()
        self.assertEqual(self.calls, ["fcntl 51"] * 3)

    def test_unsupported(self) -> None:
        """If the file system does not support C{F_FULLFSYNC}, each kind of sync falls back to C{fsync}."""
        self.error = errno.ENOTSUP
        for sync in self.syncs:
            sync()
        self.assertEqual(self.calls, ["fcntl 51", "fsync"] * 3)

    def test_failure(self) -> None:
        """
        If C{F_FULLFSYNC} fails with an I/O error, each kind of sync raises that error and does not fall back to
        C{fsync}.
        """
        self.error = errno.EIO
        for sync in self.syncs:
            self.assertEqual(self.assertRaises(OSError, sync).errno, errno.EIO)
        self.assertNotIn("fsync", self.calls)

    def test_allocate(self) -> None:
        """Without C{posix_fallocate}, C{allocate} still extends the file to the requested size with zeros."""
        with open(self.mktemp(), "w+b") as file:
            Files().allocate(file.fileno(), 100)
            self.assertEqual(file.read(), bytes(100))


class ReadWholeTests(SynchronousTestCase):
    """Reading a file of a limited size."""

    def test_smallFile(self):
        """A small file needs little memory whatever the limit is, so that commands work under C{ulimit -v}."""
        tracemalloc.start()
        self.addCleanup(tracemalloc.stop)
        read_whole(BufferedReader(BytesIO(b"value")), 128 << 20)
        self.assertLess(tracemalloc.get_traced_memory()[1], 1 << 20)

    def test_atLimit(self):
        """A file that is as large as the limit is read whole."""
        data = bytes(range(256)) * 1024
        self.assertEqual(read_whole(BytesIO(data), len(data)), data)

    def test_overLimit(self):
        """One more byte is refused."""
        self.assertRaises(OSError, read_whole, BytesIO(bytes(200_001)), 200_000)
