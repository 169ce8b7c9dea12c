"""Chooses the backend of Raft's stores, and opens it in a data directory."""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from types import SimpleNamespace
from typing import NamedTuple

from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from txconsul.agent.server.raft_data.checks import RaftData
from txconsul.agent.server.raft_data.progress import ProgressFile, entry_checksum
from txconsul.agent.server.raft_data.set_aside import set_aside
from txconsul.configuration import AgentConfiguration
from txconsul.configuration.sections.transports import hide_secrets
from txconsul.errors import DiskFailed, DiskFull, TxconsulError
from txconsul.interfaces import ILogStore, IMetricSink, IRaftStoreProvider, ISnapshotStore, IStableStore
from txconsul.providers.plugin_calls import PluginCaller, plugin_log
from txconsul.providers.plugin_proxies import log_proxy, snapshots_proxy, stable_proxy
from txconsul.storage.backend import RaftStores, StoreContext
from txconsul.storage.backend_marker import BUILT_IN, MarkerFile, MarkingLog, MarkingStableStore, refuse_other_backend
from txconsul.storage.directory import DataDirectory, DirectoryRefused, OpenDirectory
from txconsul.storage.disk_thread import Worker
from txconsul.storage.file_system import DiskErrors
from txconsul.storage.group_id import GROUP_ID_NAME, encode_group_id, read_group_id
from txconsul.storage.named_files import FilesInDirectory
from txconsul.storage.repairs import PostponedRepairs
from txconsul.storage.segment_backend import BUILT_IN_NAMES, SegmentBackend
from txconsul.storage.segments import TAIL_BYTES_MAX
from txconsul.storage.snapshots import SnapshotStore
from txconsul.system.process.plugin_loading import RAFT_BACKENDS, PluginError

#: The name of a backend is also that of its directory.
_NAME = re.compile(r"[A-Za-z0-9_-]{1,64}")

_log = Logger("txconsul.storage")


class Backend(NamedTuple):
    """A provider, with what the configuration says about it. See L{StoreContext} for C{cache_bytes}."""

    provider: IRaftStoreProvider
    options: Mapping[str, str]
    cache_bytes: int = TAIL_BYTES_MAX

    @property
    def is_built_in(self) -> bool:
        return isinstance(self.provider, SegmentBackend)

    def caller(self) -> PluginCaller:
        """Return the caller of the provider. Errors of txconsul have their own texts."""
        label, hide = f"the Raft backend {self.provider.name!r}", partial(hide_secrets, options=self.options)
        expected = Exception if self.is_built_in else TxconsulError
        return PluginCaller(label, self.provider, (expected,), PluginError, hide, log=None)


def configured_backend(configuration: AgentConfiguration) -> Backend | None:
    """
    The backend of a server. None for a client agent: it has no log, so the plugin need not be installed.

    @raise PluginError: the backend is not installed, is broken, or refuses its options.
    """
    if not configuration.server:
        return None
    raft = configuration.raft
    backend = find_backend(raft.backend or BUILT_IN, raft.backend_options, configuration.plugins)
    if backend.is_built_in:
        backend = backend._replace(options={"segment_bytes": str(raft.segment_bytes)})
    return backend._replace(cache_bytes=0) if raft.disable_log_cache else backend


def validate_backend(configuration: AgentConfiguration, warn: Callable[[str], object]) -> None:
    """@raise PluginError: see L{configured_backend}."""
    backend = configured_backend(configuration)
    if backend is None:
        return
    if backend.is_built_in and configuration.raft.backend_options:
        warn("raft_logstore.options has no effect on the built-in backend")
    if not backend.is_built_in and not configuration.data_dir:
        warn(f"raft_logstore.backend {backend.provider.name!r} has no effect without data_dir: the log is in memory")


def find_backend(name: str, options: Mapping[str, str], plugins: Iterable[object] = ()) -> Backend:
    """
    Find a provider, and validate its options. The built-in one takes none from users.

    @param plugins: those that a program gave to its agent.
    @raise PluginError: it is not installed, is broken, or refuses the options.
    """
    provider = RAFT_BACKENDS.including(plugins).get(name)
    if isinstance(provider, SegmentBackend):
        return Backend(provider, {})
    if name != provider.name or not _NAME.fullmatch(name) or name in BUILT_IN_NAMES:
        raise PluginError(
            f"a Raft backend cannot be named {provider.name!r}: use up to 64 letters, digits, '-' and '_', and none of"
            f" {', '.join(BUILT_IN_NAMES)}"
        )
    backend = Backend(provider, options)
    try:
        backend.caller().configure("validate", dict(options))
    except ValueError as error:
        raise PluginError(f"the Raft backend {name!r} cannot be used: {hide_secrets(str(error), options)}") from None
    return backend


