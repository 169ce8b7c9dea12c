"""Strings in Go's quotes."""

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from txconsul.language.go.quote import quote, unquote


class QuoteTests(SynchronousTestCase):
    """The same as strconv.Quote."""

    def test_quoting(self) -> None:
        """Printable characters stay; others are escaped, and invalid UTF-8 byte by byte."""
        for plain, expected in (
            ("", '""'),
            ("a/b c", '"a/b c"'),
            ('say "hi"\\', '"say \\"hi\\"\\\\"'),
            ("\a\b\f\n\r\t\v", '"\\a\\b\\f\\n\\r\\t\\v"'),
            ("\x00\x7f", '"\\x00\\x7f"'),
            ("ü€😀", '"ü€😀"'),
            ("\u200b\U000e0001", '"\\u200b\\U000e0001"'),
            (b"a\xff\xc3", '"a\\xff\\xc3"'),
            (b"\xc3\xbc", '"ü"'),
        ):
            self.assertEqual(quote(plain), expected)


class UnquoteTests(SynchronousTestCase):
    """The same as strconv.Unquote."""

    def test_unquoting(self) -> None:
        """C{unquote} interprets escapes in double quotes, but not in back quotes."""
        for written, expected in (
            ('""', ""),
            ('"a b"', "a b"),
            (r'"\a\b\f\n\r\t\v\\\""', '\a\b\f\n\r\t\v\\"'),
            (r'"\x41\101\u00e9\U0001F600"', "AAé😀"),
            (r'"\xc3\xa9\xff"', "é\udcff"),
            ("`a\\n\r\nb`", "a\\n\nb"),
        ):
            self.assertEqual(unquote(written), expected, written)

    def test_refused(self) -> None:
        """C{unquote} returns C{None} for text that is no valid Go string literal."""
        for written in ("", '"', "a", "'a'", '"a`', '"a"b"', "`a`b`", '"\n"', *(rf'"{one}"' for one in _WRONG)):
            self.assertIsNone(unquote(written), written)

    @given(st.text())
    def test_roundTrip(self, text: str) -> None:
        """A quoted text is unquoted to the same text."""
        plain = text.encode("utf-8", "replace").decode()
        self.assertEqual(unquote(quote(plain)), plain)


#: Invalid escapes, and invalid characters.
_WRONG = (r"\q", "\\", r"\'", r"\x4", r"\u12", r"\U00110000", r"\ud800", r"\400", r"\08")
