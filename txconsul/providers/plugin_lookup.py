"""Finds the plugins whose names come with requests, while the agent runs."""

from __future__ import annotations

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from txconsul.errors import InvalidRequest
from txconsul.providers.plugin_calls import PluginCaller
from txconsul.storage.disk_thread import Worker
from txconsul.system.process.plugin_loading import PluginError, PluginKind
from txconsul.system.scheduling.flat_lock import FlatLock

#: The least time between two searches of Python's path, in seconds.
SEARCH_INTERVAL_SECONDS = 60.0
#: The longest time that a request waits for a search, in seconds.
SEARCH_SECONDS_MAX = 30.0

_log = Logger("txconsul.plugins")


class PluginLookup[Plugin]:
    """
    Built-in plugins are found at once. For another name, the path is searched in a thread, and the result is cached. An
    unknown name repeats the search only after a pause, so that a plugin can be installed without a restart.
    """

    def __init__(self, kind: PluginKind[Plugin], worker: Worker, clock: IReactorTime) -> None:
        self._kind = kind
        self._worker = worker
        self._clock = clock
        self._installed: dict[str, Plugin] = {}
        self._verified: dict[str, Plugin] = {}
        self._next_search = float("-inf")
        self._searching = FlatLock()

    def names(self) -> list[str]:
        """The names of the plugins that L{find} has seen, sorted."""
        return sorted(self._installed)

    async def find(self, name: str) -> Plugin | None:
        """
        Return the plugin with this name; None if there is none.

        @raise InvalidRequest: it does not provide the whole interface.
        """
        if name in self._verified:
            return self._verified[name]
        if not self._installed:
            self._add(self._kind.without_search())
        if name not in self._installed:
            await self._wait_for_search()
        plugin = self._installed.get(name)
        if plugin is not None:
            try:
                self._kind.verify(plugin)
            except PluginError as error:
                raise InvalidRequest(str(error)) from None
            self._verified[name] = plugin
        return plugin

    async def _wait_for_search(self) -> None:
        """Begin a search if one is due. It goes on even if the request that began it is cancelled."""
        caller = PluginCaller("the search for plugins", self)
        if not self._searching.locked and self._clock.seconds() >= self._next_search:
            self._next_search = self._clock.seconds() + SEARCH_INTERVAL_SECONDS
            self._searching.run(self._search).addErrback(lambda reason: _log.failure("Cannot find plugins", reason))
        await caller.wait(self._clock, SEARCH_SECONDS_MAX, self._searching, "run", lambda: None)

    def _search(self) -> Deferred[None]:
        return self._worker.run(lambda: list(self._kind.installed())).addCallback(self._add)

    def _add(self, plugins: list[tuple[str, Plugin]]) -> None:
        for name, plugin in plugins:
            self._installed.setdefault(name, plugin)
