"""Files of the stored cache whose checksum is right, and whose content is not."""

import zlib
from hashlib import sha256

import msgspec
from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.stored.files import MAGIC, VERSION, FileContent, decode_file


def file_with(body: bytes) -> bytes:
    return MAGIC + bytes([VERSION]) + sha256(body).digest() + body


def compressed(data: bytes) -> bytes:
    return file_with(msgspec.msgpack.encode(FileContent("kind", "key", data, (), "dc1", 0.0, is_compressed=True)))


class DecodeTests(SynchronousTestCase):
    """Such a file counts as damaged."""

    def test_deep(self) -> None:
        """Decoding a file whose unknown field is nested 2,000 levels deep raises C{ValueError}."""
        self.assertRaises(ValueError, decode_file, file_with(b"\x81\xa1x" + b"\x91" * 2000), 100)

    def test_decompression(self) -> None:
        """Compressed data is decoded if it fits the size limit. Larger or truncated data raises C{ValueError}."""
        data = zlib.compress(bytes(1000))
        self.assertEqual(decode_file(compressed(data), 1000).data, bytes(1000))
        self.assertIn("more than 999 bytes", str(self.assertRaises(ValueError, decode_file, compressed(data), 999)))
        self.assertRaises(ValueError, decode_file, compressed(data[:-1]), 2000)
