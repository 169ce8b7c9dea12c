"""Backends of Raft's stores: how they are chosen, and that a server never starts with empty stores by mistake."""

import shutil
from dataclasses import replace
from pathlib import Path

from twisted.internet.task import Clock
from twisted.internet.testing import MemoryReactorClock
from twisted.trial.unittest import SynchronousTestCase, TestCase

from tests import slow
from tests.agent.configuring import host_info
from tests.agent.server.plugin_backend import Plugin
from tests.storage.held_worker import HeldWorker
from txconsul.agent.server.backends import OpenBackend, configured_backend, find_backend
from txconsul.assembly.startup_validation import validate_configuration
from txconsul.configuration import AgentConfiguration, agent_flags, load
from txconsul.errors import ConfigurationError, DiskFailed
from txconsul.interfaces import IRaftStoreProvider
from txconsul.storage.directory import DataDirectory, DirectoryRefused
from txconsul.storage.disk_thread import Inline, Worker
from txconsul.storage.memory import MemoryDisk, MemorySnapshotStore
from txconsul.storage.segment_backend import SegmentBackend
from txconsul.storage.stable import StableStore
from txconsul.system.process.plugin_loading import PluginError
from txconsul.testing.contracts import LogStoreContract, RaftStoreProviderContract
from txconsul.testing.contracts.stores import SERVERS, entries


class BuiltInTests(RaftStoreProviderContract, TestCase):
    def make_provider(self) -> IRaftStoreProvider:
        return SegmentBackend("default")


class DirectoryTestCase(SynchronousTestCase):
    def setUp(self) -> None:
        self.path = Path(self.mktemp())
        self.plugins = [Plugin("one"), Plugin("two")]

    def open(self, name: str, worker: Worker | None = None) -> OpenBackend:
        """Open the stores like a new process, without closing the earlier ones."""
        directory = DataDirectory(self.path)
        directory.open()
        try:
            backend = find_backend(name, {}, self.plugins)
            stores = OpenBackend(directory, backend, Clock(), lambda _: worker or Inline())
        finally:
            directory.close()
        self.addCleanup(stores.close)
        return stores

    def write(self, name: str, *, snapshot: bool = False) -> OpenBackend:
        stores = self.open(name)
        stores.stable.store(2, "a")
        stores.log.append(entries(1, 3, term=2))
        self.successResultOf(stores.log.sync())
        if snapshot:
            self.successResultOf(stores.snapshots.create(3, 2, SERVERS, 1).finish())
        return stores

    def delete(self, *names: str) -> None:
        for name in names:
            path = self.path / name
            shutil.rmtree(path) if path.is_dir() else path.unlink()

    def assert_refused(self, name: str, text: str) -> None:
        """It is refused each time: a refused start leaves nothing that the next one accepts."""
        for _ in range(2):
            self.assertIn(text, str(self.assertRaises(DirectoryRefused, self.open, name)))

    def assert_intact(self, name: str) -> None:
        stores = self.open(name)
        stores.accept("a", "a")
        self.assertEqual((stores.log.last, stores.stable.load()), (3, (2, "a")))


