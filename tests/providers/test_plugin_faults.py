"""
Each method of each kind of plugin raises once, and then works. The tests are made from the interfaces.

The agent recovers, or stops if it must. No request hangs, and the log leads to the line in the plugin, without secrets.
"""

import contextlib
from collections.abc import Callable
from functools import partial
from inspect import isawaitable
from pathlib import Path
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.error import ConnectError, ConnectionClosed
from twisted.internet.protocol import DatagramProtocol
from twisted.internet.task import deferLater
from twisted.logger import globalLogPublisher
from twisted.trial.unittest import SynchronousTestCase
from zope.interface import directlyProvides
from zope.interface.interface import Method

from tests import slow
from tests.providers.sample_plugins import LabelledCAFactory, ListFactory, PasswordFactory
from txconsul import interfaces as i
from txconsul.agent.logs.formatting import text_line
from txconsul.agent.server.backends import OpenBackend, find_backend
from txconsul.agent.server.stores import Stores
from txconsul.connect.ca.spiffe import ServerID
from txconsul.errors import Corrupt, TxconsulError
from txconsul.records.health import PASSING, CheckResult
from txconsul.storage.backend import RaftStores
from txconsul.storage.directory import DataDirectory
from txconsul.storage.disk_thread import Inline
from txconsul.testing import MemoryAgent, MemoryCluster, memory_agent

SECRET = "hunter2"
#: The text of its exception is the output of the check.
SHOWS_TEXT = "ICheck.run"
#: The interfaces that no plugin gives to an agent.
NOT_OF_PLUGINS = "ICaller IHistoryStore IMetricSink IRaftTransport ISnapshotReceiver IStateMachine"
#: By reason, the methods that these clusters do not call.
NOT_CALLED = {
    "agents call them only on the default network": "INetwork.resolve INetwork.resolve_all",
    "it needs a full disk; see test_plugin_calls": "IReservingLogStore.append_reserved",
    "it needs an earlier error; see test_plugin_calls": "ISnapshotSink.abort",
    "it needs TLS with ALPN; see test_plugin_calls": "IServerNetwork.connect_to_server",
}
#: After an exception in these, the agent may stop: it has not started yet, or it cannot trust its log or vote.
MAY_STOP = """
    ITransportProvider.network INetwork.listen INetwork.datagrams ICAProviderFactory.validate
    IMetricExporterFactory.exporter IMetricExporter.connect IRaftStoreProvider.validate IRaftStoreProvider.open
    IStableStore.load IStableStore.store ISnapshotStore.list ILogStore.append ILogStore.sync ILogStore.entries
    ILogStore.term ILogStore.truncate_after ILogStore.reset
"""


def crash() -> None:
    raise RuntimeError(SECRET)


class Part:
    """An object of a plugin, with the attributes of another object, or the given ones."""

    def __init__(self, original: object = None, **attributes: object) -> None:
        vars(self).update(attributes, original=original)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.original, name)


