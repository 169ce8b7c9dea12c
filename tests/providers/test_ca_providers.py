"""The storage and the thread that the plugin of a certificate authority gets."""

from typing import Any

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from tests.providers.sample_plugins import LabelledCAFactory, PasswordFactory, returning
from txconsul.errors import Unavailable
from txconsul.providers.ca_context import STORED_CHARACTERS_MAX, CAStorage
from txconsul.providers.ca_providers import WAITING_TASKS_MAX, CAPlugins, CAProviders
from txconsul.providers.plugin_calls import PluginTimedOut
from txconsul.providers.plugin_lookup import SEARCH_SECONDS_MAX, PluginLookup
from txconsul.records.mesh.ca import CAConfiguration, CARequest
from txconsul.state.mesh.ca import ConnectCA
from txconsul.state.store import Store
from txconsul.storage.disk_thread import Inline
from txconsul.system.process.plugin_loading import AUTH_METHODS, PluginKind
from txconsul.testing import MemoryCluster


class HeldWorker:
    """Runs its tasks when the test says so."""

    def __init__(self) -> None:
        self.tasks: list[Deferred[None]] = []

    def run(self, work: Any, *arguments: object) -> Deferred[Any]:
        self.tasks.append(Deferred())
        return self.tasks[-1].addCallback(lambda _: work(*arguments))


class StorageTests(SynchronousTestCase):
    """L{CAStorage}."""

    def setUp(self) -> None:
        self.tables = Store().tables

    def storage(self, plugin: str = "a") -> CAStorage:
        async def change(request: CARequest) -> object:
            return ConnectCA(self.tables).change(1, request)

        return CAStorage(plugin, lambda: self.tables.ca_builtin.rows, change)

    def test_ownKeys(self) -> None:
        """A plugin sees only its own values."""
        self.successResultOf(self.storage().put("key", "value"))
        self.assertEqual([self.storage(plugin).get("key") for plugin in "ab"], ["value", None])

    def test_lateWrite(self) -> None:
        """An operation cannot replace or delete what a later one has stored."""
        slow, later = self.storage(), self.storage()
        self.assertIsNone(slow.get("key"))
        for value in ("first", "second"):
            self.successResultOf(later.put("key", value))
        self.failureResultOf(slow.put("key", "late"), Unavailable)
        self.failureResultOf(slow.delete("key"), Unavailable)
        self.assertEqual(self.storage().get("key"), "second")

    def test_invalidValues(self) -> None:
        """Storing bytes, C{None} or a string that is too long fails with C{ValueError}."""
        for value in (b"bytes", None, "x" * STORED_CHARACTERS_MAX):
            self.failureResultOf(self.storage().put("key", value), ValueError)


class ThreadTests(SynchronousTestCase):
    """The plugins' thread is slow."""

    def setUp(self) -> None:
        self.cluster, self.worker = MemoryCluster(0), HeldWorker()

    def test_boundedQueue(self) -> None:
        """
        A call of a CA plugin is refused while C{WAITING_TASKS_MAX} tasks wait for its thread, even if their calls have
        timed out. A new call is accepted once one task has ended.
        """
        providers = CAProviders(
            CAPlugins(self.cluster.client, self.worker, (LabelledCAFactory(),)),
            datacenter="dc1",
            is_primary=True,
            rows=dict,
            change=returning(None),
            worker=Inline(),
            entropy=bytes,
            now=float,
        )
        configuration = CAConfiguration(provider="labelled", config={"Label": "a"})
        provider = self.successResultOf(providers.create(configuration, "", is_stored=True))
        calls = [Deferred.fromCoroutine(provider.root()) for _ in range(WAITING_TASKS_MAX)]
        self.cluster.advance(60)
        for call in calls:
            self.failureResultOf(call, PluginTimedOut)
        self.assertIn("is blocked", self.failureResultOf(provider.root(), Unavailable).getErrorMessage())
        self.worker.tasks[0].callback(None)
        self.assertNoResult(Deferred.fromCoroutine(provider.root()))

    def test_search(self) -> None:
        """
        Lookups of a plugin share one search, which goes on after the first lookup has timed out. A built-in plugin is
        found without waiting for it.
        """
        plugin = PasswordFactory()
        self.patch(PluginKind, "installed", lambda kind: iter([("password", plugin)]))
        lookup = PluginLookup(AUTH_METHODS, self.worker, self.cluster.clock)
        first = Deferred.fromCoroutine(lookup.find("password"))
        self.assertEqual(self.successResultOf(lookup.find("jwt")).name, "jwt")
        self.cluster.advance(3 * SEARCH_SECONDS_MAX)
        self.failureResultOf(first, PluginTimedOut)
        second = Deferred.fromCoroutine(lookup.find("password"))
        (search,) = self.worker.tasks
        search.callback(None)
        self.assertIs(self.successResultOf(second), plugin)
