"""Registration, discovery, and connections to healthy instances."""

from typing import Any

from twisted.application.internet import ClientService
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.endpoints import clientFromString
from twisted.internet.error import ConnectError
from twisted.internet.interfaces import IStreamClientEndpoint
from twisted.internet.protocol import Factory, Protocol
from twisted.internet.testing import MemoryReactorClock
from zope.interface.verify import verifyObject

from tests import slow
from tests.client.simulated import ClientTestCase, Program
from txconsul.client import ClientError, Refused, RegisteredServer, ServiceEndpoint

LOG = "txconsul.client"


class DiscoveryTests(ClientTestCase):
    """Instances and watches of them."""

    def test_healthy(self) -> None:
        """
        C{healthy} returns the instances without a critical check, with their addresses and details, and can filter by
        tag.
        """
        services = self.client.services
        self.result(services.register("web", 80, tags=["v1"], meta={"rack": "r1"}))
        self.result(services.register("web", 81, id="web2", address="10.0.0.9", tags=["v2"]))
        self.result(services.register("web", 82, id="web3", check={"TTL": "10s"}))
        found = self.result(services.healthy("web"))
        self.assertEqual(
            [(one.id, one.address, one.port) for one in found], [("web", "10.0.0.1", 80), ("web2", "10.0.0.9", 81)]
        )
        (first,) = self.result(services.healthy("web", tag="v1", near="_agent"))
        self.assertEqual((first.node, first.datacenter, first.tags), ("server1", "dc1", ("v1",)))
        self.assertEqual(first.meta, {"rack": "r1"})

    def test_watch(self) -> None:
        """A watch reports new and failed instances, but not the output of a check."""
        services = self.client.services
        watch = services.watch("web")
        self.assertEqual(self.result(watch.__anext__()), [])
        following = watch.__anext__()
        self.result(services.register("web", 80, check={"TTL": "60s", "Status": "passing"}))
        self.assertEqual([one.port for one in self.result(following)], [80])
        following = watch.__anext__()
        self.result(self.client.request("PUT", "/v1/agent/check/pass/service:web", {"note": "still well"}))
        self.cluster.advance(10)
        self.assertNoResult(following)
        self.assertEqual(self.result(following), [])  # the TTL is over

    def test_withoutPort(self) -> None:
        """An instance without a port has the port 0."""
        services = self.client.services
        self.result(services.register("web", 80))
        self.result(services.register("web", id="web2"))
        for instances in (services.healthy("web"), services.watch("web").__anext__()):
            self.assertEqual([instance.port for instance in self.result(instances)], [80, 0])

    def test_unknownDatacenter(self) -> None:
        """The agent's own text says what is wrong."""
        error = self.assertRaises(Refused, self.result, self.client.services.healthy("web", datacenter="dc9"))
        self.assertIn("No path to datacenter", str(error))


class Greeting(Protocol):
    """A server that says where it runs."""

    def connectionMade(self) -> None:
        assert self.transport is not None
        self.transport.write(self.factory.name)  # type: ignore[union-attr]


class Reader(Protocol):
    """Receives the greeting."""

    def __init__(self) -> None:
        self.received: Deferred[bytes] = Deferred()

    def dataReceived(self, data: bytes) -> None:
        self.received.callback(data)


