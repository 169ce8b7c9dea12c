"""Requests of the commands, as bytes."""

from twisted.trial.unittest import SynchronousTestCase

from txconsul.cli.api_client import APIRequest
from txconsul.cli.transport import encode_request, proxy_hint
from txconsul.net.http_client.agent_settings import ClientSettings
from txconsul.net.http_client.errors import TransportFailed


def encode(method, body, **headers):
    return b"".join(encode_request(APIRequest(method, "/a", "", headers, body), "agent"))


class RequestTests(SynchronousTestCase):
    def test_bodies(self):
        """Pieces are sent as chunks unless their length is known."""
        self.assertEqual(encode("GET", None), b"GET /a HTTP/1.1\r\nHost: agent\r\nUser-Agent: txconsul\r\n\r\n")
        self.assertTrue(encode("PUT", None).endswith(b"Content-Length: 0\r\n\r\n"))
        self.assertTrue(encode("PUT", [b"a", b"", b"b"]).endswith(b"chunked\r\n\r\n1\r\na\r\n1\r\nb\r\n0\r\n\r\n"))
        self.assertTrue(encode("PUT", [b"a", b"b"], **{"Content-Length": "2"}).endswith(b": 2\r\n\r\nab"))

    def test_header_stays_text(self):
        """A token cannot add a header, and is not shown."""
        for token in "secret\r\nA: b", "secret\n", "secret\N{SNOWMAN}":
            self.assertNotIn("secret", str(self.assertRaises(TransportFailed, encode, "GET", None, Token=token)))


class ProxyHintTests(SynchronousTestCase):
    def test_table(self):
        """
        The hint about an ignored proxy names C{HTTP_PROXY} or C{HTTPS_PROXY} only if that variable applies to the
        agent's scheme and address. There is no hint for C{NO_PROXY} hosts, the default address, sockets or invalid
        ports.
        """
        far, proxy = ClientSettings(address="agent.example:8500"), {"HTTP_PROXY": "proxy.example:3128"}
        for settings, environment, name in (
            (far, proxy, "HTTP_PROXY"),
            (far._replace(scheme="https"), {"https_proxy": "socks5://proxy.example"}, "HTTPS_PROXY"),
            (far._replace(scheme="https"), proxy, ""),
            (far, {}, ""),
            (far, proxy | {"NO_PROXY": ".example"}, ""),
            (far._replace(address="agent.example:port"), proxy, ""),
            (far._replace(address="/run/agent.sock", unix=True), proxy, ""),
            (ClientSettings(), proxy, ""),
        ):
            self.assertEqual(proxy_hint(settings, environment).partition("ignores ")[2].partition(",")[0], name)
