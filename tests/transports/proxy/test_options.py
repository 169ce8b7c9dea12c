"""The options of the transport C{proxy}."""

from pathlib import Path
from traceback import format_exception

from twisted.trial.unittest import SynchronousTestCase

from txconsul.net.http_client.proxy_handshake import TunnelProxy
from txconsul.transports.proxy.options import parse_direct_networks, read_proxy


class OptionsTests(SynchronousTestCase):
    """L{read_proxy} and L{parse_direct_networks}."""

    def write_file(self, content: bytes) -> str:
        """The path of a new file."""
        path = Path(self.mktemp())
        path.write_bytes(content)
        return str(path)

    def test_urls(self) -> None:
        """C{read_proxy} parses HTTP and SOCKS5 URLs, including IPv6 hosts and percent-encoded credentials."""
        for url, proxy in (
            ("http://proxy.test:3128", TunnelProxy("http", "proxy.test", 3128)),
            ("HTTP://me@proxy:80/", TunnelProxy("http", "proxy", 80, b"me")),
            ("socks5://a%40b:p%2F:@%ff@[fd00::1]:1080", TunnelProxy("socks5", "fd00::1", 1080, b"a@b", b"p/:@\xff")),
        ):
            self.assertEqual(read_proxy({"url": url}), proxy)

    def test_invalidUrls(self) -> None:
        """Invalid proxy URLs are refused, and neither the error nor its traceback has a part of the password."""
        for url in (
            *("", "proxy:3128", "me:secret@proxy:3128", "https://me:secret@proxy:3128", "http://me:secret@proxy"),
            *("http://me:secret", "http://me:secret/x@proxy:1", "http://me:[secret]@proxy:1", "http://me:secret@:1"),
            *("http://me:1/secret@proxy:1", "http://me:1?secret@proxy:1", "http://me:1#secret@proxy:1"),
            *("http://proxy:0", "http://proxy:65536", "http://a..b:1", "http://a%3Ab:secret@proxy:1"),
            *("socks5://me@proxy:1", "socks5://:secret@proxy:1", f"socks5://me:{'secret' * 50}@proxy:1"),
        ):
            error = self.assertRaises(ValueError, read_proxy, {"url": url})
            self.assertNotIn("secret", "".join(format_exception(error)), url)
        self.assertIn("url is required", str(self.assertRaises(ValueError, read_proxy, {})))

    def test_passwordFile(self) -> None:
        """
        The password from C{password_file} is the file's line without its line ending. Spaces and percent signs are
        kept.
        """
        for content in b" a%20b", b" a%20b\n", b" a%20b\r\n":
            proxy = read_proxy({"url": "socks5://me@proxy:1", "password_file": self.write_file(content)})
            self.assertEqual((proxy.user, proxy.password), (b"me", b" a%20b"))

    def test_passwordEncoding(self) -> None:
        """A password in any encoding of Unicode is sent as UTF-8. Other bytes are sent as they are."""
        for encoding, sent_encoding in ("utf-8-sig", "utf-8"), ("utf-16", "utf-8"), ("latin-1", "latin-1"):
            path = self.write_file("süß\r\n".encode(encoding))
            proxy = read_proxy({"url": "socks5://me@proxy:1", "password_file": path})
            self.assertEqual(proxy.password, "süß".encode(sent_encoding))

    def test_invalidPasswordFile(self) -> None:
        """
        C{password_file} is refused if the file is missing or does not have exactly one line of text, or if the URL has
        no user or already has a password.
        """
        for url, path, problem in (
            ("http://me@proxy:1", self.mktemp(), "No such file"),
            ("http://me@proxy:1", self.write_file(b"\n"), "one line"),
            ("http://me@proxy:1", self.write_file(b"me\nsecret\n"), "one line"),
            ("http://proxy:1", self.write_file(b"secret"), "with a user"),
            ("http://me:other@proxy:1", self.write_file(b"secret"), "without a password"),
        ):
            self.assertIn(problem, str(self.assertRaises(ValueError, read_proxy, {"url": url, "password_file": path})))

    def test_direct(self) -> None:
        """
        The option C{direct} accepts networks and single addresses. An empty value, a host name and a network with host
        bits are refused.
        """
        networks = parse_direct_networks({"direct": "10.1.0.0/16,fd00::1"})
        self.assertEqual([str(network) for network in networks], ["10.1.0.0/16", "fd00::1/128"])
        for text in "", "example.test", "10.1.0.1/2":
            self.assertRaises(ValueError, parse_direct_networks, {"direct": text})