class Run:
    """
    One cluster, in which one method raises once.

    @ivar ends: the errors with which agents have stopped, or have not started.
    """

    def __init__(self, case: SynchronousTestCase, faulty: str, *, coroutines: bool = False) -> None:
        """@param coroutines: whether all methods for which the interface has a Deferred are coroutines that wait."""
        self.case, self.faulty, self.coroutines = case, faulty, coroutines
        self.has_raised = False
        self.ends: list[str] = []

    def part(self, interfaces: list[Any], original: object = None, **attributes: object) -> Any:
        part = Part(original, **{"name": "own", **attributes})
        directlyProvides(part, *interfaces)
        for interface in interfaces:
            for method in methods_of(interface.__name__).values():
                setattr(part, method.__name__, partial(self._call, method, getattr(part, method.__name__)))
        return part

    def _call(self, method: Any, function: Any, *arguments: object) -> object:
        if f"{method.interface.__name__}.{method.__name__}" == self.faulty and not self.has_raised:
            self.has_raised = True
            crash()
        result = function(*arguments)
        waits = any(word in method.__doc__ for word in ("a Deferred", "an awaitable", "INetwork.connect"))
        return self._later(result) if self.coroutines and waits else result

    async def _later(self, result: object) -> object:
        result = await result if isawaitable(result) else result
        await deferLater(self.cluster.clock, 0)
        return result

    def start(self, plugin: object, configuration: dict[str, Any], *sizes: int, **more: Any) -> list[MemoryAgent]:
        self.cluster = MemoryCluster(*sizes, configuration=configuration, plugins=[plugin], **more)
        self.until(lambda: self.cluster.leader() is not None)
        return [*self.cluster.agents.values()]

    def until(self, is_done: Callable[[], object]) -> None:
        """Wait, and start agents that have ended, as a supervisor does."""
        for _ in range(120):
            for agent in self.cluster.agents.values():
                if not agent.is_up:
                    self.ends += [agent.failure.getErrorMessage()] if agent.failure else []
                    try:
                        agent.start()
                    except (TxconsulError, ValueError) as error:
                        self.ends.append(str(error))
                        agent._network.kill(False)
            self.cluster.advance(1)
            if all(agent.is_up for agent in self.cluster.agents.values()) and is_done():
                return
        self.case.fail(f"the cluster does not recover: {self.ends}")

    def ask(self, agent: MemoryAgent, method: str, path: str, body: Any = b"") -> Any:
        """Send a request, which must end. Return None if the agent stops."""
        with contextlib.suppress(ConnectError, ConnectionClosed):
            response = self.cluster.result(agent.request(method, f"/v1/{path}", body, {"X-Consul-Token": "root"}), 60)
            if self.faulty != SHOWS_TEXT:
                self.case.assertNotIn(SECRET.encode(), response.body)
            return response

    def succeed(self, agent: MemoryAgent, method: str, path: str, body: Any = b"", having: bytes = b"") -> None:
        """Repeat a request until it succeeds."""
        self.until(lambda: (got := self.ask(agent, method, path, body)) and got.status == 200 and having in got.body)


def use_transport(run: Run) -> None:
    def datagrams(below: Any, description: str, receiver: Any) -> Deferred[Any]:
        inner = DatagramProtocol()
        inner.datagramReceived = receiver.datagramReceived
        transport = run.part(
            [i.IMemberTransport, i.IQueuedDatagramTransport],
            write_to_member=lambda name, data, address: inner.transport and inner.transport.write(data, address),
            connect_to_member=lambda name, description, factory: below.connect(description, factory),
            queueing_delay=lambda address: 0.0,
        )
        receiver.makeConnection(transport)
        return below.datagrams(description, inner)

    def network(options: object, below: Any, context: object) -> object:
        return run.part([i.INetwork], below, datagrams=partial(datagrams, below))

    transports = dict.fromkeys(("lan", "rpc"), f"own token={SECRET}")
    configuration = {"transports": transports, "retry_interval": "1s"}
    _, client = run.start(run.part([i.ITransportProvider], network=network), configuration, 1, 1)
    run.succeed(client, "PUT", "kv/a")
    run.cluster.advance(5)  # for probes


def use_address_provider(run: Run) -> None:
    provider = run.part([i.IAddressProvider], addresses=lambda *_: [run.cluster["server1"].address])
    _, client = run.start(provider, {}, 1, 1)
    client.configuration |= {"retry_join": [f"provider=own token={SECRET}"], "retry_interval": "1s"}
    run.cluster.result(client.stop())
    run.succeed(client, "PUT", "kv/a")


def use_check(run: Run) -> None:
    check = run.part([i.ICheck], run=lambda: CheckResult(status=PASSING, output="fine"), stop=lambda: None)
    (agent,) = run.start(run.part([i.ICheckKind], runs_programs=False, check=lambda *_: check), {})
    run.succeed(agent, "PUT", "agent/check/register", {"Name": "c", "Plugin": "own", "Interval": "1s"})
    run.succeed(agent, "GET", "agent/checks", having=b"fine")
    run.succeed(agent, "PUT", "agent/check/deregister/c")


