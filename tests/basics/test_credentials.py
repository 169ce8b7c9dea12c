"""Credentials in the errors of libraries and other servers."""

import json
from urllib.parse import quote_plus

from twisted.trial.unittest import SynchronousTestCase

from txconsul.basics.credentials import CHARACTERS_MAX, hide_credentials, without_password


class HideTests(SynchronousTestCase):
    """L{hide_credentials}."""

    def test_escaped(self) -> None:
        """A credential is hidden in each way in which a library may quote it."""
        credential = 's3cret+/"é\ns3cret'
        for shown in (credential, repr(credential), repr(credential.encode()), json.dumps(credential)):
            self.assertNotIn("s3cret", hide_credentials(f"bad {shown}.", [credential]))
        self.assertEqual(hide_credentials(f"key={quote_plus(credential)}&a", [credential]), "key=[hidden]&a")

    def test_oneLine(self) -> None:
        """One line of a credential is hidden too."""
        self.assertEqual(hide_credentials("bad second-line!", ["first-line\nsecond-line"]), "bad [hidden]!")

    def test_cut(self) -> None:
        """A long text is shortened, and the start of a credential at its new end is hidden."""
        before = " " * (CHARACTERS_MAX - 10)
        self.assertEqual(hide_credentials(f"{before}a-long-credential", ["a-long-credential"]), f"{before}[hidden]")

    def test_unknown(self) -> None:
        """A URL's password and a refused header are hidden without being known."""
        for text, expected in (
            ('at "https://me:a/b@c@s3:9000/x" now', 'at "https://me:[hidden]@s3:9000/x" now'),
            ("Invalid header value b'Bearer a\\'b\\n' here", "Invalid header value [hidden] here"),
        ):
            self.assertEqual(hide_credentials(text, []), expected)

    def test_laterAtSign(self) -> None:
        """A URL keeps its host if the path or the query has an C{@}. What may be more of the password is hidden."""
        for url, expected in (
            ("https://me:pw@host/@scope/pkg", "https://me:***@host/@scope/pkg"),
            ("https://me:p@w@host:81?to=you@example.com", "https://me:***@host:81?***@example.com"),
        ):
            self.assertEqual(without_password(url), expected)
            self.assertEqual(hide_credentials(url, []), expected.replace("***", "[hidden]"))

    def test_harmless(self) -> None:
        """An address with a port, and a word that contains a short credential, stay."""
        text = "cannot reach https://s3:9000/bucket as me@example.com"
        self.assertEqual(hide_credentials(text, ["", " ", "can"]), text)
