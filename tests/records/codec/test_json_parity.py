"""Go's handling of invalid JSON."""

import contextlib

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from txconsul.records.codec.json import BadJSON, parse


class RepairTests(SynchronousTestCase):
    """Texts that Go accepts although other parsers refuse them."""

    def test_bytesThatAreNoUTF8(self) -> None:
        """In a JSON string, each byte that is not valid UTF-8 becomes U+FFFD."""
        for data, wanted in {
            b'"a\xff\xfeb"': "a\ufffd\ufffdb",
            b'"\xe2\x82"': "\ufffd\ufffd",
            b'"\xed\xa0\x80"': "\ufffd\ufffd\ufffd",
            b'"\xc3\xa4"': "\xe4",
            b'["\xff"] and more': ["\ufffd"],
        }.items():
            self.assertEqual(parse(data), wanted, data)

    def test_halvesOfPairs(self) -> None:
        """Half of a surrogate pair becomes U+FFFD; whole pairs and escaped backslashes are decoded."""
        for data, wanted in {
            rb'"\ud800"': "\ufffd",
            rb'"\uDC00x"': "\ufffdx",
            rb'"\ud800\u0041"': "\ufffdA",
            rb'"\ud83d\ude00"': "\U0001f600",
            rb'"\ud800\ud83d\ude00"': "\ufffd\U0001f600",
            rb'"\\ud800\ud800"': "\\ud800\ufffd",
        }.items():
            self.assertEqual(parse(data), wanted, data)

    def test_ends(self) -> None:
        """An incomplete text and an empty one have different errors."""
        for data, wanted in {b"": "EOF", b" \n": "EOF", b"{": "unexpected EOF", b'[{"a":': "unexpected EOF"}.items():
            self.assertEqual(str(self.assertRaises(BadJSON, parse, data)), wanted, data)

    def test_marks(self) -> None:
        """
        JSON after a UTF-8 or UTF-16 byte order mark is parsed. A mark alone, or before text in another encoding, is
        refused.
        """
        for data in (b"\xef\xbb\xbf[1]", "\ufeff[1]".encode("utf-16-le"), "\ufeff[1]".encode("utf-16-be")):
            self.assertEqual(parse(data), [1])
        for data in (b"\xef\xbb\xbf", b"\xff\xfe[1]"):
            self.assertRaises(BadJSON, parse, data)

    def test_manyMarks(self) -> None:
        """Thousands of byte order marks are refused without recursion."""
        for encoding in ("utf-8", "utf-16-le", "utf-16-be"):
            self.assertRaises(BadJSON, parse, ("\ufeff" * 5000 + "[1]").encode(encoding))

    def test_refused(self) -> None:
        """NaN, and characters that must be escaped, are refused."""
        for data in (b"NaN", b"[NaN] x", b'"\t"', b"[1,]", b"'a'", b"[01]", b"\xff"):
            self.assertRaises(BadJSON, parse, data)

    @given(st.binary(max_size=30))
    def test_anything(self, data: bytes) -> None:
        """Any bytes in a string are decoded or refused."""
        with contextlib.suppress(BadJSON):
            self.assertIsInstance(parse(b'"' + data.replace(b'"', b"") + b'"'), str)
