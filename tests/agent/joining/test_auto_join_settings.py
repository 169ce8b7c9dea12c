"""The settings of cloud auto-join."""

import contextlib

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from txconsul.agent.joining.auto_join_settings import BadAutoJoinSettings, format_settings, parse


class ParseTests(SynchronousTestCase):
    """Parsed settings."""

    def test_plain(self) -> None:
        """
        L{parse} turns C{key=value} pairs into a dictionary, ignores surrounding spaces, and keeps a quote inside a
        value.
        """
        self.assertEqual(parse("provider=aws region=eu-west-1"), {"provider": "aws", "region": "eu-west-1"})
        self.assertEqual(parse("  a = b   c= d "), {"a": "b", "c": "d"})
        self.assertEqual(parse(" "), {})
        self.assertEqual(parse('a=b"c'), {"a": 'b"c'})

    def test_quoted(self) -> None:
        """
        L{parse} accepts keys and values in double quotes and decodes their backslash escapes. A quoted value may be
        empty.
        """
        self.assertEqual(parse(r'"some key"="some \"value\""'), {"some key": 'some "value"'})
        self.assertEqual(parse(r'a="b=c\\" d=""'), {"a": "b=c\\", "d": ""})
        self.assertEqual(parse(r'a="\t\x41\101é\u00e9\U0001F600\xc3\xa9"'), {"a": "\tAAéé😀é"})
        self.assertEqual(parse(r'a="\xff"'), {"a": "\udcff"})

    def test_bad(self) -> None:
        """
        L{parse} raises L{BadAutoJoinSettings} for a syntax error, with a message that names the key and the mistake.
        """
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
        """L{parse} returns the original dictionary for any output of L{format_settings}."""
        self.assertEqual(parse(format_settings(settings)), settings)

    @given(st.text(alphabet='ab= "\\xu0') | st.text())
    def test_anything(self, text: str) -> None:
        """L{parse} raises nothing but L{BadAutoJoinSettings} for any text."""
        with contextlib.suppress(BadAutoJoinSettings):
            parse(text)
