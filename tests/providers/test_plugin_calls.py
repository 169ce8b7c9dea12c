"""The caller of plugins, and the proxies for their objects. L{tests.providers.test_plugin_faults} uses whole agents."""

import gc
import json
from inspect import unwrap
from typing import Any
from weakref import WeakValueDictionary

from twisted.internet.defer import CancelledError, Deferred, fail, inlineCallbacks, succeed
from twisted.internet.error import ConnectError, ConnectionRefusedError, DNSLookupError
from twisted.internet.task import Clock
from twisted.internet.testing import EventLoggingObserver
from twisted.logger import formatEvent, globalLogPublisher
from twisted.trial.unittest import SynchronousTestCase
from zope.interface import directlyProvides

from tests import slow
from tests.providers.sample_plugins import crash, returning
from tests.transports.wrappers import WrappedNetwork
from txconsul.agent.memory import garbage_collector
from txconsul.agent.memory.full_collection import UnhandledErrors
from txconsul.agent.memory.garbage_collector import freeze
from txconsul.errors import DiskFailed
from txconsul.interfaces import IReservingLogStore, ISecureNetwork, ISinglePortNetwork, ITransportProvider
from txconsul.language.endpoint_strings import escape_argument
from txconsul.providers.plugin_calls import PluginCaller, PluginTimedOut, is_built_in, plugin_log
from txconsul.providers.plugin_proxies import log_proxy, network_proxy, snapshots_proxy, stable_proxy
from txconsul.storage.backend_marker import MarkingLog
from txconsul.storage.disk_thread import Inline
from txconsul.testing import MemoryCluster
from txconsul.transports.endpoints import EndpointTransport
from txconsul.transports.framing import FramedNetwork


class Own:
    """An object of a plugin."""

    def __init__(self, *interfaces: Any, **methods: object) -> None:
        vars(self).update(methods)
        directlyProvides(self, *interfaces)

    def plain(self) -> None:
        json.loads("")

    async def coroutine(self) -> None:
        json.loads("")

    @inlineCallbacks
    def generator(self) -> Any:
        yield json.loads("")

    def without_traceback(self) -> Deferred[None]:
        return fail(KeyError())

    last = property(crash)


class CallerCase(SynchronousTestCase):
    def setUp(self) -> None:
        self.clock = Clock()
        self.events = EventLoggingObserver.createWithCleanup(self, globalLogPublisher)
        self.caller = PluginCaller("the plugin", Own(), error=DiskFailed, log=plugin_log(self.clock))


