"""The segment log, in a process that has used up its file descriptors."""

import errno
import os

from twisted.trial.unittest import SynchronousTestCase

from txconsul.storage.disk_thread import Inline
from txconsul.storage.segments import SegmentLog
from txconsul.testing.contracts.stores import entries


class DescriptorTests(SynchronousTestCase):
    def setUp(self):
        self.free, real_open, real_close = 100, os.open, os.close

        def limited_open(*arguments):
            if not self.free:
                raise OSError(errno.EMFILE, "Too many open files")
            descriptor = real_open(*arguments)
            self.free -= 1
            return descriptor

        def close(descriptor):
            real_close(descriptor)
            self.free += 1

        os.mkdir(directory := self.mktemp())
        self.patch(os, "open", limited_open)
        self.patch(os, "close", close)
        self.log = SegmentLog(directory, Inline(), segment_bytes=7000, tail_bytes_max=0)
        self.addCleanup(self.log.close)
        self.write_segment(1)
        self.write_segment(2)

    def write_segment(self, index):
        self.log.append(entries(index, 1, size=2000))
        return self.successResultOf(self.log.sync())

    def test_read(self):
        """Stored entries are read without a free descriptor."""
        self.free = 0
        self.assertEqual([entry.index for entry in self.log.entries(1, 3, 1 << 20)], [1, 2])

    def test_readAfterCompaction(self):
        """An entry is read without a free descriptor, also after the segment of the last read was deleted."""
        self.log.entry(1)
        self.log.compact(1)
        self.free = 0
        self.assertEqual(self.log.entry(2).index, 2)

    def test_newSegment(self):
        """One free descriptor is enough for a new segment."""
        self.free = 1
        self.assertEqual(self.write_segment(3), 3)

    def test_close(self):
        """Closing the log closes all file descriptors that it has opened."""
        self.log.close()
        self.assertEqual(self.free, 100)
