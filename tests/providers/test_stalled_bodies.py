"""A cancelled call of a plugin closes its own unfinished HTTP responses, and no others."""

from functools import partial
from pathlib import Path
from types import SimpleNamespace

from treq.client import HTTPClient
from twisted.internet.defer import CancelledError, Deferred, DeferredLock
from twisted.internet.protocol import Factory, Protocol
from twisted.internet.ssl import Certificate, PrivateCertificate
from twisted.protocols.tls import TLSMemoryBIOFactory
from twisted.trial.unittest import SynchronousTestCase
from twisted.web.client import BrowserLikePolicyForHTTPS, HTTPConnectionPool, readBody

from simulation.agents_tls import certificate_files
from txconsul.net.endpoints import NetworkServerEndpoint, http_agent
from txconsul.providers.plugin_calls import PluginCaller
from txconsul.providers.plugin_proxies import check_proxy
from txconsul.testing.contracts.hosts import SimulatedHosts

NAME = "server.dc1.consul"
URL = f"http://{NAME}/"
CALLER = PluginCaller("the plugin", None, log=None)
STALLED = b"200 OK\r\nContent-Length: 4\r\n\r\nfi"
RESPONSES = {"whole": STALLED + b"ne", "moved": b"302 Found\r\nLocation: /a\r\nContent-Length: 0\r\n\r\n"}


class Service(Protocol):
    """Stalls in the body, unless the path has another response."""

    def dataReceived(self, data):
        self.factory.paths[self] = path = data.split()[1][1:].decode()
        response = b"HTTP/1.1 " + RESPONSES.get(path, STALLED)
        self.transport.write(response[:-1])
        self.factory.clock.callLater(0.1, self.transport.write, response[-1:])

    def connectionLost(self, reason):
        self.factory.paths.pop(self, None)


class CheckTests(SimulatedHosts, SynchronousTestCase):
    """All calls share one HTTP agent with a pool."""

    def setUp(self):
        pem = {name: Path(path).read_text() for name, path in certificate_files(("dc1",)).items()}
        self.service, server = Factory.forProtocol(Service), self.wire.host(NAME, "10.0.0.2")
        self.service.paths, self.service.clock = {}, self.clock
        options = PrivateCertificate.loadPEM(pem["cert_file"] + pem["key_file"]).options()
        tls = partial(TLSMemoryBIOFactory, options, False, clock=self.clock)
        NetworkServerEndpoint(server, "tcp:80").listen(self.service)
        NetworkServerEndpoint(server, "tcp:443").wrapped(tls).listen(self.service)
        policy = BrowserLikePolicyForHTTPS(Certificate.loadPEM(pem["ca_file"]))
        self.agent = http_agent(self.wire.host("test", "10.0.0.1"), policy, HTTPConnectionPool(self.clock))
        self.http = HTTPClient(self.agent)

    def call(self, plugin):
        return check_proxy(plugin, CALLER).run()

    def start(self, run, *arguments):
        return self.call(SimpleNamespace(run=partial(run, *arguments))).addErrback(lambda _: None)

    def read(self, path):
        return self.http.get(URL + path).addCallback(lambda response: response.text())

    def open_paths(self):
        """Return the last path of each connection that is open a second later."""
        self.clock.advance(1)
        return sorted(self.service.paths.values())

    def assert_closes(self, call, others=()):
        self.assertEqual(self.open_paths(), ["a", *others])
        call.cancel()
        self.assertEqual(self.open_paths(), [*others])

    def test_waysToRead(self):
        """
        Cancelling a plugin's call closes the connection of its stalled response, however the plugin has requested and
        read it.
        """

        async def ignore_cancellation():
            await self.read("whole")
            try:
                await self.read("a")
            except CancelledError:
                await Deferred()

        for run in (
            lambda: self.read("a"),
            lambda: self.read("moved"),
            lambda: self.read("whole").addCallback(lambda _: self.read("a")),
            lambda: self.http.get(URL + "a").addCallback(lambda _: Deferred()),
            lambda: self.agent.request(b"GET", f"https://{NAME}/a".encode()).addCallback(readBody),
            ignore_cancellation,
        ):
            self.assert_closes(self.start(run))
        self.flushWarnings()  # readBody warns about Twisted's own transport

    def test_ownTimeout(self):
        """A stalled response's connection is closed when the plugin's own timeout cancels the read."""
        self.start(lambda: self.read("a").addTimeout(1.5, self.clock))
        self.assertEqual([self.open_paths(), self.open_paths()], [["a"], []])

    def test_lateResponse(self):
        """A response that begins after the cancellation is closed."""
        self.start(lambda: self.http.get(URL + "a") and Deferred()).cancel()
        self.assertEqual(self.open_paths(), [])

    def test_otherCalls(self):
        """
        Cancelling one call leaves open the responses of a running call, of a finished call, and of a request outside
        any call.
        """
        call = self.start(self.read, "a")
        self.start(self.read, "b")
        self.start(self.http.get, URL + "c")
        self.read("d")
        self.assert_closes(call, "bcd")

    def test_reusedConnection(self):
        """Cancelling a call does not close the connection of its finished response, which another call now uses."""
        call = self.start(lambda: self.read("whole").addCallback(lambda _: Deferred()))
        self.assertEqual(self.open_paths(), ["whole"])
        other = self.start(self.read, "a")
        call.cancel()
        self.assert_closes(other)

    def test_queuedRequest(self):
        """
        Cancelling a call does not close another call's response, even if its own callback sent that request by
        releasing a lock.
        """
        lock = DeferredLock()

        async def run(path):
            await (await lock.run(self.http.get, URL + path)).text()

        call, _ = self.start(run, "a"), self.start(run, "b")
        self.assert_closes(call, "b")


class LoginTests(CheckTests):
    """The same holds for calls with a time limit, such as logins."""

    def call(self, plugin):
        return CALLER.wait(self.clock, 45, plugin, "run")

    def test_timeLimit(self):
        """A stalled response's connection is closed when the call reaches its time limit of 45 seconds."""
        self.start(self.read, "a")
        self.assertEqual(self.open_paths(), ["a"])
        self.clock.advance(44)
        self.assertEqual(self.open_paths(), [])
