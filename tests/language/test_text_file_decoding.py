"""Text files in different encodings."""

import codecs

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from txconsul.language.text_file_decoding import BadText, decode_pieces, decode_text

TEXT = 'name = "José"\nport = 80\n'


class TextTests(SynchronousTestCase):
    """The same text in different encodings."""

    def test_encodings(self) -> None:
        """UTF-8 and UTF-16, with and without a byte order mark, give the same text."""
        for data in (
            TEXT.encode(),
            codecs.BOM_UTF8 + TEXT.encode(),
            codecs.BOM_UTF16_LE + TEXT.encode("utf-16-le"),
            codecs.BOM_UTF16_BE + TEXT.encode("utf-16-be"),
            codecs.BOM_UTF32_LE + TEXT.encode("utf-32-le"),
            TEXT.encode("utf-16-le"),
            TEXT.encode("utf-16-be"),
        ):
            self.assertEqual(decode_text(data, "web.hcl"), TEXT, data)

    def test_lines(self) -> None:
        """All line endings become LF."""
        for end in ("\r\n", "\r"):
            self.assertEqual(decode_text(TEXT.replace("\n", end).encode(), "web.hcl"), TEXT)

    def test_short(self) -> None:
        """An empty text and a single character are valid."""
        self.assertEqual(decode_text(b"", "a"), "")
        self.assertEqual(decode_text(b"x", "a"), "x")
        self.assertEqual(decode_text(codecs.BOM_UTF8, "a"), "")

    def test_otherEncoding(self) -> None:
        """Invalid UTF-8 is refused with file, line and cause."""
        error = self.assertRaises(BadText, decode_text, ("# first\n" + TEXT).encode("latin-1"), "web.hcl")
        self.assertEqual(
            str(error), "web.hcl: line 2: byte 0xe9 after 'name = \"Jos' is not valid UTF-8; save the file as UTF-8"
        )
        self.assertEqual(error.line, 2)
        error = self.assertRaises(BadText, decode_text, codecs.BOM_UTF16_LE + b"a\0b", "a")
        self.assertIn("is not valid UTF-16", str(error))

    def test_lineInEachEncoding(self) -> None:
        """An error has the same line and context after a byte order mark. "Ċ" has the byte of LF in UTF-16."""
        for encoding, invalid in ("utf-8-sig", b"\xff"), ("utf-16", b"\xdc\xdc"), ("utf-32", b"\xff" * 4):
            for text, line in ("Ċ", 1), ("a\nĊ", 2):
                error = self.assertRaises(BadText, decode_text, text.encode(encoding) + invalid, "a")
                self.assertIn(f"line {line}: byte 0x{invalid[0]:x} after 'Ċ'", str(error))

    @given(st.binary(max_size=20) | st.sampled_from([codecs.BOM_UTF16_LE + TEXT.encode("utf-16-le"), TEXT.encode()]))
    def test_pieces(self, data: bytes) -> None:
        """Bytes that are decoded in pieces give the same text as when decoded whole, or an error in the same line."""
        data = data.replace(b"\r", b"")
        for size in (1, 3, 100):
            cut = [data[at : at + size] for at in range(0, len(data), size)]
            try:
                whole = decode_text(data, "a")
            except BadText as error:
                same = self.assertRaises(BadText, list, decode_pieces(cut, "a"))
                self.assertEqual(same.line, error.line)
            else:
                self.assertEqual("".join(decode_pieces(cut, "a")), whole)

    def test_warned(self) -> None:
        """If invalid bytes are replaced, there is a warning."""
        warnings: list[str] = []
        self.assertEqual(decode_text(b"a\xe9b", "web.json", warnings.append), "a\ufffdb")
        [warning] = warnings
        self.assertIn("web.json: line 1: byte 0xe9", warning)
        decode_text(TEXT.encode(), "web.json", warnings.append)
        self.assertEqual(len(warnings), 1)

    @given(st.binary(max_size=40))
    def test_anyBytes(self, data: bytes) -> None:
        """Any bytes are a string or refused."""
        try:
            self.assertNotIn("\r", decode_text(data, "a"))
        except BadText as error:
            self.assertGreaterEqual(error.line, 1)
        decode_text(data, "a", lambda _: None)