@slow
class OtherBackendTests(DirectoryTestCase):
    def test_builtInNames(self) -> None:
        """The built-in backend names share their data, whose directory has the format and files of earlier releases."""
        self.write("wal")
        for name in ("boltdb", "default"):
            self.assert_intact(name)
        self.assertEqual((self.path / "format").read_text(), "1\n")
        self.assertEqual(list(self.path.glob("raft/backend*")), [])

    def test_everyDirection(self) -> None:
        """
        A start with another backend than the one that wrote the data is refused, and the error names the right setting.
        The data stays readable with the original backend.
        """
        for old, new in (("default", "one"), ("one", "wal"), ("one", "two")):
            self.path = Path(self.mktemp())
            self.write(old)
            self.assert_refused(new, f'Set raft_logstore.backend = "{old}"')
            self.assert_intact(old)

    def test_lostMarker(self) -> None:
        """
        If the file C{raft/backend} is missing or damaged, other backends are still refused for a plugin's data. A start
        with that plugin has the data, and writes C{format} and C{raft/backend} again.
        """
        self.write("one")
        marker = self.path / "raft/backend"
        for content in (None, b"", bytes(50), b"\xff{"):
            self.delete("format", "raft/backend")
            if content is not None:
                marker.write_bytes(content)
            for name in ("default", "two"):
                self.assert_refused(name, "backend 'one'")
            self.assert_intact("one")
            self.assertEqual((self.path / "format").read_text(), "2\n")
            self.assertIn('"one"', marker.read_text())

    def test_crashAfterMarker(self) -> None:
        """
        After a crash that left only the file with the plugin's name, the default backend is refused. The plugin can
        write, and the directory gets format 2.
        """
        self.open("one")
        self.delete("raft/backends")
        (self.path / "format").write_text("1\n")
        self.assert_refused("default", "backend 'one'")
        self.write("one")
        self.assertEqual((self.path / "format").read_text(), "2\n")

    def test_onlySnapshots(self) -> None:
        """A directory that has snapshots but no log is refused with every backend."""
        self.write("one", snapshot=True)
        self.delete("raft/backend", "raft/backends")
        for name in ("default", "one", "two"):
            self.assert_refused(name, "is missing")
        self.delete("format")
        self.assert_refused("one", "backend 'default'")

    def test_twoBackends(self) -> None:
        """A directory with files of two backends is refused with either of them, and the error names both."""
        self.write("one")
        StableStore(str(self.path / "raft/vote")).store(1, "")
        for name in ("default", "one"):
            self.assert_refused(name, "several Raft backends: default, one")


class LostDataTests(DirectoryTestCase):
    @slow
    def test_deletedFiles(self) -> None:
        """A start is refused if a plugin's log or vote was deleted, and the error says which of them is lost."""
        for deleted, lost in (
            (["raft/backends"], "log"),
            (["raft/backends/one/log"], "log"),
            (["raft/backends/one/vote"], "term and vote"),
            (["raft/backends/one/log", "raft/backend"], "log"),
        ):
            for snapshot in (False, True):
                self.path = Path(self.mktemp())
                self.write("one", snapshot=snapshot)
                self.delete(*deleted)
                self.assert_refused("one", f"has lost this server's {lost}.")

    def test_voteWithoutEntries(self) -> None:
        """A plugin's stores open again with the stored term and vote although the log has no entries."""
        self.open("one").stable.store(1, "a")
        self.assertEqual(self.open("one").stable.load(), (1, "a"))

    def test_logReplacedBySnapshot(self) -> None:
        """
        A log that was emptied in favor of a snapshot opens without an error. A start is refused if the snapshot is then
        missing, or if the log is deleted after it has got new entries.
        """
        log = self.write("one", snapshot=True).log
        log.reset(3)
        self.successResultOf(log.sync())
        self.assertEqual(self.open("one").log.last, 0)
        (self.path / "raft/snapshots").rename(self.path / "moved")
        self.assert_refused("one", "has lost this server's snapshots")
        log.append(entries(4, 1, term=2))
        self.successResultOf(log.sync())
        self.delete("raft/backends/one/log")
        self.assert_refused("one", "has lost this server's log")

    def test_syncWaitsForMarker(self) -> None:
        """A crash while the log is emptied does not prevent the next start."""
        self.write("one")
        worker = HeldWorker()
        log = self.open("one", worker).log
        log.truncate_after(0)
        synced = log.sync()
        self.assertNoResult(synced)
        self.assert_intact("one")
        worker.release()
        self.assertEqual((self.successResultOf(synced), self.open("one").log.last), (0, 0))

    def test_markerCannotBeWritten(self) -> None:
        """Syncing an emptied log fails with L{DiskFailed} if the file C{raft/backend} cannot be rewritten."""
        log = self.write("one", snapshot=True).log
        (self.path / "raft/backend.new").mkdir()
        log.reset(3)
        self.failureResultOf(log.sync(), DiskFailed)