def use_metric_sink(run: Run) -> None:
    lists = ListFactory()
    factory = run.part(
        [i.IMetricExporterFactory], exporter=lambda *a: run.part([i.IMetricExporter], lists.exporter(*a))
    )
    run.start(factory, {"telemetry": {"sinks": [f"own url=http://u:{SECRET}@h"], "retry_failed_connection": False}})
    run.until(lambda: lists.intervals)


def use_auth_method(run: Run) -> None:
    factory = run.part(
        [i.IAuthMethodFactory], method=lambda *a: run.part([i.IAuthMethod], PasswordFactory().method(*a))
    )
    (agent,) = run.start(factory, {"acl": {"enabled": True, "tokens": {"initial_management": "root"}}})
    run.succeed(agent, "PUT", "acl/auth-method", {"Name": "m", "Type": "own", "Config": {"Passwords": {"ada": "1"}}})
    run.succeed(agent, "PUT", "acl/binding-rule", {"AuthMethod": "m", "BindType": "service", "BindName": "web"})
    run.succeed(agent, "POST", "acl/login", {"AuthMethod": "m", "BearerToken": "ada:1"})


def use_authority(run: Run) -> None:
    def provider(config: Any, context: Any) -> object:
        interfaces = [i.ICAProvider] if context.is_primary else [i.IExternalCAProvider]
        return run.part(interfaces, labelled.provider(config, context), refresh=lambda: None, maintain=Deferred)

    labelled = LabelledCAFactory()
    configuration = {"primary_datacenter": "dc1", "connect": {"ca_provider": "own", "ca_config": {"Label": "a"}}}
    factory = run.part([i.ICAProviderFactory], labelled, provider=provider)
    agents = run.start(factory, configuration, datacenters=["dc1", "dc2"])
    for agent in agents:
        run.succeed(agent, "GET", "agent/connect/ca/leaf/web")
    vouch = partial(agents[0].agent.server.mesh.authority.vouch, ServerID("x.consul", "dc1"), "server.example")
    run.until(lambda: run.cluster.result(Deferred.fromCoroutine(vouch()).addErrback(lambda _: None)))
    run.succeed(agents[0], "PUT", "connect/ca/configuration", {"Provider": "own", "Config": {"Label": "b"}})


def use_backend(run: Run) -> None:
    """A leader is cut off twice: first its last entry is replaced, and then it needs a snapshot."""
    path, damaged = Path(run.case.mktemp()), []

    def open_snapshot(store: Any, id: str) -> object:
        if damaged:
            raise damaged.pop()
        return store.open(id)

    def stores(log: Any, stable: Any, snapshots: Any, close: object, **others: Any) -> Stores:
        own = RaftStores(
            log=run.part([i.ILogStore], log),
            stable=run.part([i.IStableStore], stable),
            snapshots=run.part(
                [i.ISnapshotStore],
                snapshots,
                create=lambda *a: run.part([i.ISnapshotSink], snapshots.create(*a)),
                open=partial(open_snapshot, snapshots),
            ),
        )
        provider = run.part([i.IRaftStoreProvider], validate=lambda options: None, open=lambda *_: own)
        directory = DataDirectory(path / others["node_id"])
        directory.open()
        directory.close()
        backend = find_backend("own", {"token": SECRET}, [provider])
        raft = OpenBackend(directory, backend, run.cluster.clock, lambda name: Inline())
        return Stores(log=raft.log, stable=raft.stable, snapshots=raft.snapshots, close=raft.close, **others)

    run.case.patch(memory_agent, "Stores", stores)
    servers = run.start(None, {"raft_trailing_logs": 1, "performance": {"raft_multiplier": 1}}, 3)
    for key in ("replaced", "compacted"):
        run.until(run.cluster.leader)
        cut = run.cluster.leader()
        others = [server for server in servers if server is not cut]
        run.cluster.part([cut.name], [server.name for server in others])
        run.ask(cut, "PUT", "kv/lost")
        for _ in range(4):
            run.succeed(others[0], "PUT", f"kv/{key}")
        if key == "compacted":
            run.succeed(others[0], "GET", "snapshot")
            damaged.append(Corrupt())
        run.cluster.mend()
        run.succeed(cut, "GET", f"kv/{key}?stale")


