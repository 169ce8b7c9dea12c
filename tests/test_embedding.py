"""Agents inside an application's process, on real sockets."""

import asyncio
import gc
import json
import resource
import runpy
import signal
import threading
from contextlib import chdir
from functools import partial
from pathlib import Path
from typing import Any

from twisted.application.internet import StreamServerEndpointService
from twisted.application.service import IService, MultiService
from twisted.internet import reactor
from twisted.internet.defer import Deferred, gatherResults
from twisted.internet.endpoints import serverFromString
from twisted.internet.protocol import Factory
from twisted.logger import capturedLogs, formatEvent, globalLogPublisher
from twisted.trial.unittest import SynchronousTestCase, TestCase
from zope.interface import implementer
from zope.interface.verify import verifyObject

from tests import ROOT, slow
from tests.real.process import own_address
from tests.transports.wrappers import Serving
from tests.waiting import DEADLINE_SECONDS, eventually
from txconsul import make_agent
from txconsul.client import Client, MeshServerEndpoint, RegisteredServer
from txconsul.embedding import AgentService, _looks_secured
from txconsul.errors import ConfigurationError, TxconsulError, Unavailable
from txconsul.interfaces import ITransportProvider
from txconsul.net.direct import DirectNetwork
from txconsul.net.http_client.client import request
from txconsul.storage.directory import DataDirectory
from txconsul.testing.contracts.streams import Collector
from txconsul.testing.free_ports import FreePorts

SERVER = {"server": True, "bootstrap_expect": 1}


def process_state() -> dict[str, object]:
    """What an agent must leave as it is, also while it runs."""
    return {
        "signals": [signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)],
        "collector": (gc.get_threshold(), gc.get_freeze_count() > 0, list(gc.callbacks)),
        "files": resource.getrlimit(resource.RLIMIT_NOFILE),
        "observers": list(globalLogPublisher._observers),
        "reactor": (reactor.seconds, reactor._poller),
    }


@implementer(ITransportProvider)
class Recording:
    """A transport that is not installed."""

    name = "recording"

    def __init__(self) -> None:
        self.links: list[str] = []

    def network(self, options: dict[str, str], below: Any, context: Any) -> Any:
        self.links.append(context.link)
        return below


class ValidationTests(SynchronousTestCase):
    """C{make_agent} refuses what a normal start refuses."""

    def test_securedInRunDirectory(self) -> None:
        """
        If the working directory changes after C{make_agent}, so that a relative C{data_dir} now names a secured agent's
        directory, starting the service raises L{ConfigurationError}.
        """
        for name, content in (("secure/env.json", "{}"), ("protection", '{"secured_key": "ab"}')):
            directory = Path(self.mktemp()).resolve()
            (path := directory / "run/data" / name).parent.mkdir(parents=True)
            path.write_text(content)
            with chdir(directory):
                service = make_agent({"data_dir": "data", "bind_addr": "127.0.0.1"})
            self.patch(service._run, "start", lambda *arguments: self.fail("the agent has started"))
            with chdir(directory / "run"):
                self.assertIn("secured agent", str(self.assertRaises(ConfigurationError, service.startService)))

    def test_refused(self) -> None:
        """
        C{make_agent} raises a L{ConfigurationError} that names the cause for invalid settings, flags, plugins or
        networks.
        """
        for text, configuration, arguments in [
            ("invalid config key colour", {"colour": 1}, {}),
            ("Invalid log level", {"log_level": "loud"}, {}),
            ("VerifyIncoming", {"verify_incoming": True}, {}),  # an old key is not ignored
            ("-dev is not possible", {"secure": True}, {}),
            (
                "No such file",
                {"invitation_file": "none", "data_dir": self.mktemp(), "bind_addr": "127.0.0.1"},
                {"flags": []},
            ),
            ("type set", {"retry_join": {"a"}}, {}),
            ("must be a dict", "agent.hcl", {}),
            ("-colour", {}, {"flags": ["-colour"]}),
            ("list of strings", {}, {"flags": "-dev"}),
            ("is not a plugin", {}, {"plugins": [Recording]}),
            ("is not a plugin", {}, {"plugins": [DirectNetwork(reactor)]}),
            ("is broken", {}, {"plugins": [implementer(ITransportProvider)(type("Empty", (), {}))()]}),
            ("unknown transport 'recording'", {"transports": {"lan": "recording"}}, {}),
            ("network is broken", {}, {"network": object()}),
        ]:
            error = self.assertRaises(ConfigurationError, make_agent, configuration, **{"flags": ["-dev"], **arguments})
            self.assertIn(text, str(error))

    def test_otherEventLoop(self) -> None:
        """Awaiting an agent's methods in an asyncio event loop that the reactor does not use raises L{RuntimeError}."""
        agent, loop = make_agent({}, flags=["-dev"]), asyncio.new_event_loop()
        self.addCleanup(loop.close)
        for method in (agent.when_ready, agent.when_listening, agent.when_stopped, agent.reload, agent.stopService):
            error = self.assertRaises(RuntimeError, loop.run_until_complete, method())
            self.assertIn("reactor does not use this asyncio event loop", str(error))

    def test_neverStarted(self) -> None:
        """
        An agent that was never started has created no file and no thread. Reloading it fails, and stopping it succeeds
        and fails a pending C{when_ready}.
        """
        directory, threads = Path(self.mktemp()), set(threading.enumerate())
        agent = make_agent({**SERVER, "data_dir": directory, "bind_addr": "127.0.0.1"})
        verifyObject(IService, agent)
        self.assertEqual(list(directory.iterdir()), [])
        self.assertLessEqual(set(threading.enumerate()), threads)
        ready = agent.when_ready()
        self.failureResultOf(agent.reload(), Unavailable)
        self.successResultOf(agent.stopService())
        self.failureResultOf(ready, Unavailable)


