"""A page of another site cannot use an agent through a browser."""

from twisted.internet.address import IPv4Address
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import INegotiated
from twisted.internet.protocol import Factory
from twisted.internet.task import Clock
from twisted.internet.testing import AccumulatingProtocol, StringTransport
from twisted.trial.unittest import SynchronousTestCase
from zope.interface import alsoProvides

from tests import slow
from tests.api.http.asking import Asking
from txconsul.errors import ConfigurationError
from txconsul.net.http_server.request import Request
from txconsul.net.http_server.response import plain
from txconsul.net.http_server.server import HTTPFactory
from txconsul.testing import MemoryCluster

#: What Chromium sends to a public name without TLS.
BROWSER = {"host": "news.example:8500", "connection": "keep-alive", "accept-language": "en"}
FOREIGN = {"host": "localhost:8500", "origin": "http://news.example", "content-type": "text/plain"}
DENY = {"default_policy": "deny", "has_acls": True}


def is_refused(asking, method, target, headers, client="127.0.0.1:4000", has_tls=False):
    """Send a request whose head is shared with equal ones. A header with the value None is left out."""
    lines = {name.encode(): value.encode() for name, value in headers.items() if value is not None}
    head = asking.head(method.encode(), target.encode(), lines)
    response = asking.api(Request(head.method, head.target, lines, client, body=b"{}", head=head, has_tls=has_tls))
    return not isinstance(response, Deferred) and response.status == 403 and b"http_config." in response.body


class OriginTests(SynchronousTestCase):
    """Requests with C{Origin}."""

    def is_refused(self, headers, method="POST", query="", **settings):
        return is_refused(Asking(**settings), method, f"/v1/query{query}", {**FOREIGN, **headers})

    def test_refused(self):
        """A POST of another origin is refused, whatever a page can choose without asking the agent."""
        for headers in (
            {},
            {"origin": "null"},
            {"origin": "http://localhost:8501"},
            {"content-type": None},
            {"content-type": "text/plain; application/json"},
            {"content-type": "application/jsonp"},
            {"sec-fetch-site": "cross-site"},
            {"sec-fetch-site": "same-site"},
            {"sec-fetch-site": "cross-site", "origin": "https://localhost:8500"},
        ):
            self.assertTrue(self.is_refused(headers), headers)

    def test_passes(self):
        """A POST passes without an origin, with the type of JSON, or from the agent's own origin."""
        for headers in (
            {"origin": None},
            {"content-type": "application/json"},
            {"content-type": "Application/JSON ; charset=utf-8", "sec-fetch-site": "cross-site"},
            {"sec-fetch-site": "same-origin"},
            {"sec-fetch-site": "none"},
            {"origin": "http://localhost:8500"},
            {"origin": "https://ui.example", "host": "UI.example"},
        ):
            self.assertFalse(self.is_refused(headers), headers)

    def test_otherMethods(self):
        """Other methods pass: a browser hides their response, or asks first."""
        self.assertFalse(self.is_refused({}, "GET"))

    def test_configured(self):
        """Only the origin of C{Access-Control-Allow-Origin} passes, or all for a star."""
        for allowed, refused in (("http://news.example", False), ("*", False), ("http://ui.example", True)):
            self.assertEqual(self.is_refused({}, response_headers={"access-control-allow-Origin": allowed}), refused)

    def test_token(self):
        """A token is an exception only under default deny, and the anonymous one never."""
        self.assertFalse(self.is_refused({}, query="?token=x", **DENY))
        self.assertFalse(self.is_refused({"authorization": "Bearer x"}, **DENY))
        for query in ("", "?token=", "?token=anonymous"):
            self.assertTrue(self.is_refused({}, query=query, **DENY), query)
        for settings in ({}, {"has_acls": True}, {"default_policy": "deny"}):
            self.assertTrue(self.is_refused({}, query="?token=x", **settings), settings)