#: What uses the methods of each interface.
USES: dict[Callable[[Run], None], str] = {
    use_transport: "ITransportProvider INetwork IServerNetwork IMemberTransport IQueuedDatagramTransport",
    use_address_provider: "IAddressProvider",
    use_check: "ICheckKind ICheck",
    use_metric_sink: "IMetricExporterFactory IMetricExporter",
    use_auth_method: "IAuthMethodFactory IAuthMethod",
    use_authority: "ICAProviderFactory IPrimaryCAProvider ICAProvider IExternalCAProvider",
    use_backend: "IRaftStoreProvider ILogStore IReservingLogStore IStableStore ISnapshotStore ISnapshotSink",
}


def methods_of(*names: str) -> dict[str, Any]:
    """Return the methods of these interfaces and of their bases, by C{INTERFACE.METHOD}."""
    members = (interface[name] for interface in map(partial(getattr, i), names) for name in interface)
    return {f"{one.interface.__name__}.{one.__name__}": one for one in members if isinstance(one, Method)}


class CompletenessTests(SynchronousTestCase):
    def test_everyInterface(self) -> None:
        """Each public interface with methods is covered by a scenario in C{USES} or listed in C{NOT_OF_PLUGINS}."""
        listed = " ".join([*USES.values(), NOT_OF_PLUGINS]).split()
        self.assertEqual(set(methods_of(*i.__all__)), set(methods_of(*listed)))


@slow
class FaultTests(SynchronousTestCase):
    def use(self, use: Callable[[Run], None], run: Run) -> str:
        """Return the log, and the errors that have ended agents."""
        events: list[Any] = []
        globalLogPublisher.addObserver(events.append)
        self.addCleanup(globalLogPublisher.removeObserver, events.append)
        use(run)
        run.cluster.stop()
        return "\n".join([*map(text_line, events), *run.ends])

    def raises_once(self, use: Callable[[Run], None], method: str) -> None:
        run = Run(self, method)
        log = self.use(use, run)
        self.assertTrue(run.has_raised, "nothing has called it")
        place = f"{__file__}:{crash.__code__.co_firstlineno + 1}"
        message = f"'own' failed with RuntimeError in {method.partition('.')[2]} at {place}"
        for text in (log, *run.ends):
            self.assertIn(message, text.replace('"', "'"))
        self.assertEqual(SECRET in log, method == SHOWS_TEXT)
        self.assertLessEqual(len(run.ends), method in MAY_STOP.split(), run.ends)

    def works_with_coroutines(self, use: Callable[[Run], None]) -> None:
        run = Run(self, "", coroutines=True)
        self.assertNotIn("failed with", self.use(use, run))
        self.assertEqual(run.ends, [])


def _add_test(name: str, test: Callable[..., None], *arguments: object) -> None:
    def method(self: FaultTests) -> None:
        test(self, *arguments)

    method.__name__ = f"test_{name.replace('.', '_')}"
    setattr(FaultTests, method.__name__, method)


for _use, _names in USES.items():
    _add_test(f"coroutines.{_use.__name__}", FaultTests.works_with_coroutines, _use)
    for _method in methods_of(*_names.split()):
        if _method not in " ".join(NOT_CALLED.values()).split():
            _add_test(_method, FaultTests.raises_once, _use, _method)
