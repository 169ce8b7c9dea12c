"""The check of an archive on its way."""

import gzip
from itertools import batched
from random import Random
from unittest.mock import Mock

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests import new_seeds, slow
from txconsul.errors import CallLost
from txconsul.rpc.snapshot import incoming_archive


def passed_on(data, piece_bytes):
    archive = incoming_archive.IncomingArchive(Clock(), Mock())
    for piece in batched(data, piece_bytes, strict=False):
        archive.received(bytes(piece))
    archive.ended()
    return b"".join(archive)


@slow
class IncomingArchiveTests(SynchronousTestCase):
    def archives(self):
        """Yield archives that unpack to about a multiple of the limit for one piece, each with a size of pieces."""
        self.patch(incoming_archive, "_UNPACKED_BYTES", 1000)
        for random in map(Random, new_seeds(150)):
            plain = random.randbytes(random.randrange(3000)) + bytes(random.randrange(80) * 1000 + random.randrange(3))
            yield gzip.compress(plain, mtime=0), random.choice((1, 7, 100, 1 << 20))

    def test_whole(self):
        """A whole archive is passed on unchanged, however it is divided."""
        for data, piece_bytes in self.archives():
            self.assertEqual(passed_on(data, piece_bytes), data)

    def test_cut(self):
        """An archive without its last byte is refused."""
        for data, piece_bytes in self.archives():
            self.assertRaises(CallLost, passed_on, data[:-1], piece_bytes)

    def test_wrongChecksum(self):
        """An archive with a wrong checksum is refused."""
        for data, piece_bytes in self.archives():
            self.assertRaises(CallLost, passed_on, data[:-8] + bytes([data[-8] ^ 1]) + data[-7:], piece_bytes)