class EndpointTests(ClientTestCase):
    """Connections to a service."""

    def setUp(self) -> None:
        super().setUp()
        self.servers_ = {name: self.serve(name) for name in ("one", "two")}

    def serve(self, name: str) -> Program:
        """Start and register an instance on a host of its own."""
        program = Program(self.cluster, name)
        factory: Any = Factory.forProtocol(Greeting)
        factory.name = name.encode()
        self.result(program.network.listen("tcp:80", factory))
        (address,) = self.cluster.wire.addresses_of(name)
        self.result(self.client.services.register("web", 80, id=name, address=address, tags=[name]))
        return program

    def connect(self, **options: Any) -> str:
        """@return: the name of the instance."""
        endpoint = ServiceEndpoint(self.client, "web", **options)
        reader = self.result(endpoint.connect(Factory.forProtocol(Reader)))  # type: ignore[arg-type]
        return self.result(reader.received).decode()  # type: ignore[no-any-return]

    def test_anyInstance(self) -> None:
        """The connections spread over the instances."""
        self.assertEqual({self.connect() for _ in range(50)}, {"one", "two"})
        self.assertEqual({self.connect(tag="two") for _ in range(5)}, {"two"})

    def test_next(self) -> None:
        """If an instance refuses the connection or does not answer, the next one is tried."""
        self.servers_["one"].network.kill()
        self.assertEqual({self.connect() for _ in range(10)}, {"two"})
        self.cluster.part(["two"], ["program"])
        error = self.assertRaises(ConnectError, self.connect, timeout=3)
        self.assertRegex(str(error), "service 'web': 2 errors occurred:")
        self.assertRegex(str(error), r"one on server1: dial tcp 10.9.0.\d:80: .*refused")
        self.assertRegex(str(error), r"two on server1: dial tcp 10.9.0.\d:80: i/o timeout")

    def test_none(self) -> None:
        """If no healthy instance has the tag, the connection error names the service and the tag."""
        error = self.assertRaises(ConnectError, self.connect, tag="three")
        self.assertEqual(str(error), "service 'web' tag=three has no healthy instance")

    def test_noAgent(self) -> None:
        """If the agent is down, the connection error names the failed request to the agent."""
        self.cluster["server1"].kill()
        error = self.assertRaises(ConnectError, self.connect)
        self.assertRegex(str(error), "service 'web': GET /v1/health/service/web: dial tcp .*connection refused")

    def test_cancel(self) -> None:
        """A connection attempt can be cancelled."""
        self.cluster.part(["program"], ["one", "two"])
        connecting = ServiceEndpoint(self.client, "web").connect(Factory.forProtocol(Reader))  # type: ignore[arg-type]
        self.cluster.advance(1)
        connecting.cancel()
        self.failureResultOf(connecting, CancelledError)

    def test_clientService(self) -> None:
        """Twisted's own service for lasting connections finds another instance after a loss."""
        readers: list[Reader] = []
        service = ClientService(
            ServiceEndpoint(self.client, "web"),
            Factory.forProtocol(Reader),  # type: ignore[arg-type]
            clock=self.program.network.clock,
            prepareConnection=readers.append,
        )
        service.startService()
        self.cluster.advance(1)
        (first,) = readers
        name = self.result(first.received).decode()
        self.servers_[name].network.kill()
        self.cluster.advance(60)
        self.assertEqual(len(readers), 2)
        self.assertNotEqual(self.result(readers[1].received).decode(), name)
        self.result(service.stopService())

    def test_string(self) -> None:
        """C{clientFromString} accepts the endpoint's string, and refuses unknown arguments."""
        reactor = MemoryReactorClock()
        endpoint = clientFromString(reactor, "consul:web:tag=v1:dc=dc2:near=_agent:timeout=2")
        verifyObject(IStreamClientEndpoint, endpoint)
        self.assertRaises(TypeError, clientFromString, reactor, "consul:web:tags=v1")