class CallerTests(CallerCase):
    def test_place(self) -> None:
        """The log has the line in the plugin, not that in a library."""
        for name, offset in (("plain", 1), ("coroutine", 1), ("generator", 2), ("without_traceback", 0)):
            self.failureResultOf(self.caller.start(Own(), name), DiskFailed)
            line = unwrap(getattr(Own, name)).__code__.co_firstlineno + offset
            self.assertIn(f"in {name} at {__file__}:{line}", formatEvent(self.events[-1]))

    def test_placeWithBaseClass(self) -> None:
        """If a method of txconsul calls the plugin, which calls txconsul wrongly, the log has the plugin's line."""
        transport = type("Transport", (EndpointTransport,), {"prepare": lambda *_: escape_argument(None)})()
        self.caller.attempt(transport, "network", {}, Own(clock=self.clock), Own(link="rpc"))
        self.assertIn(f"in network at {__file__}:", formatEvent(self.events[0]))

    def test_dropInIsNotBuiltIn(self) -> None:
        """A module in C{twisted.plugins} is no part of Twisted."""
        self.assertFalse(is_built_in(type("Network", (), {"__module__": "twisted.plugins.own"})()))

    def test_errorForClients(self) -> None:
        """The error for a plugin's exception names only its type, not its text or a file."""
        error = self.assertRaises(DiskFailed, self.caller.call, Own(run=crash), "run")
        self.assertEqual(str(error), "the plugin failed with KeyError")

    def test_onceAMinute(self) -> None:
        """A plugin method that fails every second for 61 seconds is logged only twice."""
        for _ in range(61):
            self.caller.attempt(Own(), "plain")
            self.clock.advance(1)
        self.assertEqual(len(self.events), 2)

    def test_formsOfResults(self) -> None:
        """
        A plugin may return a plain value, a coroutine, another awaitable or a Deferred, even the same Deferred twice.
        """

        class Awaited:
            def __await__(self) -> Any:
                return succeed(1).__await__()

        kept = succeed(1)
        for run in (lambda: 1, returning(1), Awaited, lambda: kept, lambda: kept):
            self.assertEqual(self.successResultOf(self.caller.wait(self.clock, 1, Own(run=run), "run")), 1)

    def test_cancelled(self) -> None:
        """A cancelled call of a plugin fails with C{CancelledError}, not with the error for a plugin's fault."""
        started = self.caller.start(Own(run=Deferred), "run")
        started.cancel()
        self.failureResultOf(started, CancelledError)

    def test_cancellerRaises(self) -> None:
        """
        A call that times out fails with C{PluginTimedOut}, even if the canceller of the plugin's Deferred raises an
        error.
        """
        waiting = self.caller.wait(self.clock, 1, Own(run=lambda: Deferred(crash)), "run")
        self.clock.advance(1)
        self.failureResultOf(waiting, PluginTimedOut)


class UnhandledErrorTests(CallerCase):
    def setUp(self) -> None:
        """Hide the Deferreds of other tests, and start the service."""
        super().setUp()
        gc.freeze()
        self.addCleanup(gc.unfreeze)
        self.patch(garbage_collector, "_debug_infos", WeakValueDictionary())
        UnhandledErrors(self.clock).startService()

    def test_unhandledError(self) -> None:
        """An unhandled error is logged within a minute, although its Deferred is in a reference cycle."""
        gc.disable()
        self.addCleanup(gc.enable)
        cycle: list[object] = [fail(ZeroDivisionError())]
        cycle.append(cycle)
        del cycle
        self.clock.advance(59)
        self.assertEqual(len(self.flushLoggedErrors(ZeroDivisionError)), 1)

    def test_unhandledErrorInFrozenCycle(self) -> None:
        """An unhandled error in a frozen reference cycle is logged within a minute, and not again when it is freed."""
        cycle: list[object] = [fail(ZeroDivisionError())]
        cycle.append(cycle)
        freeze()
        self.clock.pump([1] * 59)
        self.assertEqual(len(self.flushLoggedErrors(ZeroDivisionError)), 1)
        cycle.clear()
        self.assertEqual(self.flushLoggedErrors(), [])

    def test_errorsThatAreHandledLater(self) -> None:
        """An error that is handled after 40 seconds is not logged as unhandled."""
        for failed in fail(ZeroDivisionError()), fail(ConnectError()):
            self.clock.pump([1] * 40)
            self.failureResultOf(failed)
        self.assertEqual(self.flushLoggedErrors(), [])


