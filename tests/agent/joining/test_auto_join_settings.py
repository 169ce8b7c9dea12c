"""The settings of cloud auto-join."""

from __future__ import annotations

import contextlib

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.joining.auto_join_settings import BadAutoJoinSettings, format_settings, parse


class ParseTests(SynchronousTestCase):
    """Parsed settings."""

    def test_plain(self) -> None:
        """Words; spaces around the equals sign and at the ends are ignored."""
        self.assertEqual(parse("provider=aws region=eu-west-1"), {"provider": "aws", "region": "eu-west-1"})
        self.assertEqual(parse("  a = b   c= d "), {"a": "b", "c": "d"})
        self.assertEqual(parse(" "), {})
        self.assertEqual(parse('a=b"c'), {"a": 'b"c'})

    def test_quoted(self) -> None:
        """Keys and values in quotes, with escapes; a quoted value may be empty."""
        self.assertEqual(parse(r'"some key"="some \"value\""'), {"some key": 'some "value"'})
        self.assertEqual(parse(r'a="b=c\\" d=""'), {"a": "b=c\\", "d": ""})
        self.assertEqual(parse(r'a="\t\x41\101é\u00e9\U0001F600\xc3\xa9"'), {"a": "\tAAéé😀é"})
        self.assertEqual(parse(r'a="\xff"'), {"a": "\udcff"})

    def test_bad(self) -> None:
        """A syntax error is refused, with its key."""
        for text, why in (
            ("a", "a: missing '='"),
            ("a b=c", "a: missing '='"),
            ("a=", "a: missing value"),
            ("a==b", "a: missing value"),
            ("a=b a=c", "a: duplicate key"),
            ('a="b', "a: unbalanced quotes"),
            ('a="b\\', "a: unbalanced quotes"),
            ('"a', "unbalanced quotes"),
            (r'a="\q"', "a: invalid syntax"),
            (r'a="\400"', "a: invalid syntax"),
            (r'a="\ud800"', "a: invalid syntax"),
            (r'a="\U00110000"', "a: invalid syntax"),
            ('a="b\nc"', "a: invalid syntax"),
        ):
            self.assertEqual(str(self.assertRaises(BadAutoJoinSettings, parse, text)), why, text)
        error = self.assertRaises(BadAutoJoinSettings, parse, "a=b=c")
        self.assertIn("in double quotes", str(error))

    @given(st.dictionaries(st.text(), st.text()))
    def test_round(self, settings: dict[str, str]) -> None:
        """Formatted settings are parsed again."""
        self.assertEqual(parse(format_settings(settings)), settings)

    @given(st.text(alphabet='ab= "\\xu0') | st.text())
    def test_anything(self, text: str) -> None:
        """Any text is valid or refused."""
        with contextlib.suppress(BadAutoJoinSettings):
            parse(text)