class RegistrationTests(ClientTestCase):
    """Instances that are registered while their program runs."""

    def healthy(self) -> list[str]:
        """The IDs of the healthy instances."""
        entries = self.cluster["server1"].ask("GET", "/v1/health/service/web?passing").json()
        return [entry["Service"]["ID"] for entry in entries]

    def hold(self, program: Program, **options: Any) -> Deferred[None]:
        """Run a program that is registered until it is cancelled."""

        async def serve() -> None:
            async with program.client.services.registered("web", 80, **options):
                await Deferred()

        return self.start(serve())

    @slow
    def test_lifetime(self) -> None:
        """
        A registered instance stays healthy while its block runs. When the block ends, the instance is removed at once,
        and the block waits for C{drain} seconds more.
        """
        serving = self.hold(self.program, drain=5)
        self.cluster.advance(600)
        self.assertEqual(self.healthy(), ["web-80"])
        serving.cancel()
        self.cluster.advance(4)
        self.assertEqual(self.healthy(), [])
        self.assertNoResult(serving)
        self.cluster.advance(2)
        self.failureResultOf(serving, CancelledError)

    def test_native(self) -> None:
        """Only a native instance is found as a part of the mesh."""
        for port, native in ((80, False), (81, True)):
            self.result(self.client.services.registered("web", port, native=native).open())
        entries = self.cluster["server1"].ask("GET", "/v1/health/connect/web?passing").json()
        self.assertEqual([entry["Service"]["ID"] for entry in entries], ["web-81"])

    def test_reportLasts(self) -> None:
        """A status reported while the agent is down reaches it later, and outlasts renewals and a new registration."""
        registration = self.client.services.registered("web", 80)
        self.result(registration.open())
        self.cluster["server1"].kill()
        with self.assertLogs(LOG, "WARNING"):
            self.result(registration.report("critical", "no database"))
            self.cluster.start()
        for _ in range(2):
            self.cluster.advance(45)
            (check,) = self.cluster["server1"].ask("GET", "/v1/health/checks/web").json()
            self.assertEqual(check["Status"], "critical")
            (check,) = self.cluster["server1"].ask("GET", "/v1/agent/checks").json().values()
            self.assertEqual(check["Output"], "no database")
            self.result(self.client.services.deregister("web-80"))

    def test_busyClient(self) -> None:
        """The check passes while the program's other requests wait in a long queue."""
        registration = self.client.services.registered("web", 80, ttl=3)
        self.result(registration.open())
        self.cluster.advance(1)
        self.cluster["server1"].disk.sync_seconds = lambda: 0.5
        writes = [self.client.kv.put(f"key{number}", "1") for number in range(200)]
        self.cluster.advance(6)
        self.assertEqual((self.healthy(), writes[-1].called), (["web-80"], False))
        self.result(writes[-1])
        self.result(registration.close())

    def test_startWithoutAgent(self) -> None:
        """
        A program that cannot reach its agent at first later replaces its predecessor's instance with its own port.
        """
        self.result(self.client.services.register("web", 79, check={"TTL": "30s"}))
        self.result(self.client.close())
        self.cluster.part(["program"], ["server1"])
        with self.assertLogs(LOG, "WARNING"):
            self.result(self.client.services.registered("web", 80, id="web").open())
            self.cluster.mend()
            self.cluster.advance(30)
        self.assertEqual([instance.port for instance in self.result(self.client.services.healthy("web"))], [80])

    def test_httpCheck(self) -> None:
        """With an HTTP check, the instance is healthy only if it responds."""
        (address,) = self.cluster.wire.addresses_of("program")
        check = {"HTTP": f"http://{address}/", "Interval": "1s"}
        self.result(self.client.services.registered("web", 80, check=check).open())
        self.cluster.advance(5)
        self.assertEqual(self.healthy(), [])
        factory: Any = Factory.forProtocol(Greeting)
        factory.name = b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
        self.result(self.program.network.listen("tcp:80", factory))
        self.cluster.advance(5)
        self.assertEqual(self.healthy(), ["web-80"])

    def test_openedTwice(self) -> None:
        """The second use of one object is refused, so that nothing registers the instance after its end."""
        registration = self.client.services.registered("web", 80)
        first = registration.open()
        self.failureResultOf(registration.open(), ClientError)
        self.result(first)
        self.failureResultOf(registration.open(), ClientError)
        self.result(registration.close())
        self.cluster.advance(60)
        self.assertEqual(self.result(self.client.services.healthy("web")), [])

    @slow
    def test_crash(self) -> None:
        """Without its program, the check fails, and later the agent forgets the instance."""
        program = Program(self.cluster, "other")
        held = self.hold(program)
        self.cluster.advance(1)
        program.pause(800)
        self.cluster.advance(35)
        self.assertEqual(self.healthy(), [])
        self.assertEqual(len(self.cluster["server1"].ask("GET", "/v1/health/service/web").json()), 1)
        self.cluster.advance(700)
        self.assertEqual(self.cluster["server1"].ask("GET", "/v1/health/service/web").json(), [])
        held.cancel()
        self.cluster.advance(100)
        self.failureResultOf(held, CancelledError)

    def test_agentForgets(self) -> None:
        """An agent that has lost its registrations gets them again, and so does one that starts late."""
        self.cluster["server1"].kill()
        with self.assertLogs(LOG, "WARNING") as logs:
            serving = self.hold(self.program)
            self.cluster.advance(3)
            self.cluster.start()
            self.cluster.advance(10)
        self.assertRegex(logs.output[0], "service web-80 is not registered yet: .*connection refused")
        self.assertEqual(self.healthy(), ["web-80"])
        self.result(self.client.services.deregister("web-80"))
        self.cluster.advance(20)
        self.assertEqual(self.healthy(), ["web-80"])
        serving.cancel()
        self.cluster.advance(2)
        self.failureResultOf(serving, CancelledError)

    def test_refused(self) -> None:
        """Registering a service with an empty name raises L{Refused} before the block runs."""

        async def serve() -> None:
            async with self.client.services.registered("", 80):
                self.fail("not refused")

        self.assertIn("service name", str(self.assertRaises(Refused, self.result, serve())).lower())

    def test_forbiddenScript(self) -> None:
        """A script check that the agent forbids is an error at once, although its status is 500."""
        registration = self.client.services.registered("web", 80, check={"Args": ["true"], "Interval": "10s"})
        self.assertIn("Scripts are disabled", str(self.assertRaises(Refused, self.result, registration.open())))

    def test_refusedSuccessor(self) -> None:
        """A refused registration does not deregister the instance that has its ID."""
        self.result(self.client.services.register("web", 80, id="web-80"))
        self.assertRaises(Refused, self.result, self.hold(self.program, meta={"invalid key": ""}))
        self.cluster.advance(1)
        self.assertEqual(self.healthy(), ["web-80"])

    def test_lostResponse(self) -> None:
        """An instance is also deregistered if the response to its registration was lost."""
        self.cluster["server1"].disk.sync_seconds = lambda: 0.5
        registration = self.client.services.registered("web", 80)
        opening = registration.open()
        self.cluster.advance(0.25)
        self.cluster.wire.cut(["server1"], ["program"])
        with self.assertLogs(LOG, "WARNING"):
            self.result(opening)
        self.assertEqual(self.healthy(), ["web-80"])
        self.cluster.mend()
        self.result(registration.close())
        self.assertEqual(self.cluster["server1"].ask("GET", "/v1/agent/services").json(), {})

    def test_longTTL(self) -> None:
        """A TTL of a month is sent without an exponent, which agents refuse."""
        self.hold(self.program, ttl=30 * 86400)
        self.cluster.advance(5)
        self.assertEqual(self.healthy(), ["web-80"])