class MarkingLogTests(LogStoreContract, DirectoryTestCase):
    """The log that Raft gets from a plugin."""

    def make_store(self):
        return self.open("one").log

    def reopen(self, store):
        return self.open("one").log


class PluginTests(DirectoryTestCase):
    def test_ownSnapshots(self) -> None:
        """A plugin's own snapshot store is used, unless that would hide the snapshots of the built-in store."""
        snapshots = MemorySnapshotStore(MemoryDisk())
        self.write("one", snapshot=True)
        self.plugins = [Plugin("one", lambda stores: replace(stores, snapshots=snapshots))]
        self.assert_refused("one", "snapshot store of its own")
        self.assertEqual(self.plugins[0].times_closed, 2)
        self.path = Path(self.mktemp())
        self.write("one", snapshot=True)
        self.assertEqual([meta.index for meta in snapshots.list()], [3])

    def test_broken(self) -> None:
        """
        A plugin that raises an exception or returns invalid stores causes a L{PluginError} with its name and the cause.
        """
        for change, text in (
            (lambda stores: 1 / 0, "ZeroDivisionError"),
            (lambda stores: None, "open returned NoneType"),
            (lambda stores: replace(stores, stable=object()), "IStableStore"),
        ):
            self.plugins = [Plugin("one", change)]
            error = str(self.assertRaises(PluginError, self.open, "one"))
            self.assertIn("backend 'one'", error)
            self.assertIn(text, error)

    def test_secretInError(self) -> None:
        """The password and the query of a URL are hidden in the error of a plugin that rejects its options."""

        def validate(options: dict[str, str]) -> None:
            raise ValueError(f"cannot use {options['url']}")

        self.plugins[0].validate = validate
        options = {"url": "postgres://me:s3cret@db/raft?api_key=t0ken"}
        error = self.assertRaises(PluginError, find_backend, "one", options, self.plugins)
        self.assertIn("cannot use postgres://me:hidden@db/raft?hidden", str(error))

    def test_invalidName(self) -> None:
        """A plugin is refused if its name is a path or the name of a built-in backend."""
        for name in ("../x", "wal"):
            self.assertRaises(PluginError, find_backend, name, {}, [Plugin(name)])


class ConfigurationTests(SynchronousTestCase):
    def validate(self, block: str, *flags: str) -> AgentConfiguration:
        flags = flags or ("-server", "-data-dir=data")
        arguments = agent_flags([*flags, "-hcl", f"raft_logstore {{ {block} }}"])
        configuration = load(arguments, host=host_info(), plugins=[Plugin("one")])
        return validate_configuration(configuration, MemoryReactorClock(), here=False)

    def test_options(self) -> None:
        """The block C{raft_logstore} selects a backend plugin by name and gives it the options."""
        backend = configured_backend(self.validate('backend = "one" options { size = "1" }'))
        self.assertEqual((backend.provider.name, backend.options), ("one", {"size": "1"}))

    def test_refused(self) -> None:
        """An unknown backend, or an option that the backend rejects, is a configuration error that names the cause."""
        for block, text in (
            ('backend = "x"', "unknown Raft backend 'x'; installed: boltdb, default, one, wal"),
            ('backend = "one" options { x = "1" }', "backend 'one' cannot be used: the only option is size"),
        ):
            self.assertIn(text, str(self.assertRaises(ConfigurationError, self.validate, block)))

    def test_withoutEffect(self) -> None:
        """
        Options for the built-in backend, and a backend in development mode, cause a warning that they have no effect.
        """
        self.assertIn("options has no effect", str(self.validate('options { x = "1" }').warnings))
        self.assertIn("the log is in memory", str(self.validate('backend = "one"', "-dev").warnings))

    def test_clientAgent(self) -> None:
        """A client agent can share the servers' configuration file without having their backend plugin."""
        self.assertIsNone(configured_backend(self.validate('backend = "x"', "-data-dir=data")))