class HostNameTests(SynchronousTestCase):
    """Requests of browsers with a name in C{Host}."""

    def is_refused(self, headers, **settings):
        return is_refused(Asking(**settings), "GET", "/v1/kv/a", {**BROWSER, **headers})

    def test_public(self):
        """A public name is refused, also if it resembles a private one."""
        for host in ("news.example", "NEWS.example.:80", "localhost.example", "a.xlocal", "127.0.0.1.example"):
            self.assertTrue(self.is_refused({"host": host}), host)

    def test_private(self):
        """Addresses pass, and so do names without a dot or below a private domain."""
        for host in (
            *("127.0.0.1:8500", "[::1]:8500", "[::ffff:127.0.0.1]", "localhost", "localhost.:8500", "web-7", None),
            *("a.localhost", "A.Local.", "a.localdomain", "a.b.internal:8500", "a.home.arpa", "consul.service.consul"),
        ):
            self.assertFalse(self.is_refused({"host": host}), host)

    def test_allowed(self):
        """The names of the setting pass, and those below the agent's domains."""
        settings = {"allowed_hosts": ["UI.example.", "*.nodes.example"], "domains": ["DC.example."]}
        hosts = ["ui.example:80", "a.b.nodes.example", "a.dc.example", "a.ui.example", "xnodes.example", "a.consul"]
        self.assertEqual([host for host in hosts if self.is_refused({"host": host}, **settings)], hosts[3:])

    def test_browser(self):
        """A page cannot pass by changing its language, or by the agent's C{Access-Control-Allow-Origin}."""
        self.assertTrue(self.is_refused({"accept-language": ""}))
        self.assertTrue(self.is_refused({"connection": "Keep-Alive, Upgrade"}))
        self.assertTrue(self.is_refused({}, response_headers={"Access-Control-Allow-Origin": "*"}))

    def test_headless(self):
        """Chromium's headless shell is refused, although it sends no language."""
        self.assertTrue(self.is_refused({"accept-language": None, "user-agent": "Mozilla/5.0 HeadlessChrome/156.0"}))

    def test_programs(self):
        """Programs and reverse proxies pass with a public name."""
        for headers in (
            {"connection": None},
            {"connection": "close"},
            {"accept-language": None, "origin": "http://news.example"},
            {"sec-fetch-mode": "cors", "origin": "http://news.example"},
        ):
            self.assertFalse(self.is_refused(headers), headers)

    def test_connections(self):
        """Equal requests are refused only on plain connections over loopback, in whichever order they come."""
        asking = Asking()
        for client, has_tls, refused in (
            ("10.0.0.1:1", False, False),
            ("127.0.0.1:1", True, False),
            ("unix", False, False),
            ("127.0.0.1:1", False, True),
            ("[::1]:1", False, True),
            ("[::ffff:127.0.0.1]:1", False, True),
        ):
            self.assertEqual(is_refused(asking, "GET", "/v1/kv/a", BROWSER, client, has_tls), refused, client)

    def test_token(self):
        """A token is an exception only under default deny, and the anonymous one never."""
        self.assertFalse(self.is_refused({"x-consul-token": "x"}, **DENY))
        self.assertTrue(self.is_refused({"x-consul-token": "anonymous"}, **DENY))
        self.assertTrue(self.is_refused({"x-consul-token": "x"}, has_acls=True))


class EncryptionTests(SynchronousTestCase):
    """What a request knows about its connection."""

    def test_hasTLS(self):
        """A request says whether its connection is encrypted."""
        seen = []
        factory = HTTPFactory(lambda request: seen.append(request.has_tls) or plain(200, ""), Clock())
        encrypted = StringTransport()
        alsoProvides(encrypted, INegotiated)
        for transport in encrypted, StringTransport():
            connection = factory.buildProtocol(IPv4Address("TCP", "127.0.0.1", 1))
            connection.makeConnection(transport)
            connection.dataReceived(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
        self.assertEqual(seen, [True, False])


@slow
class AgentTests(SynchronousTestCase):
    """An agent with the UI, at its loopback address."""

    LOGIN = (
        *("GET /", "GET /ui", "GET /ui/", "GET /v1/txconsul/ui/", "GET /v1/internal/ui/oidc-auth-methods"),
        *("POST /v1/acl/login", "POST /v1/acl/oidc/auth-url", "POST /v1/acl/oidc/callback"),
    )

    def start(self, **configuration):
        self.cluster = MemoryCluster(configuration={"ui_config": {"enabled": True}, **configuration})
        self.addCleanup(self.cluster.stop)
        self.cluster.start().advance(3)

    def refused(self, *lines, host="news.example"):
        headers = "".join(f"{name}: {value}\r\n" for name, value in {**BROWSER, "host": host}.items())
        factory = Factory.forProtocol(AccumulatingProtocol)
        factory.protocolConnectionMade = None

        def is_refused(line):
            browser = self.cluster.result(self.cluster["server1"].host_network.connect("tcp:127.0.0.1:8500", factory))
            browser.transport.write(f"{line} HTTP/1.1\r\n{headers}\r\n".encode())
            self.cluster.advance(0.1)
            self.assertIn(b"HTTP/1.1", browser.data)
            return b"http_config.allowed_hosts" in browser.data

        return tuple(filter(is_refused, lines))

    def test_open(self):
        """Without ACLs, the UI itself is refused, so that its user sees the reason."""
        self.start(acl={"default_policy": "deny"}, http_config={"allowed_hosts": ["ui.example"]})
        self.assertEqual(self.refused(*self.LOGIN), self.LOGIN)
        self.assertEqual(self.refused(*self.LOGIN, host="ui.example"), ())

    def test_login(self):
        """Under default deny, only the UI's files and the login are served without a token."""
        self.start(acl={"enabled": True, "default_policy": "deny"})
        others = ("GET /v1/kv/a", "PUT /v1/acl/bootstrap", "GET /debug/pprof/")
        self.assertEqual(self.refused(*self.LOGIN, *others), others)

    def test_invalidName(self):
        """An entry of C{allowed_hosts} that can match no name is refused at the start."""
        for name in ("http://ui.example", "ui.example:8500", "*", ""):
            error = self.assertRaises(ConfigurationError, self.start, http_config={"allowed_hosts": [name]})
            self.assertIn("without a scheme or port", str(error))
