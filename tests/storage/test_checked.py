"""Reading a file while its checksum is verified."""

from io import BytesIO

from twisted.trial.unittest import SynchronousTestCase

from txconsul.errors import Corrupt
from txconsul.storage.crc64 import CRC64, CheckedReader

DATA = bytes(range(256)) * 40


def reader(data: bytes) -> CheckedReader:
    """Return a reader for a file with these bytes. It had L{DATA} when it was written."""
    checksum = CRC64()
    checksum.update(DATA)
    return CheckedReader(BytesIO(data), "state.bin", len(DATA), checksum.digest())


class CheckedReaderTests(SynchronousTestCase):
    """L{CheckedReader}."""

    def read(self, data: bytes) -> bytes:
        """Read everything in pieces, and ask for the length in between."""
        file, found = reader(data), b""
        while piece := file.read(1000):
            found += piece
            here = file.tell()
            file.seek(0, 2)
            file.seek(here)
        file.close()
        return found

    def test_whole(self) -> None:
        """
        A file with the expected length and checksum is returned unchanged, whether it is read in pieces or at once.
        """
        self.assertEqual(self.read(DATA), DATA)
        self.assertEqual(reader(DATA).read(), DATA)

    def test_changed(self) -> None:
        """
        Reading a changed, truncated or extended file raises L{Corrupt} with the file's name and the kind of damage.
        """
        for damaged, why in (
            (DATA[:5000] + b"x" + DATA[5001:], "wrong checksum"),
            (DATA[:-1], "1 bytes are missing at the end"),
            (DATA + b"x", "extra data at the end"),
        ):
            self.assertEqual(str(self.assertRaises(Corrupt, self.read, damaged)), f"state.bin: {why}")
