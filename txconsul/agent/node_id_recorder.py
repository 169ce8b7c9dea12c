"""
Stores a configured node ID in the file C{node-id}, once the cluster has accepted it.

Until then the file keeps the former ID, so that it is enough to take a mistaken setting out again. Afterwards the agent
keeps the new ID without the setting.
"""

from __future__ import annotations

from collections.abc import Callable

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.python.failure import Failure

from txconsul.agent.server.stores import Stores
from txconsul.errors import error_text
from txconsul.metrics.jobs import NoJob
from txconsul.storage.directory import store_node_id
from txconsul.system.scheduling.timers import PeriodicService
from txconsul.system.throttled_log import ThrottledLog

_CHECK_SECONDS = 1.0


class NodeIDRecorder(PeriodicService):
    """Runs only in an agent whose ID is not the one in its file."""

    jobs = NoJob("the agent does not need the file while it has the setting")

    def __init__(self, stores: Stores, is_accepted: Callable[[], bool], clock: IReactorTime) -> None:
        """
        Prepare to store the configured node ID.

        @param is_accepted: returns whether the cluster knows this agent by the new ID.
        """
        super().__init__(clock, _CHECK_SECONDS, "Storing the node ID has stopped", now=False)
        self._stores = stores
        self._is_accepted = is_accepted
        self._is_stored = False
        self._errors = ThrottledLog(clock, "txconsul.storage")

    def stopService(self) -> None:
        """Start the write if it is due. Closing the stores waits for it."""
        super().stopService()
        self._act()

    def _act(self) -> Deferred[None] | None:
        stores = self._stores
        if self._is_stored or stores.data_directory is None or not self._is_accepted():
            return None
        self._is_stored = True
        path = stores.data_directory / "node-id"
        return stores.worker.run(store_node_id, path, stores.node_id, stores.own_directory).addErrback(self._on_failure)

    def _on_failure(self, failure: Failure) -> None:
        self._is_stored = False
        self._errors.error("write", "Cannot store the setting node_id: {error}", error=error_text(failure))
