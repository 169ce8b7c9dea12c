"""Twisted's endpoints and HTTP agent on a simulated network."""

from functools import partial
from io import BytesIO
from itertools import count
from pathlib import Path
from types import SimpleNamespace

from twisted.internet import task
from twisted.internet.defer import maybeDeferred
from twisted.internet.protocol import Factory
from twisted.internet.ssl import Certificate, PrivateCertificate
from twisted.protocols.policies import WrappingFactory
from twisted.protocols.tls import TLSMemoryBIOFactory
from twisted.trial.unittest import SynchronousTestCase
from twisted.web.client import BrowserLikePolicyForHTTPS, FileBodyProducer, readBody
from twisted.web.error import SchemeNotSupported
from twisted.web.resource import Resource
from twisted.web.server import Site

from simulation.agents_tls import certificate_files
from tests.extending_page import examples
from txconsul.net.endpoints import NetworkClientEndpoint, NetworkServerEndpoint, http_agent
from txconsul.testing.clock import ProcessClock, SimulatedClock
from txconsul.testing.contracts.hosts import SimulatedHosts
from txconsul.testing.contracts.streams import Collector

NAME = "server.dc1.consul"


class Page(Resource):
    isLeaf, body = True, None

    def render_POST(self, request):
        self.body = request.content.read()
        return self.body


class EndpointTests(SimulatedHosts, SynchronousTestCase):
    def setUp(self):
        pem = {name: Path(path).read_text() for name, path in certificate_files(("dc1",)).items()}
        self.policy = BrowserLikePolicyForHTTPS(Certificate.loadPEM(pem["ca_file"]))
        self.network, server = (
            self.wire.host("test", "10.0.0.1", "fd00::1"),
            self.wire.host(NAME, "10.0.0.2", "fd00::2"),
        )
        self.page = Page()
        site = Site(self.page, timeout=None, reactor=self.clock)
        options = PrivateCertificate.loadPEM(pem["cert_file"] + pem["key_file"]).options()
        tls = partial(TLSMemoryBIOFactory, options, False, clock=self.clock)
        NetworkServerEndpoint(server, "tcp:80").listen(site)
        NetworkServerEndpoint(server, "tcp:443").wrapped(tls).listen(site)

    def finish(self, pending):
        self.clock.advance(1)
        return pending

    def post(self, url, policy=None, body=b"blue"):
        asking = http_agent(self.network, policy).request(b"POST", url.encode(), None, FileBodyProducer(BytesIO(body)))
        return self.finish(asking.addCallback(readBody))

    def run_example(self, page, function, argument):
        names = {}
        exec(examples(page)[-1], names)
        running = maybeDeferred(names[function], self.network, f"http://{NAME}/", argument)
        return self.successResultOf(self.finish(running))

    def test_longPost(self):
        """A POST of a million bytes comes back at its full length over the simulated network."""
        self.assertEqual(len(self.successResultOf(self.post(f"http://{NAME}/", body=bytes(10**6)))), 10**6)

    def test_ipv6(self):
        """The HTTP agent reaches a URL with an IPv6 address."""
        self.assertEqual(self.successResultOf(self.post("http://[fd00::2]:80/")), b"blue")

    def test_ownCA(self):
        """An HTTPS request succeeds with a policy that trusts the server's CA."""
        self.assertEqual(self.successResultOf(self.post(f"https://{NAME}/", self.policy)), b"blue")

    def test_finalDot(self):
        """An HTTPS request succeeds if the host name ends with a dot that the certificate does not have."""
        connect = self.network.connect
        self.network = SimpleNamespace(clock=self.clock, connect=lambda _, factory: connect(f"tcp:{NAME}:443", factory))
        self.assertEqual(self.successResultOf(self.post(f"https://{NAME}./", self.policy)), b"blue")

    def test_unknownCAIsRefused(self):
        self.assertIn("certificate verify failed", str(self.failureResultOf(self.post(f"https://{NAME}/")).value))

    def test_wrongNameIsRefused(self):
        self.assertIn("VerificationError", str(self.failureResultOf(self.post("https://10.0.0.2/", self.policy)).value))

    def test_otherSchemeIsRefused(self):
        self.failureResultOf(self.post(f"ftp://{NAME}/"), SchemeNotSupported)

    def test_lastLayerIsNextToTheProtocol(self):
        """When an endpoint is wrapped twice, the protocol's transport belongs to the wrapper that was added last."""

        class Last(WrappingFactory):
            pass

        endpoint = NetworkClientEndpoint(self.network, f"tcp:{NAME}:80").wrapped(WrappingFactory).wrapped(Last)
        protocol = self.successResultOf(self.finish(endpoint.connect(Factory.forProtocol(Collector))))
        self.assertIsInstance(protocol.transport.factory, Last)

    def test_treqOfAnAuthMethod(self):
        """The manual's example of an auth method sends its token over the simulated network and returns the reply."""
        self.assertIn("s3cret", self.run_example("auth-methods", "identify", "s3cret")["key.owner"])


class CooperatorTests(SynchronousTestCase):
    def test_restoredAfterAnError(self):
        """The simulated clock restores Twisted's global cooperator after a scheduled call has raised an error."""
        clock, before = SimulatedClock(), task._theCooperator
        clock.callLater(0, int, "one")
        self.assertRaises(ValueError, clock.step)
        self.assertIs(task._theCooperator, before)

    def test_endlessTaskEndsWithItsProcess(self):
        """An endless cooperative task takes no more steps after its simulated process has ended."""
        clock, steps = SimulatedClock(), count()
        process = ProcessClock(clock)
        process.callLater(0, task.coiterate, steps)
        clock.callLater(0.00105, process.end)
        clock.advance(1)
        self.assertEqual(next(steps), 10)
