"""URLs with Go's rules."""

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from txconsul.language.go.url import address_problem


class AddressTests(SynchronousTestCase):
    """L{address_problem}. The expected messages are Go's."""

    def test_good(self) -> None:
        """C{address_problem} returns an empty string for each valid URL."""
        for text in GOOD:
            self.assertEqual(address_problem(text), "", text)

    def test_bad(self) -> None:
        """C{address_problem} returns the expected reason for each invalid URL."""
        for text, problem in BAD.items():
            self.assertEqual(address_problem(text).partition(": ")[2], problem, text)

    @given(st.text(max_size=12) | st.text(":/@[]%?#a1. ", max_size=12).map("http://".__add__))
    def test_anything(self, text: str) -> None:
        """C{address_problem} returns a string for any text, and never raises."""
        self.assertIsInstance(address_problem(text), str)


GOOD = (
    "/a",
    "*",
    "a:b c",
    "HTTP://a",
    "http://",
    "http://a:80/b%20c?%zz",
    "http://a:",
    "http://u:p%41@a",
    "http://[::1]:80",
    "http://[fe80::1%25en0]/",
    "http://ä.example/ü ?",
)
BAD = {
    "": "empty url",
    "a": "invalid URI for request",
    "1:a": "invalid URI for request",
    ":a": "missing protocol scheme",
    "/\n": "net/url: invalid control character in URL",
    "/%zz": 'invalid URL escape "%zz"',
    "/%4": 'invalid URL escape "%4"',
    "http://a b": 'invalid character " " in host name',
    "http://a%41": 'invalid URL escape "%41"',
    "http://a:b": 'invalid port ":b" after host',
    "http://[::1": "missing ']' in host",
    "http://[::1]b": 'invalid port "b" after host',
    "http://a b@c": "net/url: invalid userinfo",
    "http://%4@c": 'invalid URL escape "%4"',
}