class RunningTests(TestCase):
    """Trial also verifies that no socket and no timer remains in the reactor."""

    timeout = DEADLINE_SECONDS

    def make(self, keys: dict[str, Any], **arguments: Any) -> AgentService:
        host, _ = own_address()
        keys = {
            "node_name": host.replace(".", "-"),
            "bind_addr": host,
            "client_addr": host,
            "data_dir": self.mktemp(),
            "performance": {"raft_multiplier": 1, "leave_drain_time": "1ms"},
            "leave_on_terminate": False,
            **keys,
        }
        agent = make_agent(keys, **arguments)
        self.addCleanup(agent.stopService)
        return agent

    @slow
    async def test_secured(self) -> None:
        """
        A secured server keeps its secret files private, and issues an invitation with which a client agent starts. A
        second agent with the same invitation stops with an error that says it is refused.
        """
        directory = Path(self.mktemp())
        server = await self.start({"server": True, "secure": True, "data_dir": directory})
        token = directory / "management.token"
        self.assertEqual(
            (token.stat().st_mode & 0o777, (directory / "secure/agent.json").stat().st_mode & 0o777), (0o600, 0o600)
        )
        address, headers = f"tcp:{server.addresses['http'][0]}", {"X-Consul-Token": token.read_text().strip()}
        response = await request(DirectNetwork(reactor), address, "PUT", "/v1/invitation", {"Role": "client"}, headers)
        invitation = directory / "invitation"
        invitation.write_text(f"\ufeff{response.json()['Invitation']}\r\n")
        await self.start({"invitation_file": invitation})
        late = self.make({"invitation_file": invitation})
        late.startService()
        error = await self.assertFailure(late.when_stopped(), TxconsulError)
        self.assertIn("the invitation is refused", str(error))

    async def start(self, keys: dict[str, Any], **arguments: Any) -> AgentService:
        agent = self.make(keys, **arguments)
        agent.startService()
        await agent.when_ready()
        return agent

    async def ask(self, agent: AgentService, method: str, target: str, body: bytes = b"") -> bytes:
        response = await request(DirectNetwork(reactor), f"tcp:{agent.addresses['http'][0]}", method, target, body)
        self.assertEqual(response.status, 200, response.body)
        return response.body

    def stored_services(self, directory: str) -> int:
        return len(list(Path(directory).glob("services/*")))

    @slow
    async def test_registrationsEndFirst(self) -> None:
        """
        Stopping an application removes its L{RegisteredServer} from the embedded agent's data directory, whichever of
        the two services was added first.
        """
        for order in (list, reversed):
            agent = self.make({**SERVER, "data_dir": (directory := self.mktemp())})
            client = Client(agent.addresses["http"][0], idle_max=0)
            endpoint = serverFromString(reactor, "tcp:0:interface=127.0.0.1")
            server = RegisteredServer(endpoint, Factory(), partial(client.services.registered, "web", drain=0))
            await self.assert_deregistered(order([agent, server]), directory)

    @slow
    async def test_meshRegistrationEndsFirst(self) -> None:
        """
        Stopping an application removes the service of its L{MeshServerEndpoint} from the embedded agent's data
        directory, whichever of the two services was added first.
        """
        for order in (list, reversed):
            agent = self.make({**SERVER, "data_dir": (directory := self.mktemp())})
            client = Client(agent.addresses["http"][0], idle_max=0, network=DirectNetwork(reactor))
            endpoint = MeshServerEndpoint(
                client, "web", serverFromString(reactor, "tcp:0:interface=127.0.0.1"), drain=0
            )
            await self.assert_deregistered(order([agent, StreamServerEndpointService(endpoint, Factory())]), directory)

    async def assert_deregistered(self, services: Any, directory: str) -> None:
        application = MultiService()
        for service in services:
            service.setServiceParent(application)
        application.startService()
        await eventually(lambda: self.stored_services(directory) == 1)
        await application.stopService()
        self.assertEqual(self.stored_services(directory), 0)

    @slow
    async def test_openRegistration(self) -> None:
        """
        A service that is registered in an open C{registered} block is removed when its own agent stops, but not when
        another agent does. The service is registered again when its agent restarts, until the block ends.
        """
        directory = self.mktemp()
        agent, other = await self.start({**SERVER, "data_dir": directory}), await self.start(SERVER)
        async with Client(agent.addresses["http"][0]) as client, client.services.registered("web", 80, drain=0):
            await other.stopService()
            self.assertEqual(self.stored_services(directory), 1)
            await agent.stopService()
            self.assertEqual(self.stored_services(directory), 0)
            agent.startService()
            await eventually(lambda: self.stored_services(directory) == 1)
        self.assertEqual(self.stored_services(directory), 0)

    async def test_twoAgents(self) -> None:
        """
        A server and a client agent in one process serve requests without changing the process's signals, limits,
        garbage collector or log observers. Stopping them closes idle connections and leaves no thread.
        """
        before, threads = process_state(), set(threading.enumerate())
        plugin = Recording()
        server = await self.start({**SERVER, "transports": {"rpc": "twisted"}})
        client = await self.start(
            {"retry_join": server.addresses["serf_lan"], "transports": {"lan": "recording"}}, plugins=[plugin]
        )
        await self.ask(client, "PUT", "/v1/kv/a", b"1")
        self.assertEqual(await self.ask(server, "GET", "/v1/kv/a?raw"), b"1")
        self.assertEqual(set(plugin.links), {"lan"})
        self.assertEqual(process_state(), before)
        idle = [
            await DirectNetwork(reactor).connect(f"tcp:{server.addresses[port][0]}", Factory.forProtocol(Collector))
            for port in ("http", "dns", "server", "serf_lan")
        ]
        await self.ask(server, "GET", "/v1/status/leader")
        await gatherResults([client.stopService(), server.stopService(), *(connection.ended for connection in idle)])
        self.assertLessEqual(set(threading.enumerate()), threads)

    @slow
    async def test_restart(self) -> None:
        """
        An agent with the example's SQLite backend can be stopped and started again, and still has its keys. Starting it
        while it runs raises L{RuntimeError}.
        """
        names = runpy.run_path(str(ROOT / "examples" / "txconsul-example" / "txconsul_example" / "sqlite.py"))
        directory = Path(self.mktemp())
        keys = {**SERVER, "data_dir": directory, "raft_logstore": {"backend": "sqlite"}}
        agent = await self.start(keys, plugins=[names["SQLiteBackend"]()])
        self.assertEqual(len(list(directory.rglob("log.db"))), 1)
        self.assertRaises(RuntimeError, agent.startService)
        await self.ask(agent, "PUT", "/v1/kv/a", b"1")
        await agent.stopService()
        agent.startService()
        await agent.when_ready()
        self.assertEqual(await self.ask(agent, "GET", "/v1/kv/a?raw"), b"1")

    async def test_stopDuringStart(self) -> None:
        """The agent can be stopped at once, and then has released its data directory."""
        directory = self.mktemp()
        agent = self.make({**SERVER, "data_dir": directory})
        agent.startService()
        ready = agent.when_ready()
        await agent.stopService()
        self.failureResultOf(ready, Unavailable)
        unlocked = DataDirectory(directory)
        unlocked.open()
        unlocked.close()

    async def test_failure(self) -> None:
        """A port that is in use stops only this service, and the application gets the error."""
        application, agent = MultiService(), self.make(SERVER)
        agent.setServiceParent(application)
        port = reactor.listenTCP(8500, Factory(), interface=agent.addresses["http"][0].partition(":")[0])
        self.addCleanup(port.stopListening)
        application.startService()
        for waiting in (agent.when_ready(), agent.when_stopped()):
            error = await self.assertFailure(waiting, TxconsulError)
            self.assertIn("Failed to listen for HTTP", str(error))
        self.assertEqual((agent.running, application.running), (False, True))
        await application.stopService()

    async def test_unusableDirectory(self) -> None:
        """
        If the data directory has an invalid format file, C{when_ready} fails with an error that names the directory.
        """
        directory = Path(self.mktemp())
        agent = self.make({**SERVER, "data_dir": directory})
        (directory / "format").write_text("of another program")
        agent.startService()
        self.assertIn(directory.name, str(await self.assertFailure(agent.when_ready(), TxconsulError)))

    @slow
    async def test_leave(self) -> None:
        """
        A client agent leaves the cluster and stops after a leave over HTTP, after C{leave()}, and after C{stopService}
        with C{leave_on_terminate}.
        """
        fast = {"gossip_lan": {"gossip_interval": "10ms"}}
        server = await self.start({**SERVER, **fast})
        keys = {"retry_join": server.addresses["serf_lan"], **fast}
        asked, stopped, leaving = [await self.start({**keys, "leave_on_terminate": n == 1}) for n in range(3)]
        ended = gatherResults([asked.when_stopped(), stopped.stopService(), leaving.leave()])
        await self.ask(asked, "PUT", "/v1/agent/leave")
        await ended

        async def all_have_left() -> bool:
            members = json.loads(await self.ask(server, "GET", "/v1/agent/members"))
            return sorted(member["Status"] for member in members) == [1, 3, 3, 3]

        await eventually(all_have_left)

    async def test_reload(self) -> None:
        """Files are read again, and the dict overrides them. The log says which settings are not used."""
        file = Path(self.mktemp() + ".hcl")
        file.write_text('node_meta { a = "1", b = "1" }')
        with capturedLogs() as events:
            agent = await self.start(
                {**SERVER, "node_meta": {"b": "dict"}, "log_json": True}, flags=["-config-file", str(file)]
            )
        self.assertIn("not used for it: log_json", "".join(map(formatEvent, events)))
        file.write_text('node_meta { a = "2", b = "2" }')
        await agent.reload()
        meta = json.loads(await self.ask(agent, "GET", "/v1/agent/self"))["Meta"]
        self.assertEqual((meta["a"], meta["b"]), ("2", "dict"))

    def test_reloadDuringStart(self) -> None:
        """An agent that still waits for its transport refuses a reload."""
        agent = self.make({"transports": {"lan": "serving"}}, plugins=[Serving(start=Deferred)])
        agent.startService()
        self.failureResultOf(agent.reload(), Unavailable)

    async def test_freePorts(self) -> None:
        """Agents on one address get free ports, and advertise them."""
        host, _ = own_address()
        ports = dict.fromkeys(("http", "dns", "server", "serf_lan", "serf_wan", "grpc_tls"), "free")
        keys = {"bind_addr": host, "client_addr": host, "ports": ports}
        server = await self.start({**SERVER, **keys, "addresses": {"grpc": f"tcp:0:interface={host}"}})
        client = await self.start({**keys, "retry_join": server.addresses["serf_lan"]})
        chosen = [address for agent in (server, client) for some in agent.addresses.values() for address in some]
        self.assertEqual((len(chosen), len(set(chosen))), (11, 11))
        before = server.addresses
        await server.reload()
        self.assertEqual(server.addresses, before)
        self.assertEqual(json.loads(await self.ask(client, "GET", "/v1/status/leader")), before["server"][0])

    def test_portZero(self) -> None:
        """An HTTP port of 0 in the settings of C{make_agent} turns the HTTP listener off."""
        agent = make_agent({"ports": {"http": 0}}, flags=["-dev"])
        self.assertEqual(agent.addresses["http"], [])

    async def test_ownNetwork(self) -> None:
        """A client agent without servers listens, on the application's network, and is not ready."""
        network = FreePorts(reactor)
        self.addCleanup(network.close)
        agent = self.make({}, network=network)
        agent.startService()
        await agent.when_listening()
        response = await request(network, f"tcp:127.0.0.1:{network.port(8500)}", "GET", "/v1/agent/members")
        self.assertEqual(response.status, 200)
        self.assertNoResult(agent.when_ready().addErrback(lambda _: None))


class SecuredDirectoryTests(SynchronousTestCase):
    """Whether a data directory counts as that of a secured agent."""

    def setUp(self) -> None:
        self.directory = Path(self.mktemp())
        self.directory.mkdir()

    def test_protectionFile(self) -> None:
        """
        A data directory looks secured if its file C{protection} has a C{secured_key}, but not if the file lacks it or
        is damaged.
        """
        for content, expected in (('{"secured_key": "ab"}', True), ("{}", False), ("damaged", False)):
            (self.directory / "protection").write_text(content)
            self.assertEqual(_looks_secured(str(self.directory)), expected, content)

    def test_noDataDirectory(self) -> None:
        """An empty C{data_dir} does not look secured, even if the working directory does."""
        (self.directory / "secure").mkdir()
        with chdir(self.directory):
            self.assertEqual((_looks_secured("."), _looks_secured("")), (True, False))
