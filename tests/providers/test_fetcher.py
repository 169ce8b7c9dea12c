"""Fetching documents: proxies, redirects and TLS."""

from typing import Any

from twisted.internet.protocol import Factory, Protocol

from tests.agent.checks.peers import PeerCase
from tests.net.http_client.forward_proxy import Proxy
from tests.net.tls.issued import CA, authority, certificate_pem, key_pem
from txconsul.errors import InvalidRequest
from txconsul.net.tls.certificates import pair
from txconsul.net.tls.contexts import server_options, wrap
from txconsul.providers.fetcher import Fetcher

KEYS = authority("keys.example", CA)


class Publisher(Protocol):
    """Answers from a table of paths. @ivar asked: the first lines and headers of the requests."""

    pages: dict[str, bytes] = {}
    asked: list[list[str]] = []

    def dataReceived(self, data: bytes) -> None:
        """Answer one request per piece."""
        assert self.transport is not None
        lines = data.decode().split("\r\n")
        self.asked.append(lines)
        self.transport.write(self.pages[lines[0].split()[1]])


def page(body: bytes) -> bytes:
    """An answer with a document."""
    return b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body)


def moved(to: str, status: int = 302) -> bytes:
    """An answer that leads elsewhere."""
    return f"HTTP/1.1 {status} Moved\r\nLocation: {to}\r\nContent-Length: 0\r\n\r\n".encode()


class FetcherTests(PeerCase):
    """See L{Fetcher}."""

    async def publish(self, **pages: bytes) -> str:
        """Serve these, by their paths; the address."""
        self.patch(Publisher, "pages", {f"/{name}": answer for name, answer in pages.items()})
        self.patch(Publisher, "asked", [])
        return await self.listen(Factory.forProtocol(Publisher))

    async def fetched(self, url: str, fetcher: Fetcher | None = None, **more: Any) -> Any:
        """Return a document, or the error."""
        try:
            return await (fetcher or Fetcher(self.network)).document(url, **more)
        except InvalidRequest as error:
            return str(error)
        finally:
            await self.settled()

    async def test_redirects(self) -> None:
        """
        A 302 is followed with GET, and a 308 with the same method and body. C{Authorization} is not sent to another
        host, and a loop of redirects ends with an error.
        """
        first = await self.publish(a=moved("/b"), b=moved("/c", 307), c=page(b'{"d": 1}'))
        found = await self.fetched(f"http://{first}/a", method="POST", headers={"Authorization": "me"}, body=b"x")
        self.assertEqual(found, {"d": 1})
        self.assertEqual(
            [one[0].split()[:2] for one in Publisher.asked], [["POST", "/a"], ["GET", "/b"], ["GET", "/c"]]
        )
        self.assertIn("Authorization: me", Publisher.asked[-1])
        Publisher.pages["/away"] = moved(f"http://localhost:{first.partition(':')[2]}/c", 308)
        found = await self.fetched(f"http://{first}/away", method="POST", headers={"Authorization": "me"}, body=b"x")
        self.assertEqual((found, Publisher.asked[-1][0], Publisher.asked[-1][-1]), ({"d": 1}, "POST /c HTTP/1.1", "x"))
        self.assertNotIn("Authorization: me", Publisher.asked[-1])
        Publisher.pages["/round"] = moved("/round")
        self.assertEqual(await self.fetched(f"http://{first}/round"), "302 Moved: ")

    async def test_anyType(self) -> None:
        """
        A request has no C{Accept} header, since keys may be served as C{application/json} or
        C{application/jwk-set+json}.
        """
        address = await self.publish(keys=page(b"{}"))
        self.assertEqual(await self.fetched(f"http://{address}/keys"), {})
        self.assertEqual([line for line in Publisher.asked[0] if line.lower().startswith("accept:")], [])

    async def test_userAgent(self) -> None:
        """Each request has a User-Agent, also after a redirect. Web firewalls refuse those without one."""
        address = await self.publish(a=moved("/b"), b=page(b"{}"))
        await self.fetched(f"http://{address}/a")
        self.assertEqual([lines.count("User-Agent: txconsul") for lines in Publisher.asked], [1, 1])

    async def test_proxy(self) -> None:
        """
        A document is fetched through C{HTTPS_PROXY} unless C{NO_PROXY} exempts its host. A redirect from HTTPS to HTTP
        is not followed.
        """
        await self.publish(keys=page(b"[]"), clear=moved("http://keys.example/keys"))
        options = server_options(pair(certificate_pem(KEYS[0]), key_pem(KEYS[1])), verify_incoming=False)
        factory: Any = Factory.forProtocol(Publisher)
        behind = await self.listen(wrap(options, factory, self.network.clock))
        self.patch(Proxy, "asked", [])
        self.patch(Proxy, "network", self.network)
        self.patch(Proxy, "port", int(behind.partition(":")[2]))
        environment = {"HTTPS_PROXY": await self.listen(Factory.forProtocol(Proxy))}
        fetcher = Fetcher(self.network, certificate_pem(CA[0]).decode(), environment)
        self.assertEqual(await self.fetched("https://keys.example/keys", fetcher), [])
        self.assertEqual(Proxy.asked[0][0], "CONNECT keys.example:443 HTTP/1.1")
        # no redirect from https to http
        self.assertEqual(await self.fetched("https://keys.example/clear", fetcher), "302 Moved: ")
        environment["NO_PROXY"] = ".example"
        self.patch(self.network, "connect", lambda description, factory: self.fail(description))
        with self.assertRaisesRegex(self.failureException, "host=keys.example:port=443"):
            await fetcher.document("https://keys.example/keys")

    async def test_unusable(self) -> None:
        """
        Invalid JSON and an unsupported scheme give errors that name the URL, and a closed port gives "connection
        refused".
        """
        address = await self.publish(a=page(b"{"))
        self.assertIn(f'Get "http://{address}/a": ', await self.fetched(f"http://{address}/a"))
        self.assertEqual(await self.fetched("ftp://x/"), 'Get "ftp://x/": unsupported protocol scheme "ftp"')
        self.assertIn("connection refused", await self.fetched("http://127.0.0.1:1/"))
