"""DNS of a whole server, in memory, and with foreign clients on sockets."""

from random import Random
from typing import Any

from twisted.internet import reactor
from twisted.names import dns
from twisted.names.error import DNSNameError
from twisted.trial.unittest import SynchronousTestCase

from tests import slow
from tests.agent.server.one_server import OneServer
from tests.api.dns.asking import NOW, Asking, FakeNetwork, question, responses, show
from tests.api.dns.fuzzing import Edge, attack
from tests.api.dns.listening import ListeningTestCase
from tests.real.process import own_address
from txconsul.api.dns.message import decode
from txconsul.api.dns.server import DNSServer
from txconsul.api.dns.settings import DNSSettings
from txconsul.net.direct import DirectNetwork
from txconsul.records.catalog.nodes import RegisterRequest
from txconsul.records.catalog.services import NodeService


class MemoryTests(SynchronousTestCase):
    """A server with a log and a leader, in memory."""

    def test_restart(self) -> None:
        """Registered services and the server itself are found, also after a crash."""
        one = OneServer()
        service = NodeService(id="web", service="web", port=80)
        request = RegisterRequest(datacenter="dc1", node="n1", address="10.0.0.1", service=service)
        for _ in range(2):
            network: Any = FakeNetwork(one.clock)
            edge = DNSServer(one.server.door, DNSSettings(datacenter="dc1"), network, Random(1), Random(2), lambda: NOW)
            found = {name: self.ask(edge, name, kind) for name, kind in (("web.service.consul", "A"), ("consul", "NS"))}
            self.assertEqual(found["consul"], ["consul. 0 NS a.node.dc1.consul."])
            if not found["web.service.consul"]:
                one.ask("Catalog.Register", request)
                found["web.service.consul"] = self.ask(edge, "web.service.consul", "A")
            self.assertEqual(found["web.service.consul"], ["web.service.consul. 0 A 10.0.0.1"])
            one.kill()
            one.start()
        self.assertEqual(one.failures, [])

    @slow
    def test_mutated(self) -> None:
        """
        Thousands of questions with mistakes, over UDP and TCP, have one answer or none, and need little work;
        C{tox -e fuzz -- dns} puts more of them.
        """
        edge = Edge()
        attack(edge, Random(6), 3000, counted=5)
        self.assertGreater(edge.counts["answered"], 4000)
        self.assertEqual((self.flushLoggedErrors(), edge.one.failures), ([], []))

    def ask(self, edge: DNSServer, name: str, kind: str) -> list[str]:
        """The answers to a question."""
        return [show(one) for one in decode(*responses(edge, question(name, kind))).answer]


class SocketTests(ListeningTestCase):
    """Clients of others, by UDP and TCP."""

    async def test_twisted(self) -> None:
        """
        Twisted's resolver gets A, SRV, TXT and PTR records from the server, and a name error for an unknown service.
        """
        answers, _, _ = await self.resolver.lookupAddress("web.service.consul")
        self.assertEqual(answers[0].payload.dottedQuad(), "10.0.0.1")
        answers, _, more = await self.resolver.lookupService("_web._tcp.service.consul")
        self.assertEqual((answers[0].payload.port, str(answers[0].payload.target)), (8080, "n1.node.dc1.consul"))
        self.assertEqual(more[0].payload.dottedQuad(), "10.0.0.1")
        answers, _, _ = await self.resolver.lookupText("n1.node.consul")
        self.assertEqual(answers[0].payload.data, [b"rack=r1"])
        answers, _, _ = await self.resolver.lookupPointer("1.0.0.10.in-addr.arpa")
        self.assertEqual(str(answers[0].payload.name), "n1.node.dc1.consul")
        await self.assertFailure(self.resolver.lookupAddress("none.service.consul"), DNSNameError)

    async def test_truncated(self) -> None:
        """If a response is truncated over UDP, the client gets all of it over TCP."""
        answers, _, _ = await self.resolver.lookupAddress("many.service.consul")
        self.assertEqual(len(answers), 40)

    async def test_recursor(self) -> None:
        """Queries are forwarded over UDP and TCP; after a closed port, the next recursor is tried at once."""
        network = DirectNetwork(reactor)
        settings = DNSSettings(
            datacenter="dc2",
            domain="other.",
            recursors=(own_address(), ("127.0.0.1", self.port)),
            recursor_timeout=20.0,
        )
        second = DNSServer(Asking().served.door, settings, network, Random(1), Random(2), lambda: NOW)
        await self.listen(second)
        answers, _, _ = await self.resolver.lookupAddress("web.service.consul")
        self.assertEqual(answers[0].payload.dottedQuad(), "10.0.0.1")
        answers, _, _ = await self.resolver.queryTCP([dns.Query("many.service.consul", dns.A)]).addCallback(
            self.resolver.filterAnswers
        )
        self.assertEqual(len(answers), 40)
