"""The heads of outgoing requests."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.net.http_client.request_head import encode_head


class HeadTests(SynchronousTestCase):
    def test_head(self) -> None:
        """Each line ends with CR LF, and an empty line follows."""
        self.assertEqual(encode_head("GET", "/a", ["Host: ü"]), "GET /a HTTP/1.1\r\nHost: ü\r\n\r\n".encode())

    def test_lineBreaks(self) -> None:
        """CR and LF are refused in each part, and the error does not show it."""
        for text in "secret\r", "secret\nA: b":
            for parts in (text, "/", []), ("GET", text, []), ("GET", "/", ["Host: a", text]):
                self.assertNotIn("secret", str(self.assertRaises(ValueError, encode_head, *parts)))