class _Listener:
    """An endpoint on the simulated network."""

    def __init__(self, program: Program) -> None:
        self._network = program.network

    def listen(self, factory: Any) -> Any:
        """See L{IStreamServerEndpoint}."""
        return self._network.listen("tcp:0", factory)


class ServerTests(ClientTestCase):
    """A server of a Twisted application."""

    def test_drain(self) -> None:
        """The server is deregistered before it stops to listen."""
        services = self.client.services
        factory: Any = Factory.forProtocol(Protocol)
        server = RegisteredServer(
            _Listener(self.program), factory, lambda port: services.registered("web", port, drain=5)
        )
        server.startService()
        self.cluster.advance(60)
        (instance,) = self.result(services.healthy("web"))
        (address,) = self.cluster.wire.addresses_of("program")
        stopping = server.stopService()
        assert stopping is not None
        self.cluster.advance(4)
        self.assertEqual(self.result(services.healthy("web")), [])
        client = self.cluster.client
        self.result(client.connect(f"tcp:{address}:{instance.port}", Factory.forProtocol(Protocol)))
        self.result(stopping)
        self.assertRaises(
            ConnectError, self.result, client.connect(f"tcp:{address}:{instance.port}", Factory.forProtocol(Protocol))
        )
        self.assertIsNone(server.stopService())

    def test_refused(self) -> None:
        """A server goes on to listen while the agent refuses it, and the log says why."""
        factory: Any = Factory.forProtocol(Protocol)
        server = RegisteredServer(
            _Listener(self.program), factory, lambda port: self.client.services.registered("", port)
        )
        with self.assertLogs(LOG, "WARNING") as logs:
            server.startService()
            self.cluster.advance(60)
        self.assertEqual(len(logs.output), 1)
        self.assertIn("is not registered: PUT /v1/agent/service/register: 400", logs.output[0])
        stopping = server.stopService()
        assert stopping is not None
        self.result(stopping)