class NetworkTests(CallerCase):
    def test_markers(self) -> None:
        """The proxy of a plugin's network provides the marker interface that the network has, and not another one."""
        proxy = network_proxy(Own(ISinglePortNetwork), self.caller)
        self.assertEqual((ISinglePortNetwork.providedBy(proxy), ISecureNetwork.providedBy(proxy)), (True, False))

    def test_errorsOfInterface(self) -> None:
        """
        A network plugin's exception becomes C{ConnectError} when connecting, and C{DNSLookupError} when resolving.
        """
        proxy = network_proxy(Own(connect_to_server=crash, resolve=crash), self.caller)
        self.failureResultOf(proxy.connect_to_server(), ConnectError)
        self.failureResultOf(proxy.resolve(), DNSLookupError)

    @slow
    def test_belowFraming(self) -> None:
        """An error in the connection for a datagram is logged with its line, and without secrets."""

        class Inner(WrappedNetwork):
            async def connect(self, description: str, factory: object) -> object:
                if is_broken:
                    raise KeyError("hunter2hunter2")
                return await self.original.connect(description, factory)

        is_broken = False
        plugin = Own(ITransportProvider, name="own", network=lambda _, net, context: FramedNetwork(Inner(net), context))
        settings = {"transports": {"lan": "own password=hunter2hunter2"}}
        with MemoryCluster(clients=1, configuration=settings, plugins=[plugin]) as cluster:
            cluster.advance(5)
            is_broken = True
            cluster.wire.part(["server1"], ["client1"])
            cluster.advance(10)
        logged = "\n".join(map(formatEvent, self.events))
        self.assertRegex(logged, r"gossip cannot connect .* KeyError in connect at .*test_plugin_calls.py:\d+")
        self.assertNotIn("hunter2", logged)

    def test_refusedConnection(self) -> None:
        """A refused connection is not logged as a fault of the plugin."""
        proxy = network_proxy(Own(connect=lambda: fail(ConnectionRefusedError())), self.caller)
        self.failureResultOf(proxy.connect(), ConnectionRefusedError)
        self.assertEqual(len(self.events), 0)

    def test_portCannotStop(self) -> None:
        """A plugin's port that fails to stop does not interrupt the agent's stop."""
        proxy = network_proxy(Own(listen=lambda: Own(stopListening=crash)), self.caller)
        self.successResultOf(self.successResultOf(proxy.listen()).stopListening())


class StoreTests(CallerCase):
    def sink(self, **methods: object) -> Any:
        return snapshots_proxy(Own(create=lambda: Own(**methods)), self.caller).create()

    def test_coroutineStoresNoVote(self) -> None:
        """
        A store plugin that returns a coroutine for a Raft vote raises C{DiskFailed}, since nothing would run the
        coroutine.
        """
        self.assertRaises(DiskFailed, stable_proxy(Own(store=returning(None)), self.caller).store, 1, "a")

    def test_property(self) -> None:
        """An exception in a property of a plugin's log store is raised as C{DiskFailed}."""
        self.assertRaises(DiskFailed, getattr, log_proxy(Own(), self.caller), "last")

    def test_reserve(self) -> None:
        """An exception in a plugin's C{append_reserved} is raised as C{DiskFailed} through C{MarkingLog}."""
        log = MarkingLog(log_proxy(Own(IReservingLogStore, append_reserved=crash), self.caller), None, Inline())
        self.assertRaises(DiskFailed, IReservingLogStore(log).append_reserved, [])

    def test_lateErrorOfWrite(self) -> None:
        """
        If a snapshot's write fails after C{finish} was called, finishing fails with C{DiskFailed} and the sink is
        aborted.
        """
        written, calls = Deferred[None](), list[str]()
        sink = self.sink(write=lambda data: written, finish=lambda: None, abort=lambda: calls.append("abort"))
        sink.write(b"a")
        finished = sink.finish()
        written.errback(OSError())
        self.failureResultOf(finished, DiskFailed)
        self.assertEqual(calls, ["abort"])

    def test_noWriteAfterAbort(self) -> None:
        """Data that still waits does not reach an aborted sink."""
        written, parts = Deferred[None](), list[bytes]()
        sink = self.sink(write=lambda data: parts.append(data) or written, abort=lambda: None)
        sink.write(b"a")
        sink.write(b"b")
        sink.abort()
        written.callback(None)
        self.assertEqual(parts, [b"a"])

    def test_abortRaises(self) -> None:
        """An exception in a plugin's C{abort} of a snapshot is logged and not raised."""
        self.sink(abort=crash).abort()
        self.assertIn("KeyError in abort", formatEvent(self.events[0]))