class OpenBackend:
    """The stores of a backend in a data directory, with their threads. They may only be read until L{accept}."""

    log: ILogStore
    stable: IStableStore
    snapshots: ISnapshotStore

    def __init__(
        self,
        directory: DataDirectory,
        backend: Backend,
        reactor: IReactorTime,
        new_worker: Callable[[str], Worker],
        is_foreign: Callable[[], object] = bool,
    ) -> None:
        """
        @param directory: it is open.
        @param new_worker: see L{StoreContext}.
        @param is_foreign: see L{OpenDirectory}.
        @raise DirectoryRefused: the directory has data of another backend, or the backend has lost its data.
        @raise Corrupt: a file is damaged; the text names it.
        @raise PluginError: the plugin failed.
        """
        self._create_worker = new_worker
        self._workers: list[Worker] = []
        self._directory = directory
        self._repairs = PostponedRepairs()
        self._last_entry: Callable[[str], str] = lambda id: ""
        refuse_other_backend(directory, BUILT_IN if backend.is_built_in else backend.provider.name)
        provider, caller = backend.provider, backend.caller()
        context = StoreContext(
            directory=directory.raft if backend.is_built_in else directory.backends / provider.name,
            reactor=reactor,
            new_worker=self._new_worker,
            cache_bytes=backend.cache_bytes,
            repair=lambda repair: self._repairs.add(partial(caller.call, SimpleNamespace(repair=repair), "repair")),
        )
        with DiskErrors(str(directory.raft)):
            self.files = OpenDirectory(str(directory.raft), is_foreign)
        if backend.is_built_in:
            provider = SegmentBackend(provider.name, self.files)
        self._provider, self._caller = provider, caller
        self._stores: RaftStores | None = None
        try:
            marker = (
                None if backend.is_built_in else MarkerFile(directory, provider.name, self._repairs.add, self.files)
            )
            stores = caller.call(provider, "open", dict(backend.options), context)
            self._stores = stores = stores if backend.is_built_in else _with_proxies(stores, caller, reactor)
            self.log, self.stable = stores.log, stores.stable
            self.snapshots = self._open_snapshots(directory, stores)
            if marker is not None:
                marker.verify(self.log, self.stable, self.snapshots)
                self.log = MarkingLog(stores.log, marker, self._new_worker("raft marker"))
                self.stable = MarkingStableStore(stores.stable, marker)
        except BaseException:
            self.close()
            raise

    def accept(self, node_id: str, stored_id: str | None) -> None:
        """
        Check that the files belong together, and only then repair what a crash has left. See L{RaftData.check} for the
        parameters and the errors.

        @raise DiskFull, DiskFailed: a repair has failed.
        """
        self._check(node_id, stored_id)
        self._repairs.run()

    def raft_data(self) -> RaftData:
        """Return an object that checks the stores without changing them."""
        return RaftData(self._directory, self.log, self.stable, self.snapshots, self._last_entry)

    def _check(self, node_id: str, stored_id: str | None) -> None:
        raft_data = self.raft_data()
        progress_file, raft = ProgressFile(self._directory.path), self._directory.raft
        if raft_data.is_empty:
            progress_file.delete()
            with DiskErrors(str(raft)):
                (raft / GROUP_ID_NAME).unlink(missing_ok=True)
            return
        progress = progress_file.read()
        raft_data.check(node_id, stored_id, progress)
        if raft_data.erases_log:
            set_aside(raft, raft_data.snapshot.id)
        if raft_data.group_id != read_group_id(raft):
            with suppress(DiskFull):  # the leader sends the ID again
                FilesInDirectory(str(raft)).write(GROUP_ID_NAME, encode_group_id(raft_data.group_id))
        if progress.node_id not in ("", node_id, stored_id):  # peers.json has allowed it
            progress_file.write(replace(progress, node_id=node_id))

    def publish_metrics(self, metrics: IMetricSink) -> None:
        """@raise PluginError: the plugin failed."""
        self._caller.call(self._stores, "publish_metrics", metrics)

    def close(self) -> Deferred[None]:
        """Close the stores, then their threads. Errors are logged."""
        return Deferred.fromCoroutine(self._close())

    async def _close(self) -> None:
        for owner in () if self._stores is None else (self.log, self._stores):
            try:
                await self._caller.start(owner, "close")
            except Exception as error:
                _log.error("Cannot close the Raft backend {name}: {error}", name=self._provider.name, error=error)
        for worker in self._workers:
            await worker.close()
        self.files.release()

    def _new_worker(self, name: str) -> Worker:
        self._workers.append(self._create_worker(name))
        return self._workers[-1]

    def _open_snapshots(self, directory: DataDirectory, stores: RaftStores) -> ISnapshotStore:
        if stores.snapshots is None:
            snapshots = SnapshotStore(
                str(directory.snapshots),
                self._new_worker("snapshots"),
                files=self.files,
                entry_checksum=partial(entry_checksum, stores.log),
                own_group_id=partial(read_group_id, directory.raft, self.files),
                repair=self._repairs.add,
            )
            snapshots.set_aside_damaged(stores.log)
            self._last_entry = snapshots.last_entry
            return snapshots
        if any(directory.snapshots.iterdir()):
            raise DirectoryRefused(
                f"{directory.snapshots} has this server's snapshots, but the Raft backend {self._provider.name!r} now"
                " has a snapshot store of its own. Use its earlier version and options"
            )
        return stores.snapshots


def _with_proxies(stores: object, caller: PluginCaller, clock: IReactorTime) -> RaftStores:
    """
    Wrap the stores of a plugin, so that their unexpected exceptions are logged, and count as a failed disk.

    @raise PluginError: they are not what the interfaces say.
    """
    if not isinstance(stores, RaftStores):
        raise PluginError(f"{caller.label} is broken: open returned {type(stores).__name__}, not RaftStores")
    running, snapshots = dataclasses.replace(caller, error=DiskFailed, log=plugin_log(clock)), stores.snapshots
    return dataclasses.replace(
        stores,
        log=log_proxy(caller.verify(ILogStore, stores.log), running),
        stable=stable_proxy(caller.verify(IStableStore, stores.stable), running),
        snapshots=None if snapshots is None else snapshots_proxy(caller.verify(ISnapshotStore, snapshots), running),
    )
