"""
Reaps the tombstones of deleted keys when every blocking query has seen them.

Source: Consul's C{tombstone_ttl} of 15 minutes, collected in steps of half a minute.
"""

from __future__ import annotations

from collections import deque
from math import inf

from twisted.application.service import Service
from twisted.internet.task import LoopingCall
from twisted.logger import Logger
from twisted.python.failure import Failure

from txconsul.api.methods.kv import keys
from txconsul.door.method_registry import call_method
from txconsul.door.server_context import ServerContext
from txconsul.metrics.jobs import Job
from txconsul.records.kv.keys import TombstoneRequest
from txconsul.records.query import ITSELF

#: How long a tombstone is kept, in seconds: longer than the longest blocking query.
TTL_SECONDS = 15 * 60.0
#: Seconds between two rounds. Tombstones of one round are reaped together.
STEP_SECONDS = 30.0


class Tombstones(Service):
    """While leading: record the index of the newest tombstone, and reap up to it 15 minutes later."""

    name = "tombstones"
    _log = Logger("txconsul.leader")

    def __init__(self, server: ServerContext) -> None:
        self._server = server
        self._indexes: deque[tuple[float, int]] = deque()
        self._last_index = 0
        self._loop = LoopingCall(self._reap_due)
        self._loop.clock = server.clock
        self._job = Job("tombstones", server.clock.seconds)
        self.jobs = [self._job]

    def startService(self) -> None:
        """Leadership was gained: existing tombstones count as created now."""
        super().startService()
        self._loop.start(STEP_SECONDS)

    def stopService(self) -> None:
        """Leadership was lost."""
        self._loop.stop()
        self._indexes.clear()
        self._last_index = 0
        super().stopService()

    def _reap_due(self) -> None:
        now = self._server.clock.seconds()
        index = self._server.store.tables.index("tombstones")
        if index > self._last_index:
            self._last_index = index
            self._indexes.append((now, index))
        reap = 0
        while self._indexes and self._indexes[0][0] + TTL_SECONDS <= now:
            reap = self._indexes.popleft()[1]
        if reap:
            self._reap(reap)

    def _reap(self, index: int) -> None:
        request = TombstoneRequest(datacenter=self._server.status.datacenter, op="reap", reap_index=index)
        self._job.track(call_method(self._server.term.call, keys.reap, request, ITSELF)).addErrback(self._retry, index)

    def _retry(self, reason: Failure, index: int) -> None:
        """Reap again in the next round."""
        self._log.warn("Cannot reap tombstones: {error}", error=reason.value)
        if self.running:
            self._indexes.appendleft((-inf, index))
